"""Clients that share a router's trunk, or its process, stay independent and visible."""

import os
import socket
import subprocess
from pathlib import Path

import pytest

from harness import PATIENCE, PRODUCT, Raw, encode, text, wait_until
from network import Proxy
from node_support import PASSWORD, SETTLE, found, master_of, plan
from router_support import Router, pipeline
from sync_support import is_silent
from test_cluster import address
from test_router import MIB, lone
from test_router_replay import Site

pytestmark = pytest.mark.redoubt_only


def own_address(connection):
    return "{}:{}".format(*connection.socket.getsockname())


def shown_address(connection):
    return text(connection.command("CLIENT", "INFO")).split(" addr=")[1].split()[0]


def descriptors(process):
    return len(os.listdir(f"/proc/{process.process.pid}/fd"))


def login(machine):
    connection = Raw(machine.ip, machine.port, SETTLE)
    assert connection.command("AUTH", PASSWORD) == b"OK"
    return connection


def test_several_loops_and_workers_share_few_sockets(world):
    group = world.group([PRODUCT], [PRODUCT], quorum=1, down_after=60000, data_lines=["threads 3"])
    master, router = group.data[0], Router(world, "--sentinel", address(group.sentinels[0]), "--threads", 2)
    before, clients = descriptors(master), [router.raw() for _ in range(40)]
    for turn, workers in enumerate([3, 1, 2]):
        master.cmd("DEBUG", "ACTIVE-WORKERS", workers)
        for _ in range(25):
            for at, client in enumerate(clients):
                client.send(encode("INCR", at))
            assert len({client.read() for client in clients}) == 1
        assert clients[0].command("BLPOP", "nothing", 0.2) is None
        assert master.cmd("GET", 39) == str(25 * turn + 25)
    assert descriptors(master) < before + 20
    assert (router.metric("clients"), router.metric("requests_total")) == (40, 3003)
    assert router.stop() == 0


@pytest.mark.full
def test_one_loop_gives_work_to_every_worker(world):
    group = world.group([PRODUCT], [PRODUCT], quorum=1, down_after=60000, data_lines=["threads 3"])
    master, router = group.data[0], Router(world, "--sentinel", address(group.sentinels[0]), "--threads", 1)
    master.cmd("DEBUG", "ACTIVE-WORKERS", 3)
    clients = [router.raw() for _ in range(30)]
    for _ in range(100):
        for at, client in enumerate(clients):
            client.send(encode("INCR", at) * 20)
        assert len({tuple(client.read() for _ in range(20)) for client in clients}) == 1
    workers = [it for it in Path(f"/proc/{master.pid}/task").iterdir() if (it / "comm").read_text() == "worker\n"]
    used = sorted(int((worker / "schedstat").read_text().split()[0]) for worker in workers)
    assert used[-3] > sum(used) / 10


@pytest.mark.parametrize("size", [16, pytest.param(100, marks=pytest.mark.full)])
def test_a_large_value_a_slow_reader_and_a_long_script_delay_nobody(world, size):
    master, router = lone(world, "--threads", 1)
    master.cmd("CONFIG", "SET", "busy-reply-threshold", 600_000)
    large, script, other = (router.raw() for _ in range(3))
    value = os.urandom(size * MIB)
    large.send(encode("SET", "big", value) + encode("GET", "big"))
    wait_until(lambda: other.command("EXISTS", "big"), "the value is stored")
    assert large.read() == b"OK"
    script.send(encode("EVAL", "while true do end", 0))
    wait_until(lambda: b"cmd=eval" in other.command("CLIENT", "LIST"), "the script runs")
    assert [other.command("ECHO", n) for n in "ab"] == [b"a", b"b"]
    expected = b"$%d\r\n%s\r\n" % (len(value), value)
    assert large.buffer + large.socket.makefile("rb").read(len(expected) - len(large.buffer)) == expected
    assert is_silent(script)
    master.kill9()


