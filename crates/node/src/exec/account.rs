//! What is kept of a command that ran: statistics, SLOWLOG and COMMANDLOG, HOTKEYS, latency, MONITOR.

use crate::base::hot_keys::Cost;
use crate::base::slowlog::ShortArgs;
use crate::base::stats::bump;
use crate::exec::block::WaitFor;
use crate::exec::connection::{BlockedOn, State, Waiting};
use crate::exec::registry::CommandRef;
use crate::exec::session::Caller;
use crate::slots::slot_stats::{Asked, slot_of};
use crate::{LogKind, Node, Now, Session, Worker, lock};
use commands::numbered::name_positions;
use commands::{CommandError, Flags, KeyFlags, keys_of};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Counts the error with which a command has ended, unless a script's call of a command has done so.
    pub(super) fn count_failure(&self, worker: &mut Worker, error: &CommandError) {
        if !std::mem::take(&mut worker.error_counted) {
            self.base.stats.count_error(error.text());
        }
    }

    /// Looks at the clock before a command that a script calls; or does not, see [`TIMED_ONE_IN`].
    #[inline]
    pub(crate) fn time_in_script(&self, worker: &Worker, command: CommandRef) -> Option<Timing> {
        let slow = worker.settings.config.slowlog_log_slower_than;
        let is_quick = command.spec.flags.contains(Flags::FAST) || command.spec.name == "set";
        let before = worker.stats.commands[command.index].calls.load(Relaxed);
        let stands_for = match before {
            _ if !is_quick || (0..QUICK_USEC).contains(&slow) => 1,
            0 => 1,
            _ if before.is_multiple_of(TIMED_ONE_IN) => TIMED_ONE_IN,
            _ => return None,
        };
        Some(Timing { start_us: self.base.host.mono_us(), stands_for })
    }

    /// Statistics, the logs of commands and the latency monitor. Moves the worker's clock on.
    pub(super) fn account(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
        start_us: u64,
        (failed, reply_bytes): (bool, usize),
    ) {
        let now = worker.now.moved_to(self.base.host.mono_us());
        worker.now = now;
        // CONFIG SET is judged by what it has set.
        worker.follow_settings(self);
        if session.caller == Caller::File {
            // Source: redis 7.2 `server.c:call`, `update_command_stats`.
            return;
        }
        let usec = now.mono_us.saturating_sub(start_us);
        if session.arrived.is_some() {
            // The second run of MIGRATE: counted when it began, but for its failure.
            bump(&worker.stats.commands[command.index].failed, u64::from(failed));
            return;
        }
        match &mut session.state {
            State::Blocked(waiting) if command.spec.flags.contains(Flags::BLOCKING) => {
                waiting.uncounted = Some((command, usec));
            }
            _ => {
                bump(&session.info.commands, 1);
                count_call(worker, command, usec, failed);
            }
        }
        if !matches!(session.blocked_on(), Some(BlockedOn::Keys(_))) {
            self.log_if_notable(worker, session, command, args, (usec, reply_bytes));
            if self.base.hot_keys.is_running() {
                self.charge_keys(worker, session, command, args, (usec, reply_bytes));
            }
        }
        let config = &worker.settings.config;
        if config.latency_monitor_threshold > 0 {
            let event =
                if command.spec.flags.contains(Flags::FAST) { "fast-command" } else { "command" };
            self.base.note_latency(config.latency_monitor_threshold, event, usec, now.unix());
        }
    }

    /// A connection's wait is over, with this answer. A command that was refused when its turn came was never
    /// called. Source: redis 7.2 `blocked.c:updateStatsOnUnblock`.
    pub fn end_waiting(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        answer: &[u8],
        refused: bool,
    ) {
        let State::Blocked(Waiting { uncounted: Some((command, usec)), on, .. }) =
            session.enter(State::Ready)
        else {
            return;
        };
        if refused {
            return;
        }
        bump(&session.info.commands, 1);
        count_call(worker, command, usec, answer.first() == Some(&b'-'));
        if let BlockedOn::Keys(blocked) = on
            && let WaitFor::Keys { args, .. } = &blocked.what
        {
            let (args, took) = (args.as_args(), (usec, answer.len()));
            self.log_if_notable(worker, session, command, &args, took);
            let has_timed_out = matches!(answer, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
            if self.base.hot_keys.is_running() && !has_timed_out {
                self.charge_keys(worker, session, command, &args, took);
            }
        }
    }

    /// Adds a command that has ended to each log whose threshold it reaches.
    #[inline]
    fn log_if_notable(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
        (usec, reply_bytes): (u64, usize),
    ) {
        let config = &worker.settings.config;
        let log = |kind, amount| self.log_for(worker, session, command, args, (kind, amount), usec);
        if is_slow(config, command, usec) {
            log(LogKind::Slow, usec);
        }
        // As a size, -1 is never reached.
        if let Some(bytes) = args.encoded_len_from(config.commandlog_request_larger_than as usize) {
            log(LogKind::LargeRequest, bytes as u64);
        }
        if reply_bytes >= config.commandlog_reply_larger_than as usize {
            log(LogKind::LargeReply, reply_bytes as u64);
        }
    }

    #[cold]
    fn log_for(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
        (kind, amount): (LogKind, u64),
        usec: u64,
    ) {
        // A master's stream and the machines' own messages are no client's requests.
        let is_internal = !session.caller.is_client() || self.access.is_member(session.user.name());
        let is_skipped = command.spec.flags.contains(Flags::SKIP_SLOWLOG);
        if kind != LogKind::Slow && (is_internal || is_skipped) {
            return;
        }
        let name = lock(&session.info.names).name.clone();
        let (max, shown) = (kind.max_len(&worker.settings.config), self.short_args(command, args));
        let mut log = lock(&self.base.command_logs[kind as usize]);
        log.add(max, started(worker.now, usec), amount, shown, &session.info.addr, &name);
    }

    fn short_args(&self, command: CommandRef, args: &Args<'_>) -> ShortArgs {
        let stored = redacted(command, args);
        let plain = self.slots.cluster.is_on().then(|| {
            let mut plain = stored.clone();
            for at in name_positions(command.spec, args).into_iter().filter(|at| *at < args.len()) {
                plain[at] = keyspace::split_numbered(plain[at]).1;
            }
            plain
        });
        ShortArgs::new(&stored, plain.as_deref().filter(|plain| *plain != stored))
    }

    /// A line for SLOWLOG: a script's command that took so long and ended now.
    #[cold]
    pub(crate) fn log_slow(
        &self,
        config: &config::Config,
        command: CommandRef,
        args: &Args<'_>,
        (usec, now): (u64, Now),
    ) {
        let (max, shown) = (LogKind::Slow.max_len(config), self.short_args(command, args));
        lock(&self.base.command_logs[LogKind::Slow as usize]).add(
            max,
            started(now, usec),
            usec,
            shown,
            "?:0",
            "",
        );
    }

    #[cold]
    fn charge_keys(
        &self,
        worker: &mut Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
        (usec, reply_bytes): (u64, usize),
    ) {
        if lock(&session.info.names).name == stdx::CONSOLE_CLIENT {
            return;
        }
        let found = keys_of(command.spec, args).unwrap_or_default();
        let found = found.iter().filter(|(_, flags)| !flags.contains(KeyFlags::NOT_KEY));
        let keys: smallvec::SmallVec<[&[u8]; 4]> = found.map(|&(at, _)| args.at(at)).collect();
        let cost = Cost { usec, bytes: (args.encoded_len() + reply_bytes) as u64 };
        self.base.hot_keys.note(&keys, cost, worker.rng.next_u64());
    }

    pub(super) fn tell_monitors(
        &self,
        worker: &mut Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) {
        if self.clients.monitors.any() && session.arrived.is_none() {
            self.feed_monitors_as(worker, session, command, args, None);
        }
    }

    /// Shows a command to those who said MONITOR; `peer` stands in place of an address. Source: redis 7.0 `replication.c:replicationFeedMonitors`.
    pub(crate) fn feed_monitors_as(
        &self,
        worker: &mut Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
        peer: Option<&str>,
    ) {
        // Scripts are shown before the commands that they call.
        let is_script = command.spec.group == commands::Group::Scripting;
        if command.spec.flags.intersects(Flags::SKIP_MONITOR | Flags::ADMIN) && !is_script {
            return;
        }
        let unix_us = worker.now.unix_us;
        let peer = if let Some(peer) = peer {
            peer.to_string()
        } else if session.info.unix {
            format!("unix:{}", session.info.laddr)
        } else {
            session.info.addr.clone()
        };
        let mut line = format!(
            "+{}.{:06} [{} {}]",
            unix_us / 1_000_000,
            unix_us % 1_000_000,
            session.db,
            stdx::within_line(&peer, &[])
        );
        for arg in redacted(command, args) {
            line.push(' ');
            line.push_str(&resp::quote(arg));
        }
        line.push_str("\r\n");
        worker.pushed_bytes += line.len();
        let user = if command.spec.name == "auth" && args.len() == 3 {
            args.at(1)
        } else {
            session.user.name()
        };
        // A router greets and checks the node on each client's connection.
        let is_check = args.len() <= 2 && session.info.via.is_some();
        let is_setup = command.spec.name == "hello"
            && (args.len() == 1 || args.is(1, "2"))
            && (args.is(2, "router") || is_check);
        let is_internal = self.access.is_member(user) || (is_setup && self.access.is_machine());
        self.clients.monitors.send(&self.base, &line, is_internal);
    }
}

