//! Asking another machine, and the threads that do so. Each address has its own, so that a silent one delays no other.

use crate::board::{Board, Event};
use crate::lock;

use crate::clocks::{PeerClock, boot_ms};
use group::formation::{Answer, DISTANT_CARD_MS, Input, PlainGroup};
use group::wire::{Card, Inherited, PASSWORD_USER, Request, User};
use net::Client;
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use resp::Value;
use std::net::IpAddr;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex};
use stdx::is_host;
use topology::{Address, Cause, Exceptions, Failure, Instance, Login, Plain, Proofs, Resolve};

/// The pause between two questions of a machine that has no group, and of a member.
const SEEKING: Duration = Duration::from_millis(100);
const STEADY: Duration = Duration::from_millis(600);
/// The same for an address that has no other member's news.
const IDLE: Duration = Duration::from_secs(2);
/// The same for a member in the other site.
const DISTANT: Duration = Duration::from_millis(DISTANT_CARD_MS);

fn is_distant_member(other: &Card, own: &Card) -> bool {
    let rosters = other.roster.as_ref().zip(own.roster.as_ref());
    other.me.site != own.me.site && rosters.is_some_and(|(theirs, ours)| ours.is_same_group(theirs))
}

/// The logins to try on a Sentinel port for one that works on the data nodes.
pub fn logins_for(login: &Login) -> Vec<Login> {
    match login.user.as_deref() {
        None | Some("default") => {
            let alias = Login { user: Some(PASSWORD_USER.into()), ..login.clone() };
            vec![alias, Login { user: None, ..login.clone() }]
        }
        Some(_) => vec![login.clone()],
    }
}

/// Connects, and also returns the local address.
pub fn connect(
    options: &topology::Options,
    at: &Address,
) -> Result<(Client, Option<IpAddr>), Failure> {
    let stream = options.connect(at)?.0.into_stream();
    let local = stream.local().map(|addr| addr.ip().to_canonical());
    Ok((Client::new(stream, 16 << 20), local))
}

/// Tries the logins until one is accepted. A machine that proves none of them is a [`Failure::Denied`]. For any other server, the next
/// command shows whether it needed a login.
pub fn log_in(
    client: &mut Client,
    logins: &[Login],
    proofs: &Proofs,
    exceptions: Exceptions,
) -> Result<(), Failure> {
    let mut result = Ok(());
    for login in logins {
        result = match proofs.log_in(client, login, exceptions) {
            Ok(Value::Error(_)) => Ok(()),
            Ok(_) => return Ok(()),
            Err(denied @ Failure::Denied(_)) => Err(denied),
            Err(other) => return Err(other),
        };
    }
    result
}

/// Sends a request. `None` if a sentinel answers that is not a machine's.
pub fn ask(client: &mut Client, request: &Request) -> Result<Option<Card>, Failure> {
    let reply = client.call(&["SENTINEL", "GROUP", &membership::encode(request)])?;
    if !topology::is_machine_port(&reply)? {
        return Ok(None);
    }
    Card::parse(Failure::check(reply)?.as_bytes().unwrap_or_default())
        .map(Some)
        .map_err(|why| Failure::other(format!("its reply is malformed: {why}")))
}

fn ask_sentinel(client: &mut Client, name: &str) -> Result<Answer, Failure> {
    let groups = Instance::list(&Failure::check(client.call(&["SENTINEL", "MASTERS"])?)?);
    let Some(group) = groups.iter().find(|group| group.get("name") == name) else {
        return Ok(Answer::OtherSentinel(groups.iter().map(|it| it.get("name").into()).collect()));
    };
    let Address { host, port } = group.address();
    Ok(Answer::Sentinel(PlainGroup {
        master: (!group.is_lost() && is_host(&host)).then_some((host, port)),
        is_sync: group.get("replication-mode") == "sync",
        inherited: Inherited {
            down_after_ms: group.number("down-after-milliseconds").unwrap_or(0),
            quorum: group.number("quorum").unwrap_or(0),
        },
    }))
}

/// What the threads share.
pub(crate) struct Caller {
    pub connection: topology::Options,
    pub name: String,
    /// The logins with the group's password.
    pub passwords: Vec<Login>,
    /// That of `sentinel-password`, for the sentinels of a group that moves in.
    pub lookup_login: Option<Login>,
    pub board: Arc<Mutex<Board>>,
    pub events: Sender<Event>,
}

/// False once the sender is gone.
fn pause(wakeups: &Receiver<()>, time: Duration) -> bool {
    let result = wakeups.recv_timeout(time);
    while wakeups.try_recv().is_ok() {}
    result != Err(RecvTimeoutError::Disconnected) && !runtime::has_ended()
}

