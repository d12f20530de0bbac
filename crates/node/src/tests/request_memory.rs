//! Requests on a node whose container or machine has no memory left.

use crate::exec::session::Caller;
use crate::testkit::Kit;
use crate::{MemoryLimit, lock};
use std::sync::atomic::Ordering::Relaxed;

const LIMIT: u64 = 8 << 20;

/// Each key holds a megabyte.
fn full_node() -> Kit {
    let mut kit = Kit::new(|config| config.list_compress_depth = 1);
    for n in 0..10 {
        let text = n.to_string().repeat(100_000);
        for line in ["RPUSH list", "SADD set", "GEOADD zset 1 1", "APPEND text", "XADD stream * f"]
        {
            kit.line(&format!("{line} {text}"));
        }
        kit.line(&format!("HSET hash {n} {text}"));
    }
    kit.line("XGROUP CREATE stream new 0");
    kit.line("XGROUP CREATE stream old 0");
    kit.line("XREADGROUP GROUP old c STREAMS stream >");
    kit.node.set_memory_limit(MemoryLimit { container: Some(LIMIT), physical: 1 << 30, swap: 0 });
    lock(&kit.notes).memory.used_memory = LIMIT - kit.node.base.settings().memory.reserve();
    kit
}

/// The values and their consumer groups.
fn state(kit: &mut Kit) -> Vec<Vec<u8>> {
    let used = std::mem::take(&mut lock(&kit.notes).memory.used_memory);
    let keys = ["list", "set", "zset", "text", "stream", "hash", "new"];
    let state: Vec<_> = keys.iter().map(|key| kit.bytes(&format!("DUMP {key}"))).collect();
    assert!(state.iter().all(|dump| dump[0] == b'$'));
    lock(&kit.notes).memory.used_memory = used;
    state
}

const LARGE: &str = "GET text,GETDEL text,GETSET text x,SET text x GET,GETEX text PXAT 1,BITOP NOT new text,LCS text new,\
    SETRANGE new 2000000 x,SETBIT new 16000000 1,BITFIELD new SET u8 16000000 1,\
    LRANGE list 0 -1,LPOP list 10,RPOP list 9,LMPOP 1 list LEFT COUNT 10,BLMPOP 0 1 list RIGHT COUNT 10,\
    SORT list ALPHA,SORT list BY nosort STORE new,SMEMBERS set,SSCAN set 0 COUNT 99,SPOP set 10,SPOP set 9,SRANDMEMBER set -99,\
    SUNION set,SUNIONSTORE new set,SINTERSTORE new set,SDIFFSTORE new set,COPY set new,\
    ZPOPMIN zset 10,ZMPOP 1 zset MAX COUNT 10,ZRANGESTORE new zset -inf +inf BYSCORE,ZUNIONSTORE new 2 zset set,ZINTER 1 zset,\
    ZDIFFSTORE new 1 zset,ZSCAN zset 0 COUNT 99,GEOSEARCHSTORE new zset FROMLONLAT 1 1 BYRADIUS 1 km,GEORADIUS zset 1 1 1 km,\
    HGETALL hash,HSCAN hash 0 COUNT 99,HGETDEL hash FIELDS 6 0 1 2 3 4 5,HGETEX hash EX 9 FIELDS 6 0 0 0 0 0 0,\
    XRANGE stream - +,XREAD STREAMS stream 0,XINFO STREAM stream FULL,XREADGROUP GROUP new c STREAMS stream >,\
    XREADGROUP GROUP old c STREAMS stream 0,XREADGROUP GROUP old d CLAIM 0 STREAMS stream >,XAUTOCLAIM stream old d 0 0";

