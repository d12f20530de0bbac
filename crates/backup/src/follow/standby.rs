//! The driver of the [`Lease`]: asks the master and the store, and runs a term when the lease allows one.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use topology::{Info, Link, text};

use super::lease::{Answer, Lease, Reading, Step, Testimony};
use super::{Now, Phase, Shared, driver, writer};
use crate::Refusal;
use crate::archive::Index;
use crate::servers::Servers;
use crate::store::refuse_if_misconfigured;

/// How often a standby looks at the master or the archive, and a follower that cannot start tries again.
const PERIOD: Duration = Duration::from_secs(1);

struct Standby {
    shared: Arc<Shared>,
    servers: Servers,
    /// A connection to a master.
    witness: Option<Link>,
}

/// Runs until the follower is stopped, or the archive is not for it.
pub fn run(shared: &Arc<Shared>, servers: Servers) -> Result<()> {
    let mut standby = Standby { shared: Arc::clone(shared), servers, witness: None };
    let (mut lease, mut answer) = (Lease::new(shared.options.clone()), Answer::Woke);
    // A follower that has just taken over gives the lease back in its term.
    while !shared.is_stopped() || matches!(answer, Answer::TookOver(_)) {
        let step = lease.handle(Now::read(), answer);
        lease.lines.drain(..).for_each(|line| shared.log(&line));
        shared.status.lock().phase = lease.phase;
        let is_term = matches!(step, Ok(Step::Write(..)));
        answer = step.and_then(|step| standby.perform(step)).or_else(|mut error| {
            if lease.phase == Phase::Starting {
                error = refuse_if_misconfigured(&shared.options.location, error);
            }
            if is_term || error.is::<Refusal>() {
                return Err(error);
            }
            shared.fail(&format!("{error:#}"));
            standby.perform(Step::Wait)
        })?;
    }
    Ok(())
}

impl Standby {
    fn perform(&mut self, step: Step) -> Result<Answer> {
        let Shared { archive, options, .. } = &*self.shared;
        Ok(match step {
            Step::FindMasters => {
                let layout = self.servers.sources().context("Cannot find the master")?;
                self.shared.status.lock().has_found_masters = true;
                if let (None, Some(master)) = (&self.witness, layout.masters.first()) {
                    self.witness = master.open(&self.servers.options()).ok();
                }
                Answer::Masters(layout, self.ask_master())
            }
            Step::AskMaster => Answer::Testimony(self.ask_master()),
            Step::Read(known) => Answer::Read(self.read(known)),
            Step::Probe(index) => Answer::Probed(archive.create_index(&index).map(drop)),
            Step::FindStranger => match archive.store.first_name()? {
                // Another follower has just begun the archive.
                Some(_) if !archive.generations(0)?.is_empty() => Answer::Woke,
                name => Answer::Stranger(name),
            },
            Step::TakeOver(index) => Answer::TookOver(self.take_over(index)),
            Step::Wait => {
                self.shared.sleep(PERIOD.min(options.interval));
                Answer::Woke
            }
            Step::Write(index, layout) => {
                self.witness = None;
                driver::run(&self.shared, &mut self.servers, *index, layout)?;
                Answer::Woke
            }
        })
    }

    fn ask_master(&mut self) -> Option<Testimony> {
        let mut link = self.witness.take()?;
        link.client.set_timeout(PERIOD);
        let info = Info::parse(&text(&link.client.call_ok(&["INFO", "replication"]).ok()?));
        self.witness = Some(info.is_master().then_some(link)?);
        let followers = info.number("backup_followers").unwrap_or(0);
        let sync_generation = info.number("sync_generation").unwrap_or(0);
        let (point, has_sites) = (info.int("backup_newest_time"), info.has("sync_sites"));
        Some(Testimony { followers, point, sync_generation, has_sites })
    }

    fn read(&self, known: Option<u64>) -> Result<Reading> {
        let Shared { archive, options, .. } = &*self.shared;
        let known = known.filter(|_| archive.store.check_attached().is_ok());
        if let Some(generation) = known
            && archive.generations(generation)?.pop() == known
        {
            return Ok(Reading::Unchanged);
        }
        let inode = archive.store.inode();
        let found = archive.find_index(known.unwrap_or(0))?;
        archive.store.attach(inode.filter(|_| found.is_some()));
        archive.store.check_attached()?;
        Ok(found.map_or(Reading::NoIndex, |index| {
            let is_dead = index.writer.host == options.host && writer::has_ended(index.writer.pid);
            Reading::Index(index.into(), is_dead)
        }))
    }

    fn take_over(&self, mut index: Box<Index>) -> Result<Option<Box<Index>>> {
        let Shared { archive, options, .. } = &*self.shared;
        if index.id.is_empty() {
            index.id = crate::random_id();
        }
        let own = &mut index.writer;
        (own.token, own.host, own.pid) =
            (crate::random_id(), options.host.clone(), os::process::id());
        if !writer::commit(archive, &mut index).context("Cannot write the archive")? {
            return Ok(None);
        }
        writer::check_conditional_writes(archive, &index)?;
        Ok(Some(index))
    }
}
