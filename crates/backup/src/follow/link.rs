//! Follows one master for as long as it stays one. It does no I/O: its connection has one [`Order`] at a time.
//!
//! ```text
//! opening --> (asking) --> syncing --> (storing) --> following --> ended
//! ```
//!
//! A shard has no name of its own. A master continues the chain that has its replication ID, or that of an earlier master.
//! If it lacks that part of the log, the part is read from another machine, the *donor*. If no backlog reaches back
//! that far, a new chain begins with a snapshot, and the archive has a gap.

use anyhow::{Context as _, Result, bail, ensure};
use group::wire::Rotation;
use stdx::MonoMs;
use topology::{Address, Info, Master};

use super::findings;
use super::following::Following;
use super::lineage;
use super::source::{Facts, Report, Synced};
use super::succession::{Succession, Successor};
use super::term::{ConnId, Context, Output};
use crate::archive::{Chain, Id, Index, Position, Snapshot};
use crate::time::show;

/// How long the stream is still read after the master has stopped answering, or the follower was told to stop.
pub const DRAIN_MS: u64 = 2000;
/// A link that has lasted this long was no failure. Nor was one that extended the archive without a new snapshot.
const STEADY_MS: u64 = 10_000;
/// How long a machine that may hold the missing log is waited for, and how often it is asked.
const DONOR_MS: u64 = 20_000;
const DONOR_RETRY_MS: u64 = 500;

/// Work for a connection. Each order gets the [`Answer`] of its name, or an error.
pub enum Order {
    /// Asks the master about itself, and gives it the report.
    Sample(Option<Report>),
    /// Asks the other machines of the master's replica set for their INFO.
    Machines,
    /// PSYNC, from a place in a history if there is one.
    Sync {
        from: Option<(String, u64)>,
        donor: Option<Address>,
        is_rdb_only: bool,
    },
    /// Copies the RDB that follows a full sync to the store. Its bytes never pass the term.
    Store(Id),
    Read,
    Rotations,
}

pub enum Answer {
    /// `None` while a script keeps the master busy.
    Sample(Option<Facts>),
    /// `None` for each that does not answer.
    Machines(Vec<Option<(Address, Info)>>),
    /// With facts from just afterwards.
    Sync(Synced, Facts),
    /// The snapshot's ID and sizes.
    Store(Snapshot),
    /// Parts of the stream, each with its arrival by the master's clock.
    Read(Vec<(i64, Vec<u8>)>),
    Rotations(Result<Vec<Rotation>>),
}

enum State {
    Opening,
    Asking(Facts),
    /// It opens again at this time.
    AwaitingDonor(MonoMs),
    Syncing {
        before: Facts,
        has_donor: bool,
    },
    Storing(Position, Facts),
    Following(Box<Following>),
    Ended,
}

pub struct Link {
    master: Master,
    conn: ConnId,
    state: State,
    started: MonoMs,
    /// The chain that no other link may extend.
    chain: Option<Id>,
    /// The name of its first snapshot, which no sweep touches.
    reserved: Option<Id>,
    /// The offset and time at which it has resumed its chain.
    resumed_at: Option<(u64, i64)>,
}

impl Link {
    pub fn open(cx: &mut Context, master: Master) -> Link {
        let (conn, state, started) = (cx.connect(&master), State::Opening, cx.now.mono);
        let link =
            Link { master, conn, state, started, chain: None, reserved: None, resumed_at: None };
        link.order(cx, Order::Sample(Some(Report::of(cx, None))));
        link
    }

    fn order(&self, cx: &mut Context, order: Order) {
        cx.outputs.push_back(Output::Order(self.conn, order));
    }

    pub fn owns(&self, conn: ConnId) -> bool {
        conn == self.conn || matches!(&self.state, State::Following(it) if it.refresh.owns(conn))
    }

    pub fn has_ended(&self) -> bool {
        match &self.state {
            State::Following(following) => following.has_ended(),
            state => matches!(state, State::Ended),
        }
    }

