//! Decides what an `up` consists of, from its options and from what an earlier one left in the
//! folder, and writes the configuration files.
//!
//! The files are the memory between runs: sentinels keep the master's address and epoch in theirs,
//! nodes keep whom they follow. The sentinel file with the highest config epoch says who is master;
//! a node that was down during the last failover still believes itself master, so its file is made
//! to follow the real one before it starts. Passwords live in these files and nowhere else.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};

use super::conf::ConfFile;
use super::layout::{self, Layout};
use super::options::{DEFAULT_BASE_PORT, DEFAULT_ROUTER_PORT, DEFAULT_SENTINEL_PORT, UpOptions};
use super::state::{Kind, MemberRecord, State};

mod machines;
mod writer;

use writer::Writer;

/// The name under which the sentinels watch the master.
pub const MASTER_NAME: &str = "mymaster";
const DEFAULT_REPLICAS: u16 = 2;
const DEFAULT_SENTINELS: u16 = 3;
const DEFAULT_MASTERS: u16 = 3;
/// Replicas of each master of a cluster.
const DEFAULT_CLUSTER_REPLICAS: u16 = 1;
/// The port of the cluster's bus lies so far above a node's port.
const BUS_PORT: u16 = 10_000;

/// What is to be started; its configuration files are written.
pub struct Plan {
    /// The data folder.
    pub layout: Layout,
    /// What `up.json` will say; no processes yet. Nodes come first, then sentinels.
    pub state: State,
    /// Which member is the master; of no meaning in a cluster.
    pub master: usize,
    /// Replicas of each master, if a cluster is to be made.
    pub cluster_replicas: u16,
    /// Password of all members.
    pub password: Option<String>,
    /// Options that the router is given.
    pub router_flags: Vec<String>,
    /// Things that the user should know, such as ports that were taken.
    pub notes: Vec<String>,
}

/// Reads what is there, decides, and writes. The error is what to tell the user.
pub fn prepare(layout: Layout, options: &UpOptions) -> Result<Plan, String> {
    let in_dir = |error: io::Error| format!("{}: {error}", layout.dir.display());
    layout.create().map_err(in_dir)?;
    let mut old = State::load(&layout).map_err(|error| error.to_string())?;
    if let Some(old) = &mut old {
        old.members.retain(|member| member.kind != Kind::Router);
    }
    let files = read_files(&layout, old.as_ref()).map_err(in_dir)?;
    let password = match &options.password {
        Some(password) => Some(check_password(password)?),
        None => files.iter().find_map(|conf| conf.get("requirepass")?.into_iter().next()),
    };
    let cluster = old.as_ref().map_or(options.cluster, |old| old.cluster);
    if options.cluster && !cluster {
        return Err(
            "the directory holds a master with replicas and sentinels: use another --dir for a \
                    cluster"
                .into(),
        );
    }
    let bind = choose_bind(options, old.as_ref(), password.is_some())?;
    let ip = choose_ip(options, old.as_ref(), &bind);
    if options.node || old.as_ref().is_some_and(|old| !old.machines.is_empty()) {
        return machines::prepare(layout, options, (old, &files), (&bind, ip), password);
    }
    let mut notes = Vec::new();
    let mut members = match cluster {
        true => choose_cluster(options, old.as_ref(), &bind, &mut notes)?,
        false => choose_members(options, old.as_ref(), &bind, &mut notes)?,
    };
    if options.router {
        let mut taken: BTreeSet<u16> = members.iter().map(|member| member.port).collect();
        if cluster {
            taken.extend(members.iter().map(|member| member.port + BUS_PORT));
        }
        members.push(prepare_router(&layout, options, &bind, &mut taken, &mut notes)?);
    }
    let found = find_master(old.as_ref(), &files);
    let master = found.as_ref().map_or(0, |found| found.index);
    let state = State {
        version: 1,
        supervisor: None,
        ip: ip.to_string(),
        bind: bind.iter().map(IpAddr::to_string).collect(),
        cluster,
        machines: Vec::new(),
        members,
    };
    let writer = Writer { layout: &layout, options, state: &state, old: old.as_ref(), master };
    writer.write_all(&files, found.map_or(0, |found| found.config_epoch), password.as_deref())?;
    let cluster_replicas = options.replicas.unwrap_or(DEFAULT_CLUSTER_REPLICAS);
    let flags = [
        ("--pin-database-0", options.pin_database_0),
        ("--split-transactions", options.split_transactions),
    ];
    let router_flags = flags.into_iter().filter(|flag| flag.1).map(|flag| flag.0.into()).collect();
    Ok(Plan { layout, state, master, cluster_replicas, password, router_flags, notes })
}

