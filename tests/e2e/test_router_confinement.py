"""What keeps a client in its numbered database: key patterns, and on other servers the router's guard for scripts."""

from hashlib import sha1

import pytest

from harness import PRODUCT, RespError
from router_support import OverCluster, move_key_by_key, pipeline
from sync_support import others
from test_router_databases import CALL, SLOT, one_shard, route, select

pytestmark = pytest.mark.redoubt_only
REFUSAL = "only its declared keys"
INCR = "return(redis.call('incr',KEYS[1]))"
INCR_HASH = sha1(INCR.encode()).hexdigest()


def as_user(node, router, rules, *lines):
    """Whether each command succeeds."""
    node.cmd("ACL", "SETUSER", "user", "reset", "on", "nopass", *rules.split())
    return [not isinstance(reply, RespError) for reply in pipeline(router.raw(), "AUTH user x", *lines)[1:]]


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_pattern_gives_its_database_and_no_other(world, kind):
    node = one_shard(world, kind)
    router = route(world, node)
    neighbours = [select(router, number) for number in (0, 2, 10)]
    for neighbour in neighbours:
        neighbour.command("SET", "kept", 1)
    for pattern in ("~{redoubt-db1}*", "~{redoubt-db1}a*", "~{redoubt-db[13]}*", "~{redoubt-db1}* %R~{redoubt-db2}*"):
        assert all(as_user(node, router, f"{pattern} +@read +@write", "SELECT 1", "SET a 1", "FLUSHDB", "SELECT 0"))
        assert as_user(node, router, f"{pattern} +@all", "FLUSHDB") == [False]
        for number in (2, 10):
            for flush in (["FLUSHDB"], [f"EVAL {CALL} 0 FLUSHDB"], ["MULTI", "FLUSHDB", "EXEC"]):
                assert not as_user(node, router, f"{pattern} +@all", f"SELECT {number}", *flush)[-1], (pattern, flush)
    assert [neighbour.command("GET", "kept") for neighbour in neighbours] == [b"1"] * 3
    assert select(router, 1).command("DBSIZE") == 0


def test_other_rules_keep_their_meaning(world):
    node = one_shard(world)
    router = route(world, node)
    for rules in ("~{redoubt-db2}* +get", "~{redoubt-db1}* +get db=0", "~a* +get", "~* +get"):
        assert as_user(node, router, rules, "SELECT 1") == [False], rules
    for rules in ("~a* +@all", "~{redoubt-db2}* %W~* +@all", "(~{redoubt-db1}* +flushdb)"):
        assert as_user(node, router, rules, "SELECT 1", "FLUSHDB") == [True, True], rules
    assert as_user(node, router, "~{redoubt-db1}* +set", "SELECT 1", "FLUSHDB") == [True, False]


def call(connection, line):
    """Runs a command in a script. A word with @ is a declared key."""
    keys = [word[1:] for word in line.split() if word[0] == "@"]
    words = [f"KEYS[{keys.index(word[1:]) + 1}]" if word[0] == "@" else repr(word) for word in line.split()]
    return connection.command("EVAL", f"return redis.call({', '.join(words)})", len(keys), *keys)


def test_a_script_on_redis_may_use_its_declared_keys_and_no_other(world):
    router, single = route(world, one_shard(world, "redis")), world.server("redis").raw()
    connection, neighbour = select(router, 1), router.raw()
    neighbour.command("SET", "a", "kept")
    for line in [
        "SET @a 1", "mset @b 2 @c 3", "MGET @a @b @c", "COPY @a @d", "BITOP OR @d @a @b", "OBJECT ENCODING @a",
        "RPUSH @l 3 1 2", "SORT @l LIMIT 0 2 STORE @m", "LMPOP 2 @none @l LEFT", "ZADD @z 1 x",
        "ZUNIONSTORE @y 2 @z @z WEIGHTS 1 2", "XADD @s 1-1 f v", "XGROUP CREATE @s streams 0", "GEOADD @g 1 1 x",
        "XREADGROUP GROUP streams c STREAMS @s >", "XREAD STREAMS @s @t 0 0", "GEORADIUS @g 1 1 5 km STORE @h",
        "PUBLISH news x", "PING", "DEL @a @b",
    ]:
        for at in (at for at, letter in enumerate(line) if letter == "@"):
            assert REFUSAL in call(connection, line[:at] + line[at + 1:]), (line, at)
        reply = call(connection, line)
        assert reply == call(single, line) and not isinstance(reply, RespError), line
    for line in [
        "FLUSHDB", "FLUSHALL", "KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "SELECT 0", "MOVE @c 1", "COPY @c @e DB 0",
        "SORT @l GET a*", "CLUSTER GETKEYSINSLOT 0 1", "GET {redoubt-db2}a",
    ]:
        assert REFUSAL in call(connection, line), line
    for table in ("redis", "server", "_G.redis", "getfenv().redis", "loadstring('return redis')()"):
        assert isinstance(connection.command("EVAL", f"return {table}.pcall('flushdb')", 0), RespError), table
    assert pipeline(neighbour, "KEYS *", "GET a") == [[b"a"], b"kept"]


