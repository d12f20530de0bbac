"""In sync mode no client learns of a write before every member has it."""

import contextlib

import pytest

from harness import PRODUCT, RespError, encode, wait_until
from sync_support import is_silent, others, sync_group, wait_fields, wait_healthy

pytestmark = pytest.mark.redoubt_only


def patient_pair(world, *lines):
    """A master that waits for its stalled replica instead of removing it."""
    return sync_group(world, 2, "sync-ack-timeout 600000", *lines, down_after=600000).data


def send(node, *lines):
    connection = node.raw()
    connection.send(b"".join(encode(*line.split()) for line in lines))
    return connection


def wait_executed(node, command):
    wait_until(lambda: f"cmdstat_{command}" in node.info("commandstats"), f"{command} was executed")


def assert_held(connections):
    for name, connection in connections.items():
        assert is_silent(connection), f"{name}: {connection.read()!r}"


def test_writes_reads_and_errors_wait_for_the_replica(world):
    master, replica = patient_pair(world)
    replica.pause()
    writer = send(master, "SET k new")
    wait_executed(master, "set")
    expected = {
        "GET k": b"new", "DBSIZE": 1, "KEYS *": [b"k"], "SETNX k other": 0, "DEL missing": 0,
        "EVAL return(redis.call('GET','k')) 0": b"new",
        "LLEN k": "WRONGTYPE Operation against a key holding the wrong kind of value",
    }
    readers = {line: send(master, line) for line in expected}
    assert master.cmd("PING") == "PONG"
    assert_held({"SET": writer, **readers})
    replica.resume()
    assert writer.read() == b"OK"
    assert {line: reader.read() for line, reader in readers.items()} == expected


def test_pushes_and_blocking_pops_wait_for_the_replica(world):
    master, replica = patient_pair(world, "notify-keyspace-events KA")
    listeners = {}
    for first_word, lines in {
        b"message": ["SUBSCRIBE news"],
        b"pmessage": ["PSUBSCRIBE __keyspace*"],
        b"invalidate": ["HELLO 3", "CLIENT TRACKING on", "GET k"],
    }.items():
        listeners[first_word] = send(master, *lines)
        assert not any(isinstance(listeners[first_word].read(), RespError) for _ in lines)
    listeners[b"list"] = send(master, "BLPOP list 0")
    listeners[b"zset"] = send(master, "BZPOPMIN zset 0")
    master.wait_blocked(2)
    replica.pause()
    writer = send(master, "MULTI", "PUBLISH news k", "SET k new", "RPUSH list job", "ZADD zset 1 job", "EXEC")
    wait_executed(master, "zadd")
    assert_held(listeners)
    replica.resume()
    assert [listener.read()[0] for listener in listeners.values()] == list(listeners)
    assert [writer.read() for _ in range(6)][-1] == [1, b"OK", 1, 1]


