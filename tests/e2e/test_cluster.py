"""A Redis Cluster of the product's nodes, and of real ones beside them: create, redirect, fail over, come back."""

import re
import signal
import subprocess
import time

import pytest
from redis.cluster import ClusterNode, RedisCluster
from redis.crc import key_slot

from harness import MODE, PATIENCE, PRODUCT, RespError, encode, free_port, text, wait_until
from machine import tool

SLOTS = 16384
TIMEOUT = 2000


def member(world, kind, *lines, mode=MODE, **options):
    """A node that knows nobody yet. With `mode=None` it has its default mode."""
    if kind == "redoubt" and mode and not any("replication-mode" in line for line in lines):
        lines = f"replication-mode {mode}", *lines
    return world.server(
        kind, "cluster-enabled yes", f"cluster-node-timeout {TIMEOUT}", f"cluster-port {free_port()}", *lines, **options,
    )


def members(world, *kinds, hosts=None, lines=(), mode=MODE):
    hosts = hosts or [None] * len(kinds)
    nodes = [member(world, kind, *lines, host=host, start=False, mode=mode) for kind, host in zip(kinds, hosts)]
    for node in nodes:
        node.start(wait=False)
    for node in nodes:
        node.wait_ready()
    return nodes


def cli(*words, fine=True):
    """redis-cli --cluster ..."""
    result = subprocess.run(
        [tool("redis-cli"), "--cluster", *map(str, words)], capture_output=True, text=True, timeout=4 * PATIENCE,
    )
    assert not fine or result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def address(node):
    return f"{node.ip}:{node.port}"


def view(node):
    """CLUSTER NODES: by port, what a node thinks of each."""
    lines = {}
    for line in node.cmd("CLUSTER", "NODES").splitlines():
        words = line.split(" ")
        port = int(re.match(r".*:(\d+)@", words[1]).group(1))
        lines[port] = {
            "id": words[0], "flags": set(words[2].split(",")), "master": words[3], "link": words[7], "slots": words[8:],
        }
    return lines


def node_id(node):
    return node.cmd("CLUSTER", "MYID")


def state(node):
    return dict(line.split(":") for line in node.cmd("CLUSTER", "INFO").split())


def wait_whole(nodes, timeout=PATIENCE):
    """Everybody serves, knows everybody, and agrees on who has what."""
    def whole():
        views = [view(node) for node in nodes]
        owners = {tuple(sorted((port, tuple(seen["slots"])) for port, seen in one.items() if seen["slots"])) for one in views}
        masters = {tuple(sorted((seen["id"], seen["master"]) for seen in one.values())) for one in views}
        return (
            all(state(node)["cluster_state"] == "ok" for node in nodes)
            and len(owners) == 1 and len(masters) == 1
            and all(seen["link"] == "connected" for one in views for seen in one.values())
        )
    wait_until(whole, "the cluster is whole", timeout)


def build(masters, replicas):
    """A cluster without redis-cli: the masters share the slots; replicas[i] follows masters[i]."""
    size = SLOTS // len(masters)
    for at, master in enumerate(masters):
        last = SLOTS - 1 if at == len(masters) - 1 else (at + 1) * size - 1
        assert master.cmd("CLUSTER", "ADDSLOTSRANGE", at * size, last) == "OK"
        assert master.cmd("CLUSTER", "SET-CONFIG-EPOCH", at + 1) == "OK"
    first, everybody = masters[0], masters + replicas
    bus = re.match(r".*@(\d+)", first.cmd("CLUSTER", "NODES").split(" ")[1]).group(1)
    for node in everybody[1:]:
        assert node.cmd("CLUSTER", "MEET", first.ip, first.port, bus) == "OK"
    wait_until(lambda: all(len(view(node)) == len(everybody) for node in everybody), "all know each other")
    for replica, master in zip(replicas, masters):
        wait_until(lambda: replica.cmd("CLUSTER", "REPLICATE", node_id(master)) == "OK", "it may follow")
    for replica, master in zip(replicas, masters):
        replica.wait_replica_of(master)
    wait_whole(everybody)