impl Caller {
    /// Asks an address until the result is dropped. Sending on it asks at once.
    pub fn watch(self: &Arc<Self>, at: Address) -> Result<Sender<()>, String> {
        let (caller, (wake, wakeups)) = (Arc::clone(self), channel());
        runtime::spawn("contact", move || {
            let (mut link, mut refusals) = (None, 0);
            loop {
                let card = lock(&caller.board).current_card();
                let was_open = link.is_some();
                let result = caller.exchange(&at, &mut link, &card);
                let local = link.as_ref().and_then(|link| link.1);
                link.take_if(|_| result.is_err());
                let answer = match result {
                    Ok(answer) => answer,
                    // The peer may have restarted since the last question.
                    Err(Failure::Unreachable(Cause::Closed)) if was_open => {
                        continue;
                    }
                    Err(Failure::Denied(_)) => Answer::Refused,
                    Err(failure @ Failure::Unproven) => Answer::Unproven(failure.to_string()),
                    Err(failure) => Answer::Failed(topology::printable(&failure.to_string())),
                };
                refusals = if answer == Answer::Refused { refusals + 1 } else { 0 };
                let time = match &answer {
                    _ if refusals > 10 => IDLE,
                    _ if card.roster.is_none() => SEEKING,
                    Answer::Machine(other) if other.me.run == card.me.run => IDLE,
                    Answer::Machine(other) if is_distant_member(other, &card) => DISTANT,
                    Answer::Sentinel(_) | Answer::OtherSentinel(_) => IDLE,
                    _ => STEADY,
                };
                let input = Input::Answered { at: at.clone(), answer, sent: card.version, local };
                if caller.events.send(Event::Input(input)).is_err() || !pause(&wakeups, time) {
                    return;
                }
            }
        })?;
        Ok(wake)
    }

    fn exchange(
        &self,
        at: &Address,
        link: &mut Option<(Client, Option<IpAddr>)>,
        card: &Card,
    ) -> Result<Answer, Failure> {
        let (client, _) = match link {
            Some(link) => link,
            None => {
                let link = link.insert(connect(&self.connection, at)?);
                self.log_in(&mut link.0, at, card)?;
                link
            }
        };
        let asked = boot_ms();
        match ask(client, &Request::exchange(card))? {
            Some(card) if !card.me.has_module_types => Ok(Answer::OlderRelease),
            Some(other) => {
                let read = |told| PeerClock::read(asked, told, other.me.site != card.me.site);
                if let Some(clock) = other.clock.and_then(read) {
                    let _ = self.events.send(Event::Clock(other.me.id, clock));
                }
                Ok(Answer::Machine(Box::new(other)))
            }
            None => ask_sentinel(client, &self.name),
        }
    }

    /// A member's card has the hashes with which a stranger could give proofs. So it goes only where a login may go.
    fn log_in(&self, client: &mut Client, at: &Address, card: &Card) -> Result<(), Failure> {
        let board = lock(&self.board);
        let (published, is_member) = (&board.published, card.roster.is_some());
        let exceptions = Exceptions {
            plain: if published.allows_plain_logins { Plain::Sentinel } else { Plain::Nobody },
            open: !is_member || published.users.iter().any(User::is_open_default),
        };
        let mut logins = if is_member { board.own_logins.clone() } else { Vec::new() };
        if published.gets_password.contains(at) {
            let lookup_login = self.lookup_login.iter().filter(|_| published.allows_plain_logins);
            logins.extend(self.passwords.iter().chain(lookup_login).cloned());
        }
        drop(board);
        match log_in(client, &logins, &Proofs::default(), exceptions) {
            // A group without a password admits machines that have no login.
            Err(Failure::Denied(_)) if exceptions.open && self.passwords.is_empty() => Ok(()),
            result => result,
        }
    }

    /// Looks a seed up until the instance ends.
    pub fn resolve(self: &Arc<Self>, seed: Address) -> Result<(), String> {
        let caller = Arc::clone(self);
        runtime::spawn("resolve", move || {
            while !runtime::has_ended() {
                let mut all = seed.resolve().unwrap_or_default();
                all.sort();
                all.dedup();
                // A machine may have an address of each family.
                let has_ipv4 = all.iter().any(|addr| addr.is_ipv4());
                all.retain(|addr| addr.is_ipv4() == has_ipv4);
                let input =
                    Input::Resolved(seed.clone(), all.into_iter().map(Into::into).collect());
                let _ = caller.events.send(Event::Input(input));
                let card = Arc::clone(&lock(&caller.board).published.card);
                os::thread::sleep(match &card.roster {
                    None => 2 * SEEKING,
                    Some(_) if !card.problems.is_empty() => STEADY,
                    Some(_) => IDLE,
                });
            }
        })
    }
}
