//! The records of a log segment: one write or transaction each, with its time and its place in the stream.

use anyhow::{Context, Result};

const NO_DB: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Unix milliseconds by the master's clock.
    pub time: i64,
    /// The replication offset after it.
    pub offset: u64,
    /// The database in which it begins. `None`: the one that the snapshot names in `repl-stream-db`.
    pub db: Option<u32>,
    /// Commands in RESP, without MULTI and EXEC.
    pub commands: &'a [u8],
}

impl<'a> Record<'a> {
    pub fn push_to(&self, segment: &mut Vec<u8>) {
        segment.extend_from_slice(&self.time.to_le_bytes());
        segment.extend_from_slice(&self.offset.to_le_bytes());
        segment.extend_from_slice(&self.db.unwrap_or(NO_DB).to_le_bytes());
        segment.extend_from_slice(&(self.commands.len() as u64).to_le_bytes());
        segment.extend_from_slice(self.commands);
    }

    /// Takes the first record off a segment.
    pub fn take(segment: &mut &'a [u8]) -> Result<Record<'a>> {
        fn field<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let mut take = || {
            let time = i64::from_le_bytes(field(segment)?);
            let offset = u64::from_le_bytes(field(segment)?);
            let db = Some(u32::from_le_bytes(field(segment)?)).filter(|db| *db != NO_DB);
            let length = usize::try_from(u64::from_le_bytes(field(segment)?)).ok()?;
            Some(Record { time, offset, db, commands: segment.split_off(..length)? })
        };
        take().context("a record is incomplete")
    }
}
