"""A group that lacks what its archive has, and an archive that lacks what its group has."""

import os
import re
import threading

import pytest

from backup_support import RECOVERY, Archive, address, moment
from harness import PRODUCT, wait_until
from node_support import found, master_of
from sync_support import others

pytestmark = pytest.mark.redoubt_only


def dump(archive, *options):
    return archive.run("restore", "--output", archive.world.dir / "dump.rdb", "--yes", *options)


def until_now():
    return "--until", f"@{moment() / 1000:.3f}"


@pytest.mark.full
def test_accepting_a_loss_leaves_the_archived_writes(world):
    archive = Archive(world)
    machines = found(world, "--backup-to", archive.location, "--backup-interval", "300ms")
    master = master_of(machines)
    survivor, lost = others(machines, master)
    archive.wait_current()
    master.cmd("SET", "kept", 1)
    survivor.stop()
    master.cmd("SET", "lost", 1)
    then = until_now()
    archive.wait_current()
    for machine in (master, lost):
        machine.kill9()
    mark = survivor.log_mark()
    survivor.start().wait_log("`redoubt group accept-loss`", mark)
    survivor.group("accept-loss", "--yes")
    archive.wait_current()
    assert "Wrote 2 keys" in dump(archive, *then)
    assert "Wrote 1 key to" in dump(archive)


def lagging_pair(world):
    master = world.server(PRODUCT)
    master.cmd("SET", "kept", 1)
    proxy = world.proxy(master.port)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {proxy.port}")
    replica.wait_link_up()
    return master, replica, proxy


def fail_over(archive, master, replica):
    archive.wait_current()
    master.kill9()
    replica.cmd("REPLICAOF", "NO", "ONE")
    replica.cmd("SET", "new", 1)
    archive.wait_current()


def test_a_discarded_tail_is_named_and_can_be_restored(world):
    (master, replica, proxy), archive = lagging_pair(world), Archive(world)
    archive.follow(master)
    master.cmd("SET", "kept", 2)
    wait_until(lambda: replica.cmd("GET", "kept") == "2", "the replica is beyond the snapshot")
    before = until_now()
    proxy.hold.clear()
    master.cmd("SET", "first", 1)
    within = until_now()
    master.cmd("SET", "second", 1)
    fail_over(archive, master, replica)

    assert "Warning" not in dump(archive, *before) and "--with-discarded" in archive.run("list")
    assert "Wrote 2 keys" in dump(archive, *within, "--with-discarded")
    output = dump(archive, *within)
    assert "Wrote 1 key to" in output
    archive.restore(replica, "--replace", *re.search(r"--until \S+ --with-discarded", output)[0].split())
    assert sorted(replica.cmd("KEYS", "*")) == ["first", "kept", "second"]


def test_a_successor_that_is_behind_the_only_snapshot_does_not_delete_it(world):
    (master, replica, proxy), archive = lagging_pair(world), Archive(world)
    proxy.hold.clear()
    master.cmd("MSET", "first", 1, "second", 1)
    archive.follow(master)
    then = until_now()
    fail_over(archive, master, replica)
    assert "Wrote 3 keys" in dump(archive, *then)
    assert "Wrote 2 keys" in dump(archive)


def test_a_chain_that_was_kept_whole_outlives_the_next_failover(world):
    (master, replica, proxy), archive = lagging_pair(world), Archive(world)
    third = world.server(PRODUCT, f"replicaof 127.0.0.1 {replica.port}")
    third.wait_link_up()
    proxy.hold.clear()
    master.cmd("MSET", "first", 1, "second", 1)
    archive.follow(master, address(replica), address(third))
    then = until_now()
    fail_over(archive, master, replica)
    replica.cmd("SET", "newer", 1)
    wait_until(lambda: third.cmd("EXISTS", "newer"), "the third server is beyond the second snapshot")
    fail_over(archive, replica, third)
    archive.restore(third, "--replace", *then)
    assert sorted(third.cmd("KEYS", "*")) == ["first", "kept", "second"]


@pytest.mark.full
def test_an_older_flush_is_not_taken_for_one_that_the_archive_lacks(world):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    source.cmd("SET", "old", 1)
    source.cmd("FLUSHDB")
    assert "Warning" not in archive.restore(source, "--before-flush")
    follower.kill9()
    source.cmd("FLUSHALL")
    assert "lacks any later flush" in dump(archive, "--before-flush")
    assert "lacks any later write" in dump(archive)
    assert "--before-flush=N" in archive.restore(source, "--before-flush", status=1)
    assert source.cmd("DBSIZE") == 0
    assert "Restored 1 key." in archive.restore(source, "--before-flush=1")


@pytest.mark.full
def test_a_restore_waits_for_the_follower_that_takes_over(world):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    source.cmd("SET", "old", 1)
    source.cmd("FLUSHALL")
    source.cmd("SET", "new", 1)
    archive.wait_current()
    follower.stop()
    source.cmd("FLUSHALL")
    standby = threading.Timer(1, archive.follow, [source])
    standby.start()
    archive.restore(source, "--before-flush")
    standby.join()
    assert source.cmd("KEYS", "*") == ["new"]


@pytest.mark.parametrize("directory", ["snapshots", "log"])
def test_a_truncated_object_causes_a_new_snapshot(world, directory):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    source.cmd("SET", "a", 1)
    archive.wait_current()
    file = archive.files(directory)[0]
    os.truncate(file, 100)
    follower.wait_log("has the wrong size", timeout=RECOVERY)
    wait_until(lambda: len(archive.list()["snapshots"]) == 2, "a new snapshot")
    archive.wait_current()
    assert "Wrote 1 key to" in dump(archive)
    if directory == "log":
        # Only the writer knows a segment's size.
        file.unlink()
    assert re.findall(r"^[a-z]+", archive.run("list"), re.MULTILINE) == ["damaged", "exact", "missing"]


def test_the_plan_mentions_changing_passwords(world):
    source, archive = world.server(PRODUCT, "group-settings yes"), Archive(world)
    archive.follow(source)
    for command in ("ACL SETUSER shop on", "RPUSH jobs a", "SET text a"):
        source.cmd(*command.split())
    archive.wait_current()
    assert "may stop working" not in archive.restore(source)
    assert "may stop working" in archive.restore(source, "--with-settings")
