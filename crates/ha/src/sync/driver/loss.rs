//! Whether this node's data predates a loss that its group has accepted or announced, and so may have writes that the master lacks.

use super::SyncDriver;
use crate::sync::file::Loss;
use crate::{Ha, lock};
use membership::Record;
use replication::LinkState;

fn loss_of(record: &Record) -> Option<Loss> {
    (record.loss_epoch > 0).then_some([record.ballot.generation, record.loss_epoch])
}

impl SyncDriver {
    /// Notes that the data is the group's again: this node is a member, or follows a master that was appointed after the loss.
    pub(super) fn settle_loss(&mut self, ha: &Ha<'_>) {
        let Some(record) = self.agent.proposer().committed() else { return };
        let Some(loss) = loss_of(record) else { return };
        let link = ha.repl.link.lock();
        let master = link.introduction().and_then(|master| master.appointment);
        let follows = link.link_state() == LinkState::Connected
            && (!record.is_on || master.is_some_and(|master| master.ballot[..2] >= loss[..]));
        if follows || record.has_incarnation(link.incarnation()) {
            self.file.settled_loss = Some(loss);
        }
    }
}

impl Ha<'_> {
    /// The generation and epoch of such a loss. A full sync may begin before the voters have told of it, so the handshake counts too.
    pub fn unsettled_loss(&self) -> Option<Loss> {
        let master = self.repl.link.lock().introduction().and_then(|master| master.appointment);
        let told = master.filter(|it| it.loss_epoch > 0).map(|it| [it.ballot[0], it.loss_epoch]);
        let shown = lock(&self.sync.published);
        let known = shown.report.as_ref().and_then(|report| loss_of(report.committed.as_ref()?));
        told.max(known).filter(|loss| Some(*loss) > shown.settled_loss)
    }
}
