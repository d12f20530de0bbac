//! SENTINEL HISTORY, and the report behind a sentinel's metrics.

use resp::Reply;

use super::show::write_map;
use super::{NO_SUCH_MASTER, wrong_number};
use crate::machine::Sentinel;
use crate::model::Master;
use crate::status::GroupReport;

impl Sentinel {
    /// `HISTORY name [after-id]`: oldest first.
    pub(super) fn show_history(&self, args: &[String], reply: &mut Reply) {
        if args.len() > 2 {
            let _ = wrong_number(reply, "sentinel|history");
            return;
        }
        let Some(m) = self.masters.get(&args[0]) else { return reply.error(NO_SUCH_MASTER) };
        let Ok(after) = args.get(1).map_or(Ok(0), |id| id.parse::<u64>()) else {
            return reply.error("ERR value is not an integer or out of range");
        };
        let events = self.c.history.groups.get(&m.id).into_iter().flat_map(|group| &group.events);
        let events: Vec<_> = events.filter(|event| event.id > after).collect();
        reply.array(events.len());
        for event in events {
            let head = [
                ("id", event.id.to_string()),
                ("time", event.at.unix.0.to_string()),
                ("age", self.c.now().since(event.at.mono).to_string()),
            ];
            reply.map(head.len() + event.fields.len() + usize::from(!event.replicas.is_empty()));
            for (name, value) in head.iter().chain(&event.fields) {
                reply.text(name);
                reply.text(value);
            }
            if !event.replicas.is_empty() {
                reply.text("replicas");
                reply.array(event.replicas.len());
                event.replicas.iter().for_each(|replica| write_map(reply, replica));
            }
        }
    }

    /// Reports on each group, without advancing the machine.
    pub fn reports(&self) -> Vec<GroupReport> {
        let report = |m: &Master| GroupReport {
            status: self.master_status(m),
            address: self.c.told(&m.node.addr, &m.node.views, self.c.seen()),
            quorum: self.ckquorum(&m.name),
            failovers: self
                .c
                .history
                .groups
                .get(&m.id)
                .map(|group| group.stats.clone())
                .unwrap_or_default(),
            sync: crate::sync::status(&self.c, m),
        };
        self.masters.values().map(report).collect()
    }
}
