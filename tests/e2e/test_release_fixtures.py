"""What a release stored opens whole and keeps its meaning (see stored.py and freeze_release.py).

The tests look at behaviour, never at the files, so a format may be migrated. Most start a node twice, with a kill in
between: the second start reads whatever the first one has made of the files.
"""

import subprocess
import time

import pytest

from files import check_aof
from harness import redoubt_binary, wait_until
from stored import FIXTURES, Node, cluster_state, contents, pairs, releases_with, sentinel_state, thaw
from sync_support import replication, start_all, wait_fields, wait_in_sync
from test_cluster import cluster_client, state
from test_up import Up

pytestmark = pytest.mark.redoubt_only

WITH_ROLE_FILES = ["group-with-options", "volume"]
GROUPS = ["group-with-files", *WITH_ROLE_FILES]


@pytest.fixture(params=sorted(path.name for path in FIXTURES.iterdir() if path.is_dir()))
def stored(request, world):
    return lambda name: thaw(world, FIXTURES / request.param / name)


def delete(world, pattern):
    paths = list(world.dir.rglob(pattern))
    assert paths, f"no file matches {pattern}"
    for path in paths:
        path.unlink()


@pytest.mark.parametrize("name", ["rdb", "rdb-field-ttls"])
def test_rdb(stored, name):
    facts, node = stored(name)
    subprocess.run([redoubt_binary(), "check-rdb", node.dir / "dump.rdb"], check=True)
    assert contents(node.start()) == facts["contents"]
    node.cmd("SAVE")
    assert contents(node.restart()) == facts["contents"]


@pytest.mark.parametrize("name", ["aof-stopped", "aof-killed"])
def test_aof_loads_and_can_be_appended_to(stored, name):
    facts, master, _ = stored(name)
    code, output = check_aof(master.dir / "appendonlydir" / "appendonly.aof.manifest")
    assert code == 0, output
    assert contents(master.start()) == facts["contents"]
    master.cmd("SET", "appended", 1)
    assert master.restart().cmd("GETDEL", "appended") == "1"
    assert contents(master) == facts["contents"]


@pytest.mark.parametrize("name", ["aof-stopped", "aof-killed"])
def test_replication_history_allows_a_partial_resync(stored, name):
    facts, master, replica = stored(name)
    master.start()
    replica.start().wait_link_up()
    wait_until(lambda: replica.offset() == master.offset(), "the replica catches up")
    assert contents(replica) == facts["contents"]
    assert master.info("stats")["sync_full"] == "0"


def test_rewritten_configuration_and_acl_file(stored):
    facts, *nodes = stored("configuration")
    for node in nodes * 2:
        settings = facts[node.name]["settings"]
        assert pairs(node.restart().cmd("CONFIG", "GET", *settings)) == settings
        assert node.cmd("ACL", "LIST") == facts[node.name]["users"]
        assert node.client(username="app", password="secret").lpush("jobs", 1) == 1
        node.cmd("CONFIG", "REWRITE")


@pytest.mark.parametrize("name", GROUPS)
def test_a_sentinel_remembers_its_group(stored, name):
    facts, _, master, *sentinels = stored(name)
    master.start()
    # One at a time, so that none can learn from another.
    for sentinel, expected in list(zip(sentinels, facts["sentinels"], strict=True)) * 2:
        assert sentinel_state(sentinel.start()) == expected
        spent_epoch, candidate = expected["master"]["config-epoch"], "f" * 40
        vote = sentinel.cmd("SENTINEL", "IS-MASTER-DOWN-BY-ADDR", master.ip, master.port, spent_epoch, candidate)
        assert vote[1] != candidate, "it voted twice in one epoch"
        sentinel.cmd("SENTINEL", "FLUSHCONFIG")
        sentinel.kill9()


@pytest.mark.parametrize("name", GROUPS)
def test_nodes_start_in_their_last_role_without_a_sentinel(stored, name):
    facts, old, new, *_ = stored(name)
    for _ in range(2):
        assert old.start().cmd("ROLE")[:3] == ["slave", new.ip, new.port]
        assert contents(old) == facts["older"]
        old.kill9()
        assert new.start().role_name() == "master"
        assert contents(new) == facts["contents"]
        new.kill9()


@pytest.mark.parametrize("name", GROUPS)
def test_a_group_resumes_and_fails_over(stored, name):
    facts, old, new, *sentinels = stored(name)
    for node in new, old, *sentinels:
        node.start()
    wait_until(lambda: contents(old) == facts["contents"], "the replica catches up")
    for sentinel in sentinels:
        sentinel.cmd("SENTINEL", "DEBUG", "INFO-PERIOD", 200)
        sentinel.wait_linked()
    if len(sentinels) == 3:
        wait_in_sync([old, new])
    new.kill9()
    old.wait_role("master")
    assert wait_until(lambda: contents(old), "the new master answers") == facts["contents"]


@pytest.mark.parametrize("name", WITH_ROLE_FILES)
@pytest.mark.parametrize("started_before", [False, True])
def test_deleting_the_role_file_restores_the_configured_role(world, stored, name, started_before):
    _, old, new, *_ = stored(name)
    if started_before:
        for node in old, new:
            node.start().stop()
    delete(world, "redoubt-role*")
    assert new.start().cmd("ROLE")[:3] == ["slave", old.ip, old.port]
    assert old.start().role_name() == "master"


def test_a_changed_configuration_overrides_the_role_file(world, stored):
    _, _, new, _ = stored("group-with-options")
    other = world.server("redoubt")
    new.args[-1] = str(other.port)
    assert new.start().cmd("ROLE")[:3] == ["slave", other.ip, other.port]


