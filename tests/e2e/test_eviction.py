"""maxmemory: memory stays within its bound under every policy, the right keys go, and what stays is as useful as in Redis."""

import random

import pytest

from harness import PRODUCT, RespError, encode, wait_until

MIB = 1 << 20
EVICTING = ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"]
# How much more than maxmemory may be in use at any moment under write load.
MARGIN = 1.03


def used_memory(connection):
    return int(connection.command("INFO", "memory").split(b"used_memory:")[1].split(b"\r\n")[0])


def pipelined(connection, commands):
    connection.send(b"".join(encode(*words) for words in commands))
    return [connection.read() for _ in commands]


@pytest.mark.parametrize("policy", EVICTING)
@pytest.mark.full
def test_memory_stays_within_the_bound(world, policy):
    limit = 40 * MIB
    node = world.server(PRODUCT, f"maxmemory {limit}", f"maxmemory-policy {policy}")
    writer, watcher = node.raw(), node.raw()
    rng, highest = random.Random(7), 0
    for batch in range(300):
        commands = []
        for at in range(200):
            key, size = f"key:{batch}:{at}", rng.choice([10, 100, 1000, 3000])
            commands.append(("SET", key, b"x" * size, "EX", rng.randint(1000, 100000)))
        replies = pipelined(writer, commands)
        assert all(reply == b"OK" for reply in replies), [r for r in replies if r != b"OK"][:3]
        highest = max(highest, used_memory(watcher))
    assert highest <= limit * MARGIN, f"{highest / limit:.3f} of maxmemory"
    evicted = lambda: int(node.info("stats")["evicted_keys"])
    assert evicted() > 1000
    wait_until(lambda: watcher.command("DBSIZE") + evicted() == 60000, "every key is there or was evicted")


