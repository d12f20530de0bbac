"""The default `replication-mode auto`: a group protects itself, and serves wherever Redis would."""

import pytest
import redis

from harness import PRODUCT, RespError, wait_until
from sync_support import (
    RECOVERY, Ledger, kill_all, others, owner_of, redoubt, replication, sentinel_lines, start_all, wait_fields,
    wait_healthy, wait_in_sync, wipe,
)
from test_cluster import address, build, cli, members

pytestmark = pytest.mark.redoubt_only
FULL, ROOT = pytest.mark.full, pytest.mark.root
# With `save ""` alone, the servers of the tests would be caches.
AOF = "appendonly yes"


def default_group(world, nodes=3, *lines, **options):
    options.setdefault("down_after", 3000)
    group = world.group([PRODUCT] * nodes, [PRODUCT] * 3, data_lines=lines, mode=None, **options)
    wait_healthy(group)
    return group


def default_cluster(world, hosts=None):
    nodes = members(world, *[PRODUCT] * 6, hosts=hosts, lines=["cluster-node-timeout 3000"], mode=None)
    build(nodes[:3], nodes[3:])
    wait_in_sync(nodes, 3)
    return nodes


def wait_writable(node):
    wait_until(lambda: node.cmd("SET", "probe", 1, timeout=2) == "OK", f"{node.name} takes a write", RECOVERY, 0.1)


def announced_loss(processes):
    return any("+possible-loss" in process.log() for process in processes)


def test_a_group_protects_itself_and_keeps_its_files_readable_for_redis(world):
    group = default_group(world)
    first, ledger = group.data[0], Ledger.on_group(group)
    assert replication(first)["sync_min_copies"] == "1"
    first.kill9()
    wait_healthy(group)
    first.start()
    wait_healthy(group)
    ledger.verify()
    assert not announced_loss(world.processes)
    for node in group.data:
        node.cmd("CONFIG", "REWRITE")
        assert "replication-mode" not in node.config_text() and "sync-min-copies" not in node.config_text()


def test_a_group_says_why_it_is_asynchronous_and_enters_when_it_can(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 2, mode=None, down_after=5000)
    master, first = group.data[0], group.sentinels[0]
    wait_fields(master, replication_mode="async", async_reason="too-few-voters")
    assert "a failover can lose writes (too-few-voters)" in redoubt("doctor", f"{first.ip}:{first.port}").stdout
    group.sentinels.append(world.sentinel(PRODUCT, *sentinel_lines(master)))
    wait_healthy(group)
    assert "async_reason" not in replication(master)

    foreign = world.server("redis", f"replicaof {master.ip} {master.port}")
    fields = wait_fields(master, replication_mode="async", async_reason="foreign-node")
    assert address(foreign) in fields["async_detail"] and "-sync-mode" in master.log()
    wait_writable(master)


def test_an_asynchronous_failover_is_announced(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 2, mode=None)
    group.data[0].kill9()
    group.wait_new_master(group.data[0])
    assert announced_loss(group.sentinels)


@FULL
def test_a_master_from_before_the_entry_sets_its_writes_aside(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 2, mode=None, data_lines=[AOF, "appendfsync always"])
    old, *replicas = group.data
    for replica in replicas:
        replica.stop()
    old.cmd("SET", "only here", 1)
    old.kill9()
    start_all(replicas)
    new = group.wait_new_master(old)
    group.sentinels.append(world.sentinel(PRODUCT, *sentinel_lines(new)))
    wait_healthy(group)
    old.start()
    wait_healthy(group)
    assert [b"only here" in path.read_bytes() for path in old.dir.glob("set-aside/*.rdb")] == [True]


def test_a_cluster_protects_itself_and_redis_cli_still_moves_slots(world):
    nodes = default_cluster(world)
    ledger, (source, target) = Ledger.on_cluster(nodes), nodes[:2]
    source.cmd("SET", "{06S}in slot 0", "kept")
    ids = [node.cmd("CLUSTER", "MYID") for node in (source, target)]
    move = "--cluster-from", ids[0], "--cluster-to", ids[1], "--cluster-slots", 1
    cli("reshard", address(source), *move, "--cluster-yes")
    wait_in_sync(nodes, 3)
    target.kill9()
    wait_in_sync(nodes, 3)
    ledger.verify()
    assert owner_of(nodes, 0).cmd("GET", "{06S}in slot 0") == "kept"


@FULL
@ROOT
@pytest.mark.parametrize("with_sentinel", [False, True])
def test_a_cut_off_master_acknowledges_nothing_and_closes_its_clients(world, with_sentinel):
    """Clients ask the first sentinel first."""
    hosts = [world.network.host() for _ in range(6)]
    if with_sentinel:
        hosts[3] = hosts[0]
    group = default_group(world, hosts=hosts)
    old, ledger = group.data[0], Ledger.on_group(group)
    idle = old.raw()
    with world.network.severed(old.host, others(hosts, old.host)):
        wait_in_sync(group.data[1:])
        ledger.verify()
        with pytest.raises(OSError):
            idle.command("SET", "lost", 1)
    wait_healthy(group)
    ledger.verify()


@FULL
@ROOT
def test_a_cut_off_cluster_master_acknowledges_nothing(world):
    hosts = [world.network.host() for _ in range(6)]
    nodes = default_cluster(world, hosts)
    ledger = Ledger.on_cluster(nodes)
    with world.network.severed(hosts[0], hosts[1:]):
        wait_in_sync(nodes[1:], 3)
        ledger.verify()
    wait_in_sync(nodes, 3)
    ledger.verify()