/// The Unix second in which a command began.
fn started(now: Now, usec: u64) -> i64 {
    now.unix().secs() - (usec / 1_000_000) as i64
}

fn count_call(worker: &Worker, command: CommandRef, usec: u64, failed: bool) {
    let stat = &worker.stats.commands[command.index];
    bump(&worker.stats.total_commands, 1);
    bump(&stat.calls, 1);
    bump(&stat.usec, usec);
    bump(&stat.failed, u64::from(failed));
    if worker.settings.config.latency_tracking {
        stat.histogram.record(usec);
    }
}

/// True for what belongs into SLOWLOG.
#[inline]
pub(crate) fn is_slow(config: &config::Config, command: CommandRef, usec: u64) -> bool {
    config.slowlog_log_slower_than >= 0
        && usec >= config.slowlog_log_slower_than as u64
        && !command.spec.flags.contains(Flags::SKIP_SLOWLOG)
}

/// The clock before a command of a script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub start_us: u64,
    /// Calls for which the time is to stand.
    pub stands_for: u64,
}

/// Of a quick command that scripts call, one in so many is timed: two looks at the clock take as long as a tenth of
/// the call.
const TIMED_ONE_IN: u64 = 8;

/// Quick commands do not take so long. If SLOWLOG is to have even shorter ones, all are timed.
const QUICK_USEC: i64 = 1000;

