"""CLUSTER MIGRATION: slots move in one piece between nodes of the product, under clients, and whoever dies meanwhile."""

import random
import threading

import pytest

from harness import PATIENCE, RespError, World, text, wait_until
from test_cluster import build, cluster_client, key_slot, keys_in, member, node_id, wait_whole

pytestmark = [pytest.mark.full, pytest.mark.redoubt_only]

# Ranges of the second master, which has 5461 to 10921.
MOVED, KILLED, GIVEN = range(6000, 7000), range(8000, 8100), range(9000, 9100)


class Cluster:
    """The master that takes slots, with a replica; the one that gives them; and a real redis-server."""

    def __init__(self, world):
        kinds = ["redoubt", "redoubt", "redis", "redoubt"]
        self.nodes = [member(world, kind, "appendonly yes", start=False) for kind in kinds]
        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()
        self.target, self.source, self.real, self.replica = self.nodes
        # A loaded machine must not change the master for all later tests.
        self.replica.cmd("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        build(self.nodes[:3], [self.replica])

    def move(self, slots, to=None):
        return (to or self.target).cmd("CLUSTER", "MIGRATION", "IMPORT", slots[0], slots[-1])

    def slow_source(self, slow):
        """A snapshot takes long, or does not."""
        self.source.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000 if slow else 0)


@pytest.fixture(scope="module")
def cluster(request):
    world = World("slot-moves")
    try:
        yield Cluster(world)
    finally:
        world.close(keep=request.session.testsfailed > 0)


def status(node, name):
    """What CLUSTER MIGRATION STATUS says of one move; nothing if the node does not know it."""
    found = node.cmd("CLUSTER", "MIGRATION", "STATUS", "ID", name)
    return dict(zip(found[0][::2], found[0][1::2])) if found else {}


def wait_over(node, name, state):
    def over():
        seen = status(node, name)
        return seen if seen.get("end_time") else None
    seen = wait_until(over, f"move {name} is over", every=0.01)
    assert seen["state"] == state, seen
    return seen


