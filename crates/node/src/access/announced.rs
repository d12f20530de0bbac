//! Chooses which of the announced addresses a client is told (`announce-view`).
//!
//! The rules are `announce-view`'s; this is where they meet a connection. What speaks as a sentinel or
//! a replica sees the ordinary addresses whatever the rules say: what nodes tell each other must be
//! the same everywhere. Redirections take their address from here, too: those of a cluster, and those of
//! CLIENT CAPA redirect (`redirect.rs`).

use crate::access::Access;
use crate::base::lock;
use crate::clients::info::ClientInfo;
use config::Asker;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;

/// Names that sentinels of every kind give their connections begin so.
const SENTINEL_NAME: &str = "sentinel-";

impl Access {
    /// The view in which a client sees the nodes; none for the ordinary addresses.
    pub fn view_of(&self, client: &ClientInfo) -> Option<String> {
        let settings = self.base.settings.load();
        let views = &settings.config.announce_view;
        if views.is_empty() || self.is_of_group(client) {
            return None;
        }
        let user = lock(&client.names).user.clone();
        let asker = Asker {
            peer: (!client.unix).then(|| ip_of(client.peer())).flatten(),
            local: (!client.unix).then(|| client.laddr.parse().ok()).flatten(),
            user: &user,
            gateways: &|| self.base.host.gateways(),
        };
        views.view_of(&asker).map(str::to_string)
    }

    /// Another node, or a sentinel that has said so and whose login has a sentinel's rights.
    fn is_of_group(&self, client: &ClientInfo) -> bool {
        let names = lock(&client.names);
        let claims = client.sentinel.load(Relaxed) || names.name.starts_with(SENTINEL_NAME);
        client.replica.load(Relaxed)
            || client.master.load(Relaxed)
            || (claims && names.login.as_ref().is_some_and(|user| self.trusts_as_sentinel(user)))
    }
}

fn ip_of(addr: &str) -> Option<IpAddr> {
    addr.parse::<SocketAddr>().ok().map(|addr| addr.ip())
}
