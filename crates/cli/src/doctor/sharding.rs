//! `--for-shards`: what a group's applications use that `redoubt node --shards` lacks. It reads the servers' statistics and
//! connections, so it misses what has not been used since they started.

use super::facts::{Finding, Grade};
use std::collections::BTreeSet;
use topology::{Failure, Info, Kind, Link, Member, Options, sharded, text};

/// Commands whose keys must share a slot in a spread database.
const SEVERAL_KEYS: &str = "eval evalsha eval_ro evalsha_ro fcall fcall_ro exec watch rename renamenx copy msetnx lmove blmove \
    rpoplpush brpoplpush blpop brpop lmpop blmpop smove sinter sinterstore sintercard sunion sunionstore sdiff sdiffstore zunion \
    zunionstore zinter zinterstore zdiff zdiffstore zrangestore zmpop bzmpop bzpopmin bzpopmax pfmerge bitop sort xread xreadgroup";

#[derive(Default)]
struct Usage {
    commands: BTreeSet<String>,
    /// The hosts of the applications that are connected to a sentinel.
    sentinel_clients: BTreeSet<String>,
    redirects_tracking: bool,
}

fn inspect(link: &mut Link) -> Result<Usage, Failure> {
    let mut usage = Usage::default();
    if link.kind == Kind::Node {
        let stats = Info::parse(&text(&link.require(&["INFO", "commandstats"])?));
        usage.commands = stats
            .0
            .0
            .keys()
            .filter_map(|name| Some(name.strip_prefix("cmdstat_")?.into()))
            .collect();
    }
    for client in text(&link.require(&["CLIENT", "LIST"])?).lines() {
        let field = |name| client.split(' ').find_map(|pair| pair.strip_prefix(name)).unwrap_or("");
        let is_server = field("user=").starts_with("__") || field("name=").starts_with("sentinel-");
        if link.kind == Kind::Sentinel
            && !is_server
            && !["client|list", "sentinel|group", "NULL"].contains(&field("cmd="))
        {
            usage.sentinel_clients.extend(field("addr=").rsplit_once(':').map(|it| it.0.into()));
        }

        usage.redirects_tracking |= field("redir=").parse().is_ok_and(|id: i64| id > 0);
    }
    Ok(usage)
}

/// Asks the seeds and everybody that they name.
pub fn findings(seeds: &[Member], options: &Options) -> Vec<Finding> {
    let (mut all, mut found) = (Usage::default(), Vec::new());
    let mut add = |grade, text: &str| found.push(Finding { grade, text: text.into() });
    for one in topology::survey(seeds, options, |link, _| inspect(link)) {
        match one.result {
            Ok((_, usage)) => {
                all.commands.extend(usage.commands);
                all.sentinel_clients.extend(usage.sentinel_clients);

                all.redirects_tracking |= usage.redirects_tracking;
            }
            Err(why) => {
                add(Grade::Risk, &format!("{} was not checked: {why}.", one.member.address))
            }
        }
    }
    let remedy =
        "Connect applications to port 6379, and give separate routers --cluster and --spread.";
    match Vec::from_iter(all.sentinel_clients).join(", ").as_str() {
        "" => add(
            Grade::Advice,
            &format!(
                "Sentinel discovery ends. No client was seen to use it, but some ask only once. {remedy}"
            ),
        ),
        hosts => add(
            Grade::Risk,
            &format!("Sentinel discovery ends, and clients at {hosts} use it. {remedy}"),
        ),
    }
    for (name, treatment, remedy) in sharded::commands() {
        if treatment == sharded::Treatment::Refused
            && all.commands.contains(&name.to_lowercase().replace(' ', "|"))
        {
            add(Grade::Risk, &format!("{name} has been used, and would be refused. {remedy}."));
        }
    }
    if all.redirects_tracking {
        add(
            Grade::Risk,
            "A client uses CLIENT TRACKING with REDIRECT, which would be refused. Use RESP3.",
        );
    }

    if all.commands.contains("copy") {
        add(Grade::Advice, "COPY has been used. With its option DB it would be refused.");
    }
    let used: Vec<&str> =
        SEVERAL_KEYS.split(' ').filter(|name| all.commands.contains(*name)).collect();
    if !used.is_empty() {
        let names = used.join(", ").to_uppercase();
        add(
            Grade::Advice,
            &format!(
                "These have been used: {names}. In a database that --spread names, the keys of each must share a slot. No script can SELECT."
            ),
        );
    }
    found
}
