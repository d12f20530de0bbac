"""Groups as examples/compose-django makes them: containers with names, addresses of their own and one volume, no files.

Each service is `redoubt container` in a network namespace; a container that is made anew may get another one's address.
"""

import contextlib
import shutil
import signal
import time
from pathlib import Path

import pytest

from harness import PATIENCE, Raw, wait_until
from test_containers import Container

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]

SENTINELS = ("redis-sentinel-1", "redis-sentinel-2", "redis-sentinel-3")
DOWN_AFTER = 3000


class Service(Container):
    """A container that can be made anew at another address; its name is known to all while it runs."""

    def __init__(self, compose, name, **variables):
        super().__init__(compose.world.dir, name, port=26379 if name in SENTINELS else 6379, cwd=compose.volume, **variables)
        self.compose, self.host = compose, None

    def start(self, host=None, wait=True):
        self.host = host or self.host
        self.prefix = ["ip", "netns", "exec", self.host.namespace]
        self.compose.tell_names(self)
        return super().start(wait)

    def cmd(self, *words):
        connection = Raw(self.host.ip, self.port, PATIENCE)
        try:
            return connection.command(*words)
        finally:
            connection.close()

    def stop(self, number=signal.SIGTERM):
        super().stop(number)
        if self.host:
            self.compose.tell_names()

    def role(self):
        return self.cmd("ROLE")[0].decode()

    def address(self):
        return [self.host.ip.encode(), str(self.port).encode()]


class Compose:
    """A master, a replica, three sentinels, and more replicas if wanted."""

    def __init__(self, world, replicas=1, **data):
        self.world, self.volume = world, world.dir / "data"
        self.volume.mkdir()
        open_to_all = {"ALLOW_EMPTY_PASSWORD": "yes", **data}
        self.redis = Service(self, "redis", REDIS_REPLICATION_MODE="master", **open_to_all)
        self.replicas = [
            Service(self, f"redis-replica-{n}", REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="redis",
                    **({"REDOUBT_NODE_NAME": f"replica-{n}"} if replicas > 1 else {}), **open_to_all)
            for n in range(replicas)
        ]
        self.sentinels = [
            Service(self, name, REDIS_MASTER_SET="redis", REDIS_MASTER_HOST="redis", REDIS_SENTINEL_QUORUM="2",
                    REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS=str(DOWN_AFTER))
            for name in SENTINELS
        ]
        self.data = [self.redis, *self.replicas]
        self.services = [*self.data, *self.sentinels]
        self.hosts, self.left = [], []
        # One address more than there are services.
        self.move(len(self.services) + 1)

    def move(self, count=None):
        """Another network: new addresses for all, and nobody at the old ones."""
        self.left += self.hosts
        self.hosts = [self.world.network.host() for _ in range(count or len(self.services))]
        for host in self.hosts:
            folder = Path("/etc/netns") / host.namespace
            folder.mkdir(parents=True)
            (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
            (folder / "hosts").write_text("")

    def tell_names(self, starting=None):
        known = [s for s in self.services if s.host and (s is starting or s.process)]
        text = "".join(f"{service.host.ip} {service.name}\n" for service in known)
        for host in self.hosts:
            (Path("/etc/netns") / host.namespace / "hosts").write_text(text)

    def up(self, hosts=None):
        for service, host in zip(self.services, hosts or self.hosts):
            service.start(host)

    def down(self):
        for service in reversed(self.services):
            service.stop()

    def never_time_out(self):
        """After the next start, no test can pass by waiting until an address counts as down."""
        for sentinel in self.sentinels:
            sentinel.environment["REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS"] = "600000"

    def settle(self):
        """All know each other, and the sentinels vote."""
        def settled():
            for sentinel in self.sentinels:
                state = self.state(sentinel)
                if (state["num-slaves"], state["num-other-sentinels"], state["flags"]) != (str(len(self.replicas)), "2", "master"):
                    return False
            return all(b"connected" in node.cmd("ROLE") for node in self.data if node.role() == "slave")
        wait_until(settled, "the group is complete", 60)
        # Started without state they give no votes for ten seconds.
        def voting():
            files = [path.read_text() for path in self.volume.rglob("sentinel.conf")]
            return len(files) == 3 and not any("Started without state" in text for text in files)
        wait_until(voting, "they vote", 60, 0.2)

    def state(self, sentinel):
        fields = [field.decode() for field in sentinel.cmd("SENTINEL", "MASTER", "redis")]
        return dict(zip(fields[::2], fields[1::2]))

    def listed(self, sentinel):
        """The replicas that a sentinel lists: address and flags."""
        entries = [dict(zip(e[::2], e[1::2])) for e in sentinel.cmd("SENTINEL", "REPLICAS", "redis")]
        return sorted((entry[b"ip"].decode(), entry[b"flags"].decode()) for entry in entries)

    def master(self):
        """The node that the sentinels name, if they agree and it is one."""
        named = {tuple(s.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "redis") or ()) for s in self.sentinels}
        nodes = [node for node in self.data if node.process and tuple(node.address()) in named]
        return nodes[0] if len(named) == 1 and nodes and nodes[0].role() == "master" else None

    def wait_master(self, but=None, timeout=PATIENCE):
        def found():
            node = self.master()
            return node if node is not but else None
        return wait_until(found, "the sentinels name a master", timeout)

    def incr(self):
        """What the example's /counter does."""
        return self.wait_master().cmd("INCR", "counter")

    def close(self):
        for service in self.services:
            service.stop(signal.SIGKILL)
        for host in self.left + self.hosts:
            shutil.rmtree(Path("/etc/netns") / host.namespace, ignore_errors=True)


