"""`redoubt group` beside a full disk, an absent machine, many functions and other overlaps."""

import pytest

from group_shapes import Group
from harness import RespError, wait_until
from node_support import PASSWORD, SETTLE
from sync_support import kill_all

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
both_shapes = pytest.mark.parametrize("shape", ["three", "shards"])


def is_valid(group, user, password):
    machine = group.running()[0]
    reply = machine.at(machine.port, "PING", login=[user, password])
    if reply != "PONG" and "WRONGPASS" not in str(reply):
        raise OSError(reply)
    return reply == "PONG"


def check_overlaps(group):
    """Short overlaps, before and after a long one, end. The long one outlasts the reset of the group's password."""
    overlaps = {"early": "20s", "long": "7d", "late": "3s"}
    for user, overlap in overlaps.items():
        group.running()[0].cmd("ACL", "SETUSER", user, "on", ">old", "+ping")
        said = group.run("password", "--of", user, "--overlap", overlap, REDOUBT_NEW_PASSWORD="new")
        assert "that user's clients" in said
    group.run("password", "--overlap", 0, REDOUBT_NEW_PASSWORD="better")
    assert not is_valid(group, "default", PASSWORD) and is_valid(group, "default", "better")
    wait_until(lambda: not any(is_valid(group, user, "old") for user in ("early", "late")), "two end", SETTLE, 0.3)
    assert is_valid(group, "long", "old") and all(is_valid(group, user, "new") for user in overlaps)
    assert "The old password of 'long' stays valid" in group.run("status", code=None)


@both_shapes
def test_passwords_change_with_a_machine_away_and_all_the_functions_that_fit(world, shape):
    group = Group(world, shape).start()
    master, _, away = group.members()
    loaded = 0
    for bits in reversed(range(20)):
        code = f"#!lua name=l{bits}\nredis.register_function('f{bits}', function() end)" + " " * 2**bits
        loaded += not isinstance(master.at(master.port, "FUNCTION", "LOAD", code), RespError)
    assert loaded > 5 and (loaded < 20) == group.has_shards
    away.kill9()
    check_overlaps(group)
    away.start()
    group.settle()
    assert "PONG" not in away.logins("late", "old")


def test_an_old_password_expires_although_another_shard_is_blocked(world):
    group = Group(world, "shards", shards=2).start()
    root = group.members(1)[0]
    kill_all(group.members(2))
    assert "PARTIAL" in root.group("password", "--overlap", "2s", code=1, REDOUBT_NEW_PASSWORD="better")
    group.until("the overlap has ended", lambda now: all(it["code"] != "old-password" for it in now["notices"]))
    assert "WRONGPASS" in str(root.at(root.data_port, "PING"))


@both_shapes
@pytest.mark.root
def test_a_removal_does_not_wait_for_a_full_disk_and_can_be_repeated(world, shape):
    group, disk = Group(world, shape, spares=2), world.disk("tmpfs", 16)
    group.machines[1].data = disk.dir / "data"
    group.start().run("switchover", "--to", group.machines[0].address)
    group.settle()
    # The machine's own test may hold the last blocks for a moment.
    group.until("the disk is full", lambda now: disk.fill() and any(it["code"] == "disk" for it in now["findings"]))
    leaving = group.machines[4]
    for _ in range(2):
        assert "The group has 4 machines" in group.run("remove", leaving.address)
    leaving.fails()
    disk.fill().unlink()
    group.settle()


@both_shapes
def test_the_master_is_removed_through_its_own_directory(world, shape):
    group = Group(world, shape).start()
    # It has only just started, and the command has no password to introduce it with.
    group.run("add", group.plan().start().address)
    master = group.members()[0]
    assert "The group has 3 machines" in master.group("remove", master.address)
    master.fails()
    group.settle()
