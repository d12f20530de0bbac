"""The router while nothing fails: transparency, rights, TLS, limits and its own interfaces."""

import contextlib
import os
import socket
import subprocess
import urllib.error

import pytest

from harness import PATIENCE, PRODUCT, encode, free_port, redoubt_binary, wait_until
from router_support import OverGroup, Router, pipeline
from test_cluster import address
from test_differential import Script, Side
from test_tls import certs, client, tls_lines, tls_server  # noqa: F401

pytestmark = pytest.mark.redoubt_only
MIB = 1 << 20


def lone(world, *args, password=None):
    """A master without replicas, and a router for it."""
    group = world.group([PRODUCT], [PRODUCT], quorum=1, down_after=60000, password=password)
    return group.data[0], Router(world, "--sentinel", address(group.sentinels[0]), *args)


class WatchedSide(Side):
    def _messages(self):
        self.control.command("PUBLISH", "step done", "")
        messages = iter(self.subscriber.read, [b"pmessage", b"*", b"step done", b""])
        return [message for message in messages if message[2] != b"__sentinel__:hello"]


def test_several_connections_see_what_they_would_on_redis(world):
    router = OverGroup(world).router
    sides, script = [WatchedSide(world.server("redis")), WatchedSide(router)], Script(1)
    for number in range(1000):
        at, words = script.next(sides[0].waiting)
        expected, got = (
            side.step(at, ["CLIENT", "UNBLOCK", side.ids[words[1]], words[2]] if words[0] == "UNBLOCK" else words)
            for side in sides
        )
        assert got == expected, (number, words)
    assert router.digest() == sides[0].server.digest()
    assert router.metric("tunnels_total") == 0


def test_clients_have_only_their_own_rights(world):
    master, router = lone(world, password="secret")
    master.cmd("ACL", "SETUSER", "reader", "on", ">pw", "+get", "~public:*")
    assert router.raw(password="secret").command("SET", "public:1", "v" * 20000) == b"OK"
    connection = router.raw()
    replies = pipeline(
        connection, "GET public:1", "AUTH reader no", "AUTH reader pw", "GET other", "DEL public:1", "GET public:1"
    )
    assert [reply[:6] for reply in replies] == ["NOAUTH", "WRONGP", b"OK", "NOPERM", "NOPERM", b"vvvvvv"]
    assert len(master.cmd("ACL", "LOG")) == 3
    master.cmd("CLIENT", "KILL", "USER", "reader")
    assert connection.read_all() == b""
    stranger = router.raw()
    stranger.send(b"*2\r\n$3\r\nGET\r\n$1000000\r\n")
    assert b"unauthenticated bulk length" in stranger.read_all()


@pytest.mark.root
def test_protected_mode(world):
    remote, outer = world.network.host(), f"{world.network.prefix}.1"
    master, router = lone(world, "--bind", outer)
    unprotected = Router(world, *router.args, "--protected-mode", "no")
    assert router.cmd("PING") == "PONG"
    router.ip = unprotected.ip = outer
    assert remote.cli(router, "SET", "k", "v").startswith("DENIED The router is running in protected mode")
    assert remote.cli(unprotected, "EXISTS", "k") == "0"
    with pytest.raises(urllib.error.HTTPError, match="403"):
        router.http("/metrics")
    master.cmd("CONFIG", "SET", "requirepass", "secret")
    router.password = "secret"
    assert remote.cli(router, "SET", "k", "v") == "OK"
    for words in (["DEBUG", "SLEEP", 0], ["CONFIG", "SET", "hz", 10, "dbfilename", "x"]):
        assert "only from the loopback interface" in remote.cli(router, *words)


def test_tls_on_both_sides(world, certs):  # noqa: F811
    master, sentinel_port, port = tls_server(world, certs), free_port(), free_port()
    world.sentinel(
        PRODUCT,
        *tls_lines(certs, sentinel_port),
        "tls-replication yes",
        f"sentinel monitor g 127.0.0.1 {master.tls_port} 1",
    )
    source = ["--sentinel", f"localhost:{sentinel_port}", "--master", "g", "--tls-upstream", "yes"]
    router = Router(
        world,
        *source,
        "--tls-port",
        port,
        "--tls-ca-cert-file",
        certs.ca.cert,
        "--tls-cert-file",
        certs.encrypted.cert,
        "--tls-key-file",
        certs.encrypted.key,
        REDOUBT_ROUTER_TLS_KEY_PASSWORD="secret",
    )
    router.tls_port = port
    secure, value = client(router, certs, decode_responses=False), os.urandom(12 * MIB)
    assert secure.pipeline(transaction=False).set("k", value).get("k").ping().execute() == [True, value, True]
    with pytest.raises(Exception, match="(?i)alert|closed|reset|EOF|pipe"):
        client(router, certs, "stranger_client", retry=None).ping()
    router.wait_log("certificate verify failed")
    Router(world, *source, "--tls-ca-cert-file", certs.stranger.cert).wait_log(
        "Cannot learn .* certificate verify failed"
    )


def test_a_client_that_does_not_read_costs_little_and_delays_nobody(world):
    master, router = lone(world, "--max-reply-bytes", "1mb")
    value = os.urandom(4 * MIB)
    slow = router.raw()
    assert slow.command("SET", "big", value) == b"OK"
    slow.send(encode("GET", "big") * 10)
    wait_until(lambda: router.metric("buffered_bytes") > 200_000, "the router's buffer is full")
    assert router.cmd("INCR", "n") == 1
    assert router.metric("buffered_bytes") < MIB
    assert all(slow.read() == value for _ in range(10))


def test_a_pipeline_may_be_written_whole_before_it_is_read(world):
    connection, word = lone(world)[1].raw(), b"x" * 10000
    connection.send(encode("ECHO", word) * 4000)
    assert all(connection.read() == word for _ in range(4000))


