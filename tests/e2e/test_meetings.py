"""Where saves, rewrites, full syncs, pauses and scripts meet."""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from harness import PRODUCT, encode, same_data, wait_until
from test_aof import parts, refused_start


def pair(world, *lines):
    master = world.server(PRODUCT)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", *lines)
    replica.wait_link_up()
    return master, replica


def wait_persistence(node, **wanted):
    wait_until(lambda: all(node.info("persistence")[name] == str(value) for name, value in wanted.items()), str(wanted))


def crash(node):
    node.kill9()
    node.start()


@pytest.mark.parametrize("count", [1, 3])
def test_a_file_that_begins_gets_the_write_that_is_under_way(world, count):
    master, replica = pair(world)
    master.cmd("SET", "a", 0)
    same_data(master, replica)
    replica.cmd("CLIENT", "PAUSE", 60_000, "WRITE")
    master.cmd("EVAL", f"for i = 1, {count} do redis.call('incr', 'a') redis.call('select', i) end", 0)
    time.sleep(0.2)
    replica.cmd("CONFIG", "SET", "appendonly", "yes")
    wait_persistence(replica, aof_rewrite_in_progress=0, aof_pending_rewrite=0)
    replica.cmd("CLIENT", "UNPAUSE")
    master.cmd("INCR", "a")
    same_data(master, replica)
    replica.cmd("DEBUG", "LOADAOF")
    assert replica.digest() == master.digest()


@pytest.mark.parametrize("promoted", [False, True])
def test_a_full_sync_that_fails_leaves_the_file_alone(world, promoted):
    master = world.server(PRODUCT, "databases 32")
    master.client(db=20).set("beyond", 1)
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "old", 1)
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    wait_until(lambda: node.log().count("Failed trying to load") >= 3, "loads fail")
    master.kill9()
    if promoted:
        wait_until(lambda: node.raw().command("REPLICAOF", "NO", "ONE") == b"OK", "it is promoted")
        wait_persistence(node, aof_enabled=1, aof_pending_rewrite=0)
        node.cmd("SET", "new", 1)
    crash(node)
    assert node.cmd("KEYS", "*") == ["new" if promoted else "old"]


def library(name, function):
    """Its one function answers with the library's name."""
    what = f"function_name='{function}', callback=function() return '{name}' end, flags={{'no-writes'}}"
    return f"#!lua name={name}\nredis.register_function{{{what}}}"


def slowly_saving(world):
    node = world.server(PRODUCT, "save 3600 1")
    node.cmd("DEBUG", "POPULATE", 200)
    node.cmd("SAVE")
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 30_000)
    node.cmd("BGSAVE")
    return node


def test_a_save_of_old_data_does_not_replace_the_masters_file(world):
    master = world.server(PRODUCT)
    master.cmd("SET", "new", 1)
    node = slowly_saving(world)
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    node.wait_link_up()
    wait_persistence(node, rdb_bgsave_in_progress=0, rdb_last_bgsave_status="ok")
    crash(node)
    assert node.cmd("KEYS", "*") == ["new"]


def test_flushall_during_a_save_empties_the_file(world):
    node = slowly_saving(world)
    node.cmd("FLUSHALL")
    crash(node)
    assert node.cmd("DBSIZE") == 0


def endless_script(node, script):
    script.send(encode("EVAL", "redis.call('dbsize') while true do end", 0))
    node.wait_log("Slow script detected")


def test_a_script_that_holds_up_a_full_sync_can_be_killed(world):
    master, replica = pair(world, "busy-reply-threshold 50")
    script, since = replica.raw(), replica.log_mark()
    endless_script(replica, script)
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    replica.wait_log("Loading DB in memory", since)
    assert replica.cmd("SCRIPT", "KILL") == "OK"
    assert "killed" in script.read()
    replica.wait_link_up()


