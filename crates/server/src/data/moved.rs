//! A node that its sentinels do not contact tells the other nodes of its group where it is, and tells an outdated master that
//! it has better data.

use crate::io::worker::Shared;
use crate::log::VERBOSE;
use os::time::Duration;
use role::{Claim, Endpoint, Identity, Relation};
use std::net::IpAddr;
use std::sync::Arc;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Tries every known address, in the background.
pub fn announce(shared: Arc<Shared>) {
    // Without a thread, the next call tries again.
    let _ = runtime::spawn("announce", move || {
        let (identity, targets) =
            shared.node.ha.role().ask(|role| (role.identity().clone(), role.claim_targets()));
        let others = identity.peers.iter().filter(|peer| targets.iter().all(|it| it.0 != **peer));
        let claimed = targets.iter().map(|(peer, relation)| (peer, Some(*relation)));
        for (peer, relation) in claimed.chain(others.map(|peer| (peer, None))) {
            if let Err(error) = tell(&shared, &identity, peer, relation) {
                crate::log::write(
                    VERBOSE,
                    &format!("Cannot announce this node's address at {peer}: {error}"),
                );
            }
        }
    });
}

/// Connects to another server of the group. Returns the local IP address too.
pub fn connect(shared: &Shared, peer: &Endpoint) -> std::io::Result<(net::Client, Option<IpAddr>)> {
    let settings = shared.node.base.shared_settings();
    let config = &settings.config;
    let source = config.bind_source_addr.to_str().parse().ok();
    let mut stream =
        net::Stream::connect_from(source, os::net::resolve(&peer.host, peer.port)?, TIMEOUT)?;
    stream.set_timeout(TIMEOUT);
    if config.tls_replication {
        stream.start_tls(shared.tls.connect(&peer.host)?)?;
    }
    let local = stream.local().map(|addr| addr.ip());
    Ok((net::Client::new(stream, 1 << 16), local))
}

/// The offset that this node claims. It is 0 unless the node has data that must be kept, and could be promoted.
fn claimed_offset(node: &node::Node, config: &config::Config) -> u64 {
    let is_fit = !config.is_cache()
        && (config.replica_priority != 0 || !node.ha.is_replica())
        && !node.storage.persistence.is_loading()
        && node.keyspace.key_count() > 0;
    if is_fit { node.log.offset() } else { 0 }
}

fn tell(
    shared: &Shared,
    identity: &Identity,
    peer: &Endpoint,
    relation: Option<Relation>,
) -> std::io::Result<()> {
    let settings = shared.node.base.shared_settings();
    let config = &settings.config;
    let (mut client, _) = connect(shared, peer)?;
    if let Some(login) = config.login() {
        // A refusal shows in the next reply, without the password in it.
        crate::io::peers::offer_login(&shared.node, &mut client, &login)?;
    }
    let own = node::replica_options(config);
    let (host, port) = (own.announce_ip.unwrap_or_default(), own.listening_port.to_string());
    if let Some(group) = shared.node.ha().sync_group_name() {
        // Only a node in sync mode accepts this.
        client.call(&["REPLCONF", "moved", &group, &identity.node, &host, &port])?;
    }
    let group = identity.group.as_deref().unwrap_or_default();
    if let Some(relation) = relation {
        let claim = Claim {
            group: group.to_owned(),
            at: Endpoint { host: host.clone(), port: own.listening_port },
            promotions: identity.promotions,
            replid: shared.node.log.ids().replid.to_string(),
            offset: claimed_offset(&shared.node, config),
            relation,
        };
        let words = [&["REPLCONF".to_owned(), "ahead".to_owned()][..], &claim.words()].concat();
        if client.call_ok(&words).is_ok() {
            shared.node.ha().role_input(role::Input::ClaimAccepted);
        }
    }
    client.call_ok(&["REPLCONF", "moved", group, &identity.node, &host, &port]).map(drop)
}
