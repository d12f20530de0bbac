"""With shards, FLUSHDB of a whole database logs no key's name, and every copy follows it."""

import pytest
from redis.crc import key_slot

from backup_support import Archive
from copies_support import assert_equal, own, own_info, wait_aof
from harness import RespError, encode, wait_until
from node_support import SETTLE
from router_support import pipeline
from shards_support import Shards
from test_shards import tool

pytestmark = pytest.mark.redoubt_only
CALM = "--down-after-milliseconds", 10000
COUNT = 5000
PAGES = {f"page:{n}": "v" for n in range(COUNT)}
# The second key is in the spread database, and in the slot of database 1.
OTHERS = [(2, "jobs"), (0, "x{redoubt-db1}"), (0, "plain")]


def fill(shards):
    assert shards.client(1).mset(PAGES) and all(shards.client(db).set(key, 1, ex=9999) for db, key in OTHERS)


def check_flushed(shards):
    assert shards.client(1).keys() == ["after"]
    assert all(shards.client(db).ttl(key) > 0 for db, key in OTHERS)
    assert_equal(shards.machines[0])


def logged_by(master, act):
    before = int(own_info(master, "replication")["master_repl_offset"])
    assert act()
    return int(own_info(master, "replication")["master_repl_offset"]) - before


def test_a_flush_logs_little_and_reaches_watches_caches_and_replicas(world):
    shards = Shards(world, 1, "--spread", 0, *CALM).start()
    master, replica, _ = shards.members(1)
    cache = shards.client(1)
    in_multi = cache.pipeline().set("before", 1).flushdb()
    for flush in cache.flushall, lambda: cache.eval("return redis.call('FLUSHDB')", 0), in_multi.execute:
        fill(shards)
        assert logged_by(master, flush) < COUNT and cache.dbsize() == 0

    fill(shards)
    watcher, bystander, reader, tracker = (master.raw(SETTLE, proto) for proto in (2, 2, 2, 3))
    pipeline(watcher, "SELECT 1", "WATCH page:1")
    pipeline(bystander, "WATCH x{redoubt-db1}")
    pipeline(tracker, "SELECT 1", "CLIENT TRACKING ON", "GET page:1")
    pipeline(reader, "SELECT 1", "XGROUP CREATE events g $ MKSTREAM")
    reader.send(encode(*"XREADGROUP GROUP g c BLOCK 0 STREAMS events >".split()))
    wait_until(lambda: cache.info("clients")["blocked_clients"], "the reader waits")
    assert logged_by(master, cache.flushdb) < COUNT and cache.set("after", 1)
    assert [pipeline(it, "MULTI", "EXEC")[1] for it in (watcher, bystander)] == [None, []]
    assert tracker.read() == [b"invalidate", None] and "NOGROUP" in reader.read()
    shards.group("switchover", "--to", replica.address)
    check_flushed(shards)


@pytest.mark.full
def test_a_flush_is_in_the_aof_and_the_backup_but_not_in_a_running_snapshot(world):
    archive = Archive(world)
    archive.location.mkdir()
    shards = Shards(world, 1, "--spread", 0, "--backup-to", archive.location, *CALM).start()
    master, cache = shards.members(1)[0], shards.client(1)
    fill(shards)
    archive.wait_current()
    wait_aof(master)
    own(master, "CONFIG", "SET", "rdb-key-save-delay", 10_000)
    own(master, "BGSAVE")
    assert logged_by(master, cache.flushdb) < COUNT and cache.set("after", 1)
    assert own_info(master, "persistence")["rdb_bgsave_in_progress"] == "1"
    own(master, "CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: own_info(master, "persistence")["rdb_bgsave_in_progress"] == "0", "it is saved", SETTLE)
    assert f"{COUNT + len(OTHERS)} keys read" in tool("check-rdb", master.data / "dump.rdb")

    archive.wait_current()
    for machine in shards.machines:
        machine.kill9()
    shards.start()
    check_flushed(shards)

    assert [it["command"] for it in archive.list()["flushes"]] == ["FLUSHDB in database 1"]
    restore = "backup", "restore", archive.location, "--to", master.address, "--yes"
    tool(*restore, "--replace")
    check_flushed(shards)
    tool(*restore, "--before-flush", "--db", 1)
    assert cache.dbsize() == COUNT + 1


@pytest.mark.full
def test_a_database_that_is_flushed_while_it_moves_arrives_empty(world):
    shards = Shards(world, 2, *CALM).start()
    db, target, source = shards.databases()[1][-1], shards.members(1)[0], shards.members(2)[0]
    cache, slot, mark = shards.client(db), key_slot(b"redoubt-db%d" % db), target.log_mark()
    assert cache.mset(PAGES)
    own(source, "CONFIG", "SET", "rdb-key-save-delay", 10_000)
    assert not isinstance(own(target, "CLUSTER", "MIGRATION", "IMPORT", slot, slot), RespError)
    wait_until(lambda: own_info(source, "persistence")["current_save_keys_total"] != "0", "it moves", SETTLE)
    assert logged_by(source, cache.flushdb) < COUNT and cache.set("after", 1)
    assert "is complete" not in target.log_since(mark)
    own(source, "CONFIG", "SET", "rdb-key-save-delay", 0)
    target.wait_log("Slot import .* is complete", mark, SETTLE)
    assert cache.keys() == ["after"] and not any("was flushed" in it.log() for it in shards.machines)
    shards.settle()
    assert_equal(shards.machines[0])
