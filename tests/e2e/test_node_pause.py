"""CLIENT PAUSE on `redoubt node` holds clients, and causes no failover."""

import pytest

from harness import encode
from node_support import PASSWORD, found, master_of

pytestmark = pytest.mark.redoubt_only


def login(machine):
    connection = machine.raw()
    assert connection.command("AUTH", PASSWORD) == b"OK"
    return connection


@pytest.mark.parametrize("mode", ["ALL", pytest.param("WRITE", marks=pytest.mark.full)])
def test_a_pause_outlasts_the_failure_timeout(world, mode):
    machines = found(world, "--down-after-milliseconds", 3000)
    master = master_of(machines)
    clients = [login(machine) for machine in machines]
    assert [client.command("INCR", "n") for client in clients] == [1, 2, 3]
    began = int(clients[0].command("TIME")[0])
    assert clients[0].command("CLIENT", "PAUSE", 7000, mode) == b"OK"
    clients += [login(machine) for machine in machines]
    for client in clients:
        client.send(encode("EVAL", "return {redis.call('INCR', 'n'), redis.call('TIME')[1]}", 0))
    assert master_of(machines) is master
    replies = [client.read() for client in clients]
    assert sorted(reply[0] for reply in replies) == list(range(4, 10)), replies
    assert min(int(reply[1]) for reply in replies) >= began + 7, "a write ran during the pause"
    assert master_of(machines) is master