def cluster_client(*nodes, socket_timeout=PATIENCE):
    return RedisCluster(
        startup_nodes=[ClusterNode(node.ip, node.port) for node in nodes], decode_responses=True,
        socket_timeout=socket_timeout,
    )


def go_on(client, key, value, timeout=PATIENCE):
    """Writes as soon as somebody takes it."""
    wait_until(lambda: client.set(key, value), f"{key} can be written", timeout)


def test_created_by_redis_cli_and_a_master_dies(world):
    """redis-cli creates and checks; a client works; kill -9 of a master: its replica takes over, the client goes on; the
    old master comes back as a replica."""
    nodes = members(world, *[PRODUCT] * 6, lines=["cluster-node-timeout 15000"])
    out = cli("create", *map(address, nodes), "--cluster-replicas", 1, "--cluster-yes")
    assert "[OK] All 16384 slots covered." in out, out
    wait_whole(nodes)
    assert "[OK] All nodes agree about slots configuration." in cli("check", address(nodes[5]))
    client = cluster_client(nodes[0], nodes[3])
    keys = [f"key:{at}" for at in range(60)]
    for key in keys:
        client.set(key, key)
    assert [client.get(key) for key in keys] == keys

    # A plain connection is sent where the key is.
    seen = view(nodes[0])
    slot = nodes[0].cmd("CLUSTER", "KEYSLOT", "key:1")
    has = lambda entry: any(int(r.split("-")[0]) <= slot <= int(r.split("-")[-1]) for r in entry["slots"])
    owner = next(port for port, entry in seen.items() if has(entry))
    stranger = next(node for node in nodes if node.port != owner)
    assert stranger.raw().command("GET", "key:1") == RespError(f"MOVED {slot} 127.0.0.1:{owner}")

    victim = next(node for node in nodes if node.port == owner)
    heirs = [port for port, entry in seen.items() if entry["master"] == seen[owner]["id"]]
    heir = next(node for node in nodes if node.port == heirs[0])
    # What the replica has is what it can go on with.
    victim.raw().command("WAIT", 1, 5000)
    heir.wait_link_up()
    wait_until(lambda: heir.offset() == victim.offset(), "the replica has everything")
    victim.kill9()
    go_on(client, "key:1", "after")
    assert heir.role_name() == "master"
    assert [client.get(key) for key in keys if key != "key:1"] == [key for key in keys if key != "key:1"]

    victim.start()
    victim.wait_replica_of(heir)
    wait_whole(nodes)
    assert victim.raw().command("GET", "key:1") == RespError(f"MOVED {slot} 127.0.0.1:{heir.port}")
    reader = victim.raw()
    assert reader.command("READONLY") == b"OK"
    wait_until(lambda: reader.command("GET", "key:1") == b"after", "the replica has the write")


@pytest.mark.redoubt_only
@pytest.mark.full
def test_two_masters_die_at_once(world):
    """valkey#1018, #1356: replicas of several masters stand for election at the same time, and all of them win soon."""
    nodes = members(world, *[PRODUCT] * 7, lines=["cluster-node-timeout 600000"])
    masters, replicas = nodes[:5], nodes[5:]
    build(masters, replicas)
    for master in masters[:2]:
        master.kill9()
    wait_until(lambda: all(node.role_name() == "master" for node in replicas), "both are replaced long before the node timeout")


