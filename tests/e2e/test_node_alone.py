"""`redoubt node --expect 1`, and its growth, as docs/guide/moving-in.md describes them."""

import json

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

from backup_support import Archive
from harness import free_port, wait_until
from node_support import PASSWORD, SETTLE, Jobs, Machine, group, remarks, wait_whole
from web import Api, scrape, value

pytestmark = pytest.mark.redoubt_only


class Remote(Machine):
    """The tool may run in another network namespace, so it does not use the directory."""

    def group(self, *words, code=0):
        return group("--host", self.address, *words, code=code, REDOUBT_PASSWORD=PASSWORD)


def alone(world, *args, **options):
    first = Remote(world, "--expect", 1, *args, **options).start()
    wait_whole([first])
    return first


def join(machines, **options):
    machines.append(Machine(machines[0].world, **options))
    machines[-1].peers = machines[:1]
    machines[-1].start()
    return remarks(wait_whole(machines, despite="expect-one"))


@pytest.mark.parametrize("is_routed", [False, pytest.param(True, marks=[pytest.mark.full, pytest.mark.root])])
def test_one_machine_grows_to_three_under_load(world, is_routed):
    hosts = [world.network.host() if is_routed else None for _ in range(3)]
    first = alone(world, host=hosts[0])
    machines = [first]
    assert "does not survive" in first.group("status")
    jobs = Jobs(world, lambda _: first.client(retry=Retry(NoBackoff(), 0)))
    jobs.wait_progress()
    assert "only vote" in join(machines, host=hosts[1])
    machines[1].kill9()
    jobs.wait_progress()
    machines[1].start()
    wait_whole(machines, despite="expect-one")
    assert "remove --expect 1" in join(machines, host=hosts[2])
    assert jobs.finish(first.client()) == list(range(jobs.pushed))
    first.cmd("SET", "k", "v")
    first.kill9()
    assert machines[1].cmd("GET", "k", timeout=SETTLE) == "v"
    first.args, first.peers = [], machines
    first.start()
    wait_whole(machines)


@pytest.mark.full
def test_one_machine_has_backups_console_and_metrics_and_restarts(world):
    archive, http = Archive(world), free_port()
    first = alone(world, "--backup-to", archive.location, "--http-port", http)
    first.http = http
    first.cmd("SET", "k", "v")
    archive.wait_current()
    assert value(scrape(first, login=f":{PASSWORD}"), "redoubt_group_machines") == 1
    Api(http).login(password=PASSWORD).wait("state", lambda state: str(first.data_port) in json.dumps(state))
    for stop in (first.stop, first.kill9):
        stop()
        wait_whole([first.start()])
        assert first.cmd("GET", "k") == "v"


@pytest.mark.full
def test_the_second_machine_can_be_lost_as_master_and_can_be_removed(world):
    machines = [alone(world)]
    join(machines)
    first, second = machines
    first.group("switchover")
    wait_whole(machines, despite="expect-one")
    first.cmd("SET", "k", "v")
    second.kill9()
    assert first.cmd("APPEND", "k", "w", timeout=SETTLE) == 2
    second.start()
    wait_whole(machines, despite="expect-one")
    first.group("remove", first.address, code=1)
    first.group("remove", second.address)
    wait_whole([first])


@pytest.mark.full
def test_a_wiped_founder_stops_when_its_survivors_return_and_then_rejoins(world):
    machines = [alone(world)]
    join(machines)
    join(machines)
    first = machines[0]
    first.cmd("SET", "k", "v")
    for machine in machines:
        machine.stop()
    first.wipe()
    wait_whole([first.start()])
    for machine in machines[1:]:
        machine.start()
    assert "older group" in first.fails()
    wait_until(lambda: machines[1].status()["master"], "the survivors serve", SETTLE, 0.2)
    first.wipe()
    first.start()
    wait_whole(machines, despite="expect-one")
    assert first.cmd("GET", "k") == "v"
