//! Entry points for the fuzz targets, which the unit tests also run on seeded input.

use crate::session::{Context, Replay, Session, Settings, Shape};
use stdx::MonoMs;
use topology::{Address, Claim, Liveness, Topology};

/// A context whose masters have these ports and equal shares of the slots. More than one make a cluster.
pub(crate) fn context(ports: &[u16]) -> Context {
    let share = topology::SLOTS / ports.len() as u16;
    let nodes = ports.iter().zip(0..).map(|(&port, index)| Claim {
        slots: vec![index * share..=(index + 1) * share - 1],
        ..Claim::sole_master(Address::new("127.0.0.1", port), 1, Liveness::Up)
    });
    let settings = Settings {
        refuses_sentinels: true,
        machine_ports: None,
        logs_in_by_certificate: false,
        is_moving_in: Default::default(),
        shape: if ports.len() > 1 { Shape::Cluster } else { Shape::Group },
        splits_transactions: true,
        pins_database_0: false,
        allows_unconfined_scripts: false,
        databases: 2,
        hold_timeout_ms: 10_000,
        held_bytes_max: 1 << 20,
        reply_bytes_max: 1 << 20,
        replay: Replay::Auto,
    };
    let topology = Topology::of(&nodes.collect::<Vec<_>>());
    Context {
        now: MonoMs(10_000),
        settings,
        topology,
        layout: crate::cluster::Layout::Agreed,
        failover_at: None,
        owner_changes: 0,
        outages: Default::default(),
        stats: Default::default(),
        common: Default::default(),
        spare_bytes: 0,
    }
}

pub(crate) const HELLO: &str = "*2\r\n$4\r\nrole\r\n$6\r\nmaster\r\n";

/// The reply of a node in sync mode to ROUTER HELLO.
pub(crate) const OFFER: &str = "*6\r\n$4\r\nsync\r\n$0\r\n\r\n$1\r\n1\r\n:0\r\n$0\r\n\r\n:0\r\n";

/// Drives a session. `;` separates events, and the first byte of each says what happens; the rest is what a peer sends.
pub fn session(data: &[u8]) {
    let ports: &mut [u16] = if data.first() == Some(&b'C') { &mut [1, 2] } else { &mut [1] };
    let (mut cx, mut session) = (context(ports), Session::new(false));
    for (event, bytes) in data.split(|&byte| byte == b';').filter_map(<[u8]>::split_first) {
        let link = usize::from(*event).checked_rem(session.links.len());
        match (event, link) {
            (b'c', _) => session.input.extend(bytes),
            (b'0' | b'1' | b'h' | b'i', Some(at)) => {
                session.links[at].input.extend(if event.is_ascii_digit() {
                    bytes
                } else {
                    HELLO.as_bytes()
                });
                session.receive(&cx, at);
            }
            (b'o' | b'p', Some(at)) => {
                session.links[at].input.extend(OFFER.as_bytes());
                session.receive(&cx, at);
            }
            (b'w', _) => session.links.iter_mut().for_each(|link| link.output = Default::default()),
            (b'x' | b'y', Some(at)) => session.link_closed(&cx, at),
            (b't', _) => cx.now = cx.now + 3000,
            (b'f', _) => {
                ports[0] ^= 4;
                cx.topology = context(ports).topology;
                session.topology_changed(&cx, true);
            }
            (b'e', _) => session.end_input(cx.now),
            _ => {}
        }
        session.step(&cx);
    }
}
