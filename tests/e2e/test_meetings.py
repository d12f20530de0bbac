"""Where saves, rewrites, full syncs, pauses and scripts meet."""

import time

import pytest

from harness import PRODUCT, encode, same_data, wait_until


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
