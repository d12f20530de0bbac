//! HOTKEYS: the keys that take the most time and traffic. Source: the replies of redis-server 8.8.

use crate::base::hot_keys::{Cost, Measurement, Moment, Options, moment};
use crate::{After, NodeFn};
use cluster::{Routes, SLOTS, SlotSet};
use commands::{Command, CommandError, CommandSpec, Flags, Group};
use resp::{Args, Reply};

type Result<T = After> = std::result::Result<T, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&HOTKEYS];

const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);
const TIPS: &[&str] = &["request_policy:special"];
const RUNNING: CommandError = CommandError::new("ERR hotkey tracking session already in progress");

const HOTKEYS: Command<NodeFn> = Command::container(
    CommandSpec::new("hotkeys", -2, Group::Server)
        .since("8.6.0")
        .doc("Varies by subcommand.", "Finds the keys that take the most time and traffic."),
    |_, _| Err(CommandError::arity("hotkeys")),
    &[&GET, &HELP, &RESET, &START, &STOP],
);

const START: Command<NodeFn> = Command::new(
    CommandSpec::new("hotkeys|start", -2, Group::Server)
        .flags(ADMIN)
        .since("8.6.0")
        .doc("O(1)", "Begins to measure what each key costs.")
        .tips(TIPS),
    |cx, args| {
        let (hot, now) = (&cx.node.base.hot_keys, moment(&*cx.node.base.host));
        if hot.at(now).as_ref().is_some_and(|it| it.ended.is_none()) {
            return Err(RUNNING);
        }
        // The client port of a group with shards stands for one server.
        let is_cluster = cx.node.slots.cluster.is_on() && !cx.session.info.databases.has_shards();
        let options =
            options(args, cx.node.slots.cluster.routes().as_deref().filter(|_| is_cluster))?;
        if !hot.start(options, now) {
            return Err(RUNNING);
        }
        cx.reply.ok();
        Ok(After::Done)
    },
);

fn number(arg: &[u8], max: u64, error: &'static str) -> Result<u64> {
    stdx::parse_u64(arg).filter(|it| (1..=max).contains(it)).ok_or(CommandError::new(error))
}

