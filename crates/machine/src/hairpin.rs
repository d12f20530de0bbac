//! Lets a machine reach itself under its `announce` address, which NAT may route only for others.

use group::wire::Local;
use os::time::Duration;
use std::net::SocketAddr;

const TIMEOUT: Duration = Duration::from_millis(500);
/// A name may come to mean another machine, whose ports then answer.
const PERIOD: Duration = Duration::from_secs(3);

/// Keeps aliases for the Sentinel port and these other `ports`, while `host` does not answer there.
pub fn watch(host: &str, ports: [u16; 2], local: &Local) -> Result<(), String> {
    let Ok(own) = local.host.parse() else { return Ok(()) };
    if host.parse().is_ok_and(os::net::is_local_address) {
        return Ok(());
    }
    let (host, port) = (host.to_owned(), local.port);
    runtime::spawn("hairpin", move || {
        while !runtime::has_ended() {
            if let Ok(addresses) = os::net::resolve(&host, port) {
                let silent = addresses.filter(|at| {
                    !os::net::is_local_address(at.ip()) && !os::alias::is_reachable(*at, TIMEOUT)
                });
                os::alias::set(
                    silent
                        .flat_map(|at| {
                            [port, ports[0], ports[1]]
                                .map(|port| (SocketAddr::new(at.ip(), port), own))
                        })
                        .collect(),
                );
            }
            os::thread::sleep(PERIOD);
        }
    })
}
