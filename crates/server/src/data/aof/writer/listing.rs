//! Keeps the AOF's [list of RDBs](covers) up to date.

use super::Writer;
use crate::data::aof::covers::{self, Claim, Digest, Listed};
use crate::data::aof::default::in_use;
use node::AofState;

/// What the list says, or will say once this server has the AOF.
#[derive(Default)]
pub struct Listing {
    claim: Option<Claim>,
    /// The present RDB and the next one.
    rdbs: [Option<Listed>; 2],
    /// `dbfilename` at the start.
    name: config::Text,
}

impl Writer {
    /// For the start. `is_in_aof`: the AOF that was loaded has all data of the RDB.
    pub fn list_at_start(&mut self, claim: Option<Claim>, rdb: Option<Digest>, is_in_aof: bool) {
        let base_seq = self.manifest.base_seq.saturating_add(i64::from(!is_in_aof));
        let rdbs = [rdb.map(|digest| Listed { digest, base_seq }), None];
        self.listing =
            Listing { claim, rdbs, name: self.node.base.settings().config.dbfilename.clone() };
        self.write_list();
    }

    /// `appendonly yes` at run time.
    pub(super) fn claim_files(&mut self) -> Result<(), String> {
        if self.tools.supervisor.is_some() {
            return self.files.make_dir();
        }
        self.listing.claim = None;
        self.listing.claim = Some(covers::claim(&self.files)?.ok_or_else(|| in_use(&self.files))?);
        self.write_list();
        Ok(())
    }

    /// An RDB is about to get its name. The AOF is synced first, because a start will load it in that RDB's place.
    pub(super) fn list_next(&mut self, digest: Digest) {
        let is_in_aof = self.node.storage.aof.state() == AofState::On && {
            self.drain();
            let is_idle = self.appender().is_idle();
            is_idle && self.sync().is_ok() && !self.appender().is_doubtful()
        };
        let base_seq = self.manifest.base_seq.saturating_add(i64::from(!is_in_aof));
        self.listing.rdbs[1] = Some(Listed { digest, base_seq });
        self.write_list();
    }

    /// It has its name. The earlier RDB leaves the list, so that a copy of it can be restored.
    pub(super) fn list_named(&mut self, digest: Digest) {
        let Some(named) = self.listing.rdbs[1].take_if(|next| next.digest == digest) else {
            return;
        };
        if self.node.base.settings().config.dbfilename == self.listing.name {
            self.listing.rdbs[0] = Some(named);
        } else if self.listing.claim.is_some() {
            // The earlier RDB is still there. If this fails, so does the next write, which says why.
            let _ = covers::write_other(&self.files, named);
        }
        self.write_list();
    }

    fn write_list(&self) {
        if self.listing.claim.is_some()
            && let Err(error) = covers::write(&self.files, self.listing.rdbs)
        {
            let (path, why) = (self.files.covers(), os::sys::reason(&error));
            crate::log::warning(&format!("Can't write {}: {why}", path.display()));
        }
    }
}
