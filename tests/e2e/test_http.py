"""The HTTP endpoint of nodes and sentinels: probes, metrics, logins and limits."""

import contextlib
import re
import socket
import ssl
import subprocess

import pytest

import test_tls
from harness import PATIENCE, PRODUCT, encode, free_port, same_data, wait_until
from test_lib_exporter import Exporter, work
from web import probe, request, scrape, value, wait_probe, with_http

pytestmark = pytest.mark.redoubt_only
certs = test_tls.certs
PROBES = ("/healthz", "/readyz", "/master", "/replica")


@pytest.fixture
def world(world):
    return with_http(world)


def test_probes_and_metrics_follow_a_failover(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=5000)
    (master, replica), sentinel = group.data, group.sentinels[0]
    wait_until(lambda: [probe(master, path) for path in PROBES] == ["ok", "ok", "ok", "master"], "the master serves")
    assert [probe(replica, path) for path in PROBES] == ["ok", "ok", "replica", "ok"]
    assert [probe(sentinel, path) for path in PROBES] == ["ok", "ok", "sentinel", "sentinel"]
    assert value(scrape(sentinel), "redoubt_failovers_total") == 0

    master.kill9()
    group.wait_new_master(master)
    wait_probe(replica, "/master", "ok")
    assert value(scrape(replica), "redoubt_role_changes_total", '"promoted"') == 1
    for sentinel in group.sentinels:
        sentinel.wait_log(r"\+switch-master")
        assert value(scrape(sentinel), "redoubt_failovers_total", 'master_name="mymaster"') == 1
    samples = scrape(next(one for one in group.sentinels if "+promoted-slave" in one.event_names()))
    assert value(samples, "redoubt_failover_duration_seconds_count") == 1
    assert value(samples, "redoubt_last_failover_duration_seconds") > 0


def test_processes_that_are_alive_but_not_ready(world):
    nobody = free_port()
    for process, reason in [
        (world.server(PRODUCT, f"replicaof 127.0.0.1 {nobody}"), "link-down"),
        (world.server(PRODUCT, "cluster-enabled yes"), "cluster-down"),
        (world.sentinel(PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {nobody} 2"), "discovering"),
    ]:
        wait_probe(process, "/readyz", reason)
        assert probe(process, "/healthz") == "ok"
        assert scrape(process)["redoubt_ready"] == 0


def test_the_reason_why_writes_are_held(world):
    node = world.server(PRODUCT, "threads 2", "busy-reply-threshold 10")
    for begin, end, reason in [
        ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", "too-few-replicas"),
        ("CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE", "paused"),
        ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0", "out-of-memory"),
    ]:
        node.cmd(*begin.split())
        assert value(scrape(node), "redoubt_writes_held", f'"{reason}"') == 1
        assert probe(node, "/master") == (reason if reason == "too-few-replicas" else "ok")
        node.cmd(*end.split())
        assert value(scrape(node), "redoubt_writes_held") == 0
    script = node.raw()
    script.send(encode("EVAL", "while true do end", 1, "key"))
    node.wait_log("Slow script")
    assert value(scrape(node), "redoubt_writes_held", '"busy-script"') == 1
    node.cmd("SCRIPT", "KILL")


def test_names_and_labels_are_those_of_redis_exporter(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 2, down_after=30_000)
    work(group.data[0])
    same_data(*group.data)
    exporter = Exporter(world, "-include-system-metrics")
    left_out = re.compile("redis_(exporter_|target_|last_key_groups|db_keys_cached|cpu_.*_main_thread)")
    steady = re.compile(r'redis_(db_keys(_expiring)?|config_\w+|instance_info|sentinel_m\w+)\b|.*total{cmd="xadd"')

    def shapes(samples):
        return {re.sub(r'="[^"]*"', "", name) for name in samples if not left_out.match(name)}

    for node in [*group.data, group.sentinels[0], world.server(PRODUCT, "cluster-enabled yes", "appendonly yes")]:
        theirs, ours = exporter.scrape(node), scrape(node)
        if node.role == "sentinel":
            theirs = {name: number for name, number in theirs.items() if not name.startswith("redis_db_")}
        assert not shapes(theirs) - shapes(ours), node.name
        expected = {name: number for name, number in theirs.items() if steady.match(name)}
        assert {name: ours.get(name) for name in expected} == expected


def test_a_disabled_info_closes_the_metrics(world):
    node = world.server(PRODUCT, "rename-command INFO ''")
    assert request(node.http, "/metrics").status == 401


@pytest.mark.parametrize("role", ["server", "sentinel"])
def test_metrics_need_a_user_who_may_run_info(world, role):
    users = ["requirepass secret", "user watch on >a:b +info", "user app on >app +ping", "user gone off >x +@all"]
    node = getattr(world, role)(PRODUCT, *users, password="secret")
    statuses = {None: 401, ":wrong": 401, "gone:x": 401, "colon": 401, "app:app": 403, "watch:a:b": 200, ":secret": 200}
    assert {login: request(node.http, "/metrics", login=login).status for login in statuses} == statuses
    assert request(node.http, "/metrics").headers["WWW-Authenticate"].startswith("Basic")
    assert len(node.cmd("ACL", "LOG")) == 3
    assert probe(node, "/readyz") == "ok"
    node.cmd("ACL", "DELUSER", "watch")
    assert request(node.http, "/metrics", login="watch:a:b").status == 401


def test_host_origin_method_and_size(world):
    node = world.server(PRODUCT, "http-allowed-hosts *.svc.test")
    for headers, status in [
        ({"Host": "other.test"}, 403),
        ({"Host": "db.svc.test:9121"}, 200),
        ({"Host": "redis-master:9121"}, 200),
        ({"Origin": "http://other.test"}, 403),
        ({"Content-Length": "1000000000"}, 413),
        ({"Padding": "x" * 40_000}, 431),
    ]:
        assert request(node.http, "/metrics", headers=headers).status == status
    assert request(node.http, "/metrics", "POST").status == 405
    assert request(node.http, "/nothing").status == 404
    # HAProxy's default check, and a RESP client on the wrong port.
    for sent, status in [(b"OPTIONS /master HTTP/1.0\r\n\r\n", b" 200 "), (b"*1\r\n$4\r\nPING\r\n", b" 400 ")]:
        with socket.create_connection(("127.0.0.1", node.http), PATIENCE) as raw:
            raw.sendall(sent)
            assert status in raw.makefile("rb").readline()


def test_idle_connections_are_limited_and_do_not_block_probes(world):
    node = world.server(PRODUCT)
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(("127.0.0.1", node.http))) for _ in range(100)]
        assert probe(node, "/healthz") == "ok"
        assert all(connection.recv(1, socket.MSG_DONTWAIT) == b"" for connection in idle[:36])