def test_errors_of_blocked_commands_wait_for_the_replica(world):
    master, replica = patient_pair(world)
    master.cmd("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    blocked = {
        "NOGROUP": send(master, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"),
        "WRONGTYPE": send(master, "BLMOVE list text LEFT LEFT 0"),
    }
    master.wait_blocked(2)
    master.cmd("SET", "commits", "what XREADGROUP has written")
    replica.pause()
    # A pipeline would stop at its first held reply if its time slice ended there.
    writers = {}
    for line in ("DEL s", "APPEND text v", "RPUSH list job"):
        writers[line] = send(master, line)
        wait_executed(master, line.split()[0].lower())
    assert_held({**writers, **blocked})
    replica.resume()
    assert [str(connection.read()).split()[0] for connection in blocked.values()] == list(blocked)


def test_migrate_sends_and_deletes_only_with_the_replica(world):
    master, replica = patient_pair(world)
    target = world.server(PRODUCT)
    target.cmd("CLIENT", "PAUSE", 600000, "WRITE")
    replica.pause()
    writer = send(master, "SET k new")
    wait_executed(master, "set")
    mover = send(master, f"MIGRATE {target.ip} {target.port} k 0 600000")
    assert_held({"SET": writer, "MIGRATE": mover})
    assert target.info("clients")["blocked_clients"] == "0", "an uncommitted value was sent"
    replica.resume()
    target.wait_blocked(1)
    replica.pause()
    target.cmd("CLIENT", "UNPAUSE")
    wait_until(lambda: "db0" not in master.info("keyspace"), "the key is deleted")
    assert_held({"MIGRATE": mover})
    replica.resume()
    assert (mover.read(), replica.cmd("GET", "k"), target.cmd("GET", "k")) == (b"OK", None, "new")


def test_a_member_does_not_reload_older_data(world):
    master, replica = patient_pair(world)
    replica.cmd("SAVE")
    master.cmd("SET", "k", "new")
    for line in ("DEBUG RELOAD NOSAVE", "DEBUG LOADAOF"):
        assert str(send(replica, line).read()).startswith("FENCED")
    assert replica.cmd("GET", "k") == "new"


def test_an_expiry_waits_for_the_replica(world):
    master, replica = patient_pair(world)
    master.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    master.cmd("SET", "lock", "mine", "PX", 1)
    replica.pause()
    switch = send(master, "DEBUG SET-ACTIVE-EXPIRE 1")
    wait_until(lambda: master.info("stats")["expired_keys"] == "1", "the key has expired")
    reader = send(master, "GET lock")
    assert_held({"GET": reader})
    replica.resume()
    assert (reader.read(), switch.read()) == (None, b"OK")


def test_an_unknown_outcome_closes_the_connection(world):
    group = sync_group(world, 2, "sync-ack-timeout 600000", "sync-min-copies 2", down_after=600000)
    master, replica = group.data
    replica.pause()
    writer = send(master, "SET k new")
    wait_executed(master, "set")
    setting = send(master, "CONFIG SET sync-ack-timeout 100")
    wait_fields(master, sync_state="blocked")
    assert_held({"SET": writer})
    for sentinel in group.sentinels:
        sentinel.kill9()
    assert writer.read_all() == b""
    setting.close()


def test_a_replaced_master_wakes_and_answers_nothing_stale(world):
    group = sync_group(world, down_after=1000)
    old = wait_healthy(group)
    reader, writer = old.raw(), old.raw()
    assert (writer.command("SET", "k", "old"), reader.command("GET", "k")) == (b"OK", b"old")
    old.pause()
    new = group.wait_new_master(old)
    wait_until(lambda: new.cmd("SET", "k", "new"), "the new master serves")
    # Nobody can tell the old master that it was replaced.
    rest = others(group.data, old) + group.sentinels
    for process in rest:
        process.pause()
    reader.send(encode("MULTI") + encode("ROLE") + encode("GET", "k") + encode("EXEC"))
    writer.send(encode("SET", "late", 1))
    old.resume()
    old.wait_ready()
    for process in rest:
        process.resume()
    with contextlib.suppress(ConnectionResetError):
        reply = [reader.read() for _ in range(4)][-1]
        assert isinstance(reply, RespError) or (reply[0][0], reply[1]) != (b"master", b"old")
    master = wait_healthy(group)
    with contextlib.suppress(ConnectionResetError):
        assert (writer.read() == b"OK") == (master.cmd("GET", "late") == "1")
    assert master.cmd("GET", "k") == "new"


def test_held_replies_stay_within_the_output_limit(world):
    master, replica = patient_pair(world, "client-output-buffer-limit normal 4mb 0 0")
    master.cmd("SET", "big", "x" * 500_000)
    before = master.peak_rss()
    replica.pause()
    greedy = send(master, "APPEND big y", *["GETRANGE big 1 -1"] * 1000)
    wait_executed(master, "append")
    counts = []

    def has_stopped():
        counts.append(master.info("commandstats").get("cmdstat_getrange"))
        return counts[-3:] == counts[-1:] * 3
    wait_until(has_stopped, "the master executes no more of the pipeline", every=0.1)
    assert master.peak_rss() - before < 64 << 20, "the replies add up to 500 MB"
    assert is_silent(greedy) or greedy.read_all() == b""
    greedy.close()
    replica.resume()
    assert master.cmd("STRLEN", "big") == 500_001