@pytest.mark.parametrize("saver", [0, 1])
def test_a_script_that_holds_up_a_save_can_be_killed(world, saver):
    node = world.server(PRODUCT, "threads 2", "busy-reply-threshold 50", "rdb-key-save-delay 30000")
    both = [node.raw(), node.raw()]
    assert [one.command("PING") for one in both] == [b"PONG"] * 2
    both[saver].send(encode("SAVE"))
    time.sleep(0.1)
    endless_script(node, both[1 - saver])
    assert node.cmd("SCRIPT", "KILL") == "OK"


def test_a_replica_that_does_not_read_its_file_holds_up_nobody(world):
    master = world.server(PRODUCT, "repl-diskless-sync no", "rdbcompression no", "repl-timeout 600")
    master.cmd("DEBUG", "POPULATE", 500, "key", 100_000)
    slow = master.raw()
    slow.send(encode("SYNC"))
    wait_until(lambda: "send_bulk" in master.cmd("INFO", "replication"), "its file is made")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    same_data(master, replica)


def test_a_library_of_a_file_may_take_its_time(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.stop()
    library = "#!lua name=slow\nfor i = 1, 3e8 do end redis.register_function('one', function() return 1 end)"
    with open(next(node.dir.glob("appendonlydir/*.incr.aof")), "wb") as file:
        file.write(encode("FUNCTION", "LOAD", library))
    node.start()
    node.cmd("DEBUG", "RELOAD")
    assert node.cmd("FCALL", "one", 0) == 1


def test_a_key_expires_everywhere_whatever_a_script_says(world):
    master, replica = pair(world)
    master.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    master.cmd("SET", "k", 5, "PX", 1)
    time.sleep(0.01)
    master.cmd("EVAL", "redis.set_repl(redis.REPL_NONE) return redis.call('get', 'k')", 0)
    master.cmd("RPUSH", "k", "a")
    same_data(master, replica)


def test_an_error_inside_a_transaction_of_the_master_is_told(world):
    master, replica = pair(world, "replica-read-only no")
    replica.cmd("SET", "a", "x")
    master.client().pipeline().incr("a").incr("b").execute()
    replica.wait_log("CRITICAL.*incr")


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("policy, word", [("allkeys-lfu", "FREQ"), ("volatile-lru", "IDLETIME")])
def test_a_replica_learns_how_keys_were_used(world, kind, policy, word):
    master = world.server(PRODUCT, f"maxmemory-policy {policy}")
    master.cmd("SADD", "big", *range(20_000))
    master.cmd("SET", "small", 1)
    for key in "big", "small":
        master.cmd("RESTORE", key, 0, master.raw().command("DUMP", key), "REPLACE", word, 200)
    replica = world.server(kind, f"maxmemory-policy {policy}", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    assert all(190 <= replica.cmd("OBJECT", word, key) < 300 for key in ("big", "small"))


def test_a_reader_that_has_waited_sees_only_what_is_on_disk(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    reader, writer = node.raw(), node.raw()
    reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", "x", "$"))
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "it waits")
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 500_000)
    writer.send(encode("XADD", "x", "*", "a", "b"))
    assert reader.read()
    crash(node)
    assert node.cmd("XLEN", "x") == 1


@pytest.mark.parametrize("how", ["RELOAD", "LOADAOF"])
@pytest.mark.parametrize("where", ["master", "replica"])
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


@pytest.mark.parametrize("in_transaction", [False, True])
def test_what_a_replica_does_not_know_stays_out_of_its_file(world, in_transaction):
    master = world.server("redis", "rename-command APPEND ADD", name="master")
    replica = world.server(PRODUCT, "appendonly yes", f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    with master.client().pipeline(transaction=in_transaction) as pipe:
        pipe.incr("before").execute_command("ADD", "a", "b").incr("behind").execute()
    master.cmd("SET", "last", 1)
    wait_until(lambda: replica.cmd("EXISTS", "last"), "the replica has applied it")
    digest = replica.digest()
    replica.restart()
    assert replica.digest() == digest and "Full resync" not in replica.log().rsplit("oO0OoO0OoO0Oo", 1)[1]


def test_a_file_loads_with_a_name_that_clients_do_not_have(world):
    node = world.server(PRODUCT, "appendonly yes", 'rename-command DEL ""')
    node.cmd("SET", "a", 1, "PX", 1)
    wait_until(lambda: node.cmd("DBSIZE") == 0, "it has expired")
    node.restart()


def test_a_write_before_replicaof_in_one_transaction_counts(world):
    master, replica = pair(world)
    master.cmd("CONFIG", "SET", "repl-ping-replica-period", 3600)
    same_data(master, replica)
    replica.cmd("REPLICAOF", "NO", "ONE")
    with master.client().pipeline(transaction=True) as pipe:
        pipe.set("only here", 1).execute_command("REPLICAOF", "127.0.0.1", replica.port).execute()
    master.wait_link_up()
    same_data(replica, master)


@pytest.mark.parametrize("database_of_key", [0, 20])
def test_a_replica_with_too_few_databases_says_so_and_offers_nothing(world, database_of_key):
    """With the key in database 0 only the stream stands in one that it lacks."""
    top = world.server(PRODUCT, "databases 32", name="top")
    middle = world.server(PRODUCT, "databases 32", f"replicaof 127.0.0.1 {top.port}", name="middle")
    middle.wait_link_up()
    top.client(db=database_of_key).set("a", 1)
    top.client(db=20).pipeline(transaction=False).set("b", 1).delete("b").execute()
    same_data(top, middle)
    first, replica = pair(world)
    first.cmd("SET", "a", 1)
    same_data(first, replica)
    replica.cmd("REPLICAOF", "127.0.0.1", middle.port)
    replica.wait_log("database 20, but `databases` is 16")
    assert replica.info("replication")["slave_repl_offset"] == "0"


def test_a_rewrite_from_before_is_not_the_first_base(world):
    """It has not cut the log, and an earlier process has left the file that would follow it."""
    node = world.server(PRODUCT, "rdb-key-save-delay 10000", "appendfsync always")
    node.cmd("DEBUG", "POPULATE", 100)
    (node.dir / "appendonlydir").mkdir()
    (node.dir / "appendonlydir" / "temp-appendonly.aof.incr").write_bytes(b"*2\r\n$4\r\nINCR\r\n$5\r\nstale\r\n")
    node.cmd("BGREWRITEAOF")
    wait_until(lambda: int(node.info("persistence")["current_save_keys_processed"]) > 0, "it is under way")
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    node.cmd("SET", "between", 1)
    node.wait_log("Background AOF rewrite finished successfully")
    node.write_config(["appendonly yes"])
    crash(node)
    assert node.cmd("MGET", "between", "stale") == ["1", None]


def test_a_shutdown_that_waits_for_the_first_base_leaves_its_rewrite_alone(world):
    node = world.server(PRODUCT, "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", 2000)
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    assert node.raw().command("SHUTDOWN") == "ERR Errors trying to SHUTDOWN. Check logs."
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_persistence(node, aof_rewrites=1, aof_rewrite_in_progress=0, aof_last_bgrewrite_status="ok")


def test_the_folder_stays_while_the_file_is_on(world):
    node = world.server(PRODUCT, "enable-protected-configs yes", "appendonly yes")
    assert "turn it off first" in node.raw().command("CONFIG", "SET", "dir", str(world.dir))
    assert node.cmd("CONFIG", "SET", "dir", str(node.dir)) == "OK"


def test_sort_stores_the_same_when_it_is_run_again(world):
    master, replica = pair(world)
    master.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    master.cmd("RPUSH", "l", "a")
    master.cmd("HSET", "h_a", "f", "v", "stays", 1)
    master.cmd("HPEXPIRE", "h_a", 1, "FIELDS", 1, "f")
    time.sleep(0.02)
    master.cmd("SORT", "l", "BY", "nosort", "GET", "h_*->f", "STORE", "d")
    assert master.cmd("LRANGE", "d", 0, -1) == [""]
    same_data(master, replica)


def test_the_file_of_a_writable_replica_has_what_its_clients_did(world):
    master, replica = pair(world, "replica-read-only no", "appendonly yes")
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    # Over keys that are there, and not seen any more.
    with replica.client().pipeline(transaction=True) as pipe:
        pipe.set("c", 5, pxat=1).incr("c").set("l", 5, pxat=1).rpush("l", "a").execute()
    waiter = replica.raw()
    waiter.send(encode("BLPOP", "q", 0))
    wait_until(lambda: replica.info("clients")["blocked_clients"] == "1", "it waits")
    master.cmd("RPUSH", "q", "x", "y")
    assert waiter.read() == [b"q", b"x"]
    replica.restart()
    assert [replica.cmd("GET", "c"), replica.cmd("LRANGE", "l", 0, -1), replica.cmd("LRANGE", "q", 0, -1)] == ["1", ["a"], ["y"]]


def test_a_file_that_is_loaded_serves_nobody_who_waits(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("RPUSH", "l", "a", "b")
    node.cmd("RENAME", "l", "m")
    waiter = node.raw()
    waiter.send(encode("BLPOP", "l", 0))
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "it waits")
    node.cmd("DEBUG", "LOADAOF")
    assert node.cmd("LRANGE", "m", 0, -1) == ["a", "b"]


def test_a_replica_says_that_it_is_one_while_it_loads(world):
    master, replica = pair(world, "key-load-delay 1000")
    master.client().mset({n: n for n in range(3000)})
    same_data(master, replica)
    replica.cmd("SAVE")
    replica.kill9()
    replica.start(wait=False)

    def answer():
        with contextlib.suppress(OSError):
            return replica.raw().command("INFO")

    said = wait_until(answer, "it answers")
    assert b"\nloading:1" in said and b"role:slave" in said
    replica.wait_ready()
    replica.wait_link_up()
    assert master.info("stats")["sync_full"] == "1"


def test_a_file_with_more_databases_is_refused(world):
    node = world.server(PRODUCT, "appendonly yes", "databases 32")
    node.client(db=20).set("a", 1)
    node.stop()
    node.write_config(["appendonly yes"])
    assert "database 20, but `databases` is 16" in refused_start(node)[-1]


def test_what_redis_wrote_behind_padding_is_no_torn_batch(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "ours", 1)
    node.kill9()
    with parts(node, "incr")[-1].open("ab") as part:
        part.write(encode("SET", "theirs", 1) + b"*3\r\n$3\r\nSET\r\n$6\r\nuser#")
    node.start()
    assert node.cmd("MGET", "ours", "theirs") == ["1", "1"]


def test_a_received_file_that_has_no_place_is_removed(world):
    master, replica = world.server(PRODUCT), world.server(PRODUCT)
    (replica.dir / "dump.rdb").mkdir()
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("Is a directory")
    wait_until(lambda: replica.raw().command("REPLICAOF", "NO", "ONE") == b"OK", "it tries no more")
    wait_until(lambda: not list(replica.dir.glob("temp-*")), "nothing is left")


def test_a_full_sync_does_not_call_a_shutdown_off(world):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 600")
    replica = world.server(PRODUCT, "rdb-key-save-delay 100000")
    replica.cmd("DEBUG", "POPULATE", 2000)
    replica.cmd("CONFIG", "SET", "save", "3600 1")
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.send_signal(2)
    replica.wait_log("Saving the final RDB snapshot")
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.wait_log("bye bye")


def test_what_came_beside_the_data_outlives_the_master(world):
    master = world.server(PRODUCT)
    master.cmd("DEBUG", "POPULATE", 3000)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 5000)
    replica = world.server(PRODUCT, "key-load-delay 1000", f"replicaof 127.0.0.1 {master.port}")
    master.wait_log("The stream of a replica goes out beside its data")
    master.cmd("SET", "meanwhile", 1)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    replica.wait_log("Loading DB in memory")
    master.kill9()
    replica.wait_log("Finished with success")
    wait_until(lambda: replica.cmd("GET", "meanwhile") == "1", "it is applied")


def test_a_refused_config_set_leaves_the_folder_alone(world):
    node = world.server(PRODUCT, "enable-protected-configs yes")
    assert "maxclients" in node.raw().command("CONFIG", "SET", "dir", str(world.dir), "appendonly", "yes", "maxclients", 4_000_000_000)
    assert os.readlink(f"/proc/{node.pid}/cwd") == str(node.dir)


@pytest.mark.redoubt_only
def test_room_that_bitfield_has_made_in_vain_is_made_everywhere(world):
    master, replica = pair(world)
    assert master.cmd("BITFIELD", "b", "OVERFLOW", "FAIL", "SET", "u2", 100, 9) == [None]
    assert master.cmd("STRLEN", "b") == 13
    same_data(master, replica)


@pytest.mark.redoubt_only
def test_what_has_expired_at_a_reload_goes_everywhere(world):
    master, replica = pair(world)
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
    node.cmd("DEBUG", "POPULATE", 200)
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrite_in_progress=0)
    node.kill9()
    node.start(wait=False)
    wait_persistence(node, loading=1)
    assert node.raw().command("DEBUG", word).startswith("LOADING")
    node.wait_ready()
    assert node.cmd("DBSIZE") == 200


