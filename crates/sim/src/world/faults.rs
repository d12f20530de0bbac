//! Faults and their repairs. Each one is logged.

use super::World;
use crate::HostId;
use os::sim::{Connection, Disk, DiskFaults};
use std::net::IpAddr;

impl World {
    pub(super) fn disturb(&mut self, host: HostId, what: &str) {
        self.machines[host].disturbed_us = self.now_us();
        self.note(format!("{} {what}", self.sim.name(host)));
    }

    fn note_crash(&mut self, host: HostId, what: &str) {
        self.count_transitions(host);
        self.machines[host].crashes_us.push(self.sim.now_us());
        self.disturb(host, what);
    }

    /// SIGKILL. Peers see closed and refused connections.
    pub fn kill(&mut self, host: HostId) {
        self.note_crash(host, "is killed");
        self.sim.kill(host);
    }

    /// A power cut. Peers see silence, and unsynced writes may be lost.
    pub fn power_off(&mut self, host: HostId) {
        self.note_crash(host, "loses power");
        self.sim.power_off(host);
    }

    /// SIGTERM. The process ends in its own time.
    pub fn terminate(&mut self, host: HostId) {
        self.disturb(host, "gets SIGTERM");
        self.sim.signal(host, os::signal_hook::consts::SIGTERM);
    }

    /// SIGSTOP, until [`Self::resume`].
    pub fn stall(&mut self, host: HostId) {
        self.disturb(host, "stalls");
        self.sim.stop(host);
    }

    /// Suspends the host and its monotonic clock, until [`Self::resume`].
    pub fn suspend(&mut self, host: HostId) {
        self.disturb(host, "is suspended");
        self.sim.suspend(host);
    }

    /// Ends a stall or a suspend.
    pub fn resume(&mut self, host: HostId) {
        if self.sim.is_alive(host) && !self.sim.is_running(host) {
            self.disturb(host, "resumes");
            self.sim.resume(host);
        }
    }

    /// Steps the wall clock.
    pub fn step_clock(&mut self, host: HostId, by_ms: i64) {
        self.disturb(host, &format!("steps its clock by {by_ms} ms"));
        self.sim.step_clock(host, by_ms * 1000);
    }

    /// Makes all clocks of the host run fast or slow.
    pub fn drift_clock(&mut self, host: HostId, ppm: i64) {
        self.disturb(host, &format!("drifts by {ppm} ppm"));
        self.sim.set_drift(host, ppm);
    }

    /// An atomic snapshot of the disk.
    pub fn backup(&self, host: HostId) -> Disk {
        self.sim.disk(host).clone()
    }

    /// Gives a host without a process a backup, its own or another host's.
    pub fn restore(&mut self, host: HostId, mut backup: Disk) {
        assert!(!self.sim.is_alive(host), "the disk is in use");
        self.disturb(host, "gets another disk");
        self.machines[host].disk_replaced_us = self.now_us();
        backup.faults = DiskFaults::default();
        *self.sim.disk(host) = backup;
    }

    /// Leaves a host without a process nothing but its original configuration.
    pub fn wipe(&mut self, host: HostId) {
        self.restore(host, Disk::default());
        self.restore_config(host);
    }

    /// Deletes a file for good, on a host with a process.
    pub fn delete_file(&mut self, host: HostId, name: &str) {
        self.disturb(host, &format!("loses {name}"));
        let faults = std::mem::take(&mut self.sim.disk(host).faults);
        // The file may not exist yet.
        let _ = self.sim.on(host, || {
            os::fs::remove_file(name).and_then(|()| os::fs::File::open(".")?.sync_all())
        });
        self.sim.disk(host).faults = faults;
    }

    /// Changes what is wrong with a disk.
    pub fn disk_faults(&mut self, host: HostId, change: impl FnOnce(&mut DiskFaults)) {
        change(&mut self.sim.disk(host).faults);
        let text = format!("has {:?}", self.sim.disk(host).faults);
        self.disturb(host, &text);
    }

