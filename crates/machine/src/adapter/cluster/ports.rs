//! Tests the data and Sentinel ports of the other machines of this shard. The bus cannot tell that a firewall has closed one.
//!
//! A test only opens a TCP connection, which succeeds however busy or paused the server is.

use crate::{lock, now};
use group::wire::{Id, Machine};
use os::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

const PERIOD: Duration = Duration::from_secs(2);

/// A machine's ID, process, host and port.
type Target = (Id, Id, String, u16);

/// Since when each port has failed every test. A port's thread ends when its entry is dropped.
#[derive(Default)]
pub struct Ports(BTreeMap<Target, Arc<Mutex<Option<MonoMs>>>>);

impl Ports {
    /// Tests these machines from now on, from the address `source`.
    pub fn watch(&mut self, machines: &[&Machine], source: Option<IpAddr>) {
        let targets = Vec::from_iter(machines.iter().flat_map(|it| {
            [it.data_port, it.sentinel_port].map(|port| (it.id, it.run, it.host.clone(), port))
        }));
        self.0.retain(|target, _| targets.contains(target));
        for target in targets {
            if self.0.contains_key(&target) {
                continue;
            }
            let (result, (_, _, host, port)) = (Arc::new(Mutex::new(None)), target.clone());
            let shared = Arc::downgrade(&result);
            let test = move || {
                while let Some(result) = shared.upgrade().filter(|_| !runtime::has_ended()) {
                    let (begun, since) = (now(), *lock(&result));
                    // A name that does not resolve says nothing about the port.
                    let has_failed = os::net::resolve(&host, port)
                        .is_ok_and(|to| net::Stream::connect_from(source, to, PERIOD).is_err());
                    *lock(&result) = since.or(Some(begun)).filter(|_| has_failed);
                    os::thread::sleep(
                        PERIOD.saturating_sub(Duration::from_millis(now().since(begun))),
                    );
                }
            };
            if runtime::spawn("port-test", test).is_ok() {
                self.0.insert(target, result);
            }
        }
    }

    /// The failing ports of each machine that has had one for so long, and for at least two tests.
    pub fn silent(&self, now: MonoMs, for_ms: u64) -> BTreeSet<(Id, u16)> {
        let for_ms = for_ms.max(2 * PERIOD.as_millis() as u64);
        let failing = self
            .0
            .iter()
            .filter_map(|((id, _, _, port), since)| Some((*id, *port, now.since((*lock(since))?))));
        crate::observe::silent_ports(&Vec::from_iter(failing), for_ms + 1)
    }
}