@FULL
def test_a_group_outlives_its_sentinels_and_then_its_replica(world):
    group = default_group(world, 2, AOF)
    master, replica = group.data
    kill_all(group.sentinels[1:])
    wait_fields(master, replication_mode="async")
    replica.kill9()
    wait_writable(master)
    start_all([replica, *group.sentinels[1:]])
    assert wait_healthy(group) is master
    assert not announced_loss(world.processes)


@FULL
def test_a_master_that_loses_its_replica_and_sentinels_at_once_waits_for_an_order(world):
    group = default_group(world, 2, AOF)
    master, replica = group.data
    kill_all([replica, *group.sentinels])
    wait_fields(master, sync_state="blocked")
    with pytest.raises(redis.ResponseError, match="sync_remedy"):
        master.cmd("CONFIG", "SET", "replication-mode", "async")
    assert master.cmd("REPLICAOF", "NO", "ONE") == "OK"
    wait_writable(master)


@FULL
@pytest.mark.parametrize("remedy", ["the master returns", "SENTINEL FAILOVER", "REPLICAOF NO ONE"])
def test_an_outdated_replica_is_promoted_only_by_an_order(world, remedy):
    group = default_group(world, 2, AOF)
    master, replica = group.data
    replica.stop()
    wait_fields(master, sync_copies=1)
    master.cmd("SET", "newest", 1)
    master.kill9()
    replica.start()
    for sentinel in group.sentinels:
        sentinel.wait_log(r"\+sync-blocked", timeout=RECOVERY)
        assert sentinel.master_addr() == (master.ip, master.port)
    assert replica.role_name() == "slave"
    if remedy == "the master returns":
        master.start()
        assert wait_healthy(group).cmd("GET", "newest") == "1"
        return
    if remedy == "SENTINEL FAILOVER":
        wait_until(lambda: group.sentinels[0].cmd("SENTINEL", "FAILOVER", group.name), "it is taken", RECOVERY, 1)
    else:
        replica.cmd("REPLICAOF", "NO", "ONE")
    wait_writable(replica)
    wait_until(lambda: group.sentinels[0].master_addr() == (replica.ip, replica.port), "it is named", RECOVERY)
    assert announced_loss(world.processes)


@FULL
def test_a_group_whose_nodes_all_return_empty_gives_up_and_says_so(world):
    group = default_group(world, 3, AOF)
    kill_all(group.data)
    for node in group.data:
        wipe(node)
    start_all(group.data)
    wait_writable(wait_healthy(group))
    assert announced_loss(group.sentinels)


@FULL
def test_a_master_that_returns_empty_does_not_erase_its_replicas(world):
    group = default_group(world, 3, AOF)
    first = group.data[0]
    first.cmd("SET", "kept", 1)
    first.kill9()
    wipe(first)
    first.start()
    master = wait_healthy(group)
    assert master is not first and master.cmd("GET", "kept") == "1"


@FULL
@pytest.mark.parametrize("has_volume", [True, False])
def test_a_start_script_that_asks_the_sentinels_founds_no_second_master(world, has_volume):
    """Bitnami's script starts a pod as master if the sentinels name that pod or nobody, and as a replica otherwise."""
    group = default_group(world, 3, AOF)
    (first, *replicas), ledger = group.data, Ledger.on_group(group)
    for replica in replicas:
        replica.pause()
    first.kill9()
    for sentinel in group.sentinels:
        sentinel.wait_log(r"\+sdown master", timeout=RECOVERY)
        assert sentinel.master_addr() == (first.ip, first.port)
    if not has_volume:
        wipe(first)
    first.start()
    wait_fields(first, role="master", replication_mode="sync")
    with pytest.raises((redis.ResponseError, TimeoutError)):
        first.cmd("SET", "second master", 1, timeout=3)
    for replica in replicas:
        replica.resume()
    wait_healthy(group)
    ledger.verify()
    assert not announced_loss(world.processes)


def test_a_controller_sets_roles_with_replicaof(world):
    group = default_group(world, 3, down_after=60_000)
    old, new, third = group.data
    old.cmd("SET", "kept", 1)
    kill_all(group.sentinels)
    for node, words in (new, ("NO", "ONE")), (third, (new.ip, new.port)), (old, (new.ip, new.port)):
        assert not isinstance(node.raw().command("REPLICAOF", *words), RespError)
    wait_writable(new)
    for node in others(group.data, new):
        node.wait_replica_of(new)
    assert new.cmd("GET", "kept") == "1"


@FULL
def test_an_asynchronous_master_that_restarts_from_older_data_says_so(world):
    group = default_group(world, 2, "appendonly no", "save 3600 1")
    master = group.data[0]
    kill_all(group.sentinels)
    wait_fields(master, replication_mode="async")
    wait_writable(master)
    master.stop()
    master.start()
    wait_writable(master)
    master.stop()
    master.start()
    wait_writable(master)
    assert not announced_loss([master])
    master.kill9()
    master.start()
    wait_writable(master)
    wait_until(lambda: announced_loss([master]), "the master announces a possible loss")


@FULL
def test_a_removal_that_cannot_commit_does_not_keep_a_group_from_giving_up(world):
    group = default_group(world, 2, AOF)
    (master, replica), lost = group.data, group.sentinels[1:]
    master.cmd("CONFIG", "SET", "loglevel", "verbose")
    master.cmd("SET", "kept", 1)
    for sentinel in lost:
        sentinel.pause()
    replica.kill9()
    master.wait_log(r"Proposing .* members \S+\n")
    kill_all(lost)
    wipe(replica)
    replica.start()
    for _ in lost:
        world.sentinel(PRODUCT, *sentinel_lines(master))
    wait_writable(master)
    assert master.cmd("GET", "kept") == "1"
