"""What `redoubt group` prints and exits with, on a plain group and with `--shards 1`.

Scripts depend on this wording. A later release may add JSON fields and notes.
"""

import re

import pytest

from group_shapes import Group
from harness import wait_until
from node_support import PASSWORD, SETTLE, remarks
from sync_support import kill_all, redoubt
from test_accepted_loss import decline_at_a_terminal

pytestmark = pytest.mark.redoubt_only


@pytest.fixture(params=["three", "shards"])
def group(request, world):
    return Group(world, request.param).start()


def assert_lines(output, *expected):
    """The output has these whole lines in this order. `<n>` is a number, `<hex>` an ID or digest, `<any>` any text."""
    lines = iter(" ".join(line.split()) for line in output.splitlines())
    for line in expected:
        pattern = re.escape(line).replace("<n>", r"\d+").replace("<hex>", "[0-9a-f]{16}").replace("<any>", ".+")
        assert any(re.fullmatch(pattern, found) for found in lines), f"no line {line!r} in:\n{output}"


def assert_fields(found, **expected):
    """Each field has the given value, or the given type."""
    for name, value in expected.items():
        is_type = isinstance(value, type)
        assert type(found[name]) is (value if is_type else type(value)), (name, found)
        assert is_type or found[name] == value, (name, found)


def assert_refused(group, words, why, **variables):
    assert_lines(group.run(*words, code=1, **variables), f"redoubt group: {why}")


def title(machine):
    return f"{machine.ip}:{machine.port} (<hex>)"


def row(group, machine, rest):
    return f"{'1 z<n> ' if group.has_shards else ''}{machine.ip}:{machine.port} <hex> {rest}"


def entry(status, machine):
    return next(it for it in status["machines"] if it["port"] == machine.port)


def findings(status):
    return {it["code"]: it for it in status["findings"]}


def took_over(group, machine):
    return f"{title(machine)} is the master {'of shard 1 ' if group.has_shards else ''}now."


def check_healthy_status(group):
    master, *_ = members = group.members()
    status, text = group.settle(), group.run("status", "--strict")
    assert text.startswith("mymaster: ok, sync mode, 3 copies on 3 machines\n\n")
    assert_fields(status, name="mymaster", id=str, state="ok", mode="sync", copies=3, moving_in=False)
    assert_fields(status, notices=list, findings=[])
    heading = f"{'SHARD ZONE ' if group.has_shards else ''}ADDRESS ID ROLE OFFSET COPY"
    for machine, role in zip(members, ["master", "replica", "replica"], strict=True):
        assert_lines(text, heading, row(group, machine, f"{role} <n> yes"))
        found = entry(status, machine)
        assert_fields(found, host=machine.ip, data_port=machine.data_port, sentinel_port=machine.sentinel_port)
        assert_fields(found, id=str, role=role, copy=True, problem=None, offset=int)
    address = f"{master.ip}:{master.data_port}"
    if not group.has_shards:
        assert status["master"] == address
        return
    assert_lines(text, "Shard 1: 16384 slots, <any>", "Spread databases: none")
    assert_fields(status, master=None, shards_wanted=1, resizing=False, spread=[])
    assert_fields(entry(status, group.machines[0]), shard=1, zone="z0")
    [shard] = status["shards"]
    assert_fields(shard, number=1, copies=3, master=address, slots=16384, migrating=False, databases=list(range(16)))
    assert_fields(shard, memory_used=int, memory_limit=int)


def test_a_healthy_group_is_shown_verified_and_switched_over(group):
    check_healthy_status(group)
    master, replica, _ = group.members()
    assert master.cmd("SET", "k", "v") == "OK"
    compared, heading = group.run("verify"), ["Shard 1"] if group.has_shards else []
    for machine, word in (master, "master"), (replica, "equal"):
        assert_lines(compared, *heading, f"{title(machine)} <hex> 1 key {word}", "All 3 copies are equal.")

    if group.has_shards:
        not_blocked = "No shard is blocked."
        too_few = (
            "Nothing was changed. Shard 1 needs three machines, and no spare can take the place of "
            f"{title(replica)}. Start another machine first, or free three with `redoubt group shards`."
        )
    else:
        not_blocked = f"The group is not blocked: {title(master)} serves as master."
        too_few = f"A group needs at least three machines. Add one before you remove {title(replica)}."
    assert_refused(group, ["remove", replica.address], too_few)
    assert_refused(group, ["accept-loss", "--yes"], f"{not_blocked} Nothing was changed.")
    assert_lines(group.run("confirm-loss"), "There is no possible loss to confirm.")

    assert_lines(group.run("switchover", "--to", replica.address), took_over(group, replica))
    assert group.members()[0] is replica and master.cmd("GET", "k") == "v"


