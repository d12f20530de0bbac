//! `--from`: how data from elsewhere becomes a group's.
//!
//! Either way it ends in an ordinary founding of sync mode, whose first master has the data. Until then no data node has a record,
//! so none serves a client, and none may sync with anybody but the holder of that data.
//!
//! | Module | Job |
//! |---|---|
//! | `intake`, `choice`, `files`, `staging` | Before there is a group: checking the source, and loading a file |
//! | `follower` | The driver of [`group::cutover`], which steers this machine's roles |
//! | `agent`, `access`, `source` | The thread that talks to that server |
//! | `settings`, `scripts`, `differences` | What comes along, and what does not |

mod access;
mod agent;
pub(crate) mod choice;
mod compare;
mod differences;
pub(crate) mod files;
mod follower;
mod intake;
mod scripts;
mod settings;
mod source;
pub(crate) mod staging;

use crate::board::Event;
use crate::origin::Source;
use crate::roles::Roles;
use crate::{Options, lock};
use follower::Follower;
use group::formation::Formation;
use group::wire::{Origin, Roster, Saved};
use intake::Intake;
use membership::Mandate;
use os::mpsc::Sender;
use runtime::tls::Tls;
use server::data::Masters;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

pub use settings::settings_to_copy;

/// A machine's part in all of that.
pub(crate) struct Moving {
    options: Arc<Options>,
    tls: Arc<Tls>,
    events: Sender<Event>,
    pub intake: Intake,
    pub follower: Option<Follower>,
    /// See [`Moving::guards_history`].
    has_source_data: bool,
    /// Whom the data node may sync with.
    pub masters: Arc<Mutex<Masters>>,
}

impl Moving {
    pub fn new(
        options: &Arc<Options>,
        tls: &Arc<Tls>,
        events: &Sender<Event>,
        saved: &Saved,
    ) -> Moving {
        let roster = saved.roster.as_ref();
        let masters =
            if roster.is_some_and(Roster::awaits_origin) { Masters::None } else { Masters::Any };
        Moving {
            intake: Intake::new(Arc::clone(options), Arc::clone(tls), events.clone()),
            options: Arc::clone(options),
            tls: Arc::clone(tls),
            events: events.clone(),
            follower: None,
            has_source_data: !saved.has_served,
            masters: Arc::new(Mutex::new(masters)),
        }
    }

    /// Whether the sentinel must not monitor anything yet, because no data node may be master.
    pub fn lacks_master(&self, roster: Option<&Roster>) -> bool {
        roster.is_some_and(|it| it.source().is_some() && !it.is_established)
            && !self.follower.as_ref().is_some_and(Follower::has_first_master)
    }

    /// Whether the data node's copy of the source may have writes that its next master lacks.
    pub fn guards_history(&self, saved: &Saved) -> bool {
        self.has_source_data
            && saved.roster.as_ref().is_some_and(|it| it.follows_source() || it.has_taken_over())
    }

    /// Call it only while [`Formation::saved`] is on disk. An error is why the machine must exit.
    pub fn step(
        &mut self,
        now: MonoMs,
        formation: &mut Formation,
        roles: &Roles,
    ) -> Result<(), String> {
        self.intake.step(now, formation, roles)?;
        roles.node().into_iter().for_each(|node| note_unread_source(formation, node));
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
            let own = self.options.from.as_ref().and_then(Source::server);
            let known = formation.saved().source.known.as_ref().map(|it| &it.server);
            if roster.source().is_some()
                || own.is_some_and(|own| own == server || Some(own) == known)
            {
                let access =
                    access::Access::new(own.or(known).unwrap_or(server), &self.options, &self.tls)?;
                self.follower = Some(Follower::start(
                    &self.options,
                    &self.tls,
                    access,
                    data.clone(),
                    formation.saved(),
                    &self.events,
                )?);
            }
        }
        if let Some(follower) = &mut self.follower {
            rules = follower.prepare(now, formation);
        }
        self.has_source_data &= !formation.health().is_member;
        data.role().guard_history(self.guards_history(formation.saved()));
        *lock(&self.masters) = rules.0;
        data.role().node().ha().set_mandate(rules.1);
        if let Some((follower, router)) = self.follower.as_mut().zip(roles.router.as_ref()) {
            follower.step(now, formation, router.role())?;
        }
        Ok(())
    }
}

/// Records whether the group was empty when a `--from` appeared that it will never read.
fn note_unread_source(formation: &mut Formation, node: &node::Node) {
    if !formation.has_unread_source()
        || formation.saved().source.was_empty.is_some()
        || node.storage.persistence.is_loading()
    {
        return;
    }
    let (health, others) = (formation.health(), formation.member_cards());
    let is_current = |it: &group::wire::Health| it.why_no_copy().is_none();
    let is_known = match formation.me().place {
        None => formation.saved().has_served || is_current(health),
        Some(_) => {
            formation.hears_all()
                && is_current(health)
                && others.iter().all(|it| is_current(&it.health))
        }
    };
    if is_known {
        let has_keys =
            node.recent_key_count() > 0 || others.iter().any(|it| it.health.keys > Some(0));
        formation.source_notes().was_empty = Some(!has_keys && node.keyspace.key_count() == 0);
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
