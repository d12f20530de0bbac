"""What one thread gives Redis for nothing, and several have to see to."""

import fcntl
import os
import re
import select
import socket
import subprocess
import termios
import threading
import time
from pathlib import Path

import pytest

from harness import PATIENCE, PRODUCT, encode, same_data, wait_until
from machine import tool

# Keeps the stripes of its keys for a second of CPU time.
SPIN = "local begun = os.clock() while os.clock() < begun + 1 do end "


@pytest.fixture
def node(world):
    node = world.server(PRODUCT, "threads 4", "busy-reply-threshold 0")
    node.cmd("DEBUG", "ACTIVE-WORKERS", 4)
    return node


def clients(node, count):
    """Connections, spread over the workers."""
    made = [node.raw() for _ in range(count)]
    assert all(one.command("PING") == b"PONG" for one in made)
    return made


def only_client(node):
    """A connection whose end the server has not yet seen would change which worker gets the next one."""
    connection = node.raw()
    wait_until(lambda: b"connected_clients:1\r" in connection.command("INFO", "clients"), "the others have gone")
    return connection


def start(node, connection, script, *keys):
    """Returns once the script spins."""
    before = node.cpu_ticks()
    connection.send(encode("EVAL", script, len(keys), *keys))
    wait_until(lambda: node.cpu_ticks() > before + 5, "the script runs")


def keep_worker(node, connection):
    """Stalls the connection's event loop on a file read, until the returned pipe is closed."""
    node.config_path.unlink()
    os.mkfifo(node.config_path)
    connection.send(encode("CONFIG", "REWRITE"))
    pipe = node.world.background(open(node.config_path, "wb"))
    node.config_path.unlink()
    return pipe


def test_a_time_to_live_begins_when_the_wait_for_the_key_is_over(node):
    holder, locker = clients(node, 2)
    begun = time.time()
    start(node, holder, "redis.call('set', KEYS[1], 'first') " + SPIN, "k")
    assert locker.command("SET", "k", "mine", "EX", 1000, "GET") == b"first"
    assert locker.command("PEXPIRETIME", "k") / 1000 > begun + 1000.5


def test_time_never_goes_back_for_a_key(node):
    script = """local now = redis.call('time') now = now[1] * 1e6 + now[2]
        if now < tonumber(redis.call('hget', KEYS[1], 'last') or 0) then redis.call('hincrby', KEYS[1], 'back', 1) end
        redis.call('hset', KEYS[1], 'last', now)"""
    subprocess.run([tool("redis-benchmark"), "-p", str(node.port), "-q", "-c", "8", "-n", "20000", "EVAL", script, "1", "k"], check=True)
    assert node.cmd("HKEYS", "k") == ["last"]


def test_rights_do_not_change_within_a_script(node):
    admin, user = clients(node, 2)
    admin.command("ACL", "SETUSER", "u", "on", "nopass", "~*", "+@all")
    user.command("AUTH", "u", "x")
    start(node, user, "redis.call('incr', KEYS[1]) " + SPIN + "redis.call('incr', KEYS[2])", "x", "y")
    admin.command("ACL", "SETUSER", "u", "-@write")
    user.read()
    assert admin.command("GET", "x") == admin.command("GET", "y")


def test_a_channel_is_taken_from_a_subscriber_whose_keys_runs(node):
    admin, user = clients(node, 2)
    admin.command("DEBUG", "POPULATE", 300_000)
    admin.command("ACL", "SETUSER", "u", "on", "nopass", "~*", "&*", "+@all")
    user.command("HELLO", 3, "AUTH", "u", "x")
    user.command("SUBSCRIBE", "secret")
    user.send(encode("KEYS", "none*") * 20)
    time.sleep(0.02)
    admin.command("ACL", "SETUSER", "u", "resetchannels")
    wait_until(lambda: admin.command("PUBSUB", "CHANNELS") == [], "it listens no more")


