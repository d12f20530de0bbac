//! What clients are shown.

use super::{Bench, THREE, beat, header_of, id};
use crate::bus::{Beat, Body, EXTENSIONS, Extension, OURS, VIEWS};
use crate::{Asker, EndpointType, Redirect};

#[test]
fn texts_of_a_small_cluster() {
    let bench = Bench::new(THREE);
    let m = &bench.machine;
    // A link that does not stand yet is shown as such.
    let expected =
        THREE.replace("1 connected", "1 disconnected").replace("2 connected", "2 disconnected");
    let (nodes, _) = expected.split_once("vars").expect("whole");
    assert_eq!(m.nodes_text(Asker::default()), nodes);
    let info = m.info(0).to_string();
    for line in [
        "cluster_state:fail",
        "cluster_slots_assigned:16384",
        "cluster_slots_ok:16384",
        "cluster_known_nodes:4",
        "cluster_size:3",
        "cluster_current_epoch:7",
        "cluster_my_epoch:5",
        "cluster_stats_messages_sent:0",
        "total_cluster_links_buffer_limit_exceeded:0",
    ] {
        assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
    }
    assert_eq!(
        m.replicas_lines(&id(b'7'), Asker::default()).unwrap_err(),
        "ERR The specified node is not a master"
    );
    assert_eq!(m.replicas_lines(&id(b'1'), Asker::default()).expect("known").len(), 1);
    assert_eq!(m.count_failure_reports(&id(b'1')), Ok(0));
}

#[test]
fn slots_and_shards() {
    let mut bench = Bench::new(THREE);
    let shown = |bench: &Bench| bench.machine.slots_view(EndpointType::Ip, Asker::default());
    assert_eq!(shown(&bench)[1].1.len(), 1, "a replica that may have no data is not for clients");
    assert_eq!(
        bench.machine.shards_view(EndpointType::Ip, Asker::default())[1].nodes[1].health,
        "loading"
    );
    let mut header = header_of(id(b'7'), 1, (5001..=10_000).collect());
    (header.master, header.offset) = (Some(id(b'1')), 9);
    let conn = bench.accept(7);
    bench.receive(conn, &header, &beat(Beat::Ping));
    let slots = shown(&bench);
    assert_eq!(
        slots.iter().map(|(range, nodes)| (*range, nodes.len())).collect::<Vec<_>>(),
        [((0, 5000), 1), ((5001, 10_000), 2), ((10_001, 16_383), 1)]
    );
    assert_eq!(slots[2].1[0].meta, [("hostname", "two.example".to_string())]);
    let unknown = bench.machine.slots_view(EndpointType::Unknown, Asker::default());
    assert_eq!(unknown[1].1[0].endpoint.host, None);
    assert_eq!(unknown[1].1[0].meta, [("ip", "10.0.0.2".to_string())]);
    let shards = bench.machine.shards_view(EndpointType::Ip, Asker::default());
    assert_eq!(shards.len(), 3);
    assert_eq!(shards[1].nodes[1].health, "online");
    bench.receive(conn, &header, &Body::Fail(id(b'2')));
    let shards = bench.machine.shards_view(EndpointType::Ip, Asker::default());
    assert_eq!(shards[2].nodes[0].health, "fail");
}

#[test]
fn addresses_by_who_asks() {
    let mut bench = Bench::new(THREE);
    let mut options = bench.machine.options().clone();
    options.views.set("out", "own.example", 9000);
    bench.machine.set_options(bench.now, options);
    bench.run_ms(200);
    bench.connect_all();
    bench.sent.clear();
    let conn = bench.accept(1);
    let mut header = header_of(id(b'1'), 1, (5001..=10_000).collect());
    let told = |bench: &Bench| {
        bench.sent.iter().any(|(_, message)| match &message.body {
            Body::Heartbeat { extensions, .. } => {
                extensions.iter().any(|e| matches!(e, Extension::Unknown(VIEWS, _)))
            }
            _ => false,
        })
    };
    bench.receive(conn, &header, &beat(Beat::Ping));
    assert!(!told(&bench), "a node of another kind is not bothered");
    header.message_flags = EXTENSIONS | OURS;
    let text = b"out=one.example:9001,bad=:".to_vec();
    let extensions = vec![Extension::Unknown(VIEWS, text)];
    let gossip = Vec::new();
    bench.receive(conn, &header, &Body::Heartbeat { beat: Beat::Ping, gossip, extensions });
    assert!(told(&bench));
    let out = Asker { tls: false, view: Some("out") };
    let nodes = bench.machine.nodes_text(out);
    for part in [" own.example:9000@17000 ", " one.example:9001@17000 ", " 10.0.0.3:7000@17000,"] {
        assert!(nodes.contains(part), "{part} in {nodes}");
    }
    assert!(!bench.machine.nodes_text(Asker::default()).contains("one.example"));
    let slots = bench.machine.slots_view(EndpointType::Unknown, out);
    assert_eq!(slots[1].1[0].endpoint.host.as_deref(), Some("one.example"));
    let routes = bench.machine.routes(EndpointType::Ip);
    let plain = routes.place(6000).expect("it has an owner").plain.clone();
    let seen = |redirect: Redirect| routes.seen_from("out", redirect).to_string();
    assert_eq!(seen(Redirect::Moved(6000, plain.clone())), "MOVED 6000 one.example:9001");
    assert_eq!(seen(Redirect::Ask(100, plain.clone())), "ASK 100 one.example:9001");
    assert_eq!(seen(Redirect::Moved(11_000, plain)), "MOVED 11000 10.0.0.2:7000");
}

#[test]
fn replicas_stand_in_the_order_of_their_names_whoever_was_met_first() {
    let line = |digit: char| {
        let (id, master) = (digit.to_string().repeat(40), "1".repeat(40));
        format!("{id} 10.0.0.{digit}:7000@17000 slave {master} 0 1700000000000 1 connected\n")
    };
    let (nodes, vars) = THREE.split_once("vars").expect("whole");
    let bench = Bench::new(&format!("{nodes}{}{}vars{vars}", line('9'), line('3')));
    let lines = bench.machine.replicas_lines(&id(b'1'), Asker::default()).expect("known");
    let names: String = lines.iter().map(|line| &line[..1]).collect();
    assert_eq!(names, "379");
    let shards = bench.machine.shards_view(EndpointType::Ip, Asker::default());
    let ids: Vec<_> = shards[1].nodes.iter().map(|node| node.id).collect();
    assert_eq!(ids, [id(b'1'), id(b'3'), id(b'7'), id(b'9')]);
}

#[test]
fn who_is_not_to_become_master_is_no_heir() {
    let line = |digit: char, flags: &str| {
        let (id, master) = (digit.to_string().repeat(40), "5".repeat(40));
        format!("{id} 10.0.0.{digit}:7000@17000 {flags} {master} 0 1700000000000 1 connected\n")
    };
    let (nodes, vars) = THREE.split_once("vars").expect("whole");
    let (willing, unwilling) = (line('8', "slave"), line('9', "slave,nofailover"));
    let mut bench = Bench::new(&format!("{nodes}{willing}{unwilling}vars{vars}"));
    for open in [100, 6000] {
        assert_eq!(bench.machine.heirs(), []);
        bench.machine.set_slot(bench.now, open, crate::SetSlot::Stable, 0).expect("allowed");
    }
    assert_eq!(bench.machine.heirs(), [("10.0.0.8".to_string(), 7000)]);
}
