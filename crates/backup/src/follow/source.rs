//! The connections to one master: one that asks for its time, offset and slots, and others that speak as a replica.
//!
//! A Redoubt master knows followers. Any other takes one for a replica, so it must be useless as one: it acknowledges
//! offset 0, and hides from sentinels and from `min-replicas-to-write`.

use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context, Result, bail, ensure};
use group::wire::{PORT_FIELD, Request, Rotation};
use net::Stream;
use os::time::{Duration, Instant};
use replication::BackupGaps;
use resp::Value;
use topology::{Address, ClusterNode, Failure, Info, Link, Master, Member, items, text};

use super::recorder::{Clock, Sample};
use super::term;
use crate::archive::{Epochs, Id, Ranges, Slots, merged};
use crate::machine;
use crate::servers::Access;

/// The longest silence of a master that prepares or sends a snapshot.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: usize = 1024;

/// What a master says about itself.
pub struct Facts {
    pub sample: Sample,
    pub info: Info,
    /// In a cluster.
    pub slots: Option<Slots>,
    /// In a cluster, unless the master marks the slots that it gains.
    pub epochs: Option<Epochs>,
}

/// The answer to PSYNC.
pub struct Synced {
    pub replid: String,
    /// The offset of the snapshot that follows; `None` if the stream continues.
    pub snapshot_at: Option<u64>,
    /// The image of the group's settings at the handshake.
    pub settings: Option<Vec<u8>>,
}

/// What a follower tells a Redoubt master of the archive. The first report starts the time marks.
#[derive(Clone, PartialEq, Eq)]
pub struct Report {
    newest: Option<i64>,
    gaps: BackupGaps,
    /// The place in a history after which the members are to keep the log.
    archived: Option<(String, u64)>,
}

impl Report {
    pub fn of(cx: &term::Context, chain: Option<Id>) -> Report {
        let tag = cx.committed.id.get(..8).and_then(|it| u64::from_str_radix(it, 16).ok());
        let last_end = stdx::UnixMs(cx.gaps.last().map_or(0, |gap| gap.to));
        let gaps = BackupGaps { archive: tag.unwrap_or(0), count: cx.gaps.len() as u64, last_end };
        let archived = chain.filter(|_| cx.options.is_of_machine).map(|id| {
            (
                cx.draft.chain(id).position.replid.clone(),
                cx.draft.archived_offset(id, &cx.committed),
            )
        });
        Report { newest: cx.newest, gaps, archived }
    }
}

pub struct Source {
    master: Master,
    access: Access,
    control: Link,
    /// The master knows backup followers.
    is_aware: bool,
    reported: Option<Report>,
    clock: Clock,
    started: Instant,
}

impl Source {
    pub fn open(master: Master, access: Access) -> Result<Source> {
        let mut control = master.open(&access())?;
        let is_aware = master.report.info.has("redoubt_version")
            && control.client.call(&["REPLCONF", "backup-follower", "1"])?.as_str() == Some("OK");
        let (clock, started) = (Clock::default(), Instant::now());
        Ok(Source { master, access, control, is_aware, reported: None, clock, started })
    }

    fn elapsed_us(&self) -> i64 {
        self.started.elapsed().as_micros() as i64
    }

    /// The time by the master's clock.
    pub fn now(&self) -> i64 {
        self.clock.master_ms(self.elapsed_us())
    }

    /// `None` while a script keeps the master busy. Fails if it is no longer a master.
    pub fn ask(&mut self) -> Result<Option<Facts>> {
        let is_cluster = !self.master.report.cluster.is_empty();
        // The time is read before the offset, so that every earlier write is within that.
        let questions = [["INFO", "server"], ["INFO", "replication"], ["CLUSTER", "NODES"]];
        let questions = &questions[..2 + usize::from(is_cluster)];
        let mut bytes = Vec::new();
        questions.iter().for_each(|words| resp::encode_command(&mut bytes, words));
        let sent = self.elapsed_us();
        self.control.client.send_raw(&bytes).map_err(Failure::from)?;
        let replies = questions.iter().map(|_| self.control.client.receive());
        let replies = replies.collect::<Result<Vec<Value>, _>>().map_err(Failure::from)?;
        let received = self.elapsed_us();
        if replies.iter().any(|reply| reply.is_error("BUSY")) {
            return Ok(None);
        }
        let texts = replies.into_iter().map(|reply| Ok(text(&Failure::check(reply)?)));
        let texts = texts.collect::<Result<Vec<String>>>()?;
        let info = Info::parse(&texts[..2].concat());
        ensure!(info.is_master(), "it is no longer the master");
        // It would wait for the follower's acknowledgement.
        ensure!(self.is_aware || !info.has("shutdown_in_milliseconds"), "it is shutting down");
        // Redis tells its time since 6.2.
        let time_us = info.int("server_time_usec").unwrap_or_else(|| crate::time::now() * 1000);
        self.clock.observe(sent, received, time_us);
        let offset = info.number("master_repl_offset").context("its INFO has no offset")?;
        let (slots, epochs) = texts.get(2).map(|table| own_slots(table)).transpose()?.unzip();
        let epochs = epochs.filter(|_| !crate::servers::has_version(&info, [0, 5]));
        Ok(Some(Facts { sample: Sample { time: time_us / 1000, offset }, info, slots, epochs }))
    }

