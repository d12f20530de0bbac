"""JSON documents and Bloom filters where they meet the other features."""

import json
import socket
import subprocess
import threading
import time

import pytest

from backup_support import Archive, contents, moment
from files import rewrite, wait_aof_complete
from group_shapes import Group
from harness import PRODUCT, RespError, encode, redoubt_binary, same_data, wait_until
from network import Proxy
from node_support import SETTLE
from test_eviction import MIB
from test_memory import number
from test_memory_limit import capped
from test_node_from import address, follow, source, wait_note
from wire import Raw

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
ITEMS = [f"item {n}" for n in range(3000)]


def fill(ask):
    """A small and a large value of each type."""
    large = {"all": [{"id": n, "text": f"é{n}" * 20, "share": n / 7} for n in range(20_000)]}
    assert ask("JSON.SET", "small", "$", '{"b":1,"a":[0.1,null,"x"]}') == b"OK"
    assert ask("JSON.SET", "large", "$", json.dumps(large)) == b"OK"
    assert ask("BF.RESERVE", "wide", 0.001, 1_000_000) == b"OK"
    for key in ("grown", "wide"):
        assert set(ask("BF.MADD", key, *ITEMS)) <= {0, 1}
    assert ask("EXPIRE", "small", 100_000) == 1


def refusal(node, *words):
    reply = node.raw().command(*words)
    assert isinstance(reply, RespError), reply
    return reply


@pytest.mark.parametrize(
    "lines", [["save 3600 1"], ["appendonly yes"], ["appendonly yes", "aof-use-rdb-preamble no"]], ids=str,
)
def test_they_survive_a_restart_with_other_defaults(world, lines):
    node = world.server(PRODUCT, *lines)
    fill(node.raw().command)
    if "appendonly yes" in lines:
        rewrite(node)
    node.cmd("BF.ADD", "later", "item")
    node.cmd("JSON.NUMINCRBY", "large", "$.all[?(@.id<3)].share", 0.5)
    before, digest = contents([node]), node.digest()
    node.stop()
    node.write_config([*lines, "enable-debug-command yes", "bf-initial-size 7", "bf-error-rate 0.2"])
    assert (contents([node.start()]), node.digest()) == (before, digest)
    assert set(node.cmd("BF.MEXISTS", "grown", *ITEMS)) == {1}


def test_a_snapshot_has_the_old_state_and_the_log_only_the_change(world):
    lines = ["rdb-key-save-delay 300000", "repl-diskless-sync-delay 0", "repl-ping-replica-period 3600"]
    master = world.server(PRODUCT, *lines)
    ask = master.raw().command
    fill(ask)
    # A replica that loads as it starts would not count as started until the snapshot is over.
    replica = world.server(PRODUCT, "repl-diskless-load swapdb")
    replica.cmd("REPLICAOF", master.ip, master.port)
    wait_until(lambda: "current_cow_spilled" in master.info("persistence"), "the snapshot has begun")
    offset = master.offset()
    assert ask("JSON.ARRAPPEND", "large", "$.all", 1) == [20_001] and ask("BF.ADD", "wide", "new") == 1
    assert master.offset() - offset < 200 and number(master, "persistence", "current_cow_size") < MIB
    replica.wait_link_up()
    same_data(master, replica)


def test_watch_tracking_and_events_see_a_change(world):
    node = world.server(PRODUCT, "notify-keyspace-events Ed")
    ask, watcher, cache, listener = node.raw().command, node.raw(), node.raw(proto=3), node.raw()
    ask("JSON.SET", "doc", "$", '{"n":1}')
    listener.command("PSUBSCRIBE", "__keyevent@0__:*")
    cache.command("CLIENT", "TRACKING", "ON")
    cases = [("filter", ("BF.EXISTS", "a"), ("BF.ADD", "a")), ("doc", ("JSON.GET",), ("JSON.NUMINCRBY", "n", 1))]
    for key, read, write in cases:
        cache.command(read[0], key, *read[1:])
        watcher.command("WATCH", key)
        ask(write[0], key, *write[1:])
        assert [watcher.command(word) for word in ("MULTI", "EXEC")] == [b"OK", None]
        assert list(cache.read()) == [b"invalidate", [key.encode()]]
    assert listener.read()[2:] == [b"__keyevent@0__:json.numincrby", b"doc"]


