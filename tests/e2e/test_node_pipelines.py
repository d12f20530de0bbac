"""Pipelines on port 6379 that depend on a blocking command or a WATCH, and writes with long replies."""

import threading

import pytest

from group_shapes import Group
from harness import Raw, RespError, encode, wait_until
from node_support import PASSWORD, SETTLE
from router_support import pipeline
from sync_support import is_silent

pytestmark = pytest.mark.redoubt_only
shapes = pytest.mark.parametrize("shape", ["three", "shards"])


def connect(machine):
    """A client that has a replay session."""
    connection = Raw(machine.ip, machine.port)
    connection.socket.settimeout(SETTLE)
    pipeline(connection, f"AUTH {PASSWORD}", "DEL nothing")
    return connection


def replication(machine, name):
    return int(machine.at(machine.data_port, "INFO", "replication").split(f"{name}:")[1].split()[0])


def guarded(key, *between):
    return [f"WATCH {key}", *between, "MULTI", f"INCR {key}", "EXEC"]


@shapes
def test_pops_and_watches_share_their_rounds(world, shape):
    master, other, _ = Group(world, shape).start().members()
    client, rounds = connect(other), replication(master, "sync_commits")
    lines = ["LPUSH jobs a", "BRPOP jobs 0", *guarded("n"), *guarded("n", "INCR n"), "WATCH n", "INCR n", "UNWATCH"]
    replies = pipeline(client, *lines * 50)
    for at in range(50):
        assert replies[at * len(lines):][:len(lines)] == [
            1, [b"jobs", b"a"], b"OK", b"OK", b"QUEUED", [3 * at + 1], b"OK", 3 * at + 2, b"OK", b"QUEUED", None,
            b"OK", 3 * at + 3, b"OK",
        ]
    # One at a time, each of the 300 writes would have a round.
    assert replication(master, "sync_commits") - rounds < 100


@shapes
def test_nothing_overtakes_a_pop_that_blocks(world, shape):
    master, other, _ = Group(world, shape).start().members()
    client, producer = connect(other), connect(master)
    lines = ["INCR n", "BLPOP jobs 0", "NOSUCH", "SET", *guarded("n"), "BLPOP jobs 0.01", "SELECT 1", "INCR n"]
    client.send(b"".join(encode(*line.split()) for line in lines))
    assert client.read() == 1
    wait_until(lambda: b"blocked_clients:1" in pipeline(producer, "INFO clients")[0], "the pop blocks")
    assert is_silent(client) and pipeline(producer, "INCR n", "RPUSH jobs a") == [2, 1]
    popped, unknown, short, *rest = (client.read() for _ in lines[1:])
    assert popped == [b"jobs", b"a"] and isinstance(unknown, RespError) and isinstance(short, RespError)
    assert rest == [b"OK", b"OK", b"QUEUED", [3], None, b"OK", 1]


def test_no_transaction_on_another_shard_overtakes_a_pop(world):
    group = Group(world, "shards", "--spread", 0, shards=2).start()
    client, producer = connect(group.machines[0]), connect(group.machines[1])
    # Whichever shard has the list, some of these keys are on the other.
    keys = [f"key{n}" for n in range(8)]
    for key in keys:
        pipeline(client, "DEL jobs")
        client.send(b"".join(encode(*line.split()) for line in ["BLPOP jobs 0", "MULTI", f"INCR {key}", "EXEC"]))
        assert is_silent(client) and pipeline(producer, f"INCR {key}") == [1]
        # In one pipeline, this could run before the INCR on the other shard.
        assert pipeline(producer, "RPUSH jobs a") == [1]
        assert [client.read() for _ in range(4)] == [[b"jobs", b"a"], b"OK", b"QUEUED", [2]]


@shapes
def test_a_pipeline_of_reads_is_answered_while_writes_are_paused(world, shape):
    master, other, _ = Group(world, shape).start().members()
    pipeline(producer := connect(master), "XADD events 1 a b")
    reader = Raw(other.ip, other.port)
    reader.socket.settimeout(SETTLE)
    pipeline(reader, f"AUTH {PASSWORD}", "GET n")
    pipeline(producer, "CLIENT PAUSE 600000 WRITE")
    assert pipeline(reader, "WATCH n", "GET n", "UNWATCH", "XREAD BLOCK 0 STREAMS events 0", "GET n") == [
        b"OK", None, b"OK", [[b"events", [[b"1-0", [b"a", b"b"]]]]], None,
    ]


@shapes
def test_such_pipelines_run_once_through_changes_of_master(world, shape):
    group = Group(world, shape).start()
    master, other, _ = group.members()
    value, done, is_over, failures = "v" * 20_000, [0], threading.Event(), []

    def work():
        client = connect(other)
        lines = ["LPUSH jobs a", "BRPOP jobs 0", *guarded("n", "INCR n"), f"SET long {value}", "GETDEL long"]
        while not is_over.is_set() and not failures:
            replies = pipeline(client, *lines * 10, "BLPOP jobs 0.002")
            for at in range(10):
                done[0] += 1
                expected = [1, [b"jobs", b"a"], b"OK", done[0], b"OK", b"QUEUED", None, b"OK", value.encode()]
                failures.extend([replies] if replies[at * len(lines):][:len(lines)] != expected else [])

    def goes_on():
        count = done[0]
        wait_until(lambda: done[0] > count + 20 or failures or not worker.is_alive(), "the client goes on", SETTLE)
        assert worker.is_alive() and not failures

    (worker := threading.Thread(target=work)).start()
    try:
        goes_on()
        master.stop()
        goes_on()
        master.start()
        group.settle()
        next(it for it in group.members() if it is not other).kill9()
        goes_on()
    finally:
        is_over.set()
        worker.join()


@shapes
def test_a_long_reply_of_a_write_is_not_logged(world, shape):
    master, other, _ = Group(world, shape).start().members()
    client, value = connect(other), b"v" * 300_000
    pipeline(client, f"SET long {value.decode()}")
    before = replication(master, "master_repl_offset")
    assert pipeline(client, "GETEX long EX 100", "MULTI", "INCR n", "GET long", "EXEC", "GETDEL long") == [
        value, b"OK", b"QUEUED", b"QUEUED", [1, value], value,
    ]
    assert replication(master, "master_repl_offset") - before < len(value)