@pytest.mark.redoubt_only
@pytest.mark.parametrize("heir_kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("by", ["SIGTERM", "SHUTDOWN"])
@pytest.mark.full
def test_a_master_that_is_stopped_hands_over(world, heir_kind, by):
    """The end of a master under constant writes: its replica takes over first, nothing is lost, no client sees an error."""
    nodes = members(world, *[PRODUCT] * 3, *[heir_kind] * 3, lines=["cluster-node-timeout 15000"])
    build(nodes[:3], nodes[3:])
    victim, heir = nodes[0], nodes[3]
    client, asks = cluster_client(nodes[1]), victim.raw()
    keys = [key for key in (f"key:{at}" for at in range(9999)) if key_slot(key.encode()) < SLOTS // 3][:200]
    for at, key in enumerate(keys):
        if at == 20 and by == "SIGTERM":
            victim.send_signal(signal.SIGTERM)
        elif at == 20:
            asks.send(b"SHUTDOWN\r\n")
        client.set(key, at)
        time.sleep(0.005)
    assert victim.process.wait(PATIENCE) == 0
    assert heir.role_name() == "master"
    assert [client.get(key) for key in keys] == [str(at) for at in range(len(keys))]
    assert "Another node is the master now." in victim.log()
    assert "myself,slave" in (victim.dir / "nodes.conf").read_text()


@pytest.mark.redoubt_only
@pytest.mark.parametrize(("kind", "by"), [(PRODUCT, "CLUSTER FAILOVER"), (PRODUCT, "SIGTERM"), ("redis", "SIGTERM")])
@pytest.mark.full
def test_a_replica_that_awaits_its_first_sync_does_not_take_over(world, kind, by):
    """Both have the offset 0."""
    master, *voters, replica = members(world, *[PRODUCT] * 3, kind, lines=["cluster-node-timeout 60000"])
    build([master] + voters, [])
    master.cmd("SET", "{b}", 1)
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 600)
    replica.cmd("CLUSTER", "MEET", master.ip, master.port, master.cmd("CONFIG", "GET", "cluster-port")[1])
    wait_until(lambda: replica.cmd("CLUSTER", "REPLICATE", node_id(master)) == "OK", "it may follow")
    wait_until(lambda: all(node.cmd("CLUSTER", "REPLICAS", node_id(master)) for node in [master] + voters), "all know of it")
    if by == "SIGTERM":
        master.cmd("CONFIG", "SET", "shutdown-timeout", 1)
        master.stop()
        assert "take over" not in master.log()
    else:
        replica.cmd("CLUSTER", "FAILOVER")
        replica.wait_log("Manual failover timed out")
        assert master.cmd("GET", "{b}") == "1"


@pytest.mark.full
def test_mixed_with_real_nodes(world):
    """Masters and replicas of both kinds, crosswise: ordered and unordered failover in both directions."""
    kinds = ["redis", PRODUCT, "redis", PRODUCT, "redis", PRODUCT]
    nodes = members(world, *kinds)
    masters, replicas = nodes[:3], nodes[3:]
    build(masters, replicas)
    client = cluster_client(*masters)
    keys = [f"key:{at}" for at in range(40)]
    for key in keys:
        client.set(key, key)

    def hand_over(old, new):
        assert new.cmd("CLUSTER", "FAILOVER") == "OK"
        new.wait_role("master")
        old.wait_replica_of(new)
        # A master hands over to whom it knows as its replica.
        wait_whole(nodes)

    # A real master hands over to the product, and the product to a real one; then back.
    for old, new in [(masters[0], replicas[0]), (masters[1], replicas[1])]:
        hand_over(old, new)
        hand_over(new, old)
    assert [client.get(key) for key in keys] == keys

    # Deaths: of a real master, whose heir is the product, and of a master of the product.
    for old, new in [(masters[0], replicas[0]), (masters[1], replicas[1])]:
        wait_until(lambda: new.offset() == old.offset(), "the replica has everything")
        old.kill9()
        new.wait_role("master")
        old.start()
        old.wait_replica_of(new)
        wait_whole(nodes)
    assert [client.get(key) for key in keys] == keys
    for node in nodes:
        assert "Unrecoverable" not in node.log() and "panic" not in node.log()


def test_messages_reach_all_nodes(world):
    """PUBLISH is heard everywhere, SPUBLISH in its shard, from real nodes and from ours."""
    nodes = members(world, "redis", PRODUCT, PRODUCT, "redis")
    build(nodes[:2], nodes[2:])
    listeners = [node.raw() for node in nodes]
    for listener in listeners:
        listener.command("SUBSCRIBE", "news")
    for at, node in enumerate(nodes):
        node.cmd("PUBLISH", "news", f"from {at}")
        for listener in listeners:
            assert text(listener.read()) == ["message", "news", f"from {at}"]
    # `a` (15495) is in the second shard.
    shard, outside = [nodes[1], nodes[3]], nodes[0]
    listeners = [node.raw() for node in shard]
    for listener in listeners:
        assert text(listener.command("SSUBSCRIBE", "a")) == ["ssubscribe", "a", 1]
    assert outside.raw().command("SPUBLISH", "a", "x").startswith("MOVED 15495 ")
    for node in shard:
        node.cmd("SPUBLISH", "a", f"from {node.name}")
        for listener in listeners:
            assert text(listener.read()) == ["smessage", "a", f"from {node.name}"]


# What a lone node answers, in order, on one connection. XX stands for a name that nobody has.
ALONE = """
cluster meet 1:2 7000|cluster meet 127.0.0.1 x|cluster meet 127.0.0.1 7000 x|cluster meet 127.0.0.1 60000
cluster meet 127.0.0.1 7000 1 2|cluster addslots x|cluster addslots 16384|cluster addslots 1 1|cluster delslots 1
cluster addslots 1 2|cluster addslots 2|cluster addslotsrange 5|cluster addslotsrange 5 4|cluster addslotsrange 5 4 3
cluster delslotsrange 7 8|get foo|cluster setslot 1|cluster setslot 1 foo|cluster setslot 1 migrating
cluster setslot 1 migrating XX|cluster setslot 3 migrating XX|cluster setslot 1 importing XX|cluster setslot 3 importing XX
cluster setslot 1 node XX|cluster setslot 1 node short|cluster setslot 3 importing short|cluster setslot 1 stable x
cluster setslot 1 stable|cluster setslot x stable|cluster bumpepoch|cluster bumpepoch|cluster keyslot foo
cluster countkeysinslot x|cluster countkeysinslot 16384|cluster getkeysinslot 0 -1|cluster getkeysinslot 16384 1
cluster forget XX|cluster forget short|cluster replicate XX|cluster replicas XX|cluster count-failure-reports short
cluster failover|cluster failover x|cluster failover force takeover|cluster set-config-epoch x|cluster set-config-epoch -1
cluster set-config-epoch 5|cluster reset x|cluster reset hard soft|cluster flushslots|cluster saveconfig|cluster myid x
cluster nosuch|cluster|cluster links|cluster slots|asking|readonly|readwrite|select 1|select 0|swapdb 0 1|replicaof a 1|failover
multi|get a|exec|spublish ch msg|debug clusterlink kill all XX|debug clusterlink x all XX
cluster addslotsrange 0 16383
"""
# The same once it has all slots and serves.
SERVING = """
cluster info|set a 1|move a 1|copy a {a}b db 1|copy a {a}b db 0|lpush {a}l 3 1 2
sort {a}l by nosort|sort {a}l limit|mget a b|watch a b|multi|get a|get b|exec|multi|set a 2|mget a b|exec|ssubscribe a b
georadius a 1 1 1 m store b|blpop a 0 x|cluster countkeysinslot 15495|cluster flushslots|cluster reset|cluster delslots 15495
get a|multi|get a|exec|cluster addslots 15495|get a|flushall|cluster reset|cluster info|hello 2
"""
SCRIPTS = [
    ("return redis.call('get','b')", 0), ("return redis.call('get','b')", 1, "a"), ("return redis.call('mget','a','b')", 0),
    ("return 1", 2, "a", "b"), ("#!lua\nredis.call('get','b') return redis.call('get','a')", 0),
    ("#!lua\nreturn redis.call('get','a')", 1, "b"), ("#!lua flags=no-cluster\nreturn 1", 0),
    ("#!lua flags=allow-cross-slot-keys\nredis.call('get','b') return redis.call('get','a')", 0),
    ("return redis.pcall('mget','b','a')", 0),
]


def test_replies_are_those_of_redis(world):
    """Texts and shapes of CLUSTER's replies, and of what a cluster refuses."""
    nodes = members(world, "redis", PRODUCT)
    links = [node.raw() for node in nodes]
    name = "a" * 40

    def same(*words):
        replies = [text(link.command(*words)) for link in links]
        if words[0] == "hello":
            replies = [[value for at, value in enumerate(reply) if at not in (3, 7)] for reply in replies]
        if words[:2] == ("cluster", "meet"):
            # As since 7.2: tests/exceptions.tsv.
            replies[0] = replies[0].replace("Invalid TCP", "Invalid")
        assert replies[0] == replies[1], words

    def lines(table):
        for line in re.split(r"[|\n]", table.strip()):
            same(*line.replace("XX", name).split(" "))

    lines(ALONE)
    wait_until(lambda: all(state(node)["cluster_state"] == "ok" for node in nodes), "both serve")
    for script in SCRIPTS:
        same("eval", *script)
    lines(SERVING)
    # What names nodes and ports has the same form.
    for node in nodes:
        assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 5, 7, 9) == "OK"
    shapes = []
    for link, node in zip(links, nodes):
        reply = [text(link.command("CLUSTER", word)) for word in ("SLOTS", "SHARDS", "NODES")]
        shown = repr(reply).replace(node_id(node), "ID").replace(str(node.port), "PORT")
        shapes.append(re.sub(r"@\d+", "@BUS", shown))
    assert shapes[0] == shapes[1]


