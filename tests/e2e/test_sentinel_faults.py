"""Faults that operators of Sentinel meet: reused addresses, partial outages, sick masters, refused commands."""

import contextlib
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PRODUCT, RespError, encode, free_port, same_data, text, wait_until
from network import sh
from test_field_addresses import replicas_of
from test_tls import certs, tls_lines, tls_server  # noqa: F401

pytestmark = pytest.mark.redoubt_only

# A down-after that no test waits out, in ms.
NO_TIMEOUT = 3_600_000


def watched(world, nodes=2, sentinels=1, down_after=NO_TIMEOUT, **options):
    """A group whose nodes all have the key `ours`, and know their group's id."""
    quorum = sentinels // 2 + 1
    group = world.group([PRODUCT] * nodes, [PRODUCT] * sentinels, quorum=quorum, down_after=down_after, **options)
    group.poll_often()
    group.data[0].cmd("SET", "ours", "kept")
    same_data(*group.data)
    wait_group_id(group.sentinels, group.data)
    return group


def identity(node):
    return (node.dir / f"redoubt-id-{node.port}").read_text()


def wait_group_id(sentinels, nodes):
    def saved():
        ids = {re.search(r"^# redoubt-group id=(\w*)|\Z", s.config_text(), re.M)[1] for s in sentinels}
        return all(id and id in identity(node) for id in ids for node in nodes)

    wait_until(saved, "all have saved the group's id")


def lone_sentinel(world, port, nodes, *lines):
    """A sentinel that reaches the master of these two nodes at `port`."""
    sentinel = world.sentinel(
        PRODUCT,
        f"sentinel myid {random.randbytes(20).hex()}",
        f"sentinel monitor mymaster 127.0.0.1 {port} 1",
        f"sentinel down-after-milliseconds mymaster {NO_TIMEOUT}",
        *lines,
    )
    sentinel.cmd("SENTINEL", "DEBUG", "INFO-PERIOD", 200)
    wait_until(lambda: replicas_of(sentinel), "the replica is known")
    sentinel.wait_linked()
    wait_group_id([sentinel], nodes)
    return sentinel


def start_at(node, port):
    """Starts a stopped node at another port, with its directory."""
    node.config_path.write_text(node.config_text().replace(f"port {node.port}\n", f"port {port}\n"))
    node.port = port
    return node.start()


def calls(node, command):
    """How often the node was sent a command."""
    fields = node.info("commandstats").get(f"cmdstat_{command}", "")
    return sum(map(int, re.findall(r"(?:^|rejected_)calls=(\d+)", fields)))


def wait_pings(node, count=3):
    """Gives the sentinels time to act, counted in their pings."""
    before = calls(node, "ping")
    wait_until(lambda: calls(node, "ping") >= before + count, f"{node.name} is pinged {count} times")


def ckquorum(sentinel):
    return str(text(sentinel.raw().command("SENTINEL", "CKQUORUM", "mymaster")))


@pytest.mark.full
def test_a_stranger_at_the_old_masters_address_is_reported_and_left_alone(world):
    # Sentinels that have peers to ask demote an old master at once.
    group = watched(world, sentinels=3)
    old, new = group.data
    stranger = world.server(PRODUCT)
    stranger.cmd("SET", "theirs", "kept")
    stranger.cmd("SAVE")
    stranger.kill9()
    old.kill9()
    group.wait_new_master(old)
    start_at(stranger, old.port)
    for sentinel in group.sentinels:
        sentinel.wait_log(rf"\+stranger slave \S+:{old.port} .*unknown history")
    wait_pings(new, 15)
    assert (stranger.role_name(), stranger.cmd("KEYS", "*")) == ("master", ["theirs"])
    assert new.cmd("KEYS", "*") == ["ours"]


@pytest.mark.full
def test_another_masters_replica_at_a_reused_address_is_not_promoted(world):
    group = watched(world, nodes=3)
    master, replica, retired = group.data
    foreign, stranger = world.pair("replica-priority 1")
    foreign.cmd("SET", "theirs", "x" * 100_000)
    same_data(foreign, stranger)
    stranger.cmd("SAVE")
    stranger.kill9()
    retired.kill9()
    start_at(stranger, retired.port).wait_link_up()
    group.sentinels[0].wait_log(rf"\+stranger slave \S+:{retired.port} ")
    master.kill9()
    assert group.wait_new_master(master) is replica
    wait_pings(replica)
    assert stranger.info("replication")["master_port"] == str(foreign.port)
    assert [node.cmd("KEYS", "*") for node in (replica, stranger)] == [["ours"], ["theirs"]]