def test_permissions_cover_every_key(world):
    node = world.server(PRODUCT)
    node.cmd("ACL", "SETUSER", "app", "on", "nopass", "~own:*", "+@json", "+@bloom", "+@search", "-@write")
    node.cmd("JSON.MSET", "own:1", "$", 1, "secret", "$", 2)
    ask = node.raw().command
    ask("AUTH", "app", "any")
    assert ask("JSON.MGET", "own:1", "$") == [b"[1]"] and ask("BF.EXISTS", "own:2", "x") == 0
    secrets = ["JSON.MGET own:1 secret $", "JSON.DEBUG MEMORY secret"]
    for line in [*secrets, "JSON.SET own:1 $ 1", "BF.ADD own:2 x", "GET own:1"]:
        assert ask(*line.split()).startswith("NOPERM"), line


def test_scripts_that_start_again_write_once(world):
    """A script that finds an undeclared key's stripe taken is taken back."""
    node = world.server(PRODUCT, "threads 4")
    node.cmd("JSON.SET", "doc0", "$", json.dumps({"n": 0, "padding": ["x" * 100] * 100}))
    node.cmd("COPY", "doc0", "doc1")
    script = """redis.call('JSON.NUMINCRBY', KEYS[1], 'n', 1) local is_new = redis.call('BF.ADD', KEYS[2], ARGV[2])
        redis.call('JSON.NUMINCRBY', ARGV[1], 'n', 1) return is_new"""
    added = []

    def work(own):
        ask = node.raw().command
        ask("BF.RESERVE", f"seen{own}", 1e-9, 2000)
        added.extend(ask("EVAL", script, 2, f"doc{own % 2}", f"seen{own}", f"doc{1 - own % 2}", n) for n in range(500))

    threads = [threading.Thread(target=work, args=[own]) for own in range(4)]
    for step in (threading.Thread.start, threading.Thread.join):
        for thread in threads:
            step(thread)
    assert added == [1] * 2000 and node.cmd("JSON.MGET", "doc0", "doc1", "n") == ["2000"] * 2


def test_they_are_counted_evicted_and_found_by_the_tools(world):
    node = world.server(PRODUCT, "maxmemory 40mb", "maxmemory-policy allkeys-lru")
    ask, empty = node.raw().command, number(node, "memory", "used_memory")
    fill(ask)
    counted = sum(ask("MEMORY", "USAGE", key) for key in ask("KEYS", "*"))
    assert 0.7 < counted / (number(node, "memory", "used_memory") - empty) < 1.3
    assert sorted(ask("SCAN", 0, "COUNT", 1000, "TYPE", "ReJSON-RL")[1]) == [b"large", b"small"]
    report = subprocess.check_output([redoubt_binary(), "cli", "-p", str(node.port), "--bigkeys"], text=True)
    assert "Biggest ReJSON-RL found '\"large\"'" in report and "2 MBbloom--s" in report
    assert refusal(node, "BF.RESERVE", "huge", 0.01, 100_000_000).startswith("OOM")
    for n in range(60):
        assert ask("BF.RESERVE", f"filter{n}", 0.01, 500_000) == ask("JSON.SET", n, "$", json.dumps(ITEMS * 3)) == b"OK"
    assert number(node, "stats", "evicted_keys") > 20 and number(node, "memory", "used_memory") < 45 * MIB


def test_copies_take_the_memory_that_they_will_take_after_a_restart(world):
    node, text = world.server(PRODUCT), json.dumps("x" * 60_000)
    ask = node.raw().command
    ask("BF.RESERVE", "filter", 0.01, 5_000_000)
    ask("JSON.SET", "doc", "$", json.dumps([{"set": 0, "merged": 0, "list": []}] * 100))
    for words in [
        ("JSON.SET", "doc", "$[*].set", text),
        ("JSON.ARRAPPEND", "doc", "$[*].list", text),
        ("JSON.MERGE", "doc", "$[*].merged", f'{{"in":{text}}}'),
        ("COPY", "doc", "twin"),
        ("COPY", "filter", "other"),
    ]:
        before = number(node, "memory", "used_memory")
        assert not isinstance(ask(*words), RespError)
        assert number(node, "memory", "used_memory") - before > 5 * MIB, words[:3]
    assert ask("DUMP", "doc") == ask("DUMP", "twin") and ask("DUMP", "filter") == ask("DUMP", "other")
    assert "at most 64 KiB" in refusal(node, "JSON.MGET", "doc", "$." + "a" * 70_000)


