//! The target's side of an atomic slot migration: applies the source's commands before the slots belong to this node.
//!
//! They are run like those of a client, so they go on the log, for replicas and the append-only file; but
//! nobody asks whether the slots are here, and no key expires by this node's clock.

pub(crate) mod memory;

use crate::clients::info::ClientInfo;
use crate::exec::session::Caller;
use crate::slots::ownership::Markers;
use crate::{Next, Node, Session, Worker};
use resp::{Decoded, Decoder, Limits, Reply};
use std::sync::Arc;

/// Runs them.
pub struct ImportApplier {
    session: Session,
    decoder: Decoder,
    buffer: Vec<u8>,
    reply: Reply,
    markers: Arc<Markers>,
}

impl ImportApplier {
    /// For one move of these slots.
    pub fn new(node: &Node, worker: &Worker, slots: &cluster::SlotSet) -> ImportApplier {
        let (id, now) = (node.clients.next_id(), worker.now.mono().0);
        let (addr, laddr) = (String::new(), String::new());
        let info = ClientInfo::new(id, worker.index, addr, laddr, -1, false, now);
        let session = Session::of_caller(Caller::Import, info, &node.access);
        let (decoder, reply) = (Decoder::new(), Reply::default());
        let markers = Arc::new(Markers::new(slots.ranges()));
        ImportApplier { session, decoder, buffer: Vec::new(), reply, markers }
    }

    /// Chooses the database of what follows; fails if this node has no such one.
    pub fn select(&mut self, node: &Node, db: u64) -> Result<(), String> {
        select(node, &mut self.session, Some(db))
    }

    /// Takes bytes and runs every whole command among them.
    pub fn feed(&mut self, node: &Node, worker: &mut Worker, bytes: &[u8]) -> Result<(), String> {
        worker.now = node.base.host.now();
        node.look_for_room(worker);
        if !worker.has_room {
            return Err("this node has reached maxmemory".into());
        }
        self.buffer.extend_from_slice(bytes);
        node.slots.write_copies(&Arc::clone(&self.markers), || self.run_buffer(node, worker))?;
        self.pass_on(node, worker);
        Ok(())
    }

    fn run_buffer(&mut self, node: &Node, worker: &mut Worker) -> Result<(), String> {
        let buffer = std::mem::take(&mut self.buffer);
        let limits = Limits { bulk_max: u64::MAX, authenticated: true };
        let mut start = 0;
        loop {
            match self.decoder.decode(&buffer[start..], &limits).map_err(|e| e.to_string())? {
                Decoded::Incomplete => break,
                Decoded::Nothing { consumed } => start += consumed,
                Decoded::Request { consumed } => {
                    let args = self.decoder.args(&buffer[start..start + consumed]);
                    if args.is(0, "select") {
                        select(node, &mut self.session, args.get(1).and_then(stdx::parse_u64))?;
                    } else {
                        let (session, reply) = (&mut self.session, &mut self.reply);
                        let prepared = node.prepare_logged(session.db, &args);
                        let next = node.handle_prepared(worker, session, prepared, &args, reply);
                        let failed = self.reply.bytes().first() == Some(&b'-');
                        if failed || next != Next::Continue {
                            let reply = String::from_utf8_lossy(self.reply.bytes());
                            return Err(format!("an imported command failed: {}", reply.trim()));
                        }
                        self.reply.rewind(Reply::default().mark());
                    }
                    start += consumed;
                }
            }
        }
        self.buffer = buffer;
        self.buffer.drain(..start);
        Ok(())
    }

    /// Replicas, the file and the heap get their share.
    fn pass_on(&self, node: &Node, worker: &mut Worker) {
        worker.begin_turn();
        node.storage.write_file();
        if std::mem::take(&mut worker.log_grew) {
            node.storage.wake_streams(usize::MAX);
        }
    }
}

fn select(node: &Node, session: &mut Session, db: Option<u64>) -> Result<(), String> {
    let db = db.filter(|db| *db < node.keyspace.databases() as u64);
    session.select(db.ok_or("the source has more databases")? as usize);
    Ok(())
}
