//! A replica that has not applied yet what came beside the data of its full sync.

use super::Bench;

/// Whether a failover would wait for one at offset 100 with so many bytes to come, beside one at 500 with priority 100.
fn is_awaited(waiting: u64, priority: u32) -> bool {
    let mut bench = Bench::simple();
    let master = bench.connect("10.0.0.1:6379");
    bench
        .serve(master, "role:master\r\nslave0:ip=10.0.0.2,port=1\r\nslave1:ip=10.0.0.3,port=1\r\n");
    for (addr, offset, waiting, priority) in
        [("10.0.0.2:1", 500, 0, 100), ("10.0.0.3:1", 100, waiting, priority)]
    {
        let conn = bench.connect(addr);
        let info = format!(
            "role:slave\r\nmaster_link_status:up\r\nslave_repl_offset:{offset}\r\n\
             slave_priority:{priority}\r\nmaster_stream_waiting_bytes:{waiting}\r\n"
        );
        bench.serve(conn, &info);
    }
    let master = bench.sentinel.masters.values().next().expect("one is watched");
    crate::select::awaits_load(&bench.sentinel.c, master)
}

#[test]
fn it_is_awaited_only_if_that_saves_writes() {
    assert!(is_awaited(401, 100));
    assert!(!is_awaited(400, 100), "the other one has as much");
    assert!(!is_awaited(401, 200), "the other one wins anyway");
    assert!(is_awaited(1, 10), "it wins anyway");
    assert!(!is_awaited(401, 0));
}
