"""A cluster behind the router looks like one server with numbered databases."""

import random

import pytest
from redis.crc import key_slot

from harness import NEWER, PRODUCT, encode, library, wait_until
from router_support import TAG, Appenders, OverCluster, Router, pipeline
from sync_support import others, owner_of
from test_cluster import address, node_id

pytestmark = pytest.mark.redoubt_only
# One on each shard.
KEYS = ["b", "c", "a"]
KINDS = [PRODUCT, pytest.param("redis", marks=pytest.mark.full)]
KINDS += [pytest.param("valkey-9.1", marks=pytest.mark.full)] * bool(NEWER)

# K is any key, and L, Z and X are keys that hold lists, sorted sets and streams. Commas join commands that go together.
EVERYWHERE = """SET K 1;GET K;INCR K;MGET K K L K;MSET K 1 K 2 K 3;MSET K 1 K;DEL K L X;UNLINK K K;EXISTS K K Z
    TOUCH K K;DBSIZE;KEYS *;KEYS k[1-4]*;RPUSH L a b;ZADD Z 1 a 2 b;LMPOP 1 L LEFT;XADD X 1 f v
    XREAD STREAMS X 0;XREADGROUP GROUP g c STREAMS X >;GET L;GET;PING;ECHO K;PUBLISH K x
    EVAL return{KEYS} 1 K;SELECT 16;EXEC;DISCARD;UNWATCH;MULTI,EXEC;MULTI,INCR K,PUBLISH K x,EXEC
    MULTI,INCR K,GET,EXEC;MULTI,MULTI,WATCH K,INCR K,DISCARD;MULTI,BLPOP L 0,EXEC
    MULTI,SETEX K 999 1,PSETEX K 999999 2,SETNX K 3,GETSET K 4,GETDEL K,GETEX K PERSIST,EXEC
    MULTI,MSET K 1 K 2,EXPIRE K 999,DEL K K K,SET K 5,EXEC;WATCH k1,INCR K,MULTI,INCR k1,EXEC
    WATCH k1,INCR k1,UNWATCH,MULTI,INCR k1,EXEC;CLIENT SETNAME K;CLIENT GETNAME"""
IN_ONE_SLOT = """RENAME K K;COPY K K;MSETNX K 1 K 2;LMOVE L L LEFT RIGHT;ZUNIONSTORE Z 2 Z Z;SORT L ALPHA STORE L
    ZMPOP 2 Z Z MIN;RPUSH l1 a,BRPOP L l1 0;ZADD z1 1 a,BZPOPMIN Z z1 0;XREAD STREAMS X X 0 0
    WATCH K K,INCR K,MULTI,INCR K,BLPOP L L 0,EXEC"""


def scan(connection, *options, cursor=0):
    keys = set()
    while True:
        cursor, page = connection.command("SCAN", cursor, *options)
        keys.update(page)
        if cursor == b"0":
            return keys


@pytest.mark.parametrize("kind", KINDS)
def test_random_commands_answer_as_on_one_server(world, kind):
    cluster, rng = OverCluster(world, "--split-transactions", kind=kind), random.Random(1)
    sides = [world.server(PRODUCT if kind == PRODUCT else "redis").raw(), cluster.router.raw()]

    def name(word):
        return f"{word.lower()}{rng.choice([*'123456', TAG])}" if word in "KLZX" else word

    for _ in range(120):
        database = rng.choice([0, 0, 1, 15])
        templates = (EVERYWHERE + f";{IN_ONE_SLOT}" * bool(database)).replace("\n", ";").split(";")
        lines = [f"HELLO {rng.choice('23')}", f"SELECT {database}", *["FLUSHDB"] * (rng.random() < 0.1)]
        lines += [" ".join(map(name, line.split())) for line in ",".join(rng.choices(templates, k=20)).split(",")]
        for line, expected, got in zip(lines[1:], *(pipeline(side, *lines)[1:] for side in sides), strict=True):
            assert sorted(got) == sorted(expected) if line.startswith("KEYS") else got == expected, (line, lines)
        keys = scan(sides[0])
        assert scan(sides[1], "COUNT", 50) == keys
        assert sides[1].command("RANDOMKEY") in (keys or [None])
    assert scan(sides[1], "MATCH", "?[1-3]", "TYPE", "string") == scan(sides[0], "MATCH", "?[1-3]", "TYPE", "string")
    assert sides[1].command("FLUSHALL") == b"OK"
    assert [master.cmd("DBSIZE") for master in cluster.masters] == [0, 0, 0]


