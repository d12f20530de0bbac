"""Without a sync record, a full sync sets aside the writes that it would undo: docs/guide/copies.md."""

import pytest

from harness import PRODUCT, same_data, wait_until

pytestmark = pytest.mark.redoubt_only

SAVES = "save 3600 1"
ASYNC = "replication-mode async"


def pair(world, *lines, master_lines=()):
    master = world.server(PRODUCT, ASYNC, SAVES, *master_lines, name="master")
    replica = world.server(PRODUCT, ASYNC, f"replicaof 127.0.0.1 {master.port}", *lines, name="replica")
    replica.wait_link_up()
    assert master.cmd("SET", "precious", 1) == "OK"
    same_data(master, replica)
    return master, replica


def set_aside(node):
    return sorted(node.dir.glob("set-aside/diverged*.rdb"))


def come_back_empty(master, replica):
    master.kill9()
    (master.dir / "dump.rdb").unlink(missing_ok=True)
    master.start()
    assert master.cmd("SET", "since", 1) == "OK"
    wait_until(lambda: replica.cmd("EXISTS", "since") == 1, "the replica has followed")


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_the_only_copy_is_set_aside_before_an_empty_master_is_followed(world, load):
    master, replica = pair(world, SAVES, f"repl-diskless-load {load}", "empty-master-guard no")
    come_back_empty(master, replica)
    [kept] = set_aside(replica)
    assert b"precious" in kept.read_bytes()


def test_a_cache_sets_nothing_aside(world):
    master, replica = pair(world, "empty-master-guard no")
    come_back_empty(master, replica)
    assert set_aside(replica) == []


def test_replication_goes_on_if_the_copy_cannot_be_written(world):
    master, replica = pair(world, SAVES, "empty-master-guard no")
    (replica.dir / "set-aside").write_text("not a directory")
    come_back_empty(master, replica)
    assert "replaced without being set aside" in replica.log()


def test_a_replica_that_fell_behind_sets_nothing_aside(world):
    master, replica = pair(world, SAVES, master_lines=["repl-backlog-size 16kb"])
    replica.stop()
    for number in range(40):
        master.cmd("SET", number, "x" * 100_000)
    replica.start()
    same_data(master, replica)
    assert master.info("stats")["sync_full"] == "2" and set_aside(replica) == []


@pytest.mark.parametrize("words, copies", [(("SET", "unreplicated", 1), 1), (("PUBLISH", "news", "hello"), 0)])
def test_a_deposed_master_sets_its_data_aside_only_if_it_has_more_writes(world, words, copies):
    old, new = pair(world, SAVES)
    assert new.cmd("REPLICAOF", "NO", "ONE") == "OK"
    old.cmd(*words)
    assert old.cmd("REPLICAOF", "127.0.0.1", new.port) == "OK"
    old.wait_replica_of(new)
    assert new.info("stats")["sync_full"] == "1"
    assert [b"unreplicated" in kept.read_bytes() for kept in set_aside(old)] == [True] * copies
