"""A cache and a queue in one server: protected databases, buffers, defragmentation, compression, hot keys."""

import os
import time

import pytest

from harness import PRODUCT, RespError, encode, same_data, wait_until
from router_support import OverCluster
from test_eviction import MIB, pipelined
from test_replica_faults import doctor

pytestmark = pytest.mark.redoubt_only

CACHE = ["maxmemory 16mb", "maxmemory-policy allkeys-lru"]
OOM = "OOM command not allowed when used memory > 'maxmemory'."


def fill(connection, prefix, count, size, *options):
    for start in range(0, count, 500):
        keys = range(start, min(start + 500, count))
        replies = pipelined(connection, [("SET", f"{prefix}{n}", b"v" * size, *options) for n in keys])
        assert set(replies) == {b"OK"}


def number(node, section, field):
    return int(node.info(section)[field])


def connect(node, database):
    connection = node.raw()
    assert connection.command("SELECT", database) == b"OK"
    return connection


def policy_seen_by(connection):
    return connection.command("INFO", "memory").split(b"maxmemory_policy:")[1].split()[0].decode()


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lfu", "allkeys-random", "volatile-ttl"])
def test_the_cache_shrinks_as_the_queue_grows(world, policy):
    node = world.server(PRODUCT, "maxmemory 16mb", f"maxmemory-policy {policy}", "eviction-databases 2 0")
    cache, queue = connect(node, 0), connect(node, 1)
    assert (policy_seen_by(cache), policy_seen_by(queue)) == (policy, "noeviction")
    assert queue.command("CONFIG", "GET", "eviction-databases")[1] == b"0 2"
    fill(queue, "result", 200, 200, "EX", 100)
    fill(cache, "page", 3000, 8000, "EX", 9000)
    pushed = 0
    while not isinstance(reply := queue.command("LPUSH", "tasks", b"t" * 30000), RespError):
        pushed += 1
    assert (reply, cache.command("DBSIZE")) == (OOM, 0)
    assert (queue.command("LLEN", "tasks"), queue.command("DBSIZE")) == (pushed, 201)
    assert queue.command("LTRIM", "tasks", 0, 9) == b"OK"
    wait_until(lambda: cache.command("SET", "page", 1) == b"OK", "writes are accepted again")


def test_a_rewrite_that_carries_the_backlog_evicts_nothing(world):
    master = world.server(PRODUCT, "appendonly yes", "auto-aof-rewrite-percentage 0", "repl-backlog-size 16mb")
    world.server(PRODUCT, f"replicaof {master.ip} {master.port}").wait_link_up()
    connection = master.raw()
    for n in range(1200):
        assert connection.command("SET", n, os.urandom(16000)) == b"OK"
    counted = number(master, "memory", "used_memory") - number(master, "memory", "mem_not_counted_for_evict")
    master.cmd("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", counted + 4 * MIB)
    master.cmd("BGREWRITEAOF")

    def is_rewritten():
        assert connection.command("SET", "probe", 1) == b"OK"
        state = master.info("persistence")
        return int(state["aof_rewrite_in_progress"]) + int(state["aof_rewrite_scheduled"]) == 0

    wait_until(is_rewritten, "the rewrite ends", every=0)
    assert number(master, "stats", "evicted_keys") == 0
    assert number(master, "replication", "repl_backlog_histlen") >= 15 * MIB


@pytest.mark.parametrize("read", [("GET", "string"), ("LRANGE", "list", 0, -1)])
@pytest.mark.parametrize("depth", [1, 2])
def test_large_replies_do_not_empty_the_cache(world, read, depth):
    node = world.server(PRODUCT, "maxmemory 64mb", "maxmemory-policy volatile-lru", "hz 500")
    reader, other = node.raw(), node.raw()
    if read[0] == "GET":
        assert reader.command("SETRANGE", "string", 20 * MIB, "v") > 0
    else:
        for _ in range(20):
            assert reader.command("RPUSH", "list", *[b"v" * 16000] * 64) > 0
    fill(other, "page", 20_000, 1000, "EX", 3600)
    for _ in range(20):
        reader.send(encode(*read) * depth + encode("PING"))
        for _ in range(20):
            assert other.command("SET", "probe", 1) == b"OK"
        size, tail = 0, b""
        while tail != b"+PONG\r\n":
            got = reader.socket.recv(MIB)
            assert got, "the connection stays open"
            size, tail = size + len(got), (tail + got)[-7:]
        assert size > depth * 19 * MIB
    assert number(node, "stats", "evicted_keys") == 0


