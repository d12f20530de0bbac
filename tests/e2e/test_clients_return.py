"""What clients see of each other, and of their own rights, when the masters behind port 6379 change."""

import hashlib
import resource
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from group_shapes import Group
from harness import encode, wait_until
from node_support import PASSWORD
from router_support import Router, pipeline
from test_router_replay import Site
from test_shards_promises import CALM, connect, payloads
from wire import text

pytestmark = pytest.mark.redoubt_only
# So long does a count wait for a router, less what clocks round off.
WAIT = 0.245
INCREMENT = "return(redis.call('INCR',KEYS[1]))"


def counts(connection):
    """Subscribers by PUBLISH and PUBSUB, and named clients."""
    return (
        connection.command("PUBLISH", "news", "x"),
        connection.command("PUBSUB", "NUMSUB", "news")[1],
        connection.command("CLIENT", "LIST").count(b" name=worker "),
    )


def start(group, *words):
    """Starts `redoubt group`, and returns its future."""
    return ThreadPoolExecutor(1).submit(group.run, *words)


def beside(world, group):
    """A separate router."""
    shape = ["--cluster", ",".join(f"{it.ip}:{it.data_port}" for it in group.machines), "--spread", 0]
    if not group.has_shards:
        shape = ["--sentinel", ",".join(it.address for it in group.machines)]
    return Router(world, *shape, REDOUBT_ROUTER_PASSWORD=PASSWORD)


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_counts_wait_for_a_router_that_is_late_but_not_for_ever(world, shape):
    group = Group(world, shape, *CALM, *(["--spread", 0] if shape == "shards" else [])).start()
    router = beside(world, group)
    clients = [connect(it, "CLIENT SETNAME worker", "GET k") for it in (router, *group.machines)]
    clients += [connect(it, "SUBSCRIBE news") for it in (router, *group.machines)]
    successor = group.members()[1]
    counter, found = connect(successor), []
    assert counts(counter) == (4, 4, 4)

    router.pause()
    switchover = start(group, "switchover", "--to", successor.address)
    while not found or found[-1][1] == (4, 4, 4):
        found.append((time.monotonic(), counts(counter)))
    # No count runs during the wait, so two consecutive ones span it.
    assert found[-1][1] < (4, 4, 4) and time.monotonic() - found[max(len(found) - 2, 0)][0] >= WAIT
    assert counts(counter) == (3, 3, 3)
    router.resume()
    switchover.result()
    wait_until(lambda: counts(counter) == (4, 4, 4), "the idle client and the subscriber have returned")


def test_consumers_and_keys_in_use_do_not_look_idle_after_a_crash(world):
    group = Group(world, "three", *CALM).start()
    master, replica, _ = group.members()
    client = connect(replica, "XGROUP CREATE s g $ MKSTREAM", "XADD s 1 f v", "MSET read 1 tried 1 unused 1")
    for name in "retrying", "polling", "gone":
        client.command("XREADGROUP", "GROUP", "g", name, "STREAMS", "s", ">")
    for _ in range(8):
        time.sleep(0.5)
        used = time.monotonic()
        reads = "XREADGROUP GROUP g retrying STREAMS s 0", "XREADGROUP GROUP g polling STREAMS s >"
        pipeline(client, *reads, "GET read", "SET tried 2 NX")
    wait_until(lambda: replica.at(replica.data_port, "OBJECT", "IDLETIME", "tried") < 3, "the replica has the notes")
    master.kill9()
    idle = {text(it[1]): it[5] / 1000 for it in client.command("XINFO", "CONSUMERS", "s", "g")}
    idle |= {key: client.command("OBJECT", "IDLETIME", key) for key in ("read", "tried", "unused")}
    _, _, idle["entry"], deliveries = client.command("XPENDING", "s", "g", "-", "+", 1)[0]
    idle["entry"] /= 1000
    unused = min(idle.pop("gone"), idle.pop("unused"))
    assert deliveries == 9 and unused >= 3 and max(idle.values()) <= min(unused - 1, time.monotonic() - used + 3), idle


def test_a_connection_keeps_what_its_user_could_not_set_up(world):
    group = Group(world, "three", *CALM).start()
    master, replica, _ = group.members()
    admin = connect(replica, "ACL SETUSER app on >pw ~* +xread +subscribe +multi +exec &*", "SELECT 3")
    reader = connect(replica, "SELECT 3", "CLIENT NO-EVICT on", "AUTH app pw")
    reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", "s", "$"))
    wait_until(lambda: b"flags=be" in admin.command("CLIENT", "LIST"), "it is blocked")
    master.kill9()
    assert admin.command("XADD", "s", 1, "f", "v") and reader.read() == [[b"s", [[b"1-0", [b"f", b"v"]]]]]
    assert b"app" not in [word for entry in admin.command("ACL", "LOG") for word in entry]

    # SUBSCRIBE inside MULTI makes the connection a tunnel, whose commands reach the node unread.
    tunnel = connect(replica, "HELLO 3 AUTH app pw", "MULTI", "SUBSCRIBE a", "EXEC")
    assert tunnel.command("ROUTER", "OWN", 0) == b"OK" and tunnel.command("SELECT", 3).startswith("NOPERM")