fn options(args: &Args<'_>, routes: Option<&Routes>) -> Result<Options> {
    if args.len() < 4 || !args.is(2, "metrics") {
        return Err(CommandError::new("ERR METRICS parameter is required"));
    }
    let mut at = 4 + number(args.at(3), 2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    if at > args.len() {
        return Err(CommandError::new(
            "ERR METRICS count does not match number of metric types provided",
        ));
    }
    let has = |metric: &str| match (4..at).filter(|&index| args.is(index, metric)).count() {
        count @ 0..=1 => Ok(count == 1),
        _ => Err(CommandError::quoting(&[
            b"ERR METRICS ",
            metric.to_uppercase().as_bytes(),
            b" defined more than once!",
        ])),
    };
    let (by_cpu, by_net) = (has("cpu")?, has("net")?);
    if !by_cpu && !by_net {
        return Err(CommandError::new("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut options = Options { by_cpu, by_net, count: 10, seconds: None, sample: 1, slots: None };
    while at < args.len() {
        let value = args.get(at + 1).ok_or(CommandError::SYNTAX)?;
        if args.is(at, "count") {
            options.count = number(value, 64, "ERR COUNT must be between 1 and 64")? as usize;
        } else if args.is(at, "duration") {
            options.seconds =
                Some(number(value, 1_000_000, "ERR DURATION must be between 1 and 1000000")?);
        } else if args.is(at, "sample") {
            options.sample = number(value, i32::MAX as u64, "ERR SAMPLE ratio must be positive")?;
        } else if args.is(at, "slots") {
            let routes = routes.ok_or(CommandError::new(
                "ERR SLOTS parameter cannot be used in non-cluster mode",
            ))?;
            if options.slots.is_some() {
                return Err(CommandError::new("ERR SLOTS parameter already specified"));
            }
            let chosen = slots(&args.tail(at + 1), routes)?;
            at += chosen.len();
            options.slots = Some(chosen);
        } else {
            return Err(CommandError::SYNTAX);
        }
        at += 2;
    }
    Ok(options)
}

/// A count, and as many slots.
fn slots(args: &Args<'_>, routes: &Routes) -> Result<SlotSet> {
    let count =
        number(args.at(0), SLOTS.into(), "ERR SLOTS count must be between 1 and 16384")? as usize;
    if count >= args.len() {
        return Err(CommandError::new("ERR not enough slot numbers provided"));
    }
    let mut slots = SlotSet::new();
    for arg in args.iter().skip(1).take(count) {
        let slot = stdx::parse_u64(arg).filter(|slot| *slot < SLOTS.into());
        let slot = slot.ok_or(CommandError::new("ERR Invalid or out of range slot"))? as u16;
        if !routes.is_of_shard(slot) {
            return Err(CommandError::quoting(&[b"ERR slot ", arg, b" not handled by this node"]));
        }
        if slots.contains(slot) {
            return Err(CommandError::new("ERR duplicate slot number"));
        }
        slots.insert(slot);
    }
    Ok(slots)
}

const GET: Command<NodeFn> = Command::new(
    CommandSpec::new("hotkeys|get", 2, Group::Server)
        .flags(ADMIN)
        .since("8.6.0")
        .doc("O(n) for the n keys that are tracked", "Lists the most expensive keys.")
        .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"]),
    |cx, _| {
        let (routes, now) = (cx.node.slots.cluster.routes(), moment(&*cx.node.base.host));
        let own = (0..SLOTS).filter(|&slot| routes.as_ref().is_none_or(|it| it.is_of_shard(slot)));
        let own = SlotSet::from_iter(own);
        let is_merged = cx.session.info.databases.has_shards() && !cx.in_exec;
        match &*cx.node.base.hot_keys.at(now) {
            Some(measured) => report(cx.reply, measured, now, &own, is_merged),
            None => cx.reply.null(),
        }
        Ok(After::Done)
    },
);

/// A router that merges the shards' reports also gets `count`, to know where to cut the lists.
fn report(reply: &mut Reply, measured: &Measurement, now: Moment, own: &SlotSet, is_merged: bool) {
    let Measurement { options, began, ended, all, selected, sampled, .. } = measured;
    let (end, has_slots) = (ended.unwrap_or(now), options.slots.is_some());
    let is_sampled = has_slots && options.sample > 1;
    let ms = |seconds: f64| (seconds * 1000.0) as u64;
    let figures = [
        ("sampled-commands-selected-slots-us", is_sampled, sampled.usec),
        ("all-commands-selected-slots-us", has_slots, selected.usec),
        ("all-commands-all-slots-us", true, all.usec),
        ("net-bytes-sampled-commands-selected-slots", is_sampled, sampled.bytes),
        ("net-bytes-all-commands-selected-slots", has_slots, selected.bytes),
        ("net-bytes-all-commands-all-slots", true, all.bytes),
        ("collection-start-time-unix-ms", true, began.unix_ms as u64),
        ("collection-duration-ms", true, end.mono_ms.saturating_sub(began.mono_ms)),
        ("total-cpu-time-user-ms", options.by_cpu, ms(end.cpu.1 - began.cpu.1)),
        ("total-cpu-time-sys-ms", options.by_cpu, ms(end.cpu.0 - began.cpu.0)),
        ("total-net-bytes", options.by_net, sampled.bytes),
        ("count", is_merged, options.count as u64),
    ];
    let figures = figures.iter().filter(|(_, is_shown, _)| *is_shown);
    let [time, traffic]: [fn(Cost) -> u64; 2] = [|it| it.usec, |it| it.bytes];
    let lists =
        [("by-cpu-time-us", options.by_cpu, time), ("by-net-bytes", options.by_net, traffic)];
    let lists = lists.iter().filter(|(_, is_shown, _)| *is_shown);
    reply.array(1);
    reply.map(3 + figures.clone().count() + lists.clone().count());
    reply.text("tracking-active");
    reply.integer(ended.is_none().into());
    reply.text("sample-ratio");
    reply.integer(options.sample as i64);
    reply.text("selected-slots");
    let ranges = options.slots.as_ref().unwrap_or(own).ranges();
    reply.array(ranges.len());
    for (first, last) in ranges {
        let ends = &[first, last][..if first == last { 1 } else { 2 }];
        reply.array(ends.len());
        ends.iter().for_each(|&slot| reply.integer(slot.into()));
    }
    for (name, _, value) in figures {
        reply.text(name);
        reply.integer(*value as i64);
    }
    for (name, _, measure) in lists {
        let keys = measured.top(*measure);
        reply.text(name);
        reply.array(2 * keys.len());
        for (key, cost) in keys {
            reply.bulk(key);
            reply.integer(cost as i64);
        }
    }
}

const STOP: Command<NodeFn> = Command::new(
    CommandSpec::new("hotkeys|stop", 2, Group::Server)
        .flags(ADMIN)
        .since("8.6.0")
        .doc("O(1)", "Ends the measurement, and keeps its results.")
        .tips(TIPS),
    |cx, _| {
        match cx.node.base.hot_keys.stop(moment(&*cx.node.base.host)) {
            true => cx.reply.ok(),
            false => cx.reply.null(),
        }
        Ok(After::Done)
    },
);

const RESET: Command<NodeFn> = Command::new(
    CommandSpec::new("hotkeys|reset", 2, Group::Server)
        .flags(ADMIN)
        .since("8.6.0")
        .doc("O(n) for the n keys that are tracked", "Frees the results of an ended measurement.")
        .tips(TIPS),
    |cx, _| {
        if !cx.node.base.hot_keys.reset(moment(&*cx.node.base.host)) {
            return Err(CommandError::new(
                "ERR hotkey tracking session in progress, stop tracking first",
            ));
        }
        cx.reply.ok();
        Ok(After::Done)
    },
);

const HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("hotkeys|help", 2, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("8.6.1")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "HOTKEYS",
            &[
                "START METRICS <count> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
                "    Measure each key's execution time (CPU) or traffic (NET). COUNT sets the length",
                "    of the lists (default 10), SAMPLE counts one command in <ratio>, and SLOTS",
                "    selects slots of a cluster node. Without DURATION it runs until STOP.",
                "GET",
                "    Show the results so far.",
                "STOP",
                "    End the measurement, and keep its results.",
                "RESET",
                "    Free the results of an ended measurement.",
            ],
        );
        Ok(After::Done)
    },
);