def test_a_role_from_another_address_protects_newer_data(stored):
    """The node starts as the replica that it is configured to be, but does not resync from the outdated master."""
    facts, old, new = stored("volume-of-another-network")
    old.start()
    for _ in range(2):
        mark = new.log_mark()
        assert new.restart().cmd("ROLE")[:3] == ["slave", old.ip, old.port]
        new.wait_log("keeping it until a sentinel picks", mark)
        assert contents(new) == facts["contents"]


@pytest.mark.parametrize("name", GROUPS)
def test_a_watched_master_pauses_writes_at_its_start(stored, name):
    """The pause lasts 2 s. A slow machine can only lengthen what is measured here."""
    _, _, master, *_ = stored(name)
    for _ in range(2):
        before_start = time.monotonic()
        assert master.restart().cmd("SET", "key", 1) == "OK"
        assert time.monotonic() - before_start > 1.9


def empty_master_in_place_of(world, node):
    password = [f"requirepass {node.password}"] if node.password else []
    empty = world.server("redoubt", *password, password=node.password, args=["--port", str(node.port)], start=False)
    empty.port = node.port
    return empty.start()


@pytest.mark.parametrize("name", GROUPS)
def test_a_watched_replica_refuses_an_empty_master(world, stored, name):
    facts, replica, master, *_ = stored(name)
    for _ in range(2):
        empty, mark = empty_master_in_place_of(world, master), replica.log_mark()
        replica.start().wait_log("keys here are kept", mark)
        assert contents(replica) == facts["older"]
        replica.kill9()
        empty.kill9()


def test_without_the_marker_the_replica_follows_an_empty_master(world):
    """Shows that the marker file is what makes the previous test pass."""
    _, replica, master, *_ = thaw(world, FIXTURES / "2eb4707" / "group-with-files")
    delete(world, "redoubt-watched")
    empty_master_in_place_of(world, master)
    replica.start().wait_link_up()
    assert contents(replica) == {}


def test_cluster(stored):
    facts, *nodes = stored("cluster")
    for node in nodes * 2:
        assert cluster_state(node.start()) == facts[node.name]
        node.cmd("CLUSTER", "SAVECONFIG")
        node.kill9()
    for node in reversed(nodes):
        node.start()
    nodes[0].wait_replica_of(nodes[3])
    wait_until(lambda: all(state(node)["cluster_state"] == "ok" for node in nodes), "all nodes serve")
    client, keys = cluster_client(*nodes), ["a", "b", "c", "{c}moved"]
    assert [client.get(key) for key in keys] == keys


def test_up_directory(world, stored):
    [facts] = stored("up")
    up = Up(world)
    up.on_dir("up", "--detach")
    status = up.until("the group is ready", lambda status: status["ready"])
    assert (status["master"], len(status["nodes"]), len(status["sentinels"])) == (facts["master"], 3, 3)
    for member in status["nodes"]:
        node = Node(world, member["name"], member["port"], ".", [], {}, facts["password"])
        wait_until(lambda: contents(node) == facts["contents"], f"{node.name} has all data")


def test_an_aof_with_commands_that_a_replica_failed_to_apply(world):
    facts, node = thaw(world, FIXTURES / "2eb4707" / "aof-with-failed-commands")
    assert contents(node.start()) == facts["contents"]
    assert node.log().count("skipped, as it was by the replica") == 3
    assert contents(node.restart()) == facts["contents"]


@pytest.mark.parametrize("release", releases_with("rdb-14"))
def test_rdb_14(world, release):
    facts, node = thaw(world, FIXTURES / release / "rdb-14")
    for _ in range(2):
        assert contents(node.restart()) == facts["contents"]
        assert pairs(node.cmd("XINFO", "STREAM", "once"))["idmp-duration"] == 9999
        node.cmd("SAVE")


@pytest.mark.parametrize("release", releases_with("sync-group"))
def test_a_sync_group_waits_for_its_last_member(world, release):
    facts, old, new, *sentinels = thaw(world, FIXTURES / release / "sync-group")
    start_all([old, *sentinels])
    wait_fields(old, sync_state="blocked", sync_reason="missing-member")
    for _ in range(2):
        new.restart()
        (master,) = wait_in_sync([old, new])
        fields = replication(master)
        assert fields["sync_possible_loss_epoch"] == "0" and int(fields["sync_epoch"]) > facts["epoch"]
        assert contents(old) == contents(new) == facts["contents"]


@pytest.mark.parametrize("release", releases_with("sync-cluster"))
def test_a_sync_cluster_with_the_routers_databases(world, release):
    _, *nodes, router = thaw(world, FIXTURES / release / "sync-cluster")
    start_all(nodes)
    assert nodes[3] in wait_in_sync(nodes, 3)
    assert {replication(node)["sync_possible_loss_epoch"] for node in nodes} == {"0"}
    assert router.start().cmd("GET", "{b}after the failover") == "1"
    for database in 0, 1:
        assert router.client(db=database).mget(*"abc") == [f"{key}{database}" for key in "abc"]
    assert sorted(router.client(db=1).keys()) == [*"abc"]


@pytest.mark.parametrize("release", releases_with("up-with-router"))
def test_up_directory_with_a_router(world, release):
    [facts] = thaw(world, FIXTURES / release / "up-with-router")
    up = Up(world)
    up.on_dir("up", "--detach", "--router", "--router-port", facts["router"])
    up.until("the group is ready", lambda status: status["ready"])
    router = Node(world, "router", facts["router"], ".", [], {}, None)
    assert contents(router) == facts["contents"]
    assert replication(router)["replication_mode"] == "sync"