def test_restart_and_two_on_one_file(world):
    """What a node knows of its cluster outlives it; nobody else can have its file meanwhile."""
    node = member(world, PRODUCT, "appendonly yes")
    assert node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1) == "OK"
    assert node.cmd("CLUSTER", "BUMPEPOCH") == "BUMPED 1"
    name = node_id(node)
    wait_until(lambda: node.cmd("SET", "a", "1"), "it serves")
    other = world.server(
        PRODUCT, "cluster-enabled yes", f"cluster-port {free_port()}", f"cluster-config-file {node.dir}/nodes.conf",
        start=False,
    )
    other.start(wait=False)
    assert other.process.wait(PATIENCE) == 1
    other.process = None
    assert "already used by a different Redis Cluster node" in other.log()
    node.kill9()
    node.start()
    assert node_id(node) == name
    assert view(node)[node.port]["slots"] == [f"0-{SLOTS - 1}"]
    wait_until(lambda: node.cmd("GET", "a") == "1", "it serves again")


def keys_in(slots, count):
    """Some keys of these slots."""
    found, at = [], 0
    while len(found) < count:
        if key_slot(f"k{at}".encode()) in slots:
            found.append(f"k{at}")
        at += 1
    return found


def test_slots_are_moved_by_redis_cli(world):
    """redis-cli reshards from the product to a real node, between nodes of the product, and back; nothing is lost, and a
    client that goes on sees no error."""
    nodes = members(world, PRODUCT, "redis", PRODUCT)
    build(nodes, [])
    client = cluster_client(nodes[0])
    keys = keys_in(range(8), 20)
    for key in keys:
        client.set(key, key)
    names = [node_id(node) for node in nodes]
    for source, target in [(0, 1), (1, 2), (2, 0)]:
        cli(
            "reshard", address(nodes[0]), "--cluster-from", names[source], "--cluster-to", names[target],
            "--cluster-slots", 8, "--cluster-yes",
        )
        wait_whole(nodes)
        assert [client.get(key) for key in keys] == keys
        owner = nodes[target].raw()
        assert owner.command("GET", keys[0]) == keys[0].encode()
    assert "[OK] All 16384 slots covered." in cli("check", address(nodes[1]))


