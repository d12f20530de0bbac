//! The master's stream, read before its turn: beside the data of a full synchronization, and then until the replica has
//! caught up. What is not read here piles up at the master, which ends the link at its limit; and the next full
//! synchronization would fare no better.
//!
//! As much as a master would keep for a replica waits in memory, but at most a share of `maxmemory`; the rest in
//! files: up to `replica-sync-spill-max`, and half of the free disk at most. Beyond that nothing is read.

use super::{Connection, LinkDriver, READ_TURN};
use crate::data::spill::Spill;
use crate::log::{NOTICE, WARNING};
use node::{Node, Worker};
use os::sys;
use replication::ReplicaInput;
use std::collections::VecDeque;
use std::io;
use stdx::MonoMs;

/// Bytes that are read ahead in a turn: more than are applied in one, for a master may be faster for a while.
const AHEAD_TURN: usize = 8 * READ_TURN;
/// A piece is filled up to so many bytes, or by one read more.
const PIECE: usize = 256 << 10;
/// A file gives its room back only when all of it is read. So each holds a small part of what may wait.
const FILES_MAX: u64 = 32;
/// Time between two tries of files that took nothing.
const RETRY_MS: u64 = 100;

/// Bytes that may wait.
#[derive(Clone, Copy)]
struct Limits {
    memory: u64,
    files: u64,
}

impl Limits {
    /// As the configuration and the free memory allow, while `held` bytes wait in memory.
    fn of(node: &Node, held: u64) -> Limits {
        let settings = node.base.settings();
        let files = settings.config.replica_sync_spill_max;
        let configured = match settings.config.client_output_buffer_limit.replica.hard_bytes {
            0 => u64::MAX,
            bytes => bytes,
        };
        let share = if files > 0 { settings.memory.share() } else { u64::MAX };
        Limits {
            memory: configured.min(share).min(node.memory.allowance(node::Buffer::Elastic, held)),
            files,
        }
    }
}

/// A queue of bytes; its parts stand here from the oldest to the newest.
#[derive(Default)]
pub struct Ahead {
    memory: VecDeque<Vec<u8>>,
    memory_bytes: u64,
    files: VecDeque<Spill>,
    filling: Vec<u8>,
    /// Bytes of all parts.
    waiting: u64,
    has_spilled: bool,
    /// Set once the files have refused something.
    next_try: Option<MonoMs>,
}

impl Ahead {
    /// Bytes that wait.
    fn waiting(&self) -> u64 {
        self.waiting
    }

    fn size_of_files(&self) -> u64 {
        self.files.iter().map(Spill::end).sum()
    }

    /// Adds what one read has brought; [`Ahead::make_room`] comes before the next.
    pub fn push(&mut self, bytes: &[u8]) {
        self.filling.extend_from_slice(bytes);
        self.waiting += bytes.len() as u64;
    }

    /// False if nothing is to be read now.
    fn make_room(&mut self, limits: Limits, now: MonoMs) -> bool {
        if self.filling.len() < PIECE {
            return true;
        }
        if self.files.is_empty() && self.memory_bytes < limits.memory {
            self.memory_bytes += self.filling.len() as u64;
            self.memory.push_back(self.filling.clone());
        } else if self.next_try.is_some_and(|at| now < at) {
            return false;
        } else if let Err(error) = self.spill(limits) {
            if self.next_try.replace(now + RETRY_MS).is_none() {
                let text = format!(
                    "MASTER <-> REPLICA sync: can't buffer more of the replication stream ({error}). The master buffers the rest up to its client-output-buffer-limit. If the sync restarts, free disk space in `dir` or raise replica-sync-spill-max."
                );
                crate::log::write(WARNING, &text);
            }
            return false;
        }
        self.filling.clear();
        true
    }

