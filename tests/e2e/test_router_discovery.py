"""How the router finds masters: seeds, names, identities and outages."""

import urllib.error

import pytest

from harness import PATIENCE, PRODUCT, encode, wait_until
from router_support import OVER, TAG, OverGroup, Router
from sync_support import RECOVERY, kill_all, others, sync_group, wait_healthy
from test_cluster import address

pytestmark = pytest.mark.redoubt_only


class NamedRouter(Router):
    """It resolves names only from the file `hosts` in the world's directory."""

    def command(self):
        (self.dir / "nsswitch.conf").write_text("hosts: files\n")
        (self.dir / "host.conf").write_text("multi on\n")
        mounts = f"mount --bind {self.world.dir}/hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf"
        script = f'{mounts} && RESOLV_HOST_CONF=host.conf exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, "sh", *super().command()]


def monitor(world, master, *lines, kind=PRODUCT, **options):
    return world.sentinel(kind, f"sentinel monitor mymaster 127.0.0.1 {master.port} 1", *lines, **options)


def take_address(world, old, kind, *lines, **options):
    """Starts an unrelated server at the port of a dead one."""
    new = world.server(kind, *lines, f"port {old.port}", start=False, **options)
    new.port = old.port
    return new.start()


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("password", [None, "secret"])
def test_a_stranger_at_the_masters_address_gets_no_request(world, kind, password):
    lines = [f"requirepass {password}"] if password else []
    master = world.server(kind, *lines, password=password)
    sentinel = monitor(world, master, *[f"sentinel auth-pass mymaster {password}"] * len(lines))
    wait_until(lambda: sentinel.master_state()["runid"], "the sentinel knows the master")
    router = Router(world, "--sentinel", address(sentinel), "--hold-timeout", 1000)
    router.wait_log("Routing to the master")
    old = router.raw(password=password)
    assert old.command("SET", "k", 1) == b"OK"
    # The router's own check must suffice: the sentinel has not noticed yet.
    sentinel.pause()
    master.kill9()
    stranger = take_address(world, master, kind, *lines, password=password)
    assert old.command("SET", "k", 2).startswith("MASTERDOWN")
    new = router.raw()
    new.send((encode("AUTH", password) if password else b"") + encode("SET", "k", 3))
    assert any(isinstance(reply := new.read(), str) and reply.startswith("MASTERDOWN") for _ in range(2))
    assert stranger.cmd("DBSIZE") == 0
    router.wait_log("does not have the expected node's ID")


def test_a_stranger_gets_no_password(world):
    group = world.group([PRODUCT], [PRODUCT], quorum=1, down_after=60000, password="secret")
    router = Router(world, "--sentinel", address(group.sentinels[0]), "--hold-timeout", 1000)
    router.wait_log("Routing to the master")
    client = router.raw(password="secret")
    group.sentinels[0].pause()
    group.data[0].kill9()
    stranger = take_address(world, group.data[0], PRODUCT, "requirepass other", password="other")
    assert client.command("GET", "k").startswith("MASTERDOWN")
    assert stranger.cmd("ACL", "LOG") == []


def test_a_restarted_master_is_used_while_no_sentinel_answers(world):
    deployment = OverGroup(world, timeout=60000)
    router, sentinel = deployment.router, deployment.sentinel
    assert router.cmd("SET", "k", 1) and router.cmd("ROUTER", "PING")
    sentinel.kill9()
    wait_until(lambda: "No sentinel" in str(router.raw().command("ROUTER", "PING")), "the router reports the silence")
    assert (router.metric("source_up"), router.metric("master_up"), router.http("/readyz")) == (0, 0, "ok\n")
    with pytest.raises(urllib.error.HTTPError, match="503"):
        router.http("/master")
    deployment.replica.kill9()
    deployment.master.cmd("SAVE")
    deployment.master.kill9()
    deployment.master.start()
    assert router.raw().command("GET", "k") == b"1"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_it_learns_the_other_sentinels(world, kind):
    master, replica = world.pair()
    seed, other = (monitor(world, master, "requirepass s", kind=kind, password="s") for _ in range(2))
    wait_until(lambda: other.master_state()["num-slaves"] == "1", "the other sentinel knows the replica")
    router = Router(world, "--sentinel", address(seed), REDOUBT_ROUTER_PASSWORD="s")
    wait_until(lambda: "cmd=subscribe" in other.raw().command("CLIENT", "LIST").decode(), "the router listens to it")
    seed.kill9()
    other.cmd("SENTINEL", "RESET", "mymaster")
    wait_until(lambda: other.cmd("SENTINEL", "FAILOVER", "mymaster"), "a failover begins", 3 * PATIENCE)
    router.wait_log(f"Routing to the master {address(replica)}", timeout=3 * PATIENCE)