def test_limits_name_their_option(world):
    master, router = lone(world, "--max-held-bytes", "4mb", "--max-reply-bytes", "1mb", "--max-total-bytes", "5mb")
    start = b"*2\r\n$4\r\nECHO\r\n$9000000\r\n"
    greedy = router.raw()
    greedy.send(start + bytes(4 * MIB))
    assert b"exceeded the router's --max-held-bytes" in greedy.read_all()
    larger, smaller = router.raw(), router.raw()
    larger.send(start + bytes(3 * MIB))
    smaller.send(start + bytes(2 * MIB))
    assert b"--max-total-bytes" in larger.read_all()
    master.cmd("SETRANGE", "big", 2 * MIB, "x")
    assert "--max-reply-bytes" in pipeline(router.raw(), "MULTI", "GET big", "EXEC")[2]
    # An error would say that the write was not executed.
    with pytest.raises(ConnectionError):
        pipeline(router.raw(), "MULTI", "GETDEL big", "EXEC")
    assert router.metric("limit_closes_total") == 4

    small = Router(world, *router.args, "--maxclients", 1)
    first = small.raw()
    assert first.command("PING") == b"PONG"
    assert small.raw().read() == "ERR max number of clients reached"
    first.close()
    wait_until(lambda: small.cmd("PING"), "the place is free")


def test_local_commands_count_toward_the_limits(world):
    # A read that ends within a command makes the router ask the node. Without a password, the limit would then end.
    _, router = lone(world, password="secret")
    deaf = router.raw()
    with contextlib.suppress(ConnectionError):
        deaf.send(b"ROUTER\r\n" * MIB)
    router.wait_log("have not logged in")


def test_logins_count_toward_the_limits(world):
    _, router = lone(world, "--max-held-bytes", "64mb", "--max-total-bytes", "80mb")
    connection = router.raw()
    assert connection.command("AUTH", "default", bytes(20 * MIB)) == b"OK"
    connection.send(b"*2\r\n$4\r\nECHO\r\n$90000000\r\n" + bytes(44 * MIB))
    assert b"--max-held-bytes" in connection.read_all()


def test_a_client_that_leaves(world):
    master, router = lone(world)
    router.wait_log("Routing")
    hasty, blocked = router.raw(), router.raw()
    hasty.send(b"INCR n\r\n" * 3000)
    hasty.socket.shutdown(socket.SHUT_WR)
    assert hasty.read_all().endswith(b":3000\r\n")
    blocked.send(encode("BLPOP", "list", 0))
    master.wait_blocked(1)
    blocked.close()
    master.wait_blocked(0)
    wait_until(lambda: router.metric("clients") == 0, "both are gone")
    idle = router.raw(proto=3)
    assert router.stop() == 0
    assert idle.read_all() == b""


@pytest.mark.parametrize(
    "error", ["READONLY You can't write against a read only replica.", "TRYAGAIN later", "MOVED 1 :1"]
)
def test_a_script_that_fails_like_a_node_runs_once(world, error):
    connection = lone(world)[1].raw()
    assert connection.command("EVAL", "redis.call('INCR', KEYS[1]) return {err=ARGV[1]}", 1, "n", error) == error
    assert connection.command("GET", "n") == b"1"


def test_it_starts_before_its_sentinel_and_reports_over_http(world):
    master = world.server(PRODUCT, "requirepass data", password="data")
    sentinel = world.sentinel(
        PRODUCT,
        "requirepass sécret",
        f"sentinel monitor mymaster 127.0.0.1 {master.port} 1",
        "sentinel auth-pass mymaster data",
        start=False,
    )
    (world.dir / "password").write_bytes("sécret\r\n".encode("utf-16"))
    router = Router(world, "--sentinel", address(sentinel), REDOUBT_ROUTER_PASSWORD_FILE=str(world.dir / "password"))
    early = router.raw()
    assert early.command("ROUTER", "PING").startswith("MASTERDOWN")
    early.send(encode("AUTH", "data"))
    assert router.http("/healthz") == "ok\n"
    with pytest.raises(urllib.error.HTTPError, match="503"):
        router.http("/readyz")
    sentinel.start()
    assert early.read() == b"OK"
    Router(world, *router.args).wait_log("NOAUTH.*Set REDOUBT_ROUTER_PASSWORD")
    with pytest.raises(urllib.error.HTTPError, match="401"):
        router.http("/metrics", ":wrong")
    assert router.metric("master_up", ":data") == 1
    sentinel.password = "sécret"
    sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 1000)
    master.kill9()
    wait_until(lambda: router.metric("master_up", ":data") == 0, "the metrics show the outage")
    assert router.http("/readyz") == "ok\n"
    with pytest.raises(urllib.error.HTTPError, match="503"):
        router.http("/metrics", ":wrong")


@pytest.mark.parametrize(
    "words, message",
    [
        ("", "--sentinel"),
        ("--sentinel localhost", "HOST:PORT"),
        ("--sentinel {0} --cluster {0}", "cannot be used with"),
        ("--cluster {0} --max-held-bytes 12", "at least 1mb"),
        ("--cluster {0} --tls-upstream yes", "needs --tls-ca-cert-file"),
        ("--cluster {0}", "cannot listen on {0}"),
    ],
)
def test_bad_arguments(words, message):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        line = f"router --bind 127.0.0.1 --port {port} " + words.format(f"127.0.0.1:{port}")
        result = subprocess.run([redoubt_binary(), *line.split()], capture_output=True, text=True, timeout=PATIENCE)
    assert result.returncode in (1, 2) and message.format(f"127.0.0.1:{port}") in result.stderr
