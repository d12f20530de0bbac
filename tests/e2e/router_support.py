"""`redoubt router` in front of a Sentinel group or a cluster, and the faults that its tests inject."""

import base64
import os
import threading
import urllib.request

from redis.crc import key_slot

from harness import PATIENCE, PRODUCT, RELEASES, Process, encode, free_port, redoubt_binary, wait_until
from programs import Aside
from sync_support import owner_of
from test_cluster import address, build, members, node_id, wait_whole

# Keys with this tag share a shard with database 1.
TAG = next(f"{{{n}}}" for n in range(99999) if key_slot(b"%d" % n) == key_slot(b"redoubt-db1"))


class Router(Process):
    """Starts at once. Other keyword arguments are environment variables."""

    def __init__(self, world, *args, kind=PRODUCT, **environment):
        super().__init__(world, kind, "router", f"router-{len(world.processes)}", [], args=map(str, args))
        self.http_port = free_port()
        self.environment = {**os.environ, **environment}
        world.processes.append(self)
        self.start(wait=False).wait_log("Ready to accept connections")

    def command(self):
        ports = ["--port", str(self.port), "--http-port", str(self.http_port)]
        return [RELEASES.get(self.kind) or redoubt_binary(), "router", "--bind", self.ip, *ports, *self.args]

    def http(self, path, login=None):
        headers = {"Authorization": b"Basic " + base64.b64encode(login.encode())} if login else {}
        request = urllib.request.Request(f"http://{self.ip}:{self.http_port}{path}", headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE) as response:
            return response.read().decode()

    def metric(self, name, login=None):
        samples = dict(line.split() for line in self.http("/metrics", login).splitlines() if not line.startswith("#"))
        return float(samples[f"redoubt_router_{name}"])


def pipeline(connection, *lines):
    """Sends the commands at once, and returns one reply for each."""
    connection.send(b"".join(encode(*line.split()) for line in lines))
    return [connection.read() for _ in lines]


def open_slot(slot, source, target):
    target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", node_id(source))
    source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", node_id(target))


def move_key_by_key(slot, source, target):
    open_slot(slot, source, target)
    connection = source.raw()
    while keys := connection.command("CLUSTER", "GETKEYSINSLOT", slot, 10):
        assert connection.command("MIGRATE", target.ip, target.port, "", 0, 30000, "KEYS", *keys) in (b"OK", b"NOKEY")
    for node in (target, source):
        node.cmd("CLUSTER", "SETSLOT", slot, "NODE", node_id(target))


class Deployment:
    """Nodes behind a router. Faults hit the master that has database 1 and the keys with TAG."""

    def fail(self, fault):
        """Returns the new master once the router uses it."""
        mark = self.router.log_mark()
        self.inject(fault)
        return self.wait_switched(mark)

    def inject(self, fault):
        old, offset = self.master, self.master.offset()
        wait_until(lambda: self.replica.offset() >= offset, "the replica has the earlier writes")
        {
            "kill": old.kill9,
            "stall": old.pause,
            "stop": old.stop,
            "switchover": self.switch_over,
            "partition": lambda: old.world.network.partition([old.host]),
        }[fault]()

    def wait_switched(self, mark):
        self.master, self.replica = self.replica, self.master
        self.router.wait_log(f"Routing to the master {address(self.master)}", mark, 3 * PATIENCE)
        return self.master

    def repair(self, fault):
        old = self.replica
        if fault == "stall":
            old.resume()
        elif fault == "partition":
            old.world.network.heal()
        elif not old.alive():
            old.start()
        old.wait_replica_of(self.master, 3 * PATIENCE)
        self.wait_settled()


class OverGroup(Deployment):
    """A master, a replica and one sentinel."""

    def __init__(self, world, *args, kind=PRODUCT, timeout=15000, hosts=False, lines=()):
        hosts = [world.network.host() for _ in range(3)] if hosts else None
        self.group = world.group([kind] * 2, [kind], quorum=1, down_after=timeout, hosts=hosts, data_lines=lines)
        self.nodes, (self.sentinel,) = self.group.data, self.group.sentinels
        self.master, self.replica = self.nodes
        self.router = Router(world, "--sentinel", address(self.sentinel), *args)

    def switch_over(self):
        wait_until(
            lambda: self.sentinel.cmd("SENTINEL", "FAILOVER", "mymaster", "COORDINATED"), "the switchover begins"
        )

    def wait_settled(self):
        self.group.poll_often()
        self.group.wait_linked()


