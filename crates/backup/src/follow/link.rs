//! Follows one master for as long as it stays one.
//!
//! A shard has no name of its own. A master continues the chain that has its replication ID, or that of an earlier master.
//! A master that has restarted may lack that part of the log, which is then read from one of its replicas. If no backlog reaches back
//! that far, a new chain begins with a snapshot, and the archive has a gap.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use net::Stream;
use topology::Master;

use super::Term;
use super::findings::Findings;
use super::lineage::{self, loss_epoch};
use super::recorder::Recorder;
use super::snapshot::{self, Reserved};
use super::source::{Facts, Source, Synced, acknowledge, receive};
use super::stream::Splitter;
use super::succession::{Succession, Successor};
use crate::archive::{Chain, Id, Index, Position, Snapshot};
use crate::time::show;

const SAMPLE_PERIOD: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_millis(100);
/// Redis starts the stream at an acknowledgement, and ignores those that come before its snapshot's process has ended. So
/// they are repeated this often until the stream has begun, for at most [`START`].
const START_PERIOD: Duration = Duration::from_millis(10);
const START: Duration = Duration::from_secs(5);
/// How long the stream is still read after the master has stopped answering, or the follower was told to stop.
const DRAIN: Duration = Duration::from_secs(2);
/// How long the stream is left unread for the writer to empty a full buffer.
const BACKPRESSURE: Duration = Duration::from_secs(2);
const SNAPSHOT_RETRY: Duration = Duration::from_secs(60);
/// A snapshot is also due when the log since the last one has this size, and twice that snapshot's. That bounds a replay.
const LOG_BYTES_MIN: u64 = 1 << 30;

/// A chain that no other link may extend while this lives.
struct Acquired<'a> {
    term: &'a Term,
    id: Id,
}

impl Drop for Acquired<'_> {
    fn drop(&mut self) {
        self.term.draft.lock().release(self.id);
    }
}

impl Acquired<'_> {
    fn with<T>(&self, change: impl FnOnce(&mut Chain, &mut Vec<u8>) -> T) -> T {
        self.term.draft.lock().extend(self.id, change)
    }
}

struct Link<'a> {
    term: &'a Term,
    source: Source,
    stream: Stream,
    chain: Acquired<'a>,
    splitter: Splitter,
    recorder: Recorder,
    findings: Findings,
    /// The stream is a replica's, and the master has what follows this offset.
    ends_at: Option<u64>,
}

/// Runs until the link fails or `cancel` is set. Sets `has_extended` if the link has extended a chain that it resumed.
pub fn follow(
    term: &Term,
    master: &Master,
    cancel: &Arc<AtomicBool>,
    has_extended: &mut bool,
) -> Result<()> {
    let mut source = Source::open(master, &term.servers.options())?;
    source.report(term.newest())?;
    let Facts { info: before, slots, sample } = source.facts()?;
    term.protect_hashes(&before);
    let findings = Findings::new(term, &before);
    let ends =
        Vec::from_iter(term.draft.lock().index.chains.iter().map(|chain| chain.position.clone()));
    let donor =
        source.choose_donor(&before, |info| ends.iter().any(|end| lineage::continues(info, end)));
    let address = &master.address.to_string();
    let successor = Successor {
        address,
        info: &before,
        donor: donor.as_ref(),
        slots: slots.as_ref(),
        time: sample.time,
    };
    let resumed = find_chain(term, &successor)?;
    let from = resumed.as_ref().map(|chain| chain.with(|chain, _| chain.position.clone()));
    let from = from.as_ref().map(|position| (&*position.replid, position.offset));
    let (mut stream, synced) = source.psync(&before, from, false, cancel)?;
    let facts = source.facts()?;
    let (Synced::Continue { replid } | Synced::Full { replid, .. }) = &synced;
    ensure!(replid == facts.info.get("master_replid"), "its history has changed");
    let is_resumed = matches!(synced, Synced::Continue { .. });
    let (chain, rest) = match (synced, resumed) {
        (Synced::Continue { replid }, Some(chain)) => {
            ensure!(replid == before.get("master_replid"), "its history has changed");
            (chain, Vec::new())
        }
        (Synced::Continue { .. }, None) => bail!("it sends no snapshot"),
        (Synced::Full { replid, offset }, resumed) => {
            if let Some(chain) = resumed {
                let until = chain.with(|chain, _| {
                    // The chain's last writes are restorable only if a claim follows them.
                    facts.slots.iter().for_each(|slots| chain.note_slots(facts.sample.time, slots));
                    show(chain.until)
                });
                term.log(&format!("{} has dropped the log after {until}, so the archive has a gap. A larger repl-backlog-size prevents that.", master.address));
            }
            term.log(&format!("Taking a snapshot of {}.", master.address));
            let position = Position { replid, offset, ..Position::default() };
            begin_chain(term, &mut stream, position, &facts, cancel)?
        }
    };
    chain.with(|chain, _| chain.position.node = master.address.to_string());
    term.log(&format!("Following {}.", master.address));
    stream.set_timeout(START_PERIOD);
    let (splitter, recorder) = Default::default();
    let ends_at = donor.map(|_| facts.sample.offset);
    let mut link = Link { term, source, stream, chain, splitter, recorder, findings, ends_at };
    link.note(&facts)?;
    link.feed(&rest)?;
    std::thread::scope(|scope| {
        let start = link.chain_end();
        let result = link.run(scope, cancel);
        *has_extended = is_resumed && link.chain_end() > start;
        // This ends a snapshot that is under way.
        if cancel.swap(true, Relaxed) { Ok(()) } else { result }
    })
}