@pytest.mark.full
def test_switchover_chooses_a_master_and_accepts_the_current_one(group):
    old = group.members()[0]
    unchanged = took_over(group, old) if group.has_shards else f"{title(old)} is the master already."
    assert_lines(group.run("switchover", "--to", entry(group.settle(), old)["id"]), unchanged)
    assert group.members()[0] is old
    output, new = group.run("switchover"), group.members()[0]
    assert new is not old
    assert_lines(output, took_over(group, new))


@pytest.mark.full
def test_a_machine_is_added_and_the_master_removed(group):
    master, new = group.members()[0], group.plan()
    remedy = "Start `redoubt node` there, with an empty directory and the group's password."
    assert_refused(group, ["add", new.address], f"{new.address}: <any>. {remedy}", REDOUBT_PASSWORD=PASSWORD)
    # Its own peers do not lead to the group.
    new.peers = [new, group.plan(), group.plan()]
    new.start()
    wait_until(lambda: new.at(new.sentinel_port, "PING"), "the new machine listens", SETTLE)
    added = f"{title(new)} {'is a spare' if group.has_shards else 'counts as a copy'}. The group has 4 machines."
    for _ in range(2):
        assert_lines(group.run("add", new.address, REDOUBT_PASSWORD=PASSWORD), added)
    status = group.settle()
    if group.has_shards:
        assert_fields(entry(status, new), role="spare", shard=None, copy=False, problem=None)
        spare = f"- z0 {new.ip}:{new.port} <hex> spare <n> -"
        assert_lines(group.run("status", "--strict"), "mymaster: ok, sync mode, 3 copies on 4 machines", spare)

    assert master.cmd("SET", "k", "v") == "OK"
    removed = f"Removed {title(master)}, and revoked its login. The group has 3 machines."
    assert_lines(new.group("remove", master.address), removed)
    assert "was removed" in master.fails()
    assert new in group.members() and new.cmd("GET", "k") == "v"


@pytest.mark.full
def test_an_absent_machine_is_shown_and_removed(group):
    absent = group.members()[1]
    absent.kill9()
    status = group.until("two copies serve", lambda now: (now["state"], now["copies"]) == ("degraded", 2))
    down = entry(status, absent)
    assert_fields(down, role="down", copy=False, problem=str, offset=None)
    assert_fields(findings(status)["absent"], level="failure", machine=down["id"], text=str)
    group.run("status", "--json", code=1)
    assert_lines(
        group.run("status", code=1),
        "mymaster: degraded, sync mode, 2 copies on 3 machines",
        row(group, absent, "down no: <any>"),
        f"{title(absent)} does not answer<any>",
    )
    no_copy = f"{title(absent)} does not count as a copy, so it cannot take over."
    assert_refused(group, ["switchover", "--to", absent.address], no_copy)
    assert_lines(group.run("verify", code=1), f"{title(absent)} not compared: it does not count as a copy")
    removed = f"Removed {title(absent)}, and revoked its login. The group has 2 machines."
    assert_lines(group.run("remove", down["id"]), removed)
    assert group.add() in group.members()


@pytest.mark.full
def test_set_changes_the_minimum_and_the_mode(group):
    shard = "Shard 1: " if group.has_shards else ""
    assert_lines(group.run("set", "sync-min-copies", 3), f"{shard}sync-min-copies is 3.")
    status = group.until("it warns", lambda now: now["state"] == "ok" and "min-copies" in findings(now))
    assert_fields(findings(status)["min-copies"], level="warning")
    if group.has_shards:
        warning = "Writes to shard 1 need all its copies. Run"
    else:
        warning = "Writes need all 3 copies, so one failure stops them. Add a machine, or run"
    assert_lines(group.run("status"), f"Warning: {warning} `redoubt group set sync-min-copies auto`.")
    group.run("status", "--strict", code=1)
    assert_lines(group.run("set", "SYNC-MIN-COPIES", "AUTO"), f"{shard}sync-min-copies is auto.")
    group.until("the warning is gone", lambda now: not now["findings"])

    assert_refused(group, ["set", "maxmemory", "1gb"], f"{shard}only replication-mode and sync-min-copies can be set")
    group.run("set", "sync-min-copies", code=2)
    to_async = ["set", "replication-mode", "async"]
    if group.has_shards:
        assert_refused(group, to_async, "Nothing was changed. A group with shards is always in sync mode.")
    else:
        assert_lines(group.run(*to_async), "replication-mode is async.")
        status = group.settle()
        assert (status["mode"], findings(status)["async"]["level"]) == ("async", "warning")
    assert_lines(group.run("set", "replication-mode", "sync"), f"{shard}replication-mode is sync.")
    assert group.settle()["mode"] == "sync"


