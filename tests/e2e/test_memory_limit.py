"""The process fits its container: under a real memory limit it refuses, sheds or spills, and is never killed."""

import os
import random
import resource
import threading
from pathlib import Path

import pytest

from harness import PRODUCT, RespError, same_data, wait_until
from machine import unshare
from memory_cap import MemoryCap
from programs import LIBS, Aside
from router_support import OverGroup
from test_eviction import MIB, pipelined
from test_memory import OOM, connect, fill, number

pytestmark = pytest.mark.redoubt_only


def capped(world, megabytes, *lines):
    node = world.server(PRODUCT, *lines, start=False)
    return node, MemoryCap(node, megabytes)


def is_refused(node, *words):
    """A refused client gets an error, unless its connection is reset while it still sends."""
    try:
        return isinstance(node.raw().command(*words), RespError)
    except ConnectionError:
        return True


def test_a_percentage_follows_the_limit(world):
    node, cap = capped(world, 200, "maxmemory 50%")
    assert number(node, "memory", "container_memory_limit") == 200 * MIB
    assert node.raw().command("CONFIG", "GET", "maxmemory")[1] == b"%d" % (100 * MIB)
    cap.resize(400)
    wait_until(lambda: number(node, "memory", "maxmemory") == 200 * MIB, "maxmemory follows")
    node.cmd("CONFIG", "SET", "maxmemory", "100%")
    node.wait_log("maxmemory is too high for the 400 MB")
    node.cmd("CONFIG", "REWRITE")
    assert "maxmemory 100%\n" in node.config_text()


def test_the_limit_of_cgroup_version_2_is_read(world):
    """A file stands in for the cgroup, in a mount namespace of the server's own."""
    mounts = [line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines() if " - cgroup2 " in line]
    if not mounts:
        pytest.skip("needs a mount of cgroup version 2")
    node = world.server(PRODUCT, start=False)
    script = 'mount -t tmpfs fixture "$0" && echo 314572800 > "$0/memory.max" && exec "$@"'
    words = [*unshare("--mount"), "sh", "-c", script, mounts[0][4], *node.command()]
    node.command = lambda: words
    node.start().wait_log("The memory limit of this container is 300 MB, but maxmemory is not set")


def test_without_maxmemory_writes_are_refused_near_the_limit(world):
    node, cap = capped(world, 96)
    connection, stored = node.raw(), 0
    while (reply := connection.command("SET", stored, b"v" * 100_000)) == b"OK":
        stored += 1
    assert reply == OOM and stored > 500
    assert connection.command("GET", 0) == b"v" * 100_000
    connection.command("DEL", *range(200))
    wait_until(lambda: connection.command("SET", "again", b"v" * 100_000) == b"OK", "writes are accepted again")
    assert cap.kills() == 0