def test_only_a_router_with_a_sentinels_rights_names_its_clients(world):
    master = world.server(PRODUCT, "requirepass data", "user proxy on >pw +replicaof", password="data")
    lines = [f"sentinel monitor mymaster 127.0.0.1 {master.port} 1", "sentinel auth-pass mymaster data"]
    source = "--sentinel", address(world.sentinel(PRODUCT, "user proxy on >pw +@all &*", *lines))
    secrets = {"REDOUBT_ROUTER_USER": "proxy", "REDOUBT_ROUTER_PASSWORD": "pw"}
    router, anonymous = Router(world, *source, "--log-in-to-nodes", **secrets), Router(world, *source, **secrets)
    assert router.raw().command("GET", "k").startswith("NOAUTH")
    known = router.raw(password="data")
    assert shown_address(known) == own_address(known)
    master.cmd("ACL", "SETUSER", "proxy", "-replicaof")
    for way in (router, anonymous):
        first, second = way.raw(password="data"), way.raw(password="data")
        assert shown_address(first) != own_address(first)
        assert second.command("CLIENT", "KILL", "ADDR", shown_address(first)) == 1
        assert (first.read_all(), second.command("PING")) == (b"", b"PONG")
    assert master.cmd("ACL", "LOG") == []


@pytest.mark.parametrize("replay", ["yes", "no"])
def test_a_silent_router_gets_no_job_and_waits_again_when_it_returns(world, replay):
    master, router = lone(world, "--replay", replay)
    worker = router.raw()
    worker.send(encode("BLPOP", "jobs", 0))
    master.wait_blocked(1)
    router.pause()
    master.wait_blocked(0)
    master.cmd("RPUSH", "jobs", "job")
    assert master.cmd("LLEN", "jobs") == 1
    router.resume()
    assert worker.read() == [b"jobs", b"job"]


@pytest.mark.parametrize("channels", ["yes", "no"])
def test_a_request_that_has_run_is_answered_however_its_connection_ends(world, channels):
    site = Site(world, "--channels", channels, "--max-held-bytes", "1mb")
    popper, leaver, killed, greedy = (site.connect() for _ in range(4))
    killed_id, admin = killed.command("CLIENT", "ID"), site.master.raw()
    popper.command("RPUSH", "jobs", "job")
    frozen, watched = (node for node in site.group.data if node is not site.master)
    frozen.pause()
    popper.send(encode("BLPOP", "jobs", 0))
    for connection, key in ((leaver, "a"), (killed, "b"), (greedy, "c")):
        connection.send(encode("INCR", key))
    wait_until(lambda: watched.cmd("EXISTS", *"abc") == 3 and not watched.cmd("EXISTS", "jobs"), "all have run")
    for connection in (popper, leaver):
        connection.socket.shutdown(socket.SHUT_WR)
    admin.command("CLIENT", "KILL", "ID", killed_id)
    greedy.send(b"*2\r\n$4\r\nECHO\r\n$9000000\r\n" + bytes(2 * MIB))
    wait_until(lambda: site.router.metric("limit_closes_total") == 1, "the limit applies")
    frozen.resume()
    assert popper.read_all() == encode("jobs", "job")
    assert leaver.read_all() == killed.read_all() == b":1\r\n"
    assert greedy.read_all().startswith(b":1\r\n-ERR This connection has exceeded")


def test_a_refused_multi_and_a_tunnel_behave_as_on_the_node(world):
    master, router = lone(world, "--replay", "yes")
    master.cmd("ACL", "SETUSER", "app", "on", ">pw", "+@all", "-multi", "~*")
    lines = "AUTH app pw", "SET n 0", "MULTI", "INCR n", "EXEC", "GETDEL n"
    assert pipeline(router.raw(), *lines) == pipeline(master.raw(), *lines)
    tunnel = router.raw()
    assert tunnel.command("REPLCONF", "capa", "eof") == b"OK"
    tunnel.send(encode("INCR", "n"))
    tunnel.socket.shutdown(socket.SHUT_WR)
    assert tunnel.read_all() == b":1\r\n"


def test_the_client_socket_replaces_only_a_stale_socket(world):
    path = world.dir / "s"
    _, router = lone(world, "--client-socket", path, "--client-socket-perm", 600)
    assert path.stat().st_mode & 0o777 == 0o600
    router.kill9()
    assert Router(world, *router.args).stop() == 0 and not path.exists()
    path.write_text("mine")
    refused = subprocess.run(router.command(), capture_output=True, text=True, timeout=PATIENCE)
    assert "cannot listen on --client-socket" in refused.stderr and path.read_text() == "mine"


