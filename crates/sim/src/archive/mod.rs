//! `--backup-to` for simulated machines: each runs the real follower, and all share a store that has faults of its own.

mod check;
mod gaps;
mod store;
mod unarchived;

pub use store::Fault;

use crate::chaos::pick;
use crate::{HostId, Program, World};
use backup::{FollowOptions, Follower, Servers, Store};
use machine::Service;
use os::mpsc::{RecvTimeoutError, channel};
use os::time::Duration;
use std::sync::Arc;
use store::Bucket;

/// How long a stopping machine waits for its follower, as the binary does.
const LAST_COMMIT: Duration = Duration::from_secs(5);

/// A world's backup.
pub struct Backup {
    bucket: Bucket,
    options: FollowOptions,
    /// The store has a fault now and then.
    is_unreliable: bool,
    seen: check::Seen,
}

/// What one machine's follower is started with.
pub struct Setup(Bucket, FollowOptions);

impl Setup {
    /// Starts a follower once the machine counts as a copy. The result stops it.
    pub fn follow(self, service: Arc<Service>) -> impl FnOnce() {
        let ((stop, stopped), (done, ended)) = (channel::<()>(), channel::<()>());
        let run = move || {
            let mut follower = None;
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout)
            {
                let is_wanted = service.wants_follower(follower.is_some());
                let unwanted = follower.take_if(|_| !is_wanted);
                _ = unwanted.map(|it: Follower| it.stop_within(Duration::from_secs(1)));
                if follower.is_none() && is_wanted {
                    follower = self.start(&service);
                }
                let status = follower.as_ref().map(Follower::status).unwrap_or_default();
                assert_ne!(status.phase, backup::Phase::Ended, "{:?}", status.problem);
            }
            _ = follower.map(|it| it.stop_within(Duration::from_secs(1)));
            drop(done);
        };
        os::thread::Builder::new().spawn(run).expect("a simulated thread starts");
        move || {
            drop(stop);
            _ = ended.recv_timeout(LAST_COMMIT);
        }
    }

    fn start(&self, service: &Arc<Service>) -> Option<Follower> {
        let ((local, _), service) = (service.access()?, Arc::clone(service));
        let access = move || topology::Options {
            login: service.access().and_then(|(_, login)| login),
            // A simulated lookup asks one server after the other, so the timeouts add up.
            timeout: Duration::from_secs(1),
            ..Default::default()
        };
        let seeds = vec![topology::Address::new(local.host, local.port)];
        let log = |line: &str| _ = os::process::log_to_simulation(2, &format!("Backup: {line}"));
        let servers = Servers::new(seeds, None, Arc::new(access));
        Follower::start(servers, Arc::new(self.0.clone()), self.1.clone(), log).ok()
    }
}

impl World {
    /// Gives every machine that starts from now on a follower. Returns the arguments that the machines need.
    pub(crate) fn add_backup(&mut self) -> String {
        let (bucket, prng) = (Bucket::new(self.prng.next_u64()), &mut self.prng);
        let options = FollowOptions {
            keep: Duration::from_secs(pick(prng, &[15, 3600, 3600, 3600])),
            snapshot_every: Duration::from_secs(pick(prng, &[7, 3600, 3600])),
            interval: Duration::from_millis(pick(prng, &[300, 1000, 3000])),
            buffer_bytes: pick(prng, &[8 << 10, 1 << 20]),
            is_of_machine: true,
            ..FollowOptions::new(bucket.location().clone())
        };
        // The small backlog is less than what the clients write during a store's fault.
        let arguments = format!(
            " --backup-to {} --repl-backlog-size {} --aof-use-rdb-preamble {}",
            options.location,
            pick(prng, &["16kb", "1mb"]),
            pick(prng, &["yes", "yes", "no"]),
        );
        let (is_unreliable, seen) = (prng.chance(70), check::Seen::default());
        let rewrite_percent = pick(prng, &[0, 10, 40]);
        self.archive = Some(Backup { bucket, options, is_unreliable, seen });
        self.every(1000, move |world| {
            for host in world.hosts(Program::Machine) {
                if world.prng.chance(rewrite_percent) {
                    world.rewrite_aof(host);
                }
            }
        });
        self.every(200, World::observe_backup);
        self.every(4000, |world| {
            if world.archive.as_ref().is_some_and(|it| it.is_unreliable) && world.prng.chance(60) {
                let fault = Some(world.any_store_fault()).filter(|_| world.prng.chance(50));
                world.put_store_fault(fault);
            }
        });
        arguments
    }

    pub(crate) fn follower_for(&self, host: HostId) -> Option<Setup> {
        let Backup { bucket, options, .. } = self.archive.as_ref()?;
        Some(Setup(bucket.clone(), FollowOptions { host: self.sim.name(host), ..options.clone() }))
    }

    /// Asks a machine for a rewrite, if it runs.
    fn rewrite_aof(&self, host: HostId) {
        let node = self.sim.inspect(host, Service::node).flatten();
        node.inspect(|node| node.storage.aof.schedule_rewrite(true));
    }

    /// Returns once each of these machines has finished a rewrite.
    pub(crate) fn rewrite_aofs(&mut self, hosts: &[HostId]) -> Result<(), String> {
        let first = self.log.len();
        hosts.iter().for_each(|host| self.rewrite_aof(*host));
        let has_finished = |world: &World, host: &HostId| {
            let mut lines = world.log[first..].iter().filter(|it| it.host == Some(*host));
            lines.any(|it| it.text.starts_with("Background AOF rewrite finished"))
        };
        let have_finished =
            self.run_until(20_000, |world| hosts.iter().all(|host| has_finished(world, host)));
        have_finished.then_some(()).ok_or("an AOF is not rewritten".into())
    }

    pub(crate) fn any_store_fault(&mut self) -> Fault {
        use Fault::*;
        pick(&mut self.prng, &[Down, Down, Slow, Full, NearlyFull, LosesReplies])
    }

    fn put_store_fault(&mut self, fault: Option<Fault>) {
        self.note(format!("the store's fault: {fault:?}"));
        fault.inspect(|fault| self.report.count(&format!("store faults: {fault:?}"), 1));
        self.archive.iter().for_each(|it| it.bucket.set_fault(fault));
    }

    /// Sets the store's fault until the next call.
    pub(crate) fn set_store_fault(&mut self, fault: Option<Fault>) {
        self.archive.iter_mut().for_each(|it| it.is_unreliable = false);
        self.put_store_fault(fault);
    }

    /// Sets the clocks of all machines, as a wrong time server does.
    pub(crate) fn step_all_clocks(&mut self, by_ms: i64) {
        self.hosts(Program::Machine).into_iter().for_each(|host| self.step_clock(host, by_ms));
    }
}
