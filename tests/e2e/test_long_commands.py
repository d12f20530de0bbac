"""A long command holds up only the clients that need its stripes."""

import os
import select
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PATIENCE, PRODUCT, encode, wait_until

pytestmark = pytest.mark.redoubt_only

ENDLESS = "while true do end"
SPIN = "local begun = os.clock() while os.clock() < begun + 0.5 do end "


@pytest.fixture(params=[1, 3])
def node(world, request):
    return world.server(PRODUCT, f"threads {request.param}", "busy-reply-threshold 0")


def send(node, *words):
    connection = node.raw()
    connection.send(encode(*words))
    return connection


def answered(*connections):
    return len(select.select([connection.socket for connection in connections], [], [], 0)[0])


def hold(node, script, key="k"):
    """Returns the script's connection once the script has the key's stripe."""
    mark = node.log_mark()
    # A script that may still be rolled back keeps its first 64 log lines to itself.
    connection = send(node, "EVAL", "for i = 1, 65 do redis.log(3, 'holding') end " + script, 1, key)
    node.wait_log("holding", since=mark)
    return connection


def assert_other_keys_are_served(node, request=lambda key: ("SET", key, 1)):
    """Some of the keys may share a stripe with the held one."""
    others = [send(node, *request(f"own:{n}")) for n in range(32)]
    wait_until(lambda: answered(*others) >= 20, "commands on other stripes are answered")


def test_others_go_on_beside_an_endless_script(node):
    node.cmd("MSET", "k", 1, "j", 2)
    assert b"db0:keys=2," in node.raw().command("INFO")
    watcher = node.raw()
    watcher.command("WATCH", "k")
    holder = hold(node, ENDLESS)
    assert b"db0:keys=2," in node.raw().command("INFO")
    watcher.close()
    # More of each kind than a worker has threads for.
    kinds = [("CLIENT", "PAUSE", 1), ("GET", "k"), ("DBSIZE",), ("EVAL", "return", 1, "k"), ("MGET", "k", *range(200))]
    parked = [send(node, *words) for words in kinds for _ in range(20)]
    assert node.cmd("PING") == "PONG"
    assert_other_keys_are_served(node)
    assert_other_keys_are_served(node, lambda key: ("EVAL", "return redis.call('incr', KEYS[1])", 1, key))
    assert answered(holder, *parked) == 0


def test_transactions_go_on_while_a_client_is_blocked(node):
    blocked = send(node, "BRPOP", "queue", 0)
    node.wait_blocked()
    holder = hold(node, ENDLESS)
    others = [node.raw() for _ in range(32)]
    for key, other in enumerate(others):
        assert [other.command("MULTI"), other.command("INCR", key)] == [b"OK", b"QUEUED"]
        other.send(encode("EXEC"))
    wait_until(lambda: answered(*others) >= 20, "transactions on other stripes are answered")
    assert answered(holder, blocked) == 0


def test_replication_goes_on_beside_an_endless_script(world):
    master, _ = world.pair("threads 1", "busy-reply-threshold 0")
    holder = hold(master, ENDLESS)
    writers = [send(master, "SET", key, 1) for key in range(8)]
    wait_until(lambda: answered(*writers), "a write is answered")
    writer = next(writer for writer in writers if answered(writer))
    assert [writer.read(), writer.command("WAIT", 1, 0), answered(holder)] == [b"OK", 1, 0]


def test_others_go_on_during_a_large_set_operation(world):
    node = world.server(PRODUCT, "threads 1")
    node.cmd("SADD", "a", *range(20_000))
    # Hundreds of millions of lookups.
    holder = send(node, "ZUNIONSTORE", "a", 20_000, *["a"] * 20_000)
    wait_until(lambda: "cmd=zunionstore" in node.cmd("CLIENT", "LIST"), "the command has arrived")
    assert_other_keys_are_served(node)
    assert not answered(holder)


