//! What clients will find changed after the cutover.

use config::{Config, MaxmemoryPolicy};
use group::ops::show_bytes;
use resp::Value;
use std::collections::BTreeMap;
use topology::{Failure, Info, Link, Record, items, printable, text};

/// The group's tools, routers and replicas need these, and managed services hide them.
const NEEDED: &str = "acl cluster failover psync replconf replicaof role router slaveof sync";

/// The commands that a server of the source's version has, and the source lacks: it has disabled or renamed them.
pub fn disabled_commands(link: &mut Link) -> Result<Vec<&'static str>, Failure> {
    let version =
        |text: &str| Vec::from_iter(text.split('.').map_while(|it| it.parse::<u32>().ok()));
    let info = Info::parse(&text(&link.optional(&["INFO", "server"])?));
    // Redis and Valkey have added different commands since then.
    let newest = version(info.get("redis_version")).min(vec![7, 2, 0]);
    let specs = node::registry().of_data_node.iter().map(|command| command.spec);
    let names = Vec::from_iter(
        specs
            .filter(|spec| version(spec.since) <= newest && !spec.name.contains(['.', ':']))
            .map(|spec| spec.name)
            .filter(|name| NEEDED.split(' ').all(|needed| needed != *name)),
    );
    let known = link.optional(&[&["COMMAND", "INFO"], &names[..]].concat())?;
    let answers = names.into_iter().zip(items(&known));
    Ok(answers.filter(|(_, info)| **info == Value::Null).map(|(name, _)| name).collect())
}

/// A module can matter without any command or key, as one does that checks logins.
pub fn modules(link: &mut Link) -> Result<Option<String>, Failure> {
    let listed = link.optional(&["MODULE", "LIST"])?;
    let names = items(&listed).iter().filter_map(|it| Record::from_pairs(it).0.remove("name"));
    let comes_along =
        |name: &str| stdx::modules::is_built_in(name) || stdx::modules::is_replaced(name);
    let names = Vec::from_iter(names.filter(|name| !comes_along(name)));
    Ok((!names.is_empty()).then(|| format!("The source's modules stay behind: {}. The machines have found no key or command of theirs in use.", printable(&names.join(", ")))))
}

/// The source's limits that are higher than the machines', and do not come along.
pub fn limits(
    source: &Record,
    carried: &BTreeMap<String, Vec<u8>>,
    own: &Config,
) -> std::vec::IntoIter<String> {
    let lower = |(name, own): (&str, u64)| {
        let theirs = source
            .number::<u64>(name)
            .filter(|theirs| *theirs > own && !carried.contains_key(name))?;
        Some(format!(
            "The source has `{name} {theirs}`, and a machine has {own}. If clients need more, start the machines with --{name} {theirs}."
        ))
    };
    Vec::from_iter(
        [("databases", own.databases.into()), ("maxclients", own.maxclients.into())]
            .into_iter()
            .filter_map(lower),
    )
    .into_iter()
}

/// The source's replicas that are no machines. Addresses may be translated on the way, so each machine accounts for one with its port.
pub fn other_replicas(
    info: &Info,
    machines: impl Iterator<Item = (String, u16)>,
) -> Option<String> {
    let lines =
        info.0.0.iter().filter(|(name, _)| {
            name.strip_prefix("slave").is_some_and(|it| it.parse::<u32>().is_ok())
        });
    let records = lines.map(|(_, line)| Record::from_list(line));
    let mut others = Vec::from_iter(
        records.filter_map(|it| Some((it.get("ip").to_owned(), it.number::<u16>("port")?))),
    );
    for machine in machines {
        let at = others
            .iter()
            .position(|it| *it == machine)
            .or(others.iter().position(|it| it.1 == machine.1));
        at.into_iter().for_each(|at| _ = others.remove(at));
    }
    let names = Vec::from_iter(
        others.iter().map(|(host, port)| printable(&stdx::show_host_port(host, *port))),
    )
    .join(", ");
    (!others.is_empty()).then(|| format!("The source has replicas of its own: {names}. They get no write after the cutover, so move their readers to the machines."))
}

/// The memory that the data takes on both sides, each with its `maxmemory` or 0.
pub struct Memory {
    pub source: (u64, u64),
    pub own: (u64, u64),
    pub policy: MaxmemoryPolicy,
}

impl Memory {
    pub fn of(info: &Info, node: &node::Node) -> Memory {
        let (number, settings, log) = (
            |name| info.number::<u64>(name).unwrap_or(0),
            node.base.shared_settings(),
            node.log.stats(),
        );
        // When memory runs short, the backlog shrinks to its share. It will grow at least that far.
        let backlog = if settings.memory.data > 0 {
            settings.memory.share().min(settings.config.repl_backlog_size)
        } else {
            0
        };
        let used =
            node.memory.counted_memory().saturating_sub(log.memory_bytes.min(log.size)) + backlog;
        Memory {
            source: (
                number("used_memory").saturating_sub(number("mem_not_counted_for_evict")),
                number("maxmemory"),
            ),
            own: (used, settings.memory.data),
            policy: settings.config.maxmemory_policy,
        }
    }

    pub fn describe(&self) -> String {
        let [source, own] = [self.source, self.own].map(|(used, limit)| match limit {
            0 => show_bytes(used),
            _ => format!("{} of {}", show_bytes(used), show_bytes(limit)),
        });
        format!(
            "Memory: the data takes {source} on the source, and {own} on a machine, with room for its replication backlog."
        )
    }

    fn is_worse_at(&self, percent: u64) -> bool {
        let is_above = |(used, limit): (u64, u64)| limit > 0 && used / percent >= limit / 100;
        is_above(self.own) && !is_above(self.source)
    }

    pub fn warning(&self) -> Option<String> {
        if self.policy == MaxmemoryPolicy::Noeviction && self.is_worse_at(100) {
            return Some(format!(
                "After the cutover, the group WILL REFUSE WRITES with OOM. {} {REMEDY}",
                self.describe()
            ));
        }
        (self.is_worse_at(90) || self.is_worse_at(100)).then(|| format!("The data is closer to maxmemory on the machines than on the source, so the group will evict keys or refuse writes sooner. {REMEDY}"))
    }
}

const REMEDY: &str = "Raise the source's maxmemory, which comes along, or start the machines with a higher --maxmemory.";