def test_a_resize_brings_scripts_along_and_invents_no_event(world):
    group = Group(world, "shards", *CALM, "--spread", 0, "--notify-keyspace-events", "Exg", spares=3).start()
    flushed, kept = (hashlib.sha1(source.encode()).hexdigest() for source in ("return", INCREMENT))
    admin = connect(group.machines[0], "ACL SETUSER app on >pw ~* +evalsha +incr")
    connect(group.machines[0], "SCRIPT LOAD return").close()
    app, stale = connect(group.machines[1], "AUTH app pw"), connect(group.machines[0], "AUTH app pw")
    assert stale.command("EVALSHA", flushed, 0) is None
    connect(group.machines[2], "SCRIPT FLUSH", f"SCRIPT LOAD {INCREMENT}")
    keys = [f"session:{n}" for n in range(200)]
    for tag in range(200):
        admin.command("MSET", *(word for n in range(200) for word in (f"{{{tag}}}{n}", 1)))
    listener = connect(group.machines[2], "PSUBSCRIBE __keyevent@0__:expired", "PSUBSCRIBE __keyevent@0__:del")
    cache = connect(group.machines[2], "HELLO 3", "CLIENT TRACKING ON BCAST PREFIX {")


    def missing(command):
        return {key for key, n in zip(keys, pipeline(admin, *map(command.format, keys)), strict=True) if not n}

    for shards in 2, 1:
        resize = start(group, "shards", shards, "--yes")
        lapsed = set()
        pipeline(admin, *(f"SET {key} 1 PX 700" for key in keys))
        while not resize.done():
            time.sleep(0.4)
            lapsed |= missing("PEXPIRE {} 700")
        lapsed |= missing("PERSIST {}")
        resize.result()
        assert sorted(payloads(listener)) == sorted(lapsed)
        assert all(isinstance(app.command("EVALSHA", kept, 1, f"n{n}"), int) for n in range(20))
        assert all(stale.command("EVALSHA", flushed, 1, f"n{n}").startswith("NOSCRIPT") for n in range(20))
        assert b"app" not in [word for entry in admin.command("ACL", "LOG") for word in entry]
    cache.send(encode("PING"))
    assert {repr(push) for push in iter(cache.read, b"PONG")} == {repr([b"invalidate", None])}


def test_a_half_closed_clients_requests_outlast_a_short_failover(world):
    site = Site(world)
    client, successor = site.connect("SET n 0"), next(it for it in site.group.data if it is not site.master)
    site.router.pause()
    site.master.kill9()
    site.group.wait_new_master(site.master)
    client.send(encode("INCR", "n") * 2)
    client.socket.shutdown(socket.SHUT_WR)
    resumed = time.monotonic()
    site.router.resume()
    replies = client.read_all()
    assert replies == b":1\r\n:2\r\n" or time.monotonic() - resumed >= 1
    assert successor.cmd("GET", "n") == str(replies.count(b":"))


def test_channels_cost_a_client_no_further_descriptor(world):
    group = Group(world, "shards", *CALM, shards=2)
    own = group.machines[0]
    command = own.command
    own.command = lambda: ["prlimit", "--nofile=1000", *command()]
    group.start()
    assert resource.prlimit(own.process.pid, resource.RLIMIT_NOFILE) == (1000, 1000)
    clients = [connect(own) for _ in range(600)]
    assert all(client.command("DBSIZE") == 0 for client in clients)


def test_a_master_that_has_paused_for_a_handover_counts_no_clients(world):
    patient = "--sync-ack-timeout", 30_000, "--skip-slow-replicas", "no"
    machines = Group(world, "shards", *CALM, *patient).start().machines
    successor, _, master = sorted(machines, key=lambda it: it.at(it.data_port, "ROLE")[0] == "master")
    # A login waits for the members, so all connections are opened first.
    router, admin = master.connect(master.data_port), successor.connect(successor.data_port)
    writer = connect(master, "GET k")
    router.command("HELLO", 2, "ROUTER", "AUTH", "default", PASSWORD)
    admin.command("AUTH", PASSWORD)
    assert router.command("PUBSUB", "NUMSUB", "news") == [b"news", 0]

    # The successor cannot catch up, so the master stays paused.
    admin.command("CLIENT", "PAUSE", 30_000, "WRITE")
    writer.send(encode("SET", "k", "v"))
    wait_until(lambda: b"keys=1" in router.command("INFO", "keyspace"), "the write has run")
    assert admin.command("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: "not-appointed" in str(router.command("PUBSUB", "NUMSUB", "news")), "the count is refused")
    admin.command("CLIENT", "UNPAUSE")
    assert writer.read() == b"OK"
    assert connect(master).command("PUBSUB", "NUMSUB", "news") == [b"news", 0]