def test_the_doctor_warns_of_evictable_queues(world):
    node = world.server(PRODUCT, *CACHE)
    connect(node, 1).command("SADD", "_kombu.binding.celery", "celery")
    connect(node, 2).command("HSET", "bull:mail:meta", "version", 5)
    report = doctor(node)
    assert "Celery keys in database 1" in report and "BullMQ keys in database 2" in report
    node.cmd("CONFIG", "SET", "eviction-databases", "2")
    report = doctor(node)
    assert "Celery keys" not in report and "BullMQ keys in database 2" in report


def test_the_doctor_warns_of_a_replica_that_would_evict_queues(world):
    master = world.server(PRODUCT, *CACHE, "eviction-databases 0")
    connect(master, 1).command("SADD", "_kombu.binding.celery", "celery")
    replica = world.server(PRODUCT, *CACHE, f"replicaof {master.ip} {master.port}")
    replica.wait_link_up()
    assert "Celery keys" not in doctor(master).replace(f"{replica.port} has Celery keys", "")
    assert f"{replica.port} has Celery keys in database 1" in doctor(replica)


def test_bad_database_lists_are_refused(world):
    connection = world.server(PRODUCT, "eviction-databases 3").raw()
    for value in ["", "0,1", "-1", "all 1", "99999999999"]:
        assert "must be 'all' or database numbers" in connection.command("CONFIG", "SET", "eviction-databases", value)
    assert "there is no database 16" in connection.command("CONFIG", "SET", "eviction-databases", "0 16")
    assert connection.command("CONFIG", "GET", "eviction-databases")[1] == b"3"


@pytest.mark.parametrize("cached", [0, 2])
def test_the_numbered_databases_of_the_router_are_protected(world, cached):
    cluster = OverCluster(
        world, lines=["maxmemory 12mb", "maxmemory-policy allkeys-lru", f"eviction-databases {cached}"]
    )
    connections = [connect(cluster.router, database) for database in range(3)]
    cache = connections.pop(cached)
    assert [policy_seen_by(one) for one in [cache, *connections]] == ["allkeys-lru", "noeviction", "noeviction"]
    for queue in connections:
        fill(queue, "result", 500, 200)
    fill(cache, "page", 5000, 8000)
    assert cache.command("DBSIZE") < 4500
    assert [len(queue.command("KEYS", "*")) for queue in connections] == [500, 500]


def test_under_lrm_reads_do_not_save_a_key(world):
    connection = world.server(PRODUCT, "maxmemory-policy allkeys-lrm").raw()
    pipelined(connection, [("RPUSH", key, "a") for key in ["read", "changed"]])
    wait_until(lambda: connection.command("OBJECT", "IDLETIME", "changed") >= 2, "the keys are idle")
    pipelined(connection, [("LRANGE", "read", 0, -1), ("RPUSH", "changed", "b")])
    assert connection.command("OBJECT", "IDLETIME", "changed") < connection.command("OBJECT", "IDLETIME", "read")


def test_scripts_of_eval_are_evicted_unless_used_or_loaded(world):
    node = world.server(PRODUCT, *CACHE)
    connection = node.raw()
    pipelined(connection, [("EVAL", f"return '{name}'", 0) for name in ["unused", "used", "loaded"]])
    loaded = connection.command("SCRIPT", "LOAD", "return 'loaded'")
    unused, used = (
        connection.command("EVAL", "return redis.sha1hex(ARGV[1])", 0, f"return '{name}'")
        for name in ["unused", "used"]
    )
    for start in range(0, 6000, 200):
        pipelined(connection, [("EVAL", f"return #'{n:02000}'", 0) for n in range(start, start + 200)])
        assert connection.command("EVALSHA", used, 0) == b"used"
    assert connection.command("SCRIPT", "EXISTS", unused, used, loaded) == [0, 1, 1]
    cached = number(node, "memory", "number_of_cached_scripts")
    assert 1.5 * MIB < 2000 * cached < 2 * MIB
    assert number(node, "stats", "evicted_scripts") == 6004 - cached
    assert number(node, "memory", "used_memory_vm_eval") < 6 * MIB


@pytest.mark.parametrize("lines, count", [([], 10_000), (CACHE, 3000)])
def test_small_scripts_of_eval_stay(world, lines, count):
    node = world.server(PRODUCT, *lines)
    pipelined(node.raw(), [("EVAL", f"return {n}", 0) for n in range(count)])
    assert number(node, "memory", "number_of_cached_scripts") == count


