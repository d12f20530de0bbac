//! New connections: accepted, given to a worker, refused or taken in.

use super::*;
use runtime::descriptors::Descriptors;
use std::sync::LazyLock;

pub(super) const FULL: &str = "-ERR max number of clients reached\r\n";

/// Only a machine of `redoubt node` uses it: there three roles share the process's limit.
pub(super) static DESCRIPTORS: LazyLock<Descriptors> = LazyLock::new(Descriptors::raise);

impl EventLoop {
    /// Takes connections that wait at a listener, but no more than one turn of the loop may: clients that are
    /// connected have their turn between them. Source: redis 7.4 `socket.c:connSocketAcceptHandler`.
    pub(super) fn accept(&mut self, at: usize) {
        let config = &self.worker.settings.config;
        let most = match self.listeners.get(at) {
            Some(Listener::Tls(_)) => config.max_new_tls_connections_per_cycle,
            _ => config.max_new_connections_per_cycle,
        };
        // Inheriting the socket options saves five system calls per connection.
        let keepalive = config.tcp_keepalive;
        let inherits = self.inherited.get(at) == Some(&Some(keepalive));
        let is_prepared = match self.listeners.get(at) {
            Some(Listener::Tcp(tcp) | Listener::Extra(tcp) | Listener::Tls(tcp)) if !inherits => {
                self.inherited[at] = None;
                tcp.set_client_options(keepalive).is_ok()
            }
            _ => inherits,
        };
        for _ in 0..most {
            let Some(listener) = self.listeners.get(at) else { return };
            let accepted = match listener {
                Listener::Tcp(listener) | Listener::Extra(listener) => {
                    listener.accept().map(|(stream, peer)| {
                        let local = stream.local_addr().map(addr::show).unwrap_or_default();
                        Some(NewConn::new(Stream::Tcp(stream), Some(peer), local))
                    })
                }
                Listener::Tls(listener) => listener
                    .accept()
                    .map(|(stream, peer)| secure::accepted(&self.shared.tls, stream, peer)),
                Listener::Unix(listener) => listener.accept().map(|(stream, _)| {
                    let path = self.worker.settings.config.unixsocket.to_str().into_owned();
                    Some(NewConn::new(Stream::Unix(stream), None, path))
                }),
            };
            match accepted {
                Ok(None) => {}
                Ok(Some(new)) => {
                    if let Some(tcp) = new.stream.tcp().filter(|_| !inherits) {
                        // The connection works without them too.
                        let _ = tcp.set_client_options(keepalive);
                    }
                    self.place(self.shared.handover.least_loaded(), new);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.inherited[at] = is_prepared.then_some(keepalive);
                    return;
                }
                // It was silenced: others are about to take its place.
                Err(error) if error.kind() == ErrorKind::InvalidInput => return,
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::Interrupted | ErrorKind::ConnectionAborted
                    ) => {}
                Err(error) => {
                    crate::log::write(
                        crate::log::WARNING,
                        &format!("Accepting client connection: {error}"),
                    );
                    return;
                }
            }
        }
        // No event will tell of those that still wait.
        self.accept_again.push(at);
    }

    pub(super) fn place(&mut self, worker: usize, new: NewConn) {
        if worker != self.worker.index {
            return self.shared.hand_over(worker, new);
        }
        self.shared.handover.loads[worker].fetch_add(1, Ordering::Relaxed);
        self.add_conn(new);
    }

    pub(super) fn take_new_conns(&mut self) {
        let new = {
            let queue = &self.shared.handover.queues[self.worker.index];
            std::mem::take(&mut *queue.lock().unwrap_or_else(PoisonError::into_inner))
        };
        for conn in new {
            self.add_conn(conn);
        }
    }

    pub(super) fn add_conn(&mut self, new: NewConn) {
        let node = self.node();
        let NewConn { mut stream, peer, local, routed } = new;
        if let Stream::Channel(channel) = &mut stream {
            // This loop flushes a refusal too.
            channel.register(&self.trunks.selector, self.conns.vacant_key());
        }
        let settings = node.base.shared_settings();
        let config = &settings.config;
        let is_full = node.clients.len() >= config.maxclients as usize;
        let needs_seat = node.access.is_machine()
            && routed.is_none()
            && (is_full || !DESCRIPTORS.allows_client(stream.fd()));
        let refusal = (is_full && !needs_seat)
            .then_some(FULL)
            .or_else(|| refusal(&self.shared, config, peer));
        // Behind a handshake even a refusal has to wait; where there are too many, that is too much.
        let refuse_later =
            refusal.is_some_and(|text| text.starts_with("-DENIED")) && stream.is_handshaking();
        if let Some(refusal) = refusal.filter(|_| !refuse_later) {
            // One try: the refusal fits any socket buffer.
            let _ = stream.write(refusal.as_bytes());
            node.base.stats.count_rejected();
            self.shared.handover.loads[self.worker.index].fetch_sub(1, Ordering::Relaxed);
            return;
        }
        let is_unix = peer.is_none();
        let peer_text = peer.map_or_else(|| format!("{local}:0"), addr::show);
        let local = if is_unix { format!("{local}:0") } else { local };
        let id = node.clients.next_id();
        let now = self.worker.now.mono().0;
        let mut info =
            ClientInfo::new(id, self.worker.index, peer_text, local, stream.fd(), is_unix, now);
        if let Some(routed) = &routed {
            info.via = Some(std::mem::replace(&mut info.addr, routed.addr.clone()));
            (info.is_vouched_for, info.router_id) = (routed.is_believed, routed.router_id);
            info.has_machine_router = routed.is_of_machine;
            info.router_heard_at.clone_from(&routed.heard_at);
        }
        let info = Arc::new(info);
        node.clients.add(&info);
        node.base.stats.count_accepted();
        let mut session = Session::accept(info, &node.access);
        if needs_seat {
            let (reservation, displaced) =
                node.clients.reservations.take(id, now, DESCRIPTORS.spare_per_port());
            session.reservation = Some(Box::new(reservation));
            for client in displaced.into_iter().filter_map(|id| node.clients.get(id)) {
                node.base.stats.count_rejected();
                node.clients.kill(&client);
            }
        }
        let mut conn = Conn::new(stream, session);
        conn.routed = routed;
        if refuse_later {
            node.base.stats.count_rejected();
            conn.output.append(refusal.unwrap_or_default().as_bytes());
            conn.closing = true;
        }
        let at = self.conns.insert(conn);
        if self.conns[at].account_now(&node) {
            node.memory.evict_clients(None);
        }
        self.by_client.insert(id, at);
        self.watch(at);
        if self.register(at).is_err() {
            self.close(at);
        }
    }
}