@pytest.mark.redoubt_only
def test_settings_at_run_time_and_addresses_by_who_asks(world):
    """Directives that others hear of, views of the nodes, more than one database."""
    first, second = [
        member(
            world, PRODUCT, "cluster-databases 4", f"announce-view out address out.example:{9000 + at}",
            "announce-view out user guest", "user guest on nopass +@all ~* &*",
        ) for at in range(2)
    ]
    build([first, second], [])
    link = first.raw()
    # `a` (15495) lives on the second one.
    assert link.command("GET", "a") == RespError(f"MOVED 15495 127.0.0.1:{second.port}")
    second.cmd("CONFIG", "SET", "cluster-announce-hostname", "two.example")
    first.cmd("CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname")
    wait_until(
        lambda: first.raw().command("GET", "a") == RespError(f"MOVED 15495 two.example:{second.port}"), "it has heard of it",
    )
    link.command("AUTH", "guest", "")
    wait_until(lambda: link.command("GET", "a") == RespError("MOVED 15495 out.example:9001"), "the view has come")
    assert text(link.command("CLUSTER", "SLOTS"))[1][2][:2] == ["out.example", 9001]
    assert "out.example:9000@" in text(link.command("CLUSTER", "NODES"))
    link = second.raw()
    for db in (0, 3):
        assert link.command("SELECT", db) == b"OK"
        assert link.command("SET", "a", db) == b"OK"
    assert link.command("SELECT", 4) == RespError("ERR DB index is out of range")
    assert link.command("CLUSTER", "COUNTKEYSINSLOT", 15495) == 1
    assert link.command("MOVE", "a", 1) == 1


