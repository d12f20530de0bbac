//! Carries out the shutdown of a data server, within the deadlines of a [`ShutdownPlan`].
//!
//! It has its own thread, so that no worker waits. A master first looks for a successor (`handover.rs`), and replicas get what they
//! lack. Then the data is saved while writes are held, so that the file matches what clients and replicas were told. SHUTDOWN ABORT
//! can cancel it until the last step.
//!
//! Source: redis 7.0 `server.c:prepareForShutdown`, `finishShutdown`.

use super::aof::{Files, covers};
use super::host::Tools;
use crate::log::{NOTICE, WARNING};
use config::ShutdownFlags;
use node::{Node, ShutdownHow};
use os::time::{Duration, Instant};
use role::{Cause, ShutdownFacts, ShutdownPlan};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use stdx::{MonoMs, Routine};

/// How often it looks whether the replicas have everything.
const LOOK: Duration = Duration::from_millis(10);
/// Longest time for what is written to reach the replicas' sockets at the very end.
const LAST_BYTES: Duration = Duration::from_millis(200);
/// Longest time for snapshots in progress to be given up.
const GIVING_UP: Duration = Duration::from_secs(1);
/// The pause before a machine that could not save its data tries to stop again.
const RETRY: Duration = Duration::from_secs(3);
/// How long the disk may take for `nodes.conf`.
const NODES_CONF_MS: u64 = 1000;

/// Begins a shutdown; nothing if that has begun already.
pub fn begin(tools: &Arc<Tools>, how: ShutdownHow) {
    begin_for(tools, how, Cause::Command);
}

fn begin_for(tools: &Arc<Tools>, how: ShutdownHow, by: Cause) {
    let node = &tools.shared().node;
    let Some(number) = node.base.shutdown.begin(how) else { return };
    let thread = Arc::clone(tools);
    let spawned = runtime::spawn("shutdown", move || end(&thread, number, how, by));
    if let Err(why) = spawned {
        crate::log::write(WARNING, &why);
        match by {
            Cause::Command => node.cancel_shutdown(number),
            // No client waits for the thread of the signals.
            Cause::Interrupt | Cause::Terminate => end(tools, number, how, by),
        }
    }
}

