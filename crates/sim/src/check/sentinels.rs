//! Rules for the sentinels of one group, checked on every message and log line.
//!
//! - A sentinel votes once per epoch, and an epoch has one leader.
//! - Epochs never fall within a process, and those that it has announced survive a restart.

use crate::{HostId, World};
use os::sim::Sent;
use resp::{ReplyParser, Value};
use sentinel::Hello;
use std::collections::BTreeMap;

/// The current epoch and the config epoch.
type Epochs = (u64, u64);

#[derive(Default)]
struct Process {
    id: String,
    epochs: Epochs,
    last_new_epoch: u64,
    failover_epoch: u64,
}

#[derive(Default)]
pub struct Sentinels {
    streams: BTreeMap<usize, ReplyParser>,
    processes: BTreeMap<HostId, Process>,
    leaders: BTreeMap<u64, String>,
    /// From voter and epoch to candidate.
    votes: BTreeMap<(String, u64), String>,
    announced: BTreeMap<String, Epochs>,
}

impl Sentinels {
    pub fn started(&mut self, host: HostId) {
        self.processes.remove(&host);
    }

    fn check_epochs(&mut self, host: HostId, machine: &sentinel::Sentinel) -> Result<(), String> {
        let (id, current, config) = machine.epochs();
        let process = self.processes.entry(host).or_default();
        if process.id != id {
            process.id = id.into();
            process.epochs = self.announced.get(id).copied().unwrap_or_default();
        }
        let before = std::mem::replace(&mut process.epochs, (current, config));
        if current < before.0 || config < before.1 {
            return Err(format!(
                "the epochs of sentinel{host} fell from {before:?} to ({current}, {config})"
            ));
        }
        Ok(())
    }

    fn announce(&mut self, id: &str, (current, config): Epochs) {
        let announced = self.announced.entry(id.into()).or_default();
        *announced = (announced.0.max(current), announced.1.max(config));
    }

    fn check_message(&mut self, sent: &Sent, parts: &[Value]) -> Result<(), String> {
        let id = self.processes.entry(sent.from).or_default().id.clone();
        let is = |part: &Value, word: &str| {
            part.as_str().is_some_and(|text| text.eq_ignore_ascii_case(word))
        };
        let (epoch, candidate) = match parts {
            [name, _, text] if sent.by_client && is(name, "publish") => {
                if let Some(hello) = text.as_str().and_then(Hello::parse) {
                    self.announce(&hello.runid, (hello.current_epoch, hello.master_config_epoch));
                }
                return Ok(());
            }
            // A sentinel that asks for votes has voted for itself.
            [_, name, _, _, epoch, candidate] if is(name, "is-master-down-by-addr") => {
                (epoch, candidate)
            }
            [Value::Int(_), candidate, epoch @ Value::Int(_)] => (epoch, candidate),
            _ => return Ok(()),
        };
        let (epoch, candidate) =
            epoch.as_i64().zip(candidate.as_str()).ok_or("a malformed vote")?;
        self.announce(&id, (epoch as u64, 0));
        if candidate != "*"
            && let Some(other) = self.votes.insert((id, epoch as u64), candidate.into())
            && other != candidate
        {
            return Err(format!(
                "sentinel{} voted for {other} and {candidate} in epoch {epoch}",
                sent.from
            ));
        }
        Ok(())
    }
}

impl World {
    /// The number of epochs that had a leader.
    pub fn elections(&self) -> usize {
        self.checks.sentinels.leaders.len()
    }

    /// The number of failovers that their leader completed.
    pub fn failovers(&self) -> u64 {
        self.report.get("failovers")
    }

    /// How often the master of the newest configuration was made a replica.
    pub fn wrong_demotions(&self) -> u64 {
        self.report.get("demotions of the rightful master")
    }

    pub(crate) fn check_demotion(&mut self, node: HostId) {
        let views = self.sentinels().into_iter().filter_map(|host| self.view(host));
        let newest = views.max_by_key(|view| view.config_epoch);
        if newest.is_some_and(|view| self.host_at(&view.addr.ip_text()) == Some(node)) {
            self.note(format!("the rightful master node{node} was demoted"));
            self.report.count("demotions of the rightful master", 1);
        }
    }

    fn check_epochs(&mut self, host: HostId) -> Result<(), String> {
        let checks = &mut self.checks.sentinels;
        let check = |machine: &server::sentinel::SharedMachine| {
            machine.with_machine(|machine| checks.check_epochs(host, machine))
        };
        self.sim.inspect(host, check).unwrap_or(Ok(()))
    }

    pub(super) fn check_sentinel_sent(&mut self, sent: &Sent) -> Result<(), String> {
        self.check_epochs(sent.from)?;
        let checks = &mut self.checks.sentinels;
        let invalid = |error| format!("sentinel{} sent invalid RESP: {error}", sent.from);
        checks.streams.entry(sent.stream).or_default().feed(&sent.bytes);
        while let Some(message) =
            checks.streams.entry(sent.stream).or_default().next().map_err(invalid)?
        {
            checks.check_message(sent, message.as_array().unwrap_or_default())?;
        }
        Ok(())
    }

    pub(super) fn check_sentinel_line(&mut self, host: HostId, text: &str) -> Result<(), String> {
        self.check_epochs(host)?;
        // With quorum 1, a sentinel that lost its state and has found no peer yet elects itself.
        if text.starts_with("+elected-leader")
            && self.sentinels().len() > 1
            && self.view(host).is_some_and(|view| view.peers.is_empty())
        {
            self.report.count("known limit: a sentinel that knew no peer elected itself", 1);
            return Ok(());
        }
        let checks = &mut self.checks.sentinels;
        let process = checks.processes.entry(host).or_default();
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["+new-epoch", epoch] => process.last_new_epoch = epoch.parse().map_err(|_| text)?,
            ["+try-failover", ..] => process.failover_epoch = process.last_new_epoch,
            ["+elected-leader", ..] => {
                let (epoch, id) = (process.failover_epoch, &process.id);
                if let Some(other) =
                    checks.leaders.insert(epoch, id.clone()).filter(|other| other != id)
                {
                    return Err(format!("epoch {epoch} has two leaders: {other} and {id}"));
                }
            }
            ["+selected-slave", _, _, address, ..] => {
                return self.better_candidate(host, address).map_or(Ok(()), Err);
            }
            ["+failover-end", ..] => self.report.count("failovers", 1),
            _ => {}
        }
        Ok(())
    }
}