@pytest.mark.full
def test_a_sentinel_at_a_reused_address_does_not_merge_two_groups_of_one_name(world):
    first = watched(world, sentinels=3)
    first.data[0].kill9()
    first.wait_new_master(first.data[0])
    master, replica = second = world.pair()
    master.cmd("SET", "theirs", "kept")
    sentinel = lone_sentinel(world, master.port, second)
    sentinel.stop()
    first.sentinels[2].kill9()
    start_at(sentinel, first.sentinels[2].port)
    sentinel.wait_linked()
    survivor = first.data[1]
    hellos = calls(survivor, "publish")
    wait_until(lambda: calls(survivor, "publish") >= hellos + 6, "the first group has sent three rounds of hellos")
    assert sentinel.master_addr() == (master.ip, master.port)
    assert sentinel.cmd("SENTINEL", "SENTINELS", "mymaster") == []
    assert master.cmd("KEYS", "*") == replica.cmd("KEYS", "*") == ["theirs"]


@pytest.mark.full
@pytest.mark.root
def test_an_old_master_that_returns_at_another_address_is_found_again(world):
    *hosts, elsewhere = (world.network.host() for _ in range(4))
    group = watched(world, hosts=hosts)
    (old, new), [sentinel] = group.data, group.sentinels
    wait_until(lambda: f":{new.port}" in identity(old), "the master has saved its peer")
    old.cmd("SAVE")
    old.kill9()
    group.wait_new_master(old)
    new.cmd("SET", "later", "kept")
    old.config_path.write_text(old.config_text().replace(old.ip, elsewhere.ip))
    old.host, old.ip = elsewhere, elsewhere.ip
    old.start().wait_replica_of(new)
    # The link can be up before the sentinel's transaction ends with CLIENT KILL.
    wait_until(lambda: old.cmd("MGET", "ours", "later") == ["kept", "kept"], "it has both keys")
    wait_until(lambda: [entry["ip"] for entry in replicas_of(sentinel)] == [old.ip], "it is listed once")


@pytest.mark.full
@pytest.mark.root
def test_nothing_is_lost_when_only_the_sentinels_lose_the_master(world):
    group = watched(world, hosts=[world.network.host() for _ in range(3)])
    (old, new), [sentinel] = group.data, group.sentinels

    def count():
        client, acknowledged = old.raw(), 0
        with contextlib.suppress(OSError):
            while isinstance(reply := client.command("INCR", "n"), int):
                acknowledged = reply
                time.sleep(0.002)
        return acknowledged

    with ThreadPoolExecutor() as pool:
        counting = pool.submit(count)
        try:
            wait_until(lambda: new.cmd("GET", "n"), "the client writes")
            sh("ip", "-n", old.host.namespace, "route", "add", "blackhole", sentinel.ip)
            sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 3000)
            group.wait_new_master(old)
            wait_pings(new)
        finally:
            old.kill9()
    assert 0 < counting.result() <= int(new.cmd("GET", "n"))


@pytest.mark.full
def test_a_master_behind_a_restarting_proxy_acknowledges_nothing_that_is_lost(world):
    master = world.server(PRODUCT)
    proxy = world.proxy(master.port)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {proxy.port}")
    master.cmd("SET", "ours", "kept")
    same_data(master, replica)
    sentinel = lone_sentinel(world, proxy.port, [master, replica])
    direct = master.raw()
    proxy.refuse = True
    proxy.cut()
    wait_until(lambda: sentinel.master_addr()[1] == replica.port, "the master is taken for crashed")
    direct.send(encode("SET", "ours", "lost"))
    master.wait_blocked()
    proxy.refuse = False
    master.wait_replica_of(replica)
    with contextlib.suppress(ConnectionError):
        assert isinstance(direct.read(), RespError)
    assert master.cmd("GET", "ours") == replica.cmd("GET", "ours") == "kept"


@pytest.mark.full
@pytest.mark.parametrize("fault", ["hung", "paused"])
def test_a_manual_failover_replaces_a_stuck_master_and_no_order_fires_later(world, fault):
    group = watched(world, nodes=3, sentinels=3)
    old, sentinel = group.data[0], group.sentinels[0]
    if fault == "hung":
        old.pause()
    else:
        old.cmd("CLIENT", "PAUSE", NO_TIMEOUT, "WRITE")
        wait_pings(group.data[1], 9)
    assert sentinel.cmd("SENTINEL", "FAILOVER", "mymaster") == "OK"
    new = group.wait_new_master(old)
    new.cmd("SET", "later", "kept")
    if fault == "hung":
        orders = 0
        old.resume()
    else:
        # A paused master may have handed over itself. Its demotion closes connections.
        [orders] = wait_until(lambda: [calls(old, "failover")], "the old master answers")
        wait_until(lambda: old.cmd("CLIENT", "UNPAUSE"), "the pause ends")
    assert group.wait_converged() is new
    same_data(*group.data)
    assert old.cmd("MGET", "ours", "later") == ["kept", "kept"]
    assert calls(old, "failover") == orders
    assert sentinel.event_names().count("+switch-master") == 1