#[test]
fn a_command_that_does_not_fit_is_refused_without_an_effect() {
    let mut kit = full_node();
    let (before, error) = (state(&mut kit), format!("-{}", resp::NoMemory::TEXT));
    for line in LARGE.split(',') {
        assert!(kit.line(line) == error, "{line}");
        assert!(
            kit.line(&format!("EVAL 'return redis.pcall(unpack(ARGV))' 0 {line}")) == error,
            "{line} in a script"
        );
        kit.check(&[
            ("MULTI", "+OK"),
            ("SET k v", "+QUEUED"),
            (line, "+QUEUED"),
            ("GETDEL k", "+QUEUED"),
        ]);
        assert!(kit.line("EXEC") == format!("*3 +OK {error} $1 v"), "{line} in a transaction");
    }
    assert!(state(&mut kit) == before);
}

#[test]
fn outside_a_container_the_machine_is_the_limit() {
    let mut kit = full_node();
    kit.node.set_memory_limit(MemoryLimit { container: None, physical: LIMIT, swap: 0 });
    let (before, error) = (state(&mut kit), format!("-{}", resp::NoMemory::TEXT));
    let others = [
        "MGET text text",
        "XREADGROUP GROUP old c STREAMS stream stream 0 0",
        "BF.RESERVE new 0.01 1000000",
        "EVAL \"return redis.pcall('COPY', 'set', 'new')\" 0",
    ];
    for line in LARGE.split(',').filter(|line| !line.starts_with("XREADGROUP")).chain(others) {
        assert!(kit.line(line) == error, "{line}");
    }
    assert!(kit.line("EVAL 'return #string.rep(\"x\", 2^22)' 0").contains("not enough memory"));
    assert!(state(&mut kit) == before);
}

#[test]
fn pops_may_use_the_reserve() {
    let mut kit = full_node();
    assert!(kit.line("LRANGE list 0 2").starts_with("-OOM"));
    assert!(kit.line("LPOP list 3").starts_with("*3 $100000 000"));
    assert!(kit.line("SPOP set 1").starts_with("*1 $100000"));
    kit.check(&[("LLEN list", ":7"), ("SCARD set", ":9")]);
}

#[test]
fn a_replicated_command_is_never_refused() {
    let mut kit = full_node();
    let mut import = kit.connect();
    import.caller = Caller::Import;
    for line in ["COPY list new", "LPOP list 10", "XAUTOCLAIM stream old d 0 0"] {
        let reply = kit.line_of(&mut import, line);
        assert!(!reply.starts_with('-') && reply.len() < 1000, "{line}");
    }
    kit.check(&[("LLEN list", ":0"), ("LLEN new", ":10")]);
}

#[test]
fn loading_a_library_is_bounded_like_a_script() {
    let load = |doublings: u32| {
        full_node().line(&format!(
            "FUNCTION LOAD \"#!lua name=lib\\nlocal s = 'x' for i = 1, {doublings} do s = s .. s end \
             redis.register_function('f', function() end)\""
        ))
    };
    assert!(load(24).contains("not enough memory"), "{}", load(24));
    assert_eq!(load(4), "$3 lib");
}

#[test]
fn an_old_measurement_refuses_no_request() {
    let kit = full_node();
    assert!(!kit.node.memory.has_memory_for(1 << 20));
    lock(&kit.notes).memory.used_memory = 0;
    kit.node.memory.note_resident(LIMIT);
    assert!(kit.node.memory.free_memory() < 0 && kit.node.memory.has_memory_for(1 << 20));
}

#[test]
fn writes_stop_at_the_limit_although_no_cron_measures() {
    let mut kit = Kit::new(|_| {});
    kit.node.set_memory_limit(MemoryLimit {
        container: Some(64 << 20),
        physical: 1 << 30,
        swap: 0,
    });
    let step = 64 << 10;
    loop {
        kit.node.base.stats.workers[0].net_input.fetch_add(step, Relaxed);
        if kit.line("SET key value").starts_with("-OOM") {
            break;
        }
        lock(&kit.notes).fragmentation += step;
        assert!(
            kit.node.base.host.resident_memory() < 59 << 20,
            "half a megabyte into the reserve"
        );
    }
    assert!(kit.node.base.host.resident_memory() > 58 << 20);
}
