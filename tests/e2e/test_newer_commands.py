"""The commands that Redis 8.8 and Valkey 9.1 added, in the replication stream and in files.

Their replies are compared by `cargo xtask diff --additions`.
"""

import shutil
import socket
import subprocess

import pytest
from redis.crc import key_slot

from files import folder, rewrite
from harness import NEWER, PATIENCE, PRODUCT, RespError, encode, free_port, redoubt_binary, wait_until
from test_cluster import build, member, members, node_id, view
from test_command_docs import fields, trees
from test_newer_servers import tokens

pytestmark = [pytest.mark.redoubt_only, pytest.mark.skipif(not NEWER, reason="install micromamba for newer servers")]

REDIS, VALKEY = "redis-8.8", "valkey-9.1"
FAR = 4_000_000_000_000
STREAM = "".join(f"XADD s {n} f v;" for n in range(1, 21)) + "XGROUP CREATE s g 0;XREADGROUP GROUP g c STREAMS s >;"
COMMON = "SET a 1;SET a 2 IFEQ 1;SET a 3 IFEQ 2 GET;MSETEX 2 b x c y NX EX 9999;MSETEX 1 b z XX KEEPTTL;"
POLYGON = """GEOADD geo 1 1 in 5 5 out;GEOSEARCHSTORE near geo BYPOLYGON 3 0 0 6 0 0 6;SET none 1;
    GEOSEARCHSTORE none geo BYPOLYGON 3 20 20 26 20 20 26;SET far 1 EX 9999;
    GEOSEARCHSTORE far geo BYPOLYGON 3 0 0 9 0 0 19 STOREDIST"""
# The product logs these as commands of Redis 7.0.
TRANSLATED = COMMON + STREAM + """SET d 1 IFNE 0;DELEX d IFDEQ 65cd25028f98f158;SET e 1;DELEX e;
    INCREX n BYINT 7 UBOUND 5 SATURATE EX 9999;INCREX n BYFLOAT 0.25;
    XDELEX s DELREF IDS 2 1 2;XACKDEL s g ACKED IDS 1 3;XREADGROUP GROUP g d COUNT 2 CLAIM 0 STREAMS s >;"""
WRITES = {
    REDIS: TRANSLATED + f"""BITOP DIFF d1 a b;BITOP DIFF1 d2 a b c;BITOP ANDOR d3 a b c;BITOP ONE d4 a b c;
        ZADD z 7 m;ZUNIONSTORE u 2 z z AGGREGATE COUNT;HSET h f v;HPEXPIREAT h {FAR} FIELDS 1 f NX;
        XTRIM s MAXLEN ~ 15 DELREF;XACK s g 8 9;XADD s ACKED MAXLEN 15 21 f v;
        XNACK s g FAIL IDS 2 15 12;XNACK s g FATAL IDS 1 13;XNACK s g SILENT IDS 1 10;
        XADD i 1 f v;XCFGSET i IDMP-DURATION 9999;XADD i IDMP p m * f v;XADD i IDMP p m * f v;
        XADD i IDMPAUTO q * f v long {"x" * 300};XADD gone IDMP p m * f v;RENAME gone renamed""",
    VALKEY: COMMON + f"""SET d 1;DELIFEQ d 1;HSETEX h NX PXAT {FAR} FIELDS 2 f 1 g 2;HINCRBY h f 1;
        HPEXPIREAT h {FAR + 1} XX GT FIELDS 1 f;HGETDEL h FIELDS 1 g;
        GEOADD geo 1 1 in 5 5 out;GEOSEARCHSTORE z geo BYPOLYGON 3 0 0 6 0 0 6""",
}


def run(node, script):
    connection = node.raw()
    replies = [connection.command(*line.split()) for line in script.split(";") if line]
    connection.close()
    assert not [reply for reply in replies if isinstance(reply, RespError)]
    return replies


def contents(node):
    ask = node.raw().command

    def value(key):
        kind = ask("TYPE", key)
        if kind == b"stream":
            pending = ask("XPENDING", key, "g", "-", "+", 99) if ask("XINFO", "GROUPS", key) else []
            return ask("XRANGE", key, "-", "+"), [(entry, owner, idle < 0, n) for entry, owner, idle, n in pending]
        if kind == b"hash":
            return ask("HGETALL", key), ask("HPEXPIRETIME", key, "FIELDS", 1, "f")
        return ask("ZRANGE", key, 0, -1, "WITHSCORES") if kind == b"zset" else ask("GET", key)

    return {key: (value(key), ask("PEXPIRETIME", key)) for key in ask("KEYS", "*")}