def test_what_does_not_fit_is_refused_under_a_memory_limit(world):
    node, cap = capped(world, 128)
    ask = node.raw().command
    ask("JSON.SET", "doc", "$", json.dumps({"text": "x" * MIB, "list": [[0]] * 50_000}))
    ask("JSON.SET", "deep", "$", "[" * 100 + "]" * 100)
    digest, repeated = node.digest(), "$[" + ",".join(["'text'"] * 400) + "]"
    for words in [
        ("BF.RESERVE", "huge", 0.01, 90_000_000),
        ("JSON.SET", "huge", "$", "[" + "0," * (6 * MIB) + "0]"),
        ("JSON.SET", "doc", "$.list[*]", json.dumps("y" * 3000)),
        ("JSON.ARRAPPEND", "doc", "$.list[*]", json.dumps("y" * 3000)),
        ("JSON.GET", "doc", repeated),
        ("JSON.RESP", "doc", repeated),
        ("JSON.GET", "doc", "INDENT", " " * 10_000),
        ("JSON.DEL", "deep", "$" + "..*" * 20),
    ]:
        assert refusal(node, *words).startswith(("OOM", "ERR")), words[:3]
    assert node.digest() == digest and cap.kills() == 0


def test_a_short_write_that_would_exceed_maxmemory_is_refused_and_evicts_nothing(world):
    node, large = world.server(PRODUCT, "maxmemory 20mb", "maxmemory-policy allkeys-lru"), world.server(PRODUCT)
    ask, zeros, text = node.raw().command, "[" + "0," * 8000 + "0]", json.dumps("y" * 30_000)
    ask("JSON.SET", "doc", "$", json.dumps({"lists": [[]] * 1600, "texts": [""] * 1600, "objects": [{}] * 1600}))
    ask("SETBIT", "sparse", 8 * 24 * MIB, 1)
    large.cmd("BF.RESERVE", "filter", 0.01, 20_000_000)
    header = large.raw().command("BF.SCANDUMP", "filter", 0)[1]
    ask("BF.RESERVE", "growing", 0.01, 1000, "EXPANSION", 32768)
    assert ask("BF.MADD", "growing", *ITEMS)[-1].startswith("OOM")
    digest, peak = node.digest(), node.peak_rss()
    for words in [
        ("JSON.SET", "doc", "$.lists[*]", zeros),
        ("JSON.MERGE", "doc", "$.objects[*]", f'{{"new":{zeros}}}'),
        ("JSON.ARRAPPEND", "doc", "$.lists[*]", zeros),
        ("JSON.ARRINSERT", "doc", "$.lists[*]", 0, zeros),
        ("JSON.STRAPPEND", "doc", "$.texts[*]", text),
        ("BF.RESERVE", "new", 0.01, 20_000_000),
        ("BF.LOADCHUNK", "new", 1, header),
    ]:
        assert refusal(node, *words).startswith("OOM"), words[:3]
    assert node.peak_rss() - peak < 10 * MIB
    assert (node.digest(), number(node, "stats", "evicted_keys")) == (digest, 0)
    assert ask("JSON.STRAPPEND", "doc", "$.lists[*]", text) == [None] * 1600, "a match of another kind adds nothing"

    # These are refused once their size is known.
    node.cmd("CONFIG", "SET", "maxmemory-policy", "noeviction")
    ask("RPUSH", "names", *["name"] * 25)
    ask("SET", "name", "y" * MIB)
    for words in [
        ("JSON.MSET", "doc", "$.lists[:60]", zeros, "doc", "$.texts[:60]", zeros),
        ("BITOP", "NOT", "new", "sparse"),
        ("SORT", "names", "BY", "nosort", "GET", "*", "STORE", "new"),
        ("RESTORE", "new", 0, large.raw().command("DUMP", "filter")),
    ]:
        assert refusal(node, *words).startswith("OOM"), words[:3]
    assert ask("RESTORE", "new", 0, ask("DUMP", "sparse")) == b"OK" and ask("MEMORY", "USAGE", "new") < MIB


