"""Files that vanish under a running machine, and disks that run out (see docs/guide/disks.md)."""

import os
import shutil
import time

import pytest
import redis

from backup_support import Archive
from group_shapes import SHAPES, Group
from harness import wait_until
from lasting_support import delete
from node_support import PASSWORD, SETTLE
from test_advice import wait_finding, wait_gone

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
ONE_IS_QUICK = ["one", *(pytest.param(shape, marks=FULL) for shape in SHAPES[1:])]
VALUE_BYTES = 50 << 10


def restart(group):
    """No machine can fill another."""
    for machine in group.machines:
        machine.process.terminate()
    for machine in group.machines:
        machine.fails(0)
    group.start()
    assert "possible-loss" not in {it["code"] for it in group.settle()["findings"]}


def on_small_disks(world, shape, megabytes, *args):
    group = Group(world, shape, *args)
    for machine in group.machines:
        machine.disk = world.disk("tmpfs", megabytes)
        machine.data = machine.disk.dir / "data"
    return group.start()


def wait_rewritten(*machines):
    for machine in machines:
        wait_until(lambda: "aof_rewrite_in_progress:0" in machine.at(machine.data_port, "INFO"), "no rewrite runs")


def overwrite(machine, keys):
    for key in keys:
        assert machine.cmd("SET", key, os.urandom(VALUE_BYTES)) == "OK"


@pytest.mark.parametrize("shape", ONE_IS_QUICK)
@pytest.mark.parametrize("fsync", ["everysec", pytest.param("always", marks=FULL)])
def test_deleted_files_are_written_again_while_running_and_at_shutdown(world, shape, fsync):
    group = Group(world, shape, "--appendfsync", fsync).start()
    first = group.machines[0]
    assert first.cmd("INCR", "n") == 1 and first.cmd("ACL", "SETUSER", "app", "on", ">secret", "+ping") == "OK"
    for machine in group.machines:
        delete(machine, "appendonlydir/*")
    for machine in group.machines:
        wait_until((machine.data / "appendonlydir/appendonly.aof.manifest").exists, "the AOF is back")
    group.settle()
    assert first.cmd("INCR", "n") == 2
    for machine in group.machines:
        delete(machine, "*")
    restart(group)
    assert (first.cmd("INCR", "n"), first.at(first.port, "PING", login=["app", "secret"])) == (3, "PONG")


def test_files_for_a_restore_are_set_aside_and_can_be_restored(world):
    group = Group(world, "one").start()
    [machine] = group.machines
    aof, copy = machine.data / "appendonlydir", world.dir / "copy"
    machine.cmd("SET", "old", 1)
    shutil.copytree(aof, copy)
    machine.cmd("RENAME", "old", "new")
    machine.pause()
    shutil.rmtree(aof)
    shutil.copytree(copy, aof)
    (machine.data / "dump.rdb").write_text("precious")
    machine.resume()
    wait_finding(group, "set-aside", "found-1")
    wait_finding(group, "foreign-file", "dump.rdb")
    group.settle()
    assert machine.cmd("SAVE") == "OK" and (machine.data / "set-aside/found-2/dump.rdb").read_text() == "precious"
    wait_gone(group, "foreign-file")
    restart(group)
    Archive(world, machine.data / "set-aside/found-1").run("restore", "--to", machine.address, "-a", PASSWORD, "--yes")
    assert machine.cmd("MGET", "old", "new") == ["1", "1"]


@pytest.mark.parametrize("fsync", ["everysec", pytest.param("always", marks=FULL)])
def test_a_truncation_between_two_writes_is_noticed(world, fsync):
    group = Group(world, "one", "--appendfsync", fsync).start()
    [machine] = group.machines
    [part] = machine.data.glob("appendonlydir/*.incr.aof")
    machine.cmd("SET", "long", "x" * 1000)
    os.truncate(part, part.read_bytes().index(b"x" * 1000))
    machine.cmd("APPEND", "long", "y" * 1000)
    restart(group)
    assert machine.cmd("GET", "long") == "x" * 1000 + "y" * 1000


def test_a_longer_file_that_is_copied_over_the_open_part_stays_intact(world):
    group = Group(world, "one").start()
    [machine] = group.machines
    [part] = machine.data.glob("appendonlydir/*.incr.aof")
    machine.pause()
    part.write_text("precious" * 10000)
    machine.resume()
    machine.cmd("INCR", "n")
    restart(group)
    assert (machine.data / "set-aside/found-1" / part.name).read_text() == "precious" * 10000
    assert machine.cmd("GET", "n") == "1"


