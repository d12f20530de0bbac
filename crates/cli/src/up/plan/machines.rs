//! The plan of `up --node`. The machines never rewrite their files, and find their master by themselves.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{BUS_PORT, Plan, conf_path, free_port, prepare_router};
use crate::up::conf::ConfFile;
use crate::up::layout::{self, Layout};
use crate::up::options::{DEFAULT_BASE_PORT, DEFAULT_SENTINEL_PORT, UpOptions};
use crate::up::state::{Kind, MachinePorts, MemberRecord, State};

pub fn prepare(
    layout: Layout,
    options: &UpOptions,
    (old, files): (Option<State>, &[ConfFile]),
    (bind, ip): (&[IpAddr], IpAddr),
    password: Option<String>,
) -> Result<Plan, String> {
    let old = old.unwrap_or_default();
    if old.machines.len() != old.members.len() {
        return Err(
            "a directory holds either machines of --node or separate servers: use another --dir"
                .into(),
        );
    }
    let is_sharded = old.cluster || options.shards.is_some();
    let count =
        if is_sharded { count_for_shards(options, &old)? } else { count_machines(options, &old)? };
    let stored = files.first().and_then(|conf| conf.get("spread")?.pop());
    let asked = options.spread.as_ref().map(topology::spread::show);
    if stored.as_ref().zip(asked.as_ref()).is_some_and(|(stored, asked)| stored != asked) {
        return Err("--spread cannot change: use another --dir".into());
    }
    let spread = stored.or(asked).unwrap_or("none".into());
    let mut state = State {
        version: if is_sharded { 3 } else { 2 },
        cluster: is_sharded,
        ip: ip.to_string(),
        bind: bind.iter().map(IpAddr::to_string).collect(),
        ..State::default()
    };
    let (mut taken, mut notes) = (BTreeSet::new(), Vec::new());
    for index in 0..count {
        let (name, kept) = (format!("node-{}", index + 1), old.machines.get(index));
        let mut choose = |kept: Option<u16>, asked: Option<u16>, default, above| {
            free_port(asked.or(kept).unwrap_or(default), above, &name, bind, &mut taken, &mut notes)
        };
        let port = choose(kept.map(|it| it.port), options.base_port, DEFAULT_BASE_PORT, None)?;
        let data_port = choose(
            old.members.get(index).map(|it| it.port),
            options.base_port,
            port,
            is_sharded.then_some(BUS_PORT),
        )?;
        let sentinel_port = choose(
            kept.map(|it| it.sentinel_port),
            options.sentinel_port,
            DEFAULT_SENTINEL_PORT,
            None,
        )?;
        state.machines.push(MachinePorts { port, sentinel_port });
        state.members.push(MemberRecord { name, kind: Kind::Node, port: data_port, process: None });
    }
    for (index, member) in state.members.iter().enumerate() {
        let mut conf = files.get(index).filter(|conf| **conf != ConfFile::default()).cloned().unwrap_or_else(|| {
            ConfFile::parse("# Options of `redoubt node`. At each start, `up` sets the peers, ports, addresses and password.")
        });
        let dir = layout.member(&member.name);
        fill(&mut conf, &state, index, options);
        if is_sharded {
            conf.set("shards", &[&(count / 3).to_string()]);
            conf.set("spread", &[&spread]);
        }
        conf.set("dir", &[&dir.to_string_lossy()]);
        password.iter().for_each(|password| conf.set("requirepass", &[password]));
        let path = conf_path(&layout, member);
        layout::create_private(&dir)
            .and_then(|()| {
                runtime::state_file::replace_secret_atomically(&path, conf.text().as_bytes())
            })
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    if let Some(shards) =
        options.shards.filter(|it| old.cluster && 3 * usize::from(*it) != old.machines.len())
    {
        notes.push(format!("the group keeps its shards until `redoubt group shards {shards}`"));
    }
    if options.router {
        state.members.push(prepare_router(&layout, options, bind, &mut taken, &mut notes)?);
    }
    Ok(Plan {
        layout,
        state,
        master: 0,
        cluster_replicas: 0,
        password,
        router_flags: match is_sharded {
            true => vec![format!("--spread={spread}")],
            false => Vec::new(),
        },
        notes,
    })
}

fn fill(conf: &mut ConfFile, state: &State, index: usize, options: &UpOptions) {
    let peers = state.machines.iter().map(|it| stdx::show_host_port(&state.ip, it.sentinel_port));
    conf.set("peers", &[&peers.collect::<Vec<_>>().join(",")]);
    conf.set("bind", &state.bind.iter().map(String::as_str).collect::<Vec<_>>());
    conf.set("announce", &[&state.ip]);
    let ports = state.machines[index];
    for (name, value) in [
        ("port", Some(ports.port.into())),
        ("data-port", Some(state.members[index].port.into())),
        ("sentinel-port", Some(ports.sentinel_port.into())),
        ("down-after-milliseconds", options.down_after),
        ("threads", options.threads.map(u64::from)),
    ] {
        value.iter().for_each(|value| conf.set(name, &[&value.to_string()]));
    }
}

fn count_machines(options: &UpOptions, old: &State) -> Result<usize, String> {
    let count =
        options.replicas.map_or(old.machines.len().max(3), |replicas| usize::from(replicas) + 1);
    if !(old.machines.len().max(3)..=7).contains(&count) {
        return Err("--node runs three to seven machines, so --replicas takes 2 to 6; a directory can grow but not shrink".into());
    }
    Ok(count)
}

/// More machines than before start as spares.
fn count_for_shards(options: &UpOptions, old: &State) -> Result<usize, String> {
    if !old.machines.is_empty() && !old.cluster {
        return Err("the directory holds a group without shards: use another --dir".into());
    }
    Ok(options.shards.map_or(0, |shards| 3 * usize::from(shards)).max(old.machines.len()))
}
