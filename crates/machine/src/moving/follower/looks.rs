//! What a follower makes of each look at the source.

use super::{Follower, PERIOD_MS};
use crate::moving::access::LEADS_HERE;
use crate::moving::agent::{Job, News, position_of};
use crate::moving::differences::{self, Memory};
use crate::moving::settings::Password;
use crate::moving::source::{self, Report};
use group::cutover::Route;
use group::formation::{Formation, different_sources};
use group::verdict::progress;
use group::wire::{Attempt, KnownSource, MACHINES_MIN};
use router::{Router, Steering};
use runtime::log;
use stdx::MonoMs;
use stdx::plural;

/// A machine that is further behind would lengthen the cutover's pause.
const LAG_BYTES_MAX: u64 = 32 << 20;

/// The most hosts of clients that a card lists.
const HOSTS_MAX: usize = 50;

impl Follower {
    pub(super) fn take_news(
        &mut self,
        now: MonoMs,
        formation: &mut Formation,
        router: &Router,
    ) -> Result<(), String> {
        while let Ok(news) = self.news.try_recv() {
            match news {
                News::Done(ticket, task, result) => {
                    if let Some((_, cutover)) = self.cutover.as_mut().filter(|it| it.0 == ticket) {
                        cutover.finish(task, result);
                    }
                }
                News::FencedAgain(Ok(_)) => log::warning(&format!(
                    "The former source {} has restarted without its fence, and is fenced again. Stop it for good.",
                    self.access.server
                )),
                // The status reports a source that accepts writes.
                News::FencedAgain(Err(_)) => {}
                News::Seen(report, carried, is_gone) => {
                    let mut healths = formation
                        .member_cards()
                        .into_iter()
                        .map(|it| &it.health)
                        .chain([formation.health()]);
                    let is_own = report.as_ref().is_ok_and(|report| {
                        healths.any(|it| it.run_id == report.info.get("run_id"))
                    });
                    let report = if is_own {
                        Err(format!(
                            "The source {} cannot be used: {LEADS_HERE}.",
                            self.access.server
                        ))
                    } else {
                        report
                    };
                    self.progress.misses_source = is_gone;
                    if !carried.users.is_empty() {
                        self.password = carried.password;
                    }
                    (self.report, self.look_at) = (report, Some(now + PERIOD_MS));
                    self.progress.users = carried.users.len();
                    self.progress.settings = carried.directives.into_keys().collect();
                    self.progress.warnings = carried.warnings;
                    self.confirm_name(formation)?;
                    self.keep_fenced(formation);
                    self.describe_source(formation, router.steering());
                    self.describe_differences(formation, router);
                }
            }
        }
        if let Ok(report) = &self.report
            && self.route == Route::Source
            && (formation.hears_most() || formation.machines().len() < MACHINES_MIN)
        {
            let run_id = report.info.get("run_id").to_owned();
            (self.process, self.progress.run_id) =
                (Some((report.peer, run_id.clone())), run_id.clone());
            formation.source_notes().known = Some(KnownSource {
                server: self.access.server.clone(),
                address: Some(report.peer),
                run_id,
            });
        }
        Ok(())
    }

    /// A restart may lift the fence. A process that was seen with it, and has none now, was released by an operator.
    fn keep_fenced(&mut self, formation: &Formation) {
        let attempt = formation.saved().roster.as_ref().and_then(|it| it.cutover.as_ref());
        let attempt = attempt.filter(|it| it.is_over && !it.is_takeover);
        let Some((attempt, Report { info, .. })) = attempt.zip(self.report.as_ref().ok()) else {
            return;
        };
        let run_id = info.get("run_id").to_owned();
        if !source::is_writable(info) {
            self.fenced_process = run_id;
        } else if ![&attempt.run_id, &self.fenced_process].contains(&&run_id)
            && !info.has("group_state")
        {
            _ = self.jobs.send(Job::FenceAgain(Attempt { run_id, ..attempt.clone() }.into()));
        }
    }

