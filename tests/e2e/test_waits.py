"""What shares a round with the replicas (see docs/internals/sync.md). A paused replica lets no round end."""

import concurrent.futures
import contextlib
import os
import shutil

import pytest

from group_shapes import Group
from harness import Raw, RespError, encode, wait_until
from node_support import PASSWORD, SETTLE
from router_support import Appenders, pipeline
from sync_support import is_silent, others
from test_router import MIB
from test_router_replay import Site

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
PATIENT = "--down-after-milliseconds", 60000, "--sync-ack-timeout", 60000, "--skip-slow-replicas", "no"
TRANSACTION = ["MULTI", "INCR {a}n", "EXPIRE {a}n 600", "EXEC"]


def connect(machine, *lines):
    """A client that has a replay session."""
    connection = Raw(machine.ip, machine.port, SETTLE)
    pipeline(connection, f"AUTH {PASSWORD}", *lines, "DEL {a}n")
    return connection


def send(connection, lines):
    connection.send(b"".join(encode(*line.split()) for line in lines))


def field(admin, name):
    return int(admin.command("INFO").decode().split(f"\n{name}:")[1].split()[0])


def data_port(machine):
    admin = Raw(machine.ip, machine.data_port)
    admin.command("AUTH", PASSWORD)
    return admin


def runs_in_one_round(client, admin, replica, lines, changes):
    goal = field(admin, "rdb_changes_since_last_save") + changes
    replica.pause()
    send(client, lines)
    wait_until(lambda: field(admin, "rdb_changes_since_last_save") >= goal, f"all of {lines[0][:20]}... have run")
    replica.resume()
    replies = [client.read() for _ in lines]
    assert not any(isinstance(reply, RespError) for reply in replies)
    return replies


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_pipeline_needs_one_round(world, shape):
    master, other, paused = Group(world, shape, *PATIENT).start().members()
    admin = data_port(master)
    for machine in (master, other):
        client = connect(machine, "HELLO 3", "CLIENT TRACKING ON OPTIN")
        replies = runs_in_one_round(client, admin, paused, TRANSACTION * 100, 200)
        assert replies == [reply for n in range(100) for reply in (b"OK", b"QUEUED", b"QUEUED", [n + 1, 1])]
        runs_in_one_round(client, admin, paused, ["CLIENT CACHING YES", *TRANSACTION] * 50, 100)
        runs_in_one_round(client, admin, paused, ["INCR {a}n", "PUBLISH news x"] * 50, 50)
        runs_in_one_round(client, admin, paused, ["SET {a}large " + "v" * 10000] * 100, 100)


def test_a_pipeline_through_a_separate_router_needs_one_round(world):
    site = Site(world)
    lines = ["SELECT 1", *TRANSACTION, "SELECT 2", "CLIENT SETNAME app", "INCR {a}n"] * 50
    replies = runs_in_one_round(site.connect(), site.master.raw(), others(site.group.data, site.master)[0], lines, 150)
    assert replies[-4:] == [[50, 1], b"OK", b"OK", 50]


def test_pipelined_state_and_a_refused_multi_outlive_a_lost_link(world):
    site = Site(world, lines=["user app on >pw ~* +@all -multi"])
    refused, switching = site.connect("AUTH app pw"), site.connect()
    first = ["MULTI", "INCR a", "INCR a", "GET a", "EXEC"]
    second = ["SELECT 1", *TRANSACTION, "SELECT 2", *TRANSACTION, *TRANSACTION, "GET {a}n", "SELECT 1", "GET {a}n"]
    site.crash_before_replying(
        lambda: (send(refused, first), send(switching, second)),
        lambda replica: pipeline(replica.raw(), "GET a", "SELECT 2", "GET {a}n") == [b"2", b"OK", b"2"],
    )
    denied, *counts, ended = [refused.read() for _ in first]
    assert denied.startswith("NOPERM") and counts == [1, 2, b"2"] and ended == "ERR EXEC without MULTI"
    results = [reply for reply in (switching.read() for _ in second) if reply not in (b"OK", b"QUEUED")]
    assert results == [[1, 1], [1, 1], [2, 1], b"2", b"1"]
    assert (refused.command("INCR", "a"), switching.command("INCR", "{a}n")) == (3, 2)


