"""Sync mode under Sentinel: replacing machines, restarting everything and restoring a backup."""

import shutil
import signal

import pytest

from harness import PATIENCE, PRODUCT, same_data, wait_until
from sync_support import (
    PERSISTENCE, RECOVERY, SYNC, Ledger, kill_all, others, redoubt, replication, sentinel_lines, start_all,
    sync_group, wait_fields, wait_healthy, wipe,
)
from test_compose import Compose

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


def fail_over(group):
    old = wait_healthy(group)
    old.kill9()
    group.wait_new_master(old, RECOVERY)
    old.start()
    return wait_healthy(group)


def stop_all(processes):
    """SIGTERM for all at once, as `docker compose down` sends it."""
    for process in processes:
        process.send_signal(signal.SIGTERM)
    for process in processes:
        assert process.process.wait(PATIENCE) == 0
        process.end()


def recreate(group, sentinel):
    """Leaves a stopped sentinel as a new container finds it: no state, and the first master's address."""
    wipe(sentinel)
    sentinel.write_config(sentinel_lines(group.data[0]))


@pytest.mark.full
def test_a_full_sync_is_not_delayed(world):
    group = sync_group(world, 2, "repl-diskless-sync-delay 3600")
    assert wait_healthy(group).info("stats")["sync_full"] == "1"


def test_every_data_node_is_replaced(world):
    group = sync_group(world)
    ledger = Ledger.on_group(group)
    for old in list(group.data):
        old.kill9()
        master = wait_healthy(group)
        group.data.append(world.server(PRODUCT, SYNC, f"replicaof {master.ip} {master.port}"))
        wait_healthy(group)
    ledger.verify()


@pytest.mark.parametrize("address", ["same", "new"])
def test_every_sentinel_is_replaced_in_turn(world, address):
    group = sync_group(world)
    group.data[0].cmd("SET", "k", "kept")
    for at, old in enumerate(group.sentinels):
        old.kill9()
        if address == "same":
            recreate(group, old)
            old.start()
        else:
            group.sentinels[at] = world.sentinel(PRODUCT, *sentinel_lines(group.data[0]))
        wait_fields(wait_healthy(group), sync_voters=3)
    assert fail_over(group).cmd("GET", "k") == "kept"


def test_added_sentinels_become_voters_and_a_reset_removes_none(world):
    group = sync_group(world)
    group.sentinels += [world.sentinel(PRODUCT, *sentinel_lines(group.data[0])) for _ in range(2)]
    ledger = Ledger.on_group(group)
    wait_fields(wait_healthy(group), sync_voters=5)
    for sentinel in group.sentinels:
        assert sentinel.cmd("SENTINEL", "RESET", "mymaster") == 1
    group.wait_settled()
    assert replication(wait_healthy(group))["sync_voters"] == "5"
    kill_all(group.sentinels[:2])
    fail_over(group)
    ledger.verify()


def test_all_sentinels_lose_their_files_at_once(world):
    group = sync_group(world)
    ledger = Ledger.on_group(group)
    kill_all(group.sentinels)
    for sentinel in group.sentinels:
        recreate(group, sentinel)
    start_all(group.sentinels)
    wait_fields(fail_over(group), sync_possible_loss_epoch=0)
    ledger.verify()


@pytest.mark.parametrize("nodes, persistence, stop, sentinel_files", [
    (3, "rdb", stop_all, "kept"), (2, "always", kill_all, "kept"),
    (2, "everysec", stop_all, "lost"), (3, "always", kill_all, "lost"),
])
def test_everything_restarts_from_complete_files(world, nodes, persistence, stop, sentinel_files):
    group = sync_group(world, nodes, *PERSISTENCE[persistence])
    ledger = Ledger.on_group(group)
    master = fail_over(group)
    ledger.wait_writes()
    stop(group.data + group.sentinels)
    if sentinel_files == "lost":
        for sentinel in group.sentinels:
            recreate(group, sentinel)
    start_all(group.sentinels + others(group.data, master))
    master.start()
    wait_fields(wait_healthy(group), sync_possible_loss_epoch=0)
    ledger.verify()


