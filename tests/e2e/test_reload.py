"""DEBUG RELOAD and LOADAOF beside clients, scripts, other loads and full syncs."""

import contextlib
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from files import wait_persistence
from harness import PRODUCT, encode, library, same_data, wait_until


@pytest.mark.parametrize("how", ["RELOAD", "LOADAOF"])
@pytest.mark.parametrize("where", ["master", "replica"])
@pytest.mark.full
def test_a_reload_loses_no_write_that_comes_meanwhile(world, where, how):
    master = world.server(PRODUCT, "threads 2", "appendonly yes", name="master")
    master.cmd("DEBUG", "ACTIVE-WORKERS", 2)
    master.client().mset({n: n for n in range(20_000)})
    replica = world.server(PRODUCT, "appendonly yes", f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    # Each worker has some of them.
    writers = [master.raw() for _ in range(4)]
    reloader = {"master": master, "replica": replica}[where].raw()
    with ThreadPoolExecutor(5) as pool:
        reloads = pool.submit(lambda: [reloader.command("DEBUG", how) for _ in range(5)])

        def count(writer):
            acknowledged = 0
            while not reloads.done():
                acknowledged += isinstance(writer.command("INCR", "n"), int)
            return acknowledged

        acknowledged = sum(pool.map(count, writers))
    assert reloads.result() == [b"OK"] * 5
    assert master.cmd("GET", "n") == str(acknowledged)
    same_data(master, replica)


def test_a_reload_beside_scripts_ends(world):
    node = world.server(PRODUCT, "threads 2")
    node.cmd("DEBUG", "ACTIVE-WORKERS", 2)
    reloader, *others = (node.raw() for _ in range(4))
    with ThreadPoolExecutor(3) as pool:
        runs = [pool.submit(lambda c: [c.command("EVAL", "for _ = 1, 1e6 do end", 0) for _ in range(50)], c) for c in others]
        while not all(run.done() for run in runs):
            assert reloader.command("DEBUG", "RELOAD") in (b"OK", "ERR DEBUG RELOAD is not possible while a script runs")


def test_a_file_that_is_loaded_serves_nobody_who_waits(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("RPUSH", "l", "a", "b")
    node.cmd("RENAME", "l", "m")
    waiter = node.raw()
    waiter.send(encode("BLPOP", "l", 0))
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "it waits")
    node.cmd("DEBUG", "LOADAOF")
    assert node.cmd("LRANGE", "m", 0, -1) == ["a", "b"]


@pytest.mark.redoubt_only
def test_what_has_expired_at_a_reload_goes_everywhere(world):
    master, replica = world.pair()
    master.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    master.cmd("SET", "k", "text", "PX", 100)
    time.sleep(0.15)
    master.cmd("DEBUG", "RELOAD")
    master.cmd("INCR", "k")
    wait_until(lambda: replica.cmd("GET", "k") == "1", "the replica has the new key")


@pytest.mark.redoubt_only
@pytest.mark.parametrize("word", ["RELOAD", "LOADAOF"])
def test_one_load_at_a_time(world, word):
    node = world.server(PRODUCT, "appendonly yes", "key-load-delay 10000")
    node.cmd("DEBUG", "POPULATE", 6000)
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrite_in_progress=0)
    node.kill9()
    node.start(wait=False)
    wait_persistence(node, loading=1)
    assert node.raw().command("DEBUG", word).startswith("LOADING")
    node.cmd("CONFIG", "SET", "key-load-delay", 0)
    node.wait_ready()
    assert node.cmd("DBSIZE") == 6000


@pytest.mark.full
def test_a_full_sync_waits_for_a_reload(world):
    master, replica = world.pair()
    master.cmd("EVAL", "for i = 1, 100 do redis.call('set', i, i) end", 0)
    same_data(master, replica)
    replica.cmd("CONFIG", "SET", "key-load-delay", 20_000)
    reloader, mark = replica.raw(), replica.log_mark()
    reloader.send(encode("DEBUG", "RELOAD"))
    replica.wait_log("DB saved on disk", mark)
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    master.cmd("DEL", *range(50, 101))
    assert reloader.read() == b"OK"
    same_data(master, replica)
    assert "Failed" not in replica.log()


@pytest.mark.full
def test_who_reads_beside_reloads_sees_all_or_is_told_to_wait(world):
    node = world.server(PRODUCT, *["threads 4"] * (PRODUCT == "redoubt"))
    for number in range(50):
        node.cmd("FUNCTION", "LOAD", library(f"l{number}", f"f{number}"))
    node.cmd("SET", "k", 1)
    until, served, done = time.monotonic() + 3, set(), threading.Event()

    def read(reader):
        client = node.client()
        while not done.is_set():
            with contextlib.suppress(redis.BusyLoadingError, redis.exceptions.ExecAbortError):
                pipe = client.pipeline().eval_ro("for i = 1, 200000 do end", 0).fcall_ro("f49", 0).get("k")
                assert pipe.execute() == [None, "l49", "1"]
                served.add(reader)

    def reload():
        reply = node.raw().command("DEBUG", "RELOAD")
        assert reply in (b"OK", "ERR DEBUG RELOAD is not possible while a script runs")
        return reply == b"OK" and len(served) == 4 and time.monotonic() > until

    with ThreadPoolExecutor() as pool:
        readers = pool.map(read, range(4))
        try:
            wait_until(reload, "every reader is served between reloads", every=0)
        finally:
            done.set()
            list(readers)
    assert [node.cmd("FCALL_RO", f"f{number}", 0) for number in range(50)] == [f"l{number}" for number in range(50)]


@pytest.mark.redoubt_only
def test_a_reload_does_not_wait_for_a_sync_that_waits_for_it(world):
    master = world.server(PRODUCT, "threads 1")
    master.cmd("SET", "k", os.urandom(40 << 20))
    replica = master.raw()
    replica.command("REPLCONF", "capa", "eof")
    assert replica.command("PSYNC", "?", -1).startswith(b"FULLRESYNC")
    assert master.raw().command("DEBUG", "RELOAD") == "ERR Background save already in progress"


@pytest.mark.redoubt_only
def test_a_sync_that_is_due_in_the_midst_of_a_reload_has_all(world):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 600", "key-load-delay 15000")
    master.cmd("DEBUG", "POPULATE", 200)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    master.wait_log("Delay next BGSAVE")
    reloader = master.raw()
    reloader.send(encode("CONFIG", "SET", "repl-diskless-sync-delay", 2) + encode("DEBUG", "RELOAD"))
    assert [reloader.read(), reloader.read()] == [b"OK", b"OK"]
    replica.wait_link_up()
    assert replica.cmd("DBSIZE") == 200