def test_big_values_go_too(world):
    limit = 60 * MIB
    node = world.server(PRODUCT, f"maxmemory {limit}", "maxmemory-policy allkeys-lru")
    writer, watcher, highest = node.raw(), node.raw(), 0
    for at in range(120):
        kind = at % 3
        if kind == 0:
            writer.command("SET", f"string:{at}", b"x" * (2 * MIB))
        elif kind == 1:
            writer.command("RPUSH", f"list:{at}", *[b"element %d" % n for n in range(20000)])
        else:
            writer.command("HSET", f"hash:{at}", *[b"%d" % n for n in range(20000)])
        highest = max(highest, used_memory(watcher))
    # One command may bring 2 MiB.
    assert highest <= limit * MARGIN + 3 * MIB, f"{highest / limit:.3f} of maxmemory"
    assert int(node.info("stats")["evicted_keys"]) > 20


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_without_eviction_writes_are_refused(world, kind):
    node = world.server(kind, "maxmemory-policy noeviction")
    raw = node.raw()
    raw.command("SET", "a", "1")
    raw.command("CONFIG", "SET", "maxmemory", "1")
    oom = "OOM command not allowed when used memory > 'maxmemory'."
    for words in [("SET", "a", "2"), ("LPUSH", "l", "1"), ("SETRANGE", "a", "1", "x")]:
        reply = raw.command(*words)
        assert isinstance(reply, RespError) and reply == oom, (words, reply)
    assert raw.command("GET", "a") == b"1"
    assert raw.command("DEL", "nothing") == 0
    # A transaction can't be filled, and what would need memory in it is refused as a whole.
    assert raw.command("MULTI") == b"OK"
    assert raw.command("GET", "a") == oom
    assert raw.command("EXEC") == "EXECABORT Transaction discarded because of previous errors."
    raw.command("CONFIG", "SET", "maxmemory", "0")
    assert raw.command("SET", "a", "3") == b"OK"


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_only_keys_with_a_time_go_under_volatile_policies(world, kind):
    node = world.server(kind)
    raw = node.raw()
    pipelined(raw, [("SET", f"stays:{n}", b"x" * 500) for n in range(2000)])
    pipelined(raw, [("SET", f"goes:{n}", b"x" * 500, "EX", 5000 + n) for n in range(2000)])
    raw.command("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    raw.command("CONFIG", "SET", "maxmemory", used_memory(raw) - 600 * 1000)
    wait_until(lambda: int(node.info("stats")["evicted_keys"]) >= 300, "keys are evicted without any write")
    left = [int(key.split(b":")[1]) for key in raw.command("KEYS", "goes:*")]
    assert len(raw.command("KEYS", "stays:*")) == 2000
    # Those with the nearest end go first, but for the luck of the draw.
    gone = sorted(set(range(2000)) - set(left))
    assert sum(gone) / len(gone) < sum(left) / len(left)
    # When no key with a time is left, writes are refused.
    raw.command("CONFIG", "SET", "maxmemory", 1)
    wait_until(lambda: raw.command("KEYS", "goes:*") == [], "all keys with a time are gone")
    assert raw.command("SET", "a", "1") == "OOM command not allowed when used memory > 'maxmemory'."
    assert len(raw.command("KEYS", "stays:*")) == 2000


def test_evictions_reach_replicas_and_subscribers(world):
    master = world.server(PRODUCT, "maxmemory-policy allkeys-lru", "notify-keyspace-events Ee")
    replica = world.server("redis", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_replica_of(master)
    raw, subscriber = master.raw(), master.raw()
    subscriber.command("SUBSCRIBE", "__keyevent@0__:evicted")
    pipelined(raw, [("SET", f"key:{n}", b"x" * 500) for n in range(2000)])
    raw.command("CONFIG", "SET", "maxmemory", used_memory(raw) - 300 * 1000)
    wait_until(lambda: int(master.info("stats")["evicted_keys"]) >= 100, "keys are evicted")
    message = subscriber.read()
    assert message[:2] == [b"message", b"__keyevent@0__:evicted"]
    wait_until(lambda: replica.cmd("DBSIZE") == master.cmd("DBSIZE"), "the replica follows")
    assert replica.client().exists(message[2].decode()) == 0


def zipf_trace(keys, length, seed):
    rng = random.Random(seed)
    weights = [1 / (n + 1) ** 0.9 for n in range(keys)]
    names = list(range(keys))
    rng.shuffle(names)
    return [names[at] for at in rng.choices(range(keys), weights, k=length)]


def hit_ratio(node, policy, trace):
    """A cache of about a tenth of the keys, filled on a miss."""
    raw = node.raw()
    raw.command("CONFIG", "SET", "maxmemory-policy", policy, "lfu-log-factor", "10")
    base = used_memory(raw)
    raw.command("CONFIG", "SET", "maxmemory", base + 16 * MIB)
    hits = 0
    for start in range(0, len(trace), 50):
        names = [f"key:{n}" for n in trace[start : start + 50]]
        found = pipelined(raw, [("GET", name) for name in names])
        missing = [name for name, value in zip(names, found) if value is None]
        hits += len(names) - len(missing)
        if missing:
            pipelined(raw, [("SET", name, b"x" * 4000) for name in dict.fromkeys(missing)])
    return hits / len(trace), raw.command("DBSIZE")


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
@pytest.mark.full
def test_hits_are_as_many_as_those_of_redis(world, policy):
    trace = zipf_trace(40000, 150000, 11)
    ratios = {kind: hit_ratio(world.server(kind, name=kind), policy, trace) for kind in ["redis", PRODUCT]}
    print(policy, ratios)
    # Both draw at random: a hundredth is the noise of that.
    assert ratios[PRODUCT][0] >= ratios["redis"][0] - 0.01, ratios


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
@pytest.mark.full
def test_the_share_of_expired_keys_is_told(world, kind):
    """INFO's expired_stale_perc: grows while expired keys are found, and falls again."""
    node = world.server(kind, "enable-debug-command yes")
    stats = lambda: node.client().info("stats")
    assert stats()["expired_stale_perc"] == 0
    node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    pipe = node.client().pipeline(transaction=False)
    for n in range(20_000):
        pipe.set(f"key:{n}", "x", px=1)
    pipe.execute()
    node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    highest = wait_until(lambda: stats()["expired_stale_perc"], "it grows")
    assert 0 < highest <= 100
    wait_until(lambda: stats()["expired_keys"] == 20_000, "all are gone")
    highest = max(highest, stats()["expired_stale_perc"])
    wait_until(lambda: stats()["expired_stale_perc"] < highest, "it falls")
    node.cmd("CONFIG", "RESETSTAT")
    assert stats()["expired_stale_perc"] == 0


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.full
def test_a_replica_that_is_to_keep_its_bound_keeps_it_under_a_fast_stream(world, kind):
    master = world.server(PRODUCT, "client-output-buffer-limit replica 0 0 0")
    replica = world.server(kind, f"replicaof 127.0.0.1 {master.port}", "maxmemory 30mb", "maxmemory-policy allkeys-lru",
                           "replica-ignore-maxmemory no", "repl-backlog-size 1mb")
    replica.wait_link_up()
    connection = master.raw()
    for start in range(0, 100_000, 1000):
        pipelined(connection, [("SET", number, "x" * 1000) for number in range(start, start + 1000)])
    assert connection.command("WAIT", 1, 0) == 1
    assert int(replica.info("memory")["used_memory_peak"]) < 40 * MIB


@pytest.mark.parametrize("way", ["pipeline", "script"])
@pytest.mark.full
def test_what_was_overwritten_evicts_nothing(world, way):
    node = world.server(PRODUCT, "maxmemory 100mb", "maxmemory-policy allkeys-lru", "busy-reply-threshold 60000")
    node.cmd("DEBUG", "POPULATE", 10_000)
    node.client().zadd("source", {f"{number:0200}": number for number in range(2000)})
    connection = node.raw()
    if way == "pipeline":
        pipelined(connection, [("ZRANGESTORE", "copy", "source", 0, -1)] * 1000)
    else:
        script = "for _ = 1, 1000 do redis.call('ZRANGESTORE', 'copy', 'source', 0, -1) end"
        pipelined(connection, [("EVAL", script, 0), ("SET", "copy", 1)])
    assert node.info("stats")["evicted_keys"] == "0"