def test_what_is_refused(world):
    cluster = OverCluster(world)
    strict, splitting = cluster.router.raw(), Router(world, *cluster.router.args, "--split-transactions").raw()
    for connection, lines in [
        (strict, "BLPOP a b 0"),
        (strict, "EVAL return 2 a b"),
        (strict, "MSETNX a 1 b 2"),
        (strict, "WATCH a b"),
        (splitting, "MSETEX 2 a 1 b 2 EX 99"),
        (splitting, "MULTI,SET a 1,INCR b,EXEC"),
        (splitting, "WATCH a,MULTI,SET a 1,SET b 1,EXEC"),
    ]:
        assert pipeline(connection, *lines.split(","))[-1].startswith("CROSSSLOT"), lines
        assert connection.command("DBSIZE") == 0
    assert splitting.command("MSET", "a", 0, "b", 0) == b"OK"
    for lines in "MSET a 1 b 1", "DEL a b", "UNLINK a b", "MULTI,SET a 1,SET b 1,EXEC", "MULTI,DEL a b,EXEC":
        refusal = pipeline(strict, *lines.split(","))[-1]
        assert refusal.startswith("CROSSSLOT") and "--split-transactions" in refusal, lines
        assert pipeline(strict, "MGET a b", "EXISTS a b", "TOUCH a b") == [[b"0", b"0"], 2, 2]
    assert pipeline(strict, "MSET {a}1 1 {a}2 2", "DEL {a}1 {a}2 a") == [b"OK", 3]
    for database in (0, 1):
        strict.command("SELECT", database)
        refused = ["SWAPDB 0 1", "MOVE a 2", "COPY a a2 DB 2", "CONFIG SET hz 9", "MONITOR"]
        refused += ["SORT a BY w*", "SORT a GET w*"] * (database == 0)
        assert all("not supported by the router" in reply for reply in pipeline(strict, *refused))
        assert pipeline(strict, "MULTI", "FLUSHALL" if database else "FLUSHDB", "EXEC")[2].startswith("EXECABORT")
    assert strict.command("TS.GET", "a").startswith("ERR unknown command")
    # The router knows every command of the nodes.
    names = {name.split("|")[0] for name in cluster.master.cmd("COMMAND", "LIST")}
    for name in names - {"quit", "object", "xgroup", "xinfo"}:
        replies = pipeline(strict, "RESET", "SELECT 1", "MULTI", name, "EXEC")
        assert "cannot find its keys" not in str(replies), name
    assert strict.command("HELLO", 3)[b"mode"] == b"standalone"
    assert cluster.router.info("cluster") == {"cluster_enabled": "0"}


def test_arguments_count_toward_the_memory_limit(world):
    connection = OverCluster(world, "--max-held-bytes", "1mb").router.raw()
    assert connection.command("EXISTS", *"k" * 10_000) == 0
    assert "--max-held-bytes" in connection.command("EXISTS", *"k" * 11_000)


def test_rights_apply_on_every_shard_and_to_stored_names(world):
    cluster = OverCluster(world, "--split-transactions")
    for node in cluster.nodes:
        node.cmd("ACL", "SETUSER", "app", "on", ">pw", "+@all", "-flushdb", "~[ab]", "~{redoubt-db1}*")
        node.cmd("ACL", "SETUSER", "router", "on", ">pw", "+cluster|nodes")
        node.cmd("CONFIG", "SET", "requirepass", "secret")
    connection = Router(world, *cluster.router.args, REDOUBT_ROUTER_USER="router", REDOUBT_ROUTER_PASSWORD="pw").raw()
    assert {reply[:6] for reply in pipeline(connection, "GET a", "MULTI", "SELECT 1")} == {"NOAUTH"}
    assert pipeline(connection, "AUTH secret", "MSET a 1 b 1 c 1 d 1", "AUTH app pw") == [b"OK"] * 3
    assert {reply[:6] for reply in pipeline(connection, "GET c", "GET d", "MGET a c", "FLUSHDB")} == {"NOPERM"}
    assert connection.command("DEL", "a", "c").startswith("PARTIAL")
    assert pipeline(connection, "SELECT 1", "SET c 2", "RESET") == [b"OK", b"OK", b"RESET"]
    assert connection.command("GET", "b").startswith("NOAUTH")
    assert cluster.master.raw(password="secret").command("GET", "{redoubt-db1}c") == b"2"