def test_a_full_sync_waits_for_a_reload(world):
    master, replica = pair(world)
    master.cmd("EVAL", "for i = 1, 100 do redis.call('set', i, i) end", 0)
    same_data(master, replica)
    replica.cmd("CONFIG", "SET", "key-load-delay", 20_000)
    reloader = replica.raw()
    reloader.send(encode("DEBUG", "RELOAD"))
    time.sleep(0.2)
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    master.cmd("DEL", *range(50, 101))
    assert reloader.read() == b"OK"
    same_data(master, replica)
    assert "Failed" not in replica.log()


def test_who_reads_beside_reloads_sees_all_or_is_told_to_wait(world):
    node = world.server(PRODUCT, *["threads 4"] * (PRODUCT == "redoubt"))
    for number in range(50):
        node.cmd("FUNCTION", "LOAD", library(f"l{number}", f"f{number}"))
    node.cmd("SET", "k", 1)
    until = time.monotonic() + 3

    def read(_):
        client = node.client()
        while time.monotonic() < until:
            with contextlib.suppress(redis.BusyLoadingError, redis.exceptions.ExecAbortError):
                pipe = client.pipeline().eval_ro("for i = 1, 200000 do end", 0).fcall_ro("f49", 0).get("k")
                assert pipe.execute() == [None, "l49", "1"]

    with ThreadPoolExecutor() as pool:
        readers = pool.map(read, range(4))
        while time.monotonic() < until:
            node.raw().command("DEBUG", "RELOAD")
        list(readers)
    assert [node.cmd("FCALL_RO", f"f{number}", 0) for number in range(50)] == [f"l{number}" for number in range(50)]