    /// As [`Source::ask`], where nothing can be done without an answer.
    pub fn facts(&mut self) -> Result<Facts> {
        self.ask()?.context("it is busy with a script")
    }

    /// Sends a report, unless the master has it.
    pub fn report(&mut self, info: &Info, report: Report) -> Result<()> {
        if !self.is_aware || self.reported.replace(report.clone()).as_ref() == Some(&report) {
            return Ok(());
        }
        let point = report.newest.unwrap_or(0).to_string();
        let mut words = vec!["REPLCONF".into(), "backup-point".into(), point];
        if crate::servers::has_version(info, [0, 5]) {
            words.extend(["backup-gaps".into(), report.gaps.to_string()]);
            if let Some((_, offset)) =
                report.archived.filter(|it| it.0 == info.get("master_replid"))
            {
                words.extend(["backup-offset".into(), offset.to_string()]);
            }
        }
        self.control.require(&Vec::from_iter(words.iter().map(String::as_str)))?;
        Ok(())
    }

    /// The changes of passwords that the master's machine knows.
    pub fn rotations(&self) -> Result<Vec<Rotation>> {
        let roster = machine::ask(&self.master, &(self.access)(), &Request::Status)?;
        Ok(roster.rotations.all().cloned().collect())
    }

    /// The replica to read from, if the master itself would count the follower towards `min-replicas-to-write`.
    pub fn stand_in(&self, info: &Info) -> Result<Option<Address>> {
        if self.is_aware || !info.has("min_slaves_good_slaves") {
            return Ok(None);
        }
        let replica =
            info.replicas().find(|replica| replica.is_online && replica.address.port != 0);
        let why = "it would count the follower towards min-replicas-to-write, and has no replica to follow instead";
        Ok(Some(replica.context(why)?.address))
    }

    /// The INFO of the other machines in the master's replica set. A replica that merely announces an address must not get the login.
    pub fn ask_machines(&self) -> Vec<Option<(Address, Info)>> {
        let options = (self.access)();
        let Ok(card) = machine::card(&self.master, &options, &Request::Status) else {
            return Vec::from_iter(self.master.report.info.has(PORT_FIELD).then_some(None));
        };
        let others = (card.roster.iter().flat_map(|roster| roster.active()))
            .filter(|it| it.id != card.me.id && it.shard() == card.me.shard())
            .filter(|it| it.site == card.me.site)
            .filter(|it| it.place.is_none() || it.shard().is_some());
        topology::ask_all(&Vec::from_iter(others), |it| {
            let address = Address::new(&it.host, it.data_port);
            let mut link = Link::open(&Member::seed(address.clone()), &options).ok()?;
            Some((address, Info::parse(&text(&link.require(&["INFO", "replication"]).ok()?))))
        })
    }

