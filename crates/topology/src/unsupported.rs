//! Finds what a Redis or Valkey master holds or uses that Redoubt does not support: arrays, vector sets, and the modules other than JSON and Bloom filters.

use std::collections::BTreeMap;

use crate::{Failure, Info, Link, Record, items, text};
use resp::Value;
use stdx::modules;

/// Replies of TYPE that need no attention.
const SUPPORTED_TYPES: &[&str] =
    &["none", "string", "list", "set", "zset", "hash", "stream", "MBbloom--"];
const JSON_TYPE: &str = "ReJSON-RL";

/// Whether a server's JSON commands have the same effects in Redoubt, so that its documents can be followed. Older releases of Redis and
/// Valkey differ in what JSON.DEL leaves, and in how they keep numbers.
pub fn replicates_json_alike(info: &Info) -> bool {
    let major = info.get("redis_version").split('.').next().and_then(|n| n.parse().ok());
    info.has("redoubt_version")
        || (!info.has("valkey_version") && major.is_some_and(|n: u32| n >= 8))
}

/// What one master has that a migration would not carry over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unsupported {
    /// The modules that it has loaded.
    pub modules: Vec<String>,
    /// Those of them whose use cannot be told.
    opaque_modules: Vec<String>,
    /// Commands that have been called since the statistics were reset.
    commands: Vec<String>,
    /// By type: the number of keys, and one of them with its database.
    keys: BTreeMap<String, (u64, String)>,
    /// Whether its JSON documents can be followed.
    follows_json: bool,
    /// Search indexes, which are not keys.
    indexes: usize,
    /// Why not every key was checked.
    pub incomplete: Option<String>,
}

impl Unsupported {
    /// Inspects a master with read-only commands. Checks about `keys_max` keys at most; 0 checks all.
    pub fn inspect(link: &mut Link, info: &Info, keys_max: u64) -> Unsupported {
        let mut found =
            Unsupported { follows_json: replicates_json_alike(info), ..Unsupported::default() };
        if info.is_master() && !info.has("redoubt_version") {
            found.incomplete = found.gather(link, info, keys_max).err().map(|why| why.to_string());
        }
        found
    }

    fn gather(&mut self, link: &mut Link, info: &Info, keys_max: u64) -> Result<(), Failure> {
        let listed = link.require(&["MODULE", "LIST"]).ok();
        self.modules = (listed.iter().flat_map(|list| list.as_array().unwrap_or_default()))
            .filter_map(|module| Record::from_pairs(module).0.remove("name"))
            .filter(|name| !modules::is_built_in(name))
            .collect();
        let major = info.get("redis_version").split('.').next().and_then(|n| n.parse().ok());
        if listed.is_some() && self.modules.is_empty() && major.is_some_and(|n: u32| n < 8) {
            // Such a server has only the classic types.
            return Ok(());
        }
        let mut own_commands = Vec::new();
        for name in self.modules.iter().filter(|it| !modules::is_known(it.as_bytes())) {
            match link.require(&["COMMAND", "LIST", "FILTERBY", "MODULE", name]) {
                Ok(list) => {
                    own_commands.extend(items(&list).iter().map(|it| text(it).to_ascii_uppercase()))
                }
                Err(_) => self.opaque_modules.push(name.clone()),
            }
        }
        let stats = Info::parse(&text(&link.require(&["INFO", "commandstats"])?));
        self.commands = (stats.0.0.keys().filter_map(|name| name.strip_prefix("cmdstat_")))
            .map(str::to_ascii_uppercase)
            .filter(|name| is_unsupported_command(name, info) || own_commands.contains(name))
            .collect();
        self.commands.sort();
        if self.modules.iter().any(|name| name == "search")
            && let Ok(indexes) = link.require(&["FT._LIST"])
        {
            self.indexes = indexes.as_array().map_or(0, <[Value]>::len);
        }
        let mut budget = if keys_max == 0 { u64::MAX } else { keys_max };
        for db in info.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok()) {
            self.scan(link, db, &mut budget)?;
        }
        Ok(())
    }

    fn scan(&mut self, link: &mut Link, db: u32, budget: &mut u64) -> Result<(), Failure> {
        link.require(&["SELECT", &db.to_string()])?;
        let mut cursor = "0".to_owned();
        while *budget > 0 {
            let page = link.require(&["SCAN", &cursor, "COUNT", "1000"])?;
            let Some([next, keys]) = page.as_array() else {
                return Err(Failure::other("unexpected reply to SCAN"));
            };
            let keys: Vec<&[u8]> =
                keys.as_array().unwrap_or_default().iter().filter_map(Value::as_bytes).collect();
            let mut requests = Vec::new();
            keys.iter().for_each(|key| resp::encode_command(&mut requests, &[b"TYPE", *key]));
            link.client.send_raw(&requests)?;
            for key in &keys {
                let kind = text(&Failure::check(link.client.receive()?)?);
                if !(SUPPORTED_TYPES.contains(&kind.as_str())
                    || (kind == JSON_TYPE && self.follows_json))
                {
                    let example = || (0, format!("'{}' in database {db}", key.escape_ascii()));
                    self.keys.entry(kind).or_insert_with(example).0 += 1;
                }
            }
            *budget = budget.saturating_sub(keys.len() as u64);
            cursor = text(next);
            if cursor == "0" {
                return Ok(());
            }
        }
        Err(Failure::other("the limit was reached; `--scan-keys 0` checks all keys"))
    }

    /// Why a move cannot know that it loses nothing, in the same form as [`Unsupported::risks`].
    pub fn doubts(&self) -> impl Iterator<Item = String> {
        self.opaque_modules.iter().map(|name| {
            format!("has the module {name}, which Redoubt does not load, and cannot show that it is unused. Unload it first.")
        })
    }

    /// What would be lost, each as the rest of a sentence about the master.
    pub fn risks(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (kind, (count, example)) in &self.keys {
            let advice = match kind.as_str() {
                JSON_TYPE => {
                    "Redoubt loads these JSON documents from an RDB, but follows only those of Redis 8: stop the writers, and move by file."
                }
                _ => "Redoubt cannot load this type: move or delete these keys before a migration.",
            };
            found.push(format!("has {count} key(s) of type {kind}, such as {example}. {advice}"));
        }
        if self.indexes > 0 {
            let text = format!("has {} search index(es), which Redoubt would drop.", self.indexes);
            found.push(text);
        }
        if !self.commands.is_empty() {
            let text = format!(
                "has run commands that Redoubt does not support: {}. A Redoubt replica stops at the first such write. \
                 If they are no longer used, CONFIG RESETSTAT clears this finding.",
                self.commands.join(", ")
            );
            found.push(text);
        }
        found
    }
}

/// Array commands begin with AR and vector set commands with V, and no classic command does. Module commands have a dot
/// by convention. Valkey's Bloom filters hash differently.
fn is_unsupported_command(name: &str, info: &Info) -> bool {
    if name.starts_with("JSON.") {
        return !replicates_json_alike(info);
    }
    if name.starts_with("BF.") {
        return info.has("valkey_version");
    }
    let is_of_module = name.contains('.') || modules::is_command(name.as_bytes());
    name.starts_with("AR")
        || name.starts_with('V')
        || (is_of_module && !modules::is_idle_command(name.as_bytes()))
}
