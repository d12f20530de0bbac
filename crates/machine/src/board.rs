//! How the other threads meet the driver: they read its board, and send it events.

use crate::clocks::PeerClock;
use crate::disk::DiskProbe;
use crate::lock;
use group::controller::Publication;
use group::formation::Input;
use group::verdict::{self, Status};
use group::wire::{Card, Id, Local, Request};
use os::mpsc::Sender;
use runtime::Signal;
use server::data::damage::Damage;
use std::sync::{Arc, Mutex};
use topology::Login;

pub enum Event {
    Input(Input),
    UsersChanged,
    /// Another thread has left a result.
    Wake,
    Clock(Id, PeerClock),
    /// The data node cannot load these files, and waits until it is told that they are gone.
    Damaged(Damage, Sender<()>),
    /// The data node has loaded the copy of `--from`, and waits until it is told that the copy is in its place.
    Loaded(Sender<()>),
    /// See [`group::wire::SourceNotes::left_behind`].
    LeftBehind(String),
    Reload,
    Stop(Signal),
    RoleEnded,
}

/// What the driver has published.
#[derive(Default)]
pub struct Board {
    pub published: Publication,
    /// See [`logins`](crate::file::logins).
    pub own_logins: Vec<Login>,
    /// How a tool logs in, once the roles run.
    pub login: Option<Option<Login>>,
    /// Where it connects.
    pub local: Local,
    pub disk: DiskProbe,
}

/// A hung disk may stop the driver before it can publish that, so readers look at the disk themselves.
impl Board {
    pub fn current_card(&self) -> Arc<Card> {
        let mut card = Arc::clone(&self.published.card);
        if self.disk.hangs() {
            Arc::make_mut(&mut card).health.vitals.disk_error = self.disk.error();
        }
        card
    }

    pub fn current_verdict(&self) -> Status {
        verdict::with_disk_error(self.published.status.clone(), &self.current_card())
    }
}

/// Reads a request, and checks the value of a directive in it.
pub fn parse_request(text: &[u8]) -> Result<Request, String> {
    let request = Request::parse(text)?;
    if let Request::Set(name, value) = &request {
        let words = [name.as_bytes(), value.as_bytes()];
        let prepared = config::Config::default().prepare_set(&words, Default::default());
        prepared.map_err(|error| error.to_string().replacen("ERR ", "", 1))?;
    }
    Ok(request)
}

/// Answers SENTINEL GROUP, on the sentinel's event loop.
pub fn answer(
    user: &[u8],
    text: &[u8],
    board: &Mutex<Board>,
    events: &Sender<Event>,
) -> Result<String, String> {
    let request = parse_request(text)
        .map_err(|why| format!("ERR Invalid message: {}", topology::printable(&why)))?;
    let board = lock(board);
    board.published.card.admits(user, &request)?;
    let mut card = Arc::unwrap_or_clone(board.current_card());
    card.clock = Some(crate::unix_ms());
    if matches!(&request, Request::Exchange(asker) if asker.users_stamp < card.users_stamp) {
        card.users = Some(board.published.users.to_vec());
    }
    drop(board);
    if request != Request::Status {
        let _ = events.send(Event::Input(Input::Request(request)));
    }
    Ok(membership::encode(&card))
}
