"""Slots that move in one piece, and what meets them on their way: flushes, eviction, renamed commands, other snapshots."""

import time

import pytest

from harness import text, wait_until
from test_cluster import build, key_slot, member
from test_slot_moves import status, value_of, wait_over

pytestmark = pytest.mark.redoubt_only

SLOT = key_slot(b"b")
KEYS = [f"{{b}}{at}" for at in range(200)]


def pair(world, *lines, at_source=(), set_by="SET"):
    """A master with KEYS, and another one."""
    source, target = member(world, "redoubt", *lines, *at_source), member(world, "redoubt", *lines)
    build([source, target], [])
    for key in KEYS:
        source.cmd(set_by, key, value_of(key))
    return source, target


def move(target):
    return target.cmd("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)


def slow_move(source, target):
    """Returns when the first keys are at the target."""
    source.cmd("CONFIG", "SET", "rdb-key-save-delay", 15_000)
    name = move(target)
    wait_until(lambda: target.cmd("CLUSTER", "COUNTKEYSINSLOT", SLOT), "the first keys")
    return name


def fails(source, target, name, why):
    assert why in wait_over(target, name, "failed")["last_error"]
    wait_over(source, name, "failed")
    wait_until(lambda: source.cmd("EXISTS", *KEYS) == len(KEYS), "the source serves all keys")


@pytest.mark.parametrize("flush", [["FLUSHALL"], ["EVAL", "redis.call('flushdb', 'async')", 0]], ids=["plain", "script"])
def test_a_flush_at_the_target_leaves_the_source_its_keys(world, flush):
    source, target = pair(world)
    name = slow_move(source, target)
    target.cmd(*flush)
    fails(source, target, name, "emptied")


def test_the_copy_is_not_evicted(world):
    source, target = pair(world)
    room = int(target.info("memory")["used_memory"]) + 2_000_000
    target.cmd("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", room)
    fails(source, target, move(target), "no room")


def test_a_target_with_too_few_databases(world):
    source, target = pair(world, at_source=["cluster-databases 4"])
    source.cmd("COPY", KEYS[0], KEYS[0], "DB", 3)
    fails(source, target, move(target), "more databases")


def test_renamed_commands(world):
    source, target = pair(world, "rename-command SET PUT", "rename-command UNLINK DROP", 'rename-command DEL ""', set_by="PUT")
    name = slow_move(source, target)
    source.cmd("GETDEL", KEYS[0])
    source.cmd("DROP", KEYS[1])
    wait_over(target, name, "completed")
    assert target.cmd("EXISTS", *KEYS) == len(KEYS) - 2


def test_a_move_waits_for_a_save(world):
    source, target = pair(world, "repl-backlog-ttl 1")
    time.sleep(1)
    source.cmd("CONFIG", "SET", "rdb-key-save-delay", 10_000)
    source.cmd("BGSAVE")
    wait_over(target, move(target), "completed")


def test_no_worker_waits_for_a_move(world):
    """It may be the one that the target reads from."""
    source, target = pair(world)
    name = slow_move(source, target)
    assert "already in progress" in text(source.raw().command("SAVE"))
    wait_over(target, name, "completed")
    assert source.cmd("SAVE") == "OK"


def test_slots_can_go_back_at_once(world):
    source, target = pair(world)
    for _ in range(4):
        wait_over(target, move(target), "completed")
        wait_until(lambda: "MOVED" in text(source.raw().command("GET", KEYS[0])), "it knows", every=0.001)
        source, target = target, source


def test_a_claim_that_fails(world):
    """Nobody empties slots that are held, and the source does not take its gift for the end."""
    source, target, replica = (member(world, "redoubt") for _ in range(3))
    build([target, source], [replica])
    source.cmd("SET", "a", 1)
    replica.pause()
    name = target.cmd("CLUSTER", "MIGRATION", "IMPORT", key_slot(b"a"), key_slot(b"a"))
    wait_until(lambda: status(source, name).get("state") == "handover", "the slot is held", every=0.005)
    assert "non local" in text(source.raw().command("EVAL", "return redis.call('flushall')", 0))
    source.cmd("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 9)
    replica.resume()
    wait_over(source, name, "failed")


def test_senseless_orders_of_slots(world):
    master, replica = member(world, "redoubt"), member(world, "redoubt")
    build([master], [replica])
    assert "multiple times" in master.raw().command("CLUSTER", "DELSLOTSRANGE", *[0, 16383] * 5000)
    master.pause()
    replica.cmd("CLUSTER", "DELSLOTS", 9000)
    assert "only with masters" in text(replica.raw().command("CLUSTER", "ADDSLOTS", 9000))
