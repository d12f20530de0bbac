//! What others ask of a worker for its connections: see `node::Message`.

use super::*;

/// Errors that end a wait for keys and reveal nothing about them.
const CANCELLATIONS: [&[u8]; 6] =
    [b"-UNBLOCKED ", b"-NOTMASTER ", b"-MOVED ", b"-ASK ", b"-REDIRECT ", b"-CLUSTERDOWN "];

impl EventLoop {
    pub(super) fn take_messages(&mut self) {
        let messages = self.shared.node.base.mailbox(self.worker.index).take();
        if !messages.is_empty() {
            self.handle_messages(messages);
        }
    }

    pub(super) fn handle_messages(&mut self, messages: Vec<Message>) {
        // Some may be for connections that are on their way here.
        self.take_moved();
        let (mut pump, mut answered) = (false, Vec::new());
        for message in messages {
            match message {
                Message::CheckChannels { client }
                | Message::LeaveShard { client, .. }
                | Message::Unblock { client, .. }
                | Message::Feed { client, .. }
                | Message::Close { client, flush: true }
                    if self.has_lent_session(client) =>
                {
                    let conn = &mut self.conns[self.by_client[&client]];
                    conn.postponed.get_or_insert_default().messages.push(message);
                }
                Message::PushAll { clients, bytes } => {
                    for client in clients {
                        if let Some(&at) = self.by_client.get(&client) {
                            self.push(at, &bytes);
                        } else {
                            self.send_on(client, Message::Push { client, bytes: bytes.to_vec() });
                        }
                        // Each receiver gets a copy, so those that are evicted must free theirs first.
                        if self.shared.node.memory.evicted_clients() != self.evictions_seen {
                            self.close_evicted();
                        }
                    }
                }
                Message::Push { client, bytes } => {
                    if let Some(&at) = self.by_client.get(&client) {
                        self.push(at, &bytes);
                    } else {
                        self.send_on(client, Message::Push { client, bytes });
                    }
                }
                Message::Unblock { client, ticket, bytes, position, refused } => {
                    self.unblock(client, ticket, &bytes, position, refused);
                    answered.extend(self.by_client.get(&client).copied());
                }
                Message::Close { client, flush } => {
                    if let Some(&at) = self.by_client.get(&client) {
                        let conn = &mut self.conns[at];
                        conn.closing = true;
                        // A replica that is dropped gets nothing more, though TLS may hold bytes for it.
                        let is_fed = conn.feed.as_ref().is_some_and(|feed| !feed.is_idle());
                        if !flush || is_fed || conn.pending_output() == 0 {
                            self.close(at);
                        }
                    } else {
                        self.send_on(client, Message::Close { client, flush });
                    }
                }
                // Looked at at the end of each round.
                Message::OpenGate => {}
                Message::Resume => {
                    self.take_moved_trunks();
                    self.resume();
                }
                Message::ForwardHeld { leaving } => self.forward_held(leaving),
                Message::ClientsLeave => self.clients_leave(),
                Message::CutClients => self.cut_clients(),
                Message::CheckChannels { client } => {
                    if let Some(&at) = self.by_client.get(&client)
                        && !self.conns[at].session.may_listen_on()
                    {
                        let conn = &mut self.conns[at];
                        conn.closing = true;
                        if conn.pending_output() == 0 {
                            self.close(at);
                        }
                    }
                }
                Message::KeysSent { ticket, delivery } => {
                    self.node().end_migration(&mut self.worker, ticket, delivery);
                }
                Message::LeaveShard { client, channel } => {
                    if let Some(&at) = self.by_client.get(&client) {
                        if let Some(bytes) =
                            node::leave_shard(&mut self.conns[at].session, &channel)
                        {
                            self.push(at, &bytes);
                        }
                    } else {
                        self.send_on(client, Message::LeaveShard { client, channel });
                    }
                }
                Message::Feed { client, task } => match self.by_client.get(&client) {
                    Some(&at) => {
                        self.begin_feed(at, task);
                        pump = true;
                    }
                    None => self.send_on(client, Message::Feed { client, task }),
                },
                Message::PumpReplicas => pump = true,
            }
        }
        // Only now: UNSUBSCRIBE and RESET look for older messages in the mailbox.
        answered.into_iter().for_each(|at| self.go_on(at));
        if let Some(listeners) = self.take_listeners()
            && let Err(error) = self.set_listeners(listeners)
        {
            crate::log::write(
                crate::log::WARNING,
                &format!("Could not listen on the new addresses: {error}"),
            );
        }
        if pump {
            self.pump_all();
        }
    }