@pytest.mark.parametrize("kind", sorted({PRODUCT, "redis"}))
def test_functions_may_change_libraries_in_a_restore_and_have_one_name_each(world, kind):
    source, node = world.server(kind), world.server(kind)
    for server, functions in ((source, "fg"), (node, "gf")):
        for name, function in zip("ab", functions):
            server.cmd("FUNCTION", "LOAD", library(name, function))
    assert node.cmd("FUNCTION", "RESTORE", source.raw().command("FUNCTION", "DUMP"), "REPLACE") == "OK"
    assert node.cmd("FCALL_RO", "f", 0) == "a"
    assert node.raw().command("FUNCTION", "LOAD", library("c", "F")) == "ERR Function F already exists"


@pytest.mark.parametrize("kind", sorted({PRODUCT, "redis"}))
def test_a_writable_replica_needs_no_replicas_for_a_script(world, kind):
    node = world.server(kind, "replicaof 127.0.0.1 1", "replica-read-only no", "min-replicas-to-write 2")
    assert node.cmd("EVAL", "return redis.call('set', 'k', 1)", 0) == "OK"


def test_a_stop_during_a_transfer_leaves_no_file(world):
    master = world.server("redis", "rdb-key-save-delay 1000", "rdbcompression no")
    master.cmd("DEBUG", "POPULATE", 100_000, "k", 1000)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    wait_until(lambda: list(replica.dir.glob("temp-*")), "the transfer has begun")
    assert replica.stop() == 0
    assert PRODUCT == "redis" or not list(replica.dir.glob("temp-*"))


