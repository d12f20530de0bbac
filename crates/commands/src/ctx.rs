//! What a command function gets and what it returns.

use crate::CommandError;
use crate::family::sort::LongSort;
use keyspace::Keys;
use resp::{OwnedArgs, Reply};
use stdx::{Prng, UnixMs};
use structures::Limits;

/// Everything that a command works with.
pub struct Ctx<'a, 'k> {
    /// The keys, through the stripes held for this command. `keys.db` is the connection's database.
    pub keys: &'a mut Keys<'k>,
    /// Where the reply goes. On an error the caller drops what was written.
    pub reply: &'a mut Reply,
    /// For commands with a random choice.
    pub rng: &'a mut Prng,
    /// Settings and circumstances.
    pub env: &'a Env,
}

impl Ctx<'_, '_> {
    /// Call it before a JSON document or a Bloom filter becomes a key; see [`keyspace::TypeGate`].
    pub(crate) fn admit_module_key(&self) -> Result<(), CommandError> {
        if self.env.from_master && !self.env.is_import {
            return Ok(());
        }
        self.keys.space().type_gate().admit_key().map_err(|peer| {
            CommandError::owned(format!(
                "ERR The first JSON document or Bloom filter cannot be stored, because {peer} does not support these types. Replace or remove it."
            ))
        })
    }

    /// Call it before a write that the log cannot express in commands of Redis 7.0; see [`keyspace::TypeGate`].
    pub(crate) fn admit_newer_write(&self) -> Result<(), CommandError> {
        let gate = self.keys.space().type_gate();
        if self.env.from_master && !self.env.is_import {
            gate.note_newer_write();
            return Ok(());
        }
        gate.admit_newer_write().map_err(|peer| {
            CommandError::owned(format!(
                "ERR This write needs Redis 8, and {peer} would skip it. Replace or remove that server."
            ))
        })
    }
}

/// Settings and circumstances of a command, the same for its whole run.
#[derive(Clone, Debug)]
pub struct Env {
    /// The time of the command.
    pub now: UnixMs,
    /// Encoding thresholds.
    pub limits: Limits,
    /// `proto-max-bulk-len`, bytes.
    pub bulk_max: u64,
    /// False inside MULTI and scripts and for commands from the master: a blocking command
    /// answers as if its time-out had passed.
    pub may_block: bool,
    /// True for commands that a script calls: what has no order gets one.
    pub in_script: bool,
    /// True for commands from the master and the log file: they are not judged again.
    pub from_master: bool,
    /// True for the commands of a slot migration. They count as a master's, but this shard's copies have yet to take them.
    pub is_import: bool,
    /// What a scan does with another process's cursor.
    pub foreign_cursor: crate::ForeignCursor,
    /// If present, walks and counts include only these pinned databases, unless a pattern spells out the prefix of one.
    pub shown_pinned: Option<Vec<u16>>,
    /// On a master in sync mode, a number that grows with each election; otherwise 0.
    pub tenure: u64,
    /// A successor is to know when a stream's consumers were last seen, so their attempts are logged even if they get nothing.
    pub shares_idle_times: bool,
    /// False if nobody will ask for the effects of commands: there is no need to describe them.
    pub recorded: bool,
    /// `lazyfree-lazy-user-del`: DEL behaves as UNLINK (visible only in statistics).
    pub lazy_user_del: bool,
    /// `lazyfree-lazy-expire`: removals by time are propagated as UNLINK.
    pub lazy_expire: bool,
    /// `lazyfree-lazy-server-del`: removals that commands bring about are propagated as UNLINK.
    pub lazy_server_del: bool,
    /// `rdbcompression`, for DUMP.
    pub compress: bool,
    /// `hll-sparse-max-bytes`: longest sparse HyperLogLog.
    pub hll_sparse_max: usize,
    /// What a Bloom filter is like unless its command says otherwise.
    pub bloom: structures::bloom::Settings,
    /// The most bytes that one allocation for a value may have.
    pub value_max: u64,
    /// The user may read every key: SORT may follow BY and GET patterns to keys that its arguments
    /// don't name. Only told to SORT and SORT_RO.
    pub reads_every_key: bool,
    /// RESTORE does not look at checksums (DEBUG SET-SKIP-CHECKSUM-VALIDATION).
    pub skips_checksums: bool,
}

impl Default for Env {
    /// That of a master with default settings, at time zero.
    fn default() -> Env {
        Env {
            now: UnixMs(0),
            limits: Limits::default(),
            bulk_max: 512 << 20,
            may_block: true,
            in_script: false,
            foreign_cursor: Default::default(),
            shown_pinned: None,
            tenure: 0,
            shares_idle_times: false,
            from_master: false,
            is_import: false,
            recorded: true,
            lazy_user_del: false,
            lazy_expire: false,
            lazy_server_del: false,
            compress: true,
            hll_sparse_max: 3000,
            bloom: structures::bloom::Settings::default(),
            value_max: u64::MAX,
            reads_every_key: true,
            skips_checksums: false,
        }
    }
}

impl Env {
    /// How a removal that another command brings about goes on the log.
    pub(crate) fn removal(&self, key: &[u8]) -> Effect {
        let word: &[u8] = if self.lazy_server_del { b"UNLINK" } else { b"DEL" };
        Effect::replace(&[word, key])
    }
}

/// How a command's change goes on the log, and what else its caller has to do.
#[derive(Debug, Default)]
pub enum Effect {
    /// Nothing changed, or nothing that others must know.
    #[default]
    None,
    /// The command as the client sent it; dropped if nothing changed (`Changes::dirty` stayed).
    Verbatim,
    /// These commands in its place, in order.
    Replace(Vec<OwnedArgs>),
    /// No reply was written: run the command again when one of the keys gets elements.
    Block(Block),
    /// A SORT of so many elements that only the first half is done: the second one writes the reply, and needs no
    /// stripe to be held.
    Sort(Box<LongSort>),
}

impl Effect {
    /// These commands in place of what the client sent; there may be none.
    pub fn of(commands: Vec<OwnedArgs>) -> Effect {
        if commands.is_empty() { Effect::None } else { Effect::Replace(commands) }
    }

    /// One command in place of what the client sent.
    pub fn replace<T: AsRef<[u8]>>(parts: &[T]) -> Effect {
        Effect::Replace(vec![OwnedArgs::from_parts(parts)])
    }
}

/// What a blocked command waits for.
#[derive(Clone, Debug)]
pub struct Block {
    /// Any of these keys of the connection's database.
    pub keys: Vec<Box<[u8]>>,
    /// Unix time when waiting ends; `None` waits for ever.
    pub until: Option<UnixMs>,
    /// True if the reply at the time-out is a null array (BLPOP), false for a null (BLMOVE).
    pub null_array: bool,
    /// The command to run again, if it is not what the client sent (XREAD with `$`).
    pub rerun: Option<OwnedArgs>,
    /// Run again also when a key is removed or gets another type (XREADGROUP): its error is the
    /// answer then.
    pub on_removal: bool,
    /// Run again at this interval in milliseconds, because time alone can produce a result (XREADGROUP CLAIM).
    pub retry_ms: Option<i64>,
    /// What was done already (the consumer that XREADGROUP creates), for the log.
    pub done: Vec<OwnedArgs>,
}

/// What a command function returns.
pub type CommandResult = Result<Effect, CommandError>;
