"""Groups and clusters in `replication-mode sync`, and clients that check the mode's promise."""

import ctypes
import itertools
import select
import shutil
import subprocess
import threading

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException
from redis.retry import Retry

from harness import PATIENCE, PRODUCT, redoubt_binary, wait_until
from test_cluster import build, members, view

SYNC = "replication-mode sync"
PERSISTENCE = {
    "memory": [],
    "rdb": ["save 3600 1"],
    "everysec": ["appendonly yes"],
    "always": ["appendonly yes", "appendfsync always"],
}
# Recovery may take several elections, and readmission backs off.
RECOVERY = 3 * PATIENCE
CLONE_NEWNET = 0x40000000


def replication(node):
    return node.info("replication")


def wait_fields(node, **expected):
    """Waits until INFO replication has these values, and returns all its fields."""
    def check():
        fields = replication(node)
        if any(fields.get(name) != str(value) for name, value in expected.items()):
            raise redis.RedisError(summary(fields))
        return fields
    return wait_until(check, f"{node.name} reports {expected}", RECOVERY, 0.05)


def summary(fields):
    return {name: value for name, value in fields.items() if name.startswith(("sync_", "replication_mode", "role"))}


def wait_in_sync(nodes, shards=1):
    """Waits until this many of the running nodes are masters that serve, and all are members. Returns the masters."""
    def check():
        seen = {node: replication(node) for node in nodes if node.alive()}
        masters = [node for node, fields in seen.items() if fields["role"] == "master"]
        is_healthy = (
            len(masters) == shards
            and all(fields.get("sync_member") == "1" and fields["sync_state"] != "blocked" for fields in seen.values())
            and all(fields.get("master_link_status", "up") == "up" for fields in seen.values())
            and sum(int(seen[master]["sync_copies"]) for master in masters) == len(seen)
        )
        if not is_healthy:
            raise redis.RedisError({node.name: summary(fields) for node, fields in seen.items()})
        return masters
    return wait_until(check, "every running node is in sync", RECOVERY, 0.05)


def wait_healthy(group):
    """Waits until every running node is a member and every running sentinel a voter. Returns the master."""
    def check():
        (master,) = wait_in_sync(group.data)
        states = [sentinel.master_state() for sentinel in group.sentinels if sentinel.alive()]
        seen = {(state.get("sync-voter"), state["flags"], int(state["port"])) for state in states}
        if seen != {("1", "master", master.tls_port or master.port)}:
            raise redis.RedisError(seen)
        return master
    return wait_until(check, "every sentinel is a voter and names the master", RECOVERY, 0.05)


def sync_group(world, nodes=3, *lines, **options):
    """A healthy group with three sentinels."""
    options.setdefault("down_after", 5000)
    group = world.group([PRODUCT] * nodes, [PRODUCT] * 3, data_lines=[SYNC, *lines], **options)
    wait_healthy(group)
    return group


def sync_cluster(world, *lines, hosts=None):
    """Six healthy nodes: three masters, then their replicas."""
    nodes = members(world, *[PRODUCT] * 6, hosts=hosts, lines=[SYNC, *lines])
    build(nodes[:3], nodes[3:])
    wait_in_sync(nodes, 3)
    return nodes


def owner_of(nodes, slot):
    """Waits until exactly one running node says that it owns the slot, and returns it."""
    def owns(node):
        ranges = [word.split("-") for word in view(node)[node.port]["slots"] if not word.startswith("[")]
        return any(int(ends[0]) <= slot <= int(ends[-1]) for ends in ranges)

    def check():
        owners = [node for node in nodes if node.alive() and owns(node)]
        return len(owners) == 1 and owners[0]
    return wait_until(check, f"slot {slot} has one owner", RECOVERY, 0.05)


def others(nodes, *excluded):
    return [node for node in nodes if node not in excluded]


def sentinel_lines(master, down_after=5000):
    return [
        f"sentinel monitor mymaster {master.ip} {master.tls_port or master.port} 2",
        f"sentinel down-after-milliseconds mymaster {down_after}",
        "sentinel failover-timeout mymaster 10000",
    ]


def wipe(node):
    """Deletes all that a stopped process has stored, except its configuration file and log."""
    for path in others(node.dir.iterdir(), node.config_path, node.log_path):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def start_all(nodes):
    for node in nodes:
        node.start(wait=False)
    for node in nodes:
        node.wait_ready()


def kill_all(nodes):
    """Kills the processes at the same moment, as a power cut would."""
    for node in nodes:
        node.pause()
    for node in nodes:
        node.kill9()


def is_silent(connection):
    """Whether nothing arrives for a moment. A slow machine can only make this true."""
    return not connection.buffer and not select.select([connection.socket], [], [], 0.3)[0]


