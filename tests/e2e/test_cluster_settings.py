"""Users, settings and functions that belong to a whole cluster."""

import pytest

from harness import PRODUCT, wait_until
from router_support import Router, pipeline
from sync_support import SYNC, redoubt, replication, sync_cluster, wait_fields, wait_in_sync
from test_cluster import address, build, member, members, node_id
from test_slot_moves import wait_over
from test_sync_cluster import STEADY, manage

pytestmark = pytest.mark.redoubt_only
SHARED = "group-settings yes"
LIBRARY = """#!lua name=app
redis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}"""
SHOP = ("ACL", "SETUSER", "shop", "on", ">secret", "~*", "+@all")


def wait_shared(nodes):
    for node in nodes:
        wait_until(lambda node=node: replication(node)["group_settings_version"] != "0", "the cluster has a root")
        wait_fields(node, group_settings="current")
    return nodes


def masters(world, *lines):
    nodes = members(world, *[PRODUCT] * 3, lines=[STEADY, SHARED, *lines])
    build(nodes, [])
    return wait_shared(nodes)


def admits(node, user="shop", password="secret"):
    """The node's first verdict on a login."""

    def verdict():
        reply = node.raw().command("AUTH", user, password)
        return not str(reply).startswith("LOADING") and reply

    return wait_until(verdict, "the node takes logins") == b"OK"


def test_a_change_through_any_node_or_the_router_is_everywhere_when_acknowledged(world):
    nodes = wait_shared(sync_cluster(world, STEADY, SHARED, "sync-ack-timeout 60000"))
    assert [replication(node)["group_settings_root"] for node in nodes] == list("100100")
    router = Router(world, "--cluster", address(nodes[1]))
    for at, entrance in enumerate([nodes[0], nodes[1], nodes[3], nodes[5], router]):
        connection = entrance.raw()
        assert pipeline(connection, " ".join(SHOP), f"CONFIG SET acllog-max-len {at}", "PING") == [
            b"OK",
            b"OK",
            b"PONG",
        ]
        assert all(admits(node) and node.cmd("CONFIG", "GET", "acllog-max-len")[1] == str(at) for node in nodes)
        assert connection.command("ACL", "DELUSER", "shop") == 1
        assert not any(map(admits, nodes))
    for entrance in (nodes[0], nodes[2], router):
        connection = entrance.raw()
        assert connection.command("FUNCTION", "LOAD", LIBRARY) == b"app"
        assert [node.cmd("FCALL_RO", "one", 0) for node in nodes] == [1] * 6
        assert "already exists" in connection.command("FUNCTION", "LOAD", LIBRARY + "\n")
        assert connection.command("FUNCTION", "DELETE", "app") == b"OK"
        assert not any(node.cmd("FUNCTION", "LIST") for node in nodes)
    assert "does not share" in router.raw().command("CONFIG", "SET", "appendonly", "yes")
    nodes[0].kill9()
    wait_in_sync(nodes, 3)
    wait_until(lambda: nodes[1].cmd(*SHOP), "the root has a new master")
    assert all(map(admits, nodes[1:]))


@pytest.mark.full
def test_a_shard_that_is_away_is_named_and_catches_up_before_it_serves(world):
    root, other, away = masters(world, "cluster-require-full-coverage no", "appendonly yes")
    other.cmd(*SHOP)
    other.cmd("FUNCTION", "LOAD", LIBRARY)
    away.kill9()
    reply = other.raw().command("ACL", "DELUSER", "shop")
    assert reply.startswith("PARTIAL ") and address(away) in reply and address(other) not in reply
    assert not admits(away.start())
    root.kill9()
    away.restart()
    assert not admits(away) and away.cmd("FCALL", "one", 0) == 1
    wait_until(lambda: away.cmd("SET", "a", 1), "a shard serves without the root")
    assert "Nothing was changed" in away.raw().command(*SHOP)


