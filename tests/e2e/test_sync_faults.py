"""Random faults of real processes in network namespaces, with redis-py clients on both sides of each partition.

Every fault starts from a healthy group and leaves a member with its data, so nothing may be lost and no operator is
needed. REDOUBT_SYNC_FAULTS=200 and REDOUBT_SYNC_CLUSTER_FAULTS=100 are the long forms. REDOUBT_SYNC_SEED chooses other
faults.
"""

import contextlib
import itertools
import os
import random
import threading
import time

import pytest
import redis

from harness import PRODUCT, same_data, wait_until
from sync_support import (
    PERSISTENCE, RECOVERY, Ledger, kill_all, others, replication, start_all, sync_cluster, sync_group, wait_healthy,
    wait_in_sync, wipe,
)
from test_cluster import keys_in
from test_slot_moves import status

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]

FAULTS = int(os.environ.get("REDOUBT_SYNC_FAULTS", "16"))
CLUSTER_FAULTS = int(os.environ.get("REDOUBT_SYNC_CLUSTER_FAULTS", "8"))
SEED = os.environ.get("REDOUBT_SYNC_SEED", "1")
SHAPES = [(3, "memory"), (3, "everysec"), (2, "memory"), (2, "always")]
CLUSTER_SHAPES = ["memory", "everysec"]


@contextlib.contextmanager
def kill(victims):
    kill_all(victims)
    yield
    start_all(victims)


@contextlib.contextmanager
def kill_and_wipe(victims):
    with kill(victims):
        wipe(victims[0])
        yield


@contextlib.contextmanager
def terminate(victims):
    assert victims[0].stop() == 0
    yield
    victims[0].start()


@contextlib.contextmanager
def stall(victims):
    for victim in victims:
        victim.pause()
    yield
    for victim in victims:
        victim.resume()


@contextlib.contextmanager
def partition(victims):
    network = victims[0].world.network
    network.partition([victim.host for victim in victims])
    yield
    network.heal()


def inject(number, fault, victims, seconds):
    print(time.strftime("%T"), number, fault.__name__, [victim.name for victim in victims], f"{seconds} s", flush=True)
    with fault(victims):
        time.sleep(seconds)


@pytest.mark.parametrize("nodes, persistence", SHAPES)
def test_a_group_loses_nothing(world, nodes, persistence):
    rng = random.Random(f"{SEED} {nodes} {persistence}")
    hosts = [world.network.host() for _ in range(nodes + 3)]
    group = sync_group(world, nodes, *PERSISTENCE[persistence], hosts=hosts, down_after=1000, failover_timeout=3000)
    ledger = Ledger.on_group(group, hosts=hosts[:nodes])
    for number in range(FAULTS // len(SHAPES)):
        master = wait_healthy(group)
        replicas = rng.sample(others(group.data, master), nodes - 1)
        # One data node is always spared.
        victims = rng.choice([[master], [master], [master, *replicas[1:]], replicas[:1], replicas])
        victims += rng.sample(group.sentinels, rng.choice([0, 0, 1, 1, 2]))
        fault = rng.choice([kill, kill, kill_and_wipe, terminate, stall, partition, partition, partition])
        inject(number, fault, victims, rng.choice([0, 0.3, 1.2, 2.5, 2.5]))
        wait_healthy(group)
        ledger.verify()
    assert replication(wait_healthy(group))["sync_possible_loss_epoch"] == "0"
    ledger.close()
    same_data(*group.data)
    print(ledger.counts())


def test_the_same_clients_find_the_loss_in_async_mode(world):
    hosts = [world.network.host() for _ in range(5)]
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, hosts=hosts)
    master = group.wait_converged()
    ledger = Ledger.on_group(group, hosts=[master.host])
    with partition([master, group.sentinels[0]]):
        group.wait_new_master(master, sentinels=group.sentinels[1:])
        ledger.wait_writes()
    group.wait_converged()
    with pytest.raises(AssertionError, match="acknowledged writes are lost"):
        ledger.verify()


class Resharder:
    """Keeps moving these slot ranges to random masters."""

    def __init__(self, nodes, ranges, rng):
        self.nodes, self.ranges, self.rng = nodes, ranges, rng
        self.started = self.completed = 0
        self.target = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self):
        for slots in itertools.cycle(self.ranges):
            if self.stopping.wait(0.05):
                return
            # Replicas and the owner refuse, and any node may be down.
            with contextlib.suppress(redis.RedisError, OSError):
                self._move(slots, self.rng.choice(self.nodes))

    def _move(self, slots, target):
        name = target.cmd("CLUSTER", "MIGRATION", "IMPORT", slots[0], slots[-1], timeout=1)
        self.target = target
        self.started += 1
        while (seen := status(target, name)) and not seen["end_time"] and not self.stopping.wait(0.02):
            pass
        self.completed += seen.get("state") == "completed"

    def wait_next(self, counter):
        before = getattr(self, counter)
        wait_until(lambda: getattr(self, counter) > before, f"another migration has {counter}", RECOVERY, 0.002)

    def close(self):
        self.stopping.set()
        self.thread.join(RECOVERY)


@pytest.mark.parametrize("persistence", CLUSTER_SHAPES)
def test_a_cluster_loses_nothing_during_resharding(world, persistence):
    rng = random.Random(f"{SEED} {persistence}")
    hosts = [world.network.host() for _ in range(6)]
    nodes = sync_cluster(world, *PERSISTENCE[persistence], hosts=hosts)
    ranges = [range(first, first + 100) for first in (1000, 7000, 13000)]
    ledger = Ledger.on_cluster(nodes, [keys_in(slots, 1)[0] for slots in ranges], hosts=hosts, pause=0.04)
    resharder = world.background(Resharder(nodes, ranges, random.Random(SEED)))
    for number in range(CLUSTER_FAULTS // len(CLUSTER_SHAPES)):
        resharder.wait_next("completed")
        masters = wait_in_sync(nodes, 3)
        resharder.wait_next("started")
        time.sleep(rng.choice([0, 0.005, 0.02, 0.05]))
        victim = rng.choice([resharder.target, rng.choice(masters), rng.choice(masters), rng.choice(nodes)])
        fault = rng.choice([kill, kill, terminate, stall, partition, partition])
        inject(number, fault, [victim], rng.choice([0, 0.5, 2, 4]))
        wait_in_sync(nodes, 3)
        ledger.verify()
    resharder.wait_next("completed")
    resharder.close()
    ledger.verify()
    assert [replication(node)["sync_possible_loss_epoch"] for node in wait_in_sync(nodes, 3)] == ["0"] * 3
    print(f"{ledger.counts()}, {resharder.completed} of {resharder.started} migrations completed")
