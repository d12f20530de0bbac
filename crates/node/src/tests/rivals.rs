//! Replicas that come with data which their master lacks.

use crate::testkit::Kit;

const LACKS: &str = "-ERR This master lacks some of these data";
const REFUSED: &str = "-READONLY A replica holds newer data than this master. Writes are refused until a sentinel has \
     decided who is the master, or until REPLICAOF NO ONE confirms this one.";

#[test]
fn a_young_master_that_lacks_data_takes_no_writes() {
    let mut kit = Kit::new(|_| {});
    kit.line("set a 1");
    let own = kit.node.log.ids().replid;
    let foreign = "f".repeat(40);
    let mut replica = kit.connect();
    let mut ask = |kit: &mut Kit, id: &str, more: u64| {
        let offset = kit.node.log.offset() + more;
        kit.line_of(&mut replica, &format!("replconf holds-data {id} {offset}"))
    };
    assert_eq!(ask(&mut kit, own.as_str(), 0), "+OK");
    assert_eq!(kit.line("set a 2"), "+OK");
    assert_eq!(ask(&mut kit, own.as_str(), 1), LACKS);
    assert_eq!(kit.line("set a 3"), REFUSED);
    assert_eq!(ask(&mut kit, &foreign, 0), LACKS);
    kit.check(&[
        ("get a", "$1 2"),
        ("ping", "+PONG"),
        ("eval \"return redis.pcall('set', 'a', '3')\" 0", REFUSED),
        // The operator's word, or a sentinel's.
        ("replicaof no one", "+OK"),
        ("set a 4", "+OK"),
    ]);
    // Until the replica is gone, or follows.
    assert_eq!(ask(&mut kit, &foreign, 0), LACKS);
    kit.advance(1000);
    kit.node.ha().role_timeout(kit.node.base.host.now().mono());
    assert_eq!(kit.line("set a 5"), REFUSED);
    kit.node.session_ended(&mut replica);
    kit.advance(1000);
    kit.node.ha().role_timeout(kit.node.base.host.now().mono());
    assert_eq!(kit.line("set a 5"), "+OK");
    // A master that everybody knows goes on.
    kit.advance(60_000);
    let mut replica = kit.connect();
    let question = format!("replconf holds-data {foreign} 0");
    assert_eq!(kit.line_of(&mut replica, &question), LACKS);
    assert_eq!(kit.node.ha.role().ask(role::RoleMachine::newer_replica), None);
}
