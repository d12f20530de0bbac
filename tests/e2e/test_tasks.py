"""A Celery worker works again soon after its master has got into trouble.

Each trouble lasts until the worker works, so nothing but the new master can have helped it. `E2E_TASK_ROUNDS=20 cargo xtask e2e
test_tasks -- -s` is the long form, and shows how long the worker rested.
"""

import os
import time

import pytest

from harness import PRODUCT, wait_until
from network import sh
from programs import LIBS, python
from tasks import Tasks

pytestmark = pytest.mark.full

ROUNDS = int(os.environ.get("E2E_TASK_ROUNDS", 1))
# Less than any time-out that would end the trouble for who has missed the switch; more than a busy machine needs.
BACK = 30


def kill(group, master):
    master.kill9()


def vanish(group, master):
    """As a container: the process is killed, and then nobody answers at its address, not even with a refusal."""
    master.kill9()
    sh("ip", "link", "set", master.host.outer, "down")


def freeze(group, master):
    master.pause()


def cut_off(group, master):
    group.world.network.partition([master.host])


def stop(group, master):
    master.stop()


def heal(group, master):
    sh("ip", "link", "set", master.host.outer, "up")
    group.world.network.heal()
    if master.alive():
        master.resume()
    else:
        master.start()


@pytest.mark.redoubt_only
@pytest.mark.parametrize("settings, troubles", [
    ("example", [kill, vanish, freeze, cut_off, stop]),
    # A worker without time-outs waits for a frozen master for as long as that stands still.
    ("plain", [kill, vanish, stop]),
])
def test_a_worker_is_back_at_work(world, settings, troubles):
    hosts = [world.network.host() for _ in range(6)]
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=3000, hosts=hosts)
    tasks = Tasks(world, group, settings)
    for trouble in troubles * ROUNDS:
        master = group.wait_converged()
        group.wait_settled()
        tasks.wait_work(time.monotonic(), BACK)
        began = time.monotonic()
        trouble(group, master)
        group.wait_new_master(master)
        named = time.monotonic()
        tasks.wait_work(named, BACK)
        rest, late = tasks.longest_rest(began), tasks.longest_rest(named)
        print(f"\n{settings} {trouble.__name__}: named after {named - began:.2f} s, rest {rest:.2f} s, after the switch {late:.2f} s", end="")
        heal(group, master)
    print()


@pytest.mark.alone  # A worker that lags behind its queue is not in BRPOP, and reconnects without noticing.
@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_what_no_server_spares_a_worker_with_plain_settings(world, kind):
    """The two waits of docs/guide/clients.md that are Celery's own. When this fails Celery has changed, and that page has to."""
    hosts = [world.network.host() for _ in range(3)]
    group = world.group([kind] * 2, [kind], quorum=1, down_after=3000, hosts=hosts)
    tasks, master = Tasks(world, group, "plain"), group.data[0]
    tasks.wait_work(time.monotonic(), BACK)

    # A failover that takes no time at all: the same master is there at once.
    began = time.monotonic()
    master.cmd("CLIENT", "KILL", "TYPE", "normal")
    wait_until(lambda: tasks.worker.text().count("mingle: all alone") > 1, "the worker has connected anew", BACK)
    tasks.wait_work(time.monotonic(), BACK)
    print(f"\n{kind}: rest after a mere reconnect {tasks.longest_rest(began):.2f} s")
    assert tasks.longest_rest(began) > 1

    # Nothing that the old master sends arrives, and the worker listens to nobody else, even if they hang up.
    cut_off(group, master)
    new = group.wait_new_master(master)
    group.sentinels[0].cmd("CLIENT", "KILL", "TYPE", "normal")
    time.sleep(3)
    assert "cmd=brpop" not in new.cmd("CLIENT", "LIST")


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_kombu_loses_what_it_has_taken_and_not_noted(world, kind):
    """Why a task may be lost when the master dies, with Redis, too: kombu takes it from the queue by one command, and writes it
    to its list of unacknowledged ones by the next. Nobody has it in between but the worker, and that drops it."""
    master = world.server(kind, name="master")
    replica = world.server(kind, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    said = python([LIBS / "kombu_gap.py", master.port, master.pid, replica.port], world)
    assert not master.alive(), said
    assert "ConnectionError" in said and "consumed" not in said, said
    assert replica.cmd("REPLICAOF", "NO", "ONE") == "OK"
    left = replica.client()
    assert left.llen("jobs") == left.hlen("unacked") == 0
