//! The routers' health. No node lists them, so the process that serves the console names them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;
use topology::{Address, Failure, Options, text};

use super::watch::TIMEOUT;
use super::{Target, lock};

const ASK_EVERY: Duration = Duration::from_millis(1500);

/// A router to show.
pub struct Router {
    /// Such as `node-1`, if it has a name besides its address.
    pub name: Option<String>,
    /// Where clients reach it.
    pub address: Address,
}

#[derive(Clone, Default, Serialize)]
pub struct Status {
    name: Option<String>,
    address: String,
    /// `routing`, `no master` or `down`; empty before the first answer.
    state: &'static str,
    detail: String,
    #[serde(skip)]
    asked_at: Option<Instant>,
    #[serde(skip)]
    is_asking: bool,
}

/// By address.
#[derive(Default)]
pub struct Routers(Arc<Mutex<BTreeMap<String, Status>>>);

impl Routers {
    /// The last answers. Old ones are renewed in the background, so that a hung router does not delay the page.
    pub fn statuses(&self, target: &Target) -> Vec<Status> {
        let routers = (target.routers)();
        let mut known = lock(&self.0);
        known.retain(|address, _| routers.iter().any(|it| it.address.to_string() == *address));
        for Router { name, address } in routers {
            let key = address.to_string();
            let status = known.entry(key.clone()).or_default();
            (status.name, status.address) = (name, key.clone());
            if status.is_asking || status.asked_at.is_some_and(|at| at.elapsed() < ASK_EVERY) {
                continue;
            }
            let options =
                Options { tls: target.tls.clone(), timeout: TIMEOUT, ..Options::default() };
            let shared = Arc::clone(&self.0);
            let ask = move || {
                let answer = ping(&address, &options);
                if let Some(status) = lock(&shared).get_mut(&key) {
                    ((status.state, status.detail), status.is_asking) = (answer, false);
                }
            };
            status.asked_at = Some(Instant::now());
            status.is_asking = super::watch::spawn(ask).is_ok();
        }
        known.values().cloned().collect()
    }
}

/// ROUTER PING needs no login.
fn ping(address: &Address, options: &Options) -> (&'static str, String) {
    match options.connect(address).and_then(|(mut client, _)| client.call(&["ROUTER", "PING"])) {
        Ok(reply) if reply.as_str() == Some("PONG") => ("routing", String::new()),
        Ok(reply) if reply.is_error("MASTERDOWN") => ("no master", text(&reply)),
        Ok(reply) => ("down", format!("it does not answer as a router: {}", text(&reply))),
        Err(error) => ("down", Failure::from(error).to_string()),
    }
}