    fn spill(&mut self, limits: Limits) -> io::Result<()> {
        let wanted = self.size_of_files() + self.filling.len() as u64;
        if wanted > limits.files {
            return Err(io::Error::other("replica-sync-spill-max reached"));
        }
        // The RDB and the append-only file need the disk, too.
        let free = sys::free_bytes_here()?;
        if wanted > free {
            return Err(io::Error::other("half of the free disk space is used"));
        }
        let enough = limits.files.min(free) / FILES_MAX;
        match self.files.back_mut().filter(|file| file.end() < enough) {
            Some(file) => file.push(0, &self.filling)?,
            None => {
                let mut file = Spill::new("stream");
                file.push(0, &self.filling)?;
                self.files.push_back(file);
            }
        }
        if !std::mem::replace(&mut self.has_spilled, true) {
            let text = "MASTER <-> REPLICA sync: the buffered stream exceeds client-output-buffer-limit: spilling to disk";
            crate::log::write(NOTICE, text);
        }
        Ok(())
    }

    /// Takes the oldest bytes; there are none only if none wait. After an error the rest is of no use.
    pub fn pop(&mut self) -> io::Result<Vec<u8>> {
        let piece = if let Some(piece) = self.memory.pop_front() {
            self.memory_bytes -= piece.len() as u64;
            piece
        } else if let Some(file) = self.files.front_mut() {
            let (_, piece) = file.pop()?.unwrap_or_default();
            if file.is_empty() {
                self.files.pop_front();
            }
            piece
        } else {
            std::mem::take(&mut self.filling)
        };
        self.waiting -= piece.len() as u64;
        Ok(piece)
    }
}

impl Connection {
    /// Reads on behind what waits, for one turn. False if there is no room for more.
    pub(super) fn read_ahead(&mut self, buffer: &mut [u8], worker: &Worker, node: &Node) -> bool {
        let Some(mut ahead) = self.ahead.take() else { return true };
        let (mut total, mut has_room) = (0, true);
        while self.readable && total < AHEAD_TURN && has_room {
            has_room = ahead.make_room(Limits::of(node, ahead.memory_bytes), worker.now.mono());
            if has_room {
                // What has come is applied before anybody hears of an end.
                let bytes = self.read(buffer, worker).unwrap_or_default();
                self.readable = !bytes.is_empty();
                total += bytes.len();
                ahead.push(bytes);
            }
        }
        self.ahead = Some(ahead);
        has_room
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.ahead.as_ref().map_or(0, Ahead::waiting)
    }
}

impl LinkDriver {
    /// Reads what the master writes while that which came beside the data is applied.
    pub(super) fn read_ahead(&mut self, node: &Node) {
        let Some(connection) = self.connection.as_mut().filter(|c| c.ahead.is_some()) else {
            return;
        };
        connection.read_ahead(&mut self.buffer, &self.worker, node);
        let (link, waiting) = (connection.link, connection.waiting_bytes());
        let input = ReplicaInput::ReadAhead { link, waiting };
        node.ha.repl().link().handle_input(self.worker.now.mono(), input);
        if waiting == 0 {
            // If the connection has ended meanwhile, that is found again.
            (connection.ahead, connection.readable) = (None, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_out_in_order_and_within_the_limits() {
        let limits = Limits { memory: 3 * PIECE as u64, files: 80 * PIECE as u64 };
        let (mut ahead, mut model) = (Ahead::default(), VecDeque::<u8>::new());
        let (mut prng, mut refused, mut emptied) = (stdx::Prng::new(1), 0, 0);
        for step in 0..2000 {
            if prng.chance(if step / 400 % 2 == 0 { 90 } else { 40 }) {
                if !ahead.make_room(limits, MonoMs(step * RETRY_MS)) {
                    assert!(model.len() > 70 * PIECE, "what was read takes no room");
                    refused += 1;
                    continue;
                }
                let bytes = vec![step as u8; prng.below(PIECE as u64) as usize];
                ahead.push(&bytes);
                model.extend(bytes);
            } else {
                let piece = ahead.pop().unwrap();
                emptied += usize::from(piece.is_empty());
                assert_eq!(piece.is_empty(), model.is_empty());
                assert!(model.drain(..piece.len()).eq(piece));
            }
            assert_eq!(ahead.waiting(), model.len() as u64);
            assert!(ahead.memory_bytes < limits.memory + 2 * PIECE as u64);
            assert!(ahead.size_of_files() < limits.files + 100);
        }
        assert!(refused > 0 && emptied > 0 && ahead.has_spilled);
    }
}
