"""`redoubt backup restore` with a server's files, large values, merged queues and the router's databases."""

import shutil

import pytest

from backup_support import Archive, Load, address, ask_all, contents
from harness import PRODUCT, encode, fill_with_everything, library, same_data
from sync_support import redoubt
from test_backup_follow import needs_newer
from test_backup_restore import archived
from test_router_databases import one_shard, route, select

pytestmark = pytest.mark.redoubt_only
ELEMENTS = [f"{number:04}" + "x" * 2000 for number in range(700)]


def saved(world, server):
    server.cmd("SAVE")
    return Archive(world, shutil.copy(server.dir / "dump.rdb", world.dir / f"{server.name}.rdb"))


@pytest.mark.parametrize("kind", [PRODUCT, "redis", pytest.param("valkey-9.1", marks=[needs_newer, pytest.mark.full])])
def test_an_rdb_or_an_aof_is_a_source(world, kind):
    source, target = world.server(kind, "appendonly yes", "appendfsync always"), world.server(PRODUCT)
    fill_with_everything(source.client(), size=50)
    _, data = Load(lambda: [source], (0, 3)).record(100)
    rdb, aof = saved(world, source), Archive(world, source.dir / "appendonlydir")
    source.cmd("FLUSHALL")
    source.cmd("SET", "later", 1)
    source.kill9()
    with open(aof.location / "appendonly.aof.manifest", "a") as manifest:
        manifest.write("# a comment\n")
    later = {(0, b"later"): (b"1", -1)}
    for files, options, expected in (rdb, [], data), (aof, [], later), (aof, ["--before-flush"], data):
        files.restore(target, "--replace", *options)
        assert contents([target], (0, 3)) == expected
    assert "aof-timestamp-enabled" in rdb.restore(target, "--until", "1s ago", status=1)
    assert "name one of" in Archive(world, source.dir).restore(target, status=1)


def test_an_aof_with_timestamps_a_torn_tail_or_damage(world):
    aof, target = Archive(world, world.dir / "single.aof"), world.server(PRODUCT)
    whole = b"#TS:1700000000\r\n" + encode("SET", "a", 1) + b"#TS:1700000009\r\n" + encode("SET", "b", 1)
    aof.location.write_bytes(whole + b"noise\r\n" + encode("SET", "c", 1))
    assert "nothing was written" in aof.restore(target, status=1)
    aof.location.write_bytes(whole + encode("MULTI") + encode("SET", "c", 1))
    aof.environment["TZ"] = "UTC0"
    aof.restore(target, "--until", "14 Nov 2023 22:13:25.000")
    assert target.cmd("KEYS", "*") == ["a"]
    assert "incomplete write" in aof.restore(target)
    assert sorted(target.cmd("KEYS", "*")) == ["a", "b"]


@pytest.mark.parametrize("kind", [PRODUCT, "redis", "cluster"])
def test_large_values_arrive_in_pieces(world, kind):
    source = world.server(PRODUCT, "rdbcompression no")
    pairs = [word for pair in enumerate(ELEMENTS) for word in pair]
    ask_all(source.raw(), [
        ("RPUSH", "list", *ELEMENTS), ("EXPIRE", "list", 9999), ("SADD", "set", *ELEMENTS), ("HSET", "hash", *pairs),
        ("ZADD", "zset", *pairs), *(("XADD", "stream", at + 1, "f", value) for at, value in enumerate(ELEMENTS)),
        ("XGROUP", "CREATE", "stream", "group", 0), ("SETRANGE", "string", 9_000_000, "end"),
        ("XREADGROUP", "GROUP", "group", "worker", "COUNT", 5, "STREAMS", "stream", ">"), ("XDEL", "stream", 2),
    ])
    target = one_shard(world) if kind == "cluster" else world.server(kind)
    target.cmd("SET", "hash", "newer")
    assert "one piece" not in saved(world, source).restore(target, "--replace")
    assert contents([target]) == contents([source])
    assert target.cmd("XINFO", "GROUPS", "stream") == source.cmd("XINFO", "GROUPS", "stream")
    assert target.info("commandstats")["cmdstat_rename"].startswith("calls=6,")


def test_a_user_without_the_rights_for_pieces_gets_one_restore(world):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    source.cmd("RPUSH", "list", *ELEMENTS)
    files = saved(world, source)
    for rules in ("-rpush", "-renamenx", "-multi", "-exec", "resetkeys ~list"):
        target.cmd("ACL", "SETUSER", "default", "allkeys", "+@all", *rules.split())
        assert "one piece" in files.restore(target)
        assert contents([target]) == contents([source])
        target.cmd("FLUSHALL")


