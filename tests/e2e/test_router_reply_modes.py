"""CLIENT REPLY, MULTI, subscriptions and RESET, in any order, give the bytes that one server sends."""

import random

import pytest

from harness import NEWER, PRODUCT, encode
from router_support import OverCluster, OverGroup
from test_router import lone

pytestmark = pytest.mark.redoubt_only
MODES = ["CLIENT REPLY OFF", "CLIENT REPLY ON", "CLIENT REPLY SKIP", "CLIENT REPLY x"]
CHANGES = ["SUBSCRIBE a", "SUBSCRIBE a b", "PSUBSCRIBE p*", "UNSUBSCRIBE", "UNSUBSCRIBE a", "UNSUBSCRIBE a b"]
OTHERS = ["RESET", "PING", "INCR n", "GET", "EXEC", "DISCARD"]


def transcript(server, lines, protocol=2):
    """All that the server sends for these lines, and then the counter."""
    connection = server.raw(proto=protocol)
    lines = ["SET n 0", *lines, "RESET", "RESET", "GET n", "QUIT"]
    connection.send(b"".join(encode(*line.split()) for line in lines))
    return connection.read_all()


def conversations(queued):
    """Transactions take their commands from `queued`."""
    for seed in range(150):
        rng, lines = random.Random(seed), []
        for _ in range(rng.randrange(1, 7)):
            if rng.random() < 0.4:
                lines += ["MULTI", *rng.choices(queued, k=rng.randrange(4)), rng.choice(["EXEC", "EXEC", "RESET"])]
            else:
                lines.append(rng.choice(rng.choice([MODES, MODES, CHANGES, OTHERS])))
        # Each server has its own order for the channels that an UNSUBSCRIBE without names ends.
        if not {"UNSUBSCRIBE", "SUBSCRIBE a b"} <= set(lines):
            yield lines, 2 + seed % 2


@pytest.mark.parametrize("replay", ["yes", pytest.param("no", marks=pytest.mark.full)])
def test_over_a_group(world, replay):
    group = OverGroup(world, "--replay", replay)
    for talk in conversations(MODES + CHANGES + OTHERS):
        assert transcript(group.router, *talk) == transcript(group.master, *talk), talk


def test_over_a_cluster(world):
    router, single = OverCluster(world).router, world.server(PRODUCT)
    # Inside MULTI, it refuses commands that change the connection's state.
    for talk in conversations(["PING", "INCR n", "GET"]):
        assert transcript(router, *talk) == transcript(single, *talk), talk


@pytest.mark.skipif(not NEWER, reason="it comes from conda-forge: install micromamba")
def test_a_data_node_answers_as_redis(world):
    ours, theirs = world.server(PRODUCT), world.server("redis-8.8")
    # After a queued CLIENT REPLY, Redis sends only a part of EXEC's array.
    for talk in conversations(CHANGES + OTHERS):
        assert transcript(ours, *talk) == transcript(theirs, *talk), talk


@pytest.mark.parametrize("mode", ["OFF", "SKIP"])
def test_a_silenced_monitor_gets_no_ok(world, mode):
    master, router = lone(world)
    lines = [f"CLIENT REPLY {mode}", "MONITOR"]
    assert transcript(router, lines) == transcript(master, lines)


def test_a_watch_that_the_router_cannot_keep_closes_the_connection(world):
    master, router = lone(world)
    lines = ["WATCH n", "CLIENT REPLY OFF", "MULTI", "INCR n", "SUBSCRIBE a", "EXEC"]
    assert transcript(router, lines) == b"+OK\r\n+OK\r\n" and master.cmd("GET", "n") == "0"