@pytest.mark.full
def test_scripts_of_eval_are_bounded_without_a_memory_limit(world):
    node = world.server(PRODUCT)
    connection = node.raw()
    for start in range(0, 100_000, 5000):
        pipelined(connection, [("EVAL", f"return {n}", 0) for n in range(start, start + 5000)])
    assert connection.command("EVAL", "return -1", 0) == -1
    assert 0 < number(node, "stats", "evicted_scripts") < 50_000


def test_loaded_scripts_displace_no_key(world):
    node = world.server(PRODUCT, "maxmemory 32mb", "maxmemory-policy allkeys-lru")
    connection = node.raw()
    fill(connection, "key", 1000, 8000)
    for n in range(2000):
        last = connection.command("SCRIPT", "LOAD", f"return #'{n:020000}'")
    assert (connection.command("EVALSHA", last, 0), connection.command("DBSIZE")) == (20000, 1000)


def test_a_transaction_is_bound_by_the_query_buffer_limit(world):
    node = world.server(PRODUCT, "client-query-buffer-limit 2mb")
    connection = node.raw()
    connection.command("MULTI")
    for _ in range(20):
        assert connection.command("SET", "key", b"v" * 100_000) == b"QUEUED"
    with pytest.raises(OSError):
        connection.command("SET", "key", b"v" * 100_000)
    assert number(node, "stats", "client_query_buffer_limit_disconnections") == 1


def test_client_buffers_displace_no_key(world):
    node = world.server(PRODUCT, "maxmemory 32mb", "maxmemory-policy allkeys-lru")
    connection, slow = node.raw(), node.raw()
    fill(connection, "key", 100, 50_000)
    slow.send(b"GET key0\r\n" * 1500)
    wait_until(lambda: number(node, "memory", "mem_clients_normal") > 50 * MIB, "the replies pile up")
    assert connection.command("SET", "small", 1) == b"OK"
    connection.command("MULTI")
    replies = [connection.command("SET", "key", b"v" * MIB) for _ in range(33)]
    assert (replies[0], replies[-1]) == (b"QUEUED", OOM)
    assert node.cmd("DBSIZE") == 101


def test_the_backlog_gives_way_to_data(world):
    master = world.server(PRODUCT, "maxmemory 32mb", "repl-backlog-size 1gb")
    replica = world.server(PRODUCT, "maxmemory 32mb", "repl-backlog-size 1gb", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    connection = master.raw()
    for _ in range(10):
        fill(connection, "key", 500, 8000)
        assert connection.command("WAIT", 1, 0) == 1
    assert number(master, "replication", "repl_backlog_histlen") > 15 * MIB
    fill(connection, "key", 2700, 8000)
    master.wait_log("repl-backlog-size does not fit")
    wait_until(lambda: number(replica, "memory", "used_memory") < 33 * MIB, "the replica's backlog shrinks too")
    connection.command("FLUSHALL", "SYNC")
    wait_until(lambda: number(master, "replication", "repl_backlog_size") > 20 * MIB, "the backlog may grow again")


def test_a_syncing_replica_spills_the_stream(world):
    master = world.server(PRODUCT, "rdb-key-save-delay 100000")
    connection = master.raw()
    fill(connection, "key", 3000, 10)
    replica = world.server(PRODUCT, "maxmemory 20mb", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_log("receiving")
    for _ in range(15):
        fill(connection, "key", 500, 8000)
    replica.wait_log("spilling to disk")
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    same_data(master, replica)
    assert number(replica, "memory", "used_memory_peak") < 25 * MIB


def test_defragmentation_returns_memory_beside_a_snapshot_and_writes(world):
    node = world.server(
        PRODUCT, "active-defrag-ignore-bytes 2mb", "active-defrag-cycle-min 50", "active-defrag-cycle-max 75"
    )
    connection, count, text = node.raw(), 15000, "v" * 500
    for start in range(0, count, 500):
        pipelined(
            connection,
            [
                words
                for n in range(start, start + 500)
                for words in [
                    ("SET", f"string{n}", text),
                    ("RPUSH", f"list{n}", text),
                    ("HSET", "hash", n, text),
                    ("SADD", "set", f"{n}{text}"),
                    ("ZADD", "zset", n % 7, f"{n}{text}"),
                ]
            ],
        )
    for start in range(0, count, 500):
        pipelined(
            connection,
            [
                words
                for n in range(start, start + 500)
                if n % 8
                for words in [
                    ("DEL", f"string{n}", f"list{n}"),
                    ("HDEL", "hash", n),
                    ("SREM", "set", f"{n}{text}"),
                    ("ZREM", "zset", f"{n}{text}"),
                ]
            ],
        )
    digest, waste = node.digest(), number(node, "memory", "allocator_frag_bytes")
    assert waste > 25 * MIB and number(node, "stats", "active_defrag_hits") == 0
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 100000)
    node.cmd("BGSAVE")
    node.cmd("CONFIG", "SET", "activedefrag", "yes")

    def is_compact():
        pipelined(connection, [("ZINCRBY", "zset", 1, f"0{text}"), ("HSET", "hash", 8, "changed")])
        return number(node, "memory", "allocator_frag_bytes") < waste / 5

    wait_until(is_compact, "the waste is gone", 60)
    assert number(node, "stats", "active_defrag_hits") > number(node, "stats", "active_defrag_key_hits") > 1000
    assert node.info("persistence")["rdb_bgsave_in_progress"] == "1"
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "0", "the snapshot ends")
    wait_until(lambda: number(node, "memory", "active_defrag_running") == 0, "defragmentation ends")
    node.restart()
    assert node.digest() == digest