def test_an_older_replica_and_the_first_key_keep_each_other_out(world):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 0")
    older = world.server("redis", f"replicaof {master.ip} {master.port}")
    older.wait_link_up()
    for words in [("JSON.SET", "doc", "$", 1), ("EVAL", "return redis.call('BF.ADD', 'filter', 1)", 0)]:
        assert f"the replica {older.ip}:{older.port} does not support" in refusal(master, *words)
    older.cmd("REPLICAOF", "127.0.0.1", 1)
    wait_until(lambda: master.raw().command("JSON.SET", "doc", "$", 1) == b"OK", "the key is accepted")
    master.cmd("SET", "plain", 1)
    older.cmd("REPLICAOF", master.ip, master.port)
    older.wait_log(f"the replica {older.ip}:{older.port} does not support JSON")
    assert older.cmd("DBSIZE") == 0

    master.cmd("DEL", "doc")
    older.wait_link_up()
    same_data(master, older)
    assert "CRITICAL" not in older.log(), "it must not get the old commands by a partial sync"


def test_a_replica_drops_its_older_replica_when_such_a_key_arrives(world):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 0")
    middle = world.server(PRODUCT, f"replicaof {master.ip} {master.port}", "repl-diskless-sync-delay 0")
    older = world.server("redis", f"replicaof {middle.ip} {middle.port}")
    older.wait_link_up()
    master.cmd("BF.ADD", "filter", 1)
    older.wait_log("does not support JSON documents and Bloom filters")
    assert older.info("replication")["master_link_status"] == "down"


# What Redis 8 or Redoubt 0.5.0 may have logged, although a master no longer does.
FOREIGN_LOG = b"".join(encode(*words) for words in [
    ("SELECT", 0),
    ("JSON.SET", "doc", "$", '{"a":["x","y"],"r":{"r":{}}}'),
    ("JSON.ARRPOP", "doc", "FORMAT", "EXPAND", "$.a"),
    ("JSON.MSET", "doc", "$.no.parent", 1, "doc", "$.n ", 2),
    ("JSON.DEL", "doc", '$.a[?(@=~"(")]'),
    ("JSON.MERGE", "doc", "$..r", '{"h":1}'),
])
AS_IN_REDIS = '{"a":["x"],"r":{"r":{"h":1},"h":1},"n":2}'
AS_IN_RELEASE = '{"a":["x"],"r":{"r":{},"h":1},"n":2}'


def test_an_aof_of_redis_loads_to_the_same_document(world):
    node = world.server(PRODUCT, "appendonly yes", start=False)
    (node.dir / "appendonly.aof").write_bytes(FOREIGN_LOG)
    assert node.start().cmd("JSON.GET", "doc") == AS_IN_REDIS
    node.restart()
    assert node.cmd("JSON.GET", "doc") == AS_IN_REDIS


@pytest.mark.parametrize(
    ("version", "document"), [(b"8.8.0", AS_IN_REDIS), (b"7.4.0", AS_IN_RELEASE)], ids=["redis", "release"],
)
def test_a_stream_means_what_its_master_meant(world, version, document):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(SETTLE)
        replica = world.server(PRODUCT, "appendonly yes", f"replicaof 127.0.0.1 {listener.getsockname()[1]}")
        master = Raw.accept(listener)
    while (name := master.read()[0].upper()) != b"PSYNC":
        master.send(b"+PONG\r\n" if name == b"PING" else b"+OK\r\n")
    rdb = b"REDIS0010\xfa\x09redis-ver\x05" + version + b"\xff" + bytes(8)
    master.send(b"+FULLRESYNC %s 0\r\n$%d\r\n%s" % (b"a" * 40, len(rdb), rdb))
    replica.wait_link_up()
    wait_aof_complete(replica)
    second = world.server(PRODUCT, f"replicaof 127.0.0.1 {replica.port}")
    second.wait_link_up()
    master.send(FOREIGN_LOG)
    wait_until(lambda: second.offset() >= len(FOREIGN_LOG), "the stream has been applied")
    assert replica.cmd("JSON.GET", "doc") == second.cmd("JSON.GET", "doc") == document
    replica.restart()
    assert replica.cmd("JSON.GET", "doc") == document


