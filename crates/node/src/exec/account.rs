//! What is kept of a command that ran: statistics, SLOWLOG, latency, MONITOR.

use crate::block::WaitFor;
use crate::connection::{BlockedOn, State, Waiting};
use crate::registry::CommandRef;
use crate::stats::bump;
use crate::{Node, Now, Session, Worker, lock};
use commands::{CommandError, Flags};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Counts the error with which a command has ended, unless a script's call of a command has done so.
    pub(super) fn count_failure(&self, worker: &mut Worker, error: &CommandError) {
        if !std::mem::take(&mut worker.error_counted) {
            self.stats.count_error(error.text());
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
        Some(Timing { start_us: self.host.mono_us(), stands_for })
    }

    /// Statistics, SLOWLOG and the latency monitor. Moves the worker's clock on.
    pub(super) fn account(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
        start_us: u64,
        failed: bool,
    ) {
        let now = worker.now.moved_to(self.host.mono_us());
        worker.now = now;
        // CONFIG SET is judged by what it has set.
        worker.follow_settings(self);
        if worker.applies_file {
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
        let config = &worker.settings.config;
        let is_over = !matches!(session.blocked_on(), Some(BlockedOn::Keys(_)));
        if is_over && is_slow(config, command, usec) {
            self.log_slow_of(session, config, command, args, (usec, now));
        }
        if config.latency_monitor_threshold > 0 {
            let event =
                if command.spec.flags.contains(Flags::FAST) { "fast-command" } else { "command" };
            self.note_latency(config.latency_monitor_threshold, event, usec, now.unix());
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
        let config = &worker.settings.config;
        if is_slow(config, command, usec)
            && let BlockedOn::Keys(blocked) = on
            && let WaitFor::Keys { args, .. } = &blocked.what
        {
            self.log_slow_of(session, config, command, &args.as_args(), (usec, worker.now));
        }
    }

    #[cold]
    fn log_slow_of(
        &self,
        session: &Session,
        config: &config::Config,
        command: CommandRef,
        args: &Args<'_>,
        took: (u64, Now),
    ) {
        let name = lock(&session.info.names).name.clone();
        self.log_slow(config, command, args, took, (&session.info.addr, &name));
    }

    /// A line for SLOWLOG: a command that took so long and ended now, of a client with this address and name.
    #[cold]
    pub(crate) fn log_slow(
        &self,
        config: &config::Config,
        command: CommandRef,
        args: &Args<'_>,
        (usec, now): (u64, Now),
        (addr, name): (&str, &str),
    ) {
        let started = now.unix().secs() - (usec / 1_000_000) as i64;
        let shown = redacted(command, args).into_iter();
        let max = config.slowlog_max_len as usize;
        lock(&self.slowlog).add(max, started, usec, shown, addr, name);
    }

    pub(super) fn tell_monitors(
        &self,
        worker: &mut Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) {
        if self.monitors.any() && session.arrived.is_none() {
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
            peer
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
        self.monitors.send(self, &line, is_internal);
    }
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
