//! Shows the driver's results to workers, voters and the log.

use super::{SyncDisk, SyncDriver, appointment};
use crate::sync::Published;
use crate::sync::settings::overruled;
use crate::{Ha, lock};
use membership::{Reason, Record, Report, Request, Trouble};
use stdx::{MonoMs, Routine};

impl SyncDriver {
    /// True if another step should follow at once.
    pub(super) fn publish(&mut self, ha: &Ha<'_>, now: MonoMs, disk: &mut dyn SyncDisk) -> bool {
        let mut report = self.agent.report(self.is_journal_saved());
        if self.exchange.is_none() {
            report.callers = lock(&ha.sync.callers).keys().cloned().collect();
            report.strays = lock(&ha.sync.calls).strays();
            report.replicas =
                if self.agent.is_auto() { ha.repl.master.online_conns().len() } else { 0 };
        }
        let tenure = self.agent.record().zip(self.agent.proposer().tenure());
        let is_removable = |record: &Record| {
            record.has_incarnation(report.summary.member.incarnation)
                && record.members.len() > record.minimum()
                && self.agent.hears_most_voters(|_| true)
        };
        let me = report.summary.member.incarnation;
        let is_listed = report.committed.as_ref().is_some_and(|record| record.has_incarnation(me));
        let listed_at = is_listed.then_some((me, now)).or(lock(&ha.sync.published).listed_at);
        let keeps_up = lock(&ha.sync.site).as_ref().is_some_and(|site| site.keeps_up);
        let shown = Published {
            listed_at,
            report: Some(report.clone()),
            trouble: report
                .trouble
                .clone()
                .or(self.adopted.is_overruled.then(overruled))
                .or((!self.has_joined && self.agent.is_bound()).then(not_joined)),
            is_bound: self.agent.is_bound(),
            proposed_mode: self.proposed_mode(),
            is_member: self.agent.is_member(),
            appointment: tenure.map(|(record, ballot)| appointment(record, ballot)),
            leader: self.agent.leader().zip(self.agent.record()).and_then(|(leader, record)| {
                Some((leader.history.clone(), appointment(record, leader.tenure?)))
            }),
            successors: self.agent.successors(),
            limping: self.agent.limping().to_vec(),
            follows_running_master: self.agent.follows_running_master(),
            copies: self.agent.copies(),
            has_stopped: self.has_stopped && self.has_tried_to_save(),
            is_outsider: !self.has_joined || self.agent.is_displaced(),
            is_refusing: self.is_refusing,
            is_removable: (report.committed.as_ref())
                .is_some_and(|record| record.is_on && is_removable(record))
                || (self.agent.needs_release() && !self.calling.has_released),
            is_in_touch: self.agent.record().is_none()
                || keeps_up
                || ((self.agent.is_member() || !report.summary.may_lead)
                    && self.agent.hears_most_voters(|_| true)),
            group_name: self.file.group_name.clone(),
            was_master: self.file.was_master,
            settled_loss: self.file.settled_loss,
            is_auto: self.agent.is_auto(),
            is_entering: self.agent.is_entering(),
            promotion: self.agent.judge_promotion(),
            can_amend: tenure.is_some() && self.agent.has_quorum(),
            is_masterless: self.agent.is_masterless(),
            why_asynchronous: self.agent.why_asynchronous(),
        };
        let before =
            std::mem::replace(&mut *lock(&ha.sync.published), shown).report.unwrap_or_default();
        let is_news = report != before && (report.is_active || before.is_active);
        if is_news {
            log_changes(ha, &before, &report);
            self.log_lapses(ha, &before, &report);
            self.log_leaving(ha, &before, &report);
            if self.exchange.is_none() {
                ha.plane.tell_sentinels(role::SYNC_BELL);
            }
        }
        self.send_envelopes(ha, now, &report, disk) || is_news
    }

    fn log_leaving(&self, ha: &Ha<'_>, before: &Report, report: &Report) {
        let was_on = before.committed.as_ref().is_some_and(|it| it.is_on && it.is_auto);
        if was_on && report.group.is_none() && report.summary.is_master && report.summary.is_auto {
            let why = self.agent.why_asynchronous().map(|it| it.detail).unwrap_or_default();
            ha.plane.log(3, &format!("-sync-mode A failover can lose writes from now on. {why}"));
        }
    }

    fn log_lapses(&self, ha: &Ha<'_>, before: &Report, report: &Report) {
        let Some((old, new)) = before.committed.as_ref().zip(report.committed.as_ref()) else {
            return;
        };
        let removed = old.members.iter().filter(|it| !new.has_incarnation(it.incarnation));
        for member in removed.filter(|it| self.agent.has_lapsed(it)) {
            let name = member.name.escape_debug();
            let text =
                format!("Writes stop waiting for {name}, which has fallen behind another replica.");
            ha.plane.log(2, &text);
        }
    }
}

fn not_joined() -> Trouble {
    Trouble::new(
        Reason::NotMember,
        "This node has not joined a shard.",
        "Give it slots or a replica, or run CLUSTER REPLICATE on it.",
    )
}

fn describe(record: &Record) -> String {
    let members: Vec<String> =
        record.members.iter().map(|member| member.name.escape_debug().to_string()).collect();
    format!(
        "epoch {}, version {}, {} voters, members {}",
        record.ballot.epoch,
        record.version,
        record.voters.len(),
        members.join(" ")
    )
}

fn log_changes(ha: &Ha<'_>, before: &Report, report: &Report) {
    if let Some(record) = report.committed.as_ref().filter(|_| report.committed != before.committed)
    {
        ha.plane.log_routine(2, Routine::AtStart, &format!("Sync record: {}", describe(record)));
        let is_news = match &before.committed {
            Some(old) => old.loss_epoch != record.loss_epoch,
            None => report.summary.tenure.is_some(),
        };
        if is_news && record.loss_epoch > 0 {
            ha.plane.log(
                3,
                &format!(
                    "+possible-loss Epoch {} began without a copy that was known to be complete.",
                    record.loss_epoch
                ),
            );
        }
    }
    match report.request.as_ref().filter(|_| report.request != before.request) {
        Some(Request::Promise(ballot)) => ha.plane.log_routine(
            2,
            Routine::AtStart,
            &format!("Asking the voters for epoch {}", ballot.epoch),
        ),
        Some(Request::Accept(record)) => {
            ha.plane.log(1, &format!("Proposing {}", describe(record)))
        }
        None => {}
    }
    if report.summary.sealed.is_some() && before.summary.sealed.is_none() {
        ha.plane.log(
            3,
            "Most voters are gone: sealing the sync record in order to move it to new ones.",
        );
    }
    if let Some(trouble) = report.trouble.as_ref().filter(|_| report.trouble != before.trouble) {
        let routine = match trouble.reason {
            Reason::NoRecord => Routine::Always,
            Reason::CatchingUp | Reason::NotAppointed => Routine::AtStart,
            _ => Routine::Never,
        };
        ha.plane.log_routine(
            2,
            routine,
            &format!("Sync state {}: {} {}", trouble.reason, trouble.detail, trouble.remedy),
        );
    }
}