def test_compressed_lists_stay_readable_by_redis(world):
    node, redis = world.server(PRODUCT, "list-compress-depth 1"), world.server("redis")
    jobs = [
        b'{"id": "%s", %s}' % (os.urandom(16).hex().encode(), b", ".join(b'"option_%d": null' % n for n in range(45)))
        for _ in range(3000)
    ]
    connection, peer = node.raw(), redis.raw()
    connection.command("LPUSH", "jobs", *jobs)
    assert connection.command("MEMORY", "USAGE", "jobs", "SAMPLES", 0) < sum(map(len, jobs)) / 6
    assert peer.command("RESTORE", "jobs", 0, connection.command("DUMP", "jobs")) == b"OK"
    for words in [
        ("LINDEX", "jobs", 1500),
        ("LPOS", "jobs", jobs[700]),
        ("LSET", "jobs", 900, "new"),
        ("LINSERT", "jobs", "AFTER", jobs[1200], "x"),
        ("LREM", "jobs", 0, jobs[2000]),
        ("RPOP", "jobs", 100),
        ("LTRIM", "jobs", 50, -50),
        ("SORT", "jobs", "ALPHA", "LIMIT", 0, 9),
        ("COPY", "jobs", "copy"),
        ("LRANGE", "copy", 0, -1),
    ]:
        assert connection.command(*words) == peer.command(*words), words[0]
    digest = same_data(node, redis)
    redis.cmd("REPLICAOF", "127.0.0.1", node.port)
    redis.wait_link_up()
    node.cmd("DEBUG", "RELOAD")
    assert same_data(node, redis) == digest
    assert connection.command("MEMORY", "USAGE", "jobs", "SAMPLES", 0) < sum(map(len, jobs)) / 6


@pytest.mark.parametrize("policy, reading", [("allkeys-lru", "IDLETIME"), ("allkeys-lfu", "FREQ")])
def test_replicas_learn_which_keys_are_hot(world, policy, reading):
    lines = ["maxmemory 64mb", f"maxmemory-policy {policy}", "appendonly yes"]
    master = world.server(PRODUCT, *lines)
    replica, redis = (world.server(kind, *lines, f"replicaof 127.0.0.1 {master.port}") for kind in [PRODUCT, "redis"])
    replica.wait_link_up(), redis.wait_link_up()
    connection, observer = connect(master, 3), connect(replica, 3)
    fill(connection, "hot", 100, 10), fill(connection, "cold", 100, 10)
    assert connection.command("WAIT", 2, 0) == 2

    def heat(prefix):
        values = pipelined(observer, [("OBJECT", reading, f"{prefix}{n}") for n in range(100)])
        return values if reading == "FREQ" else [-idle for idle in values]

    def is_known():
        pipelined(connection, [("GET", f"hot{n}") for n in range(100)] * 3)
        time.sleep(0.1)
        return min(heat("hot")) > max(heat("cold")) + 1

    wait_until(is_known, "the replica tells hot keys from cold ones")
    connection.command("SET", "last", 1)
    assert connection.command("WAIT", 2, 0) == 2
    assert number(master, "stats", "sync_full") == 2 and number(redis, "stats", "unexpected_error_replies") == 0
    assert not any(b"redoubt-reads" in path.read_bytes() for path in world.dir.glob("redoubt-*/appendonlydir/*.aof"))