fn end(tools: &Arc<Tools>, number: u64, how: ShutdownHow, by: Cause) {
    let node = &tools.shared().node;
    // Redis's periodic work is what looks for signals: who has paused it has time for SHUTDOWN ABORT.
    while by != Cause::Command && node.base.is_cron_paused() && node.base.shutdown.is_wanted(number)
    {
        os::thread::sleep(LOOK);
    }
    if !node.base.shutdown.is_wanted(number) {
        return;
    }
    crate::log::routine(WARNING, Routine::Always, "User requested shutdown...");
    runtime::process::notify_supervisor("STOPPING=1\n");

    let config = node.base.shared_settings().config.clone();
    let mono = || node.base.now().mono();
    let saves = wants_save(tools, how) && !may_skip_rdb(node);
    let facts = ShutdownFacts {
        cause: by,
        is_immediate: how.now,
        wants_handover: config.shutdown_handover,
        timeout_ms: u64::from(config.shutdown_timeout) * 1000,
        is_obstructed: tools.awaits_first_aof(how) || node.scripts.is_busy(),
        save_secs: node.storage.persistence.last_bgsave_secs().filter(|_| saves),
    };
    let plan = ShutdownPlan::new(mono(), facts);
    plan.warning().inspect(|text| crate::log::warning(text));
    let mut handed_over = false;
    if let Some(until) = plan.handover_until() {
        let was_replica = node.ha.is_replica();
        node.base.shutdown.wait_until(until);
        handed_over = super::handover::run(&tools.shared(), number, until) && !was_replica;
        if handed_over {
            crate::log::write(NOTICE, "Another node is the master now.");
        }
        if !node.base.shutdown.is_wanted(number) {
            return;
        }
    }
    if !how.now {
        super::sync::leave_in_sync_set(node, number);
    }
    save_cluster_config(node);
    let timeout_ms = plan.replicas_ms(mono());
    // What is saved, and what replicas get, is what clients were told: nothing comes after it.
    if node.hold_writes_for_shutdown(number, timeout_ms > 0) {
        let until = mono() + timeout_ms;
        node.base.shutdown.wait_until(until);
        crate::log::write(NOTICE, "Waiting for replicas before shutting down.");
        while node.base.shutdown.is_wanted(number)
            && mono() < until
            && !node.replicas_have_all(mono())
        {
            os::thread::sleep(LOOK);
        }
    }
    if !node.base.shutdown.is_wanted(number) {
        return;
    }
    report_replicas(tools);
    // A machine's signals force the exit by default, which is meant for a file that lacks a few writes, not for no file at all.
    let is_explicit =
        by == Cause::Command || tools.supervisor.as_ref().is_some_and(|it| it.has_signal_flags);
    let insists = how.force && is_explicit;
    tools.complete_aof(|| !insists && node.base.shutdown.is_wanted(number));
    let (asked, how) =
        (how, ShutdownHow { force: insists || (how.force && !tools.aof.is_lost(node)), ..how });
    let stopped = super::sync::Stopped::note(node);
    let follows = node.ha.is_replica() && node.ha.repl().is_link_up();
    let has_other_copy = handed_over || may_skip_rdb(node) || follows;
    if !finish_files(tools, number, how, plan.save_until(has_other_copy)) {
        crate::log::write(
            WARNING,
            "Errors trying to shut down the server. Check the logs for more information.",
        );
        node.cancel_shutdown(number);
        // A machine has closed its client port by now, and nobody repeats the signal.
        if tools.supervisor.is_some() && by != Cause::Command {
            os::thread::sleep(RETRY);
            begin_for(tools, asked, by);
        }
        return;
    }
    if !wants_save(tools, how) {
        save_flush(tools, number, Duration::from_millis(plan.flush_save_ms(mono())));
    }
    if !node.base.shutdown.forbid_abort(number) {
        return;
    }
    if let Some(stopped) = stopped {
        // The last fsync may have repaired the AOF. A faulty one gives way only to an RDB that was saved in its place.
        let is_in_aof = has_whole_aof(node)
            || (node.storage.aof.state() == node::AofState::On && !wants_save(tools, how));
        // The state file now says that this process has acknowledged its last write.
        stopped.record(node, is_in_aof);
    }
    if let Some(path) = config.pidfile.non_empty_path() {
        crate::log::write(NOTICE, "Removing the pid file.");
        let _ = os::fs::remove_file(path);
    }
    let begun = Instant::now();
    // TLS holds bytes that the log counts as sent.
    let replicas: Vec<_> = node
        .clients
        .all()
        .into_iter()
        .filter(|client| client.replica.load(Ordering::Relaxed))
        .collect();
    let is_unsent = || {
        node.ha.repl().master().unsent_bytes() > 0
            || replicas.iter().any(|client| client.omem.load(Ordering::Relaxed) > 0)
    };
    while is_unsent() && begun.elapsed() < LAST_BYTES {
        os::thread::sleep_holding_lock(Duration::from_millis(1));
    }
    let received = tools.received.lock().ok().and_then(|mut path| path.take());
    for path in [config.unixsocket.non_empty_path(), received.as_deref()].into_iter().flatten() {
        let _ = os::fs::remove_file(path);
    }
    tools.shared().listening.end();
    crate::log::write(WARNING, "Redis is now ready to exit, bye bye...");
    runtime::end(0);
}

/// Waits for `nodes.conf`, which is written in its own time: the next start must know this node's role and slots.
fn save_cluster_config(node: &Node) {
    if !node.slots.cluster.is_on() {
        return;
    }
    node.slots.call_cluster(|machine, now| machine.save_config(now));
    let until = node.base.now().mono() + NODES_CONF_MS;
    while node.slots.drive_cluster(|machine, _| machine.unsaved().is_some())
        && node.base.now().mono() < until
    {
        os::thread::sleep(LOOK);
    }
}

fn report_replicas(tools: &Tools) {
    let node = &tools.shared().node;
    let report = node.ha.repl().master().laggards(node.base.now().mono());
    for line in &report.lines {
        crate::log::write(WARNING, line);
    }
    if report.replicas > 0 {
        crate::log::write(
            NOTICE,
            &format!(
                "{} of {} replicas are in sync when shutting down.",
                report.replicas - report.lagging,
                report.replicas
            ),
        );
    }
}

/// Brings the append-only file and the RDB into their last state. False: the server must stay up.
fn finish_files(tools: &Tools, number: u64, how: ShutdownHow, until: Option<MonoMs>) -> bool {
    let shared = tools.shared();
    let aof = &shared.node.storage.aof;
    // Snapshots in progress end here, also where nothing is saved: they must leave no half files, and the append-only
    // file has to hear what became of its rewrite before it is closed. Not so the rewrite for which the end is refused.
    if !tools.awaits_first_aof(how) {
        tools.last_save(number, false, Some(GIVING_UP));
    }
    let state = aof.state();
    tools.finish_aof(how).is_ok()
        && save(tools, number, how, until)
        // CONFIG SET is served meanwhile, and may have turned it on.
        && (aof.state() == state || tools.finish_aof(how).is_ok())
}

/// Whether the data are to be saved: by the save points as they are by now, not when the shutdown began.
fn wants_save(tools: &Tools, how: ShutdownHow) -> bool {
    how.save.unwrap_or_else(|| saves_by_default(tools))
}

/// Whether the AOF has all data: it has its base, and no write to it is failing.
fn has_whole_aof(node: &Node) -> bool {
    node.storage.aof.state() == node::AofState::On && node.storage.aof.error().is_none()
}

