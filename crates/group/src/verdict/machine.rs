//! The findings about one machine. Each text follows its name.

use super::{Finding, State, Status, disks, reload_objection};
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, Code, Machine, Vitals, show_id};
use membership::{Reason, Trouble};

/// A clock that differs from most others by more is wrong.
pub(crate) const CLOCK_SECS: u64 = 5;
const DAY_SECS: u64 = 86_400;
const CERTIFICATE_SECS: u64 = 14 * DAY_SECS;
/// For how long after a machine's start DNS may still give its former address, or none.
const DNS_MS: u64 = 120_000;

/// What to do about machines that cannot be reached. `otherwise` is the advice unless DNS may be the cause.
fn advice<'a>(
    view: &View,
    unreached: impl IntoIterator<Item = &'a Machine>,
    otherwise: &'static str,
) -> &'static str {
    let may_have_moved = |it: &Machine| {
        it.host.parse::<std::net::IpAddr>().is_err() && view.unix_ms.abs_diff(it.started) < DNS_MS
    };
    match unreached.into_iter().any(may_have_moved) {
        true => "After a start at a new address, this lasts until DNS has caught up.",
        false => otherwise,
    }
}

pub(super) fn findings(view: &View, machine: &Machine) -> Vec<Finding> {
    let set = view.set(machine.shard());
    let Some(card @ Card { health, .. }) = view.card(machine.id) else {
        let text = match removal(view, machine) {
            _ if view.is_hidden(machine) => format!(
                "does not answer on port {}, although its data port does. {}",
                machine.sentinel_port,
                advice(view, [machine], "Check the firewall.")
            ),
            Some(it) => format!(
                "does not answer. Start it, or a machine with an empty directory in its place. To go on without one, run {it}."
            ),
            None => "does not answer. Start it with its directory.".into(),
        };
        return vec![Finding::failure(Code::Absent, &text).about(machine)];
    };
    let vitals = &health.vitals;
    let no_copy = |why| {
        let Trouble { reason, detail, remedy } = &health.trouble;
        let text = match *reason == Reason::NotMember && why == reason.as_str() {
            true => format!("does not count as a copy ({why}). {detail} {remedy}"),
            false => format!("does not count as a copy: {why}."),
        };
        Finding::failure(Code::NoCopy, &text)
    };
    let left_out =
        || set.is_left_out(card).then_some("the master has removed it from the in-sync set");
    let mut found = Vec::from_iter(health.why_no_copy().or_else(left_out).map(no_copy));
    found.extend(disk_error(vitals));
    found.extend(vitals.is_stopping.then(|| Finding::failure(Code::Stopping, "is shutting down.")));
    // Each of these also keeps a port from answering.
    if found.is_empty() {
        found.extend(ports(view, machine));
        found.extend(files(vitals));
    }
    found.extend(disk_space(vitals));
    found.extend(disks::slow_disk(set, card));
    found.extend(disks::in_memory(card));
    found.extend(limping(set, machine).filter(|_| !disks::has_slow_disk(view, machine)));
    found.extend(memory(set, vitals));
    found.extend(clock(view, vitals));
    found.extend(certificate(vitals));
    found.extend(bus(view, machine));
    found.extend(reaches_nobody(view, machine));
    found.into_iter().map(|it| it.about(machine)).collect()
}

/// What would make a machine of the standby site a poor master.
pub(super) fn flaws(view: &View, machine: &Machine) -> Vec<Finding> {
    let Some(vitals) = view.vitals(machine.id) else { return Vec::new() };
    let found = [
        disk_error(vitals),
        disk_space(vitals),
        memory(view.set(None), vitals),
        clock(view, vitals),
        certificate(vitals),
        ports(view, machine),
    ];
    found.into_iter().flatten().map(|it| it.about(machine)).collect()
}

/// Adds a hung disk to a machine's last verdict, since that disk may keep the machine from judging again.
pub fn with_disk_error(status: Status, card: &Card) -> Status {
    let finding = disk_error(&card.health.vitals).filter(|_| status.state == State::Ok);
    match finding {
        Some(finding) => status.with([finding.about(&card.me)]),
        None => status,
    }
}

/// Whether a machine should become master only if no other can.
pub fn is_impaired(view: &View, machine: &Machine) -> bool {
    let set = view.set(machine.shard());
    let is_unfit = |it: &Vitals| {
        it.is_stopping
            || it.disk_error.is_some()
            || disks::has_slow_disk(view, machine)
            || limping(set, machine).is_some()
            || memory(set, it).is_some()
            || clock(view, it).is_some()
    };
    view.vitals(machine.id).is_some_and(is_unfit)
        || !view.cut_off_from(machine, machine.data_port).is_empty()
        || set.verification().is_some_and(|it| it.minority().contains(&machine.id))
}

pub(super) fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}

