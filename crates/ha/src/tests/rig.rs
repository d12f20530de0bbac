//! One node on a fake data plane, with three voters and a disk.

use crate::{
    AllStripes, Cause, Change, ClientOrder, DataPlane, Ha, Permit, SentinelLink, SharedConfig,
    State, Storage, SyncDisk, SyncDriver, SyncStore, ToReplica, WriteFault, master_options,
    replica_options,
};
use config::{Config, ReplicationMode};
use membership::{Poll, Report, Vote, Voters};
use replication::{ConnId, Log, MasterSide, ReplId, ReplicaLink};
use role::{Endpoint, Input};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use stdx::{MonoMs, Prng, UnixMs};

pub struct Plane {
    state: State,
    now_ms: Cell<u64>,
    config: RefCell<Arc<Config>>,
    is_locked: Cell<bool>,
    /// Runs as another thread would, while the driver waits for the stripes to create the backlog.
    pub before_backlog: Cell<Option<fn(&Plane)>>,
    pub is_shutting_down: Cell<bool>,
    pub orders: RefCell<Vec<ClientOrder>>,
}

struct Locked<'a>(&'a Plane);

impl AllStripes for Locked<'_> {
    fn end_waits(&mut self) {
        self.0.order_clients(ClientOrder::EndWaits);
    }

    fn strand_blocked(&mut self) {}
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.0.is_locked.set(false);
    }
}

impl DataPlane for Plane {
    fn clocks(&self) -> (MonoMs, UnixMs) {
        (MonoMs(self.now_ms.get()), UnixMs(self.now_ms.get() as i64))
    }
    fn mono_us(&self) -> u64 {
        self.now_ms.get() * 1000
    }
    fn log(&self, _: u8, line: &str) {
        println!("{} {line}", self.now_ms.get());
    }
    fn config(&self) -> SharedConfig {
        SharedConfig(Arc::<Config>::clone(&self.config.borrow()))
    }
    fn edit_config(&self, edit: &mut dyn FnMut(&mut Config)) {
        let mut config = self.config().clone();
        edit(&mut config);
        self.ha().set_config(config, |config| *self.config.borrow_mut() = Arc::new(config));
    }
    fn lock_all(&self) -> Box<dyn AllStripes + '_> {
        assert!(!self.is_locked.replace(true), "a deadlock");
        Box::new(Locked(self))
    }
    fn lock_all_unless_busy(&self) -> Option<Box<dyn AllStripes + '_>> {
        Some(self.lock_all())
    }
    fn storage(&self) -> Storage {
        Storage::default()
    }
    fn write_fault(&self) -> Option<WriteFault> {
        None
    }
    fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.get()
    }
    fn note(&self, change: Change) {
        match change {
            Change::Promoted | Change::Following => assert!(self.is_locked.get()),
            Change::BacklogNeeded => {
                self.state.log.create_backlog(ReplId::generate(&mut Prng::new(4)));
                self.before_backlog.take().iter().for_each(|run| run(self));
            }
            _ => {}
        }
    }
    fn order_clients(&self, order: ClientOrder) {
        self.orders.borrow_mut().push(order);
    }
    fn wake_gated_workers(&self) {}
    fn send_to_replica(&self, _: ConnId, _: ToReplica) {}
    fn is_connected(&self, _: u64) -> bool {
        true
    }
    fn has_notified_clients(&self) -> bool {
        false
    }
    fn may_forward(&self) -> bool {
        true
    }
    fn sentinel_links(&self) -> Vec<SentinelLink> {
        Vec::new()
    }
    fn tell_sentinels(&self, _: &str) {}
    fn is_cluster(&self) -> bool {
        false
    }
    fn with_cluster(&self, _: bool, _: &mut dyn FnMut(&mut cluster::Cluster, cluster::Now)) {
        unreachable!("this is no cluster");
    }
}

impl Plane {
    pub fn ha(&self) -> Ha<'_> {
        self.state.with(self)
    }

    pub fn demote(&self) {
        let input = Input::ReplicaOf(Endpoint { host: "other".into(), port: 1 });
        let mut stripes = self.lock_all();
        assert_eq!(self.ha().change_role(input, Cause::new("", Some(&mut *stripes))), Ok(true));
    }
}

#[derive(Default)]
pub struct Disk {
    pub hangs: bool,
    pending: Option<SyncStore>,
}

impl SyncDisk for Disk {
    fn save(&mut self, store: SyncStore, _: String) {
        assert_eq!(self.pending.replace(store), None, "two writes at once");
    }
}

pub struct Rig {
    pub plane: Plane,
    pub disk: Disk,
    /// Each voter's state, as its next poll.
    pub voters: [Poll; 3],
    driver: SyncDriver,
    permit: Option<Permit>,
}

impl Rig {
    pub fn new(mode: ReplicationMode) -> Rig {
        let (now, mut config) = (MonoMs(1000), Config::default());
        config.replication_mode = mode;
        let log = Arc::new(Log::new(ReplId::generate(&mut Prng::new(1)), 1 << 20));
        let state = State::new(now, &config, Arc::clone(&log));
        let (marks, options) = (Arc::clone(state.commit.replicas()), master_options(&config));
        state.repl.master.install(MasterSide::new(
            now,
            Arc::clone(&log),
            marks,
            options,
            Prng::new(2),
        ));
        state.repl.link.install(ReplicaLink::new(log, replica_options(&config), Prng::new(3)));
        let plane = Plane {
            state,
            now_ms: now.0.into(),
            config: Arc::new(config).into(),
            is_locked: false.into(),
            before_backlog: None.into(),
            is_shutting_down: false.into(),
            orders: RefCell::default(),
        };
        let mut driver =
            SyncDriver::new(&plane.ha(), None, Voters::default(), 5, None, Box::new(|| {}));
        driver.loaded(&plane.ha(), None);
        let voters = [1, 2, 3].map(|id| Poll {
            from: format!("voter:{id}"),
            to: "node:1".into(),
            vote: Vote { id, ..Vote::default() },
            is_master: true,
            quorum: 2,
            down_after_ms: 1000,
            ..Poll::default()
        });
        Rig { plane, disk: Disk::default(), voters, driver, permit: None }
    }

    pub fn ha(&self) -> Ha<'_> {
        self.plane.ha()
    }

    /// Ten milliseconds: the driver steps, the disk answers, and each voter polls.
    fn step(&mut self) {
        let ha = self.plane.ha();
        self.plane.now_ms.update(|now| now + 10);
        self.driver.step(&ha, &mut self.disk);
        assert_eq!(ha.invariants(&mut self.permit), Ok(()));
        if let Some(store) = self.disk.pending.take_if(|_| !self.disk.hangs) {
            ha.sync_saved(store, Ok(()));
        }
        for poll in &mut self.voters {
            let report = ha.answer_poll(poll.vote.id, &membership::encode(poll)).unwrap();
            let report: Report = membership::decode(report.as_bytes()).unwrap();
            report.request.iter().for_each(|request| _ = poll.vote.handle(request));
            report.committed.iter().for_each(|record| _ = record.update(&mut poll.committed));
        }
    }

    /// Whether `done` comes true within ten seconds.
    pub fn reaches(&mut self, done: impl Fn(&Rig) -> bool) -> bool {
        (0..1000).any(|_| {
            self.step();
            done(self)
        })
    }

    pub fn serves(&self) -> bool {
        self.ha().in_sync().is_serving() && self.ha().sync_allows_writes()
    }
}