def check_hidden_stream_state(node):
    """Retries are recognised, and released entries come back in the order of their release."""
    *_, length, info, claimed = run(node, f"""XADD i IDMP p m * f v;XADD i IDMPAUTO q * long {"x" * 300} f v;XLEN i;
        XINFO STREAM i;XREADGROUP GROUP g e COUNT 4 CLAIM 3600000 STREAMS s >""")
    assert (length, fields(info)["idmp-duration"]) == (3, 9999)
    expected = [(b"15-0", 1), (b"12-0", 1), (b"13-0", 2**63 - 1), (b"10-0", 0)]
    assert [(entry[0], entry[3]) for entry in claimed[0][1]] == expected


def wait_equal(master, replica):
    wait_until(lambda: replica.offset() == master.offset(), "the replica has everything")
    assert contents(replica) == contents(master)
    assert "CRITICAL" not in replica.log() and master.info("stats")["sync_full"] == "1"


def replicate(world, kinds, script):
    master = world.server(kinds[0])
    replica = world.server(kinds[1], f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    run(master, script)
    wait_equal(master, replica)
    return master, replica


@pytest.mark.parametrize("kinds", [(REDIS, PRODUCT), (PRODUCT, REDIS), (VALKEY, PRODUCT), (PRODUCT, VALKEY)], ids=str)
def test_replication(world, kinds):
    _, replica = replicate(world, kinds, WRITES[REDIS if REDIS in kinds else VALKEY])
    if REDIS in kinds:
        replica.cmd("REPLICAOF", "NO", "ONE")
        check_hidden_stream_state(replica)


def test_redis_7_0_follows_translated_writes(world):
    master, _ = replicate(world, (PRODUCT, "redis"), TRANSLATED)
    assert rdb_version(master) == 10


@pytest.mark.parametrize("kind", ["redis-7.2", REDIS])
def test_a_polygon_store_reaches_servers_without_polygons(world, kind):
    _, replica = replicate(world, (PRODUCT, kind), POLYGON)
    assert [replica.cmd("ZCARD", key) for key in ("near", "none", "far")] == [1, 0, 2]


@pytest.mark.parametrize("kind", ["redis", VALKEY])
def test_a_write_that_a_replica_would_skip_is_refused(world, kind):
    master, replica = replicate(world, (PRODUCT, kind), STREAM + "SET a 1;SET b 3;ZADD z 7 m")
    other = world.server(PRODUCT)
    payloads = run(other, f"HSET h f v;HPEXPIREAT h {FAR} FIELDS 1 f;XADD i IDMP p m * f v;DUMP h;DUMP i")[-2:]
    writes = [line.split() for line in """BITOP DIFF d a b;BITOP DIFF1 d a b;BITOP ANDOR d a b;BITOP ONE d a b;
        ZUNIONSTORE u 1 z AGGREGATE COUNT;ZINTERSTORE u 1 z AGGREGATE COUNT;XIDMPRECORD s p old 20-0;
        XNACK s g FAIL IDS 1 15;XCFGSET s IDMP-DURATION 9999;XTRIM s MAXLEN 15 KEEPREF;XADD s DELREF * f v;
        XADD s IDMP p m * f v;XADD s IDMPAUTO p * f v""".split(";")]
    writes += [["RESTORE", "r", 0, payload, "REPLACE"] for payload in payloads]
    ask, before = master.raw().command, contents(master)
    for write in writes:
        assert f"the replica 127.0.0.1:{replica.port} would skip it" in str(ask(*write)), write
    assert contents(master) == before
    run(master, "BITOP AND d a b;ZUNION 1 z AGGREGATE COUNT;ZUNIONSTORE u 1 z;XTRIM s MAXLEN 19")
    wait_equal(master, replica)
    replica.stop()
    wait_until(lambda: master.info("replication")["connected_slaves"] == "0", "the replica is gone")
    assert not [write for write in writes if isinstance(ask(*write), RespError)]


def test_a_replica_that_was_away_during_such_a_write_gets_a_full_sync(world):
    master, replica = replicate(world, (PRODUCT, "redis"), "SET a 1;SET b 3")
    replica.cmd("REPLICAOF", "127.0.0.1", free_port())
    wait_until(lambda: master.info("replication")["connected_slaves"] == "0", "the replica is gone")
    run(master, "BITOP DIFF d b a;SET later 1")
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    wait_until(lambda: replica.cmd("GET", "later"), "the replica is back")
    assert contents(replica) == contents(master)
    run(master, "SET later 2")
    wait_until(lambda: replica.cmd("GET", "later") == "2", "the stream runs")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: master.info("stats")["sync_partial_ok"] == "1", "one full sync was enough")


