//! Moving slots by atomic migration, which loses no key when either side fails over.

use std::time::Instant;

use crate::cluster::group::{Group, Stop, stop};
use crate::cluster::nodes::show_slots;
use crate::cluster::plan::ranges;
use crate::cluster::say;
use crate::cluster::sync::{self, POLL, SETTLE_TIMEOUT, settle};
use crate::shell::answer::Answer;

/// Slots per migration. Each one walks the source's keyspace, and Ctrl-C takes effect between two.
pub const SLOTS_PER_MIGRATION: usize = 1024;
const LOGIN_ERRORS: [&str; 3] = ["NOAUTH", "WRONGPASS", "NOPERM"];

/// Whether slots can move atomically between these masters. Most masters with slots must vote for the handover.
pub fn is_possible(group: &Group, from: usize, to: usize) -> bool {
    let voters = || group.members.iter().filter(|it| it.is_master() && !it.node.slots.is_empty());
    group.members[from].is_redoubt()
        && group.members[to].is_redoubt()
        && voters().filter(|it| it.is_redoubt()).count() > voters().count() / 2
}

/// Moves slots with CLUSTER MIGRATION IMPORT, and returns the number of keys. A failure leaves no slot open.
/// `None` if the target cannot log in to the source, and the slots may move key by key instead.
pub fn move_slots(
    group: &mut Group,
    (slots, from, to): (&[u16], usize, usize),
    shown: bool,
) -> Result<Option<usize>, Stop> {
    let listed = show_slots(slots.iter().copied());
    if shown {
        say::plain(&format!(
            "Moving slots {listed} from {} to {} atomically\n",
            group.address(from),
            group.address(to)
        ));
    }
    let ends = ranges(slots.iter().copied()).into_iter().flat_map(<[u16; 2]>::from);
    let ends: Vec<String> = ends.map(|slot| slot.to_string()).collect();
    let mut words = vec!["CLUSTER", "MIGRATION", "IMPORT"];
    words.extend(ends.iter().map(String::as_str));
    let may_fall_back = !sync::is_used(group);
    let target = &mut group.members[to];
    // A master that has just joined takes up to five seconds to serve.
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while !text(Some(&target.ask(&["CLUSTER", "INFO"])?)).contains("cluster_state:ok")
        && Instant::now() < deadline
    {
        std::thread::sleep(POLL);
    }
    let id = text(Some(&target.ask(&words)?));
    let keys = loop {
        let status = target.ask(&["CLUSTER", "MIGRATION", "STATUS", "ID", &id])?;
        match (text(field(&status, "state")).as_str(), field(&status, "copied_keys")) {
            ("completed", Some(Answer::Integer(keys))) => {
                break usize::try_from(*keys).unwrap_or(0);
            }
            ("failed" | "canceled", _) | (_, None) => {
                let cause = text(field(&status, "last_error"));
                if may_fall_back && LOGIN_ERRORS.iter().any(|code| cause.contains(code)) {
                    say::warning(&format!(
                        "[WARNING] Atomic migration needs masterauth on the target ({cause}). Moving these slots key by key."
                    ));
                    return Ok(None);
                }
                return Err(stop(format!(
                    "[ERR] Slots {listed} have not moved: {cause}. No slot is left open."
                )));
            }
            _ => std::thread::sleep(POLL),
        }
    };
    settle(group, Group::agrees)?;
    Ok(Some(keys))
}

/// A field of the only entry in a reply to CLUSTER MIGRATION STATUS.
fn field<'a>(status: &'a Answer, name: &str) -> Option<&'a Answer> {
    let Answer::List(_, entries) = status else { return None };
    entries.first()?.field(name)
}

fn text(answer: Option<&Answer>) -> String {
    String::from_utf8_lossy(answer.and_then(Answer::text).unwrap_or_default()).into_owned()
}
