"""Zones, and what a migration must keep: the target's keys, pending entries, and the router's view of a database."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PRODUCT, wait_until
from router_support import Router, open_slot, pipeline
from sync_support import SYNC, redoubt, replication
from test_cluster import address, member, members, node_id, wait_whole
from test_slot_move_edges import KEYS, SLOT, hurry, move, pair, slow_move
from test_slot_moves import value_of, wait_over
from test_sync_cluster import STEADY, manage

pytestmark = pytest.mark.redoubt_only


def zone_of(node):
    return node.info("server")["availability_zone"]


def test_the_zone_is_in_info_and_hello(world):
    node = world.server(PRODUCT)
    assert zone_of(node) == "" and "availability_zone" not in node.cmd("HELLO")
    node.cmd("CONFIG", "SET", "availability-zone", "a\nb")
    assert zone_of(node) == "a b" and node.cmd("HELLO")[-2:] == ["availability_zone", "a\nb"]


@pytest.mark.parametrize("mode", ["async", pytest.param("sync", marks=pytest.mark.full)])
def test_the_tools_spread_a_cluster_over_zones(world, mode):
    nodes = [
        member(world, PRODUCT, STEADY, "appendonly yes", f"replication-mode {mode}", f"availability-zone {zone}")
        for zone in "aabbcc"
    ]
    entry = address(nodes[0])

    def zones_of_masters():
        return [zone_of(node) for node in nodes if node.role_name() == "master"]

    manage("create", *map(address, nodes), "--cluster-replicas", 1)
    wait_until(lambda: "The loss of" not in manage("check", entry), "every shard outlasts a zone")
    assert zones_of_masters() == list("abc")
    nodes[1].cmd("CLUSTER", "FAILOVER")
    nodes[1].wait_role("master")
    wait_whole(nodes)
    wait_until(
        lambda: "takes over" in redoubt("cli", "--cluster", "spread", entry, "--cluster-dry-run").stdout,
        "there is a plan",
    )
    wait_until(
        lambda: sum(replication(node).get("master_link_status") == "up" for node in nodes) == 3, "all replicas follow"
    )
    for result in (redoubt("cli", "--cluster", "check", entry), redoubt("doctor", entry)):
        assert result.returncode == 0 and ("zone a would stop the cluster" in result.stdout) == (mode == "async"), (
            result
        )
    manage("spread", entry)
    assert zones_of_masters() == list("abc")


@pytest.mark.full
def test_a_new_replica_goes_to_a_shard_outside_its_zone(world):
    *nodes, new = [member(world, PRODUCT, STEADY, SYNC, f"availability-zone {zone}") for zone in "aaba"]
    manage("create", *map(address, nodes))
    assert f"selected master {address(nodes[2])}" in manage(
        "add-node", address(new), address(nodes[0]), "--cluster-slave"
    )
    assert "1 of 3 voters would remain" in manage("check", address(new))


@pytest.mark.parametrize(
    "own, policy, fits", [(50, "allkeys-lru", False), (600, "volatile-lru", False), (600, "allkeys-lru", True)]
)
def test_a_target_evicts_only_for_slots_that_will_fit(world, own, policy, fits):
    source, target = pair(world)
    for at in range(own):
        target.cmd("SET", f"{{a}}{at}", value_of(KEYS[0]), *(["EX", 9999] if at < 50 else []))
    target.cmd(
        "CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", int(target.info("memory")["used_memory"]) + 1_000_000
    )
    if fits:
        wait_over(target, move(target), "completed")
    else:
        assert "maxmemory" in wait_over(target, move(target), "failed")["last_error"]
        assert (source.cmd("DBSIZE"), target.cmd("DBSIZE")) == (len(KEYS), own)


def test_pending_entries_of_deleted_items_move(world):
    source, target = pair(world, "appendonly yes")
    lines = [f"XADD b {n} f v" for n in range(1, 5)] + ["XGROUP CREATE b g 0", "XREADGROUP GROUP g c STREAMS b >"]
    pipeline(source.raw(), *lines, "XDEL b 3", "XTRIM b MINID 2", "EXPIRE b 9999")
    questions = ["XPENDING b g", "XINFO GROUPS b", "XRANGE b - +", "PEXPIRETIME b"]
    before = pipeline(source.raw(), *questions)
    wait_over(target, move(target), "completed")
    assert before[0][0] == 4 and pipeline(target.raw(), *questions) == before


def expect_keys(connection, keys):
    size, names = pipeline(connection, "DBSIZE", "KEYS *")
    assert (size, sorted(names)) == (len(keys), sorted(key.encode() for key in keys))


@pytest.mark.parametrize("atomic", [True, False])
def test_the_router_sees_each_key_of_a_half_moved_slot_once(world, atomic):
    source, target = pair(world)
    connection = Router(world, "--cluster", address(source)).raw()
    pipeline(connection, "SELECT 1", "SET kept 1", "SELECT 0", "SET a 1")
    if atomic:
        name = slow_move(source, target)
    else:
        open_slot(SLOT, source, target)
        source.cmd("MIGRATE", target.ip, target.port, "", 0, 30000, "KEYS", *KEYS[:50])
    expect_keys(connection, [*KEYS, "a"])
    assert connection.command("FLUSHDB") == b"OK"
    expect_keys(connection, [])
    if atomic:
        hurry(source)
        wait_over(target, name, "completed")
        expect_keys(connection, [])
    assert pipeline(connection, "SELECT 1", "DBSIZE") == [b"OK", 1]


@pytest.mark.full
@pytest.mark.parametrize("mode, slots", [("sync", 5000), ("async", 300)])
def test_the_router_is_right_throughout_a_reshard(world, mode, slots):
    *nodes, new = members(world, *[PRODUCT] * 4, lines=[STEADY, f"replication-mode {mode}"])
    manage("create", *map(address, nodes))
    manage("add-node", address(new), address(nodes[0]))
    connection, keys = Router(world, "--cluster", address(nodes[0])).raw(), [f"k{n}" for n in range(1000)]
    with ThreadPoolExecutor() as pool:
        words = ["--cluster-from", "all", "--cluster-to", node_id(new), "--cluster-slots", slots]
        reshard = pool.submit(manage, "reshard", address(nodes[0]), *words)
        while not reshard.done():
            assert set(pipeline(connection, *(f"SET {key} 1" for key in keys))) == {b"OK"}
            for _ in range(5):
                expect_keys(connection, keys)
            assert pipeline(connection, "FLUSHDB", "DBSIZE") == [b"OK", 0]
        reshard.result()
