//! Entries as records of an RDB, in the way that the configuration asks for, or as commands.
//!
//! Writers call these functions too, under a stripe's lock and without any settings at hand: so there is one for each way.

use config::{Config, MaxmemoryPolicy};
use keyspace::{MemoryPolicy, PassEncoder};
use os::time::{SystemTime, UNIX_EPOCH};
use persistence::aof::{commands_frame, draft_commands, draft_commands_of_parts};
use persistence::rdb::{Access, EncodeOptions, draft_key_record, draft_parts, encode_frame};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use stdx::UnixMs;
use structures::Entry;

/// What is written of a key's use. Source: redis 7.0 `rdb.c:rdbSaveKeyValuePair`.
const NOTHING: u8 = 0;
const IDLE_TIME: u8 = 1;
const FREQUENCY: u8 = 2;

/// `lfu-decay-time` when the pass began.
static DECAY_MINUTES: AtomicU32 = AtomicU32::new(0);

/// For the base of an append-only file without an RDB.
pub const COMMANDS: PassEncoder = PassEncoder {
    entry: |out, relieve, entry| {
        draft_commands(out, relieve, entry.key(), entry.value(), entry.stamp())
    },
    frame: |entry| commands_frame(entry.key(), entry.stamp()),
    parts: draft_commands_of_parts,
};

/// For a pass that begins now: by `rdbcompression` and `maxmemory-policy`.
pub fn for_rdb(config: &Config) -> PassEncoder {
    use MaxmemoryPolicy::*;
    DECAY_MINUTES.store(config.lfu_decay_time, Relaxed);
    match (config.rdbcompression, config.maxmemory_policy) {
        (true, AllkeysLru | VolatileLru | AllkeysLrm | VolatileLrm) => encoder::<true, IDLE_TIME>(),
        (true, AllkeysLfu | VolatileLfu) => encoder::<true, FREQUENCY>(),
        (true, _) => encoder::<true, NOTHING>(),
        (false, AllkeysLru | VolatileLru | AllkeysLrm | VolatileLrm) => {
            encoder::<false, IDLE_TIME>()
        }
        (false, AllkeysLfu | VolatileLfu) => encoder::<false, FREQUENCY>(),
        (false, _) => encoder::<false, NOTHING>(),
    }
}

fn encoder<const COMPRESS: bool, const USE: u8>() -> PassEncoder {
    PassEncoder {
        entry: |out, relieve, entry| {
            let (used, options) = (access(entry, USE), options(COMPRESS));
            draft_key_record(
                out,
                relieve,
                entry.key(),
                entry.value(),
                entry.stamp(),
                used,
                &options,
            )
        },
        frame: |entry| {
            let (used, options) = (access(entry, USE), options(COMPRESS));
            encode_frame(entry.key(), entry.value(), entry.stamp(), used, &options)
        },
        parts: |out, frame, parts| draft_parts(out, frame, parts, COMPRESS),
    }
}

fn options(compress: bool) -> EncodeOptions {
    EncodeOptions { version: 10, compress }
}

#[inline]
fn access(entry: &Entry, what: u8) -> Access {
    let reading = |policy: MemoryPolicy| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        policy.reading(entry.access(), UnixMs(now.as_millis() as i64))
    };
    match what {
        IDLE_TIME => Access::Idle(reading(MemoryPolicy::Lru).into()),
        FREQUENCY => {
            let decay_minutes = DECAY_MINUTES.load(Relaxed);
            Access::Freq(reading(MemoryPolicy::Lfu { log_factor: 0, decay_minutes }) as u8)
        }
        _ => Access::None,
    }
}