    /// Sends PSYNC on a new connection: from a place in a history, or for a snapshot and, unless `is_rdb_only`, the
    /// stream after it.
    pub fn psync(
        &mut self,
        info: &Info,
        from: Option<(String, u64)>,
        donor: Option<Address>,
        is_rdb_only: bool,
        cancel: &Arc<AtomicBool>,
    ) -> Result<(Stream, Synced)> {
        let mut link = match self.stand_in(info)?.or(donor) {
            Some(replica) => Link::open(&Member::seed(replica), &(self.access)())?,
            None => self.master.open(&(self.access)())?,
        };
        if self.is_aware {
            link.require(&["REPLCONF", "backup-follower", "1"])?;
        } else if self.has_sentinels()? {
            // Sentinels skip a replica whose port is invalid.
            link.require(&["REPLCONF", "listening-port", "-1"])?;
        }
        link.require(&[
            "REPLCONF",
            "capa",
            "eof",
            "capa",
            "psync2",
            "capa",
            replication::RDB_CAPA,
            "capa",
            replication::TYPES_CAPA,
            "capa",
            replication::PREFIX_FLUSH_CAPA,
        ])?;
        let mut settings = None;
        if info.has("group_settings") {
            // The snapshot then has them.
            let reply = link.optional(&["REPLCONF", "group-settings", "1"])?;
            settings =
                reply.as_bytes().filter(|it| it.starts_with(crate::settings::NAME)).map(Vec::from);
        }
        if info.has("valkey_version") {
            link.optional(&["REPLCONF", "version", info.get("valkey_version")])?;
        }
        if is_rdb_only {
            // Without it, the stream that follows is left unread.
            link.optional(&["REPLCONF", "rdb-only", "1"])?;
        }
        let (replid, next) =
            from.as_ref().map_or(("?", -1), |(replid, offset)| (replid, *offset as i64 + 1));
        link.client.send(&["PSYNC", replid, &next.to_string()])?;
        let mut stream = link.client.into_stream();
        stream.set_timeout(SYNC_TIMEOUT);
        stream.cancel_reads_on(Arc::clone(cancel));
        let line = read_line(&mut stream)?;
        let (replid, snapshot_at) = match line.split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE", replid] if from.is_some() => (replid.into(), None),
            ["+FULLRESYNC", replid, offset] => (replid.into(), Some(offset.parse()?)),
            _ => bail!("it answers PSYNC with {}", topology::printable(&line)),
        };
        Ok((stream, Synced { replid, snapshot_at, settings }))
    }

    fn has_sentinels(&mut self) -> Result<bool> {
        let subscribers = self.control.optional(&["PUBSUB", "NUMSUB", "__sentinel__:hello"])?;
        let is_monitored = !self.master.name.is_empty() && self.master.report.cluster.is_empty();
        Ok(is_monitored || items(&subscribers).get(1).and_then(Value::as_i64) > Some(0))
    }
}

/// Shows life, and after a diskless snapshot starts the stream.
pub fn acknowledge(stream: &mut Stream) -> Result<()> {
    let mut bytes = Vec::new();
    resp::encode_command(&mut bytes, &["REPLCONF", "ACK", "0"]);
    Ok(stream.write_all(&bytes).map_err(Failure::from)?)
}

/// Reads some bytes; none if the timeout passes.
pub fn receive<'a>(stream: &mut Stream, buffer: &'a mut [u8]) -> Result<&'a [u8]> {
    match stream.read(buffer) {
        Ok(0) => bail!("connection closed"),
        Ok(count) => Ok(&buffer[..count]),
        Err(error) if error.kind() == ErrorKind::TimedOut => Ok(&[]),
        Err(error) => Err(Failure::from(error).into()),
    }
}

/// The first line that is not empty, and nothing of what follows it.
fn read_line(stream: &mut Stream) -> Result<String> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") {
        match *receive(stream, &mut [0])? {
            [b'\n'] if line.is_empty() => {}
            [byte] if line.len() < LINE_BYTES_MAX => line.push(byte),
            _ => bail!("it does not answer PSYNC"),
        }
    }
    Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
}

fn own_slots(table: &str) -> Result<(Slots, Epochs)> {
    let nodes = ClusterNode::parse_all(table).context("its CLUSTER NODES is malformed")?;
    let own = nodes.iter().find(|node| node.is_myself && node.is("master"));
    let own = own.context("it is no longer the master")?;
    let ends = |node: &ClusterNode| {
        node.slots.iter().map(|run| run.clone().into_inner()).collect::<Ranges>()
    };
    let is_master = |node: &&ClusterNode| node.is("master") && node.is_member() && !node.is("fail");
    let all = nodes.iter().filter(is_master).map(|node| node.config_epoch).collect();
    let epochs = Epochs { node: own.id.clone(), own: own.config_epoch, all };
    let slots = Slots {
        owned: merged(ends(own)),
        open: merged(
            own.migrating.keys().chain(own.importing.keys()).map(|&slot| (slot, slot)).collect(),
        ),
        assigned: merged(nodes.iter().flat_map(ends).collect()),
        masters: nodes.iter().filter(is_master).count(),
    };
    Ok((slots, epochs))
}