@pytest.mark.parametrize("kind", sorted({PRODUCT, "redis"}))
def test_odd_values_in_a_file_of_redis(world, kind):
    """A negative zero in a big sorted set; an entry with a lower ID than its node."""
    source = world.server("redis")
    source.client().zadd("z", {**{str(n): -n for n in range(1, 200)}, "zero": "-0"})
    for line in ("XADD s 10-0 a b", "XADD s 11-0 a b", "XDEL s 11-0", "XTRIM s MINID 11", "XSETID s 5-0", "XADD s 6-0 c d", "XADD s 12-0 a b", "SAVE"):
        source.cmd(*line.split())
    node = world.server(kind, start=False)
    (source.dir / "dump.rdb").rename(node.dir / "dump.rdb")
    node.start()
    assert node.cmd("ZSCORE", "z", "zero") == "-0"
    assert node.cmd("XRANGE", "s", "-", "+") == [["6-0", ["c", "d"]], ["12-0", ["a", "b"]]]
    assert node.digest() == source.digest()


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
    master = world.server(PRODUCT, "repl-diskless-sync-delay 1", "key-load-delay 15000")
    master.cmd("DEBUG", "POPULATE", 200)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    master.wait_log("Delay next BGSAVE")
    master.cmd("DEBUG", "RELOAD")
    replica.wait_link_up()
    assert replica.cmd("DBSIZE") == 200