    pub fn has_failed(&self, cx: &Context) -> bool {
        let has_extended = self.resumed_at.is_some() && self.chain_end(cx) > self.resumed_at;
        !has_extended && cx.now.since(self.started) < STEADY_MS
    }

    /// The chain's offset, and its time, which also advances while the master is idle.
    fn chain_end(&self, cx: &Context) -> Option<(u64, i64)> {
        self.chain.map(|id| cx.draft.chain(id)).map(|it| (it.position.offset, it.until))
    }

    pub fn advance(&mut self, cx: &mut Context) {
        if let State::Following(following) = &mut self.state
            && let Some(order) = following.next_order(cx)
        {
            self.order(cx, order);
        } else if matches!(self.state, State::AwaitingDonor(until) if cx.now.mono >= until) {
            self.state = State::Opening;
            self.order(cx, Order::Sample(None));
        }
    }

    pub fn finish(&mut self, cx: &mut Context) {
        match &mut self.state {
            State::Following(following) => following.finish(cx),
            state => *state = State::Ended,
        }
    }

    pub fn close(self, cx: &mut Context) {
        cx.outputs.push_back(Output::Close(self.conn));
        if let State::Following(mut following) = self.state {
            following.refresh.close(cx);
        }
        self.reserved.inspect(|id| _ = cx.draft.uploading.remove(id));
        self.chain.inspect(|id| cx.draft.release(*id));
    }

    pub fn answer(&mut self, cx: &mut Context, conn: ConnId, answer: Result<Answer>) {
        if let State::Following(following) = &mut self.state {
            return following.answer(cx, conn, answer);
        }
        let state = std::mem::replace(&mut self.state, State::Ended);
        match answer.and_then(|answer| self.next_state(cx, state, answer)) {
            Ok(next) => self.state = next,
            Err(error) => cx.fail(format!("Not following {}: {error:#}", self.master.address)),
        }
    }

    fn next_state(&mut self, cx: &mut Context, state: State, answer: Answer) -> Result<State> {
        let serves = |cx: &Context, info: &Info| {
            cx.draft.index.chains.iter().any(|chain| lineage::continues(info, &chain.position))
        };
        match (state, answer) {
            (State::Opening, Answer::Sample(facts)) => {
                let facts = facts.context("it is busy with a script")?;
                findings::hold_before_new_loss(cx, &facts.info);
                if serves(cx, &facts.info) || cx.draft.index.chains.is_empty() {
                    return self.become_syncing(cx, facts, None);
                }
                self.order(cx, Order::Machines);
                Ok(State::Asking(facts))
            }
            (State::Asking(facts), Answer::Machines(machines)) => {
                let replid = facts.info.get("master_replid");
                let follows = |(_, info): &&(_, Info)| info.get("master_replid") == replid;
                let replicas = Vec::from_iter(machines.iter().flatten().filter(follows));
                let donor = replicas.iter().copied().find(|(_, info)| serves(cx, info));
                let may_wait = cx.options.is_of_machine && cx.now.since(self.started) < DONOR_MS;
                if donor.is_none() && replicas.len() < machines.len() && may_wait {
                    return Ok(State::AwaitingDonor(cx.now.mono + DONOR_RETRY_MS));
                }
                self.become_syncing(cx, facts, donor)
            }
            (State::Syncing { before, has_donor }, Answer::Sync(synced, facts)) => {
                ensure!(
                    synced.replid == facts.info.get("master_replid"),
                    "its history has changed"
                );
                if let Some(offset) = synced.snapshot_at {
                    let position =
                        Position { replid: synced.replid, offset, ..Position::default() };
                    ensure!(!has_donor, "its replica no longer has the log");
                    return Ok(self.become_storing(cx, position, facts));
                }
                ensure!(
                    synced.replid == before.info.get("master_replid"),
                    "its history has changed"
                );
                let mut following = self.follow(cx, &facts)?;
                following.recorder.settings = synced.settings.map(|it| (before.sample.offset, it));
                following.ends_at = has_donor.then_some(facts.sample.offset);
                self.resumed_at = self.chain_end(cx);
                Ok(State::Following(following))
            }
            (State::Storing(position, facts), Answer::Store(stored)) => {
                let (id, time) = (stored.id, facts.sample.time);
                let snapshots = vec![Snapshot { offset: position.offset, time, ..stored }];
                let chain = Chain { id, position, until: time - 1, snapshots, ..Chain::default() };
                cx.draft.index.chains.push(chain);
                cx.draft.uploading.remove(&id);
                self.chain = cx.draft.acquire(id).then_some(id);
                self.follow(cx, &facts).map(State::Following)
            }
            _ => unreachable!("each order gets the answer of its name"),
        }
    }