@pytest.fixture
def compose_with(world):
    return lambda replicas, **data: world.background(Compose(world, replicas, **data))


@pytest.fixture
def compose(compose_with):
    return compose_with(1)


def writable_for(node, seconds):
    """How long a node takes writes, from now on, as far as one sees within so many seconds."""
    begin, last = time.monotonic(), 0.0
    while time.monotonic() - begin < seconds:
        # The sentinel that makes it a replica also closes its clients' connections.
        with contextlib.suppress(ConnectionResetError):
            if node.cmd("SET", "lost", "?") == b"OK":
                last = time.monotonic() - begin
        time.sleep(0.02)
    return last


def test_the_walk_through_loses_no_count(compose):
    """The README's steps, with the former master down or up when all is stopped."""
    compose.up()
    compose.settle()
    assert compose.incr() == 1
    count = 1
    for start_again in (False, True):
        stopped = compose.master()
        stopped.stop()
        compose.wait_master(but=stopped)
        assert compose.incr() == count + 1
        if start_again:
            stopped.start()
            assert stopped.role() == "slave", "right after its start"
            time.sleep(1)
            assert compose.incr() == count + 2
        last = compose.master()
        count = int(last.cmd("GET", "counter"))
        compose.down()
        compose.up()
        assert compose.wait_master() is last, "who was the master is it again"
        assert compose.incr() == count + 1
        count += 1
        compose.settle()


def test_identical_sentinels_keep_their_identities_through_down_and_up(compose):
    assert not [name for service in compose.services for name in service.environment if name.startswith("REDOUBT_")]
    compose.up()
    compose.settle()
    ids = [sentinel.cmd("SENTINEL", "MYID") for sentinel in compose.sentinels]
    assert len(set(ids)) == 3 and compose.incr() == 1
    compose.down()
    for service in compose.data + compose.sentinels[::-1]:
        service.start()
    assert [sentinel.cmd("SENTINEL", "MYID") for sentinel in compose.sentinels] == ids[::-1]
    compose.settle()
    master = compose.wait_master()
    wait_until(lambda: b"sync_copies:2" in master.cmd("INFO", "replication"), "the replica is a member again")
    master.stop(signal.SIGKILL)
    assert compose.wait_master(but=master, timeout=60).cmd("INCR", "counter") == 2


def test_a_former_master_takes_no_writes_when_it_restarts(compose):
    compose.up()
    compose.settle()
    former = compose.redis
    former.stop()
    new = compose.wait_master(but=former)
    for how in (signal.SIGTERM, signal.SIGKILL):
        former.start()
        assert writable_for(former, 2) == 0.0
        wait_until(lambda: b"connected" in former.cmd("ROLE"), "it follows")
        former.stop(how)
    # Killed as master it can't know; then it is told at once.
    former.start()
    wait_until(lambda: b"sync_member:1" in former.cmd("INFO", "replication"), "it is a member")
    new.stop(signal.SIGKILL)
    assert compose.wait_master(but=new) is former
    new.start()
    wait_until(lambda: new.role() == "slave", "it is told")