def test_a_replicas_replica_gets_such_a_write_by_a_full_sync(world):
    master, middle = replicate(world, (PRODUCT, PRODUCT), "SET a 1;SET b 3")
    last = world.server("redis", f"replicaof 127.0.0.1 {middle.port}")
    last.wait_link_up()
    run(master, "BITOP DIFF d b a")
    wait_until(lambda: contents(last) == contents(master), "the write has arrived")


@pytest.mark.parametrize("form", ["rdb", "aof", "rewritten"])
@pytest.mark.parametrize("kinds", [(REDIS, PRODUCT), (PRODUCT, REDIS), (PRODUCT, PRODUCT)], ids=str)
def test_files(world, kinds, form):
    writer = world.server(kinds[0], "appendonly yes", "aof-use-rdb-preamble no")
    run(writer, WRITES[REDIS] + ";SAVE")
    if form == "rewritten":
        rewrite(writer)
    expected = contents(writer)
    writer.stop()
    reader = world.server(kinds[1], f"appendonly {'no' if form == 'rdb' else 'yes'}", start=False)
    if form == "rdb":
        shutil.copy(writer.dir / "dump.rdb", reader.dir)
    else:
        shutil.copytree(folder(writer), folder(reader))
    assert contents(reader.start()) == expected
    check_hidden_stream_state(reader)


def rdb_version(node):
    node.cmd("SAVE")
    return int((node.dir / "dump.rdb").read_bytes()[5:9])


def test_only_new_stream_state_raises_the_rdb_version(world):
    real, ours = world.server(REDIS), world.server(PRODUCT)
    ours.cmd("RESTORE", "s", 0, run(real, STREAM + "DUMP s")[-1])
    for script, version in [
        ("PING", 10), ("XNACK s g FAIL IDS 1 1", 14), ("DEBUG RELOAD", 14), ("XACK s g 1", 10),
        ("XADD i IDMP p m * f v", 14), ("RENAME i j;MOVE j 1", 14), ("SELECT 1;SET j x", 10),
    ]:
        run(ours, script)
        assert rdb_version(ours) == version, script


def test_the_idempotency_window_follows_the_configuration(world):
    node = world.server(PRODUCT, "stream-idmp-duration 1", "stream-idmp-maxsize 7")
    first, info = run(node, "XADD i IDMP p m * f v;XINFO STREAM i")
    assert fields(info)["idmp-maxsize"] == 7
    wait_until(lambda: run(node, "XADD i IDMP p m * f v") != [first], "the message is forgotten")


def test_a_blocked_claim_gets_idle_and_released_entries(world):
    master, replica = replicate(world, (PRODUCT, PRODUCT), STREAM)
    reader = master.raw()

    def claim(min_idle, timeout):
        return encode(*f"XREADGROUP GROUP g d BLOCK {timeout} CLAIM {min_idle} STREAMS s >".split())

    reader.send(claim(0, 0) + claim(300, 0) + claim(3_600_000, 250) + claim(3_600_000, 0))
    reader.read()
    assert [(idle >= 300, count) for _, _, idle, count in reader.read()[0][1]] == [(True, 2)] * 20
    assert reader.read() is None
    master.wait_blocked()
    run(master, "XNACK s g FAIL IDS 1 7")
    assert [entry[0] for entry in reader.read()[0][1]] == [b"7-0"]
    wait_equal(master, replica)