@pytest.mark.root
def test_every_address_of_a_name_is_asked_and_names_outlive_dns(world):
    old, new = world.server(PRODUCT), world.server(PRODUCT, "replica-announce-ip localhost")
    new.cmd("REPLICAOF", old.ip, old.port)
    new.wait_link_up()
    stale = monitor(world, world.server(PRODUCT))
    lines = ["sentinel resolve-hostnames yes", "sentinel announce-hostnames yes", "sentinel config-epoch mymaster 5"]
    current = monitor(world, old, *lines, "bind 127.0.0.2", f"port {stale.port}", start=False)
    current.ip, current.port = "127.0.0.2", stale.port
    current.start()
    wait_until(lambda: current.master_state()["num-slaves"] == "1", "the sentinel knows the replica")
    hosts = world.dir / "hosts"
    hosts.write_text("127.0.0.1 sentinels localhost\n127.0.0.2 sentinels\n")
    router = NamedRouter(world, "--sentinel", f"sentinels:{stale.port}")
    router.wait_log(f"Routing to the master {address(old)}")
    wait_until(lambda: router.cmd("SET", "k", 1) and new.cmd("GET", "k"), "a write reaches the replica")
    hosts.write_text("")
    router.wait_log("Cannot learn the master from localhost")
    wait_until(lambda: current.cmd("SENTINEL", "FAILOVER", "mymaster"), "a failover begins", 3 * PATIENCE)
    router.wait_log(f"Routing to the master {address(new)}", timeout=3 * PATIENCE)
    assert router.raw().command("INCR", "k") == 2


@pytest.mark.parametrize("over", OVER)
def test_a_long_outage_is_not_waited_for_again(world, over):
    lines = ["cluster-require-full-coverage no"] if over == "cluster" else []
    deployment = OVER[over](world, "--hold-timeout", 4000, timeout=600_000, lines=lines)
    router, master, key = deployment.router, deployment.master, TAG + "k"
    client = router.raw()
    assert client.command("SET", key, 1) == b"OK"
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 5)
    assert client.command("INCR", key).startswith("MASTERDOWN")
    replays = router.metric("replays_total")
    for connection in (client, router.raw()):
        assert connection.command("GET", key) == b"1"
        assert "NOREPLICAS" in connection.command("INCR", key)
    assert router.metric("replays_total") == replays
    # The next outage is held again.
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 0)
    assert client.command("INCR", key) == 2
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 5)
    client.send(encode("INCR", key))
    wait_until(lambda: router.metric("replays_total") > replays, "the request is held")
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 0)
    assert client.read() == 3


@pytest.mark.full
def test_a_dead_sentinels_answer_does_not_bring_back_a_former_master(world):
    group = sync_group(world, 3, down_after=1000)
    router = Router(world, "--sentinel", ",".join(map(address, group.sentinels)))
    old = wait_healthy(group)
    for number in range(2):
        assert router.cmd("SET", "key", number) == "OK"
        if number:
            group.sentinels[0].kill9()
        old.kill9()
        successor = group.wait_new_master(old, RECOVERY)
        old.start()
        old = wait_healthy(group)
    assert router.cmd("GET", "key") == "1"
    routed = router.log().count("Routing to the master")
    kill_all([successor, *others(group.data, successor)])
    wait_until(lambda: "MASTERDOWN" in str(router.raw().command("ROUTER", "PING")), "the router knows of no master")
    assert router.log().count("Routing to the master") == routed


def test_sentinels_that_name_no_master_still_count_as_sources(world):
    group = sync_group(world, 2, down_after=1000)
    router = Router(world, "--sentinel", ",".join(map(address, group.sentinels)))
    assert router.cmd("SET", "key", 1) == "OK"
    kill_all(group.data)
    for node in group.data[1:]:
        node.start()
    for sentinel in group.sentinels:
        wait_until(lambda: sentinel.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") is None, "it names none")
    wait_until(lambda: "MASTERDOWN" in str(router.raw().command("ROUTER", "PING")), "the router knows of no master")
    assert "malformed" not in router.log()