    /// All listening sockets, if some of them are new.
    pub(super) fn take_listeners(&mut self) -> Option<Vec<Listener>> {
        if self.worker.index != 0 {
            return None;
        }
        let new = {
            let mut new = self.shared.new_listeners.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *new)
        };
        if new.is_empty() {
            return None;
        }
        let mut all = std::mem::take(&mut self.listeners);
        for (kind, listeners) in new {
            // The socket is closed, which ends its registration.
            all.retain(|listener| listener.kind() != kind);
            all.extend(listeners);
        }
        Some(all)
    }

    fn begin_feed(&mut self, at: usize, task: ReplicaTask) {
        let conn = &mut self.conns[at];
        if self.shared.node.base.settings().config.repl_disable_tcp_nodelay
            && let Some(tcp) = conn.stream.tcp()
        {
            // Without it the connection works as well.
            let _ = tcp.set_nodelay(false);
        }
        match task {
            ReplicaTask::Transfer(transfer) => {
                if !replica::start_transfer(conn, &self.shared.queues, transfer) {
                    self.close(at);
                }
            }
            ReplicaTask::Stream(cursor) => {
                // Only a machine keeps the unarchived log through a crash.
                let is_backup = conn.session.info.follower.load(Ordering::Relaxed)
                    && self.shared.node.log.expects_backup();
                conn.feed
                    .get_or_insert_with(|| Box::new(ReplicaFeed::new()))
                    .start_stream(cursor, is_backup);
            }
        }
        if self.conns.contains(at) {
            self.feeds.insert(at);
            self.watch(at);
        }
        self.publish_streaming();
    }

    fn push(&mut self, at: usize, bytes: &[u8]) {
        self.watch(at);
        // Read before `killed`: a master that discards writes kills its listeners, and then ends the term.
        let needs = self.shared.node.push_dependency(&self.worker);
        let conn = &mut self.conns[at];
        // CLIENT REPLY silences replies: a MONITOR line is one, a message is not.
        let silent = conn.session.is_monitor && conn.session.reply_mode == node::ReplyMode::Off;
        if conn.closing || silent || conn.session.info.killed.load(Ordering::Relaxed) {
            return;
        }
        if matches!(conn.session.state(), State::Lent) {
            let postponed = conn.postponed.get_or_insert_default();
            postponed
                .messages
                .push(Message::Push { client: conn.session.id(), bytes: bytes.to_vec() });
            postponed.bytes += bytes.len();
            let waiting = postponed.bytes;
            if conn.over_hard_limit(&self.worker.settings.config, waiting) {
                self.shared.node.clients.note_over_output_limit(&conn.session.info);
                self.close(at);
            }
            return;
        }
        if !self.hold_push(at, needs, bytes) {
            self.queue(at, bytes);
        }
        if let Some(conn) = self.conns.get_mut(at) {
            conn.hold_to_limit(&self.shared.node);
        }
    }

    fn unblock(
        &mut self,
        client: u64,
        ticket: u64,
        bytes: &[u8],
        position: Position,
        refused: bool,
    ) {
        let Some(&at) = self.by_client.get(&client) else { return };
        let conn = &mut self.conns[at];
        let waiting = match conn.session.state() {
            State::Blocked(waiting) if waiting.ticket == ticket => waiting,
            _ => return,
        };
        let sent = if waiting.is_silenced { &[] } else { bytes };
        // XREAD writes nothing, and shows what was written just now.
        let shows_data = self.worker.gates_reads && matches!(waiting.on, BlockedOn::Keys(_));
        let was_cancelled = refused || CANCELLATIONS.iter().any(|code| bytes.starts_with(code));
        let awaits_members = match waiting.on {
            BlockedOn::Keys(_) => !was_cancelled,
            BlockedOn::Migration => true,
            _ => false,
        };
        self.shared.node.end_waiting(&mut self.worker, &mut conn.session, bytes, refused);
        let mut needs = Dependency::default();
        let copies = self.shared.node.copies_after_blocking(&mut conn.session);
        if awaits_members {
            needs.copies = copies;
        }
        if position > Position::START {
            conn.session.last_write = position;
            needs.write = position.file_position();
        } else if shows_data {
            needs.read = self.shared.node.log.file_position();
        }
        if !self.shared.node.ha().may_send(&mut needs) {
            if !conn.output.is_gated() {
                self.gated.push(at);
            }
            conn.output.gate_replies(needs, self.shared.node.may_run_ahead(&self.worker, &needs));
        }
        bump(&self.worker.stats.net_output, sent.len() as u64);
        bump(&conn.session.info.net_out, sent.len() as u64);
        if conn.send(sent) == Flush::Broken {
            return self.close(at);
        }
        if conn.leaving && conn.input.is_empty() {
            conn.closing = true;
            if conn.pending_output() == 0 {
                self.close(at);
            }
        }
    }

    /// True if the connection's session is with a runner.
    fn has_lent_session(&self, client: u64) -> bool {
        self.parking.has_jobs()
            && self
                .by_client
                .get(&client)
                .is_some_and(|&at| matches!(self.conns[at].session.state(), State::Lent))
    }

    /// Runs what CLIENT PAUSE held back.
    pub(super) fn resume(&mut self) {
        let held: Vec<usize> = self
            .conns
            .iter()
            .filter(|(_, conn)| conn.session.is_held())
            .map(|(at, _)| at)
            .collect();
        let now = self.worker.now.mono();
        // One that runs may end before they are judged.
        if self.shared.node.ha.role().ask(|role| role.is_switching() || role.forwards_held(now)) {
            held.iter().for_each(|at| self.conns[*at].session.is_forwarded = true);
            self.is_carrying = true;
        }
        for at in held {
            self.retry(at);
        }
    }

    pub(super) fn retry(&mut self, at: usize) {
        let node = self.node();
        let Some(conn) = self.conns.get_mut(at) else { return };
        let Some((_, args)) = conn.session.take_held() else { return };
        let mut reply = Reply::new(conn.session.protocol);
        self.worker.begin_turn();
        match node.handle(&mut self.worker, &mut conn.session, &args.as_args(), &mut reply) {
            Next::Continue | Next::Blocked => {}
            next @ Next::Hold(_) => return conn.session.defer(next, args),
            Next::Long | Next::Park(_) => {
                // A parked request waits in the input buffer.
                let mut input = Vec::new();
                resp::encode_command(&mut input, &args.as_args().iter().collect::<Vec<_>>());
                input.extend_from_slice(&conn.input[conn.input_start..]);
                (conn.input, conn.input_start) = (input, 0);
                conn.decoder.start_over();
            }
            Next::Close => conn.closing = true,
        }
        if !reply.is_empty() || self.worker.has_written() {
            self.hold_if_gated(at);
        }
        let Some(conn) = self.conns.get_mut(at) else { return };
        if conn.send(reply.bytes()) == Flush::Broken || (conn.closing && conn.pending_output() == 0)
        {
            return self.close(at);
        }
        self.go_on(at);
    }
}
