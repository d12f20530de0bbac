"""The router while masters fail and change, over a Sentinel group and over a cluster."""

import os
import random

import pytest

from harness import NEWER, encode, wait_until
from router_support import OVER, TAG, Appenders, OverGroup, Router, Site, pipeline
from sync_support import RECOVERY, sync_cluster, sync_group, wait_fields, wait_healthy, wait_in_sync
from test_cluster import address, wait_whole

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
both = pytest.mark.parametrize("over", OVER)
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")


def check_state_is_restored(deployment, fault):
    router = deployment.router
    for node in deployment.nodes:
        node.cmd("ACL", "SETUSER", "app", "on", ">pw", "+@all", "-del", "~*", "&*")
    named, cached, subscriber, watcher, queuer, spoiled, reader = clients = [router.raw(RECOVERY) for _ in range(7)]
    for connection in clients:
        assert connection.command("SELECT", 1) == b"OK"
    pipeline(named, "HELLO 3 AUTH app pw", "CLIENT SETNAME mine", "HSET h f v")
    pipeline(cached, "HELLO 3", "CLIENT TRACKING ON", "GET cached")
    pipeline(subscriber, "SUBSCRIBE news", "PSUBSCRIBE p*", f"SSUBSCRIBE {TAG}")
    pipeline(watcher, "WATCH w", "MULTI", "INCR w")
    pipeline(queuer, "MULTI", "INCR n")
    pipeline(spoiled, "MULTI", "INCR w", "GET")
    reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", "stream", 0))
    deployment.master.wait_blocked()

    deployment.fail(fault)

    assert pipeline(named, "HGETALL h", "ACL WHOAMI", "CLIENT GETNAME", "WAIT 1 0") == [
        {b"f": b"v"},
        b"app",
        b"mine",
        0,
    ]
    assert named.command("DEL", "h").startswith("NOPERM")
    assert spoiled.command("EXEC").startswith("EXECABORT")
    assert pipeline(watcher, "EXEC", "WATCH w", "MULTI", "INCR w", "EXEC") == [None, b"OK", b"OK", b"QUEUED", [1]]
    assert pipeline(queuer, "INCR n", "EXEC") == [b"QUEUED", [1, 2]]
    assert cached.read() == [b"invalidate", None]
    cached.send(encode("GET", "cached"))
    assert all(push == [b"invalidate", None] for push in iter(cached.read, None))
    pipeline(named, "SET cached 1", "XADD stream 1 f v")
    assert cached.read() == [b"invalidate", [b"cached"]]
    assert reader.read() == [[b"stream", [[b"1-0", [b"f", b"v"]]]]]
    # These nodes keep no messages, so the subscriber may have missed one.
    assert subscriber.read_all() == b""


@both
@pytest.mark.parametrize("fault", ["kill", "switchover", pytest.param("stall", marks=FULL)])
def test_the_state_of_connections_is_restored(world, over, fault):
    check_state_is_restored(OVER[over](world, timeout=3000 if fault == "stall" else 15000), fault)


@FULL
@both
@pytest.mark.parametrize(
    "kind", ["redis", *(pytest.param(kind, marks=needs_newer) for kind in ("redis-8.8", "valkey-9.1"))]
)
def test_in_front_of_other_servers(world, over, kind):
    deployment = OVER[over](world, kind=kind, timeout=3000)
    appenders = Appenders(deployment.router)
    check_state_is_restored(deployment, "kill")
    appenders.verify(may_lose=True)


@both
def test_switchovers_cause_no_client_error(world, over):
    deployment = OVER[over](world)
    appenders, popper = Appenders(deployment.router), deployment.router.raw()
    popper.send(encode("BLPOP", TAG, 0) + encode("INCR", "popped"))
    for fault in ("switchover", "stop"):
        deployment.master.wait_blocked()
        deployment.fail(fault)
        appenders.wait_progress()
        deployment.repair(fault)
    appenders.verify()
    assert not appenders.disconnects
    deployment.router.cmd("RPUSH", TAG, "task")
    assert [popper.read(), popper.read()] == [[TAG.encode(), b"task"], 1]
    assert deployment.router.metric("replays_total") >= 2


