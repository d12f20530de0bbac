//! Shows an earlier run to a later one, even if the application has deleted every key that it brought.
//!
//! A receipt is a cached script that consists of a comment, so the target's keys still equal the source's. The comment includes the
//! master's count of flushes. A flush therefore voids the receipt, as it deletes a [record](super::record).

use anyhow::Result;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use topology::{Info, text};

use super::pipeline::Lane;

/// Identifies a source, a database of the target and a selection of keys.
#[derive(Clone, Copy)]
pub struct Receipt(pub u64);

impl Receipt {
    /// A user who lacks the rights leaves none.
    pub fn leave(self, lane: &mut Lane) -> Result<()> {
        let Some(script) = self.script(lane)? else { return Ok(()) };
        lane.try_call(&[b"SCRIPT", b"LOAD", script.as_bytes()]).map(drop)
    }

    pub fn is_on(self, lane: &mut Lane) -> Result<bool> {
        let Some(script) = self.script(lane)? else { return Ok(false) };
        let name = hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, script.as_bytes()));
        let reply = lane.try_call(&[b"SCRIPT", b"EXISTS", name.as_bytes()])?;
        Ok(topology::items(&reply).first().and_then(resp::Value::as_i64) == Some(1))
    }

    /// `None` if the master does not count its commands.
    fn script(self, lane: &mut Lane) -> Result<Option<String>> {
        let reply = text(&lane.try_call(&[b"INFO", b"commandstats"])?);
        let info = Info::parse(&reply);
        let calls = ["cmdstat_flushall", "cmdstat_flushdb", "cmdstat_swapdb"].map(|name| {
            info.get(name).split(',').next().filter(|it| *it != "calls=0").unwrap_or("")
        });
        let script = format!("-- redoubt backup has brought keys: {:016x} {calls:?}", self.0);
        Ok(reply.contains("# Commandstats").then_some(script))
    }
}