def test_a_transaction_that_promotes_removes_what_has_expired(world):
    master, middle = pair(world)
    last = world.server(PRODUCT, f"replicaof 127.0.0.1 {middle.port}")
    master.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    master.cmd("SADD", "old", "a")
    same_data(master, middle, last)
    master.cmd("PEXPIRE", "old", 100)
    time.sleep(0.3)
    pipe = middle.client().pipeline().execute_command("REPLICAOF", "NO", "ONE")
    pipe.eval("redis.call('sadd', 'new', 'b') redis.call('sunionstore', 'both', 'old', 'new')", 0).execute()
    wait_until(lambda: last.cmd("SMEMBERS", "both") == ["b"], "its replica has the same")


@pytest.mark.redoubt_only
def test_names_among_mixed_scores_and_idle_consumers_are_the_same_everywhere(world):
    master, replica = pair(world, "zset-max-listpack-entries 0")
    master.cmd("ZADD", "z", *"1 m 2 a 3 z 4 b 5 y 6 c 7 n".split())
    lines = ["ZRANGESTORE d z [b [n BYLEX", "ZRANGESTORE e z [n [b BYLEX REV LIMIT 1 2", "ZREMRANGEBYLEX z [b [n", "XGROUP CREATE s g $ MKSTREAM",
             "XREADGROUP GROUP g reads STREAMS s >", "XAUTOCLAIM s g scans 0 0", "XCLAIM s g claims 0 1-1", "SET last 1"]
    for line in lines:
        master.cmd(*line.split())
    same_data(master, replica)
    assert [consumer[1] for consumer in replica.cmd("XINFO", "CONSUMERS", "s", "g")] == ["claims", "reads", "scans"]
    assert master.cmd("EVAL", "return redis.call('sort_ro', KEYS[1], 'alpha')", 1, "d")


@pytest.mark.redoubt_only
def test_a_file_that_cannot_begin_after_a_full_sync_is_tried_again(world):
    master, replica = pair(world, "appendonly yes")
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0)
    folder = replica.dir / "appendonlydir"
    folder.rename(replica.dir / "away")
    folder.touch()
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    wait_persistence(replica, aof_last_bgrewrite_status="err", aof_pending_rewrite=1)
    folder.unlink()
    replica.raw().command("BGREWRITEAOF")
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0)


@pytest.mark.redoubt_only
def test_an_old_file_that_cannot_be_looked_at_is_not_passed_over(world):
    node = world.server(PRODUCT, "appendonly yes", start=False)
    (node.dir / "appendonly.aof").symlink_to("appendonly.aof")
    assert "Can't look at appendonly.aof" in refused_start(node)[-1]
