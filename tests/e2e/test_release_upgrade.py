"""Rolling upgrades from the last release, node by node and under writes: no acknowledged write is lost.

`cargo xtask test --full --only upgrade` builds that release and runs these.
"""

import itertools
import threading

import pytest
from redis.backoff import NoBackoff
from redis.exceptions import RedisClusterException, RedisError
from redis.retry import Retry

from backup_support import Archive
from harness import PATIENCE, PRODUCT, RELEASE, RELEASES, Writer, fill_with_everything, same_data, wait_until
from node_support import Jobs, Machine, found, master_of, plan
from shards_support import Shards
from stored import contents
from sync_support import SYNC, Ledger, others, replication, wait_healthy, wait_in_sync
from test_cluster import build, cluster_client, members, node_id, wait_whole
from test_migration import lost_on
from test_node import ACCEPTED, REFUSED, plain, wait_logins
from test_secrets import saved

pytestmark = [
    pytest.mark.full,
    pytest.mark.upgrade,
    pytest.mark.redoubt_only,
    pytest.mark.skipif(not RELEASES[RELEASE], reason="needs the release: cargo xtask test --full --only upgrade"),
]


def stop(node):
    assert node.stop() == 0


def start_upgraded(node):
    node.kind = PRODUCT
    return node.start()


def assert_no_full_resync(marks):
    assert [node.name for node, mark in marks.items() if "Full resync from master" in node.log_since(mark)] == []


@pytest.mark.parametrize("persistence", ["appendonly yes", "save 3600 1"], ids=["aof", "rdb"])
@pytest.mark.parametrize("sentinels_first", [True, False], ids=["sentinels-first", "data-first"])
def test_sentinel_group(world, persistence, sentinels_first):
    lines = [persistence, "repl-backlog-size 64mb"]
    group = world.group([RELEASE] * 3, [RELEASE] * 3, down_after=60_000, password="secret", data_lines=lines)
    first, *replicas = group.data
    fill_with_everything(first.client())
    same_data(*group.data)
    keys = first.cmd("KEYS", "*")
    digests = first.cmd("DEBUG", "DIGEST-VALUE", *keys)
    ids = [sentinel.cmd("SENTINEL", "MYID") for sentinel in group.sentinels]
    marks = {node: node.log_mark() for node in group.data}
    writer = world.background(Writer(group))

    for node in [*group.sentinels, *replicas, first] if sentinels_first else [*replicas, first, *group.sentinels]:
        writer.wait_writes()
        stop(node)
        if node is first:
            assert "Another node is the master now." in first.log(), "the switchover failed"
            group.wait_new_master(first)
        writer.wait_writes()
        start_upgraded(node)
        group.wait_converged()
        group.wait_linked()

    writer.wait_writes()
    writer.close()
    same_data(*group.data)
    assert_no_full_resync(marks)
    assert [sentinel.cmd("SENTINEL", "MYID") for sentinel in group.sentinels] == ids
    # The upgraded group protects itself, and survives a crash.
    crashed = wait_healthy(group)
    crashed.kill9()
    master = group.wait_new_master(crashed)
    assert not lost_on(master, writer)
    assert master.cmd("DEBUG", "DIGEST-VALUE", *keys) == digests