def test_containers_on_one_volume_restart_at_swapped_and_at_new_addresses(world):
    compose = world.background(Compose(world, REDOUBT_REPLICATION_MODE="sync"))

    def count():
        healthy = {b"sync_state:ok", b"sync_copies:2", b"sync_possible_loss_epoch:0"}
        wait_until(lambda: healthy <= set(compose.wait_master().cmd("INFO").split()), "both are in sync", RECOVERY)
        return compose.incr()

    compose.up()
    assert count() == 1
    compose.redis.stop(signal.SIGKILL)
    compose.wait_master(but=compose.redis)
    compose.redis.start()
    assert count() == 2
    compose.down()
    compose.up([*compose.hosts[1::-1], *compose.hosts[2:]])
    assert count() == 3
    compose.down()
    compose.move()
    compose.up()
    assert count() == 4


@pytest.mark.parametrize("persistence", ["memory", "everysec"])
def test_a_crash_of_everything_without_complete_files_announces_possible_loss(world, persistence):
    group = sync_group(world, 3, *PERSISTENCE[persistence])
    group.data[0].cmd("SET", "k", "v")
    kill_all(group.data + group.sentinels)
    start_all(group.data + group.sentinels)
    master = wait_healthy(group)
    assert int(replication(master)["sync_possible_loss_epoch"]) > 0
    assert any("+possible-loss" in sentinel.event_names() for sentinel in group.sentinels)
    assert master.cmd("GET", "k") == (None if persistence == "memory" else "v")
    assert master.cmd("SET", "k", "new") == "OK"


def test_a_missing_member_blocks_the_group_until_loss_is_accepted(world):
    group = sync_group(world, 3, "appendonly yes", down_after=1000)
    missing = wait_healthy(group)
    missing.cmd("SET", "k", "old")
    kill_all(group.data)
    start_all(others(group.data, missing))
    blocked = wait_until(
        lambda: [one for one in group.sentinels if one.master_state()["sync-reason"] == "missing-member"],
        "a sentinel names the reason", RECOVERY,
    )[0]
    remedy = "SENTINEL FAILOVER mymaster ACCEPT-LOSS"
    assert remedy in blocked.master_state()["sync-remedy"]
    assert remedy in redoubt("doctor", f"{blocked.ip}:{blocked.port}").stdout
    assert blocked.cmd(*remedy.split()) == "OK"
    master = wait_healthy(group)
    assert int(replication(master)["sync_possible_loss_epoch"]) > 0
    master.cmd("SET", "k", "new")
    missing.start()
    wait_healthy(group)
    assert missing.cmd("GET", "k") == "new"


@pytest.mark.parametrize("directories", ["kept", "new"])
def test_a_backup_is_restored_with_accept_loss(world, directories):
    group = sync_group(world, 3, *PERSISTENCE["rdb"], down_after=1000)
    master = wait_healthy(group)
    master.cmd("SET", "k", "backed up")
    backup = world.dir / "backup.rdb"
    assert redoubt("cli", "-p", master.port, "--rdb", backup).returncode == 0
    master.cmd("SET", "k", "a mistake")
    kill_all(group.data)
    for node in group.data:
        (node.dir / "dump.rdb").unlink(missing_ok=True)
        if directories == "new":
            wipe(node)
    shutil.copy(backup, master.dir / "dump.rdb")
    master.start()
    wait_fields(master, sync_state="blocked")
    assert str(master.raw().command("SET", "k", "early")).startswith(("NOREPLICAS", "READONLY"))
    wait_until(lambda: group.sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster", "ACCEPT-LOSS"), "it is accepted")
    wait_fields(master, role="master", sync_member=1)
    start_all(others(group.data, master))
    assert wait_healthy(group).cmd("GET", "k") == "backed up"
    same_data(*group.data)
    assert fail_over(group).cmd("GET", "k") == "backed up"


def test_a_replica_that_is_busy_with_a_large_value_stays_a_member(world):
    # The master is as busy, and on a loaded machine its disk can be silent for seconds.
    group = sync_group(world, 2, "sync-min-copies 2", "appendonly yes", down_after=60_000)
    master = wait_healthy(group)
    client = master.raw()
    for number in range(3):
        assert client.command("SET", f"large{number}", b"v" * (100 << 20)) == b"OK"
        assert client.command("INCR", "small") == number + 1
    wait_fields(master, sync_copies=2, sync_state="ok")
    assert master.info("stats")["sync_full"] == "1"
