//! What members say of a group: CLUSTER NODES, INFO, a sentinel's lists and addresses, and the map that follows from them.
#![no_main]

use topology::{Address, Claim, ClusterNode, Info, Instance, Report, Topology, Trust, View};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    assert!(!topology::printable(&text).contains(char::is_control));
    if let Ok(address) = text.parse::<Address>() {
        assert_eq!(
            address.to_string().parse::<Address>().map(|again| again.port),
            Ok(address.port)
        );
    }
    let cluster = ClusterNode::parse_all(&text).unwrap_or_default();
    let map = Topology::of(&cluster.iter().cloned().map(Claim::from).collect::<Vec<_>>());
    for &(slot, node) in map.masters() {
        assert_eq!(map.owner(slot), Some(node));
    }
    let mut parser = resp::ReplyParser::new();
    parser.feed(data);
    let entries = parser.next().ok().flatten().map_or(Vec::new(), |reply| Instance::list(&reply));
    let master = entries.first().cloned().unwrap_or_default();
    let view = View { master, replicas: entries.clone(), sentinels: entries };
    let _ = (view.master.sync(), Claim::from(view.current_master()));
    let report = Report { info: Info::parse(&text), cluster, views: vec![view], needs_login: true };
    let _ = (report.info.sync().map(|sync| sync.warning()), report.info.neighbors().count());
    assert!(report.neighbors(Trust::Hearsay).iter().all(|member| member.trust == Trust::Hearsay));
});
