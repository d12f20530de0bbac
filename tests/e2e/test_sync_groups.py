"""Sync mode under Sentinel: failovers, switchovers, and switching the mode of a live group."""

import pytest

from harness import PRODUCT, same_data, wait_until
from sync_support import (
    PERSISTENCE, RECOVERY, Ledger, others, replication, sync_group, wait_fields, wait_healthy, wipe,
)

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full


def test_one_directive_forms_the_group(world):
    group = sync_group(world)
    master = wait_healthy(group)
    assert master.cmd("SET", "k", "v") == "OK"
    assert [node.cmd("GET", "k") for node in group.data] == ["v"] * 3
    fields = wait_fields(
        master, replication_mode="sync", sync_state="ok", sync_copies=3, sync_voters=3, sync_reason="",
        sync_remedy="", sync_possible_loss_epoch=0,
    )
    assert 0 < int(fields["sync_commit_offset"]) <= master.offset()
    for sentinel in group.sentinels:
        wait_until(lambda: sentinel.master_state()["sync-copies"] == "3", "the sentinel has the newest record")
        state = sentinel.master_state()
        assert (state["replication-mode"], state["sync-epoch"]) == ("sync", fields["sync_epoch"])


@pytest.mark.parametrize("nodes, persistence", [
    (3, "memory"), (2, "always"), pytest.param(3, "everysec", marks=FULL), pytest.param(2, "memory", marks=FULL),
])
def test_the_master_is_killed(world, nodes, persistence):
    group = sync_group(world, nodes, *PERSISTENCE[persistence])
    ledger = Ledger.on_group(group)
    old = wait_healthy(group)
    epoch = int(replication(old)["sync_epoch"])
    old.kill9()
    new = group.wait_new_master(old)
    ledger.verify()
    fields = wait_fields(new, sync_copies=nodes - 1, sync_state="ok" if nodes == 3 else "degraded")
    assert int(fields["sync_epoch"]) > epoch
    old.start()
    # This time it is back before a sentinel can miss it.
    wait_healthy(group).restart()
    wait_fields(wait_healthy(group), sync_possible_loss_epoch=0)
    ledger.verify()
    ledger.close()
    same_data(*group.data)


@pytest.mark.parametrize("nodes", [2, pytest.param(3, marks=FULL)])
def test_the_master_returns_with_an_empty_directory(world, nodes):
    group = sync_group(world, nodes, "appendonly yes")
    ledger = Ledger.on_group(group)
    old = wait_healthy(group)
    old.kill9()
    wipe(old)
    old.start()
    assert wait_healthy(group) is not old
    ledger.verify()


@pytest.mark.parametrize("nodes", [2, pytest.param(3, marks=FULL)])
def test_a_dead_or_stalled_replica_is_removed_and_readmitted(world, nodes):
    group = sync_group(world, nodes)
    ledger = Ledger.on_group(group)
    master, replica = group.data[:2]
    for fault, repair in ((replica.kill9, replica.start), (replica.pause, replica.resume)):
        fault()
        wait_fields(master, sync_copies=nodes - 1)
        ledger.wait_writes()
        repair()
        wait_healthy(group)
    ledger.verify()


@FULL
def test_a_removed_replica_is_not_promoted(world):
    group = sync_group(world, 2, *PERSISTENCE["always"], down_after=1000)
    ledger = Ledger.on_group(group)
    master = wait_healthy(group)
    (replica,) = others(group.data, master)
    replica.kill9()
    wait_fields(master, sync_copies=1)
    ledger.wait_writes()
    master.kill9()
    replica.start()
    wait_until(
        lambda: any("ACCEPT-LOSS" in sentinel.master_state()["sync-remedy"] for sentinel in group.sentinels),
        "a sentinel names the remedy", RECOVERY,
    )
    assert replica.role_name() == "slave"
    master.start()
    wait_fields(wait_healthy(group), sync_possible_loss_epoch=0)
    ledger.verify()


def test_writes_are_refused_below_the_minimum_until_the_remedy_is_applied(world):
    group = sync_group(world, 2, "sync-min-copies 2")
    master, replica = group.data
    replica.kill9()
    fields = wait_fields(master, sync_state="blocked", sync_reason="too-few-copies", sync_min_copies=2)
    assert "sync-min-copies" in fields["sync_remedy"]
    assert master.raw().command("SET", "refused", 1).startswith("NOREPLICAS ")
    assert master.cmd("CONFIG", "SET", "sync-min-copies", 1) == "OK"
    wait_fields(master, sync_state="degraded", sync_copies=1)
    assert master.cmd("SET", "accepted", 1) == "OK"
    assert master.cmd("KEYS", "*") == ["accepted"]


def test_sentinels_are_needed_only_to_change_the_members(world):
    group = sync_group(world)
    ledger = Ledger.on_group(group)
    master, replica, _ = group.data
    for sentinel in group.sentinels[1:]:
        sentinel.kill9()
    ledger.wait_writes()
    replica.kill9()
    wait_fields(master, sync_state="blocked", sync_reason="no-voter-majority")
    group.sentinels[1].start()
    wait_healthy(group)
    ledger.verify()


@pytest.mark.parametrize("trigger", ["COORDINATED", "plain", "SIGTERM"])
def test_switchover(world, trigger):
    group = sync_group(world)
    ledger = Ledger.on_group(group)
    old = wait_healthy(group)
    if trigger == "SIGTERM":
        assert old.stop() == 0
    else:
        assert group.sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster", *others([trigger], "plain")) == "OK"
    group.wait_new_master(old)
    wait_healthy(group)
    ledger.verify()


def test_role_changes_by_hand_are_fenced(world):
    group = sync_group(world, 2)
    master, replica = group.data
    for node, words in (
        (replica, ["REPLICAOF", "NO", "ONE"]),
        (replica, ["SLAVEOF", "NO", "ONE"]),
        (master, ["REPLICAOF", replica.ip, replica.port]),
    ):
        reply = str(node.raw().command(*words))
        assert reply.startswith("FENCED ") and "SENTINEL FAILOVER" in reply, reply
    assert wait_healthy(group) is master
    assert master.cmd("SET", "k", 1) == "OK"


def test_a_live_group_is_switched_on_and_off(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=5000)
    ledger = Ledger.on_group(group)
    first = group.data[0]
    assert replication(first)["replication_mode"] == "async"
    assert first.cmd("CONFIG", "SET", "replication-mode", "sync") == "OK"
    wait_healthy(group)
    assert not ledger.refused

    # The record outranks the configuration files, none of which has the directive.
    first.restart()
    second = wait_healthy(group)
    assert [replication(node)["replication_mode"] for node in group.data] == ["sync"] * 3
    ledger.verify()

    assert second.cmd("CONFIG", "SET", "replication-mode", "async") == "OK"
    for node in group.data:
        wait_fields(node, replication_mode="async")
    for node in others(group.data, second):
        node.pause()
    assert second.cmd("SET", "alone", 1) == "OK"
    for node in others(group.data, second):
        node.resume()
    ledger.verify()
    ledger.close()

    same_data(*group.data)
    second.kill9()
    third = group.wait_new_master(second)
    group.wait_replicas_follow(third)
    assert third.cmd("CONFIG", "SET", "replication-mode", "sync") == "OK"
    assert wait_healthy(group).cmd("GET", "alone") == "1"
