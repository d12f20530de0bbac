"""A group that has moved into `redoubt node` ends in sync mode: docs/guide/node.md."""

import pytest

from harness import PRODUCT, wait_until
from node_support import PASSWORD, SETTLE, master_of, plan, wait_whole
from test_node_from import follow, source, wait_note

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


def test_the_move_switches_to_sync_mode_once(world):
    old = world.group([PRODUCT] * 3, [PRODUCT] * 3, password=PASSWORD, data_lines=["replication-mode async"])
    old.wait_voting()
    machines = plan(world, "--open-sentinel")
    for machine, node, sentinel in zip(machines, old.data, old.sentinels, strict=True):
        machine.port, machine.sentinel_port = node.port, sentinel.port
    for index in (2, 1, 0):
        if index == 0:
            machines[1].group("switchover")
        for server in (old.sentinels[index], old.data[index]):
            server.stop()
        machines[index].start()
        wait_whole([machine for machine in machines[::-1] if machine.process])
    wait_until(lambda: all(it.status()["mode"] == "sync" for it in machines), "the mode has changed", SETTLE, 0.2)
    wait_whole(machines)

    machines[0].group("set", "replication-mode", "async")
    master_of(machines).restart()
    assert wait_whole(machines)["mode"] == "async"


def test_a_move_from_a_source_ends_in_sync_mode_after_restarts(world):
    old = source(world)
    old.cmd("SET", "key", 1)
    machines = follow(world, f"{old.ip}:{old.port}")
    for machine in machines:
        machine.stop()
    for machine in machines:
        machine.start()
    wait_note(machines[0], "Every machine has the data")
    machines[0].group("cutover", "--yes")
    assert wait_whole(machines)["mode"] == "sync"
