//! Looks up a request's command and hashes its key before the request runs.
//!
//! A worker prepares all requests that one read has brought, so that the processor loads what they
//! will touch while it still works on others. Nothing here depends on what runs in between: a
//! request that is prepared and never run has done nothing.

use crate::exec::registry::{CommandRef, registry};
use crate::{Node, Session};
use commands::CommandError;
use keyspace::Place;
use resp::{Args, Batch};
use std::sync::atomic::Ordering::Relaxed;

/// Where EVAL, FCALL and their like have their first key, if they have any.
const FIRST_KEY_OF_SCRIPT: usize = 3;

/// What is known of a request before it runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Prepared {
    /// Its command, if there is such a one.
    pub command: Option<CommandRef>,
    /// Where its key lives, if it has just one at a fixed place.
    pub(crate) place: Option<Place>,
    /// Where a script will probably look: good for the prefetch only.
    likely: Option<Place>,
    /// The hash of the field or member that it will probably look up, else 0.
    member: u64,
    /// The connection's database at that moment: a SELECT in between only spoils the prefetch.
    db: usize,
}

impl Node {
    /// Prepares one request. `last` is a guess at its command.
    #[inline]
    pub(crate) fn prepare(&self, db: usize, args: &Args<'_>, last: Option<CommandRef>) -> Prepared {
        let Some(name) = args.get(0) else { return Prepared::default() };
        let command = match last {
            Some(last) if last.is_plain && last.spec.name.as_bytes().eq_ignore_ascii_case(name) => {
                Some(last)
            }
            _ => self.find_command(args),
        };
        let key = command
            .filter(|command| command.single_key != 0)
            .and_then(|command| args.get(command.single_key));
        Prepared {
            command,
            db,
            likely: None,
            member: 0,
            place: key.map(|key| self.keyspace.place_of(key)),
        }
    }

    /// Prepares a connection's requests, which were cut from `bytes`.
    pub fn prepare_batch(
        &self,
        session: &Session,
        batch: &Batch,
        bytes: &[u8],
        out: &mut Vec<Prepared>,
    ) {
        if session.info.is_router.load(Relaxed) {
            // Each batch has a header, whose failed lookup would also spoil the guess at the next command.
            self.prepare_batch_except(session, batch, bytes, out, |args| {
                args.get(0) == Some(b"ROUTER")
            });
        } else {
            self.prepare_batch_except(session, batch, bytes, out, |_| false);
        }
    }

    /// The same, but requests that `is_left` picks get no command.
    #[inline]
    pub(crate) fn prepare_batch_except(
        &self,
        session: &Session,
        batch: &Batch,
        bytes: &[u8],
        out: &mut Vec<Prepared>,
        is_left: impl Fn(&Args<'_>) -> bool,
    ) {
        out.clear();
        let mut last = session.last_command();
        for index in 0..batch.len() {
            let args = batch.args(index, bytes);
            if is_left(&args) {
                out.push(Prepared::default());
                continue;
            }
            let prepared = self.prepare_ahead(session.db, &args, last);
            last = prepared.command;
            out.push(prepared);
        }
    }

    /// [`Node::prepare`], with what only a prefetch needs.
    #[inline]
    pub(crate) fn prepare_ahead(
        &self,
        db: usize,
        args: &Args<'_>,
        last: Option<CommandRef>,
    ) -> Prepared {
        let mut prepared = self.prepare(db, args, last);
        let Some(command) = prepared.command else { return prepared };
        if prepared.place.is_none() && command.runs_script() {
            // Without keys it is an argument, which may be long.
            let key = args.get(FIRST_KEY_OF_SCRIPT).filter(|_| args.at(2) != b"0");
            prepared.likely = key.map(|key| self.keyspace.place_of(key));
        }
        if command.member != 0 {
            prepared.member = args.get(command.member).map_or(0, structures::hash::hash_bytes);
        }
        prepared
    }

    /// Starts loading what prepared requests will read. Pays off for more than one.
    pub fn prefetch<'p>(&self, requests: impl Iterator<Item = &'p Prepared> + Clone) {
        self.keyspace
            .prefetch(requests.clone().filter_map(|one| Some((one.db, one.place.or(one.likely)?))));
        let members = requests.filter(|one| one.member != 0);
        self.keyspace
            .prefetch_members(members.filter_map(|one| Some((one.db, one.place?, one.member))));
    }

    pub(crate) fn find_command(&self, args: &Args<'_>) -> Option<CommandRef> {
        let command = registry().find(args.at(0)).filter(|command| self.has_command(command))?;
        if command.subcommands.is_empty() || args.len() < 2 {
            return Some(command);
        }
        registry().find_sub(command, args.at(1)).filter(|sub| self.has_command(sub))
    }

    /// A command of the log. What the server has written itself has its first name there, whatever `rename-command` says.
    pub(crate) fn prepare_logged(&self, db: usize, args: &Args<'_>) -> Prepared {
        let prepared = self.prepare(db, args, None);
        let renamed = || {
            let command = registry().find_renamed(args.get(0)?)?;
            args.get(1).and_then(|sub| registry().find_sub(command, sub)).or(Some(command))
        };
        Prepared { command: prepared.command.or_else(renamed), ..prepared }
    }

    /// What to say of a request whose command there is not.
    pub(crate) fn no_command(&self, args: &Args<'_>) -> CommandError {
        if registry().find(args.at(0)).is_none_or(|command| !self.has_command(command)) {
            return unknown_command(args);
        }
        CommandError::quoting(&[
            b"ERR unknown subcommand '",
            &args.at(1)[..args.at(1).len().min(128)],
            b"'. Try ",
            &args.at(0).to_ascii_uppercase(),
            b" HELP.",
        ])
    }
}

/// Source: redis 7.0 `server.c:commandCheckExistence`.
fn unknown_command(args: &Args<'_>) -> CommandError {
    let mut shown = Vec::new();
    for arg in args.tail(1).iter() {
        if shown.len() >= 128 {
            break;
        }
        let left = 128 - shown.len();
        shown.push(b'\'');
        // As a C string: up to the first NUL.
        shown.extend(arg.iter().take(left).take_while(|byte| **byte != 0));
        shown.extend_from_slice(b"' ");
    }
    let name = args.at(0);
    if let Some(feature) = commands::unsupported_feature(name) {
        shown.extend_from_slice(format!("({feature} are not supported)").as_bytes());
    }
    CommandError::quoting(&[
        b"ERR unknown command '",
        &name[..name.len().min(128)],
        b"', with args beginning with: ",
        &shown,
    ])
}