def test_a_list_is_estimated_as_the_target_stores_it(world):
    source, (target, replica) = world.server(PRODUCT), world.pair()
    ask_all(source.raw(), [("RPUSH", "list", *ELEMENTS)] * 10)
    files, limit = saved(world, source), int(target.info("memory")["used_memory"]) + 10_000_000
    target.cmd("CONFIG", "SET", "maxmemory", limit, "client-output-buffer-limit", "replica 8mb 0 0")
    assert "has no room" in files.restore(target, status=1)
    assert "Continue?" in files.run("restore", "--to", address(target), "--skip-memory-check", answer="n\n", status=1)
    target.cmd("CONFIG", "SET", "list-compress-depth", 1)
    files.restore(target)
    same_data(target, replica)
    assert replica.cmd("LLEN", "list") == 7000 and target.info("stats")["sync_full"] == "1"


def test_merge_puts_each_job_back_once_at_the_consumers_end(world):
    source, archive = archived(
        world, "LPUSH left 1 2", ("RPUSH", "right", *ELEMENTS), "RPUSH equal a a", "RPUSH gone 1", "RPUSH retyped 1",
        "RPUSH partly 1 2", "FLUSHALL", "LPUSH left 3", "RPUSH right new", "RPUSH equal a", "SET retyped x",
        "RPUSH partly 2 3",
    )
    assert 'db 0 "retyped"' in archive.restore(source, "--before-flush", "--merge")
    queues = {"left": "321", "right": [*ELEMENTS, "new"], "equal": "aaa", "gone": "1", "partly": "123"}
    for key, jobs in queues.items():
        assert source.cmd("LRANGE", key, 0, -1) == list(jobs)
        source.cmd("LPOP", key, 2)
    before = contents([source])
    assert "Merged 0 list" in archive.restore(source, "--before-flush", "--merge")
    assert contents([source]) == before


def test_a_database_without_a_flush_takes_the_last_one(world):
    source, archive = archived(world, "SELECT 1", "SET job 1", "SELECT 0", "SET a 1", "FLUSHDB", "SELECT 1", "DEL job")
    archive.restore(source, "--before-flush", "--db", 1)
    assert set(contents([source], (0, 1))) == {(1, b"job")}


def test_db_chooses_its_own_flush_and_an_empty_selection_says_so(world):
    source, archive = archived(world, "SELECT 1", "SET job 1", "FLUSHDB", "SELECT 0", "SET page 1", "FLUSHDB")
    archive.restore(source, "--before-flush", "--db", 1)
    assert set(contents([source], (0, 1))) == {(1, b"job")}
    output = archive.restore(source, "--before-flush", "--match", "absent")
    assert "selection is empty" in output and "1 key in database 0" in output


@pytest.mark.parametrize("pins", [False, True])
def test_databases_move_into_a_cluster_and_back(world, pins):
    group, node = world.server(PRODUCT), one_shard(world)
    ask_all(group.raw(), [("SET", "page", "good"), ("SELECT", 1), ("RPUSH", "jobs", 1), ("SET", "other", 1)])
    router = route(world, node, *["--pin-database-0"] * pins)
    cache, queue, spare = (select(router, db) for db in range(3))
    assert cache.command("DBSIZE") == 0
    saved(world, group).restore(node)
    assert (cache.command("GET", "page"), queue.command("LLEN", "jobs")) == (b"good", 1)
    archive = Archive(world)
    archive.follow(node).stop()

    ask_all(cache, [("MSET", "page", "bad"), ("SET", "extra", 1)])
    ask_all(queue, [("RPUSH", "jobs", 2), ("SET", "result", 1)])
    newest = "--before", "1ms ago"
    archive.restore(node, *newest, "--db", 0, "--replace")
    assert ask_all(cache, [("GET", "page"), ("DBSIZE",)]) == [b"good", 1]
    assert ask_all(queue, [("LLEN", "jobs"), ("DBSIZE",)]) == [2, 3]
    archive.restore(node, *newest, "--db", 1, "--into-db", 2, "--match", "jo*")
    assert spare.command("KEYS", "*") == [b"jobs"]
    assert 'db 1 "jobs"' in archive.restore(node, *newest, "--match", "{redoubt-db1}j*")

    back, from_file = world.server(PRODUCT), world.server("redis", start=False)
    archive.restore(back)
    archive.run("restore", "--output", from_file.dir / "dump.rdb", "--real-databases")
    assert contents([back], (0, 1)) == contents([from_file.start()], (0, 1)) == contents([group], (0, 1))
    archive.run("restore", "--output", world.dir / "stored.rdb")
    assert b"{redoubt-db1}jobs" in (world.dir / "stored.rdb").read_bytes()


def test_an_import_warns_of_dropped_functions(world):
    source = world.server(PRODUCT)
    words = ["cli", "--cluster", "import", address(one_shard(world)), "--cluster-from", address(source)]
    assert "Warning" not in redoubt(*words).stderr
    source.cmd("FUNCTION", "LOAD", library("kept", "f"))
    assert "functions are not imported" in redoubt(*words).stderr