def test_others_go_on_during_save(world):
    node = world.server(PRODUCT, "threads 1")
    node.cmd("SET", "more than a pipe holds", os.urandom(2 << 20))
    path = node.dir / f"temp-{node.pid}.rdb"
    os.mkfifo(path)
    pipe = world.background(open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb"))
    saver = send(node, "SAVE")
    assert select.select([pipe], [], [], PATIENCE)[0], "SAVE has begun to fill the pipe"
    assert_other_keys_are_served(node)
    assert not answered(saver)


def test_parked_requests_run_once_and_in_order_even_after_a_half_close(node):
    monitor = node.raw()
    monitor.command("MONITOR")
    holder = hold(node, SPIN + "return redis.call('llen', KEYS[1])")
    clients = [node.raw() for _ in range(10)]
    for n, client in enumerate(clients):
        client.send(b"PING\r\nRPUSH k %d:a\r\nMULTI\r\nRPUSH k %d:b\r\nEXEC\r\n" % (n, n))
        client.socket.shutdown(socket.SHUT_WR)
    assert holder.read() == 0
    assert [client.read_all().count(b":") for client in clients] == [2] * 10
    pushed = node.cmd("LRANGE", "k", 0, -1)
    assert len(pushed) == 20 and all(pushed.index(f"{n}:a") < pushed.index(f"{n}:b") for n in range(10))
    shown = []
    while b"LRANGE" not in (line := monitor.read()):
        shown.append(line)
    assert sum(b"RPUSH" in line for line in shown) == 20


def test_a_parked_pop_blocks_and_times_out(node):
    holder = hold(node, SPIN)
    assert [node.cmd("BLPOP", "k", 0.01), holder.read()] == [None, None]


def test_parked_commands_get_busy(world):
    node = world.server(PRODUCT, "threads 1", "busy-reply-threshold 300")
    holder = hold(node, ENDLESS)
    parked = [send(node, "GET", "k") for _ in range(40)]
    assert all(client.read().startswith("BUSY") for client in parked)
    node.cmd("SCRIPT", "KILL")
    assert "killed" in holder.read()


def test_a_killed_client_is_forgotten_when_its_script_ends(node):
    holder = hold(node, SPIN + "redis.call('set', KEYS[1], 'whole')")
    node.cmd("CLIENT", "KILL", "ADDR", "{}:{}".format(*holder.socket.getsockname()))
    assert node.cmd("GET", "k") == "whole"
    wait_until(lambda: "cmd=eval" not in node.cmd("CLIENT", "LIST"), "the client is gone")


def test_no_job_and_no_count_is_lost_while_the_loop_changes_threads(node):
    push = "local begun = os.clock() while os.clock() < begun + ARGV[1] % 7 / 1000 do end "
    push += "redis.call('rpush', KEYS[1], ARGV[1])"

    def work(first):
        client = node.raw()
        for job in range(first, 240, 6):
            client.send(encode("EVAL", push, 1, f"q{job % 2}", job))
            client.send(encode("BLMOVE", f"q{1 - job % 2}", "done", "LEFT", "LEFT", 0))
            assert client.read() is None and client.read().isdigit()

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))
    assert sorted(map(int, node.cmd("LRANGE", "done", 0, -1))) == list(range(240))
    assert node.cmd("INFO", "commandstats").count(":calls=240,") == 3


def test_overlapping_long_scripts_do_not_starve_a_command_on_all_stripes(node):
    loopers = [node.raw() for _ in range(3)]
    for key, looper in enumerate(loopers):
        sha = looper.command("SCRIPT", "LOAD", SPIN.replace("0.5", f"0.0{key + 3}"))
        looper.send(encode("EVALSHA", sha, 1, key) * 500 + encode("SET", "ended", 1))
        looper.read()
    assert node.cmd("MGET", "ended", *range(1000))[0] is None


def test_a_pipeline_of_unread_replies_yields_to_others(world):
    node = world.server(PRODUCT, "threads 1")
    value = os.urandom(1 << 20)
    node.cmd("SET", "big", value)
    other = node.raw()
    other.send(encode("BLPOP", "started", 0) + encode("GET", "ended"))
    node.wait_blocked()
    hog = node.raw()
    hog.send(encode("RPUSH", "started", 1) + encode("GET", "big") * 300 + encode("SET", "ended", 1))
    assert [other.read(), other.read()] == [[b"started", b"1"], None]
    wait_until(lambda: other.command("GET", "ended"), "the pipeline runs although nothing is read")
    assert hog.read() == 1 and all(hog.read() == value for _ in range(20))


def test_a_master_whose_keys_stay_locked_is_failed_over_and_does_not_acknowledge(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, data_lines=["busy-reply-threshold 0"])
    old = group.data[0]
    old.cmd("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1)
    until_released = "while not redis.call('client', 'list'):find('name=release') do end"
    holder = hold(old, "redis.call('set', KEYS[1], 'lost') " + until_released)
    assert group.wait_new_master(old).cmd("GET", "k") is None
    wait_until(lambda: "redoubt_replaced:1" in old.cmd("INFO", "server"), "the old master has heard of it")
    world.background(send(old, "CLIENT", "SETNAME", "release"))
    assert holder.socket.recv(100) == b""