def keys_here(node, slots):
    return sum(node.cmd("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots)


def value_of(key):
    """20 kB that no compression makes small, so that a snapshot leaves in many pieces."""
    return random.Random(key).randbytes(10_000).hex()


class PlainWriter(threading.Thread):
    """Counts up two keys of one slot with one command, and goes where MOVED says. Other errors are faults."""

    def __init__(self, cluster, tag):
        super().__init__(daemon=True)
        self.by_port = {node.port: node.raw() for node in cluster.nodes}
        self.at, self.tag = cluster.source.port, tag
        self.written, self.errors = 0, []
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.is_set():
            value = str(self.written + 1)
            reply = self.by_port[self.at].command("MSET", f"{{{self.tag}}}a", value, f"{{{self.tag}}}b", value)
            if reply == b"OK":
                self.written += 1
            elif isinstance(reply, RespError) and str(reply).startswith("MOVED "):
                self.at = int(str(reply).rsplit(":", 1)[1])
            else:
                self.errors.append(text(reply))
                return


class LibraryWriter(threading.Thread):
    """Counts up keys all over the slots, with redis-py."""

    def __init__(self, cluster, keys):
        super().__init__(daemon=True)
        self.client, self.keys = cluster_client(cluster.source), keys
        self.written, self.errors = dict.fromkeys(keys, 0), []
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.is_set():
            for key in self.keys:
                try:
                    self.client.incr(key)
                    self.written[key] += 1
                except Exception as error:  # pylint: disable=broad-except
                    self.errors.append(repr(error))
                    return


def fill(client, keys):
    """A key of every type, big ones and some with a time to live; returns how to look at them all."""
    names = iter(keys)
    every = [next(names) for _ in range(12)]
    string, number, big, small_list, big_list, small_set, big_set, small_hash, big_hash, zset, stream, lived = every
    client.set(string, "x" * 100)
    client.set(number, 12345)
    client.set(big, bytes(range(256)) * 40_000)
    client.rpush(small_list, *range(5))
    client.rpush(big_list, *[f"item {at}" * 5 for at in range(5000)])
    client.sadd(small_set, 1, 2, 3)
    client.sadd(big_set, *[f"member {at}" for at in range(5000)])
    client.hset(small_hash, mapping={"a": 1, "b": 2})
    client.hset(big_hash, mapping={f"field {at}": at for at in range(5000)})
    client.zadd(zset, {f"m{at}": at / 3 for at in range(3000)})
    for at in range(300):
        client.xadd(stream, {"at": at}, id=f"{at + 1}-1")
    client.xgroup_create(stream, "group", "0")
    client.xreadgroup("group", "me", {stream: ">"}, count=7)
    client.set(lived, "a while", px=5_000_000)
    client.pexpire(zset, 7_000_000)

    def look(node):
        pending = node.cmd("XPENDING", stream, "group")
        times = [node.cmd("PEXPIRETIME", key) for key in every]
        return node.cmd("DEBUG", "DIGEST-VALUE", *every), times, pending
    return look


def test_slots_move_under_clients(cluster):
    """Nobody sees an error but MOVED, no write is lost or done twice, no key stays behind; the replica has them all."""
    keys = keys_in(MOVED, 400)
    look = fill(cluster_client(cluster.source), keys[100:112])
    before = look(cluster.source)
    counted = keys[:40] + keys_in(range(0, 16384), 40)
    writers = [PlainWriter(cluster, keys[200]), PlainWriter(cluster, keys[201]), LibraryWriter(cluster, counted)]
    for writer in writers:
        writer.start()
    wait_until(lambda: all(writers[2].written[key] > 2 for key in counted), "clients write")
    name = cluster.move(MOVED)
    seen = wait_over(cluster.target, name, "completed")
    assert (seen["slots"], seen["operation"], seen["last_error"]) == ("6000-6999", "import", "")
    assert (seen["source"], seen["dest"]) == (node_id(cluster.source), node_id(cluster.target))
    assert seen["copied_keys"] >= 12 and seen["copied_bytes"] > 100_000, seen
    enough = {key: count + 2 for key, count in writers[2].written.items()}
    wait_until(lambda: writers[2].errors or all(writers[2].written[key] >= enough[key] for key in counted), "they go on")
    wait_until(lambda: all(w.errors or w.at == cluster.target.port for w in writers[:2]), "they have been redirected")
    for writer in writers:
        writer.stopping.set()
        writer.join(PATIENCE)
        assert not writer.errors, writer.errors
    client = writers[2].client
    assert {key: int(client.get(key)) for key in counted} == writers[2].written
    for writer in writers[:2]:
        assert writer.at == cluster.target.port
        assert client.mget(f"{{{writer.tag}}}a", f"{{{writer.tag}}}b") == [str(writer.written)] * 2
    assert look(cluster.target) == before
    wait_over(cluster.source, name, "completed")
    assert cluster.source.cmd("CLUSTER", "MIGRATION", "STATUS", "ID", name)[0][9:12:2] == ["migrate", "completed"]
    wait_until(lambda: keys_here(cluster.source, MOVED) == 0, "the source has deleted its copy")
    here = keys_here(cluster.target, MOVED)
    wait_until(lambda: keys_here(cluster.replica, MOVED) == here, "the replica has them")
    wait_until(lambda: cluster.replica.digest() == cluster.target.digest(), "the replica has the same")


def test_refused_and_cancelled(cluster):
    for slots, why in [
        (range(12_000, 12_001), "does not support atomic slot migration: use CLUSTER SETSLOT and MIGRATE"),
        (range(0, 1), "this node has slot 0 already"),
        (range(10_921, 10_923), "the slots belong to different source nodes"),
    ]:
        with pytest.raises(Exception, match=why):
            cluster.move(slots)
    keys = keys_in(KILLED, 200)
    client = cluster_client(cluster.source)
    for key in keys:
        client.set(key, value_of(key))
    cluster.slow_source(True)
    name = cluster.move(KILLED)
    wait_until(lambda: status(cluster.source, name).get("state") == "copying", "the source knows of it")
    with pytest.raises(Exception, match="already migrating"):
        cluster.move(KILLED)
    own = keys_in(range(100), 1)[0]
    cluster.target.cmd("SET", own, "short-lived", "PX", 50)
    wait_until(lambda: keys_here(cluster.target, [key_slot(own.encode())]) == 0, "the target's own keys expire meanwhile")
    assert cluster.target.cmd("CLUSTER", "MIGRATION", "CANCEL", "ID", name) == 1
    wait_over(cluster.target, name, "canceled")
    cluster.slow_source(False)
    wait_until(lambda: keys_here(cluster.target, KILLED) == 0, "nothing is left of the copy")
    assert all(client.get(key) == value_of(key) for key in keys)


def test_valkeys_words(cluster):
    """CLUSTER MIGRATESLOTS is said to the source; GETSLOTMIGRATIONS tells at both ends, CANCELSLOTMIGRATIONS ends it."""
    source, target, real = cluster.source, cluster.target, cluster.real
    client = cluster_client(source)
    key, name = keys_in(range(10_000, 10_051), 1)[0], node_id(target)
    client.set(key, "1")

    def order(*words):
        return source.raw().command("CLUSTER", "MIGRATESLOTS", *words)

    def seen(node):
        found = [dict(zip(one[::2], one[1::2])) for one in node.cmd("CLUSTER", "GETSLOTMIGRATIONS")]
        return [one for one in found if one["slot_ranges"] in ("10000-10050", "10051-10100")]

    for words, why in [
        (["SLOTSRANGE", 1, 2, 3, "NODE", name], "wrong number of arguments"),
        (["SLOTSRANGE", 10_000, 10_050, "TO", name], "syntax error"),
        (["SLOTSRANGE", 10_000, 10_050, "NODE", name, "SLOTSRANGE", 10_050, 10_060, "NODE", name], "overlap"),
        (["SLOTSRANGE", 10_000, 10_050, "NODE", name, "SLOTSRANGE", 1, 1, "NODE", name], "does not own these slots"),
        (["SLOTSRANGE", 10_000, 10_050, "NODE", node_id(real)], "use CLUSTER SETSLOT and MIGRATE"),
    ]:
        assert why in order(*words), words
    assert seen(source) == [], "all or nothing"
    assert order("SLOTSRANGE", 10_000, 10_050, "NODE", name) == b"OK"
    wait_until(lambda: [one["state"] for one in seen(source)] == ["success"], "the slots have moved")
    there = wait_until(lambda: [one for one in seen(target) if one["state"] == "success"], "the target is done, too")[0]
    assert (there["operation"], there["source_node"], there["target_node"]) == ("IMPORT", node_id(source), name)
    assert keys_here(target, [key_slot(key.encode())]) == 1 and client.get(key) == "1"

    cluster.slow_source(True)
    for at, key in enumerate(keys_in(range(10_051, 10_101), 20)):
        client.set(key, at)
    assert order("SLOTSRANGE", 10_051, 10_100, "NODE", name) == b"OK"
    assert source.cmd("CLUSTER", "CANCELSLOTMIGRATIONS") == "OK"
    wait_until(lambda: seen(source)[-1]["state"] == "cancelled", "it is cancelled")
    cluster.slow_source(False)
    assert keys_here(source, range(10_051, 10_101)) == 20
    assert client.get(key) == "19"


@pytest.mark.parametrize("victim", ["source", "target"])
def test_a_node_dies_while_it_copies(cluster, victim):
    """The slots stay with the source, the copy goes away, and the next try succeeds."""
    wait_whole(cluster.nodes)
    keys = keys_in(KILLED, 200)
    for key in keys:
        cluster.source.cmd("SET", key, value_of(key))
    cluster.slow_source(True)
    name = cluster.move(KILLED)
    wait_until(lambda: status(cluster.target, name)["copied_keys"] > 0, "it is under way")
    dead = getattr(cluster, victim)
    dead.kill9()
    dead.start()
    if victim == "source":
        wait_over(cluster.target, name, "failed")
    else:
        cluster.slow_source(False)
    client = cluster_client(cluster.real)
    wait_until(lambda: "cluster_state:ok" in dead.cmd("CLUSTER", "INFO"), "it is back")
    assert all(client.get(key) == value_of(key) for key in keys)
    wait_until(lambda: keys_here(cluster.target, KILLED) == 0, "nothing is left of the copy")
    if victim == "target":
        again = lambda: cluster.move(KILLED)
        name = wait_until(lambda: succeeds(again), "it can be tried again")
        wait_over(cluster.target, name, "completed")
        assert all(client.get(key) == value_of(key) for key in keys)
        assert keys_here(cluster.target, KILLED) == len(keys)


def move_up_to_the_claim(cluster, slots):
    """The source has given the slots away, and is deaf to the target's claim: without it there is no majority."""
    cluster.replica.pause()
    name = cluster.move(slots)
    wait_until(lambda: status(cluster.target, name)["state"] in ("handover", "failed"), "the replica is waited for", every=0.005)
    # Messages of this kind are those about slots that move.
    cluster.source.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 9)
    cluster.replica.resume()
    wait_until(lambda: status(cluster.target, name)["state"] in ("claiming", "failed"), "the slots are given", every=0.005)
    return name


@pytest.mark.parametrize("victim", ["source", "target"])
def test_a_node_dies_between_the_gift_and_the_claim(cluster, victim):
    """The slots are wholly at one of the two, with all keys. A target that dies has a replica, which takes its place."""
    wait_whole(cluster.nodes)
    cluster.replica.wait_replica_of(cluster.target)
    wait_until(lambda: cluster.replica.offset() == cluster.target.offset(), "the replica has caught up")
    client = cluster_client(cluster.real)
    keys = keys_in(GIVEN, 50)
    for key in keys:
        client.set(key, key)
    name = move_up_to_the_claim(cluster, GIVEN)
    assert status(cluster.target, name)["state"] == "claiming", status(cluster.target, name)
    dead = getattr(cluster, victim)
    dead.kill9()
    if victim == "source":
        dead.start()
        wait_over(cluster.target, name, "completed")
        owner, other = cluster.target, cluster.source
    else:
        cluster.source.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
        cluster.replica.cmd("CONFIG", "SET", "cluster-replica-no-failover", "no")
        cluster.replica.wait_role("master")
        owner, other = cluster.source, cluster.replica
    wait_until(lambda: succeeds(lambda: client.set(keys[0], keys[0])), "the slots are served")
    assert [client.get(key) for key in keys] == keys
    assert keys_here(owner, GIVEN) == len(keys)
    wait_until(lambda: keys_here(other, GIVEN) == 0, "nothing is left at the other one")
    if victim == "source":
        wait_whole(cluster.nodes)
        back = cluster.move(GIVEN, to=cluster.source)
        wait_over(cluster.source, back, "completed")
        wait_until(lambda: keys_here(cluster.target, GIVEN) == 0, "the other one has heard of it")


def succeeds(call):
    try:
        return call()
    except Exception:  # pylint: disable=broad-except
        return None
