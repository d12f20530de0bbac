"""Celery's results and the Pub/Sub layer of Django Channels on port 6379. Neither awaits a SUBSCRIBE's confirmation."""

import os
import sys

import pytest

from group_shapes import Group
from harness import wait_until
from node_support import PASSWORD, Machine, master_of
from programs import LONG, Aside
from sync_support import others

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full

ROUNDS = int(os.environ.get("E2E_SUBSCRIBER_ROUNDS", 100))
# A packet between two machines passes two cables.
CABLE_SECONDS = 0.001


def start_on(machine, name, *words):
    """Starts a Python module as a local client of this machine."""
    inside = ["ip", "netns", "exec", machine.host.namespace] if machine.host else []
    program, *words = *inside, sys.executable, "-m", *words
    url = f"redis://:{PASSWORD}@{machine.ip}:{machine.port}"
    return Aside(words, machine.world, name, program=program, E2E_REDIS_URL=url)


def play(library, rounds, master, replica):
    if library == "celery":
        start_on(master, "worker", "celery", "-A", "subscriber_work", "worker", "--concurrency", 2)
    work = start_on(replica, library, "subscriber_work", library, rounds)
    for done in range(rounds):
        wait_until(
            lambda: work.text().count("round done") > done or work.process.poll() is not None, "a round ends", LONG, 0.2
        )
    assert work.process.wait(LONG) == 0, work.text()


@pytest.mark.parametrize("rounds", [pytest.param(3, id="short"), pytest.param(ROUNDS, id="long", marks=FULL)])
@pytest.mark.parametrize("shape", ["three", "shards"])
@pytest.mark.parametrize("library", ["celery", "channels"])
def test_no_message_is_missed_after_many_unsubscribes(world, library, shape, rounds):
    master, replica, _ = Group(world, shape, shards=2).start().members()
    play(library, rounds, master, replica)


@FULL
@pytest.mark.root
@pytest.mark.parametrize("library", ["celery", "channels"])
def test_no_message_is_missed_with_2_ms_between_the_machines(world, library):
    machines = [Machine(world, host=world.network.host(bad_cable=True)) for _ in range(3)]
    for machine in machines:
        machine.peers, machine.host.cable.delay = machines, (CABLE_SECONDS, CABLE_SECONDS)
        machine.start()
    master = master_of(machines)
    play(library, ROUNDS, master, others(machines, master)[0])
