"""The backup of a group through changes of master, a possible loss and changes of passwords."""

import threading
import time
from types import SimpleNamespace

import pytest

from backup_support import RECOVERY, Archive, moment
from group_shapes import Group
from harness import PRODUCT, wait_until
from mock_s3 import MockS3
from node_support import PASSWORD
from private_files import readable_secrets
from sync_support import kill_all
from test_advice import wait_finding, wait_gone

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


def restored(world, archive, until):
    when = f"@{until / 1000:.3f}"
    return archive.run("restore", "--until", when, "--output", world.dir / "out", "--replace", status=None)


@pytest.mark.parametrize("shape", ["three", "shards"])
@pytest.mark.parametrize("restarts", [False, True])
def test_changes_of_master_without_a_follower_leave_no_gap(world, shape, restarts):
    group, archive, moments = Group(world, shape).start(), Archive(world), []
    first, second, third = group.members()
    seed = SimpleNamespace(ip=second.ip, port=second.sentinel_port)
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    archive.follow(seed).stop()
    for master in second, third, first:
        if restarts and master is first:
            first.stop()
            first.start()
        group.settle()
        group.run("switchover", "--to", master.address)
        master.cmd("SET", master.name, 1)
        moments.append(moment())
    group.settle()
    assert "Taking a snapshot" not in archive.follow(seed).log()
    if restarts:
        # A restarted master marks no times until it hears of the backup, so its write counts as made when it was read.
        moments[-1] = archive.list()["newest"]
    for count, until in enumerate(moments, 1):
        assert f"Wrote {count} key" in restored(world, archive, until)


@pytest.mark.parametrize("end", ["stop", "kill9"])
def test_restarts_of_one_machine_without_a_follower_leave_no_gap(world, end):
    group, archive = Group(world, "one").start(), Archive(world)
    [machine] = group.machines
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    archive.follow(machine).stop()
    machine.cmd("SET", "first", 1)
    before = moment()
    for number in range(3):
        getattr(machine, end)()
        machine.start()
        group.settle()
        machine.cmd("SET", number, 1)
    assert "Taking a snapshot" not in archive.follow(machine).log()
    assert "Wrote 1 key to" in restored(world, archive, before)
    assert "Wrote 4 keys" in restored(world, archive, archive.list()["newest"])


def test_a_new_master_and_a_restart_of_all_without_a_follower_leave_a_gap_that_is_refused(world):
    group, archive = Group(world, "three").start(), Archive(world)
    first, second, _ = group.members()
    seed = SimpleNamespace(ip=second.ip, port=second.sentinel_port)
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    first.cmd("SET", "before", 1)
    archive.follow(seed).stop()
    before = archive.list()["newest"]
    first.cmd("SET", "missed", 1)
    missed = moment()
    group.run("switchover", "--to", second.address)
    group.settle()
    for machine in group.machines:
        machine.kill9()
    group.start()
    archive.follow(seed)
    assert "is in a gap" in restored(world, archive, missed)
    assert "Wrote 1 key to" in restored(world, archive, before)
    assert "Wrote 2 keys" in restored(world, archive, archive.list()["newest"])


def test_one_machine_that_grows_and_is_replaced_without_a_follower_keeps_its_series(world):
    group, archive = Group(world, "one").start(), Archive(world)
    [founder] = group.machines
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    founder.cmd("SET", "first", 1)
    archive.follow(founder).stop()
    before = archive.list()["newest"]
    # Each change of master displaces one of the replication IDs that the archive has recorded.
    for master in [group.add() for _ in range(3)]:
        group.run("switchover", "--to", master.address)
        group.settle()
    master.group("remove", founder.address)
    master.cmd("SET", "second", 1)
    archive.follow(SimpleNamespace(ip=master.ip, port=master.sentinel_port))
    assert [series["number"] for series in archive.list()["series"]] == [1]
    assert "Wrote 1 key to" in restored(world, archive, before)
    assert "Wrote 2 keys" in restored(world, archive, archive.list()["newest"])