/// Redis with the same settings would not load an AOF that nobody has asked for, so that does not replace the RDB.
fn may_skip_rdb(node: &Node) -> bool {
    has_whole_aof(node) && !super::aof::is_implied(node)
}

/// Whether a shutdown without SAVE or NOSAVE writes an RDB. Besides save points, that stands in for the AOF where the next start
/// would load either file.
pub(super) fn saves_by_default(tools: &Tools) -> bool {
    let (node, supervisor) = (&tools.shared().node, tools.supervisor.as_ref());
    let config = &node.base.shared_settings().config;
    let is_declined =
        || node.access.group_settings.image().is_some_and(|it| it.directives.contains_key("save"));
    let stands_in = match config.appendonly {
        true => !has_whole_aof(node) && (node.ha.in_sync().is_on() || supervisor.is_some()),
        false => supervisor.is_some_and(|it| it.saves_at_shutdown) && !is_declined(),
    };
    stands_in || !config.save.is_empty()
}

/// Saves if that is due. False: the server must stay up.
fn save(tools: &Tools, number: u64, how: ShutdownHow, until: Option<MonoMs>) -> bool {
    let node = &tools.shared().node;
    // What is half loaded must not replace the file that it comes from.
    let is_replaced = super::snapshot::watch_for_full_sync(node);
    if !wants_save(tools, how) || is_replaced() {
        return true;
    }
    crate::log::write(NOTICE, "Saving the final RDB snapshot before exiting.");
    runtime::process::notify_supervisor("STATUS=Saving the final RDB snapshot\n");
    let left = until.map(|until| {
        let left = until.since(node.base.now().mono());
        Duration::from_millis(left.max(1))
    });
    let files = Files::new(&node.base.settings().config);
    let owns_list = tools.supervisor.is_none() && has_whole_aof(node);
    let extent = owns_list.then(|| covers::Extent::of(&files)).flatten();
    let Some(saved) = tools.last_save(number, true, left) else {
        crate::log::write(
            WARNING,
            "The final save timed out. The new master or the AOF has all data: exiting.",
        );
        return true;
    };
    match saved {
        Ok(()) => {
            // Without the line, a start that sets the AOF aside keeps it for good.
            let _ = extent.map(|extent| covers::write_saved(&files, &extent));
            true
        }
        Err(_) if is_replaced() => true,
        // With a limit of time everything is kept elsewhere: a failed file is no reason to stay.
        Err(_) if how.force || until.is_some() => {
            crate::log::write(WARNING, "Error trying to save the DB. Exit anyway.");
            true
        }
        Err(_) => {
            crate::log::write(WARNING, "Error trying to save the DB, can't exit.");
            false
        }
    }
}

/// An end without a save may have given up the save of a FLUSHALL. What that has removed must not come back.
fn save_flush(tools: &Tools, number: u64, limit: Duration) {
    let node = &tools.shared().node;
    let is_due = node.storage.persistence.has_unsaved_flush();
    if !is_due || node.scripts.is_busy() || node.storage.persistence.is_loading() {
        return;
    }
    crate::log::write(
        NOTICE,
        "Saving before exiting, since the RDB has keys that FLUSHALL removed.",
    );
    if tools.last_save(number, true, Some(limit)) != Some(Ok(())) {
        crate::log::write(
            WARNING,
            "The save failed. Delete the RDB before the next start, or the flushed keys will return.",
        );
        let _ = os::fs::remove_file(super::snapshot::temp_file());
    }
}

/// SIGTERM and SIGINT begin a shutdown. A second SIGINT ends the server at once.
pub fn on_signal(tools: &Arc<Tools>, by: Cause) {
    let node = &tools.shared().node;
    let config = &node.base.shared_settings().config;
    let (name, flags) = match by {
        Cause::Interrupt if node.base.shutdown.is_running() => {
            crate::log::write(WARNING, "You insist... exiting now.");
            let _ = os::fs::remove_file(super::snapshot::temp_file());
            return runtime::end(1);
        }
        Cause::Interrupt => ("SIGINT", config.shutdown_on_sigint),
        _ => ("SIGTERM", config.shutdown_on_sigterm),
    };
    crate::log::routine(
        WARNING,
        Routine::Always,
        &format!("Received {name} scheduling shutdown..."),
    );
    if node.storage.persistence.is_loading() {
        crate::log::write(WARNING, "Received shutdown signal during loading, scheduling shutdown.");
    }
    begin_for(tools, how_of(flags), by);
}

fn how_of(flags: ShutdownFlags) -> ShutdownHow {
    ShutdownHow {
        save: if flags.save {
            Some(true)
        } else if flags.nosave {
            Some(false)
        } else {
            None
        },
        now: flags.now,
        force: flags.force,
    }
}