def test_a_killed_waiter_takes_no_element(node):
    admin = node.raw()
    for turn in range(20):
        waiter = node.raw()
        number = waiter.command("CLIENT", "ID")
        waiter.send(encode("BLPOP", turn, 0))
        wait_until(lambda: b"flags=b" in admin.command("CLIENT", "LIST", "ID", number), "it waits")
        admin.send(encode("CLIENT", "KILL", "ID", number) + encode("RPUSH", turn, "job") + encode("LLEN", turn))
        assert [admin.read() for _ in range(3)] == [1, 1, 1]


def test_a_killed_client_writes_no_more(node):
    holder, victim, admin = clients(node, 3)
    number = victim.command("CLIENT", "ID")
    start(node, holder, SPIN, "k")
    victim.send(encode("GET", "k") + encode("SET", "z", "late"))
    time.sleep(0.1)
    admin.command("CLIENT", "KILL", "ID", number)
    admin.command("SET", "z", "mine")
    victim.read_all()
    assert admin.command("GET", "z") == b"mine"


@pytest.mark.parametrize("listen", ["CLIENT TRACKING ON BCAST", "SUBSCRIBE c"])
def test_nothing_is_pushed_behind_reset(node, listen):
    listener, other = clients(node, 2)
    for _ in range(30):
        listener.command("HELLO", 3)
        listener.command(*listen.split())
        listener.send(encode("BLPOP", "q", 0) + encode("RESET"))
        other.send(encode("RPUSH", "q", 1) + (encode("PUBLISH", "c", "m") + encode("SET", "z", 1)) * 50)
        while listener.read() != b"RESET":
            pass
        for _ in range(101):
            other.read()
        assert listener.command("PING") == b"PONG"


def test_a_monitor_is_not_shown_its_reset(node):
    monitor = node.raw()
    assert [monitor.command(word) for word in ("MONITOR", "RESET", "PING")] == [b"OK", b"RESET", b"PONG"]


@pytest.mark.full
def test_invalidations_follow_a_connection_to_another_worker(node):
    writer, *others = clients(node, 21)
    receivers, count = others[:10], 0
    for receiver, tracker in zip(receivers, others[10:]):
        receiver.command("HELLO", 3)
        tracker.command("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", receiver.command("CLIENT", "ID"))
    for workers in [1, 4] * 6:
        writer.command("DEBUG", "ACTIVE-WORKERS", workers)
        until = time.monotonic() + 0.22
        while time.monotonic() < until:
            writer.command("SET", count, 1)
            count += 1
            time.sleep(0.0001)
    for receiver in receivers:
        assert len({receiver.read()[1][0] for _ in range(count)}) == count


def test_a_read_that_has_waited_is_tracked(node):
    reader = node.raw(proto=3)
    reader.command("CLIENT", "TRACKING", "ON")
    reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", "s", 0))
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "it waits")
    node.cmd("XADD", "s", 1, "a", "b")
    while not isinstance(reader.read(), dict):
        pass
    node.cmd("XADD", "s", 2, "a", "b")
    assert reader.read() == [b"invalidate", [b"s"]]


@pytest.mark.redoubt_only
def test_writers_on_several_threads_leave_one_order(world):
    """Replica and file get writes whose order matters as they ran, also where they went by the lanes of the log."""
    master = world.server("redoubt", "threads 4", "appendonly yes")
    master.cmd("DEBUG", "ACTIVE-WORKERS", 4)
    replica = world.server("redis", f"replicaof {master.ip} {master.port}")
    replica.wait_link_up()
    writers = [master.raw() for _ in range(8)]
    requests = [b"".join(encode("APPEND", key % 7, name) for key in range(2000)) for name in range(8)]
    for _ in range(10):
        for writer, request in zip(writers, requests):
            writer.send(request)
        assert all(writer.read() > 0 for writer in writers for _ in range(2000))
    same_data(master, replica)
    digest = master.digest()
    master.kill9()
    assert master.start().digest() == digest