def test_a_follower_whose_working_link_is_closed_again_and_again_does_not_back_off(world):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    # A pause that doubled each time would reach 25 s.
    for count in range(1, 10):
        source.cmd("CLIENT", "KILL", "USER", "default")
        source.cmd("SET", count, 1)
        wait_until(lambda count=count: follower.log().count("Following") > count, "the follower is back", 15)
        archive.wait_current()
    assert follower.log().count("Taking a snapshot") == 1
    assert "Wrote 9 keys" in restored(world, archive, archive.list()["newest"])


def test_the_point_before_a_possible_loss_stays_until_it_is_confirmed(world):
    archive = Archive(world)
    options = "--backup-to", archive.location, "--backup-keep", "5s", "--appendfsync", "everysec"
    group = Group(world, "three", *options).start()
    group.machines[0].cmd("SET", "a", 1)
    archive.wait_current()
    kill_all(group.machines)
    time.sleep(2)
    last = archive.list()["newest"]
    wait_finding(group.start(), "possible-loss")
    archive.wait_current()
    # Several times as long as points are kept.
    time.sleep(30)
    assert "Wrote 1 key to" in restored(world, archive, last)
    group.run("confirm-loss")
    wait_until(lambda: "Wrote" not in restored(world, archive, last), "the point expires", RECOVERY, 1)


@pytest.mark.parametrize("shape", ["one", "shards"])
def test_a_restored_password_ends_with_its_overlap(world, shape):
    archive = Archive(world)
    source, target = Group(world, "one", "--backup-to", archive.location).start(), Group(world, shape).start()
    machine, passwords = target.machines[0], ("old-secret", "new-secret")

    def logins():
        return [str(machine.at(machine.port, "PING", login=["app", it])).split()[0] for it in passwords]

    def restore():
        words = ["--until", f"@{during / 1000:.3f}", "--to", machine.address, "-a", PASSWORD]
        return archive.run("restore", *words, "--with-settings", "--with-old-users", "--yes")

    archive.wait_current()
    source.machines[0].cmd("ACL", "SETUSER", "app", "on", f">{passwords[0]}", "+ping")
    source.run("password", "--of", "app", "--overlap", "40s", REDOUBT_NEW_PASSWORD=passwords[1])
    during = moment()
    time.sleep(2)
    archive.wait_current()
    # Another user can list the archive, and finds no hash in it.
    assert all(it.stat().st_mode & 0o004 for it in [archive.location / "index", archive.files("index")[-1]])
    assert readable_secrets([archive.location], passwords) == []
    assert "stays valid until" in restore() and logins() == ["PONG", "PONG"]
    wait_gone(target, "old-password")
    assert logins() == ["WRONGPASS", "PONG"]
    assert "is left out" in restore() and logins() == ["WRONGPASS", "PONG"]


@pytest.mark.parametrize("is_stuck", [False, True])
def test_a_stopping_machine_waits_for_a_slow_store_and_warns_of_a_stuck_one(world, is_stuck):
    s3, has_stopped = MockS3(world), threading.Event()
    archive = Archive(world, s3=s3)
    group = Group(world, "one", "--backup-to", archive.location, "--backup-interval", "1m")
    machine = group.machines[0]
    machine.variables.update(s3.variables)
    group.start()
    wait_until(lambda: "Backup: Following" in machine.log(), "the snapshot is stored")
    machine.cmd("SET", "a", 1)
    assert archive.list()["newest"] is None
    s3.hook = lambda request: "/log/" in request.key and not has_stopped.wait(RECOVERY if is_stuck else 2) and None
    machine.stop()
    has_stopped.set()
    assert ("could not finish its last write" in machine.log()) == is_stuck
    assert is_stuck or "Wrote 1 key to" in archive.run("restore", "--output", world.dir / "out")
