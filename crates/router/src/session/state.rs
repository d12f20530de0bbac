//! What a client has set up on its connection, and the router must restore on a new link.

use super::subscriber::Subscriber;
use super::wait::EarlierWrites;
use super::watch::Watch;
use crate::command::{Command, Kind};
use crate::frame;
use resp::{Args, OwnedArgs, Protocol};

/// Roughly what a stored command or name costs beyond its bytes.
pub const ENTRY_BYTES: usize = 64;

#[derive(Default)]
pub struct State {
    /// The encoded AUTH command.
    pub login: Option<Vec<u8>>,
    pub protocol: Protocol,
    /// On a cluster. Over a Sentinel group, SELECT is one of the settings.
    pub database: u16,
    /// The last encoded command for each property.
    settings: Vec<(Vec<u8>, Vec<u8>)>,
    pub tracking: Option<Tracking>,
    /// The CLIENT CACHING command that applies to the next request.
    pub caching: Option<Vec<u8>>,
    pub reply_mode: ReplyMode,
    pub subscriber: Subscriber,
    pub watch: Option<Watch>,
    pub transaction: Option<Transaction>,
    pub writes: EarlierWrites,
}

#[derive(Default)]
pub struct Tracking {
    /// Each may add prefixes.
    commands: Vec<Vec<u8>>,
    pub is_broadcast: bool,
    pub is_redirected: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplyMode {
    #[default]
    On,
    Off,
    Skip,
}

#[derive(Default)]
pub struct Transaction {
    /// The commands for which the client has seen QUEUED.
    pub queued: Vec<(&'static Command, OwnedArgs)>,
    bytes: usize,
    /// These five include commands whose QUEUED is still to come.
    pub has_write: bool,
    pub publishes: bool,
    pub runs_script: bool,
    pub is_unlogged: bool,
    pub may_set_unknown_state: bool,
    /// The node has rejected a command, so it will abort EXEC.
    pub has_error: bool,
    /// The router must abort EXEC, because the node knows of no error.
    pub is_doomed: bool,
}

impl Transaction {
    pub fn push(&mut self, command: &'static Command, args: OwnedArgs) {
        self.bytes += args.mem_usage() + ENTRY_BYTES;
        self.queued.push((command, args));
    }
}

/// The options of CLIENT TRACKING in lower case, each with its value if it takes one.
pub fn tracking_options<'a>(args: &Args<'a>) -> impl Iterator<Item = (Vec<u8>, Option<&'a [u8]>)> {
    let mut words = args.tail(3).iter();
    std::iter::from_fn(move || {
        let name = words.next()?.to_ascii_lowercase();
        let value = if name == b"prefix" || name == b"redirect" { words.next() } else { None };
        Some((name, value))
    })
}

impl State {
    pub fn bytes(&self) -> usize {
        self.subscriber.request_bytes()
            + self.watch.as_ref().map_or(0, |watch| watch.bytes)
            + self.transaction.as_ref().map_or(0, |transaction| transaction.bytes)
            + self.settings().chain(&self.login).map(Vec::len).sum::<usize>()
    }

    /// The name under which the client has logged in.
    pub fn user(&self) -> &[u8] {
        let login = self.login.as_deref().unwrap_or_default();
        let mut words = frame::elements(login).filter_map(frame::string);
        words.nth(1).filter(|_| words.next().is_some()).unwrap_or(b"default")
    }

    /// In RESP2 a subscriber gets its messages as arrays, and may send few commands.
    pub fn is_resp2_subscriber(&self) -> bool {
        self.protocol == Protocol::Resp2 && !self.subscriber.is_empty()
    }

    /// The encoded commands that restore the database, names, flags and tracking.
    pub fn settings(&self) -> impl Iterator<Item = &Vec<u8>> {
        let tracking = self.tracking.iter().flat_map(|tracking| &tracking.commands);
        self.settings.iter().map(|setting| &setting.1).chain(tracking)
    }

    /// Records a command that has succeeded.
    pub fn apply(&mut self, kind: Kind, args: &Args<'_>) {
        let words: Vec<&[u8]> = args.iter().collect();
        match kind {
            Kind::Auth => self.login = Some(frame::command(words)),
            Kind::Hello => self.apply_hello(&words),
            Kind::Select | Kind::Setting => self.set(&words),
            Kind::Tracking if args.is(2, "off") => self.tracking = None,
            Kind::Tracking => {
                let has = |option: &[u8]| tracking_options(args).any(|(name, _)| name == option);
                let (tracking, command) =
                    (self.tracking.get_or_insert_default(), frame::command(words));
                (tracking.is_broadcast, tracking.is_redirected) = (has(b"bcast"), has(b"redirect"));
                tracking.commands.retain(|old| tracking.is_broadcast && *old != command);
                tracking.commands.push(command);
            }
            Kind::Caching => self.caching = Some(frame::command(words)),
            Kind::Reply if args.is(2, "on") => self.reply_mode = ReplyMode::On,
            Kind::Reply if args.is(2, "off") => self.reply_mode = ReplyMode::Off,
            Kind::Reply if self.reply_mode == ReplyMode::On => self.reply_mode = ReplyMode::Skip,
            Kind::Multi => _ = self.transaction.get_or_insert_default(),
            Kind::Discard => (self.transaction, self.watch) = (None, None),
            Kind::Unwatch => self.watch = None,
            Kind::Reset => {
                let State { writes, subscriber, .. } = std::mem::take(self);
                (self.writes, self.subscriber) = (writes, subscriber);
            }
            _ => {}
        }
    }

    fn apply_hello(&mut self, words: &[&[u8]]) {
        let [_, version, options @ ..] = words else { return };
        self.protocol = if *version == b"3" { Protocol::Resp3 } else { Protocol::Resp2 };
        let mut options = options.iter().copied();
        while let Some(option) = options.next() {
            if option.eq_ignore_ascii_case(b"auth") {
                self.login =
                    Some(frame::command([option].into_iter().chain(options.by_ref().take(2))));
            } else if option.eq_ignore_ascii_case(b"setname") {
                self.set(&[b"client", b"setname", options.next().unwrap_or_default()]);
            }
        }
    }

    fn set(&mut self, words: &[&[u8]]) {
        let property = words[..words.len() - 1].join(&b' ').to_ascii_lowercase();
        self.settings.retain(|setting| setting.0 != property);
        let command = match words {
            // HELLO needs no permission. The protocol is restored after the settings.
            [.., name] if property == b"client setname" => {
                frame::command([&b"HELLO"[..], b"2", b"SETNAME", name])
            }
            _ => frame::command(words),
        };
        self.settings.push((property, command));
    }
}
