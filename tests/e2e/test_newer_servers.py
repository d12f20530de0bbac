"""Files, links and tables of servers that are newer than Debian's: Redis 7.2, 7.4 and 8.8, Valkey 9."""

import shutil

import pytest

from files import folder, rewrite
from harness import NEWER, PRODUCT, Writer, wait_until
from test_aof import fill
from test_command_docs import fields, trees
from test_mixed import change_everything

pytestmark = [pytest.mark.redoubt_only, pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")]

KINDS = ["redis-7.2", "redis-7.4", "redis-8.8", "valkey-9.1"]
BOTH_WAYS = pytest.mark.parametrize("kinds", [pair for kind in KINDS for pair in ((kind, PRODUCT), (PRODUCT, kind))], ids="-".join)
FAR = 4_000_000_000_000


def time_fields(node, name):
    for count in (5, 700):
        key = f"{name}:{count}"
        node.client().hset(key, mapping={f"f{at}": at for at in range(count)})
        node.cmd("HPEXPIREAT", key, FAR, "FIELDS", 2, "f0", "f1")
        node.cmd("HEXPIRE", key, 100_000, "FIELDS", 1, "f3")
        node.cmd("HPERSIST", key, "FIELDS", 1, "f1")


def value_of(ask, key):
    kind = ask("TYPE", key)
    if kind == b"zset":
        return ask("ZRANGE", key, 0, -1, "WITHSCORES")
    if key.startswith(b"timed"):
        names = sorted(ask("HKEYS", key))
        return names, ask("HMGET", key, *names), ask("HPEXPIRETIME", key, "FIELDS", len(names), *names)
    groups = map(fields, ask("XINFO", "GROUPS", key)) if kind == b"stream" else []
    return ask("DEBUG", "DIGEST-VALUE", key), [(group["last-delivered-id"], ask("XPENDING", key, group["name"])) for group in groups]


def contents(node):
    """Key by key: digests of sorted sets are not the same in all versions, and none has the times of fields, or groups."""
    connection, found = node.raw(), {}
    for db in range(16):
        connection.command("SELECT", db)
        for key in connection.command("KEYS", "*"):
            found[db, key] = value_of(connection.command, key), connection.command("PEXPIRETIME", key)
    connection.close()
    assert len(found) > 800
    return found


@BOTH_WAYS
@pytest.mark.full
def test_files(world, kinds):
    writer = world.server(kinds[0], "appendonly yes", "appendfsync always")
    fill(writer)
    # Valkey reads no RDB of version 12, which times of fields need.
    if "redis-7.2" not in kinds and kinds[1] != "valkey-9.1":
        time_fields(writer, "timed in the base")
    rewrite(writer)
    change_everything(writer.client())
    if "redis-7.2" not in kinds and kinds[1] != "valkey-9.1":
        time_fields(writer, "timed behind it")
    writer.cmd("SAVE")
    expected = contents(writer)
    writer.kill9()
    for appendonly in ("no", "yes"):
        reader = world.server(kinds[1], f"appendonly {appendonly}", start=False)
        shutil.copy(writer.dir / "dump.rdb", reader.dir)
        shutil.copytree(folder(writer), folder(reader))
        assert contents(reader.start()) == expected
        assert reader.cmd("FCALL", "aoff", 1, "by:function") == 2


@BOTH_WAYS
@pytest.mark.full
def test_links(world, kinds):
    """A full sync, the stream, and the roles exchanged without another full sync."""
    master = world.server(kinds[0])
    fill(master)
    replica = world.server(kinds[1], f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    fill(master)
    change_everything(master.client())
    if "redis-7.2" not in kinds:
        time_fields(master, "timed")
    wait_until(lambda: replica.offset() == master.offset(), "the replica has everything")
    assert contents(replica) == contents(master)
    assert "CRITICAL" not in replica.log()
    master.cmd("FAILOVER")
    master.wait_replica_of(replica)
    assert replica.info("stats")["sync_full"] == "0"


def test_a_replica_without_field_ttls_loses_a_field_when_it_expires_on_the_master(world):
    master = world.server(PRODUCT)
    replica = world.server("redis-7.2", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    master.cmd("HSET", "h", "brief", 1, "lasting", 1)
    master.cmd("HPEXPIRE", "h", 200, "FIELDS", 1, "brief")
    wait_until(lambda: replica.cmd("HKEYS", "h") == ["lasting"], "the master has deleted the field unasked")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.full
def test_a_failover_in_a_mixed_group(world, kind):
    """No sentinel is enough by itself: both kinds have to agree."""
    group = world.group([kind, PRODUCT], [kind, PRODUCT], down_after=3000)
    group.wait_voting()
    writer = world.background(Writer(group))
    writer.wait_writes()
    old = group.data[0]
    old.kill9()
    assert group.wait_new_master(old).kind == PRODUCT
    writer.wait_writes()


def command_table(listed):
    table = {}
    for name, *facts, subcommands in listed:
        table[name] = [sorted(map(repr, fact)) if isinstance(fact, list) else fact for fact in facts]
        table.update(command_table(subcommands))
    return table


def tokens(tree):
    return {token for argument in tree for token in {argument.get("token"), *tokens(argument["arguments"])} if token}


def test_commands_directives_and_fields_of_7_2_are_all_here(world):
    ours, real, later = nodes = [world.server(kind) for kind in (PRODUCT, "redis-7.2", "redis-7.4")]
    tables = [command_table(node.raw().command("COMMAND")) for node in nodes]
    assert [name for name, facts in tables[2].items() if tables[0].get(name) not in (facts, tables[1].get(name, facts))] == []
    docs = [trees(node.raw().command("COMMAND", "DOCS")) for node in (ours, later)]
    lacking = {name: lacks for name, tree in docs[1].items() if (lacks := tokens(tree) - tokens(docs[0][name]))}
    # As in 7.0 these two are described as any word.
    assert lacking == {"bitop": {"AND", "OR", "XOR", "NOT"}, "client|kill": {"YES", "NO"}}
    settings = [fields(node.cmd("CONFIG", "GET", "*")) for node in (ours, real)]
    assert {name for name, value in settings[1].items() if settings[0].get(name) != value} == {"port", "dir"}
    assert real.info("default").keys() <= ours.info("default").keys()