@both
def test_only_what_cannot_have_written_is_replayed(world, over):
    deployment = OVER[over](world)
    router, old = deployment.router, deployment.master
    reader, writer, mixed = clients = [router.raw() for _ in range(3)]
    # The first read may be answered before the last command of its link's setup, which a write waits for.
    for connection in clients * 2:
        assert connection.command("GET", TAG) is None
    old.pause()
    reader.send(encode("GET", TAG))
    writer.send(encode("INCR", TAG))
    mixed.send(encode("GET", TAG) + encode("INCR", TAG))
    newcomer = router.raw()
    newcomer.send(encode("INCR", f"{TAG}new"))
    # The router has one thread, so by now it has passed on what came before.
    router.cmd("ROUTER", "PING")
    old.kill9()
    assert (reader.read(), newcomer.read()) == (None, 1)
    assert writer.read_all() == mixed.read_all() == b""
    assert reader.command("GET", TAG) is None
    assert router.metric("unknown_outcomes_total") == 2


def test_held_requests_time_out_and_never_run_later(world):
    deployment = OverGroup(world, "--hold-timeout", 2000)
    router, master = deployment.router, deployment.master
    patient, impatient, queuer = (router.raw(proto=3) for _ in range(3))
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 2)
    impatient.send(encode("INCR", "n"))
    impatient.close()
    queuer.send(b"MULTI\r\nINCR n\r\nEXEC\r\nINCR n\r\n")
    error = patient.command("INCR", "n")
    assert error.startswith("MASTERDOWN") and "2000 ms" in error and "NOREPLICAS" in error
    assert queuer.read_all().startswith(b"+OK\r\n-MASTERDOWN")
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 0)
    assert patient.command("INCR", "n") == 1


def test_a_frozen_master_without_a_successor_ends_in_the_timeout(world):
    group = world.group(["redoubt"], ["redoubt"], quorum=1)
    connection = Router(world, "--sentinel", address(group.sentinels[0]), "--hold-timeout", 2000).raw(proto=3)
    group.data[0].pause()
    assert connection.command("GET", "k").startswith("MASTERDOWN")
    group.data[0].resume()
    wait_until(lambda: connection.command("GET", "k") is None, "the same connection works again")


def test_connections_that_cannot_be_restored_are_closed(world):
    deployment = OverGroup(world)
    monitor, listener, cached, deleted = (deployment.router.raw() for _ in range(4))
    assert cached.command("CLIENT", "TRACKING", "ON", "REDIRECT", listener.command("CLIENT", "ID")) == b"OK"
    listener.command("SUBSCRIBE", "__redis__:invalidate")
    pipeline(cached, "GET k", "SET k 1")
    assert listener.read()[2] == [b"k"]
    deployment.master.cmd("ACL", "SETUSER", "local", "on", ">pw", "+get", "~*")
    assert deleted.command("AUTH", "local", "pw") == b"OK"
    assert monitor.command("MONITOR") == b"OK"
    deployment.fail("switchover")
    monitor.read_all()
    assert listener.read_all() == cached.read_all() == b""
    # The new master lacks this user. The command must not run as the default one.
    deleted.send(encode("DEL", "k"))
    assert deleted.read_all().startswith(b"-WRONGPASS")
    assert deployment.router.cmd("GET", "k") == "1"


def test_a_failover_closes_a_client_whose_renamed_command_may_have_set_state(world):
    deployment = OverGroup(world, lines=["rename-command WATCH OWN-WATCH", "rename-command UNWATCH OWN-UNWATCH"])
    alone, queued, mistaken, reset = (deployment.router.raw(RECOVERY) for _ in range(4))
    assert alone.command("OWN-WATCH", "k") == b"OK"
    assert pipeline(queued, "MULTI", "OWN-UNWATCH", "EXEC")[2] == [b"OK"]
    assert pipeline(mistaken, "NOSUCH", "MULTI", "NOSUCH", "EXEC")[3].startswith("EXECABORT")
    assert pipeline(reset, "OWN-WATCH k", "RESET") == [b"OK", b"RESET"]
    deployment.fail("kill")
    assert alone.read_all() == queued.read_all() == b""
    assert [mistaken.command("INCR", "n"), reset.command("INCR", "n")] == [1, 2]


