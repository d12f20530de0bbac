//! Forwards the commands that this master held during a switchover to its successor.
//!
//! What may be run on a client's behalf is decided here, and what needs no master is answered; the way to
//! the new master and back is the program's. Every command was held before it ran, so each is run
//! once or not at all.

use crate::command::transactions::end;
use crate::{Node, ReplyMode, Session};
use commands::Flags;
use resp::{OwnedArgs, Reply};

/// Commands on their way, for one client.
pub struct Forwarded {
    /// The connection waits for the answer under it.
    pub ticket: u64,
    /// In order. The answer to the last one is the connection's.
    pub commands: Vec<OwnedArgs>,
    /// It is an EXEC around one command that would block. An answer is its only element; without one
    /// the client has to block again, at the new master.
    pub blocks: bool,
    /// There is a script among them, which may take long.
    pub has_script: bool,
}

impl Node {
    /// Answers a held command inside MULTI that needs no master: one that is queued, as it will be
    /// forwarded with its EXEC; and an EXEC with watched keys. Those may change at the new master before
    /// anybody watches them there, so they count as changed.
    pub fn answer_held(&self, session: &mut Session, args: &OwnedArgs) -> Option<Vec<u8>> {
        let args = args.as_args();
        let multi = session.multi.as_mut().filter(|_| session.reply_mode == ReplyMode::On)?;
        let command = self.find_command(&args)?;
        if args.is(0, "exec") && session.watch.is_some() && !multi.aborted {
            end(self, session);
            let mut reply = Reply::new(session.protocol);
            reply.null_array();
            return Some(reply.into_bytes());
        }
        if crate::exec::runs_inside_multi(command.spec.name) {
            return None;
        }
        multi.push(command, &args);
        session.publish_state();
        Some(b"+QUEUED\r\n".to_vec())
    }

    /// Takes a held command off a connection, to be run at the new master: with all that belongs to
    /// it, for EXEC the whole transaction, which ends here. `None` for what cannot be run on somebody's
    /// behalf.
    pub fn take_to_forward(&self, session: &mut Session, args: &OwnedArgs) -> Option<Forwarded> {
        if session.reply_mode != ReplyMode::On || session.is_replica {
            return None;
        }
        let (mut commands, mut blocks) = (vec![args.clone()], false);
        if let Some(open) = &session.multi {
            let fits = |args| self.may_forward_command(session, args);
            let all = open.queue.iter().all(|(_, args)| fits(args));
            if !args.as_args().is(0, "exec") || open.aborted || session.watch.is_some() || !all {
                return None;
            }
            let queue = session.multi.take().map(|multi| multi.queue).unwrap_or_default();
            commands = queue.into_iter().map(|(_, args)| args).collect();
        } else if !self.may_forward_command(session, args) {
            return None;
        } else {
            blocks = may_block(args);
        }
        commands.iter_mut().for_each(|command| self.spell_out(command));
        if blocks || args.as_args().is(0, "exec") {
            commands.insert(0, OwnedArgs::from_parts(&[b"MULTI"]));
            commands.push(OwnedArgs::from_parts(&[b"EXEC"]));
        }
        let ticket = self.blocking.new_ticket();
        session.await_forwarded(ticket);
        session.publish_state();
        let has_script = commands
            .iter()
            .filter_map(|args| self.find_command(&args.as_args()))
            .any(|command| command.runs_script());
        Some(Forwarded { ticket, commands, blocks, has_script })
    }

    /// Whether the login of replication may do everything, as far as this node's own users tell.
    pub(crate) fn logs_in_freely(&self) -> bool {
        let settings = self.base.settings.load();
        let name = settings.config.masteruser.non_empty().unwrap_or(b"default");
        self.access.find(name).is_some_and(|user| user.is_free())
    }

    /// Makes EVAL of EVALSHA: scripts are not replicated.
    fn spell_out(&self, command: &mut OwnedArgs) {
        let args = command.as_args();
        let name: &[u8] = match self.find_command(&args).map(|command| command.spec.name) {
            Some("evalsha") => b"EVAL",
            Some("evalsha_ro") => b"EVAL_RO",
            _ => return,
        };
        let Some(script) = args.get(1).and_then(|sha| self.scripts.get(sha)) else { return };
        let words: Vec<&[u8]> =
            [name, &script.body[..]].into_iter().chain(args.tail(2).iter()).collect();
        *command = OwnedArgs::from_parts(&words);
    }

    /// True if somebody with all rights may run this for the connection's user.
    fn may_forward_command(&self, session: &Session, args: &OwnedArgs) -> bool {
        let args = args.as_args();
        let Some(command) = self.find_command(&args) else { return false };
        let flags = command.spec.flags;
        let blocks = flags.contains(Flags::BLOCKING);
        let fits = match blocks {
            // WAIT and its like are about what this connection has written.
            true => flags.contains(Flags::WRITE),
            // What it calls is judged there, by other rights, when a part of it has run.
            false if command.runs_script() => session.user.is_free() && self.logs_in_freely(),
            // The connection to the new master is everybody's.
            false if command.spec.name == "select" => false,
            false => !flags.intersects(Flags::ADMIN.union(Flags::NOSCRIPT)),
        };
        // SORT judges by itself what its patterns may read.
        let judged = session.user.is_free() || !matches!(command.spec.name, "sort" | "sort_ro");
        fits && judged && self.check_session(session, command, &args).is_ok()
    }
}

/// True for a command that waits if there is nothing for it.
fn may_block(args: &OwnedArgs) -> bool {
    let args = args.as_args();
    let command = crate::registry().find(args.at(0));
    let blocking = command.is_some_and(|command| command.spec.flags.contains(Flags::BLOCKING));
    let asks = || args.iter().any(|word| word.eq_ignore_ascii_case(b"block"));
    blocking && (!args.is(0, "xreadgroup") || asks())
}