    fn describe_source(&mut self, formation: &Formation, steering: &Steering) {
        let (offset, progress, server) =
            (self.node().log.offset(), &mut self.progress, &self.access.server);
        progress.clients.clear();
        let Ok(Report { info, clients, .. }) = &self.report else { return };
        progress.lag = source::position_of(info).offset.saturating_sub(offset);
        let own = steering.own_links(clients);
        for client in clients {
            let counts = progress.clients.entry(client.ip().to_string()).or_default();
            *counts = (counts.0 + 1, counts.1 + u64::from(own.contains(client)));
        }
        while progress.clients.len() > HOSTS_MAX {
            progress.clients.pop_last();
        }
        let attempt = formation.saved().roster.as_ref().and_then(|it| it.cutover.as_ref());
        let can_save = !info.get("config_file").is_empty();
        progress.warnings.extend(match attempt.filter(|it| it.is_over) {
            Some(_) if source::is_writable(info) => {
                Some(format!("The former source {server} accepts writes again, and the group does not get them. Stop it."))
            }
            Some(attempt) if attempt.is_takeover => None,
            attempt => (!attempt.map_or(can_save, |it| it.is_fence_saved)).then(|| progress::unsaved_fence(server)),
        });
    }

    pub(super) fn obstacle(&self) -> Option<String> {
        let (node, info) = match &self.report {
            Err(why) | Ok(Report { obstacle: Some(why), .. }) => return Some(why.clone()),
            Ok(report) => (self.node(), &report.info),
        };
        let is_synced = node.ha.repl().is_link_up()
            && position_of(node).replid == source::position_of(info).replid;
        Some(if self.route != Route::Source {
            "It takes part in a cutover.".into()
        } else if let Some(fault) = node.ha.repl().link().fault() {
            format!("It cannot apply the source's data: {fault}.")
        } else if !is_synced {
            let databases = info.0.0.iter().filter(|(name, _)| name.starts_with("db"));
            let counts = databases
                .filter_map(|(_, line)| topology::Record::from_list(line).number::<u64>("keys"));
            let keys = counts.fold(0, u64::saturating_add);
            match node.recent_key_count() {
                own if own > keys => format!(
                    "It still has {}, and the source only {keys}. KEEP ITS DIRECTORY, which may hold the only copy. If the source has restarted, the machine needs free disk space to set that aside.",
                    plural(own, "key")
                ),
                own => format!(
                    "It is syncing, and has {own} of {}. If that stands still, see its log.",
                    plural(keys, "key")
                ),
            }
        } else if self.options.config.appendonly && node.log.synced_stream_offset().is_none() {
            "It is writing its first AOF.".into()
        } else if self.progress.lag > LAG_BYTES_MAX {
            format!("It is {} MiB behind.", self.progress.lag >> 20)
        } else {
            format!(
                "The data {}",
                crate::moving::memory_shortage(node.memory.counted_memory(), &self.options)?
            )
        })
    }

    /// `None` unless it follows the source.
    pub(super) fn memory(&self) -> Option<Memory> {
        Some(Memory::of(
            &self.report.as_ref().ok().filter(|_| self.route == Route::Source)?.info,
            self.node(),
        ))
    }

    /// Finds out whether a new name means the same source: the same process, address or history. An error is why the machine must exit.
    fn confirm_name(&mut self, formation: &Formation) -> Result<(), String> {
        let group_source = formation.saved().roster.as_ref().and_then(|it| it.source());
        let (Ok(Report { info, peer, .. }), Some(server), false) =
            (&self.report, group_source, self.is_confirmed)
        else {
            return Ok(());
        };
        let (run_id, history) = (info.get("run_id"), position_of(self.node()).replid);
        self.is_confirmed = formation.is_members_source(run_id)
            || formation
                .saved()
                .source
                .known
                .as_ref()
                .is_some_and(|it| it.run_id == run_id || it.address == Some(*peer))
            || ["master_replid", "master_replid2"]
                .into_iter()
                .any(|name| info.get(name) == history);
        if !self.is_confirmed && !self.node().storage.persistence.is_loading() {
            return Err(different_sources(server));
        }
        // The next look brings the users, which must come before any client.
        (self.report, self.look_at) = (Err("It is checking the source.".into()), Some(MonoMs(0)));
        Ok(())
    }

    fn describe_differences(&mut self, formation: &Formation, router: &Router) {
        let Some((memory, report)) = self.memory().zip(self.report.as_ref().ok()) else { return };
        let admin = &self.options.admin_user;
        let password = (self.password == Password::Needless).then(|| {
            format!("The source needs no password, but the machines' client port does. Clients must log in there as '{admin}'.")
        });
        let replicas = differences::other_replicas(
            &report.info,
            formation.machines().iter().map(|it| it.data_address()),
        );
        let scripts = crate::moving::scripts::warning(&router.unseen_scripts());
        self.progress
            .warnings
            .extend([password, replicas, scripts, memory.warning()].into_iter().flatten());
        self.progress.memory = Some(memory.describe());
    }
}