def test_one_sentinel_that_knows_the_successor_is_enough(world):
    deployment = OverGroup(world)
    stale, frozen = (
        world.sentinel("redis", f"sentinel monitor mymaster 127.0.0.1 {world.server('redis').port} 1") for _ in range(2)
    )
    frozen.pause()
    master = deployment.fail("kill")
    router = Router(world, "--sentinel", ",".join(map(address, [frozen, stale, deployment.sentinel])))
    router.wait_log(f"Routing to the master {address(master)}")
    deployment.sentinel.kill9()
    router.wait_log(f"Cannot learn the master from {address(frozen)}")
    assert router.info("server")["tcp_port"] == str(master.port)


@FULL
@both
@pytest.mark.parametrize("faults", ["switchover kill", pytest.param("stall partition", marks=pytest.mark.root)])
def test_django_and_celery_need_only_a_url(world, over, faults):
    is_silent = "partition" in faults
    deployment = OVER[over](world, "--split-transactions", timeout=3000 if is_silent else 15000, hosts=is_silent)
    site = Site(deployment.router)
    for fault in faults.split():
        mark = len(site.site.text())
        deployment.fail(fault)
        site.wait_rounds()
        if fault == "switchover":
            assert "failed" not in site.site.text()[mark:] and "Traceback" not in site.worker.text()
        if not faults.endswith(fault):
            deployment.repair(fault)


@FULL
def test_fifty_failovers_in_sync_mode(world):
    group = sync_group(world)
    group.poll_often()
    appenders, rng = Appenders(Router(world, "--sentinel", ",".join(map(address, group.sentinels)))), random.Random(1)
    for number in range(int(os.environ.get("E2E_ROUTER_FAILOVERS", "50"))):
        old = wait_healthy(group)
        fault = "stall" if number % 25 == 5 else rng.choice(["kill", "kill", "kill", "stop", "switchover"])

        def switch():
            return wait_until(
                lambda: group.sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster", "COORDINATED"), "it begins"
            )

        {"kill": old.kill9, "stall": old.pause, "stop": old.stop, "switchover": switch}[fault]()
        group.wait_new_master(old, RECOVERY)
        if fault == "stall":
            old.resume()
        elif fault != "switchover":
            old.start()
        appenders.wait_progress()
        assert not appenders.disconnects, (number, fault)
    appenders.verify()


@FULL
def test_scripts_wait_while_sync_mode_is_blocked(world):
    group = sync_group(world, 2)
    master, router = group.data[0], Router(world, "--sentinel", address(group.sentinels[0]))
    connection = router.raw(proto=3)
    # Without a session, the router would hold the script and not send it.
    assert connection.command("SET", "key", 1) == b"OK"
    master.cmd("CONFIG", "SET", "sync-min-copies", 2)
    group.data[1].kill9()
    wait_fields(master, sync_state="blocked")
    connection.send(encode("EVAL", Appenders.SCRIPT, 1, "list", "x"))
    wait_until(lambda: router.metric("replays_total") > 0, "the node has refused it")
    group.data[1].start()
    assert connection.read() == 1


@FULL
def test_failovers_of_a_cluster_in_sync_mode(world):
    nodes = sync_cluster(world, "cluster-node-timeout 15000")
    appenders = Appenders(Router(world, "--cluster", address(nodes[0])))
    for master in wait_in_sync(nodes, 3):
        master.kill9()
        wait_in_sync(nodes, 3)
        appenders.wait_progress()
        master.start()
        wait_in_sync(nodes, 3)
        wait_whole(nodes)
    appenders.verify()
    assert not appenders.disconnects
