"""A machine that keeps stalling (see docs/guide/health.md)."""

import os
import subprocess
import time

import pytest

from group_shapes import Group
from harness import redoubt_binary
from lasting_support import limping
from node_support import PASSWORD
from test_advice import follow, wait_finding, wait_gone

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_limping_master_is_named_and_then_left_behind_until_it_is_needed(world, shape):
    group = Group(world, shape, "--sync-min-copies", 2).start()
    slow, *rest = group.members()
    group.machines = [*rest, slow]
    with limping(slow):
        follow(group, "limping", "switchover", words="As the master")
        assert f":{slow.port}" in wait_finding(group, "limping", "Writes do not wait")["text"]
        rest[1].kill9()
        group.until("the limping machine counts again", lambda now: now["state"] == "degraded" and now["copies"] == 2)
        assert rest[0].cmd("INCR", "n") == 1
        rest[1].start()
    wait_gone(group, "limping")
    group.settle()


@pytest.mark.parametrize(("skips", "setting"), [("no", ("sync-ack-timeout", 5000)), ("yes", ("sync-min-copies", 3))])
def test_a_setting_keeps_a_limping_replica_in_the_set(world, skips, setting):
    group = Group(world, "three", "--skip-slow-replicas", skips).start()
    master, slow, _ = group.machines = group.members()
    assert master.cmd("CONFIG", "SET", *setting) == "OK"
    with limping(slow):
        wait_finding(group, "limping", "It delays every write")
        for count in range(1, 11):
            assert (master.cmd("INCR", "n"), master.status()["copies"]) == (count, 3)


def test_a_heavy_load_makes_no_machine_limp(world):
    group = Group(world, "three").start()
    machine, end = group.machines[0], time.monotonic() + int(os.environ.get("E2E_LOAD_SECONDS", 30))
    words = f"-h {machine.ip} -p {machine.port} -a {PASSWORD} -q -t set,hset,incr -r 100000 -d 500 -P 16 -n 100000"
    while time.monotonic() < end:
        subprocess.run([redoubt_binary(), "benchmark", *words.split()], check=True, capture_output=True)
    assert all("keeps stalling" not in machine.log() for machine in group.machines)
