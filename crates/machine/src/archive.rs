//! Looks whether a machine without a group has a backup at its `backup-to`.

use crate::Options;
use crate::board::{Board, Event};
use crate::lock;
use group::formation::{Archive, Input};
use os::mpsc::Sender;
use os::time::Duration;
use std::sync::{Arc, Mutex};

/// The pause before an archive that could not be read is asked again.
const RETRY: Duration = Duration::from_secs(2);

/// Takes a location. It may wait for the network.
pub type HoldsBackup = fn(&str) -> Result<bool, String>;

/// Begins to look, if there is an archive. Returns what is known until the first [`Input::Archive`].
pub fn inspect(
    options: &Options,
    board: &Arc<Mutex<Board>>,
    events: &Sender<Event>,
) -> Result<Archive, String> {
    let Some((holds_backup, location)) = options.holds_backup.zip(options.backup_to.clone()) else {
        return Ok(Archive::Empty);
    };
    let (board, events) = (Arc::clone(board), events.clone());
    runtime::spawn("archive", move || {
        // The operator may also delete or repair the archive while the machine waits.
        while !runtime::has_ended() && lock(&board).published.card.roster.is_none() {
            let found = match holds_backup(&location) {
                Ok(true) => Archive::Used,
                Ok(false) => Archive::Empty,
                Err(why) => Archive::Unreadable(why),
            };
            let is_final = found == Archive::Empty;
            if events.send(Event::Input(Input::Archive(found))).is_err() || is_final {
                return;
            }
            os::thread::sleep(RETRY);
        }
    })?;
    Ok(Archive::Unread)
}