class ClusterWriter(threading.Thread):
    """Writes each key once, all over the slots, and remembers which writes were acknowledged."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.client, self.acknowledged, self.stopping = cluster_client(*nodes), [], threading.Event()
        self.start()

    def run(self):
        for number in itertools.count():
            if self.stopping.wait(0.01):
                return
            try:
                self.client.set(number, number)
            except (RedisError, RedisClusterException):
                continue
            self.acknowledged.append(str(number))

    def wait_writes(self):
        target = len(self.acknowledged) + 30
        wait_until(lambda: len(self.acknowledged) >= target, "writes go on")

    def close(self):
        self.stopping.set()
        self.join(PATIENCE)


def test_cluster(world):
    nodes = members(world, *[RELEASE] * 6, lines=["appendonly yes", "cluster-node-timeout 15000"])
    masters, replicas = nodes[:3], nodes[3:]
    build(masters, replicas)
    ids, marks = [node_id(node) for node in nodes], {node: node.log_mark() for node in nodes}
    writer = world.background(ClusterWriter(nodes))

    # Shard by shard, so that the voters are first all old, then mixed, then all new.
    for master, replica in zip(masters, replicas, strict=True):
        for node, peer in (replica, master), (master, replica):
            writer.wait_writes()
            stop(node)
            assert peer.role_name() == "master"
            writer.wait_writes()
            start_upgraded(node).wait_replica_of(peer)
            wait_whole(nodes)

    writer.wait_writes()
    writer.close()
    for shard in zip(masters, replicas, strict=True):
        same_data(*shard)
    assert_no_full_resync(marks)
    assert [node_id(node) for node in nodes] == ids
    assert cluster_client(*nodes).mget_nonatomic(writer.acknowledged) == writer.acknowledged
    wait_in_sync(nodes, 3)


def assert_no_loss_was_announced(nodes):
    assert {replication(node)["sync_possible_loss_epoch"] for node in nodes} == {"0"}


@pytest.mark.parametrize("persistence", ["appendonly yes", "save ''"], ids=["aof", "memory"])
@pytest.mark.parametrize("sentinels_first", [True, False], ids=["sentinels-first", "data-first"])
def test_sync_group(world, persistence, sentinels_first):
    group = world.group([RELEASE] * 3, [RELEASE] * 3, down_after=15_000, data_lines=[SYNC, persistence])
    first = wait_healthy(group)
    replicas, ledger = others(group.data, first), Ledger.on_group(group)

    for node in [*group.sentinels, *replicas, first] if sentinels_first else [*replicas, first, *group.sentinels]:
        stop(node)
        ledger.wait_writes()
        start_upgraded(node)
        wait_healthy(group)
        ledger.verify()

    crashed = wait_healthy(group)
    crashed.kill9()
    wait_healthy(group)
    ledger.verify()
    assert_no_loss_was_announced(others(group.data, crashed))


def test_sync_cluster(world):
    nodes = members(world, *[RELEASE] * 6, lines=[SYNC, "appendonly yes", "cluster-node-timeout 15000"])
    build(nodes[:3], nodes[3:])
    wait_in_sync(nodes, 3)
    ledger = Ledger.on_cluster(nodes)

    for master, replica in zip(nodes[:3], nodes[3:], strict=True):
        for node in replica, master:
            stop(node)
            ledger.wait_writes()
            start_upgraded(node)
            wait_in_sync(nodes, 3)
            wait_whole(nodes)
            ledger.verify()

    crashed = wait_in_sync(nodes, 3)[0]
    crashed.kill9()
    wait_in_sync(nodes, 3)
    ledger.verify()
    assert_no_loss_was_announced(others(nodes, crashed))


@pytest.mark.parametrize("master_first", [True, False], ids=["master-first", "master-last"])
def test_machines(world, master_first):
    """Each mix of versions changes a user. With `master_first` it also has a master of each version."""
    archive = Archive(world)
    machines = plan(world, "--backup-to", archive.location)
    for machine in machines:
        machine.kind = RELEASE
        machine.start()
    first = master_of(machines)
    first.cmd("CONFIG", "SET", "maxmemory", "200mb")
    first.cmd("ACL", "SETUSER", "shop", "on", ">secret-0", "~*", "+@all")
    archive.wait_current()
    jobs = Jobs(world, plain(machines))

    for number, machine in enumerate(sorted(machines, key=lambda it: (it is first) != master_first), 1):
        jobs.wait_progress()
        stop(machine)
        jobs.wait_progress()
        start_upgraded(machine)
        if master_of(machines) is not machine and master_first:
            machine.group("switchover", "--to", machine.address)
            assert master_of(machines) is machine
        # The last release refuses these beside a peer that it takes for an older one.
        assert all(it.cmd("JSON.SET", "document", "$", number) == "OK" for it in machines)
        machine.cmd("DEL", "document")
        machine.cmd("ACL", "SETUSER", "shop", "resetpass", f">secret-{number}")
        wait_logins(machines, ACCEPTED, "shop", f"secret-{number}")
        wait_logins(machines, REFUSED, "shop", f"secret-{number - 1}")

    jobs.wait_progress()
    assert jobs.finish(first.client()) == list(range(jobs.pushed))
    first.cmd("SET", "upgraded", 1)
    data, target = contents(first), world.server(PRODUCT)
    archive.wait_current()
    archive.restore(target)
    assert contents(target) == data
    crashed = master_of(machines)
    crashed.kill9()
    for machine in others(machines, crashed):
        assert contents(machine) == data
        assert machine.cmd("CONFIG", "GET", "maxmemory")[1] == str(200 << 20)
    assert_no_loss_was_announced(others(machines, crashed))


def test_shards(world):
    """The first shard gets a new master over old replicas, and the second keeps an old master over new replicas."""
    archive = Archive(world)
    shards = Shards(world, 2, "--spread", 2, "--backup-to", archive.location, count=7)
    machines = shards.machines
    for machine in machines:
        machine.kind = RELEASE
    first, second, [spare] = (shards.start().members(1), shards.members(2), shards.members(None))
    keys = {f"key:{number}": str(number) for number in range(100)}
    shards.client(2).mset(keys)
    archive.wait_current()

    def jobs_in(db):
        return Jobs(world, lambda turn: machines[turn % len(machines)].client(db=db, retry=Retry(NoBackoff(), 0)))

    queues = {shard["databases"][0]: jobs_in(shard["databases"][0]) for shard in shards.settle()["shards"]}
    for number, machine in enumerate([first[0], second[1], spare, second[2], *first[1:], second[0]], 1):
        stop(machine)
        for jobs in queues.values():
            jobs.wait_progress()
        start_upgraded(machine)
        if shards.members(1)[0] is not first[0]:
            machine.group("switchover", "--to", first[0].address)
            shards.settle()
        machine.cmd("ACL", "SETUSER", "shop", "on", "resetpass", f">secret-{number}", "+@all")
        wait_logins(machines, ACCEPTED, "shop", f"secret-{number}")
        wait_logins(machines, REFUSED, "shop", f"secret-{number - 1}")

    for db, jobs in queues.items():
        assert jobs.finish(shards.client(db)) == list(range(jobs.pushed))
    assert shards.members(None) == [spare]
    assert "possible-loss" not in [finding["code"] for finding in shards.settle()["findings"]]
    assert shards.client(2).mget(keys) == list(keys.values())
    shards.group("verify")
    data, target = contents(spare), world.server(PRODUCT)
    archive.wait_current()
    archive.restore(target)
    assert contents(target) == data
    shards.members(2)[0].kill9()
    assert shards.client(2).mget(keys) == list(keys.values())


def test_a_whole_database_is_flushed_on_replicas_of_the_last_release(world):
    shards = Shards(world, 1, "--down-after-milliseconds", 20000)
    for machine in shards.machines:
        machine.kind = RELEASE
    old, new, away = shards.start().members(1)
    stop(new)
    start_upgraded(new)
    shards.settle()
    new.group("switchover", "--to", new.address)
    cache, pages = shards.client(1, new), {f"page:{number}": 1 for number in range(100)}
    shards.settle()
    mark = away.log_mark()
    assert cache.mset(pages) and cache.flushdb()
    shards.group("verify")
    assert_no_full_resync({away: mark})

    # Without an old replica attached, the log gets a command that such a replica cannot apply.
    stop(old)
    start_upgraded(old)
    shards.settle()
    assert cache.mset(pages)
    stop(away)
    assert cache.flushdb()
    away.start()
    shards.settle()
    shards.group("verify")
    assert "Full resync from master" in away.log_since(mark) and "CRITICAL" not in away.log()


def test_an_upgraded_group_refuses_a_machine_of_the_last_release(world):
    """That machine would send its secrets to whoever has a peer's address."""
    machines = found(world)
    wait_until(lambda: all(saved(it)["roster"].get("needs_proofs") for it in machines), "proofs are required")
    old = Machine(world)
    old.kind, old.peers = RELEASE, machines
    old.start()
    wait_until(lambda: "must be upgraded too" in old.log(), "the refusal")
    assert machines[0].status()["copies"] == len(saved(machines[0])["roster"]["machines"]) == 3
    old.end()
    master_of([*machines, start_upgraded(old)])