@pytest.mark.full
def test_the_password_changes_with_and_without_an_overlap(group):
    def wait_logins(password, reply):
        wait_until(lambda: all(it.logins(password) == [reply] * 3 for it in group.machines), f"{password}: {reply}")

    missing = "The new password is missing. Set REDOUBT_NEW_PASSWORD, or pass it on standard input."
    assert_refused(group, ["password"], missing)
    assert_refused(group, ["password", "--of", "shop"], "The group has no user 'shop'.", REDOUBT_NEW_PASSWORD="x")
    rest = [
        "Give it to the clients, and to REDOUBT_PASSWORD: an empty machine needs it to join.",
        "Every machine has a new secret.",
    ]
    output = group.run("password", REDOUBT_NEW_PASSWORD="second")
    assert_lines(output, "The new password is valid. The old one stays valid for 3600 s.", *rest)
    group.settle()
    assert_lines(group.run("status", "--strict"), "The old password of 'default' stays valid for <n> s more.")
    wait_logins("second", "PONG")
    wait_logins(PASSWORD, "PONG")

    output = group.run("password", "--overlap", 0, REDOUBT_NEW_PASSWORD="third")
    assert_lines(output, "The new password is valid. No other is.", *rest)
    for password, reply in ("third", "PONG"), ("second", "WRONGPASS"), (PASSWORD, "WRONGPASS"):
        wait_logins(password, reply)
    assert "old password" not in remarks(group.settle())


@pytest.mark.full
def test_a_loss_is_accepted_and_confirmed(group):
    master, replica, survivor = group.members()
    assert master.cmd("SET", "k", "v") == "OK"
    kill_all([master, replica])
    status = group.until("the group is blocked", lambda now: "accept-loss" in str(findings(now).get("blocked")))
    assert_fields(status, state="blocked", master=None)
    assert_fields(findings(status)["blocked"], level="failure", machine=None)
    heading = "mymaster: blocked, sync mode, <n> cop<any> on 3 machines"
    assert_lines(group.run("status", code=1), heading, "Blocked, <any>")
    if group.has_shards:
        shard, kept = "Shard 1: ", f"{title(master)} may have writes that no other machine has. Blocked,"
        accepted = (
            "Every slot has a master again, and acknowledged writes may be missing. Empty machines take the absent "
            "ones' places, and `redoubt backup restore` adds missing keys."
        )
    else:
        shard, kept = "", "The group is blocked,"
        accepted = (
            f"{title(survivor)} is the master now, and may lack acknowledged writes. Empty machines take the absent "
            "ones' places. One that returns with its data sets that aside if it fits into half of its free disk "
            "space, and `redoubt group status` then names the file."
        )
        assert_refused(group, ["switchover"], "A switchover needs a working master. The group is blocked, <any>")
    assert_refused(group, ["remove", master.address], f"Nothing was changed. {kept} <any>")
    assert_refused(group, ["verify"], f"{shard}Nothing was compared. The group is blocked, <any>")
    assert_refused(group, ["password"], "The group is blocked, <any>", REDOUBT_NEW_PASSWORD="x")

    # A machine counts its keys about once a second, and the only write came just before the kill.
    wait_until(lambda: "answers, and has 1 key" in decline_at_a_terminal(survivor), "the key is counted")
    output = group.run("accept-loss", "--yes")
    assert_lines(output, f"{title(survivor)} answers, and has 1 key at offset <n>.", accepted)
    assert_lines(output, f"{title(master)} does not answer, and had <any>, <n> s ago.")
    assert survivor.cmd("GET", "k") == "v"
    for machine in master, replica:
        machine.wipe()
        machine.start()
    assert_fields(findings(group.settle())["possible-loss"], level="warning", machine=None)
    assert_lines(
        group.run("status"),
        "Warning: Epoch <n> began with a possible loss of acknowledged writes. Check the data, and then run "
        "`redoubt group confirm-loss`.",
    )
    group.run("status", "--strict", code=1)
    assert_lines(group.run("confirm-loss"), "The status no longer warns of the possible loss in epoch <n>.")
    group.run("status", "--strict")


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_doctor_passes_right_after_a_switchover(world, shape):
    group = Group(world, shape).start()
    for machine in group.members()[::-1] * 10:
        group.run("switchover", "--to", machine.address)
        report = redoubt("doctor", machine.address, "-a", PASSWORD)
        assert report.returncode == 0 and "verdict ok" in report.stdout, report.stdout