/// Arguments as they may be shown: passwords are not.
pub(super) fn redacted<'a>(command: CommandRef, args: &Args<'a>) -> Vec<&'a [u8]> {
    const HIDDEN: &[u8] = b"(redacted)";
    let hide_from = match command.spec.name {
        "auth" => 1,
        "acl|setuser" | "acl|getuser" | "acl|deluser" => 2,
        "hello" => args
            .iter()
            .position(|arg| arg.eq_ignore_ascii_case(b"auth"))
            .map_or(usize::MAX, |at| at + 1),
        "migrate" => {
            let secrets = crate::command::migrate::secrets(args);
            let shown = |at: usize| if secrets.contains(&at) { HIDDEN } else { args.at(at) };
            return (0..args.len()).map(shown).collect();
        }
        "config|set" => {
            return (0..args.len())
                .map(|at| {
                    let secret = at >= 3
                        && at % 2 == 1
                        && config::Directive::find(args.at(at - 1))
                            .is_some_and(config::Directive::is_secret);
                    if secret { HIDDEN } else { args.at(at) }
                })
                .collect();
        }
        _ => return args.iter().collect(),
    };
    let until = if command.spec.name == "hello" { hide_from.saturating_add(2) } else { usize::MAX };
    (0..args.len())
        .map(|at| if at >= hide_from && at < until { HIDDEN } else { args.at(at) })
        .collect()
}

/// What a connection is about to ask; `None` if it is about no slot, or costs are not counted.
pub(crate) fn slot_asked(
    session: &Session,
    command: Option<CommandRef>,
    args: &Args<'_>,
) -> Option<Asked> {
    let spec = command?.spec;
    if spec.name == "exec" {
        // All its keys are in one slot, or it is refused.
        let queue = &session.multi.as_ref()?.queue;
        let slot = queue.iter().find_map(|(entry, args)| slot_of(entry.spec, &args.as_args()))?;
        let queued = queue.iter().map(|(_, args)| args.as_args().encoded_len());
        return Some((slot, args.encoded_len() + queued.sum::<usize>()));
    }
    if session.multi.is_some() { None } else { Some((slot_of(spec, args)?, args.encoded_len())) }
}
