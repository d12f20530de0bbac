//! Calls from data nodes that no majority of their voters polls.

use super::{committed, discover, is_on, report_of};
use crate::Sentinel;
use crate::core::Core;
use crate::model::Master;
use membership::{CALL_VALID_MS, Call, SPLIT_REPLY};

/// Time to reach the known nodes after a start. A caller among them may see itself under another address.
const CONNECT_MS: u64 = 500;

impl Sentinel {
    /// Takes a [`Call`]. An error is the reply.
    pub(crate) fn take_call(&mut self, text: &str) -> Result<(), &'static str> {
        let call: Call = membership::decode(text.as_bytes()).map_err(|_| "ERR Invalid call")?;
        let (c, Some(m)) = (&mut self.c, self.masters.get_mut(&call.group_name)) else {
            return Ok(());
        };
        m.deadline = c.now();
        let record = committed(c, m).filter(|record| record.is_on);
        if record.is_some_and(|record| call.outranks(&m.name, record)) {
            m.sync.survivor = Some((call.from, c.now()));
            return Err(SPLIT_REPLY);
        }
        // This address may have gone to a sentinel of an unrelated group with the same name.
        let may_belong = match record {
            Some(record) => call.group == Some(record.group),
            None => {
                call.group.is_some() && (is_on(c, m) || m.node.facts.is_sync || knows_nobody(m))
            }
        };
        let is_known = (m.nodes().filter_map(|node| report_of(c, node)))
            .any(|report| report.summary.member.node == call.node);
        if may_belong && !is_known && c.now().since(m.node.added_at) >= CONNECT_MS {
            discover(c, m, &call.from, true);
        }
        Ok(())
    }
}

/// No node has ever answered, and the configured master is down.
fn knows_nobody(m: &Master) -> bool {
    m.node.s_down.is_some() && m.replicas.is_empty() && !m.group.is_known()
}

/// The address of a caller that outranks this group.
pub(super) fn survivor(c: &Core, m: &Master) -> Option<String> {
    let (address, at) = m.sync.survivor.as_ref()?;
    (c.now().since(*at) < CALL_VALID_MS).then(|| address.clone())
}
