//! The web console: a page, and a JSON API that polls a group or cluster as an ordinary client.
//!
//! The console has no password of its own. Each session connects with its user's credentials, so the nodes enforce the ACLs.
//! Only the `recorder` may use a login of the process, and only for charts and failovers.

mod actions;
mod api;
mod assets;
mod data;
mod distant;
mod history;
mod hot_keys;
mod load;
mod overview;
mod recorder;
mod report;
mod routers;
mod session;
mod settings;
mod timeline;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use topology::{Address, Login, Member, Options};

use crate::{Listen, guard, serve};

pub use distant::Distant;
pub use history::History;
pub use routers::Router;

/// The console's port unless another is given.
pub const DEFAULT_PORT: u16 = 8379;

/// Runs `doctor` on some members.
pub type Doctor = fn(&[Member], &Options) -> Vec<Finding>;

/// What the console shows.
pub struct Target {
    /// Members from which the others are discovered.
    pub seeds: Vec<Address>,
    /// Connect to members with TLS.
    pub tls: Option<topology::Tls>,
    /// Admit only local browsers while the nodes need no password.
    pub protected_mode: bool,
    /// The source of findings.
    pub doctor: Doctor,
    /// The supervisor of the members' processes, if there is one.
    pub control: Option<Arc<dyn Control>>,
    /// Where charts and failovers are kept.
    pub history: Arc<History>,
    /// The login with which they are recorded while no page is open. It is asked for once a second.
    pub own_login: Box<dyn Fn() -> Option<Login> + Send + Sync>,
    /// The routers to show. It may block.
    pub routers: Box<dyn Fn() -> Vec<Router> + Send + Sync>,
    /// The members in another site.
    pub distant: Distant,
}

/// A finding of `doctor`.
#[derive(Serialize)]
pub struct Finding {
    /// The group or shard.
    pub group: String,
    /// `broken`, `risk` or `advice`.
    pub grade: &'static str,
    /// What is wrong and what to do.
    pub text: String,
}

/// A supervised process.
#[derive(Clone, Debug, Serialize)]
pub struct Process {
    /// Such as `node-1`.
    pub name: String,
    /// `host:port`, as it is announced.
    pub address: String,
    /// Such as `running`, `paused` or `killed`.
    pub state: String,
    /// Otherwise it is a data node.
    pub is_sentinel: bool,
}

/// What can be done to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// SIGKILL
    Kill,
    /// SIGSTOP
    Pause,
    /// SIGCONT
    Resume,
    /// Start it again.
    Start,
}

/// A supervisor of processes. Its methods may block.
pub trait Control: Send + Sync {
    /// All processes, running or not.
    fn processes(&self) -> Vec<Process>;

    /// Returns a sentence for the user either way.
    fn act(&self, action: Action, name: &str) -> Result<String, String>;
}

pub(crate) fn routes(target: Target) -> axum::Router {
    api::routes(session::Sessions::new(target)).merge(assets::routes())
}

/// Serves the console on a new thread and returns its URL.
pub fn start(listen: Listen, target: Target) -> Result<String, String> {
    let scheme = if listen.tls.is_some() { "https" } else { "http" };
    let routes = guard::same_origin(routes(target), &listen.allowed_hosts, "--allowed-hosts");
    let addr = serve::spawn(listen, routes)?;
    Ok(match addr.ip().is_unspecified() {
        true => format!("{scheme}://localhost:{}/", addr.port()),
        false => format!("{scheme}://{addr}/"),
    })
}

/// Why a request failed, in words for the page.
#[derive(Debug, PartialEq)]
enum Error {
    Login(String),
    Forbidden(String),
    Conflict(String),
    Unavailable(String),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}
