//! Replicas and backup followers that cannot load JSON documents and Bloom filters. The keyspace's
//! [`TypeGate`](keyspace::TypeGate) keeps such keys and such readers apart.
//!
//! A replica such as Redis 7 or Valkey could not load such a key, so it gets no sync while one exists. It would also
//! skip Redis 8's writes, so it gets a full sync instead of a log that has one.

use crate::base::lock;
use crate::clients::Clients;
use crate::clients::info::ClientInfo;
use commands::CommandError;
use replication::ConnId;
use resp::Args;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const LACKS: &str = "does not support JSON documents and Bloom filters";

/// What the node remembers about replicas without these types.
#[derive(Default)]
pub(crate) struct OlderReplicas {
    /// Up to this offset the log may have commands that such a replica would skip.
    closed_at: AtomicU64,
    /// The last refusal in the log. A replica tries again each second.
    logged: Mutex<String>,
}

/// Whether this REPLCONF shows a peer that can take such keys. Redis 8 has the modules, and a tool only stores the snapshot.
pub(crate) fn is_announced_by(args: &Args<'_>) -> bool {
    let has = |capa: &str| (2..args.len()).step_by(2).any(|at| args.is(at, capa));
    (args.is(1, "capa") && (has(replication::TYPES_CAPA) || has("rdb-channel-repl")))
        || (args.is(1, "rdb-only") && args.is(2, "1"))
}

impl Clients {
    /// Judges a PSYNC. False if it must become a full sync.
    pub(crate) fn admit_reader(
        &self,
        client: &ClientInfo,
        takes_types: bool,
        args: &Args<'_>,
    ) -> Result<bool, CommandError> {
        if takes_types || !args.is(0, "psync") {
            return Ok(true);
        }
        let address = self.base.ha.repl().master().announced(ConnId(client.id));
        let name = match (client.follower.load(Relaxed), address) {
            (false, Some((host, port))) => {
                format!("the replica {}", stdx::show_host_port(&host, port as u16))
            }
            (false, None) => format!("the replica at {}", client.peer()),
            (true, _) => format!(
                "the backup follower on {}",
                client.peer().rsplit_once(':').unwrap_or_default().0
            ),
        };
        if self.base.keyspace.type_gate().take_newer_write() {
            // A replica at the very end of the log may have skipped its last command.
            self.older_replicas.closed_at.store(self.base.log.offset() + 1, Relaxed);
            self.dismiss_older_readers();
        }
        if self.base.keyspace.type_gate().admit_obstacle(client.id, name.clone()) {
            client.is_older.store(true, Relaxed);
            return Ok(stdx::parse_u64(args.at(2))
                .is_none_or(|next| next > self.older_replicas.closed_at.load(Relaxed)));
        }
        let why = format!("Sync refused: {name} {LACKS}, and the data has such keys.");
        if std::mem::replace(&mut *lock(&self.older_replicas.logged), why.clone()) != why {
            self.base.host.log(3, &why);
        }
        // At any other error the replica would come back at once.
        Err(CommandError::owned(format!("NOMASTERLINK {why}")))
    }

    /// A connection has ended.
    pub(crate) fn forget_older(&self, client: &ClientInfo) {
        if client.is_older.load(Relaxed) {
            self.base.keyspace.type_gate().remove(client.id);
        }
    }

    /// Keeps the gate up to date. Call it several times a second, without stripes.
    pub fn tend_type_gate(&self) {
        self.base.keyspace.close_unused_gate(|| {
            self.older_replicas.closed_at.store(self.base.log.offset(), Relaxed)
        });
        let gate = self.base.keyspace.type_gate();
        if gate.is_open() || gate.has_newer_write() {
            self.dismiss_older_readers();
        }
    }

    /// This node's master has sent what they cannot take.
    fn dismiss_older_readers(&self) {
        for id in self.base.keyspace.type_gate().obstacles() {
            if let Some(client) = self.get(id).filter(|it| it.replica.load(Relaxed)) {
                self.kill(&client);
            }
        }
    }
}
