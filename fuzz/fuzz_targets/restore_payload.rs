//! RESTORE's payload: with the right footer around any bytes, a value or an error. What was taken works as if commands had
//! made it: every kind of command runs on it, and it can be dumped and restored again.
#![no_main]

use commands::testkit::Kit;
use libfuzzer_sys::fuzz_target;
use persistence::dump::{dump_payload, restore_payload};
use persistence::rdb::{DecodeOptions, EncodeOptions};
use structures::crc64::crc64;
use structures::{Hash, Value, ValueRef};

/// Commands for a key of each type: the whole of it first, then changes at both ends and in the middle.
const COMMANDS: [(&str, &[&str]); 8] = [
    (
        "ReJSON-RL",
        &[
            "JSON.RESP k",
            "JSON.NUMINCRBY k $..* 1",
            "JSON.ARRAPPEND k $..* {}",
            "JSON.DEL k $..[0]",
        ],
    ),
    ("MBbloom--", &["BF.INFO k", "BF.DEBUG k", "BF.MADD k a b c", "BF.SCANDUMP k 1"]),
    (
        "string",
        &[
            "GET k",
            "GETRANGE k 1 -2",
            "PFCOUNT k",
            "BITCOUNT k",
            "APPEND k x",
            "SETRANGE k 3 abc",
            "INCR k",
        ],
    ),
    (
        "list",
        &[
            "LRANGE k 0 -1",
            "LRANGE k -3 -2",
            "LPOS k a RANK -1",
            "LINSERT k AFTER a b",
            "LSET k -1 5",
            "SORT k ALPHA",
            "LREM k 0 a",
            "RPUSH k 1 x",
            "LPUSH k 70000 y",
            "LTRIM k 1 -2",
            "LPOP k 2",
            "RPOP k",
        ],
    ),
    (
        "set",
        &[
            "SMEMBERS k",
            "SSCAN k 0 COUNT 100",
            "SADD k 1 a 70000",
            "SISMEMBER k a",
            "SREM k 1 a",
            "SRANDMEMBER k -5",
            "SPOP k 2",
        ],
    ),
    (
        "zset",
        &[
            "ZRANGE k 0 -1 WITHSCORES",
            "ZRANGEBYSCORE k -inf +inf",
            "ZRANGEBYLEX k - +",
            "ZCOUNT k (1 5",
            "ZRANK k a",
            "ZADD k 1 a 2.5 b -inf c",
            "ZINCRBY k 1 a",
            "ZREM k b",
            "ZREMRANGEBYRANK k 1 1",
            "ZPOPMIN k",
            "ZPOPMAX k",
        ],
    ),
    (
        "hash",
        &[
            "HGETALL k",
            "HSCAN k 0 COUNT 100",
            "HTTL k FIELDS 1 a",
            "HSET k a 1 b 70000",
            "HINCRBY k a 1",
            "HEXPIRE k 100 FIELDS 2 a b",
            "HPERSIST k FIELDS 1 a",
            "HDEL k a",
            "HRANDFIELD k -5 WITHVALUES",
        ],
    ),
    (
        "stream",
        &[
            "XRANGE k - +",
            "XREVRANGE k + - COUNT 2",
            "XINFO STREAM k FULL COUNT 0",
            "XGROUP CREATE k g 0",
            "XREADGROUP GROUP g c COUNT 3 STREAMS k >",
            "XPENDING k g - + 10",
            "XAUTOCLAIM k g d 0 0",
            "XADD k * a 1",
            "XDEL k 0-1 1-1",
            "XTRIM k MAXLEN 2",
            "XSETID k 18446744073709551615-18446744073709551615",
        ],
    ),
];

fn run_commands(payload: &[u8]) {
    let mut kit = Kit::default();
    kit.env.value_max = 1 << 20;
    if kit.run(&[b"RESTORE", &b"k"[..], b"0", payload]).reply != "+OK" {
        return;
    }
    let again = |kit: &mut Kit| {
        let dump = kit.line("DUMP k").bytes;
        if dump.starts_with(b"$-1") {
            return;
        }
        let start = dump.iter().position(|byte| *byte == b'\n').expect("a bulk string") + 1;
        let reply = kit
            .run(&[b"RESTORE", &b"twin"[..], b"0", &dump[start..dump.len() - 2], b"REPLACE"])
            .reply;
        assert_eq!(reply, "+OK", "a dump is restored");
        // A dump of this version has no time at which a consumer was active last: FULL would show that.
        let whole = [
            "GET {}",
            "LRANGE {} 0 -1",
            "SCARD {}",
            "HLEN {}",
            "ZRANGE {} 0 -1 WITHSCORES",
            "XRANGE {} - +",
            "XINFO STREAM {}",
            "XINFO GROUPS {}",
            "JSON.GET {}",
            "BF.SCANDUMP {} 0",
        ];
        for command in whole {
            let of = |kit: &mut Kit, key: &str| kit.line(&command.replace("{}", key)).bytes;
            assert_eq!(of(kit, "k"), of(kit, "twin"), "{command}");
        }
    };
    again(&mut kit);
    let kind = kit.line("TYPE k").reply;
    for (_, lines) in COMMANDS.iter().filter(|(name, _)| kind[1..] == **name) {
        for line in *lines {
            kit.line(line);
        }
    }
    again(&mut kit);
}

/// Fields with times have an order and an index of their own: what was taken must hold together.
fn let_fields_expire(mut hash: Hash) {
    let again = dump_payload(ValueRef::Hash(&hash), &EncodeOptions::default());
    let Ok(Value::Hash(twin)) = restore_payload(&again, &DecodeOptions::default()) else {
        panic!("a dump is restored")
    };
    assert_eq!((twin.len(), twin.has_times()), (hash.len(), hash.has_times()));
    let mut out = Vec::new();
    while let Some(due) = hash.next_due() {
        let before = (hash.len(), out.len());
        hash.take_due(due + 64, 3, &mut out);
        assert_eq!(before.0 - hash.len(), out.len() - before.1);
    }
    assert!(hash.iter().all(|(field, _)| field.with(|field| hash.time_of(field) == Some(None))));
}

fuzz_target!(|bytes: &[u8]| {
    let mut payload = bytes.to_vec();
    payload.extend_from_slice(&10u16.to_le_bytes());
    payload.extend_from_slice(&crc64(&payload).to_le_bytes());
    match restore_payload(&payload, &DecodeOptions::default()) {
        Ok(Value::Hash(hash)) => let_fields_expire(*hash),
        Ok(_) => {}
        Err(_) => return,
    }
    run_commands(&payload);
});
