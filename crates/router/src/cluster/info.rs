//! INFO for a cluster that looks like one server. Counts and sizes add up over the masters; anything else is the first one's.

use resp::Args;

/// Sections that describe one process.
const OF_ONE_NODE: [&str; 5] = ["server", "replication", "cluster", "modules", "latencystats"];

/// Whether INFO with these arguments needs every master.
pub fn adds_up(args: &Args<'_>) -> bool {
    args.len() == 1 || (1..args.len()).any(|at| !OF_ONE_NODE.iter().any(|name| args.is(at, name)))
}

type Fields = Vec<(String, String)>;

fn parse(text: &str) -> Vec<(&str, Fields)> {
    let mut sections: Vec<(&str, Fields)> = Vec::new();
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            sections.push((title, Vec::new()));
        } else if let Some(((name, value), (_, fields))) =
            line.split_once(':').zip(sections.last_mut())
        {
            fields.push((name.into(), value.into()));
        }
    }
    sections
}

fn get<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    fields.iter().find(|field| field.0 == name).map(|field| &*field.1)
}

fn number(fields: &Fields, name: &str) -> f64 {
    get(fields, name).and_then(|value| value.parse().ok()).unwrap_or(0.0)
}

fn set(fields: &mut Fields, name: &str, value: String) {
    if let Some(field) = fields.iter_mut().find(|field| field.0 == name) {
        field.1 = value;
    }
}

/// Adds each of `other`'s fields to `all`, through `combine` if it is there already.
fn join(all: &mut Fields, other: Fields, combine: impl Fn(&str, &str, &str) -> Option<String>) {
    for (name, value) in other {
        match all.iter_mut().find(|field| field.0 == name) {
            Some((_, own)) => *own = combine(&name, own, &value).unwrap_or_else(|| own.clone()),
            None => all.push((name, value)),
        }
    }
}

fn sum(own: &str, other: &str) -> Option<String> {
    if let (Ok(own), Ok(other)) = (own.parse::<i128>(), other.parse::<i128>()) {
        return Some(own.saturating_add(other).to_string());
    }
    let decimals = own.split_once('.')?.1.len().min(9);
    Some(format!("{:.decimals$}", own.parse::<f64>().ok()? + other.parse::<f64>().ok()?))
}

fn max(own: &str, other: &str) -> Option<String> {
    let value = |text: &str| text.trim_end_matches('%').parse::<f64>().ok();
    (value(other)? > value(own)?).then(|| other.into())
}

