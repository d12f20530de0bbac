//! The event loop moves to a standby thread in the simulator too.

use sim::World;

#[test]
fn clients_are_served_while_save_waits_for_the_disk() {
    let mut world = World::new(sim::Hardware::default());
    let node = world.add(sim::Program::Node, "threads 1");
    world.start(node);
    world.run_ms(1000);
    for _ in 0..3 {
        world.stall_disk(node, 500);
        let save = world.send(node, &["SAVE"]);
        world.run_ms(50);
        world.must(node, &["INCR", "counter"]);
        world.must(node, &["EVAL", "return redis.call('incr', KEYS[1])", "1", "counter"]);
        assert!(save.borrow().is_none());
        world.expect(2000, "the reply to SAVE", |_| save.borrow().is_some());
        assert!(!matches!(save.take(), Some(resp::Value::Error(_))));
    }
    assert_eq!(world.must(node, &["INCR", "counter"]).as_i64(), Some(7));
    world.assert_clean();
}