def test_a_backup_brings_back_each_moment(world):
    node, target, archive = world.server(PRODUCT), world.server(PRODUCT), Archive(world)
    fill(node.raw().command)
    archive.follow(node)
    archive.wait_current()
    node.cmd("CONFIG", "SET", "bf-initial-size", 3)
    node.cmd("BF.INSERT", "full", "NONSCALING", "ITEMS", 1, 2)
    node.raw().command("BF.MADD", "full", 3, 4)
    node.cmd("JSON.DEL", "large", "$.all[::2]")
    before, when = contents([node]), moment()
    node.cmd("JSON.CLEAR", "large")
    archive.wait_current()
    archive.restore(target, until=when)
    assert contents([target]) == before
    archive.restore(target, "--replace")
    assert contents([target]) == contents([node])


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_each_write_counts_once_through_a_failover(world, shape):
    group = Group(world, shape).start()
    master, bystander, _ = group.members()
    connection, replies = bystander.raw(SETTLE), []
    assert connection.command("SELECT", 2) == connection.command("JSON.SET", "doc", "$", "[]") == b"OK"
    connection.command("BF.RESERVE", "seen", 1e-9, 100)

    def write():
        for n in range(600):
            length = connection.command("JSON.ARRAPPEND", "doc", ".", n)
            replies.append((length, connection.command("BF.ADD", "seen", n)))

    writer = threading.Thread(target=write)
    writer.start()
    wait_until(lambda: len(replies) > 100, "the writer has begun", every=0.001)
    master.kill9()
    writer.join()
    assert replies == [(n + 1, 1) for n in range(600)]
    assert connection.command("JSON.MGET", "doc", "none", "$[-1]") == [b"[599]", None]
    assert connection.command("JSON.DEBUG", "MEMORY", "doc") > 600
    master.start()
    group.settle()
    group.run("verify")


@FULL
def test_they_move_with_their_slots(world):
    group = Group(world, "shards", "--spread", 0).start()
    connection = group.machines[0].raw(SETTLE)
    fill(connection.command)
    keys = [f"doc{n}" for n in range(50)]
    for key in keys:
        connection.command("JSON.SET", key, "$", json.dumps([key]))
    before = {key: connection.command("DUMP", key) for key in connection.command("KEYS", "*")}
    for _ in range(3):
        group.add()
    group.run("shards", 2, "--yes")
    group.settle()
    assert {key: connection.command("DUMP", key) for key in connection.command("KEYS", "*")} == before
    assert connection.command("JSON.MGET", *keys, "[0]") == [b'"%s"' % key.encode() for key in keys]
    assert connection.command("JSON.MSET", "doc0", "$", 1, "doc1", "$", 1).startswith("CROSSSLOT")
    group.run("verify")


def test_a_cutover_waits_until_the_documents_agree(world):
    old = source(world, "bf-initial-size 50", kind=PRODUCT)
    fill(old.raw().command)
    (machine,) = follow(world, address(old), count=1)
    assert machine.at(machine.data_port, "CONFIG", "GET", "bf-initial-size")[1] == "50"
    # Only Redis could make them differ by itself.
    for line in ["CONFIG SET replica-read-only no", "JSON.SET small $.b 2", "CONFIG SET replica-read-only yes"]:
        assert machine.at(machine.data_port, *line.split()) == "OK"
    wait_note(machine, "copy of 'small' in database 0 differs")
    assert old.role_name() == "master"

    ask = old.raw().command
    assert ask("RESTORE", "small", 0, ask("DUMP", "small"), "REPLACE") == b"OK"
    before = contents([old])
    wait_note(machine, "Every machine has the data")
    assert "stay behind" not in machine.group("cutover", "--yes")
    assert contents([machine]) == before


