//! Measures how far a machine of the standby site is behind the master.
//!
//! It asks the master for the end of its log. Once the local data node has reached that offset, it has every write that was
//! acknowledged before the question. No clocks are compared.

use crate::clocks::boot_ms;
use crate::contact::{self, Caller};
use crate::lock;
use group::wire::Standby;
use net::Client;
use node::Node;
use os::mpsc::{Sender, channel};
use os::time::Duration;
use std::collections::VecDeque;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex};
use topology::{Address, Exceptions, Failure, Plain, Proofs, items, text};

/// The pause between two questions.
const PERIOD_MS: u64 = 500;
/// The pause between two looks at the local offset, while the last answer is fresh.
const LOOK_MS: u64 = 5;
const TIMEOUT: Duration = Duration::from_secs(5);
/// With this many answers waiting, every second one is dropped.
const WAITING_MAX: usize = 1024;

/// The master's answer.
struct End {
    asked_ms: u64,
    history: String,
    offset: u64,
}

/// The last answer that the local node has reached.
#[derive(Clone, Copy)]
struct Reached {
    asked_ms: u64,
    lag_ms: u64,
    /// A full sync or an apply error ends the incarnation, and with it what was reached.
    incarnation: u64,
}

#[derive(Default)]
struct Progress {
    waiting: VecDeque<End>,
    reached: Option<Reached>,
}

impl Progress {
    fn add(&mut self, end: End) {
        if self.waiting.len() >= WAITING_MAX {
            self.waiting = std::mem::take(&mut self.waiting).into_iter().step_by(2).collect();
        }
        self.waiting.push_back(end);
    }

    /// The local node has applied the stream up to this place.
    fn advance(&mut self, now_ms: u64, (history, offset): (&str, u64), incarnation: u64) {
        let is_reached = |end: &End| end.history == history && end.offset <= offset;
        if let Some(at) = self.waiting.iter().rposition(is_reached) {
            let asked_ms = self.waiting[at].asked_ms;
            self.reached = Some(Reached { asked_ms, lag_ms: now_ms - asked_ms, incarnation });
            self.waiting.drain(..=at);
        }
    }

    fn standing(&self, now_ms: u64, unix_ms: u64, incarnation: u64) -> Standby {
        let reached = self.reached.filter(|it| it.incarnation == incarnation);
        let age_ms = |it: Reached| now_ms.saturating_sub(it.asked_ms);
        Standby {
            // Each clock is read to the millisecond.
            complete_at: reached.map(|it| unix_ms.saturating_sub(age_ms(it) + 2)),
            lag_ms: reached.map(|it| it.lag_ms.max(age_ms(it).saturating_sub(PERIOD_MS))),
        }
    }
}

/// The thread that measures. It ends when this is dropped.
pub struct Meter {
    progress: Arc<Mutex<Progress>>,
    _stop: Sender<()>,
}

impl Meter {
    pub fn start(caller: Arc<Caller>, node: Arc<Node>) -> Result<Meter, String> {
        let (progress, (stop, stopped)) = (Arc::<Mutex<Progress>>::default(), channel());
        let shared = Arc::clone(&progress);
        runtime::spawn("standby", move || {
            let (mut link, mut due_ms) = (None, 0);
            while !runtime::has_ended() {
                if boot_ms() >= due_ms {
                    match ask(&caller, &mut link) {
                        Ok(end) => {
                            due_ms = end.asked_ms + PERIOD_MS;
                            lock(&shared).add(end);
                        }
                        Err(_) => (link, due_ms) = (None, boot_ms() + PERIOD_MS),
                    }
                }
                let is_waiting = look(&node, &shared);
                let left_ms = due_ms.saturating_sub(boot_ms());
                let pause_ms = if is_waiting { left_ms.min(LOOK_MS) } else { left_ms };
                let pause = Duration::from_millis(pause_ms);
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(Meter { progress, _stop: stop })
    }

    pub fn read(&self, node: &Node) -> Standby {
        let incarnation = node.ha.repl().link().incarnation();
        // In this order, a delay between the two readings can only overstate the age.
        let unix_ms = crate::unix_ms();
        lock(&self.progress).standing(boot_ms(), unix_ms, incarnation)
    }
}

/// True if only the last answer is still to be reached.
fn look(node: &Node, progress: &Mutex<Progress>) -> bool {
    let incarnation = node.ha.repl().link().incarnation();
    let (history, offset) = (node.log.ids().replid, node.log.offset());
    let mut progress = lock(progress);
    if node.ha.repl().is_link_up() {
        progress.advance(boot_ms(), (history.as_str(), offset), incarnation);
    }
    progress.waiting.len() == 1
}

fn ask(caller: &Caller, link: &mut Option<(Address, Client)>) -> Result<End, Failure> {
    let (card, logins) = {
        let board = lock(&caller.board);
        (Arc::clone(&board.published.card), board.own_logins.clone())
    };
    let (host, port) = card.health.master.clone().ok_or(Failure::other("no master"))?;
    let at = Address::new(host, port);
    link.take_if(|(old, _)| *old != at);
    let (_, client) = match link {
        Some(link) => link,
        None => {
            let options = topology::Options { timeout: TIMEOUT, ..caller.connection.clone() };
            let (mut client, _) = contact::connect(&options, &at)?;
            let exceptions = Exceptions { plain: Plain::Nobody, open: false };
            contact::log_in(&mut client, &logins, &Proofs::default(), exceptions)?;
            link.insert((at, client))
        }
    };
    let asked_ms = boot_ms();
    let reply = Failure::check(client.call(&["REPLCONF", "end"])?)?;
    let end = match items(&reply) {
        [history, offset] => offset.as_i64().map(|offset| (text(history), offset as u64)),
        _ => None,
    };
    let (history, offset) = end.ok_or(Failure::other("its reply is malformed"))?;
    Ok(End { asked_ms, history, offset })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(asked_ms: u64, history: &str, offset: u64) -> End {
        End { asked_ms, history: history.into(), offset }
    }

    #[test]
    fn only_a_reached_offset_of_the_same_history_and_incarnation_counts() {
        let mut progress = Progress::default();
        [end(1000, "a", 10), end(1500, "a", 20), end(2000, "b", 5)]
            .into_iter()
            .for_each(|it| progress.add(it));
        progress.advance(2100, ("a", 15), 7);
        let expected = Standby { complete_at: Some(50_998), lag_ms: Some(1100) };
        assert_eq!(progress.standing(2100, 52_100, 7), expected);
        assert_eq!(progress.standing(9000, 59_000, 7), Standby { lag_ms: Some(7500), ..expected });
        assert_eq!(progress.standing(2100, 52_100, 8), Standby::default());
        progress.advance(2200, ("b", 30), 7);
        assert_eq!((progress.standing(2200, 0, 7).lag_ms, progress.waiting.len()), (Some(200), 0));
    }
}