def test_the_guard_keeps_replies_flags_and_the_behavior_at_maxmemory(world):
    node, single = one_shard(world, "redis"), world.server("redis")
    sides = [select(route(world, node), 1, proto=3), single.raw(proto=3)]
    for limit in (0, 1):
        for server in (node, single):
            server.cmd("CONFIG", "SET", "maxmemory", limit)
        for source in [
            "", "return 1, 2 -- a comment", "return {KEYS, ARGV, false, 1.5, {map = {[KEYS[1]] = 1}}, nil, 2}",
            "return redis.status_reply(redis.sha1hex(''))", "return redis.pcall('lpop', KEYS[1], 'x')",
            INCR, f"redis.call('del', KEYS[1]) {INCR}", f"#!lua\n{INCR}", f"#!lua flags=allow-oom\n{INCR}",
            f"#!lua flags=no-writes\n{INCR}", "redis.setresp(3) return redis.call('get', KEYS[1])", "\n\nerror('x')",
        ]:
            ours, theirs = (str(side.command("EVAL", source, 1, "a", "b")).split(" script: ")[0] for side in sides)
            assert ours == theirs, (limit, source)


def test_a_guarded_script_is_called_by_its_own_hash(world):
    cluster = OverCluster(world, kind="redis")
    connection, run = select(cluster.router, 1), f"EVALSHA {INCR_HASH} 1 n"
    for master in cluster.masters:
        master.cmd("SCRIPT", "LOAD", INCR)
    missing, refused = pipeline(connection, f"SCRIPT EXISTS {INCR_HASH}", run)
    assert missing == [0] and refused.startswith("NOSCRIPT")
    assert connection.command("SCRIPT", "LOAD", INCR) == INCR_HASH.encode()
    assert pipeline(select(cluster.router, 2), f"SCRIPT EXISTS {INCR_HASH}", run) == [[1], 1]
    assert pipeline(connection, "MULTI", "SET n 5", run, "EXEC")[3] == [b"OK", 6]
    assert "read-only" in connection.command("EVALSHA_RO", INCR_HASH, 1, "n")
    move_key_by_key(SLOT, cluster.master, others(cluster.masters, cluster.master)[0])
    assert pipeline(connection, run, "SELECT 2", run) == [7, b"OK", 2]
    assert pipeline(connection, "SCRIPT FLUSH", run)[1].startswith("NOSCRIPT")


def test_a_script_in_database_0_that_lists_or_flushes_keys_is_refused(world):
    router = route(world, one_shard(world, "redis"))
    spread, queue = router.raw(), select(router, 1)
    queue.command("SET", "job", 1)
    clear = "for _, key in ipairs(redis.pcall ( \"KEYS\", '*')) do redis.call('del', key) end"
    for source in clear, "return redis.call('flushdb')":
        for call in ("EVAL", source, 0), ("EVALSHA", spread.command("SCRIPT", "LOAD", source), 0):
            assert "cannot list or flush" in spread.command(*call)
            assert [spread.command("MULTI"), spread.command(*call)] == [b"OK", b"QUEUED"]
            assert spread.command("EXEC").startswith("EXECABORT")
    assert spread.command("EVAL", "return redis.call('hkeys', KEYS[1]), 'keys'", 1, "h") == []
    assert queue.command("GET", "job") == b"1"
