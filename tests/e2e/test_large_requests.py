"""Under a real memory limit, a short request for something huge is served or refused, and never kills the process."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PRODUCT, RespError, wait_until
from memory_cap import MemoryCap
from node_support import PASSWORD, master_of, plan, wait_whole
from test_eviction import MIB, pipelined
from test_memory_limit import capped

pytestmark = pytest.mark.redoubt_only

JOB, JOBS = b"mail " * 4000, 4000


def queue_jobs(client, count=JOBS):
    """80 MB by default, which take little because the list is compressed."""
    for n in range(10, count + 1, 10):
        assert client.command("RPUSH", "jobs", *[JOB] * 10) == n


def lacks_memory(reply):
    return isinstance(reply, RespError) and "memory" in str(reply)


def transaction(client, *commands):
    return pipelined(client, [("MULTI",), *commands, ("EXEC",)])[-1]


def pop_the_most(client, pop):
    """The largest pop that is not refused reaches its client."""
    count = left = client.command("LLEN", "jobs")
    while lacks_memory(reply := pop(count)):
        count = count * 3 // 4
    assert count > 20 and (len(reply), set(reply)) == (count, {JOB})
    assert client.command("LLEN", "jobs") == left - count


def test_a_compressed_list_counts_by_its_full_size(world):
    node, cap = capped(world, 64, "list-compress-depth 1", "rdbcompression no")
    client, waiter = node.raw(), node.raw()
    queue_jobs(client)
    for line in ["LRANGE jobs 0 -1", "LPOP jobs 9999", "SORT jobs ALPHA", "SORT jobs BY nosort STORE new", "DUMP jobs",
                 f"MIGRATE {node.ip} {node.port} jobs 1 1000"]:
        assert lacks_memory(client.command(*line.split())), line
    first, refused, last = transaction(client, ("INCR", "n"), ("LRANGE", "jobs", 0, -1), ("LRANGE", "jobs", 0, 99))
    assert first == 1 and lacks_memory(refused) and last == [JOB] * 100
    assert lacks_memory(client.command("EVAL", "return redis.call('LRANGE', 'jobs', 0, -1)", 0))
    with ThreadPoolExecutor() as pool:
        blocked = pool.submit(waiter.command, "BLMPOP", 0, 1, "copy", "LEFT", "COUNT", JOBS)
        wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "the pop blocks")
        assert client.command("COPY", "jobs", "copy") == 1
        assert lacks_memory(blocked.result())
    client.command("CONFIG", "SET", "list-compress-depth", 0)
    assert client.command("COPY", "jobs", "new") == 1, "a copy stays compressed"
    assert [client.command("LLEN", key) for key in ["jobs", "copy", "new"]] == [JOBS] * 3
    pop_the_most(client, lambda count: client.command("LPOP", "jobs", count))
    assert cap.kills() == 0


def test_a_result_may_take_as_much_as_any_reply(world):
    node, cap = capped(world, 128, "list-compress-depth 1", "rdbcompression no")
    client = node.raw()
    # 44 MB are more than a third of the free memory, and less than half.
    queue_jobs(client, 2200)
    assert client.command("SORT", "jobs", "BY", "nosort") == [JOB] * 2200
    assert len(client.command("DUMP", "jobs")) > 2200 * len(JOB)
    assert cap.kills() == 0


def test_small_steps_add_up(world):
    node, cap = capped(world, 64, "appendonly yes", "auto-aof-rewrite-percentage 0")
    client = node.raw()
    client.command("SADD", "set", os.urandom(100_000))
    for command in [lambda n: ("SMEMBERS", "set"), lambda n: ("COPY", "set", n)]:
        replies = transaction(client, *map(command, range(1000)), ("DEL", *range(1000)))
        assert not lacks_memory(replies[50]) and lacks_memory(replies[-2]) and isinstance(replies[-1], int)
    many = "local s, t = string.rep('x', 50000), {} for i = 1, 4000 do t[i] = s end "
    for script in ["return t", "return #string.rep(s, 4000)", "return #cjson.encode(t)", "return #cmsgpack.pack(t)",
                   "return #string.gsub(s, '.', {x = s})", "redis.call('EXISTS', unpack(t))",
                   "while true do s = s .. s end", "return #table.concat(t)",
                   "for i = 1, 4000 do redis.call('SET', 'k', s) end"]:
        assert lacks_memory(client.command("EVAL", many + script, 0)), script
    assert client.command("PING") == b"PONG" and cap.kills() == 0


def test_patterns_payloads_and_messages_multiply(world):
    node, cap = capped(world, 64)
    client, source = node.raw(), world.server(PRODUCT).raw()
    client.command("SET", "value:1", b"v" * MIB)
    client.command("RPUSH", "ones", *[1] * 5000)
    for options in ["GET value:*", "BY value:* ALPHA"]:
        assert lacks_memory(client.command("SORT", "ones", *options.split())), options
    assert client.command("RESTORE", "small", 0, client.command("DUMP", "value:1")) == b"OK"
    source.command("SETRANGE", "zeros", 70 * MIB, "x")
    assert lacks_memory(client.command("RESTORE", "zeros", 0, source.command("DUMP", "zeros")))
    listeners = [node.raw() for _ in range(100)]
    for listener in listeners:
        listener.command("PSUBSCRIBE", "*")
    assert lacks_memory(client.command("PUBLISH", "news", b"m" * MIB))
    assert lacks_memory(client.command("SORT", "ones", "GET", "value:*", "STORE", "new"))
    assert cap.kills() == 0


def test_concurrent_requests_share_the_free_memory(world):
    node, cap = capped(world, 64, "threads 4")
    clients = [node.raw() for _ in range(8)]
    for n, client in enumerate(clients):
        client.command("SET", n, b"v" * 100_000)
    with ThreadPoolExecutor(len(clients)) as pool:
        assert all(pool.map(lambda n: lacks_memory(clients[n].command("MGET", *[n] * 5000)), range(len(clients))))
    assert len(clients[0].command("MGET", *[0] * 150)) == 150
    assert cap.kills() == 0


@pytest.mark.full
def test_a_group_delivers_what_it_pops_through_the_router_of_its_master(world):
    machines = plan(world, "--down-after-milliseconds", 30000)
    caps = [MemoryCap(machine, 64, wait=False) for machine in machines]
    client = master_of(machines).raw(timeout=120)
    client.command("AUTH", PASSWORD)
    queue_jobs(client, 2500)
    assert lacks_memory(transaction(client, ("LRANGE", "jobs", 0, -1))[0])
    pop_the_most(client, lambda count: transaction(client, ("LPOP", "jobs", count))[0])
    pop_the_most(client, lambda count: client.command("RPOP", "jobs", count))
    # How many jobs those pops leave depends on the free memory.
    for _ in range(500 - client.command("LLEN", "jobs")):
        assert isinstance(client.command("RPUSH", "jobs", JOB), int)
    for count in [50, 100, 150, 200]:
        assert len(client.command("LPOP", "jobs", count)) == count
    wait_whole(machines)
    assert [cap.kills() for cap in caps] == [0, 0, 0]


@pytest.mark.full
def test_many_short_elements_count_with_their_overhead(world):
    node, cap = capped(world, 40, "appendonly yes", "auto-aof-rewrite-percentage 0")
    client = node.raw(timeout=300)
    for start in range(0, 100_000, 1000):
        numbers = range(start, start + 1000)
        client.command("SADD", "set", *numbers)
        client.command("RPUSH", "list", *[1] * 5000)
        client.command("EVAL", "for i = 1, 500 do redis.call('XADD', 'stream', '*', 'f', 1) end", 0)
    client.command("XGROUP", "CREATE", "stream", "group", 0)
    assert client.command("ZINTERSTORE", "zset", 1, "set") == 100_000
    for line in ["SORT list", "XREADGROUP GROUP group c STREAMS stream >", "SRANDMEMBER set -9000000"]:
        assert lacks_memory(client.command(*line.split())), line
    for line in ["ZUNIONSTORE {} 1 set", "ZRANGESTORE {} zset 1 -1", "SUNIONSTORE {} set"]:
        assert any(lacks_memory(client.command(*line.format(n).split())) for n in range(40)), line
        client.command("DEL", *range(40))
    assert cap.kills() == 0


@pytest.mark.parametrize("attempt", range(5))
def test_a_message_to_many_subscribers_costs_only_their_connections(world, attempt):
    """Two workers copy the message at once, and which of them loses the CPU varies."""
    node, cap = capped(world, 64, "appendonly yes", "appendfsync always")
    client, listeners = node.raw(), [node.raw() for _ in range(100)]
    for listener in listeners:
        listener.command("SUBSCRIBE", "news")
    # The message waits for the write before it, so no socket takes it at once.
    assert transaction(client, ("INCR", "n"), ("PUBLISH", "news", b"m" * MIB)) == [1, 100]
    assert client.command("PING") == b"PONG" and cap.kills() == 0