@FULL
def test_an_explicit_force_does_not_wait_for_a_lost_aof(world):
    group = Group(world, "one", "--shutdown-on-sigterm", "force").start()
    [machine] = group.machines
    machine.pause()
    delete(machine, "appendonlydir")
    (machine.data / "appendonlydir").touch()
    machine.resume()
    wait_finding(group, "disk", "Keep the machine running")
    machine.process.terminate()
    machine.fails(0)


@FULL
def test_a_deleted_rdb_is_saved_again_if_it_is_the_only_persistence(world):
    [machine] = Group(world, "one", "--appendonly", "no", "--save", "3600 1").start().machines
    assert (machine.cmd("INCR", "n"), machine.cmd("SAVE")) == (1, "OK")
    delete(machine, "dump.rdb")
    wait_until((machine.data / "dump.rdb").exists, "the RDB is back")


@FULL
def test_an_aof_that_cannot_be_written_again_fails_the_verdict_and_delays_a_stop(world):
    group = Group(world, "three").start()
    hit = group.members()[1]
    hit.pause()
    delete(hit, "appendonlydir")
    (hit.data / "appendonlydir").touch()
    hit.resume()
    assert wait_finding(group, "disk", "Keep the machine running")["level"] == "failure"
    hit.process.terminate()
    hit.wait_log("can't exit")
    delete(hit, "appendonlydir")
    hit.fails(0)
    hit.start()
    group.settle()


@FULL
@pytest.mark.parametrize("shape", SHAPES)
def test_constant_data_fits_a_disk_of_three_times_its_size(world, shape):
    group = on_small_disks(world, shape, 60)
    for first in [*range(0, 400, 20)] * 5:
        overwrite(group.machines[0], range(first, first + 20))
        # Writes that outrun a rewrite are a heavy load, for which the manual asks for five times the size.
        time.sleep(0.1)
        wait_rewritten(*group.machines)
    group.settle()
    for machine in group.machines:
        assert "No space left" not in machine.log() and not (machine.data / "dump.rdb").exists()
        assert all(path.stat().st_mode & 0o077 == 0 for path in machine.data.glob("appendonlydir/*.base.*"))


@FULL
@pytest.mark.parametrize("shape", SHAPES)
def test_the_printed_way_out_of_full_disks_loses_nothing(world, shape):
    group = on_small_disks(world, shape, 12, "--auto-aof-rewrite-percentage", 0)
    first, acknowledged = group.machines[0], 0
    overwrite(first, range(60))
    for machine in group.machines:
        machine.at(machine.data_port, "BGREWRITEAOF")
        wait_rewritten(machine)
    overwrite(first, [0] * 115)
    wait_finding(group, "disk-space")
    with pytest.raises((redis.ResponseError, OSError)):
        for _ in range(100):
            overwrite(first, [0])
            acknowledged = first.cmd("INCR", "n")
    wait_finding(group, "disk", "move appendonlydir")
    for machine in group.machines:
        shutil.copytree(machine.data / "appendonlydir", machine.dir / "elsewhere")
        # The machine may begin its new AOF before the directory is gone.
        shutil.rmtree(machine.data / "appendonlydir", ignore_errors=True)
    group.settle()
    restart(group)
    assert first.cmd("DBSIZE") == 61 and int(first.cmd("GET", "n")) >= acknowledged > 0


@FULL
def test_the_only_copy_of_lost_writes_is_kept_on_a_small_disk(world):
    group = on_small_disks(world, "three", 12)
    master, other, survivor = group.members()
    master.cmd("SET", "kept", 1)
    survivor.stop()
    overwrite(master, range(90))
    for machine in master, other:
        machine.kill9()
    survivor.start()
    wait_finding(group, "blocked", "accept-loss")
    survivor.group("accept-loss", "--yes")
    other.wipe()
    for machine in master, other:
        machine.start()
    group.settle()
    [entry] = wait_until(lambda: list(master.data.glob("set-aside/loss-*")), "its data is set aside", SETTLE)
    assert entry.is_dir() and "Wrote 91 keys" in Archive(world, entry).run("restore", "--output", world.dir / "out.rdb")
