//! The file of `group-settings`, and the connection on which a replica forwards a change.

use crate::io::worker::Shared;
use net::{Client, Stream};
use node::Node;
use node::group_settings::{Forward, Image, Stamp};
use os::time::{Duration, Instant};
use resp::Value;
use runtime::state_file;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const NAME: &str = "redoubt-settings";
const CONNECT: Duration = Duration::from_secs(2);
/// In sync mode the master answers when the members have the change, which may take an election.
const ANSWER: Duration = Duration::from_secs(30);
/// How long a change may take to reach this node in the stream, and how often that is checked.
const CATCH_UP: Duration = Duration::from_secs(5);
const CHECK: Duration = Duration::from_millis(1);

/// Reads the file, and returns its path. A damaged one stops the start, or revoked logins would work again.
pub fn open(node: &Node, suffix: &str) -> Result<PathBuf, String> {
    let path = os::folder().join(format!("{NAME}{suffix}"));
    if !node.access.group_settings.is_on() {
        if os::fs::exists(&path).unwrap_or(false) {
            let text = format!(
                "{} is ignored without `group-settings yes`: the configured users count.",
                path.display()
            );
            crate::log::write(crate::log::WARNING, &text);
        }
        return Ok(path);
    }
    node.start_group_settings(read(&path).map_err(|why| {
        format!(
            "Cannot read {}: {why}. Replace it with another node's copy, or delete it if another node is the master.",
            path.display()
        )
    })?);
    Ok(path)
}

pub(super) fn read(path: &Path) -> Result<Option<Image>, String> {
    match state_file::read_durably(path) {
        Ok(text) => Image::parse(&text).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Runs a change on the master, on a thread of its own.
pub fn forward(shared: &Arc<Shared>, change: Forward) {
    let (sender, receiver) = os::mpsc::channel::<Forward>();
    let own = Arc::clone(shared);
    match runtime::spawn("forward", move || {
        receiver.recv().into_iter().for_each(|change| run(&own, change))
    }) {
        Ok(()) => drop(sender.send(change)),
        Err(why) => change.refuse(&shared.node, &why),
    }
}

fn run(shared: &Shared, mut change: Forward) {
    let node = &shared.node;
    if let Some((version, reply)) = change.made.take() {
        return change.finish(node, crate::bus::settings::await_shards(node, version, reply));
    }
    let mut master = match prepare(shared, &change) {
        Ok(master) => master,
        Err(why) => return change.refuse(node, &why.to_string()),
    };
    let mut reply = Vec::new();
    for (index, words) in change.commands.iter().enumerate() {
        match master.send(words).and_then(|()| master.receive_raw()) {
            // The root has made the change.
            Ok(bytes) if bytes.starts_with(b"-PARTIAL") => reply = bytes,
            Ok(bytes) if index == 0 && bytes.starts_with(b"-NOPERM") => {
                let why = "this replica's `masteruser` may not run the command on the master. Send it there.";
                let in_cluster = "this node's `masteruser` may not run the command on the root shard's master. Send it there.";
                return change
                    .refuse(node, if node.slots.cluster.is_on() { in_cluster } else { why });
            }
            Ok(bytes) if index == 0 && bytes.starts_with(b"-") => {
                return change.finish(node, Some(bytes));
            }
            Ok(bytes) if !bytes.starts_with(b"-") => reply = bytes,
            // A part of it may have run.
            _ => return change.finish(node, None),
        }
    }
    // The client's next command should see the change. It is made, whether or not it arrives in time.
    if let Ok(stamp) = stamp_of(&mut master) {
        catch_up(node, stamp);
    }
    change.finish(node, Some(reply));
}

/// Logs in, and judges the client by the master's users: this node's may lag behind a revocation.
fn prepare(shared: &Shared, change: &Forward) -> io::Result<Client> {
    let (host, port) = &change.master;
    let unreachable =
        |error| io::Error::other(format!("the master at {host}:{port} cannot be used: {error}"));
    let mut master = connect(shared, change).map_err(unreachable)?;
    let stamp = stamp_of(&mut master).map_err(unreachable)?;
    if !catch_up(&shared.node, stamp) {
        return Err(io::Error::other("this replica lags behind. Send the command to the master."));
    }
    match change.is_allowed(&shared.node) {
        true => Ok(master),
        false => Err(io::Error::other("the user has lost the permission.")),
    }
}

/// Connects to a master as a replica would.
pub(crate) fn dial(
    shared: &Shared,
    (host, port): &(String, u16),
    timeout: Duration,
) -> io::Result<Client> {
    let source = crate::io::migrate::source_address(shared)?;
    let mut stream =
        Stream::connect_from(source, os::net::resolve(host, *port)?, CONNECT.min(timeout))?;
    if shared.node.base.shared_settings().config.tls_replication {
        stream.start_tls(shared.tls.connect(host)?)?;
    }
    stream.set_timeout(timeout);
    Ok(Client::new(stream, usize::MAX))
}

fn connect(shared: &Shared, change: &Forward) -> io::Result<Client> {
    let mut master = dial(shared, &change.master, ANSWER)?;
    if let Some(id) = &change.master_id {
        match master.call(&["HELLO", "2", "EXPECT", id])? {
            Value::Error(text) if text.starts_with(b"WRONGNODE") => {
                return Err(io::Error::other("another node has its address"));
            }
            _ => {}
        }
    }
    if let Some(words) = &change.login {
        crate::io::peers::log_in(&shared.node, &mut master, words)?;
    }
    Ok(master)
}

fn stamp_of(master: &mut Client) -> io::Result<Stamp> {
    match master.call(&["REPLCONF", "group-settings", "1"])? {
        Value::Error(text) if text.starts_with(b"ERR") => {
            Err(io::Error::other("it does not have `group-settings yes`"))
        }
        Value::Error(text) => Err(io::Error::other(String::from_utf8_lossy(&text))),
        reply => {
            Ok(Image::parse(reply.as_bytes().unwrap_or_default()).map_err(io::Error::other)?.stamp)
        }
    }
}

fn catch_up(node: &Node, stamp: Stamp) -> bool {
    let begun = Instant::now();
    while node.access.group_settings.stamp() < stamp
        && begun.elapsed() < CATCH_UP
        && !runtime::has_ended()
    {
        os::thread::sleep(CHECK);
    }
    node.access.group_settings.stamp() >= stamp
}