    /// The disk does nothing for `ms`.
    pub fn stall_disk(&mut self, host: HostId, ms: u64) {
        let until_us = self.now_us() + ms * 1000;
        self.disk_faults(host, |faults| faults.stalled_until_us = until_us);
    }

    /// Drops packets in one direction.
    pub fn cut(&mut self, from: &[HostId], to: &[HostId]) {
        self.set_cut(from, to, true);
    }

    /// Drops packets in both directions.
    pub fn partition(&mut self, a: &[HostId], b: &[HostId]) {
        self.cut(a, b);
        self.cut(b, a);
    }

    /// Passes packets in both directions. Senders notice at their next retransmission.
    pub fn heal(&mut self, a: &[HostId], b: &[HostId]) {
        self.set_cut(a, b, false);
        self.set_cut(b, a, false);
    }

    /// Ends all partitions and extra delays.
    pub fn heal_all(&mut self) {
        let all: Vec<HostId> = (0..self.machines.len()).collect();
        self.set_cut(&all, &all, false);
        all.into_iter().for_each(|host| self.sim.set_extra_delay_us(host, 0));
    }

    fn set_cut(&mut self, from: &[HostId], to: &[HostId], is_cut: bool) {
        self.note(format!("{from:?} -> {to:?} is {}", if is_cut { "cut" } else { "open" }));
        for a in from {
            to.iter().filter(|b| *b != a).for_each(|b| self.sim.set_cut(*a, *b, is_cut));
        }
        for host in from.iter().chain(to) {
            self.machines[*host].disturbed_us = self.now_us();
        }
    }

    /// Delays packets from and to the host.
    pub fn slow(&mut self, host: HostId, us: u64) {
        self.disturb(host, &format!("has {us} µs of extra delay"));
        self.sim.set_extra_delay_us(host, us);
    }

    fn note_reset(&mut self, Connection { client, server, .. }: Connection) {
        for host in [client, server] {
            self.machines[host].reset_us = self.now_us();
        }
    }

    /// Resets all connections of a host, as the restart of a proxy in front of it does.
    pub fn reset_connections(&mut self, host: HostId) {
        self.disturb(host, "has its connections reset");
        for connection in self.sim.connections() {
            if connection.client == host || connection.server == host {
                self.note_reset(connection);
                self.sim.reset(connection);
            }
        }
    }

    /// Resets the connections that these hosts have opened to `server`.
    pub fn reset_between(&mut self, clients: &[HostId], server: HostId) {
        for connection in self.sim.connections() {
            if connection.server == server && clients.contains(&connection.client) {
                self.note_reset(connection);
                self.sim.reset(connection);
            }
        }
    }

    /// Stops or starts a proxy through which other servers reach this one. Clients connect directly.
    pub fn set_proxy_down(&mut self, host: HostId, is_down: bool) {
        self.disturb(host, if is_down { "loses its proxy" } else { "has its proxy" });
        self.servers().into_iter().for_each(|peer| self.sim.set_rejecting(peer, host, is_down));
        if is_down {
            self.reset_between(&self.servers(), host);
        }
    }

    /// One random connection between servers is reset or times out.
    pub fn break_connection(&mut self) {
        let (servers, mut all) = (self.servers(), self.sim.connections());
        all.retain(|connection| connection.is_flowing && servers.contains(&connection.client));
        let Some(connection @ Connection { client, server, .. }) = self.pick(&all) else { return };
        self.note_reset(connection);
        self.disturb(client, &format!("loses a connection to {}", self.sim.name(server)));
        if self.prng.chance(50) {
            self.sim.reset(connection)
        } else {
            self.sim.time_out(connection)
        }
    }

    /// Gives the host another address. Its name follows.
    pub fn set_address(&mut self, host: HostId, ip: IpAddr) {
        self.disturb(host, &format!("moves to {ip}"));
        self.sim.set_ip(host, ip);
    }

    /// Two hosts exchange their addresses.
    pub fn swap_addresses(&mut self, a: HostId, b: HostId) {
        let ip = self.sim.ip(a);
        self.set_address(a, self.sim.ip(b));
        self.set_address(b, ip);
    }
}
