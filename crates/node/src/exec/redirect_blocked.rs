//! Redirects blocked clients whose keys have left this node with their slot.

use crate::Node;
use crate::exec::block::WaitFor;
use cluster::Query;
use keyspace::key_hash_slot;
use std::sync::atomic::Ordering;

impl Node {
    /// Ends the waits of those whose keys are served elsewhere by now.
    /// Source: redis 7.0 `cluster.c:clusterRedirectBlockedClientIfNeeded`.
    pub fn redirect_blocked(&self) {
        let Some(routes) = self.slots.cluster.routes().filter(|_| !self.blocking.is_empty()) else {
            return;
        };
        for blocked in self.blocking.all() {
            let WaitFor::Keys { command, block, .. } = &blocked.what else { continue };
            let Some(slot) = block.keys.first().map(|key| key_hash_slot(key)) else { continue };
            if !routes.down && routes.moving(slot) {
                continue;
            }
            let Some(client) = self.clients.get(blocked.client) else { continue };
            let query = Query {
                readonly: client.readonly.load(Ordering::Relaxed),
                reads_only: !command.spec.flags.contains(commands::Flags::WRITE),
                tls: self.clients.uses_tls(&client),
                ..Query::default()
            };
            // What it waits for would be written: with the cluster down that does not come.
            let down = routes.down.then_some(cluster::Redirect::DownState);
            let decision = down.map_or_else(
                || routes.decide([slot], query, cluster::Keys::default),
                cluster::Decision::Refuse,
            );
            if let cluster::Decision::Refuse(redirect) = decision {
                self.blocking
                    .end_wait_with(&blocked, &self.redirection(&routes, &client, redirect));
            }
        }
    }

    /// Where somebody has to go whose wait ends because a key has left with its slot.
    pub(crate) fn redirect_served(
        &self,
        worker: &crate::Worker,
        keys: &keyspace::Keys<'_>,
        blocked: &crate::exec::block::Blocked,
    ) -> Option<commands::CommandError> {
        let routes = worker.routes.as_deref().filter(|routes| routes.any_moving())?;
        let WaitFor::Keys { block, .. } = &blocked.what else { return None };
        let missing = block.keys.iter().filter(|key| keys.view(key).is_none()).count();
        let client =
            self.clients.get(blocked.client).filter(|_| block.on_removal && missing > 0)?;
        let found = cluster::Keys { here: block.keys.len() - missing, missing };
        // Who waits for a slot that is on its way here has said ASKING.
        let query = Query { asking: true, tls: self.clients.uses_tls(&client), ..Query::default() };
        let slots = block.keys.iter().map(|key| key_hash_slot(key));
        match routes.decide(slots, query, || found) {
            cluster::Decision::Refuse(redirect) => {
                Some(self.redirection(routes, &client, redirect))
            }
            cluster::Decision::Serve => None,
        }
    }
}