def test_machines_show_their_clients_and_hide_their_own_traffic(world):
    machines = plan(world)
    for at, machine in enumerate(machines):
        machine.args = [*machine.args, "--client-socket", world.dir / str(at)]
        machine.start()
    master = master_of(machines)
    for at, machine in enumerate(machines):
        client = login(machine)
        assert shown_address(client) == own_address(client)
        assert login(master).command("CLIENT", "KILL", "ADDR", own_address(client)) == 1
        assert client.read_all() == b""
        client.close()
        client.socket = socket.socket(socket.AF_UNIX)
        client.socket.settimeout(SETTLE)
        client.socket.connect(str(world.dir / str(at)))
        assert pipeline(client, f"AUTH {PASSWORD}", "INCR n") == [b"OK", at + 1]

    hellos, everything, monitor, client = (login(master) for _ in range(4))
    everything.command("PSUBSCRIBE", "*")
    monitor.command("MONITOR")
    hellos.command("SUBSCRIBE", "__sentinel__:hello")
    assert hellos.read()[0] == b"message"
    client.command("PUBLISH", "news", "first")
    assert everything.read()[2] == b"news"
    assert own_address(hellos) in text(monitor.read())
    assert f'{own_address(client)}] "PUBLISH" "news"' in text(monitor.read())

    assert client.command("CONFIG", "SET", "timeout", 1) == b"OK"
    assert Raw(master.ip, master.port, SETTLE).read_all() == b""


@pytest.mark.full
def test_a_changed_maxclients_applies_and_channels_in_memory_leak_nothing(world):
    master = master_of(found(world, "--maxclients", 40))
    admin = login(master)

    def used():
        return int(text(admin.command("INFO", "memory")).split("used_memory:")[1].split()[0])

    before = used()
    for _ in range(40):
        assert len(admin.command("ECHO", bytes(MIB))) == MIB
        assert admin.command("EXISTS", bytes(MIB)) == 0
    wait_until(lambda: abs(used() - before) < MIB, "used_memory is as before")
    assert admin.command("CONFIG", "SET", "maxclients", 200) == b"OK"
    assert all(client.command("PING") == b"PONG" for client in [login(master) for _ in range(60)])


@pytest.mark.full
def test_monitor_and_client_kill_pass_over_the_groups_own_connections(world):
    master = master_of(found(world))
    monitor = login(master)
    monitor.command("MONITOR")
    client = login(master)
    client.command("ECHO", "last")
    while b'"last"' not in (line := monitor.read()):
        assert own_address(client) not in text(line) or b'"AUTH"' in line
    assert b"user=__member-" in client.command("CLIENT", "LIST", "TYPE", "pubsub")
    assert client.command("CLIENT", "KILL", "TYPE", "pubsub") == 0


def behind_proxy(world, *args):
    """A master, a router that reaches it through a proxy, that proxy, and a function that lists the router's trunks."""
    master = world.server(PRODUCT)
    proxy = Proxy(master.port)
    world.background(proxy)
    sentinel = world.sentinel(PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {proxy.port} 1")
    router = Router(world, "--sentinel", address(sentinel), "--replay", "yes", *args)
    return master, router, proxy, lambda: [end for end, it in list(proxy.greetings.items()) if b"CHANNELS" in it]


def test_a_trunk_that_dies_silently_is_replaced(world):
    master, router, proxy, trunks = behind_proxy(world)
    worker, writer = router.raw(SETTLE), router.raw(SETTLE)
    assert writer.command("INCR", "n") == 1
    worker.send(encode("BLPOP", "jobs", 0))
    master.wait_blocked()
    proxy.loses = trunks().__contains__
    master.cmd("RPUSH", "jobs", "job")
    assert (writer.command("INCR", "n"), worker.read()) == (2, [b"jobs", b"job"])


def test_a_router_that_alone_cannot_reach_the_master_gives_up(world):
    _, router, proxy, trunks = behind_proxy(world, "--hold-timeout", 3000)
    subscriber, reader = router.raw(SETTLE), router.raw(SETTLE)
    subscriber.command("SUBSCRIBE", "news")
    assert reader.command("GET", "k") is None
    proxy.loses = lambda end: end in trunks()
    assert reader.command("GET", "k").startswith("MASTERDOWN") and subscriber.read_all() == b""
    proxy.loses = lambda _: False
    wait_until(lambda: reader.command("GET", "k") is None, "it serves again", SETTLE)