/// Of values such as `keys=1,expires=0`.
fn sum_of_records(own: &str, other: &str) -> String {
    let record = |text: &str| -> Fields {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    };
    let (mut all, other) = (record(own), record(other));
    // A node that has sampled no TTL reports 0.
    let weighted = [&all, &other].map(|it| (number(it, "avg_ttl"), number(it, "expires")));
    let weight: f64 = weighted.iter().filter(|it| it.0 > 0.0).map(|it| it.1).sum();
    let ttl = weighted.iter().map(|it| it.0 * it.1).sum::<f64>() / weight.max(1.0);
    join(&mut all, other, |_, own, other| sum(own, other));
    set(&mut all, "avg_ttl", format!("{ttl:.0}"));
    let per_call = number(&all, "usec") / number(&all, "calls").max(1.0);
    set(&mut all, "usec_per_call", format!("{per_call:.2}"));
    all.sort_by_key(|(name, _)| bucket(name));
    all.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

/// Orders the buckets of a histogram, such as `512` and `1K`. Other names keep their order.
fn bucket(name: &str) -> Option<(Option<usize>, u64)> {
    let digits = name.trim_end_matches(['K', 'M', 'G', 'T']);
    Some((
        ["", "K", "M", "G", "T"].iter().position(|it| *it == &name[digits.len()..]),
        digits.parse().ok()?,
    ))
}

/// `None` keeps `own`.
fn combine(section: &str, name: &str, own: &str, other: &str) -> Option<String> {
    let has_word = |words: &[&str]| name.split('_').any(|word| words.contains(&word));
    match section {
        "Keyspace" | "Keysizes" | "Commandstats" | "Errorstats" => Some(sum_of_records(own, other)),
        "Persistence" if name == "rdb_changes_since_last_save" => sum(own, other),
        "Persistence" if name == "rdb_last_save_time" => max(other, own).map(|_| other.into()),
        "Persistence" if has_word(&["status"]) => (other != "ok").then(|| other.into()),
        "Persistence" if has_word(&["loading", "progress"]) => max(own, other),
        // One shard without a limit leaves the whole without one.
        "Memory" if name == "maxmemory" && (own == "0" || other == "0") => Some("0".into()),
        "Clients" | "Memory" | "Stats" | "CPU" => match name {
            "maxclients" | "total_system_memory" | "memory_limit" | "eviction_databases" => None,
            _ if has_word(&[
                "max", "latest", "current", "perc", "ratio", "running", "duration",
            ]) =>
            {
                max(own, other)
            }
            _ => sum(own, other),
        },
        _ => None,
    }
}

/// Corrects the fields that follow from others, or from the router.
fn finish(title: &str, fields: &mut Fields, database: u16) {
    match title {
        // Some clients would switch to cluster mode.
        "Server" => ["redis_mode", "server_mode"]
            .into_iter()
            .for_each(|it| set(fields, it, "standalone".into())),
        "Cluster" => set(fields, "cluster_enabled", "0".into()),
        "Keyspace" => fields.sort_by_key(|(name, _)| (name.len(), name.clone())),
        "Memory" => {
            for (name, _) in fields.clone() {
                if let Some(bytes) =
                    name.strip_suffix("_human").filter(|it| get(fields, it).is_some())
                {
                    set(fields, &name, stdx::human_bytes(number(fields, bytes) as u64));
                }
            }
            // The node shows the policy of its database 0.
            if let Some((policy, listed)) =
                get(fields, "eviction_policy").zip(get(fields, "eviction_databases"))
            {
                let is_listed = listed.split(',').any(|number| number.parse() == Ok(database));
                let own = if is_listed { policy } else { "noeviction" }.to_owned();
                set(fields, "maxmemory_policy", own);
            }
        }
        _ => {}
    }
}

/// One text from those of the masters. `missing` others were not asked, because they are down.
pub fn merge(texts: &[impl AsRef<str>], missing: usize, database: u16) -> String {
    let mut nodes = texts.iter().map(|text| parse(text.as_ref()));
    let mut all = nodes.next().unwrap_or_default();
    for (title, other) in nodes.flatten() {
        if let Some((_, fields)) = all.iter_mut().find(|section| section.0 == title)
            && !OF_ONE_NODE.iter().any(|name| name.eq_ignore_ascii_case(title))
        {
            join(fields, other, |name, own, other| combine(title, name, own, other));
        }
    }
    if missing > 0 {
        all.push(("Router", vec![("router_shards_missing".into(), missing.to_string())]));
    }
    let sections = all.into_iter().map(|(title, mut fields)| {
        finish(title, &mut fields, database);
        let lines: String =
            fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect();
        format!("# {title}\r\n{lines}")
    });
    sections.collect::<Vec<_>>().join("\r\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn counts_add_up_and_the_worst_state_shows() {
        let [first, second, expected] = [
            "# Server;redis_mode:cluster;tcp_port:1;;# Memory;used_memory:1024;used_memory_human:1.00K;maxmemory:0;\
             mem_fragmentation_ratio:1.10;;# Persistence;loading:1;rdb_last_save_time:9;rdb_last_bgsave_status:ok;;\
             # CPU;used_cpu_sys:0.50;;# Commandstats;cmdstat_get:calls=1,usec=5,usec_per_call=5.00;;\
             # Keyspace;db10:keys=2,expires=1,avg_ttl=100;;# Keysizes;db0_distrib_sets_items:2=1,1K=1;",
            "# Server;redis_mode:cluster;tcp_port:2;;# Memory;used_memory:2048;used_memory_human:2.00K;maxmemory:7;\
             mem_fragmentation_ratio:1.50;;# Persistence;loading:1;rdb_last_save_time:7;rdb_last_bgsave_status:err;;\
             # CPU;used_cpu_sys:0.25;;# Commandstats;cmdstat_get:calls=3,usec=3,usec_per_call=1.00;;\
             # Keyspace;db2:keys=1,expires=0,avg_ttl=0;db10:keys=3,expires=3,avg_ttl=500;;\
             # Keysizes;db0_distrib_sets_items:2=1,16=1;",
            "# Server;redis_mode:standalone;tcp_port:1;;# Memory;used_memory:3072;used_memory_human:3.00K;maxmemory:0;\
             mem_fragmentation_ratio:1.50;;# Persistence;loading:1;rdb_last_save_time:7;rdb_last_bgsave_status:err;;\
             # CPU;used_cpu_sys:0.75;;# Commandstats;cmdstat_get:calls=4,usec=8,usec_per_call=2.00;;\
             # Keyspace;db2:keys=1,expires=0,avg_ttl=0;db10:keys=5,expires=4,avg_ttl=400;;\
             # Keysizes;db0_distrib_sets_items:2=2,16=1,1K=1;;# Router;router_shards_missing:1;",
        ]
        .map(|text| text.replace(';', "\r\n"));
        assert_eq!(super::merge(&[first, second], 1, 0), expected);
    }
}
