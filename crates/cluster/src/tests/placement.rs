//! Zones, and nodes that change their shard.

use super::net::{Net, name};
use super::{Bench, beat, header_of, id};
use crate::bus::{Beat, Body, Extension};
use crate::{Input, Options};

#[test]
fn the_replica_that_migrates_is_outside_the_orphans_zone() {
    for (zones, migrant) in
        [(["a", "b", "b", "c"], 5), (["a", "b", "c", "b"], 3), (["a", "b", "c", "a"], 5)]
    {
        let mut net = Net::new();
        for (host, zone) in [0, 1, 3, 5].into_iter().zip(zones) {
            net.call(host, |machine, now| {
                machine.set_options(now, Options { zone: zone.into(), ..machine.options().clone() })
            });
        }
        net.call(5, |machine, now| machine.replicate(now, &name(0), true)).unwrap();
        net.run(1000);
        net.kill(4);
        net.within(60_000, |net| net.machine(migrant).master_id() == Some(name(1)));
        net.run(1000);
        assert_eq!(net.machine(8 - migrant).master_id(), Some(name(0)));
        assert!(!net.machine(migrant).own_report().is_guest);
    }
}

#[test]
fn a_new_replica_names_its_masters_shard_only_as_a_replica() {
    let [me, master, own, theirs] = [b'5', b'1', b'a', b'b'].map(id);
    let mut bench = Bench::new(&format!(
        "{me} 10.0.0.1:7000@17000,,shard-id={own} myself,master - 0 0 5 connected\n\
         {master} 10.0.0.2:7000@17000,,shard-id={theirs} master - 0 0 1 connected 0-16383\n\
         vars currentEpoch 5 lastVoteEpoch 0\n"
    ));
    let conn = bench.accept(1);
    bench.instant_disk = false;
    bench.machine.replicate(bench.now, &master, true).unwrap();
    for (role, shard) in [(None, own), (Some(master), theirs)] {
        bench.receive(conn, &header_of(master, 1, (0..crate::SLOTS).collect()), &beat(Beat::Ping));
        let (_, pong) = bench.sent.pop().unwrap();
        let Body::Heartbeat { extensions, .. } = pong.body else { panic!("not a heartbeat") };
        assert_eq!((pong.header.master, extensions), (role, vec![Extension::Shard(shard)]));
        let token = bench.persists.last().unwrap().0;
        bench.input(Input::Persisted { token });
    }
}