def test_refused_changes_leave_nothing_and_functions_outlive_the_data(world):
    root, other, _ = nodes = masters(world)
    assert "1 MiB" in other.raw().command("FUNCTION", "LOAD", LIBRARY + " " * 2**20)
    assert "transaction" in pipeline(root.raw(), "MULTI", " ".join(SHOP), "EXEC")[2][0]
    assert not any(admits(node) or node.cmd("FUNCTION", "LIST") for node in nodes)
    root.cmd(*SHOP, "-psync")
    assert pipeline(root.raw(), "AUTH shop secret", "REPLCONF cluster-settings a b c d")[1].startswith("NOPERM")
    assert pipeline(root.raw(), "AUTH shop secret", "ACL DELUSER shop") == [b"OK", 1]
    root.cmd("FUNCTION", "LOAD", LIBRARY)
    for node in (root, other):
        node.restart()
        wait_shared([node])
        assert node.cmd("FCALL", "one", 0) == 1


def test_the_password_changes_on_every_shard(world):
    nodes = masters(world)
    assert nodes[1].raw().command("CONFIG", "SET", "requirepass", "new") == b"OK"
    assert all(admits(node, "default", "new") and not admits(node, "default", "old") for node in nodes)


def test_the_root_is_not_drained(world):
    root, other, _ = masters(world)
    result = redoubt("cli", "--cluster", "rebalance", address(other), "--cluster-weight", f"{node_id(root)}=0")
    assert result.returncode == 1 and "root shard" in result.stdout
    assert (
        "root shard" in wait_over(other, other.cmd("CLUSTER", "MIGRATION", "IMPORT", 0, 5460), "failed")["last_error"]
    )
    wait_over(other, other.cmd("CLUSTER", "MIGRATION", "IMPORT", 0, 5459), "completed")
    assert "root shard" in root.raw().command("CLUSTER", "SETSLOT", 5460, "MIGRATING", node_id(other))
    assert other.cmd(*SHOP) == "OK"


@pytest.mark.full
@pytest.mark.parametrize("shared", ["yes", "no"])
def test_a_new_shard_gets_slots_only_with_its_copies_users_and_functions(world, shared):
    lines = [
        STEADY,
        f"group-settings {shared}",
        "sync-min-copies 2",
        "user node on >pw +@all",
        "masteruser node",
        "masterauth pw",
    ]
    nodes = sync_cluster(world, *lines)
    if shared == "yes":
        wait_shared(nodes)
    for node in nodes:
        node.cmd(*SHOP, "(~other:* +get)")
    for node in nodes[:3]:
        node.cmd("FUNCTION", "LOAD", LIBRARY)
    entry, (new, replica) = address(nodes[1]), members(world, PRODUCT, PRODUCT, lines=[SYNC, *lines])
    assert "needs 2 copies" in manage("add-node", address(new), entry)
    reshard = [
        "reshard",
        entry,
        "--cluster-from",
        node_id(nodes[1]),
        "--cluster-to",
        node_id(new),
        "--cluster-slots",
        "10",
    ]
    if shared == "yes":
        assert "too-few-copies" in redoubt("cli", "--cluster", *reshard, "--cluster-yes").stdout
        name = wait_until(lambda: new.cmd("CLUSTER", "MIGRATION", "IMPORT", 0, 0), "the import starts")
        assert "too few copies" in wait_over(new, name, "failed")["last_error"]
    manage("add-node", address(replica), entry, "--cluster-slave")
    manage(*reshard)
    for node in (new, replica):
        assert admits(node) and node.cmd("FCALL_RO", "one", 0) == 1
        assert node.cmd("ACL", "LIST") == nodes[1].cmd("ACL", "LIST")


@pytest.mark.full
def test_without_shared_settings_a_target_with_too_few_copies_is_only_a_warning(world):
    lines = [STEADY, "sync-min-copies 2"]
    source, (new,) = sync_cluster(world, *lines)[1], members(world, PRODUCT, lines=[SYNC, *lines])
    manage("add-node", address(new), address(source))
    ends = "--cluster-from", node_id(source), "--cluster-to", node_id(new)
    output = manage("reshard", address(source), *ends, "--cluster-slots", "10")
    assert f"[WARNING] {address(new)}" in output and "too-few-copies" in output


@pytest.mark.full
def test_a_cluster_with_a_redis_master_serves_but_refuses_changes(world):
    nodes = [member(world, PRODUCT, STEADY, SHARED), member(world, "redis", STEADY)]
    build(nodes, [])
    wait_until(lambda: nodes[0].cmd("SET", "b", 1), "it serves")
    assert "no root shard" in nodes[0].raw().command(*SHOP)