fn disk_error(vitals: &Vitals) -> Option<Finding> {
    let why = vitals.disk_error.as_ref()?;
    let is_full = vitals.disk_free.is_some_and(|free| free < vitals.rewrite_bytes.max(1 << 20));
    let mut more = if is_full { set_aside(vitals) } else { String::new() };
    if vitals.unsaved.is_some() {
        more += " Keep the machine running, because its disk lacks data that it has in memory.";
    } else if is_full && vitals.can_shrink_aof {
        more += " Or, on one machine at a time, move appendonlydir to another disk while the machine runs, and keep that copy until the group is ok: the machine writes a smaller AOF from memory.";
    }
    let text = format!(
        "cannot write to its disk ({why}), so it can neither vote nor take over. Free space in its directory, or repair the disk.{more}"
    );
    Some(Finding::failure(Code::Disk, &text))
}

fn files(vitals: &Vitals) -> Option<Finding> {
    let why = vitals.unsaved.as_ref()?;
    let text = format!(
        "lacks a file for its next start ({why}), and is writing that file from memory. Keep the machine running. If this lasts, its log says why."
    );
    Some(Finding::failure(Code::Files, &text))
}

/// Whether the master has found that this machine keeps stalling, and that another does not.
pub(super) fn is_limping(set: ReplicaSet, machine: &Machine) -> bool {
    let both = set.master().zip(set.view.vitals(machine.id));
    both.is_some_and(|(master, own)| master.health.vitals.limping.contains(&own.incarnation))
}

fn limping(set: ReplicaSet, machine: &Machine) -> Option<Finding> {
    let master = set.master().filter(|_| is_limping(set, machine))?;
    let effect = match set.is_copy(machine.id) {
        _ if master.me.id == machine.id => {
            let is_better = |it: &&Card| it.me.id != machine.id && !is_impaired(set.view, &it.me);
            let remedy = set
                .copies()
                .find(is_better)
                .map(|it| format!(" Run `redoubt group switchover --to {}`.", show_id(it.me.id)));
            format!("As the master, it delays every client.{}", remedy.unwrap_or_default())
        }
        true => "It delays every write.".into(),
        false => "Writes do not wait for it until it has been steady for a while.".into(),
    };
    let text = format!(
        "is slow: it keeps stalling, and another machine does not. {effect} Check its host for swapping, a lack of CPU and packet loss."
    );
    Some(Finding::warning(Code::Limping, &text))
}

fn set_aside(vitals: &Vitals) -> String {
    match vitals.set_aside_bytes {
        0 => String::new(),
        bytes => format!(" What it has set aside takes {}.", megabytes(bytes)),
    }
}

/// The margin is for the writes during a rewrite, so the warning comes while rewrites still succeed.
fn disk_space(vitals: &Vitals) -> Option<Finding> {
    let needed = vitals.rewrite_bytes.saturating_add(vitals.rewrite_bytes / 4);
    let free = vitals.disk_free.filter(|free| *free < needed && vitals.disk_error.is_none())?;
    let [free, needed] = [free, needed].map(megabytes);
    let text = format!(
        "has {free} free on its disk, and an AOF rewrite needs about {needed}. Free space in its directory, or enlarge the disk.{}",
        set_aside(vitals)
    );
    Some(Finding::warning(Code::DiskSpace, &text))
}

/// Only a machine that is smaller than another can lack memory: where all are equally full, a failover changes nothing.
fn memory(set: ReplicaSet, vitals: &Vitals) -> Option<Finding> {
    let limit = vitals.memory_limit?;
    let is_larger = |other: &Vitals| other.memory_limit.is_none_or(|its| its - its / 50 > limit);
    let copies = || {
        set.cards()
            .map(|card| &card.health)
            .filter(|it| it.is_member || it.is_copy())
            .map(|it| &it.vitals)
    };
    // The smallest figure has the fewest buffers in it.
    let needed = copies().map(|it| it.memory_used).min()?;
    (needed > limit && copies().any(is_larger)).then(|| {
        let [limit, needed] = [limit, needed].map(megabytes);
        let text = |effect| format!("has memory for {limit} and the data takes {needed}, so as master it would {effect}. Give it more memory, or raise its maxmemory.");
        match vitals.evicts {
            true => Finding::warning(Code::Memory, &text("evict keys")),
            false => Finding::failure(Code::Memory, &text("refuse writes")),
        }
    })
}

fn clock(view: &View, vitals: &Vitals) -> Option<Finding> {
    let is_wrong = |secs: &i64| secs.unsigned_abs() > CLOCK_SECS;
    let ahead = (vitals.clock_ahead.values().filter(|secs| is_wrong(secs)))
        .min_by_key(|secs| secs.unsigned_abs())
        .filter(|_| view.is_majority(|id| vitals.clock_ahead.get(&id).is_some_and(is_wrong)))?;
    let (side, when) = if *ahead > 0 { ("ahead of", "early") } else { ("behind", "late") };
    let secs = ahead.unsigned_abs();
    let text = format!(
        "has a clock that is {secs} s {side} the others', so as master it would expire keys {when}. Synchronize it with NTP."
    );
    Some(Finding::warning(Code::Clock, &text))
}