@pytest.mark.redoubt_only
def test_replicas_move_between_workers_and_miss_no_write(world):
    master = world.server("redoubt", "threads 4")
    master.cmd("DEBUG", "ACTIVE-WORKERS", 4)
    writer = only_client(master)
    replicas = [world.server("redoubt", f"replicaof {master.ip} {master.port}") for _ in range(2)]
    for replica in replicas:
        replica.wait_link_up()
    for workers in [1, 4, 2, 1]:
        writer.command("DEBUG", "ACTIVE-WORKERS", workers)
        # Workers hand their connections over within 100 ms.
        until = time.monotonic() + 0.3
        while time.monotonic() < until:
            writer.command("APPEND", "log", workers)
            assert writer.command("WAIT", 2, 0) == 2
    for replica in replicas:
        same_data(master, replica)
    assert b"sync_partial_ok:0\r" in writer.command("INFO", "stats")


SPARE_CORE = pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="with one core there are no helpers")


def wait_helper(node, name):
    """Helpers have the name of the thread that they help. So has any new thread for a moment, but not for two looks."""
    named = lambda: {path for path in Path(f"/proc/{node.pid}/task").glob("*/comm") if path.read_text() == f"{name}\n"}

    def helped():
        first = named()
        time.sleep(0.1)
        return len(first & named()) > 1

    wait_until(helped, f"more than one thread is called {name}")


@SPARE_CORE
@pytest.mark.redoubt_only
def test_other_cores_help_to_load(world):
    node = world.server(PRODUCT, "key-load-delay 100000")
    node.cmd("DEBUG", "POPULATE", 5000)
    node.cmd("SAVE")
    before = node.digest()
    node.kill9()
    node.start(wait=False)
    wait_helper(node, "load")
    wait_until(lambda: node.cmd("CONFIG", "SET", "key-load-delay", 0), "it may go on")
    node.wait_ready()
    assert node.digest() == before


@SPARE_CORE
@pytest.mark.redoubt_only
@pytest.mark.full
def test_other_cores_help_to_encode_a_snapshot(world):
    """One that is slowed down is not helped: this one waits for a replica that reads nothing."""
    node = world.server(PRODUCT, "rdbcompression no")
    node.cmd("DEBUG", "POPULATE", 64_000, "key", 1000)
    replica = node.raw()
    assert replica.command("REPLCONF", "capa", "eof") == b"OK"
    replica.send(encode("PSYNC", "?", -1))
    wait_helper(node, "snapshot")


def is_delivered(client):
    """Whether the server's socket has acknowledged all that the client has sent."""
    return not any(fcntl.ioctl(client.socket, termios.TIOCOUTQ, bytes(4)))


@pytest.mark.redoubt_only
@pytest.mark.full
def test_a_client_has_its_turn_while_a_replica_could_take_more(world):
    """The replica's socket takes megabytes at once. The client's commands are all there, and too long for one read.

    The write is no script: while a script's thread is preempted, another serves the loop and rightly feeds the replica.
    """
    node = world.server(PRODUCT, "threads 1")
    replica, client = clients(node, 2)
    replica.send(encode("PSYNC", "?", -1))
    wait_until(lambda: "state=online" in node.info("replication").get("slave0", ""), "the replica follows")
    # It is online before its stream starts.
    client.command("SET", "streaming", 1)
    received = b""
    while b"streaming" not in received:
        received += replica.socket.recv(65_536) or pytest.fail("the replica was dropped")
    write = encode("SET", "k", b"x" * 16_000_000)
    client.send(write[:-3])
    wait_until(lambda: int(node.info("stats")["total_net_input_bytes"]) > 16e6 and is_delivered(client), "all but its end is read")
    node.cmd("CONFIG", "RESETSTAT")
    node.pause()
    client.send(write[-3:] + encode("EXISTS", "x" * 65_536) + encode("INFO", "stats"))
    wait_until(lambda: is_delivered(client), "the server's socket has all commands")
    node.resume()
    *_, stats = [client.read() for _ in range(3)]
    assert 0 < int(re.search(rb"total_net_repl_output_bytes:(\d+)", stats)[1]) < 2 << 20


