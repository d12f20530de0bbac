"""Small things that the tests and tools of Redis 8 and Valkey 9 rely on. If installed, those servers must agree."""

import subprocess

import pytest
import redis

from harness import NEWER, PATIENCE, PRODUCT, program, wait_until
from router_support import pipeline
from sync_support import owner_of
from test_cluster import address, build, members, node_id

pytestmark = pytest.mark.redoubt_only
needs_newer = pytest.mark.skipif(not NEWER, reason="install micromamba for newer servers")
WITH_REDIS = [PRODUCT, pytest.param("redis-8.8", marks=needs_newer)]
WITH_VALKEY = [PRODUCT, pytest.param("valkey-9.1", marks=needs_newer)]


@pytest.mark.parametrize("kind", WITH_REDIS)
def test_cjson_keeps_empty_arrays_on_request(world, kind):
    script = "cjson.decode_array_with_array_mt(ARGV[1]) return cjson.encode(cjson.decode('[[],{},[1,[]]]'))"
    node = world.server(kind)
    assert [node.cmd("EVAL", script, 0, word) for word in ("on", "off")] == ["[[],{},[1,[]]]", "[{},{},[1,{}]]"]
    assert node.cmd("EVAL", "return cjson.encode(setmetatable({}, {__is_cjson_array = true}))", 0) == "[]"


def test_a_lag_is_never_negative(world):
    master, replica = world.pair()
    connection = master.raw()
    pipeline(connection, "XADD s 1 a b", "XGROUP CREATE s a $ ENTRIESREAD 100", "XGROUP CREATE s b 0")
    pipeline(connection, "XGROUP SETID s b 0 ENTRIESREAD 9", "XREADGROUP GROUP b c STREAMS s >", "WAIT 1 0")
    for node in (master, replica):
        groups = node.raw(proto=3).command("XINFO", "GROUPS", "s")
        assert [(group[b"entries-read"], group[b"lag"]) for group in groups] == [(1, 0), (1, 0)]


@needs_newer
def test_the_new_keyspace_events_are_those_of_redis_8_8(world):
    lines = """SET a 1;SET a 2;SETEX a 999 1;GETSET a 4;MSET a 1;MSETEX 1 a 1;INCR a;APPEND a 1;RPUSH l 1;SET l 1
        RPUSH m 1;RENAME m l;COPY a l REPLACE;SADD s 1;SUNIONSTORE l s;ZUNIONSTORE l 1 s;SORT s STORE l;BITOP NOT l a
        HSET h a 1 bb 2 a 3;HSETNX h c 1;HINCRBY h a 1;HINCRBYFLOAT h a 1;HDEL h a z;HEXPIRE h 999 FIELDS 2 bb z
        HPERSIST h FIELDS 2 bb c;HGETEX h EX 999 FIELDS 2 bb z;HGETEX h PERSIST FIELDS 1 bb;HSETEX h EX 999 FIELDS 1 d 1
        HGETDEL h FIELDS 2 d z;HPEXPIRE h 0 FIELDS 1 c;HSET h e 1;HPEXPIRE h 20 FIELDS 1 e"""

    def heard(kind):
        node = world.server(kind, "notify-keyspace-events Eg$lshznocaSTIV")
        listener, connection, messages = node.raw(), node.raw(), []
        listener.command("PSUBSCRIBE", "*")
        connection.command("RESTORE", "r", 0, pipeline(connection, "SET r 1", "DUMP r")[1], "REPLACE")
        pipeline(connection, *lines.replace("\n", ";").split(";"))
        while messages[-1:] != [[b"__subkeyspaceevent@0__:hexpired|h", b"1:e"]]:
            messages.append(listener.read()[2:])
        return messages, connection.command("CONFIG", "GET", "notify-keyspace-events")

    assert heard(PRODUCT) == heard("redis-8.8")


@pytest.mark.parametrize("kind", WITH_REDIS)
def test_info_keysizes(world, kind):
    node = world.server(kind)
    for size in (0, 1, 2, 3, 1024, 1 << 20):
        node.cmd("SET", size, "x" * size)
    pipeline(node.raw(), "SELECT 2", "RPUSH l 1 2 3", "SADD s 1", "ZADD z 1 1", "HSET h 1 1", "XADD x 1 1 1")
    others = {f"db2_distrib_{name}_items": "1=1" for name in ("sets", "zsets", "hashes")}
    strings = {"db0_distrib_strings_sizes": "0=1,1=1,2=2,1K=1,1M=1"}
    assert node.info("keysizes") == strings | {"db2_distrib_lists_items": "2=1"} | others