@pytest.mark.full
@pytest.mark.parametrize("obstacle", ["oom", "no-config"])
def test_promotion_and_demotion_work_on_nodes_that_refuse_commands(world, obstacle):
    group = watched(world, data_lines=['rename-command CONFIG ""'] if obstacle == "no-config" else [])
    (old, new), [sentinel] = group.data, group.sentinels
    if obstacle == "oom":
        for node in group.data:
            node.cmd("CONFIG", "SET", "maxmemory", 1)
        assert old.raw().command("SET", "more", "x").startswith("OOM")
    old.pause()
    sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 3000)
    group.wait_new_master(old)
    sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", NO_TIMEOUT)
    old.resume()
    assert group.wait_converged() is new
    assert old.cmd("GET", "ours") == "kept"


@pytest.mark.full
@pytest.mark.parametrize("first", ["sentinel", "nodes"])
def test_a_password_rotates_in_any_order_and_ckquorum_shows_the_refusal(world, first):
    group = watched(world, password="old-secret")
    (master, replica), [sentinel] = group.data, group.sentinels

    def change_sentinel():
        sentinel.cmd("SENTINEL", "SET", "mymaster", "auth-pass", "new-secret")

    def change_nodes():
        for node in group.data:
            node.cmd("CONFIG", "SET", "requirepass", "new-secret", "masterauth", "new-secret")
            node.password = "new-secret"
            node.cmd("CLIENT", "KILL", "TYPE", "normal")

    begin, finish = (change_sentinel, change_nodes) if first == "sentinel" else (change_nodes, change_sentinel)
    begin()
    for node in group.data:
        refusal = f"At {node.ip}:{node.port}: AUTH was refused: WRONGPASS"
        wait_until(lambda: refusal in ckquorum(sentinel), "CKQUORUM shows the refusal")
        sentinel.wait_log(refusal)
    finish()
    wait_until(lambda: ckquorum(sentinel).endswith("can be reached"), "CKQUORUM has no warning")
    wait_pings(master)
    group.wait_linked()
    assert "+try-failover" not in sentinel.event_names()
    assert "-secret" not in sentinel.log()
    master.kill9()
    assert group.wait_new_master(master) is replica


@pytest.mark.full
def test_a_tls_master_at_maxclients_is_not_taken_for_crashed(world, certs):
    secure = "tls-replication yes"
    master = tls_server(world, certs, PRODUCT, secure)
    replica = tls_server(world, certs, PRODUCT, secure, f"replicaof 127.0.0.1 {master.tls_port}")
    replica.wait_link_up()
    sentinel = lone_sentinel(world, master.tls_port, [master, replica], *tls_lines(certs, free_port(), secure))
    admin = master.client(single_connection_client=True)
    admin.config_set("maxclients", 1)
    for kind in ("normal", "pubsub"):
        assert admin.client_kill_filter(_type=kind) >= 1
        before = admin.info("stats")["rejected_connections"]
        wait_until(lambda: admin.info("stats")["rejected_connections"] > before, "the sentinel is turned away")
        wait_pings(replica)
    assert admin.set("ours", "kept")
    admin.config_set("maxclients", 100)
    sentinel.wait_linked()
    assert "+try-failover" not in sentinel.event_names()
    assert (master.role_name(), replica.role_name()) == ("master", "slave")


@pytest.mark.full
def test_a_young_group_fails_over_without_waiting_to_vote(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=NO_TIMEOUT, fresh=True)
    old = group.data[0]
    old.cmd("SET", "ours", "kept")
    same_data(*group.data)
    wait_pings(old, 9)
    old.kill9()
    assert group.wait_new_master(old).cmd("GET", "ours") == "kept"
    assert not any("may have voted before" in sentinel.log() for sentinel in group.sentinels)


@pytest.mark.full
def test_a_script_that_outlasts_its_master_is_not_acknowledged(world):
    group = watched(world, down_after=1000, data_lines=["busy-reply-threshold 100"])
    old = group.data[0]
    link = old.raw()
    link.socket.settimeout(120)
    script = "redis.call('del', KEYS[1]) local t = os.clock() while os.clock() - t < 6 do end return 1"
    link.send(encode("EVAL", script, 1, "ours"))
    assert link.socket.recv(100) == b""
    assert group.wait_new_master(old).cmd("GET", "ours") == "kept"


@pytest.mark.full
def test_a_master_that_returns_with_a_torn_aof_is_replaced(world):
    group = watched(world, data_lines=["appendonly yes"], sentinel_lines=["sentinel crash-grace mymaster 0"])
    old, replica = group.data
    old.cmd("SET", "ours", "older")
    old.cmd("SET", "ours", "newest")
    same_data(old, replica)
    old.kill9()
    [part] = old.dir.glob("appendonlydir/*.incr.aof")
    part.write_bytes(part.read_bytes().partition(b"older\r\n")[0] + b"older\r\n")
    old.start()
    assert group.wait_new_master(old).cmd("GET", "ours") == "newest"
    wait_until(lambda: old.cmd("GET", "ours") == "newest", "the old master has the write again")