@pytest.mark.parametrize("listen, cause", [
    ("SUBSCRIBE c", "PUBLISH c m"), ("SUBSCRIBE c", "MULTI, PUBLISH c m, EXEC"), ("MONITOR", "EXISTS m"), ("MONITOR", "EVAL return 0 m"),
])
@pytest.mark.full
def test_pushes_do_not_pile_up_before_a_worker_that_is_kept(world, listen, cause):
    node = world.server(PRODUCT, "threads 2", "client-output-buffer-limit pubsub 0 0 0")
    # The two workers get connections by turns.
    admin = only_client(node)
    admin.command("DEBUG", "ACTIVE-WORKERS", 2)
    listener, talker, keeper = clients(node, 3)
    listener.command(*listen.split())
    threading.Timer(1, keep_worker(node, keeper).close).start()
    message, said = b"m" * 60_000, 0
    talk = lambda: [talker.command(*(message if word == "m" else word for word in line.split())) for line in cause.split(",")]
    while said < 500 and not select.select([keeper.socket], [], [], 0)[0]:
        talk()
        said += 1
    assert said < 500, "the talker had to wait"
    talk()
    while said >= 0:
        heard = listener.read()
        said -= message in heard


def test_a_sentinel_is_answered_while_a_mailbox_is_full(world):
    node = world.server(PRODUCT, "threads 2")
    admin = only_client(node)
    admin.command("DEBUG", "ACTIVE-WORKERS", 2)
    listener, talker, keeper, sentinel = clients(node, 4)
    listener.command("SUBSCRIBE", "c", "__sentinel__:hello")
    keep_worker(node, keeper)
    talker.command("PUBLISH", "c", b"m" * 5_000_000)
    for _ in range(3):
        assert [sentinel.command("PUBLISH", "__sentinel__:hello", "x"), sentinel.command("PING")] == [1, b"PONG"]


def test_the_end_of_a_talker_that_had_to_wait_is_seen(world):
    node = world.server(PRODUCT, "threads 2")
    admin = only_client(node)
    admin.command("DEBUG", "ACTIVE-WORKERS", 2)
    listener, talker, keeper = clients(node, 3)
    listener.command("SUBSCRIBE", "c")
    threading.Timer(1, keep_worker(node, keeper).close).start()
    talker.command("PUBLISH", "c", b"m" * 5_000_000)
    talker.send(encode("PUBLISH", "c", "last"))
    talker.socket.shutdown(socket.SHUT_WR)
    assert talker.read_all() == b":1\r\n"


@pytest.mark.redoubt_only
@pytest.mark.full
def test_messages_of_the_master_do_not_pile_up_before_a_worker_that_is_kept(world):
    """The stream goes on; who would get more than the limit at once is dropped, and nobody else."""
    master, replica = world.pair("threads 1", "client-output-buffer-limit pubsub 8mb 0 0")
    flooded, other, keeper = clients(replica, 3)
    flooded.command("SUBSCRIBE", "both")
    flooded.command("SUBSCRIBE", "flood")
    other.command("SUBSCRIBE", "both")
    talker, pipe = master.raw(), keep_worker(replica, keeper)
    talker.command("PUBLISH", "both", "first")
    for _ in range(200):
        talker.command("PUBLISH", "flood", b"m" * 100_000)
    talker.command("PUBLISH", "both", "last")
    replica.wait_log("closed for overcoming of output buffer limits")
    assert talker.command("SET", "k", 1) == b"OK" and talker.command("WAIT", 1, 0) == 1
    assert not select.select([keeper.socket], [], [], 0)[0], "it is kept all the time"
    pipe.close()
    assert [other.read()[2], other.read()[2], flooded.read_all()] == [b"first", b"last", b""]