/// The chain that this master continues, cut back to what the master has.
fn find_chain<'a>(term: &'a Term, master: &Successor<'_>) -> Result<Option<Acquired<'a>>> {
    let (address, replid) = (master.address, master.info.get("master_replid"));
    let mut draft = term.draft.lock();
    let current = |index: &Index| {
        index.chains.iter().rfind(|chain| chain.position.replid == replid).map(|chain| chain.id)
    };
    if current(&draft.index).is_none() {
        let followed = draft.acquired();
        match master.inherit(&mut draft.index.chains, &followed) {
            Succession::Unrelated | Succession::Continues { discarded_bytes: 0 } => {}
            Succession::Premature => bail!("its predecessor is still being followed"),
            Succession::Behind { end } => {
                let end = show(end);
                term.log(&format!("{address} lacks the end of the archived stream. `restore --until {end}` has it."));
            }
            Succession::Continues { discarded_bytes: bytes } => {
                term.log(&format!("The failover to {address} discarded the last {bytes} bytes of the stream. They will not be restored without --with-discarded."));
            }
        }
    }
    let Some(id) = current(&draft.index) else { return Ok(None) };
    ensure!(draft.acquire(id), "it is being followed already");
    Ok(Some(Acquired { term, id }))
}

/// `facts` are from just after the snapshot began.
fn begin_chain<'a>(
    term: &'a Term,
    stream: &mut Stream,
    position: Position,
    facts: &Facts,
    cancel: &AtomicBool,
) -> Result<(Acquired<'a>, Vec<u8>)> {
    let reserved = Reserved::new(term);
    let (stored, rest) = reserved.store(stream, cancel)?;
    let (id, time) = (reserved.id, facts.sample.time);
    let snapshot = Snapshot { offset: position.offset, time, ..stored };
    let mut chain =
        Chain { id, position, until: time - 1, snapshots: vec![snapshot], ..Chain::default() };
    facts.slots.iter().for_each(|slots| chain.note_slots(time, slots));
    let mut draft = term.draft.lock();
    draft.index.chains.push(chain);
    draft.acquire(id);
    Ok((Acquired { term, id }, rest))
}