def test_a_cache_that_fragments_at_the_limit_takes_every_write(world):
    node, cap = capped(world, 64, "maxmemory 100%", "maxmemory-policy allkeys-random")
    connection = node.raw()
    for size in [1500, 5000, 2500]:
        fill(connection, f"{size}:", 45 * MIB // size, size)
    assert number(node, "stats", "active_defrag_hits") > 0 and connection.command("DBSIZE") > 3000
    assert cap.kills() == 0


def test_what_does_not_fit_is_refused(world):
    # No key may be evicted, or the replies below would be small.
    node, cap = capped(world, 128, "maxmemory 50%", "maxmemory-policy volatile-lru")
    bystander = node.raw()
    assert bystander.command("SET", "large", b"v" * (20 * MIB)) == b"OK"
    assert len(bystander.command("GET", "large")) == 20 * MIB
    bystander.command("DEL", "large")
    fill(bystander, "key", 100, 100_000)
    assert is_refused(node, "SET", "huge", b"v" * (200 * MIB))
    assert is_refused(node, "MGET", *["key0"] * 3000)
    hoard = "local t = {} for i = 1, 3000 do t[i] = i .. redis.call('GET', KEYS[1]) end"
    assert is_refused(node, "EVAL", hoard, 1, "key0")
    slow = node.raw()
    slow_id = slow.command("CLIENT", "ID")
    slow.send(b"GET key0\r\n" * 3000)
    wait_until(lambda: not bystander.command("CLIENT", "LIST", "ID", slow_id), "the slow client is disconnected")
    wait_until(lambda: bystander.command("SET", "small", 1) == b"OK", "writes are accepted")
    assert cap.kills() == 0


def test_a_result_that_does_not_fit_is_refused(world):
    node, cap = capped(world, 128)
    client = node.raw()
    for _ in range(64):
        client.command("SADD", "set", *(os.urandom(50_000) for _ in range(20)))
    for words in [("COPY", "set", "new"), ("SUNIONSTORE", "new", "set"), ("SORT", "set", "ALPHA", "STORE", "new"),
                  ("SETRANGE", "new", 400 * MIB, "x"), ("SETBIT", "new", 2**32 - 1, 1),
                  ("EVAL", "return redis.call('COPY', 'set', 'new')", 0)]:
        assert "OOM" in str(client.command(*words)), words
    assert client.command("SADD", "small", 1) == 1
    assert client.command("SINTERSTORE", "new", "set", "small") == 0
    assert client.command("COPY", "small", "new") == 1
    assert cap.kills() == 0


def test_the_largest_filter_that_is_accepted_fits_the_address_space(world):
    node = world.server(PRODUCT, "threads 1")
    resource.prlimit(node.pid, resource.RLIMIT_AS, (node.rss("VmSize") + 256 * MIB,) * 2)
    wait_until(lambda: int(node.info("memory").get("container_memory_limit", 0)), "the limit is known")
    client, capacity = node.raw(), 2**30
    while (reply := client.command("BF.RESERVE", "seen", 0.01, capacity)) != b"OK":
        assert reply.startswith("OOM")
        capacity = capacity * 49 // 50
    assert capacity > 50_000_000 and client.command("BF.CARD", "seen") == 0
    # The allocator maps the most beside blocks of 16 KiB.
    client.command("FLUSHALL", "SYNC")
    for n in range(20_000):
        if (reply := client.command("SETRANGE", n, 15_000, "x")) != 15_001:
            break
    assert reply.startswith("OOM") and n > 5000


def test_a_stalled_replica_is_dropped_in_time(world):
    master, cap = capped(world, 128, "maxmemory 50%")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    replica.pause()
    connection = master.raw()
    for n in range(2000):
        assert connection.command("SET", n % 10, b"v" * 100_000) == b"OK"
    assert master.info("replication")["connected_slaves"] == "0"
    replica.resume()
    same_data(master, replica)
    assert cap.kills() == 0


@pytest.mark.parametrize("limit", ["cgroup", "address space"])
def test_the_router_refuses_what_does_not_fit(world, limit):
    group = OverGroup(world)
    router = group.router
    if limit == "cgroup":
        MemoryCap(router, 128)
    bystander = wait_until(lambda: router.cmd("PING") and router.raw(), "the router serves")
    if limit == "address space":
        resource.prlimit(router.pid, resource.RLIMIT_AS, (router.rss("VmSize") + 256 * MIB,) * 2)
    assert bystander.command("SET", "fits", b"v" * (10 * MIB)) == b"OK"
    assert is_refused(router, "SET", "huge", b"v" * (150 * MIB))
    assert bystander.command("STRLEN", "fits") == 10 * MIB


def churn(node, stop, errors):
    """Writes to the cache, in value sizes that change, so that its slabs fragment."""
    connection, rng, turn = node.raw(timeout=60), random.Random(1), 0
    while not stop.is_set():
        size = [300, 3000, 900, 12000][turn // 200 % 4]
        writes = [
            ("SET", rng.randrange(10**6), rng.randbytes(size), "EX", 600) for _ in range(min(200, 300_000 // size))
        ]
        reads = [("GET", rng.randrange(1000)) for _ in range(50)]
        errors += [reply for reply in pipelined(connection, writes + reads) if isinstance(reply, RespError)]
        turn += 1
        stop.wait(0.01)


@pytest.mark.full
def test_a_cache_and_celery_share_capped_processes(world):
    """`E2E_SOAK_ROUNDS=20` is the long form. Each round has a full sync, a snapshot and an AOF rewrite."""
    rounds, tasks = int(os.environ.get("E2E_SOAK_ROUNDS", 3)), 300
    deployment = OverGroup(
        world,
        timeout=60000,
        lines=[
            "maxmemory 60%",
            "maxmemory-policy allkeys-lru",
            "eviction-databases 0",
            "list-compress-depth 1",
            "appendonly yes",
            "activedefrag yes",
            "active-defrag-ignore-bytes 8mb",
            "active-defrag-cycle-min 10",
            "repl-backlog-size 1gb",
        ],
    )
    master, replica, router = deployment.master, deployment.replica, deployment.router
    # Or it would hand over to the replica when the master restarts under its cap.
    deployment.sentinel.end()
    caps = [MemoryCap(master, 128), MemoryCap(replica, 128), MemoryCap(deployment.sentinel, 48), MemoryCap(router, 48)]
    replica.wait_link_up()
    wait_until(lambda: router.cmd("SET", "ready", 1), "the router serves")
    environment = {"BROKER": f"redis://{router.ip}:{router.port}/1", "RECORD": str(world.dir / "ran")}
    stop, errors = threading.Event(), []
    replica.wait_link_up(300)
    cache = threading.Thread(target=churn, args=(master, stop, errors), daemon=True)
    cache.start()
    try:
        wait_until(lambda: number(master, "stats", "evicted_keys") > 0, "the cache is full", 300)
        for turn in range(rounds):
            site = Aside([LIBS / "soak_tasks.py", turn * tasks, tasks], world, f"site-{turn}", **environment)
            syncs = number(master, "stats", "sync_full")
            master.cmd("DEBUG", "CHANGE-REPL-ID")
            master.cmd("CLIENT", "KILL", "TYPE", "replica")
            wait_until(lambda syncs=syncs: number(master, "stats", "sync_full") > syncs, "a full sync begins", 300)
            replica.wait_link_up(300)
            for command in ["BGSAVE", "BGREWRITEAOF"]:
                wait_until(lambda command=command: master.cmd(command), f"{command} begins", 300)
            assert site.process.wait(300) == 0, site.text()
            if turn == 0:
                # Late, so that tasks wait while the cache is evicted.
                Aside(
                    ["-m", "celery", "-A", "soak_tasks", "worker", "--pool", "solo", "--without-mingle"],
                    world,
                    "worker",
                    **environment,
                )
        results = connect(master, 1)
        wait_until(
            lambda: len(results.command("KEYS", "celery-task-meta-*")) == rounds * tasks,
            "every task has its result",
            600,
            1,
        )
        assert cache.is_alive()
    finally:
        stop.set()
        cache.join()
        print({cap.node.name: cap.node.peak_rss() // MIB for cap in caps if cap.node.alive()})
    assert set((world.dir / "ran").read_text().split()) == {str(n) for n in range(rounds * tasks)}
    assert errors == []
    assert (
        number(master, "stats", "sync_full") >= rounds and master.info("persistence")["rdb_last_bgsave_status"] == "ok"
    )
    same_data(master, replica, timeout=300)
    assert [(cap.kills(), cap.node.alive()) for cap in caps] == [(0, True)] * 4
