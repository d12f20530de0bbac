//! Gives the group's first master the scripts that have passed this machine's router. Redis replicates no script, and shows none.

use crate::board::Event;
use os::mpsc::Sender;
use runtime::log;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Loads them in the background. The result is set when that has ended.
pub fn load(
    sources: Vec<Box<[u8]>>,
    master: SocketAddr,
    connection: topology::Options,
    events: Sender<Event>,
) -> Arc<AtomicBool> {
    let has_ended = Arc::new(AtomicBool::new(sources.is_empty()));
    if sources.is_empty() {
        return has_ended;
    }
    let run = move || {
        let mut client = connection.log_in(&master.into())?;
        sources.iter().try_for_each(|source| client.send(&[&b"SCRIPT"[..], b"LOAD", source]))?;
        sources.iter().try_for_each(|_| topology::Failure::check(client.receive()?).map(drop))
    };
    let flag = Arc::clone(&has_ended);
    let spawned = runtime::spawn("source", move || {
        if let Err(why) = run() {
            log::warning(&format!(
                "Cannot give the master this machine's scripts, so new connections may get NOSCRIPT: {why}"
            ));
        }
        flag.store(true, SeqCst);
        _ = events.send(Event::Wake);
    });
    has_ended.fetch_or(spawned.is_err(), SeqCst);
    has_ended
}

/// The warning about scripts that clients run by their hashes, and whose text only the source has.
pub fn warning(unseen: &[String]) -> Option<String> {
    unseen.first().map(|hash| format!("Clients run {} script(s) whose text has not passed their machine, such as {hash}. They may get NOSCRIPT after the cutover. Most \
         libraries then load the script again; for others, run SCRIPT LOAD through a machine first.", unseen.len()))
}