    fn become_syncing(
        &mut self,
        cx: &mut Context,
        before: Facts,
        donor: Option<&(Address, Info)>,
    ) -> Result<State> {
        let successor = Successor {
            address: &self.master.address.to_string(),
            info: &before.info,
            donor: donor.map(|(_, info)| info),
            slots: before.slots.as_ref(),
            time: before.sample.time,
        };
        self.chain = find_chain(cx, &successor)?;
        let end = self.chain.map(|id| &cx.draft.chain(id).position);
        let from = end.map(|end| (end.replid.clone(), end.offset));
        let donor = donor.filter(|_| from.is_some()).map(|(address, _)| address.clone());
        let has_donor = donor.is_some();
        self.order(cx, Order::Sync { from, donor, is_rdb_only: false });
        Ok(State::Syncing { before, has_donor })
    }

    fn become_storing(&mut self, cx: &mut Context, position: Position, facts: Facts) -> State {
        let address = &self.master.address;
        if let Some(id) = self.chain.take() {
            let until = cx.draft.extend(id, |chain, _| {
                // The chain's last writes are restorable only if a claim follows them.
                facts.slots.iter().for_each(|slots| chain.note_slots(facts.sample.time, slots));
                show(chain.until)
            });
            cx.draft.release(id);
            cx.log(format!("{address} has dropped the log after {until}, so the archive has a gap. A larger repl-backlog-size prevents that."));
        }
        cx.log(format!("Taking a snapshot of {address} at offset {}.", position.offset));
        let id = *self.reserved.insert(cx.draft.begin_snapshot());
        self.order(cx, Order::Store(id));
        State::Storing(position, facts)
    }

    fn follow(&self, cx: &mut Context, facts: &Facts) -> Result<Box<Following>> {
        let chain = self.chain.context("it sends no snapshot")?;
        cx.log(format!("Following {}.", self.master.address));
        Following::begin(cx, self.master.clone(), chain, facts).map(Box::new)
    }
}

/// Acquires the chain that this master continues, cut back to what the master has.
fn find_chain(cx: &mut Context, master: &Successor<'_>) -> Result<Option<Id>> {
    let (address, replid) = (master.address, master.info.get("master_replid"));
    let current = |index: &Index| {
        index.chains.iter().rfind(|chain| chain.position.replid == replid).map(|chain| chain.id)
    };
    if current(&cx.draft.index).is_none() {
        let followed = cx.draft.acquired();
        match master.inherit(&mut cx.draft.index.chains, &followed) {
            Succession::Unrelated | Succession::Continues { discarded_bytes: 0 } => {}
            Succession::Premature => bail!("its predecessor is still being followed"),
            Succession::Behind { end } => {
                let end = show(end);
                cx.log(format!("{address} lacks the end of the archived stream. `restore --until {end}` has it."));
            }
            Succession::Continues { discarded_bytes: bytes } => {
                cx.log(format!("The failover to {address} discarded the last {bytes} bytes of the stream. They will not be restored without --with-discarded."));
            }
        }
    }
    let id = current(&cx.draft.index);
    ensure!(id.is_none_or(|id| cx.draft.acquire(id)), "it is being followed already");
    Ok(id)
}
