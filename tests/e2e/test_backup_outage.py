"""A group with `backup-to` while its store is down: the machines keep the log, and a gap is reported."""

import random

import pytest

from backup_support import RECOVERY, Archive, moment
from copies_support import rewrite
from group_shapes import Group
from harness import wait_until
from mock_s3 import MockS3
from node_support import PASSWORD
from sync_support import redoubt
from test_advice import console_of, findings, wait_finding
from test_backup_trouble import restored
from web import scrape, value

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
# Random values of this size fill the backlog and the follower's buffer quickly.
VALUE_BYTES = 1 << 18


def backed_up(world, shape, *args, **options):
    s3 = MockS3(world)
    archive = Archive(world, s3=s3)
    small = "--repl-backlog-size", "1mb", "--backup-buffer", 1, "--backup-interval", "1s"
    group = Group(world, shape, "--backup-to", archive.location, *small, *args, **options)
    plan = group.plan

    def plan_with_credentials(*args):
        machine = plan(*args)
        machine.variables.update(s3.variables)
        return machine

    group.plan = plan_with_credentials
    for machine in group.machines:
        machine.variables.update(s3.variables)
    group.start()
    archive.wait_current()
    return group, archive, s3


def take_down(s3):
    s3.hook = lambda _: (503, {}, b"")


def repair(s3, archive):
    s3.hook, wanted = lambda _: None, moment()
    wait_until(lambda: (archive.list()["newest"] or 0) >= wanted, "the archive catches up", 2 * RECOVERY, 0.5)


def write(machine, key, mebibytes):
    """Adds one key, and that much log."""
    for _ in range((mebibytes << 20) // VALUE_BYTES):
        assert machine.cmd("SET", key, random.randbytes(VALUE_BYTES)) == "OK"


def wait_copies(group):
    """The verdict warns of the backup meanwhile."""
    group.until("every machine is a copy", lambda now: (now["state"], now["copies"]) == ("ok", len(group.machines)))


@pytest.mark.parametrize("shape", ["one", "three", "shards"])
def test_a_rolling_restart_during_an_outage_leaves_no_gap(world, shape):
    (group, archive, s3), moments = backed_up(world, shape), []
    take_down(s3)
    for number, machine in enumerate(group.machines * 2):
        write(machine, number, 3)
        moments.append(moment())
        machine.stop()
        machine.start()
        wait_copies(group)
    for machine in group.machines:
        samples = scrape(machine, login=f":{PASSWORD}")
        kept, limit = (value(samples, f"redoubt_backup_unarchived{it}_bytes") for it in ("", "_limit"))
        assert len(moments) * 3 << 20 < kept < limit
    repair(s3, archive)
    assert (archive.list()["gaps"], len(archive.list()["snapshots"])) == ([], 1)
    for count, until in enumerate(moments, 1):
        assert f"Wrote {count} key" in restored(world, archive, until)


def unarchived(machine):
    return machine.at(machine.data_port, "INFO", "replication").partition("backup_unarchived_bytes:")[2].split()[:1]


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_rewrite_after_a_switchover_leaves_no_gap_and_a_new_machine_claims_no_log(world, preamble):
    # A failover that the test has not asked for could cost a machine its log, through a full sync.
    options = "--aof-use-rdb-preamble", preamble, "--down-after-milliseconds", 20_000
    group, archive, s3 = backed_up(world, "three", *options)
    take_down(s3)
    write(group.machines[0], "missed", 3)
    missed = moment()
    group.run("switchover")
    wait_copies(group)
    *holders, new = group.machines
    new.stop()
    new.wipe()
    new.start()
    wait_copies(group)
    assert unarchived(new) == []
    for machine in group.machines:
        rewrite(machine)
    for machine in group.machines:
        machine.stop()
        machine.start()
        wait_copies(group)
    assert [int(size) >> 20 for it in holders for size in unarchived(it)] == [3, 3] and unarchived(new) == []
    repair(s3, archive)
    assert archive.list()["gaps"] == [] and "Wrote 1 key to" in restored(world, archive, missed)
    wait_until(lambda: unarchived(new), "the new machine has all that the archive lacks")


def test_memory_pressure_costs_a_gap_that_every_tool_reports_and_no_key(world):
    group, archive, s3 = backed_up(world, "three", "--maxmemory", "24mb", "--maxmemory-policy", "allkeys-lru")
    first = group.machines[0]
    write(first, "before", 1)
    before = moment()
    archive.wait_current()
    take_down(s3)
    write(first, "missed", 20)
    missed = moment()
    # Until then the master keeps the log for the follower's connection.
    wait_until(lambda: any("the buffer is full" in it.log() for it in group.machines), "the follower disconnects")
    write(first, "after", 20)
    repair(s3, archive)

    assert first.cmd("DBSIZE") == 3 and "Wrote 3 keys" in restored(world, archive, archive.list()["newest"])
    assert "Wrote 1 key to" in restored(world, archive, before) and "is in a gap" in restored(world, archive, missed)
    assert len(archive.list()["gaps"]) == 1 and "\ngap " in archive.run("list") and "gap" in archive.run("verify")
    assert wait_finding(group, "backup-gap")["level"] == "note"
    wait_until(lambda: [it["code"] for it in findings(first.status())] == ["backup-gap"], "only the note is left")
    group.run("status", "--strict")
    doctor = redoubt("doctor", first.address, "-a", PASSWORD)
    assert doctor.returncode == 0 and "gap" in doctor.stdout
    assert "backup-gap" in str(console_of(first, first.process.pid).wait("state"))
    assert any("the archive has a gap" in machine.log() for machine in group.machines)
    for machine in group.machines:
        wait_until(lambda it=machine: value(scrape(it, login=f":{PASSWORD}"), "redoubt_backup_gaps") == 1, "a metric")


def test_resizes_leave_no_gap_while_the_store_works(world):
    group, archive, _ = backed_up(world, "shards", "--spread", 0, spares=3)
    for key in range(50):
        group.machines[0].cmd("SET", key, 1)
    for count in 2, 1:
        group.run("shards", count, "--yes")
        group.settle()
        archive.wait_current()
        assert archive.list()["gaps"] == [] and "Wrote 50 keys" in restored(world, archive, archive.list()["newest"])
