//! Adds elements to keys that workers may use at the same time.
//!
//! Invariant: elements and their digests in the record arrive in one transaction. So no failover, repeated run or concurrent run
//! adds a job twice, even after a worker has taken it.

use anyhow::{Result, bail};
use resp::{Value, encode_command, push_array_len, push_bulk};
use structures::ValueRef;
use structures::hash::hash_bytes;
use topology::items;

use super::digest::{self, Digest, Element};
use super::pipeline::{Lane, check};
use super::plan::{Step, payload, show_key};
use super::record::{Name, Recorder, chunk, interference};
use super::staged::PIECE_BYTES;
use super::state::State;

/// Where the restored jobs go.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum End {
    /// Opposite to where the log shows pushes, and otherwise the tail
    Auto,
    /// For queues that are filled with RPUSH
    Head,
    /// For queues that are filled with LPUSH
    Tail,
}

/// Transactions on keys that share a key of the record.
pub struct Merge<'a> {
    lane: &'a mut Lane,
    recorder: &'a mut Recorder,
    name: &'a Name,
    /// The commands of the next transaction, and the step to which each of them and each digest belongs.
    commands: Vec<u8>,
    owners: Vec<&'a Step<'a>>,
    digests: Vec<(&'a Step<'a>, Digest)>,
    /// The encoded elements of a command that may still grow, and the number of their words.
    words: (Vec<u8>, usize),
}

impl<'a> Merge<'a> {
    pub fn new(lane: &'a mut Lane, recorder: &'a mut Recorder, name: &'a Name) -> Merge<'a> {
        let (commands, owners, digests, words) = Default::default();
        Merge { lane, recorder, name, commands, owners, digests, words }
    }

    /// Adds a new key in one piece, or the wanted elements in several. Returns the number of elements.
    pub fn add(
        &mut self,
        state: &State,
        step: &'a Step<'a>,
        end: End,
        is_absent: bool,
    ) -> Result<u64> {
        let (item, value) = (&step.item, step.item.entry.value());
        let pushes = state.extras.pushes.get(&(item.source.db, hash_bytes(item.entry.key())));
        let is_head = end == End::Head || (end == End::Auto && pushes > Some(&0));
        let (mut digests, mut count) = (Vec::new(), 0);
        let all =
            step.finding.as_ref().map(|it| (&it.wanted, digest::of_elements(item.id(), value).0));
        if let (ValueRef::Stream(_), None) = (value, &all) {
            self.command(step, &[b"RESTORE", &item.key, b"0", &payload(value)]);
        } else {
            digest::each(value, is_head, |at, element| {
                if let Some((wanted, all)) = &all {
                    if !wanted[at] {
                        return Ok(());
                    }
                    if self.commands.len() + self.words.0.len() >= PIECE_BYTES {
                        self.close(step, is_head, is_absent);
                        self.commit()?;
                    }
                    self.digests.push((step, all[at]));
                }
                count += 1;
                self.element(step, element);
                Ok(())
            })?;
        }
        self.close(step, is_head, is_absent);
        match &step.finding {
            None => self.recorder.describe(item, step.role, &mut digests),
            Some(it) if it.conflict.is_none() => {
                digests.push(digest::of_key(item.id(), item.entry))
            }
            Some(_) => {}
        }
        self.digests.extend(digests.into_iter().map(|it| (step, it)));
        Ok(count)
    }

    fn command(&mut self, step: &'a Step<'a>, words: &[&[u8]]) {
        encode_command(&mut self.commands, words);
        self.owners.push(step);
    }

    /// What the target has under the same name stays.
    fn element(&mut self, step: &'a Step<'a>, element: Element<'_>) {
        let (key, (words, count)) = (&step.item.key[..], &mut self.words);
        match element {
            Element::Plain(bytes) => {
                push_bulk(words, bytes);
                *count += 1;
            }
            Element::Scored(member, score) => {
                let mut text = Vec::new();
                stdx::format_f64(&mut text, score);
                push_bulk(words, &text);
                push_bulk(words, member);
                *count += 2;
            }
            Element::Field(name, value, time) => {
                self.command(step, &[b"HSETNX", key, name, value]);
                if let Some(time) = time.map(|at| at.to_string()) {
                    self.command(
                        step,
                        &[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", b"1", name],
                    );
                }
            }
            Element::Entry(entry) => {
                let texts = entry.iter().flat_map(|(name, value)| [name.to_vec(), value.to_vec()]);
                let texts = Vec::from_iter([entry.id.to_vec()].into_iter().chain(texts));
                let words = [&b"XADD"[..], key].into_iter().chain(texts.iter().map(Vec::as_slice));
                self.command(step, &Vec::from_iter(words));
            }
            Element::Groups(_) => {}
        }
    }

    /// Ends the step's commands in this transaction. Only a key that the target lacked gets the source's TTL.
    fn close(&mut self, step: &'a Step<'a>, is_head: bool, is_absent: bool) {
        let (key, (words, count)) = (&step.item.key[..], std::mem::take(&mut self.words));
        let start: &[&[u8]] = match step.item.entry.value() {
            ValueRef::Set(_) => &[b"SADD", key],
            ValueRef::Zset(_) => &[b"ZADD", key, b"NX"],
            _ => &[if is_head { b"LPUSH" } else { b"RPUSH" }, key],
        };
        if count > 0 {
            push_array_len(&mut self.commands, start.len() + count);
            start.iter().for_each(|word| push_bulk(&mut self.commands, word));
            self.commands.extend(words);
            self.owners.push(step);
        }
        if let Some(at) = step.item.entry.stamp().filter(|_| is_absent) {
            self.command(step, &[b"PEXPIREAT", key, at.to_string().as_bytes()]);
        }
    }

    /// Runs the transaction. After an error that [`Lane::transact`] has raised, nothing of it has happened.
    pub fn commit(&mut self) -> Result<()> {
        let (mut commands, owners) =
            (std::mem::take(&mut self.commands), std::mem::take(&mut self.owners));
        let digests = std::mem::take(&mut self.digests);
        if digests.is_empty() {
            return Ok(());
        }
        let all = chunk(&Vec::from_iter(digests.iter().map(|it| it.1)));
        encode_command(&mut commands, &[&b"SADD"[..], &self.name.1, &all]);
        self.recorder.watch(self.lane, self.name)?;
        let reply = self.lane.transact(&commands, owners.len() + 1)?;
        let Some((recorded, replies)) = items(&reply).split_last() else { bail!(interference()) };
        self.recorder.count(self.name, recorded);
        let failed =
            owners.iter().zip(replies).filter(|(_, reply)| matches!(reply, Value::Error(_)));
        let failed = Vec::from_iter(failed);
        let Some((step, reply)) = failed.first() else { return self.lane.pace(commands.len()) };
        // A client has given a key another type, or a stream a later ID. The record must not name what has not arrived.
        let has_arrived = |step| !failed.iter().any(|(other, _)| std::ptr::eq(**other, step));
        let rest =
            chunk(&Vec::from_iter(digests.iter().filter(|it| has_arrived(it.0)).map(|it| it.1)));
        if !rest.is_empty() {
            self.lane.call(&[b"SADD", &self.name.1, &rest])?;
        }
        self.lane.call(&[b"SREM", &self.name.1, &all])?;
        let why = check((*reply).clone()).err().map(|it| it.to_string()).unwrap_or_default();
        bail!("cannot add to {}: {why}", show_key(&step.item.key))
    }
}