def test_without_a_kept_role_it_is_told_at_once(compose):
    """As with a volume that is new, or another make of server."""
    compose.up()
    compose.settle()
    former = compose.redis
    former.stop()
    compose.wait_master(but=former)
    for _ in range(2):
        (compose.volume / "redoubt-role").unlink(missing_ok=True)
        former.start()
        wait_until(lambda: former.role() == "slave", "it is told")
        wait_until(lambda: b"connected" in former.cmd("ROLE"), "it follows")
        former.stop()


def test_swapped_addresses(compose):
    """After a failover all is made anew, and the two nodes get each other's addresses."""
    compose.up()
    compose.settle()
    compose.redis.stop()
    compose.wait_master(but=compose.redis)
    compose.redis.start()
    wait_until(lambda: b"connected" in compose.redis.cmd("ROLE"), "it follows")
    assert compose.incr() == 1
    wait_until(lambda: compose.redis.cmd("GET", "counter") == b"1", "it is replicated")
    compose.down()
    first, second, *others = compose.hosts
    compose.never_time_out()
    compose.up([second, first, *others])
    begun = time.monotonic()
    # The sentinels first name the master's old address, where the other node refuses writes.
    compose.wait_master(but=compose.redis)
    assert compose.incr() == 2
    # And so it stays.
    master = compose.master()
    while time.monotonic() - begun < 15:
        assert master.cmd("SET", "key", "value") == b"OK"
        time.sleep(0.1)
    compose.settle()
    assert [ip for ip, _ in compose.listed(compose.sentinels[0])] == [n.host.ip for n in compose.data if n is not master]


def test_a_replica_that_comes_back_elsewhere_is_listed_once(compose):
    compose.up()
    compose.settle()
    [replica], free = compose.replicas, compose.hosts[-1]
    for restart_sentinels in (False, True):
        old = replica.host
        replica.stop()
        if restart_sentinels:
            for sentinel in compose.sentinels:
                sentinel.stop()
        replica.start(free)
        if restart_sentinels:
            for sentinel in compose.sentinels:
                sentinel.start()
        for sentinel in compose.sentinels:
            wait_until(lambda: compose.listed(sentinel) == [(free.ip, "slave")], "it is one replica, at its new address")
        free = old


@pytest.fixture
def stale(compose_with):
    """The group is down. The configured master was away when the last nine of ten counts came, with the first on its disk."""
    # A replica must not be saved by the time that its master takes for a full synchronization.
    compose = compose_with(2, REDOUBT_REPL_DISKLESS_SYNC_DELAY="0")
    compose.up()
    compose.settle()
    assert compose.incr() == 1
    wait_until(lambda: all(node.cmd("GET", "counter") == b"1" for node in compose.replicas), "it is replicated")
    assert compose.redis.cmd("SAVE") == b"OK"
    compose.redis.stop(signal.SIGKILL)
    compose.last = compose.wait_master(but=compose.redis)
    assert [compose.incr() for _ in range(9)] == list(range(2, 11))
    compose.down()
    return compose


def all_have(compose, count):
    compose.settle()
    wait_until(lambda: all(node.cmd("GET", "counter") == count for node in compose.data), "all have the last count")


def test_the_newest_data_win_when_all_addresses_change(stale):
    """`down`, another network, `up`: the configured master's older data must not win."""
    stale.move()
    stale.never_time_out()
    stale.up()
    assert stale.wait_master(but=stale.redis).cmd("INCR", "counter") == 11
    all_have(stale, b"11")


def test_the_newest_data_win_when_addresses_are_swapped(stale):
    """The same with the configured master at the last one's address, where the sentinels look."""
    hosts = {service: service.host for service in stale.services}
    hosts[stale.redis], hosts[stale.last] = stale.last.host, stale.redis.host
    stale.up([hosts[service] for service in stale.services])
    assert stale.wait_master(but=stale.redis).cmd("INCR", "counter") == 11
    all_have(stale, b"11")