@pytest.mark.redoubt_only
@pytest.mark.full
def test_a_master_that_stood_still_takes_no_writes(world):
    """What waits in the sockets of a master that was replaced meanwhile is refused, not acknowledged and lost."""
    nodes = members(world, *[PRODUCT] * 4)
    build(nodes[:3], nodes[3:])
    old, new = nodes[0], nodes[3]
    key = keys_in(range(100), 1)[0]
    links = [old.raw() for _ in range(20)]
    assert all(link.command("PING") == b"PONG" for link in links)
    assert links[0].command("SET", key, "first") == b"OK"
    wait_until(lambda: new.offset() == old.offset(), "the replica has it")
    old.pause()
    for link in links:
        link.send(encode("SET", key, "late"))
    new.wait_role("master")
    old.resume()
    for link in links:
        assert link.read().startswith(("CLUSTERDOWN", "MOVED"))
    old.wait_replica_of(new)
    assert new.cmd("GET", key) == "first"


@pytest.mark.redoubt_only
def test_a_replica_that_is_reset_goes_on_with_its_file(world):
    """What it had does not come back, and what it acknowledges is kept, without a rewrite in between."""
    master, replica = members(world, PRODUCT, PRODUCT, lines=["appendonly yes", "appendfsync always"])
    master.cmd("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
    build([master], [replica])
    master.cmd("SET", "old", 1)
    wait_until(lambda: replica.cmd("DBSIZE") == 1 and replica.info("persistence")["aof_rewrite_in_progress"] == "0", "its file is whole")
    rewrites = replica.info("persistence")["aof_rewrites"]
    assert replica.cmd("CLUSTER", "RESET") == "OK"
    wait_until(lambda: replica.cmd("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1) == "OK", "it takes slots")
    wait_until(lambda: replica.cmd("SET", "new", 1) == "OK", "it serves")
    assert replica.info("persistence")["aof_rewrites"] == rewrites
    replica.kill9()
    replica.start()
    assert [replica.cmd("KEYS", "*"), replica.cmd("FUNCTION", "LIST")] == [["new"], []]