/// Chooses the router's port and creates its directory.
fn prepare_router(
    layout: &Layout,
    options: &UpOptions,
    bind: &[IpAddr],
    taken: &mut BTreeSet<u16>,
    notes: &mut Vec<String>,
) -> Result<MemberRecord, String> {
    let (name, first) = (Kind::Router.word(), options.router_port.unwrap_or(DEFAULT_ROUTER_PORT));
    let port = free_port(first, None, name, bind, taken, notes)?;
    layout::create_private(&layout.member(name))
        .map_err(|error| format!("{}: {error}", layout.dir.display()))?;
    Ok(MemberRecord { name: name.into(), kind: Kind::Router, port, process: None })
}

/// Path of a member's configuration file.
pub fn conf_path(layout: &Layout, member: &MemberRecord) -> std::path::PathBuf {
    layout.member(&member.name).join(member.kind.word()).with_extension("conf")
}

/// Path of a member's log file.
pub fn log_path(layout: &Layout, member: &MemberRecord) -> std::path::PathBuf {
    conf_path(layout, member).with_extension("log")
}

/// The files of the members of an earlier run, in their order; empty where one is missing.
fn read_files(layout: &Layout, old: Option<&State>) -> io::Result<Vec<ConfFile>> {
    let mut files = Vec::new();
    for member in old.map(|old| old.members.as_slice()).unwrap_or_default() {
        files.push(match fs::read_to_string(conf_path(layout, member)) {
            Ok(text) => ConfFile::parse(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => ConfFile::default(),
            Err(error) => return Err(error),
        });
    }
    Ok(files)
}

fn check_password(password: &str) -> Result<String, String> {
    if password.is_empty() || password.contains(['\n', '\r', '\0']) {
        return Err("the password must not be empty and must be one line".into());
    }
    Ok(password.to_owned())
}

fn choose_bind(
    options: &UpOptions,
    old: Option<&State>,
    has_password: bool,
) -> Result<Vec<IpAddr>, String> {
    let mut bind: Vec<IpAddr> = match (&options.bind, old) {
        (Some(bind), _) => bind.clone(),
        (None, Some(old)) => old.bind.iter().filter_map(|text| text.parse().ok()).collect(),
        (None, None) => Vec::new(),
    };
    // The view, the sentinels' neighbours and the commands to try all use this one.
    let local = IpAddr::V4(Ipv4Addr::LOCALHOST);
    if !bind.iter().any(|ip| *ip == local || *ip == IpAddr::V4(Ipv4Addr::UNSPECIFIED)) {
        bind.push(local);
    }
    for ip in &bind {
        if !ip.is_loopback() && !has_password {
            return Err(format!(
                "without a password the nodes listen on loopback addresses only, and {ip} is not \
                 one: add --password-file FILE, or leave out --bind"
            ));
        }
        if let Err(error) = TcpListener::bind((*ip, 0)) {
            return Err(format!(
                "cannot listen on {ip}: {error}; --bind takes addresses of this machine"
            ));
        }
    }
    Ok(bind)
}

/// The address under which members and clients find each other.
fn choose_ip(options: &UpOptions, old: Option<&State>, bind: &[IpAddr]) -> IpAddr {
    if let Some(ip) = options.announce_ip {
        return ip;
    }
    if options.bind.is_none()
        && let Some(ip) = old.and_then(|old| old.ip.parse().ok())
    {
        return ip;
    }
    match bind.first() {
        Some(ip) if ip.is_unspecified() => own_address(*ip),
        Some(ip) => *ip,
        None => IpAddr::V4(Ipv4Addr::LOCALHOST),
    }
}

/// The address that this machine uses towards others. Connecting a UDP socket sends nothing; it
/// only asks the routing table. The addresses are from the ranges kept for documentation.
fn own_address(unspecified: IpAddr) -> IpAddr {
    let (target, fallback) = match unspecified {
        IpAddr::V4(_) => (IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V4(Ipv4Addr::LOCALHOST)),
        IpAddr::V6(_) => (
            IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
            IpAddr::V6(Ipv6Addr::LOCALHOST),
        ),
    };
    let ask = || {
        let socket = UdpSocket::bind((unspecified, 0))?;
        socket.connect((target, 9))?;
        socket.local_addr()
    };
    ask().map_or(fallback, |address| address.ip())
}

fn choose_members(
    options: &UpOptions,
    old: Option<&State>,
    bind: &[IpAddr],
    notes: &mut Vec<String>,
) -> Result<Vec<MemberRecord>, String> {
    let mut taken = BTreeSet::new();
    let mut members = Vec::new();
    let nodes = options.replicas.map(|replicas| replicas + 1);
    for (kind, wanted, default, base, default_base) in [
        (Kind::Node, nodes, DEFAULT_REPLICAS + 1, options.base_port, DEFAULT_BASE_PORT),
        (
            Kind::Sentinel,
            options.sentinels,
            DEFAULT_SENTINELS,
            options.sentinel_port,
            DEFAULT_SENTINEL_PORT,
        ),
    ] {
        let old: Vec<&MemberRecord> =
            old.into_iter().flat_map(|old| &old.members).filter(|m| m.kind == kind).collect();
        let word = kind.word();
        let count =
            wanted.map_or(if old.is_empty() { default.into() } else { old.len() }, usize::from);
        if count < old.len() {
            return Err(format!(
                "the directory holds {} {word}s, and {count} were requested: a group can grow but \
                 not shrink; use another --dir, or delete the directory",
                old.len()
            ));
        }
        let mut next = base.unwrap_or(default_base);
        for index in 0..count {
            let name = format!("{word}-{}", index + 1);
            let kept = old.get(index).map(|m| m.port).filter(|_| base.is_none());
            let port = free_port(kept.unwrap_or(next), None, &name, bind, &mut taken, notes)?;
            next = port.saturating_add(1);
            members.push(MemberRecord { name, kind, port, process: None });
        }
    }
    let sentinels = members.iter().filter(|m| m.kind == Kind::Sentinel).count();
    if options.sync && sentinels < 3 {
        return Err(format!(
            "--sync needs at least 3 sentinels, not {sentinels}: add --sentinels 3"
        ));
    }
    if options.quorum.is_some_and(|quorum| usize::from(quorum) > sentinels) {
        return Err(format!("a quorum cannot be larger than the number of sentinels, {sentinels}"));
    }
    Ok(members)
}

/// The nodes of a cluster. Once it is made, it grows and shrinks by commands, not here.
fn choose_cluster(
    options: &UpOptions,
    old: Option<&State>,
    bind: &[IpAddr],
    notes: &mut Vec<String>,
) -> Result<Vec<MemberRecord>, String> {
    let old = old.map(|old| old.members.as_slice()).unwrap_or_default();
    let replicas = options.replicas.unwrap_or(DEFAULT_CLUSTER_REPLICAS);
    let wanted =
        usize::from(options.masters.unwrap_or(DEFAULT_MASTERS)) * (usize::from(replicas) + 1);
    let is_asked = options.masters.is_some() || options.replicas.is_some();
    let count = if is_asked || old.is_empty() { wanted } else { old.len() };
    if !old.is_empty() && count != old.len() {
        return Err(format!(
            "the directory holds a cluster of {} nodes, and {count} were requested: leave out \
             --masters and --replicas, or use another --dir",
            old.len()
        ));
    }
    let mut taken = BTreeSet::new();
    let mut next = options.base_port.unwrap_or(DEFAULT_BASE_PORT);
    let mut members = Vec::new();
    for index in 0..count {
        let name = format!("node-{}", index + 1);
        let kept = old.get(index).map(|m| m.port).filter(|_| options.base_port.is_none());
        let first = kept.unwrap_or(next);
        let port = free_port(first, Some(BUS_PORT), &name, bind, &mut taken, notes)?;
        next = port.saturating_add(1);
        members.push(MemberRecord { name, kind: Kind::Node, port, process: None });
    }
    Ok(members)
}

/// The first port from `first` on that nobody listens on, and on none so far `above` it.
fn free_port(
    first: u16,
    above: Option<u16>,
    name: &str,
    bind: &[IpAddr],
    taken: &mut BTreeSet<u16>,
    notes: &mut Vec<String>,
) -> Result<u16, String> {
    let is_free = |port: u16| bind.iter().all(|ip| TcpListener::bind((*ip, port)).is_ok());
    let mut passed_over = Vec::new();
    for port in first..=u16::MAX {
        if taken.contains(&port) {
            continue;
        }
        let second = above.map(|above| port.checked_add(above));
        if !is_free(port) || second.is_some_and(|port| !port.is_some_and(is_free)) {
            passed_over.push(port.to_string());
            continue;
        }
        taken.insert(port);
        if !passed_over.is_empty() {
            notes.push(format!(
                "port {} is taken or not allowed: {name} uses {port}",
                passed_over.join(", ")
            ));
        }
        return Ok(port);
    }
    Err(format!(
        "no free port from {first} on for {name}; --base-port and --sentinel-port choose others"
    ))
}

struct FoundMaster {
    index: usize,
    config_epoch: u64,
}

/// Who was master last: the word of the sentinel with the highest config epoch; without one, the
/// first node whose file follows nobody.
fn find_master(old: Option<&State>, files: &[ConfFile]) -> Option<FoundMaster> {
    let old = old?;
    let mut best: Option<FoundMaster> = None;
    for (member, conf) in old.members.iter().zip(files) {
        let Some(monitor) = conf.get(&format!("sentinel monitor {MASTER_NAME}")) else { continue };
        let is_it = |m: &MemberRecord| {
            m.kind == Kind::Node && monitor.get(1).is_some_and(|port| *port == m.port.to_string())
        };
        let Some(index) = old.members.iter().position(is_it) else { continue };
        debug_assert_eq!(member.kind, Kind::Sentinel);
        let config_epoch =
            conf.number(&format!("sentinel config-epoch {MASTER_NAME}")).unwrap_or(0);
        if best.as_ref().is_none_or(|best| config_epoch > best.config_epoch) {
            best = Some(FoundMaster { index, config_epoch });
        }
    }
    best.or_else(|| {
        let follows_nobody = |(member, conf): (&MemberRecord, &ConfFile)| {
            member.kind == Kind::Node
                && conf.get("replicaof").is_none()
                && conf.get("slaveof").is_none()
        };
        let index = old.members.iter().zip(files).position(follows_nobody)?;
        Some(FoundMaster { index, config_epoch: 0 })
    })
}

/// Forty random hexadecimal digits; `None` without a random source, and the sentinel makes its own.
pub fn random_id() -> Option<String> {
    use std::io::Read;
    let mut bytes = [0u8; 20];
    std::fs::File::open("/dev/urandom").ok()?.read_exact(&mut bytes).ok()?;
    Some(hex::encode(bytes))
}

#[cfg(test)]
mod tests;