impl<'a> Link<'a> {
    fn run<'scope>(
        &mut self,
        scope: &'scope std::thread::Scope<'scope, '_>,
        cancel: &'scope Arc<AtomicBool>,
    ) -> Result<()>
    where
        'a: 'scope,
    {
        let mut buffer = vec![0; 256 << 10];
        let (mut sample_at, mut snapshot_at, mut reported) =
            (Instant::now(), Instant::now(), Some(-1));
        let mut snapshot: Option<std::thread::ScopedJoinHandle<'_, Result<()>>> = None;
        let mut starting_since = Some(Instant::now());
        while !cancel.load(Relaxed)
            && self
                .ends_at
                .is_none_or(|end| self.chain.with(|chain, _| chain.position.offset < end))
        {
            if Instant::now() >= sample_at {
                self.sample(&mut reported).inspect_err(|_| self.drain(&mut buffer, u64::MAX))?;
                sample_at = Instant::now() + SAMPLE_PERIOD;
                if let Some(done) = snapshot.take_if(|thread| thread.is_finished())
                    && let Ok(Err(error)) = done.join()
                {
                    self.term.fail(&format!(
                        "A snapshot of {} failed: {error:#}",
                        self.source.master.address
                    ));
                    snapshot_at = Instant::now() + SNAPSHOT_RETRY.min(self.term.snapshot_every());
                }
                if snapshot.is_none() && Instant::now() >= snapshot_at && self.is_snapshot_due() {
                    let (term, master, id) = (self.term, self.source.master.clone(), self.chain.id);
                    snapshot =
                        Some(scope.spawn(move || snapshot::refresh(term, &master, id, cancel)));
                }
            }
            self.wait_for_room()?;
            let bytes = match receive(&mut self.stream, &mut buffer) {
                Err(_) if cancel.load(Relaxed) => break,
                result => result?,
            };
            if starting_since
                .take_if(|since| !bytes.is_empty() || since.elapsed() > START)
                .is_some()
            {
                self.stream.set_timeout(READ_TIMEOUT);
            } else if starting_since.is_some() {
                acknowledge(&mut self.stream)?;
            }
            self.feed(bytes)?;
        }
        if self.term.has_ended() {
            // The archive then reaches the moment of the stop, and not just the last periodic sample.
            let facts = self.source.facts()?;
            self.note(&facts)?;
            self.drain(&mut buffer, facts.sample.offset);
        }
        Ok(())
    }

    /// The chain's offset, and its time, which also advances while the master is idle.
    fn chain_end(&self) -> (u64, i64) {
        self.chain.with(|chain, _| (chain.position.offset, chain.until))
    }

    /// In the end, closing the link rather than not reading it spares the master's memory.
    fn wait_for_room(&self) -> Result<()> {
        let began = Instant::now();
        while !self.term.has_room() {
            ensure!(
                began.elapsed() < BACKPRESSURE,
                "the buffer is full, because the archive cannot be written fast enough"
            );
            std::thread::sleep(START_PERIOD);
        }
        Ok(())
    }

    fn sample(&mut self, reported: &mut Option<i64>) -> Result<()> {
        acknowledge(&mut self.stream)?;
        let Some(facts) = self.source.ask()? else { return Ok(()) };
        self.note(&facts)?;
        self.findings.note(self.term, &self.source.master, &facts.info);
        let newest = self.term.newest();
        if std::mem::replace(reported, newest) != newest {
            self.source.report(newest)?;
        }
        Ok(())
    }

    fn note(&mut self, facts: &Facts) -> Result<()> {
        self.chain.with(|chain, _| {
            ensure!(
                facts.info.get("master_replid") == chain.position.replid,
                "its history has changed"
            );
            facts.slots.iter().for_each(|slots| chain.note_slots(facts.sample.time, slots));
            chain.position.loss_epoch = loss_epoch(&facts.info);
            self.recorder.sample(chain, facts.sample);
            Ok(())
        })
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<()> {
        let (arrival, mut unsupported) = (self.source.now(), None);
        self.chain.with(|chain, segment| {
            self.splitter.feed(bytes, |unit| {
                self.recorder.record(chain, segment, unit, arrival);
                unsupported = unsupported.take().or_else(|| unit.unsupported.clone());
            })
        })?;
        if let Some(name) = unsupported {
            self.term.fail(&format!("{} replicates {name}, which Redoubt does not support. No restore can pass that write.", self.source.master.address));
        }
        Ok(())
    }

    /// Takes what the master has already sent, until the chain reaches the offset `end`.
    fn drain(&mut self, buffer: &mut [u8], end: u64) {
        let deadline = Instant::now() + DRAIN;
        while Instant::now() < deadline
            && self.chain_end().0 < end
            && let Ok(bytes @ [_, ..]) = receive(&mut self.stream, buffer)
            && self.feed(bytes).is_ok()
        {}
    }

    fn is_snapshot_due(&self) -> bool {
        let period = self.term.snapshot_every().as_millis() as i64;
        let broken = self.term.draft.lock().broken.clone();
        self.chain.with(|chain, _| {
            chain.snapshots.last().is_some_and(|last| {
                chain.until - chain.time_of(last) >= period
                    || broken.contains(&last.id)
                    || chain.log_bytes >= LOG_BYTES_MIN.max(2 * last.rdb_bytes)
            })
        })
    }
}
