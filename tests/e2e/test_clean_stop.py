"""A clean stop loses nothing, however persistence is configured or changed."""

import signal

import pytest

from copies_support import assert_equal, fill, own
from node_support import SETTLE, found, wait_whole
from sync_support import sync_group, wait_fields, wait_healthy

pytestmark = pytest.mark.redoubt_only


def stop_all(servers):
    for server in servers:
        server.send_signal(signal.SIGTERM)
    for server in servers:
        assert server.process.wait(SETTLE) == 0
        server.end()


def restart_all(machines, *args):
    """Returns the number of keys afterwards."""
    stop_all(machines)
    for machine in machines:
        machine.args = list(args)
        machine.start()
    wait_whole(machines)
    assert_equal(machines[0])
    return own(machines[0], "DBSIZE")


def test_appendonly_may_change_at_each_restart(world):
    machines = found(world, "--appendonly", "no")
    for turn, value in enumerate(["no", "yes", "no", "yes"], 1):
        fill(machines[0], f"{turn}:")
        assert restart_all(machines, "--appendonly", value) == 200 * turn
    assert all("+possible-loss" not in machine.log() for machine in machines)


@pytest.mark.full
@pytest.mark.parametrize("configured, changed", [("yes", "no"), ("no", "yes")])
def test_appendonly_may_change_while_running(world, configured, changed):
    machines = found(world, "--appendonly", configured)
    fill(machines[0], "before")
    for machine in machines:
        # The first base of the AOF is still being written at the stop.
        assert own(machine, "CONFIG", "SET", "rdb-key-save-delay", 10_000, "appendonly", changed) == "OK"
    fill(machines[0], "after")
    assert restart_all(machines, "--appendonly", configured) == 400
    assert all("+possible-loss" not in machine.log() for machine in machines)


@pytest.mark.full
def test_an_explicit_empty_save_keeps_nothing(world):
    args = "--appendonly", "no", "--save", ""
    machines = found(world, *args)
    fill(machines[0], "k")
    assert restart_all(machines, *args) == 0


@pytest.mark.full
def test_separate_servers_in_sync_mode_load_the_newer_kind(world):
    group = sync_group(world, 2, "appendonly no", "save 3600 1")
    for turn, args in enumerate([["--appendonly", "yes", "--save", ""], []], 1):
        assert wait_healthy(group).cmd("INCR", "n") == turn
        stop_all(group.data)
        for node in group.data:
            node.args = args
            node.start()
    master = wait_healthy(group)
    wait_fields(master, sync_possible_loss_epoch=0)
    assert master.cmd("GET", "n") == "2"
