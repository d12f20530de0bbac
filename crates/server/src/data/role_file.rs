//! Keeps the role machine's [`Record`] and [`Identity`] in the data directory.

use super::config_file::ConfigFile;
use crate::log::WARNING;
use config::Config;
use node::Node;
use os::fs;
use role::{Assignment, Boot, Endpoint, Identity, Input, Record, Remember};
use runtime::state_file;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

const NAME: &str = "redoubt-role";
const IDENTITY: &str = "redoubt-id";
/// In format 1 this empty file stands for [`Record::watched`]. Nodes that share a directory share
/// it, so it stays until no sentinel watches any more.
const WATCHED_MARKER: &str = "redoubt-watched";

/// The role file and the identity file of a data node.
pub struct RoleFile {
    path: PathBuf,
    /// What the file is known to say.
    stored: Mutex<Record>,
    identity_path: PathBuf,
    stored_identity: Mutex<Option<Identity>>,
}

impl RoleFile {
    /// Reads the file, if there is one, and collects what the role machine starts from.
    pub fn open(config: &Config, file: &ConfigFile) -> (RoleFile, Boot) {
        let suffix = super::file_suffix(config, file);
        let [path, identity_path] =
            [NAME, IDENTITY].map(|name| os::folder().join(format!("{name}{suffix}")));
        let read = |path: &PathBuf| {
            String::from_utf8_lossy(&state_file::read_durably(path).unwrap_or_default())
                .into_owned()
        };
        let stored = Record::parse(&read(&path));
        let stored_identity = Identity::parse(&read(&identity_path));
        let mut identity = stored_identity
            .clone()
            .unwrap_or_else(|| Identity { node: super::random_hex(40), ..Identity::default() });
        if let Some(id) = file.container.as_ref().and_then(|container| container.node_id.clone()) {
            identity.node = id;
        }
        let mut record = stored.clone();
        record.watched |= fs::exists(path.with_file_name(WATCHED_MARKER)).unwrap_or(false);
        let address = record.assignment.as_ref().map(|assignment| assignment.address);
        let boot = Boot {
            configured: config
                .replicaof
                .clone()
                .map(|at| Endpoint { host: at.host, port: at.port }),
            port: config.port,
            in_cluster: config.cluster_enabled,
            remember: match file.container {
                _ if config.cluster_enabled => Remember::Never,
                Some(_) => Remember::Always,
                None if file.holds_role => Remember::Never,
                None => Remember::WhenWatched,
            },
            has_same_address: address.is_some_and(os::sys::is_local_address),
            record,
            identity,
        };
        (
            RoleFile {
                path,
                stored: Mutex::new(stored),
                identity_path,
                stored_identity: Mutex::new(stored_identity),
            },
            boot,
        )
    }

    /// Writes the identity and the record now.
    pub fn save(&self, node: &Arc<Node>) {
        let results = [
            (&self.identity_path, self.store_identity(node)),
            (&self.path, self.store(node, true)),
        ];
        for (path, result) in results {
            if let Err(error) = result {
                let path = path.display();
                crate::log::write(WARNING, &format!("Cannot save the role in {path}: {error}"));
            }
        }
        if let Some(assignment) = node.ha.role().ask(|role| role.record().assignment.clone()) {
            compare_masters(node, assignment);
        }
    }

    /// Writes the files that are out of date. The next call retries a failure.
    pub fn refresh(&self, node: &Node) {
        let _ = self.store_identity(node);
        let _ = self.store(node, false);
    }

    fn store_identity(&self, node: &Node) -> io::Result<()> {
        let mut stored = self.stored_identity.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = node.ha.role().ask(|role| {
            // A server that has never been in a group leaves no file.
            let is_needed =
                stored.is_some() || role.record().watched || role.identity().group.is_some();
            Some(role.identity())
                .filter(|identity| is_needed && stored.as_ref() != Some(identity))
                .cloned()
        });
        if let Some(identity) = changed {
            state_file::replace(&self.identity_path, identity.text().as_bytes(), false)?;
            *stored = Some(identity);
        }
        Ok(())
    }

    fn store(&self, node: &Node, even_if_unchanged: bool) -> io::Result<()> {
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let record = node.ha.role().ask(|role| role.record().clone());
        if record == *stored && !even_if_unchanged {
            return Ok(());
        }
        if stored.watched && !record.watched {
            let _ = fs::remove_file(self.path.with_file_name(WATCHED_MARKER));
        }
        let result = state_file::replace(&self.path, record.text().as_bytes(), false);
        match result {
            Ok(()) => *stored = record,
            // Deleting works on a full disk, and keeps the old role from coming back.
            Err(_) if record.assignment.is_none() => {
                state_file::forget(&self.path);
                let _ = fs::remove_file(&self.path);
            }
            Err(_) => {}
        }
        result
    }
}

/// Tells the machine if the assigned and the configured master have the same address. Resolving
/// names can take long, so it has its own thread.
fn compare_masters(node: &Arc<Node>, assignment: Assignment) {
    let (Some(configured), Some(assigned)) =
        (assignment.configured.clone(), assignment.role.clone())
    else {
        return;
    };
    let node = Arc::clone(node);
    let spawned = runtime::spawn("role", move || {
        let resolve = |at: Endpoint| -> Vec<SocketAddr> {
            os::net::resolve(at.host.as_str(), at.port).into_iter().flatten().collect()
        };
        let assigned = resolve(assigned);
        if resolve(configured).iter().any(|address| assigned.contains(address)) {
            node.ha().role_input(Input::SameAsConfigured(assignment));
        }
    });
    if let Err(why) = spawned {
        crate::log::write(WARNING, &why);
    }
}
