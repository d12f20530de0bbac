//! The lines to type to try a set-up, as it is now.

use std::path::Path;

use super::layout;
use super::options::DEFAULT_DIR;
use super::snapshot::Snapshot;
use super::state::MachinePorts;

/// What to type, one line each, without indentation.
pub fn lines(snapshot: &Snapshot) -> Vec<String> {
    if snapshot.cluster && snapshot.machines.is_empty() {
        return cluster_lines(snapshot);
    }
    if !snapshot.machines.is_empty() {
        return machine_lines(snapshot);
    }
    let program = program();
    let node = snapshot
        .nodes
        .iter()
        .find(|node| Some(&node.member.name) == snapshot.master.as_ref())
        .or(snapshot.nodes.first())
        .map_or(0, |node| node.member.port);
    let sentinel = snapshot.sentinels.first().map_or(0, |sentinel| sentinel.member.port);
    let name = stdx::shell_word(&snapshot.master_name);
    let dir = dir_option(&snapshot.dir);
    let mut lines = Vec::new();
    if snapshot.password {
        lines.push("export REDISCLI_AUTH='the password'   # for all lines below".into());
    }
    lines.push(format!("redis-cli -p {node} set greeting hello"));
    lines.push(format!("{program} cli -p {sentinel} sentinel get-master-addr-by-name {name}"));
    lines.extend(router_line(snapshot));
    lines.push(python(snapshot));
    lines.push(format!("{program} kill{dir} master   # a replica takes over"));
    lines.push(format!("{program} status{dir}   # show the current roles"));
    if let Some(master) = &snapshot.master {
        lines.push(format!(
            "{program} start{dir} {master}   # the old master comes back as a replica"
        ));
    }
    lines.push(format!("{program} down{dir}   # stop everything, keep the data"));
    lines
}

/// The same for machines of `redoubt node`.
fn machine_lines(snapshot: &Snapshot) -> Vec<String> {
    let (program, dir) = (program(), dir_option(&snapshot.dir));
    let leading = snapshot.nodes.iter().find(|node| snapshot.cluster && node.follows.is_none());
    let master = snapshot
        .master
        .as_ref()
        .or(leading.map(|node| &node.member.name))
        .map_or("node-1", String::as_str);
    let victim = if snapshot.cluster { master } else { "master" };
    let spared = snapshot.nodes.iter().position(|node| node.member.name != master).unwrap_or(0);
    let MachinePorts { port, sentinel_port } = snapshot.machines[spared];
    let login = "export REDISCLI_AUTH='the password'   # for all lines below";
    let lines = [
        format!("redis-cli -p {port} incr visits   # any machine's port reaches the master"),
        format!("{program} group status 127.0.0.1:{sentinel_port}"),
        format!("{program} kill{dir} {victim}   # a replica takes over"),
        format!("{program} start{dir} {master}   # the old master comes back as a replica"),
        format!("{program} down{dir}   # stop everything, keep the data"),
    ];
    snapshot
        .password
        .then(|| login.to_owned())
        .into_iter()
        .chain(router_line(snapshot))
        .chain(lines)
        .collect()
}

/// The same for a cluster.
fn cluster_lines(snapshot: &Snapshot) -> Vec<String> {
    let (program, dir) = (program(), dir_option(&snapshot.dir));
    let port = snapshot.nodes.first().map_or(0, |node| node.member.port);
    let master = snapshot.nodes.iter().find(|node| node.role.as_deref() == Some("master"));
    let master = master.map_or("node-1", |node| node.member.name.as_str());
    let mut lines = Vec::new();
    let (import, used) = match snapshot.password {
        true => ("import os; ", ", password=os.environ[\"REDISCLI_AUTH\"]"),
        false => ("", ""),
    };
    if snapshot.password {
        lines.push("export REDISCLI_AUTH='the password'   # for all lines below".into());
    }
    lines.extend(router_line(snapshot));
    lines.extend([
        format!("redis-cli -c -p {port} set greeting hello"),
        format!("{program} cli --cluster check 127.0.0.1:{port}"),
        format!(
            "python3 -c '{import}from redis.cluster import RedisCluster; c = \
             RedisCluster(\"127.0.0.1\", {port}{used}); c.set(\"greeting\", \"hello\"); \
             print(c.get(\"greeting\"))'"
        ),
        format!("{program} kill{dir} {master}   # its replica takes over"),
        format!("{program} status{dir}   # show the current roles"),
        format!("{program} start{dir} {master}   # it comes back as a replica"),
        format!("{program} down{dir}   # stop everything, keep the data"),
    ]);
    lines
}

fn router_line(snapshot: &Snapshot) -> Option<String> {
    let port = snapshot.router.as_ref()?.port;
    Some(format!(
        "redis-cli -p {port} incr visits   # the router's port never changes with a failover"
    ))
}

/// A client that asks the sentinels where the master is.
fn python(snapshot: &Snapshot) -> String {
    let sentinels: Vec<String> = snapshot
        .sentinels
        .iter()
        .map(|sentinel| format!("(\"127.0.0.1\", {})", sentinel.member.port))
        .collect();
    let (import, asked, used) = if snapshot.password {
        (
            "import os; p = os.environ[\"REDISCLI_AUTH\"]; ",
            ", sentinel_kwargs={\"password\": p}",
            ", password=p",
        )
    } else {
        ("", "", "")
    };
    format!(
        "python3 -c '{import}from redis.sentinel import Sentinel; m = Sentinel([{}]{asked})\
         .master_for(\"{}\"{used}); m.set(\"greeting\", \"hello\"); print(m.get(\"greeting\"))'",
        sentinels.join(", "),
        snapshot.master_name
    )
}

/// What to type to run this program: its bare name if the search path leads here, else its path.
pub fn program() -> String {
    let Ok(own) = std::env::current_exe() else { return "redoubt".into() };
    let name = own.file_name().unwrap_or_default();
    let found = std::env::var_os("PATH").is_some_and(|path| leads_to(&path, Path::new(name), &own));
    if found { stdx::shell_word(&name.to_string_lossy()) } else { path_word(&own) }
}

fn leads_to(path: &std::ffi::OsStr, name: &Path, own: &Path) -> bool {
    let first = std::env::split_paths(path).map(|dir| dir.join(name)).find(|file| file.exists());
    first.and_then(|file| file.canonicalize().ok()).is_some_and(|file| file == own)
}

/// A path as an argument of a printed command.
pub fn path_word(path: &Path) -> String {
    stdx::shell_word(&layout::display(path))
}

/// ` --dir DIR`, or nothing for the default folder below the current one.
fn dir_option(dir: &str) -> String {
    let default = std::env::current_dir().map(|here| here.join(DEFAULT_DIR));
    if default.is_ok_and(|default| default == Path::new(dir)) {
        return String::new();
    }
    format!(" --dir {}", path_word(Path::new(dir)))
}
