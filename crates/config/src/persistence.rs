//! What the persistence directives mean together.

use crate::MaxmemoryPolicy::{AllkeysLfu, AllkeysLrm, AllkeysLru, AllkeysRandom};
use crate::{Config, Maxmemory};

/// Where the value of `appendonly` comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AofChoice {
    /// From the configuration, or from CONFIG SET with `yes`.
    #[default]
    Configured,
    /// The server has turned the AOF on, because of [`Config::implies_aof`].
    Implied,
    /// From CONFIG SET with `no`, which CONFIG REWRITE must write although it is the default.
    Declined,
}

impl Config {
    fn may_evict_any_key(&self) -> bool {
        self.maxmemory != Maxmemory::default()
            && matches!(self.maxmemory_policy, AllkeysLru | AllkeysLfu | AllkeysLrm | AllkeysRandom)
            && self.eviction_databases.listed().is_none()
    }

    /// Whether this server is a cache: it was not told to keep an AOF, and either saves nothing or may evict any key of any database.
    pub fn is_cache(&self) -> bool {
        !self.was_told_aof() && (self.save.is_empty() || self.may_evict_any_key())
    }

    /// Whether a server keeps an AOF unless `appendonly` is given: it is no cache, and was told nothing else about persistence.
    pub fn implies_aof(&self) -> bool {
        let usual = Config::default();
        (&self.save, &self.dbfilename) == (&usual.save, &usual.dbfilename)
            && self.stop_writes_on_bgsave_error
            && !self.may_evict_any_key()
    }

    /// Whether the AOF is on because somebody has asked for it.
    pub fn was_told_aof(&self) -> bool {
        self.appendonly && self.aof_choice != AofChoice::Implied
    }

    /// Whether a file must have a line for `appendonly`, so that the next start does as this server does.
    pub(crate) fn needs_appendonly_line(&self) -> bool {
        match self.aof_choice {
            AofChoice::Configured => self.appendonly,
            AofChoice::Implied => !self.implies_aof(),
            AofChoice::Declined => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SetRules;

    fn after(config: &Config, words: &str) -> Config {
        let words: Vec<&[u8]> = words.split(',').map(str::as_bytes).collect();
        config.prepare_set(&words, SetRules::default()).unwrap().config
    }

    #[test]
    fn caches_and_servers_with_their_own_snapshots_imply_no_aof() {
        let implies = |words| after(&Config::default(), words).implies_aof();
        assert!(implies("maxmemory,1gb,maxmemory-policy,volatile-lru"));
        assert!(implies("maxmemory-policy,allkeys-lru"));
        assert!(!implies("maxmemory,1gb,maxmemory-policy,allkeys-lru"));
        assert!(!implies("save,") && !implies("save,60 1"));
        assert!(
            !Config { dbfilename: b"own.rdb".to_vec().into(), ..Config::default() }.implies_aof()
        );
        assert!(!implies("stop-writes-on-bgsave-error,no"));
    }

    #[test]
    fn a_rewrite_names_appendonly_only_if_the_next_start_would_differ() {
        let implied =
            Config { appendonly: true, aof_choice: AofChoice::Implied, ..Config::default() };
        let line = |words| {
            let text = String::from_utf8(after(&implied, words).rewritten(b"", &[])).unwrap();
            text.lines().find(|line| line.starts_with("appendonly")).map(str::to_owned)
        };
        assert_eq!(line("timeout,5"), None);
        assert_eq!(line("save,60 1").unwrap(), "appendonly yes");
        assert_eq!(line("appendonly,yes").unwrap(), "appendonly yes");
        assert_eq!(line("appendonly,no").unwrap(), "appendonly no");
    }
}