@pytest.mark.parametrize("kind", WITH_VALKEY)
def test_client_totals_and_filters(world, kind):
    node = world.server(kind)
    admin, one, two = node.raw(), node.raw(), node.raw()
    pipeline(one, "CLIENT SETNAME one", "CLIENT SETINFO LIB-NAME lib", "CLIENT CAPA redirect", "SELECT 3")
    ids = [connection.command("CLIENT", "ID") for connection in (one, two)]
    pipeline(two, "CLIENT SETNAME two", "CLIENT NO-EVICT ON")

    def listed(words):
        lines = pipeline(admin, f"CLIENT LIST {words}")[0].decode().splitlines()
        return [dict(field.split("=", 1) for field in line.split()) for line in lines]

    for words, names in [
        ("NAME one", "one"), ("LIB-NAME lib DB 3", "one"), ("CAPA r", "one"), ("FLAGS e", "two"), ("NOT-DB 0", "one"),
        (f"ID {ids[0]} {ids[1]} NOT-NAME one", "two"), (f"NAME one NOT-ID {ids[0]}", ""), ("NAME one IDLE 9999", ""),
        (f"IP {node.ip} USER default TYPE normal NOT-FLAGS N SKIPME yes", "two"), ("NAME two MAXAGE 9999", ""),
    ]:  # fmt: skip
        assert [client["name"] for client in listed(words)] == names.split(), words
    errors = pipeline(admin, "CLIENT LIST FLAGS Q", "CLIENT LIST DB 99", "CLIENT LIST IDLE 0", "CLIENT KILL NOT-IDLE 1")
    assert [error[4:16] for error in errors] == ["Unknown flag", "DB number sh", "idle should ", "syntax error"]
    before = listed("NAME one")[0]
    one.command("PING")
    after = listed("NAME one")[0]
    assert [int(after[name]) - int(before[name]) for name in ("tot-net-in", "tot-net-out", "tot-cmds")] == [14, 7, 1]
    assert admin.command("CLIENT", "KILL", "ID", *ids, "NOT-LIB-NAME", "lib") == 1
    assert one.command("PING") == b"PONG"


def test_the_handshake_of_redis_py_leaves_the_acl_log_empty(world):
    node = world.server(PRODUCT, "user app on >pw ~* +@read +ping +client|setinfo")
    assert redis.Redis(node.ip, node.port, username="app", password="pw", protocol=3).ping()
    assert node.info("commandstats")["cmdstat_client|maint_notifications"].endswith("rejected_calls=1,failed_calls=0")
    assert node.cmd("ACL", "LOG") == []


@needs_newer
def test_valkey_cli_reshards_atomically(world):
    nodes = members(world, *[PRODUCT] * 3)
    build(nodes, [])
    source, target = owner_of(nodes, 0), owner_of(nodes, 16383)
    words = f"""--cluster reshard {address(source)} --cluster-from {node_id(source)} --cluster-to {node_id(target)}
        --cluster-slots 10 --cluster-yes --cluster-use-atomic-slot-migration"""
    cli = program("valkey-9.1", "cli")[0]
    done = subprocess.run([cli, *words.split()], capture_output=True, text=True, timeout=2 * PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    wait_until(lambda: owner_of(nodes, 9) is target, "the slots have moved")


@pytest.mark.parametrize("header", [b"REDIS0015", b"VALKEY081"])
def test_files_of_later_servers_load_unless_the_check_is_strict(world, header):
    node, strict = (world.server(PRODUCT, *lines, start=False) for lines in ([], ["rdb-version-check strict"]))
    for each in (node, strict):
        (each.dir / "dump.rdb").write_bytes(header + b"\xfe\x00\x00\x01k\x01v\xff" + bytes(8))
    assert node.start().cmd("GET", "k") == "v"
    strict.start(wait=False).wait_log("rdb-version-check relaxed")
    assert strict.process.wait(PATIENCE) != 0
    strict.process = None
