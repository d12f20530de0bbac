//! A fault of one machine that never heals, in a settled group with or without shards.
//!
//! The other machines must come to serve every write promptly, and their verdict must name that machine and no other.

use crate::chaos::pick;
use crate::{HostId, NODE_PORT, SENTINEL_PORT, World};
use group::verdict::{Severity, State, Status};
use group::wire::{Code, Machine, show_id};
use machine::Service;
use stdx::Prng;

const DATA_PORT: u16 = 6380;
/// How long the group may take to find its way around the fault, beyond twice `down-after-milliseconds`.
const ADAPT_MS: u64 = 40_000;
/// How long it must then serve without a lapse.
const STEADY_MS: u64 = 6000;
/// The longest write, including the connection and login. It is below the shortest stall.
const PROMPT_MS: u64 = 240;

/// What the check needs of a scene.
pub(crate) trait Group {
    fn world(&mut self) -> &mut World;

    /// Writes to every replica set through a machine's client port.
    fn write(&mut self, host: HostId) -> Result<(), String>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A firewall drops the other machines' connections to this port.
    PortIn(u16),
    /// It drops the machine's own connections to that port of the others.
    PortOut(u16),
    /// The process runs only for the first number of milliseconds in each period of the second.
    Stalls(u64, u64),
    FullDisk,
    HungDisk,
    /// All files are deleted, again and again.
    EmptiedDisk,
}

/// The choices of a seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub fault: Fault,
    pub hits_master: bool,
    down_after_ms: u64,
    /// The timeout is `auto`, which takes at most `down_after_ms` for a silent machine.
    is_auto: bool,
}

impl Plan {
    /// The value of `--down-after-milliseconds`.
    pub fn down_after(&self) -> String {
        if self.is_auto { "auto".into() } else { self.down_after_ms.to_string() }
    }

    /// Consecutive seeds go through every fault, on a master and on a replica.
    pub fn new(seed: u64, bus_port: Option<u16>) -> Plan {
        let timeouts = [None, None, Some(500), Some(1000), Some(3000), Some(5000)];
        let down_after_ms = pick(&mut Prng::new(seed ^ 0x1a57), &timeouts);
        use Fault::*;
        let ports = [DATA_PORT, SENTINEL_PORT, NODE_PORT].into_iter().chain(bus_port);
        let mut all = Vec::from_iter(ports.flat_map(|port| [PortIn(port), PortOut(port)]));
        all.extend([
            Stalls(100, 500),
            Stalls(30, 300),
            Stalls(1000, 3000),
            FullDisk,
            HungDisk,
            EmptiedDisk,
        ]);
        Plan {
            fault: all[(seed / 2) as usize % all.len()],
            hits_master: seed.is_multiple_of(2),
            down_after_ms: down_after_ms.unwrap_or(1000),
            is_auto: down_after_ms.is_none(),
        }
    }

    /// Returns the faulty machine, which is still faulty.
    pub fn run(self, group: &mut impl Group, hosts: &[HostId]) -> Result<HostId, String> {
        let world = group.world();
        let has_role = |host: &HostId| {
            let card = world.sim.inspect(*host, Service::card);
            card.is_some_and(|it| it.health.is_copy() && it.health.is_master == self.hits_master)
        };
        let candidates = Vec::from_iter(hosts.iter().copied().filter(has_role));
        let victim = world.pick(&candidates).ok_or("no machine has that role")?;
        let machine = world.sim.inspect(victim, Service::card).ok_or("it has ended")?.me.clone();
        let others = Vec::from_iter(hosts.iter().copied().filter(|host| *host != victim));
        let delay_ms = world.prng.below(1000);
        world.run_ms(delay_ms);
        world.note(format!("{self:?} on {}", world.sim.name(victim)));
        world.report.count(&format!("lasting faults: {:?}", self.fault), 1);
        self.inject(world, victim, &others);

        let begun_us = world.now_us();
        let mut lapse_us = begun_us;
        while group.world().now_us() - lapse_us < (STEADY_MS + self.down_after_ms) * 1000
            && group.world().is_clean()
        {
            if let Err(why) =
                others.iter().try_for_each(|host| self.check(group, *host, victim, &machine))
            {
                lapse_us = group.world().now_us();
                group.world().note(format!("not yet: {why}"));
                if lapse_us - begun_us > (ADAPT_MS + 2 * self.down_after_ms) * 1000 {
                    return Err(format!("{self:?}: {why}"));
                }
            }
            group.world().run_ms(330);
        }
        Ok(victim)
    }