class OverCluster(Deployment):
    """Three masters, and a replica for the one that faults hit."""

    def __init__(self, world, *args, kind=PRODUCT, timeout=15000, hosts=False, lines=()):
        hosts = [world.network.host() for _ in range(4)] if hosts else None
        self.nodes = members(world, *[kind] * 4, hosts=hosts, lines=[f"cluster-node-timeout {timeout}", *lines])
        self.masters, self.replica = self.nodes[:3], self.nodes[3]
        build(self.masters, [self.replica])
        self.master = owner_of(self.masters, key_slot(TAG.encode()))
        self.replica.cmd("CLUSTER", "REPLICATE", self.master.cmd("CLUSTER", "MYID"))
        self.replica.wait_replica_of(self.master)
        self.wait_settled()
        self.router = Router(world, "--cluster", address(self.master), *args)
        self.router.wait_log("Routing to the master")

    def switch_over(self):
        self.replica.cmd("CLUSTER", "FAILOVER")

    def wait_settled(self):
        wait_whole(self.nodes)


OVER = {"group": OverGroup, "cluster": OverCluster}


class Appenders:
    """Clients that append rising numbers to lists of their own, each in another way, and never send a number twice."""

    SCRIPT = "return(redis.call('RPUSH',KEYS[1],ARGV[1]))"
    STYLES = {
        "plain": lambda key, n: [f"RPUSH {key} {n} {n + 1}"],
        "pipeline": lambda key, n: [f"RPUSH {key} {n}", f"LLEN {key}", f"RPUSH {key} {n + 1}", "PUBLISH appended x"],
        "transaction": lambda key, n: ["MULTI", f"RPUSH {key} {n}", f"RPUSH {key} {n + 1}", "EXEC"],
        "script": lambda key, n: [f"EVAL {Appenders.SCRIPT} 1 {key} {n + i}" for i in range(2)],
    }

    def __init__(self, router):
        self.router, self.stopping = router, threading.Event()
        self.acknowledged = {style: [] for style in self.STYLES}
        self.errors, self.disconnects = [], []
        self.threads = [threading.Thread(target=self._run, args=(style,), daemon=True) for style in self.STYLES]
        for thread in self.threads:
            thread.start()
        router.world.background(self)
        self.wait_progress()

    def _run(self, style):
        connection, number = None, 0
        while not self.stopping.wait(0.003):
            number += 2
            try:
                connection = connection or self.router.raw(3 * PATIENCE)
                replies = pipeline(connection, *self.STYLES[style](TAG + style, number))
            except OSError as error:
                self.disconnects.append((style, error))
                connection = None
                continue
            if any(reply is None or isinstance(reply, str) for reply in replies):
                self.errors.append((style, replies))
            else:
                self.acknowledged[style] += [number, number + 1]

    def wait_progress(self):
        for style, numbers in self.acknowledged.items():
            target = len(numbers) + 10
            wait_until(lambda: len(numbers) >= target, f"{style} appends go on", 3 * PATIENCE)

    def verify(self, may_lose=False):
        self.wait_progress()
        self.close()
        assert not self.errors, self.errors[:5]
        for style, acknowledged in self.acknowledged.items():
            stored = [int(number) for number in self.router.cmd("LRANGE", TAG + style, 0, -1)]
            assert stored == sorted(set(stored)), f"{style}: doubled or reordered"
            assert may_lose or not set(acknowledged) - set(stored), f"{style}: lost"

    def close(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(5)


def url(router):
    return f"redis://{f':{router.password}@' if router.password else ''}{address(router)}"


def start_worker(router):
    words = ["-m", "celery", "-A", "router_site", "worker", "--concurrency", "1", "--loglevel", "INFO"]
    return Aside(words, router.world, "worker", E2E_REDIS_URL=url(router))


class Site:
    """A Celery worker and a Django process (libs/router_site.py) that know only the router's URL."""

    def __init__(self, router):
        self.worker = start_worker(router)
        self.site = Aside(["-u", "-m", "router_site"], router.world, "site", E2E_REDIS_URL=url(router))
        self.wait_rounds()

    def wait_rounds(self):
        """Waits until a round that starts from now on has succeeded."""

        def rounds():
            assert self.site.process.poll() is None, self.site.text()[-3000:]
            assert self.worker.process.poll() is None, self.worker.text()[-3000:]
            return self.site.text().count("round done")

        target = rounds() + 2
        wait_until(lambda: rounds() >= target, "the site and the worker work", 3 * PATIENCE, 0.1)