def test_a_cutover_compares_the_bits_of_a_large_filter_while_it_changes(world):
    old = source(world, kind=PRODUCT)
    ask, is_over, added = old.raw().command, threading.Event(), []
    (machine,) = follow(world, address(old), count=1)
    wait_note(machine, "Every machine has the data")

    def write(ask):
        while not is_over.wait(0.001):
            added.append(f"item {len(added)}")
            ask("BF.ADD", "large", added[-1])

    # The machine cannot compare while the source refuses, so it first sees the filter with wrong bits in chunk two.
    assert ask("ACL", "SETUSER", "default", "-bf.scandump") == b"OK"
    assert ask("BF.RESERVE", "large", 0.001, 10_000_000) == b"OK"
    wait_until(lambda: machine.at(machine.data_port, "EXISTS", "large"), "the filter has arrived")
    wrong = ["BF.LOADCHUNK", "large", 16 * MIB + 101, b"\xff" * 100]
    for words in [["CONFIG", "SET", "replica-read-only", "no"], wrong, ["CONFIG", "SET", "replica-read-only", "yes"]]:
        assert machine.at(machine.data_port, *words) == "OK"
    writer = threading.Thread(target=write, args=(old.raw().command,))
    writer.start()
    try:
        assert ask("ACL", "SETUSER", "default", "+@all") == b"OK"
        wait_note(machine, "copy of 'large' in database 0 differs")
        assert ask("BF.LOADCHUNK", *wrong[1:]) == b"OK"
        wait_note(machine, "Every machine has the data")
    finally:
        is_over.set()
        writer.join()
    machine.group("cutover", "--yes")
    assert set(machine.at(machine.data_port, "BF.MEXISTS", "large", *added)) == {1}


class DriftingLink(Proxy):
    """The way to a source. It imitates the arithmetic of Redis: machines add 0.00 where the source adds 7.77."""

    def __init__(self, server):
        self.before_pause, self.seconds_per_dump = [], 0
        super().__init__(server.port)

    def _pieces(self, source):
        for data in super()._pieces(source):
            while b"PAUSE\r\n$5\r\n10000" in data and self.before_pause:
                self.before_pause.pop(0)()
            if b"$4\r\nDUMP\r\n" in data:
                time.sleep(self.seconds_per_dump)
            yield data.replace(b"$4\r\n7.77\r\n", b"$4\r\n0.00\r\n")


def follow_drifting(world):
    old = source(world, kind=PRODUCT)
    ask, link = old.raw().command, DriftingLink(old)
    world.background(link)
    assert ask("JSON.SET", "doc", "$", '{"n":1.5}') == b"OK"
    (machine,) = follow(world, f"127.0.0.1:{link.port}", count=1)
    return old, ask, link, machine


@pytest.mark.parametrize(("lines", "culprit"), [
    ([], "'doc' in database 0"),
    (["RENAME doc other"], "'other' in database 0"),
    (["MOVE doc 2"], "'doc' in database 2"),
    (["SWAPDB 0 3"], "'doc' in database 3"),
    # The machine deletes the root's last child, and so the key.
    (["JSON.DEL doc $[?(@<2)]"], "'doc' in database 0"),
], ids=["write", "rename", "move", "swap", "delete"])
def test_a_cutover_compares_what_was_written_just_before_the_pause(world, lines, culprit):
    old, ask, link, machine = follow_drifting(world)
    link.before_pause = [lambda line=line: ask(*line.split()) for line in ["JSON.NUMINCRBY doc $.n 7.77", *lines]]
    assert f"copy of {culprit} differs" in machine.group("cutover", "--yes", code=1)
    assert old.role_name() == "master"

    key, db = culprit.split("'")[1], culprit[-1]
    assert ask("SELECT", db) == ask("RESTORE", key, 0, ask("DUMP", key), "REPLACE") == b"OK"
    wait_note(machine, "Every machine has the data")
    machine.group("cutover", "--yes")
    moved = machine.raw().command
    assert moved("SELECT", db) == b"OK" and moved("JSON.GET", key) == b'{"n":9.27}'


def test_a_cutover_is_refused_if_the_pause_is_too_short_to_compare(world):
    old, ask, link, machine = follow_drifting(world)

    def write():
        for n in range(2000):
            assert ask("JSON.SET", f"new {n}", "$", "1") == b"OK"
        link.seconds_per_dump = 0.6

    link.before_pause = [write]
    assert "pause was too short to compare" in machine.group("cutover", "--yes", code=1)
    assert old.role_name() == "master"
    link.seconds_per_dump = 0
    wait_note(machine, "Every machine has the data")
    # This key expires during the pause, when the source hides it but cannot delete it.
    link.before_pause = [lambda: ask("COPY", "doc", "brief"), lambda: ask("PEXPIRE", "brief", 100)]
    link.before_pause.append(lambda: setattr(link, "seconds_per_dump", 0.2))
    machine.group("cutover", "--yes")
    assert machine.raw().command("EXISTS", "new 0", "new 1999", "brief") == 2