def test_https_needs_a_client_certificate_only_for_metrics(world, certs):
    node = world.server(PRODUCT, *test_tls.tls_lines(certs, free_port(), "http-tls yes"))
    context = ssl.create_default_context(cafile=certs.ca.cert)
    assert request(node.http, "/readyz", tls=context).status == 200
    assert request(node.http, "/metrics", tls=context).status == 403
    context.load_cert_chain(certs.client.cert, certs.client.key)
    assert scrape(node, tls=context)["redis_up"] == 1
    node.cmd("CONFIG", "SET", "tls-cert-file", certs.second.cert, "tls-key-file", certs.second.key)
    with context.wrap_socket(socket.create_connection(("127.0.0.1", node.http)), server_hostname="localhost") as link:
        assert link.getpeercert()["subject"] == ((("commonName", "second"),),)


@pytest.mark.root
def test_other_hosts_need_http_bind_and_respect_protected_mode(world):
    host = world.network.host()
    local, public = world.server(PRODUCT, host=host), world.server(PRODUCT, "http-bind * -::*", host=host)
    with pytest.raises(ConnectionRefusedError):
        request(local.http, "/healthz", host=host.ip)
    assert request(public.http, "/metrics", host=host.ip).status == 200
    public.cmd("CONFIG", "SET", "protected-mode", "yes")
    assert request(public.http, "/metrics", host=host.ip).status == 403
    assert request(public.http, "/readyz", host=host.ip).status == 200


def test_a_taken_port_stops_the_start(world):
    node = world.server(PRODUCT, start=False)
    with socket.create_server(("127.0.0.1", node.http)):
        done = subprocess.run(node.command(), capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 1
    assert f"Could not listen for HTTP on 127.0.0.1:{node.http}" in done.stdout


def test_sentinel_history_is_bounded_and_incremental(world):
    master = world.server(PRODUCT)
    monitor = f"sentinel monitor mymaster 127.0.0.1 {master.port} 2"
    sentinel = world.sentinel(PRODUCT, monitor, f"sentinel myid {'b' * 40}")
    voters = [sentinel.raw() for _ in range(100)]
    epoch = 0

    def ids(*after):
        return [int(event[1]) for event in sentinel.cmd("SENTINEL", "HISTORY", "mymaster", *after)]

    def overflows():
        nonlocal epoch
        for voter in voters:
            epoch += 1
            voter.send(encode("SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", master.port, epoch, "a" * 40))
        for voter in voters:
            voter.read()
        return ids(512)

    wait_until(overflows, "more than 512 votes")
    assert len(ids()) == 512
    assert ids(ids()[-3]) == ids()[-2:]
    sentinel.cmd("SENTINEL", "REMOVE", "mymaster")
    sentinel.cmd(*monitor.split())
    assert ids() == []