fn certificate(vitals: &Vitals) -> Option<Finding> {
    let when = match vitals.certificate_left? {
        0 => "has expired".into(),
        1..=DAY_SECS => "expires within a day".into(),
        secs if secs <= CERTIFICATE_SECS => {
            format!("expires within {} days", secs.div_ceil(DAY_SECS))
        }
        _ => return None,
    };
    let text = format!("has a TLS certificate that {when}. Replace the files, and send it SIGHUP.");
    Some(Finding::warning(Code::Certificate, &text))
}

/// The next step of turning TLS on.
pub(super) fn optional_tls(view: &View) -> Option<Finding> {
    let titles = |holds: &dyn Fn(&Machine) -> bool| {
        let titles =
            Vec::from_iter(view.roster.active().filter(|it| holds(it)).map(Machine::title));
        (!titles.is_empty()).then(|| titles.join(", "))
    };
    let optional = titles(&|it| view.vitals(it.id).is_some_and(|it| it.is_tls_optional))?;
    let distrust = view.cards().find_map(|card| {
        let why = reload_objection(None, card.health.vitals.trust.as_ref()?, view.cards())?;
        Some(format!("The certificates of {} do not fit the others'. {why}", card.me.title()))
    });
    let text = match titles(&|it| !it.has_tls) {
        _ if distrust.is_some() => distrust? + " Correct the files before you go on.",
        Some(plain) => format!(
            "The machines do not use TLS between them yet. Restart {plain} with certificates and tls-optional, one at a time."
        ),
        None => format!(
            "Connections without TLS are still accepted. Once every client uses TLS, restart {optional} without tls-optional, one at a time."
        ),
    };
    Some(Finding::warning(Code::TlsOptional, &text))
}

/// A machine that cannot reach the same port of several others, which do reach each other, is the one with the fault.
fn reaches_nobody(view: &View, machine: &Machine) -> Option<Finding> {
    let only_it_misses = |port: &fn(&Machine) -> u16| {
        let is_alone = |other: &&Card| matches!(view.cut_off_from(&other.me, port(&other.me))[..], [it] if it.id == machine.id);
        view.cards().filter(is_alone).nth(1).map(|other| port(&other.me))
    };
    let text = |port| {
        let advice = advice(view, view.roster.active(), "Check its firewall and its routes.");
        format!("cannot reach port {port} of the other machines. {advice}")
    };
    let bus_misses = |card: &Card| card.health.shards.as_ref().map_or(0, |it| it.cut_off.len());
    if bus_misses(view.card(machine.id)?) > 1
        && view.cards().filter(|it| bus_misses(it) > 1).count() == 1
    {
        return Some(Finding::failure(Code::Partition, &text(machine.place.as_ref()?.bus_port)));
    }
    view.vitals(machine.id).filter(|it| it.silent_ports.len() > 1)?;
    let ports: [fn(&Machine) -> u16; 2] = [|it| it.data_port, |it| it.sentinel_port];
    ports.iter().find_map(only_it_misses).map(|port| Finding::warning(Code::Port, &text(port)))
}

fn ports(view: &View, machine: &Machine) -> Option<Finding> {
    let describe = |port| {
        let names: Vec<String> = view
            .cut_off_from(machine, port)
            .into_iter()
            .filter(|it| reaches_nobody(view, it).is_none())
            .map(Machine::title)
            .collect();
        (!names.is_empty()).then(|| format!("on port {port} from {}", names.join(" and ")))
    };
    let cuts: Vec<String> =
        [machine.data_port, machine.sentinel_port].into_iter().filter_map(describe).collect();
    let text = || {
        format!(
            "cannot be reached {}. {}",
            cuts.join(", nor "),
            advice(view, [machine], "Check the firewall, and its `bind` and `announce`.")
        )
    };
    (!cuts.is_empty()).then(|| Finding::warning(Code::Port, &text()))
}

fn bus(view: &View, machine: &Machine) -> Option<Finding> {
    let cut_off = view
        .cards()
        .filter(|it| it.health.shards.as_ref().is_some_and(|it| it.cut_off.contains(&machine.id)));
    let (count, port) = (
        cut_off.filter(|it| reaches_nobody(view, &it.me).is_none()).count(),
        machine.place.as_ref()?.bus_port,
    );
    let text = || {
        format!(
            "cannot be reached on port {port}, the cluster bus, from {count} of the machines. {}",
            advice(view, [machine], "Check the firewall.")
        )
    };
    (count > 0).then(|| Finding::failure(Code::Partition, &text()))
}

/// The command that removes an absent machine, unless that may have the only copy of a write, or a needed vote.
pub(super) fn removal(view: &View, machine: &Machine) -> Option<String> {
    let is_needed =
        view.set(machine.shard()).needs_absent_machines() || view.needs_vote_of(machine.id);
    (!is_needed).then(|| format!("`redoubt group remove {}`", show_id(machine.id)))
}