@pytest.mark.full
@pytest.mark.parametrize("kind", [REDIS, VALKEY])
def test_replicas_follow_a_slot_migration(world, kind):
    source, target, *replicas = members(world, kind, kind, PRODUCT, PRODUCT, lines=["cluster-node-timeout 15000"])
    build([source, target], replicas)
    slot = key_slot(b"b")
    run(source, "SET b 1;RPUSH {b}list x;SET c stays")
    if kind == REDIS:
        target.cmd("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
    else:
        source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", node_id(target))
    wait_until(lambda: [node.cmd("DBSIZE") for node in replicas] == [1, 2], "the keys have moved")
    if kind == VALKEY:
        wait_until(lambda: str(slot) in view(target)[target.port]["slots"], "the target has the slot")
        run(target, f"CLUSTER SETSLOT {slot} STABLE TIMEOUT 0;CLUSTER FLUSHSLOT {slot}")
        wait_until(lambda: replicas[1].cmd("DBSIZE") == 0, "the slot is flushed")
    for master, replica in zip((source, target), replicas, strict=True):
        wait_until(lambda m=master, r=replica: r.offset() == m.offset(), "the replica has everything")
        assert "CRITICAL" not in replica.log() and master.info("stats")["sync_full"] == "1"


def test_deleted_slots_stay_deleted(world):
    node = member(world, PRODUCT, "appendonly yes")
    build([node], [])
    a, b = key_slot(b"a"), key_slot(b"b")
    run(node, "SET a 1;SET {a}2 1;SET b 1;SET c 1")
    assert node.raw().command("TRIMSLOTS", "RANGES", 1, b, b) == f"ERR the slot {b} is served by this node"
    run(node, f"CLUSTER FLUSHSLOT {a} ASYNC;CLUSTER DELSLOTS {b};TRIMSLOTS RANGES 1 {b} {b};CLUSTER ADDSLOTS {b}")
    node.restart()
    assert node.cmd("KEYS", "*") == ["c"]


def test_irregular_records_of_real_masters_load(world):
    """They come from cluster nodes, or from commands that a master has rewritten only in part."""
    node = world.server(PRODUCT, "appendonly yes", start=False)
    a, b = key_slot(b"a"), key_slot(b"b")
    script = f"""MSET a 1 b 1 c get;TRIMSLOTS RANGES 1 {a} {a};CLUSTER FLUSHSLOT {b};CLUSTER SYNCSLOTS CONF ASM-TASK x;
        CLUSTER SYNCSLOTS ACK;SET c new IFEQ;MSETEX 1 d 1 EX 10 PXAT {FAR};
        HSET h f v;HPEXPIREAT h 9000000000000000 FIELDS 1 f"""
    (node.dir / "appendonly.aof").write_bytes(b"".join(encode(*line.split()) for line in script.split(";")))
    expected = {b"c": (b"new", -1), b"d": (b"1", FAR), b"h": (([b"f", b"v"], [2**48 - 1]), -1)}
    assert contents(node.start()) == expected


@pytest.mark.parametrize("write, name", [("ARSET k 0 x", "array"), ("VADD k VALUES 2 1 1 e", "vector set")])
def test_other_types_are_refused_by_name(world, write, name):
    real, ours = world.server(REDIS), world.server(PRODUCT)
    payload = run(real, write + ";SAVE;DUMP k")[-1]
    ask = ours.raw().command
    assert name in ask(*write.split()) and name in ask("RESTORE", "k", 0, payload)
    assert "modules are not supported" in ask("TS.ADD", "k", "*", 1)
    ours.stop()
    shutil.copy(real.dir / "dump.rdb", ours.dir)
    mark = ours.log_mark()
    ours.start(wait=False)
    assert ours.process.wait(PATIENCE) != 0
    ours.wait_log(f"unsupported type.*{name}.*key .redacted", mark)


@pytest.mark.parametrize("kind", [REDIS, VALKEY])
def test_no_command_or_option_of_the_classic_types_is_missing(world, kind):
    ours, real = (world.server(one).raw().command("COMMAND", "DOCS") for one in (PRODUCT, kind))
    classic = b"generic string list set sorted-set hash bitmap hyperloglog geo stream".split()
    groups = {name: fields(doc)["group"] for name, doc in fields(real).items()}
    ours = trees(ours)
    for name, tree in trees(real).items():
        # As in Redis 7.0, the operation of BITOP is documented as any word.
        if groups[name.partition("|")[0]] in classic and name != "bitop":
            assert tokens(tree) <= tokens(ours[name]), name


def test_expired_fields_count_as_in_redis_7_4(world):
    def observe(node):
        run(node, "DEBUG SET-ACTIVE-EXPIRE 0;HSET h a 1 b 2 c 3 d 4 z 9;HPEXPIRE h 1 FIELDS 4 a b c d;DEBUG SLEEP 0.01")
        lines = ["HGET h a", "HDEL h b", "HPERSIST h FIELDS 1 c", "HRANDFIELD h", "HLEN h", "HEXPIRE h 0 FIELDS 1 z"]
        return [(run(node, line), node.info("stats")["expired_subkeys"]) for line in lines]

    assert observe(world.server(PRODUCT)) == observe(world.server("redis-7.4"))


def test_the_connection_timeout_of_the_cli():
    # A listener whose queue is full answers no further connection.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        words = [redoubt_binary(), "cli", "-t", "0.2", "-p", str(full.getsockname()[1]), "PING"]
        done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 1 and "timed out" in done.stderr
