//! `--from`: how data from elsewhere becomes a group's.
//!
//! Either way it ends in an ordinary founding of sync mode, whose first master has the data. Until then no data node has a record,
//! so none serves a client, and none may sync with anybody but the holder of that data.
//!
//! | Module | Job |
//! |---|---|
//! | `intake`, `files` | Before there is a group: checking the source, and loading a file |
//! | `follower` | The driver of [`group::cutover`], which steers this machine's roles |
//! | `agent`, `source`, `settings` | The thread that talks to that server |

mod agent;
pub(crate) mod files;
mod follower;
mod intake;
mod settings;
mod source;

use crate::board::Event;
use crate::origin::Source;
use crate::roles::Roles;
use crate::{Options, lock};
use follower::Follower;
use group::formation::Formation;
use group::wire::{Origin, Roster};
use intake::Intake;
use membership::Mandate;
use os::mpsc::Sender;
use runtime::tls::Tls;
use server::data::Masters;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

/// A machine's part in all of that.
pub(crate) struct Moving {
    options: Arc<Options>,
    tls: Arc<Tls>,
    events: Sender<Event>,
    pub intake: Intake,
    pub follower: Option<Follower>,
    /// Whom the data node may sync with.
    pub masters: Arc<Mutex<Masters>>,
}

impl Moving {
    pub fn new(
        options: &Arc<Options>,
        tls: &Arc<Tls>,
        events: &Sender<Event>,
        roster: Option<&Roster>,
    ) -> Moving {
        let masters =
            if roster.is_some_and(Roster::awaits_origin) { Masters::None } else { Masters::Any };
        Moving {
            intake: Intake::new(Arc::clone(options), Arc::clone(tls), events.clone()),
            options: Arc::clone(options),
            tls: Arc::clone(tls),
            events: events.clone(),
            follower: None,
            masters: Arc::new(Mutex::new(masters)),
        }
    }

    /// Whether the sentinel must not monitor anything yet, because no data node may be master.
    pub fn lacks_master(&self, roster: Option<&Roster>) -> bool {
        roster.is_some_and(|it| it.source().is_some() && !it.is_established)
            && !self.follower.as_ref().is_some_and(Follower::has_first_master)
    }

    /// Call it only while [`Formation::saved`] is on disk. An error is why the machine must exit.
    pub fn step(
        &mut self,
        now: MonoMs,
        formation: &mut Formation,
        roles: &Roles,
    ) -> Result<(), String> {
        self.intake.step(now, formation, roles)?;
        let Some((roster, data)) = formation.saved().roster.as_ref().zip(roles.data.as_ref())
        else {
            return Ok(());
        };
        let mut rules = match &roster.origin {
            None => return Ok(()),
            Some(Origin::File(_)) if roster.awaits_origin() => match formation.first_master() {
                Some(first) if first.id == formation.me().id => (Masters::None, Mandate::Usual),
                _ => (Masters::Any, Mandate::Withheld),
            },
            Some(_) => (Masters::Any, Mandate::Usual),
        };
        if let (Some(Origin::Server(server)), None) = (&roster.origin, &self.follower) {
            // After the cutover the source is watched for as long as --from names it.
            if roster.source().or(self.options.from.as_ref().and_then(Source::server))
                == Some(server)
            {
                let (access, me) =
                    (source::Access::new(server, &self.options, &self.tls)?, formation.me().id);
                self.follower = Some(Follower::start(
                    &self.options,
                    &self.tls,
                    access,
                    data.clone(),
                    me,
                    &self.events,
                )?);
            }
        }
        if let Some(follower) = &mut self.follower {
            rules = follower.prepare(now, formation);
        }
        *lock(&self.masters) = rules.0;
        data.role().node().ha().set_mandate(rules.1);
        if let Some((follower, router)) = self.follower.as_mut().zip(roles.router.as_ref()) {
            follower.step(now, formation, router.role().steering());
        }
        Ok(())
    }
}

/// Why this many bytes of data do not fit on this machine, as the rest of a sentence.
fn memory_shortage(bytes: u64, options: &Options) -> Option<String> {
    let total = os::memory::container_limit().unwrap_or_else(os::memory::total);
    let mut maxmemory = options.config.maxmemory;
    maxmemory.resolve(total);
    // A full cache is always at its limit.
    let evicts = options.config.maxmemory_policy != config::Config::default().maxmemory_policy;
    let limits = [total / 10 * 9, if evicts { 0 } else { maxmemory.bytes }];
    let limit =
        limits.into_iter().filter(|limit| *limit > 0).min().filter(|limit| bytes > *limit)?;
    Some(format!(
        "needs at least {} MiB, and this machine has too little memory: {} MiB for data. Add memory, or raise --maxmemory.",
        bytes.div_ceil(1 << 20),
        limit >> 20
    ))
}