@FULL
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_pipelined_transactions_run_once_and_in_their_databases_through_switchovers(world, shape):
    group = Group(world, shape).start()
    clients, count = [connect(machine) for machine in group.machines], 0
    with concurrent.futures.ThreadPoolExecutor() as pool:
        changes = pool.submit(lambda: [(group.run("switchover", "--to", group.members()[1].address)) for _ in range(6)])
        while not changes.done():
            for at, client in enumerate(clients):
                send(client, [line for db in (2 * at, 2 * at + 1) for line in (f"SELECT {db}", *TRANSACTION * 10)])
            for client in clients:
                results = [reply for reply in (client.read() for _ in range(82)) if reply not in (b"OK", b"QUEUED")]
                assert results == [[count + n, 1] for n in range(1, 11)] * 2
            count += 10
        changes.result()


def test_with_shards_a_refused_multi_is_an_error_and_no_reason_to_retry(world):
    machine = Group(world, "shards").start().machines[0]
    client = connect(machine, "ACL SETUSER rw on >word ~* +@all -multi", "AUTH rw word")
    assert "'multi'" in str(pipeline(client, *TRANSACTION)[-1])
    assert client.command("GET", "{a}n") == b"1"


def test_a_replica_writes_large_values_to_its_aof_intact(world):
    _, replica, _ = Group(world, "three").start().members()
    client, values = connect(replica), {size: os.urandom(size) for size in (32_700, 100_000, 3 * MIB)}
    assert all(client.command("SET", size, value) == b"OK" for size, value in values.items())
    assert all(client.command("GET", size) == value for size, value in values.items())
    replica.stop()
    reader = world.server("redis", "appendonly yes", start=False)
    shutil.copytree(replica.data / "appendonlydir", reader.dir / "appendonlydir")
    assert reader.start().raw().command("MGET", *values) == list(values.values())


def test_a_client_that_never_reads_stays_within_its_limits(world):
    limit = "--client-output-buffer-limit", "normal 4mb 0 0"
    master, _, paused = Group(world, "three", *PATIENT, *limit).start().members()
    admin, reader, writer = data_port(master), connect(master), data_port(master)
    assert reader.command("SET", "large", os.urandom(100_000)) == b"OK"
    memory, offset = field(admin, "used_memory"), field(admin, "master_repl_offset")
    paused.pause()
    send(reader, ["INCR n", *["GET large"] * 1000])
    wait_until(lambda: field(admin, "master_repl_offset") > offset, "the write has run")
    assert is_silent(reader) and field(admin, "used_memory") < memory + 4 * MIB
    writer.socket.settimeout(1)
    with contextlib.suppress(TimeoutError):
        writer.send(encode("SET", "k", bytes(400_000)) * 200)
    assert field(admin, "master_repl_offset") < offset + 10 * MIB
    paused.resume()
    wait_until(lambda: field(admin, "client_output_buffer_limit_disconnections") == 1, "the reader is disconnected")


def test_large_values_that_change_hands_leave_used_memory_as_it_was(world):
    [machine] = Group(world, "one").start().machines
    client, admin, value = connect(machine), data_port(machine), os.urandom(200_000)
    client.command("SET", "large", value)
    before = field(admin, "used_memory")
    for words, reply in [(("GET", "large"), value), (("EXISTS", value), 0)]:
        assert all(client.command(*words) == reply for _ in range(100))
        assert abs(field(admin, "used_memory") - before) < 2 * MIB


@FULL
def test_clients_move_between_threads_unnoticed(world, monkeypatch):
    monkeypatch.setenv("E2E_SHUFFLE_THREADS", "yes")
    site = Site(world, "--threads", 3, lines=["threads 3"])
    appenders, blocked, subscriber = Appenders(site.router), site.connect(), site.router.raw()
    blocked.send(encode("BLPOP", "jobs", 0))
    subscriber.command("SUBSCRIBE", "news")
    assert site.connect().command("BLPOP", "nothing", 5) is None
    site.master.kill9()
    assert site.connect().command("BLPOP", "nothing", 3) is None
    assert pipeline(site.connect(), "RPUSH jobs a", "PUBLISH news b") == [1, 1]
    assert (blocked.read()[1], subscriber.read()[2]) == (b"a", b"b")
    appenders.verify()
    assert not appenders.disconnects