def test_scripts_channels_and_tracking_span_the_shards(world):
    router = OverCluster(world, "--split-transactions").router
    sha = router.cmd("SCRIPT", "LOAD", "return KEYS[1]")
    router.cmd("FUNCTION", "LOAD", library("lib", "name"))
    assert router.cmd("SCRIPT", "EXISTS", sha, "0" * 40) == [1, 0]
    subscriber, cached = router.raw(), router.raw(proto=3)
    subscriber.send(encode("SSUBSCRIBE", *KEYS))
    assert [subscriber.read()[1:] for _ in KEYS] == [[b"b", 1], [b"c", 2], [b"a", 3]]
    assert subscriber.command("PING") == [b"pong", b""]
    assert router.cmd("PUBSUB", "SHARDNUMSUB", "a", "b", "x") == ["a", 1, "b", 1, "x", 0]
    assert cached.command("CLIENT", "TRACKING", "ON", "BCAST") == b"OK"
    # The cache is flushed as each further shard begins to track.
    assert [cached.read(), cached.read()] == [[b"invalidate", None]] * 2
    for key in KEYS:
        assert pipeline(router.raw(), f"EVALSHA {sha} 1 {key}", f"FCALL name 1 {key}") == [key.encode(), b"lib"]
        pipeline(router.raw(), f"SPUBLISH {key} x", f"SET {key} x")
        assert subscriber.read() == [b"smessage", key.encode(), b"x"]
        assert cached.read() == [b"invalidate", [key.encode()]]
    subscriber.send(encode("SUNSUBSCRIBE"))
    assert [subscriber.read()[2] for _ in KEYS] == [2, 1, 0]
    # Only one shard has a replica.
    assert pipeline(subscriber, f"INCR {TAG}", "WAIT 1 0", "DEL a b c", "WAIT 1 10") == [1, 1, 3, 0]


@pytest.mark.parametrize("kind", KINDS)
def test_it_follows_a_slot_that_moves_key_by_key(world, kind):
    cluster, slot = OverCluster(world, kind=kind), key_slot(TAG.encode())
    source, target = cluster.master, others(cluster.masters, cluster.master)[0]
    appenders = Appenders(cluster.router)
    connection, spanning, subscriber = (cluster.router.raw() for _ in range(3))
    pipeline(connection, "SELECT 1", "MSET moved 1 stays 1")
    subscriber.command("SSUBSCRIBE", TAG)
    target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", node_id(source))
    source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", node_id(target))

    def migrate(*keys):
        return source.cmd("MIGRATE", target.ip, target.port, "", 0, 30000, "KEYS", *keys)

    migrate("{redoubt-db1}moved")
    replies = pipeline(connection, "INCR moved", "INCR stays", "GET moved", "MULTI", "INCR moved", "EXEC")
    assert replies == [2, 2, b"2", b"OK", b"QUEUED", [3]]
    spanning.command("SELECT", 1)
    spanning.send(encode("MGET", "moved", "stays"))
    wait_until(lambda: "errorstat_TRYAGAIN" in source.info("errorstats"), "the node has refused it")
    migrate(*source.cmd("CLUSTER", "GETKEYSINSLOT", slot, 100))
    assert spanning.read() == [b"3", b"2"]
    appenders.wait_progress()
    for node in (target, source):
        node.cmd("CLUSTER", "SETSLOT", slot, "NODE", node_id(target))
    appenders.verify()
    assert not appenders.disconnects
    # The target may have had a message before the router learned of the move.
    assert subscriber.read_all() == b""


def test_it_follows_an_atomic_migration(world):
    cluster, slot = OverCluster(world), key_slot(TAG.encode())
    appenders, popper = Appenders(cluster.router), cluster.router.raw()
    target = others(cluster.masters, cluster.master)[0]
    popper.send(encode("BLPOP", TAG, 0))
    cluster.master.wait_blocked()
    target.cmd("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
    wait_until(lambda: owner_of(cluster.masters, slot) is target, "the slot has moved")
    appenders.verify()
    assert not appenders.disconnects
    cluster.router.cmd("RPUSH", TAG, "x")
    assert popper.read() == [TAG.encode(), b"x"]


def test_a_scan_across_a_failover_misses_no_key(world):
    cluster, keys = OverCluster(world, "--split-transactions"), {b"%d" % n for n in range(3000)}
    connection = cluster.router.raw()
    for database in (0, 1):
        pipeline(connection, f"SELECT {database}", "MSET " + " ".join(f"{key.decode()} x" for key in keys))
    cursor, first = connection.command("SCAN", 0, "COUNT", 2000)
    cluster.fail("kill")
    assert scan(connection, "COUNT", 500, cursor=cursor) | set(first) == keys
    assert pipeline(connection, "SELECT 0", "FLUSHDB", "DBSIZE", "SELECT 1", "DBSIZE")[2::2] == [0, 3000]


def test_a_frozen_shard_delays_only_its_own_clients(world):
    cluster = OverCluster(world, timeout=120000)
    router = Router(world, "--cluster", ",".join(map(address, cluster.masters)))
    for master, key in zip(cluster.masters, KEYS, strict=True):
        stuck = router.raw()
        master.pause()
        stuck.send(encode("INCR", key))
        assert router.raw(proto=3).command("EXISTS", *(f"{{{other}}}" for other in others(KEYS, key))) == 0
        master.resume()
        assert stuck.read() == 1