/// What a client is told that protected mode keeps out.
const DENIED_IN_CONTAINER: &str = "-DENIED Redis is running in protected mode because protected mode is enabled and no \
     password is set for the default user. In this mode connections are only accepted from the loopback \
     interface. For a container there are two remedies: 1) set a password with the environment variable \
     REDIS_PASSWORD (or --requirepass), 2) set ALLOW_EMPTY_PASSWORD=yes (or --protected-mode no) if \
     everybody who can reach the container may use it.\r\n";

/// The error for a new connection that protected mode keeps out.
/// Source: redis 7.2 `networking.c:clientAcceptHandler`.
fn refusal(
    shared: &super::Shared,
    config: &config::Config,
    peer: Option<SocketAddr>,
) -> Option<&'static str> {
    let node: &Node = &shared.node;
    let stranger = peer.is_some_and(|peer| !addr::plain_ip(peer.ip()).is_loopback());
    let without_password = || node.access.default_user().rules().needs_no_password();
    // A machine asks for a password instead.
    if config.protected_mode && stranger && without_password() && !node.access.is_machine() {
        if shared.in_container {
            return Some(DENIED_IN_CONTAINER);
        }
        return Some(
            "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set \
             for the default user. In this mode connections are only accepted from the loopback interface. If you \
             want to connect from external computers to Redis you may adopt one of the following solutions: 1) Just \
             disable protected mode sending the command 'CONFIG SET protected-mode no' from the loopback interface \
             by connecting to Redis from the same host the server is running, however MAKE SURE Redis is not publicly \
             accessible from internet if you do so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively \
             you can just disable the protected mode by editing the Redis configuration file, and setting the protected \
             mode option to 'no', and then restarting the server. 3) If you started the server manually just for \
             testing, restart it with the '--protected-mode no' option. 4) Set up an authentication password for the \
             default user. NOTE: You only need to do one of the above things in order for the server to start accepting \
             connections from the outside.\r\n",
        );
    }
    None
}