def redoubt(*words):
    return subprocess.run(
        [redoubt_binary(), *map(str, words)], stdin=subprocess.DEVNULL, capture_output=True, text=True,
        timeout=2 * RECOVERY,
    )


class Ledger:
    """redis-py clients that append unique values to lists and read the lists' lengths.

    RPUSH returns the value's position, so `verify` knows where each acknowledged value must be. A read is stale if it
    returns less than an operation that completed before it began. There is one client for each of `hosts`, inside that
    network namespace, so that both sides of a partition have clients.
    """

    def __init__(self, world, connect, keys, hosts=(None, None), pause=0.02):
        self.connect, self.keys, self.pause = connect, keys, pause
        self.acknowledged = {key: [] for key in keys}
        self.floor = dict.fromkeys(keys, 0)
        self.refused, self.stale, self.errors, self.crashes = set(), [], [], []
        self.reads = 0
        self.lock, self.stopping = threading.Lock(), threading.Event()
        self.threads = [threading.Thread(target=self._run, args=pair, daemon=True) for pair in enumerate(hosts)]
        for thread in self.threads:
            thread.start()
        world.background(self)
        self.wait_writes()

    @classmethod
    def on_group(cls, group, **options):
        def connect():
            return group.redis_py().master_for(group.name, retry=Retry(NoBackoff(), 0), socket_connect_timeout=1)
        return cls(group.world, connect, ["ledger"], **options)

    @classmethod
    def on_cluster(cls, nodes, keys=("a", "b", "c"), **options):
        """The default keys belong to the third, first and second master."""
        def connect():
            return RedisCluster(
                startup_nodes=[ClusterNode(node.ip, node.port) for node in nodes],
                password=nodes[0].password, decode_responses=True, socket_timeout=1, socket_connect_timeout=1,
                retry=Retry(NoBackoff(), 0),
            )
        return cls(nodes[0].world, connect, keys, **options)

    def _run(self, number, host):
        try:
            if host:
                with open(f"/run/netns/{host.namespace}") as namespace:
                    assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
            self._work(number)
        except Exception as error:
            self.crashes.append(error)
            raise

    def _work(self, number):
        client = None
        for count, key in enumerate(itertools.cycle(self.keys)):
            for operation in (self._write, self._read):
                if self.stopping.wait(self.pause):
                    return
                try:
                    client = client or self.connect()
                    operation(client, key, f"{number}:{count}")
                except (redis.RedisError, RedisClusterException, OSError) as error:
                    self.errors.append(repr(error))

    def _write(self, client, key, value):
        try:
            position = client.rpush(key, value)
        except redis.ResponseError:
            self.refused.add(value)
            raise
        with self.lock:
            self.acknowledged[key].append((position, value))
            self.floor[key] = max(self.floor[key], position)

    def _read(self, client, key, _):
        floor = self.floor[key]
        if isinstance(client, RedisCluster):
            length = client.llen(key)
        else:
            # Outside a cluster a demoted master answers reads too, and a replica may be stale.
            before, length, after = client.pipeline(transaction=False).role().llen(key).role().execute()
            if (before[0], after[0]) != ("master", "master"):
                return
        with self.lock:
            self.reads += 1
            self.floor[key] = max(self.floor[key], length)
            if length < floor:
                self.stale.append((key, length, floor))

    def wait_writes(self, count=4):
        """Waits for this many more acknowledged writes to each list."""
        targets = {key: len(done) + count for key, done in self.acknowledged.items()}

        def check():
            assert not self.crashes
            if any(len(self.acknowledged[key]) < target for key, target in targets.items()):
                raise redis.RedisError(self.errors[-3:])
            return True
        wait_until(check, "writes are acknowledged", RECOVERY)

    def verify(self):
        """Waits until writes succeed, and checks everything so far. The clients keep running."""
        self.wait_writes()
        with self.lock:
            acknowledged = {key: list(done) for key, done in self.acknowledged.items()}

        def read():
            try:
                with self.connect() as client:
                    return {key: client.lrange(key, 0, -1) for key in self.keys}
            except RedisClusterException as error:
                raise redis.RedisError(error) from error

        for key, values in wait_until(read, "the lists can be read", RECOVERY).items():
            lost = [(at, value) for at, value in acknowledged[key] if values[at - 1:at] != [value]]
            assert not lost, f"{key}: {len(lost)} of {len(acknowledged[key])} acknowledged writes are lost: {lost[:5]}"
            assert len(set(values)) == len(values), f"{key}: a write was executed twice"
            assert not self.refused.intersection(values), f"{key}: a write was executed in spite of an error reply"
        assert self.reads and not self.stale

    def counts(self):
        return f"{sum(map(len, self.acknowledged.values()))} acknowledged writes, {self.reads} reads"

    def close(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(PATIENCE)