    fn inject(self, world: &mut World, victim: HostId, others: &[HostId]) {
        match self.fault {
            Fault::PortIn(port) => {
                others.iter().for_each(|it| world.sim.filter_port(*it, victim, port))
            }
            Fault::PortOut(port) => {
                others.iter().for_each(|it| world.sim.filter_port(victim, *it, port))
            }
            Fault::Stalls(running_ms, period_ms) => world.every(period_ms, move |world| {
                world.resume(victim);
                world.after(running_ms, move |world| world.stall(victim));
            }),
            Fault::FullDisk => world.disk_faults(victim, |it| it.free_bytes = Some(0)),
            Fault::HungDisk => world.stall_disk(victim, 3_600_000),
            Fault::EmptiedDisk => world.every(4000, move |world| {
                let mut disk = world.sim.disk(victim);
                let names = [
                    "redoubt-machine",
                    "redoubt-sync",
                    "redoubt-settings",
                    "appendonlydir/appendonly.aof.manifest",
                ];
                let missing =
                    names.into_iter().find(|name| disk.read_file(format!("/data/{name}")).is_err());
                disk.empty("/data");
                drop(disk);
                world.note("its files are deleted".into());
                missing
                    .into_iter()
                    .for_each(|name| world.violation(format!("{name} is not written again")));
            }),
        }
    }

    fn check(
        self,
        group: &mut impl Group,
        host: HostId,
        victim: HostId,
        machine: &Machine,
    ) -> Result<(), String> {
        let begun_us = group.world().now_us();
        group.write(host)?;
        let world = group.world();
        // A limping master is only named, and a machine without files may need a second to save a vote or a base.
        let may_delay = match self.fault {
            Fault::Stalls(..) => {
                world.sim.inspect(victim, Service::card).is_some_and(|it| it.health.is_master)
            }
            fault => fault == Fault::EmptiedDisk,
        };
        let ms = (world.now_us() - begun_us) / 1000;
        if ms > PROMPT_MS && !may_delay {
            return Err(format!("a write through {} takes {ms} ms", world.sim.name(host)));
        }
        if ms > PROMPT_MS {
            // While the write waited, "blocked" was true. The verdict changes at the machine's next step.
            world.run_ms(100);
        }
        let verdict =
            world.sim.inspect(host, Service::verdict).ok_or("a healthy machine has ended")?;
        match self.is_right(&verdict, machine) {
            true => Ok(()),
            false => Err(format!(
                "{} says of {}: {:x?}",
                world.sim.name(host),
                show_id(machine.id),
                verdict.findings
            )),
        }
    }

    fn is_right(self, verdict: &Status, faulty: &Machine) -> bool {
        // A lack of copies is about the whole replica set.
        let findings = || {
            verdict.findings.iter().filter(|it| {
                it.severity != Severity::Note
                    && !matches!(it.code, Code::FewCopies | Code::FewMachines)
            })
        };
        // Machines do not use each other's client ports, and a deleted file is back within a second.
        let may_pass = matches!(
            self.fault,
            Fault::PortIn(NODE_PORT) | Fault::PortOut(NODE_PORT) | Fault::EmptiedDisk
        );
        verdict.state != State::Blocked
            && findings().all(|it| it.machine == Some(faulty.id))
            && (may_pass || findings().next().is_some())
    }
}
