"""The console's API: discovery, explanations, logins, rights and guards."""

import json
import ssl
import subprocess
from urllib.parse import urlsplit

import pytest

import test_tls
from harness import PATIENCE, PRODUCT, free_port, redoubt_binary, wait_until
from test_cluster import address
from test_up import Up
from web import Api, Console, request

pytestmark = pytest.mark.redoubt_only
certs = test_tls.certs
VIEWER = "user viewer on >look +info"


def all_up(count):
    return lambda state: [member["error"] for member in state["members"].values()] == [None] * count


def completed(console, switches=3):
    """Waits for a failover that this many sentinels have finished."""
    def find(failovers):
        counts = ((one, [step["event"] for step in one["steps"]].count("+switch-master")) for one in failovers)
        return next((one for one, count in counts if count == switches), None)
    return find(console.wait("failovers", find))


def test_a_failover_from_before_the_console_started_is_explained(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=5000)
    old, never, chosen = group.data
    never.cmd("CONFIG", "SET", "replica-priority", 0)
    old.kill9()
    group.wait_new_master(old)
    # A data node, under another name than the sentinels use.
    console = Console(world, f"localhost:{chosen.port}")
    failover = completed(console)
    leader = next(sentinel for sentinel in group.sentinels if "+promoted-slave" in sentinel.event_names())
    assert (failover["old_master"], failover["new_master"]) == (address(old), address(chosen))
    assert "closed its connections" in failover["detection"]
    assert failover["election"].startswith(f"{address(leader)} led epoch {leader.master_state()['config-epoch']} ")
    assert f"{address(never)} was not eligible: its replica-priority is 0" in failover["selection"]
    assert failover["outcome"] == "failover" and failover["loss"] in ("possible", "likely")
    phases = dict(failover["phases"])
    assert list(phases) == ["Detection", "Quorum", "Election", "Selection", "Promotion", "Announcement"]
    assert sum(phases.values()) == failover["duration"]
    assert set(console.wait("state")["members"]) == set(map(address, world.processes))


def test_a_redis_group_is_shown_but_never_forced_to_fail_over(world):
    group = world.group(["redis"] * 2, ["redis"], quorum=1, down_after=30_000)
    console = Console(world, address(group.sentinels[0]))
    (shown,) = console.wait("state", all_up(3))["groups"]
    assert shown["master"] == address(group.data[0]) and not shown["views"][0]["has_history"]
    refusal = console.post("switchover", group="mymaster", master=shown["master"])
    assert refusal.status == 409 and "without data loss" in refusal.text
    assert "+try-failover" not in group.sentinels[0].event_names()


def test_open_sentinels_do_not_widen_a_users_rights(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=30_000, password="secret", data_lines=[VIEWER])
    console = Console(world, address(group.sentinels[0]))
    order = {"group": "mymaster", "master": address(group.data[0])}
    assert {console.get(path).status for path in ("state", "failovers", "slowlog")} == {401}
    assert {console.post(path, **order).status for path in ("switchover", "doctor")} == {401}
    assert console.post("login", password="wrong").status == 401

    viewer, admin = console.login(user="viewer", password="look"), console.login(password="secret")
    assert viewer.wait("state", all_up(5))["user"] == "viewer"
    assert [error[:6] for _, error in viewer.wait("slowlog")["errors"]] == ["NOPERM"] * 2
    assert viewer.post("switchover", **order).status == 403
    assert admin.post("switchover", group="mymaster", master=address(group.data[1])).status == 409
    assert admin.post("process", action="kill", name="node-1").status == 409
    assert not any("+try-failover" in sentinel.event_names() for sentinel in group.sentinels)
    assert "secret" not in admin.get("state").text + admin.post("doctor").text

    assert admin.post("switchover", **order).status == 200
    wait_until(lambda: any("+try-failover" in one.event_names() for one in group.sentinels), "a switchover starts")
    for node in group.data:
        wait_until(lambda: node.cmd("ACL", "DELUSER", "viewer") is not None, "the user is deleted")
    wait_until(lambda: viewer.get("state").status == 401, "the deleted user's session ends")
    admin.post("logout")
    assert admin.get("state").status == 401


@pytest.mark.root
def test_a_switchover_passes_a_protected_sentinel_with_the_datas_password(world):
    hosts = [world.network.host() for _ in range(3)]
    lines = ["protected-mode no", "user operator on >other-secret +@all"]
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=30_000, password="secret", data_lines=lines,
                        hosts=hosts[:2] + hosts)
    old = group.data[0]
    for sentinel in group.sentinels:
        sentinel.stop()
        sentinel.config_path.write_text(sentinel.config_path.read_text().replace("protected-mode no\n", ""))
        assert sentinel.start().raw().command("SENTINEL", "RESET", "none").startswith("DENIED")
    console = Console(world, address(group.sentinels[0]))
    operator, admin = console.login(user="operator", password="other-secret"), console.login(password="secret")
    for session in operator, admin:
        session.wait("state", all_up(5))
    refusal = operator.post("switchover", group="mymaster", master=address(old))
    assert refusal.status == 403 and "auth-pass" in refusal.text
    group.wait_settled()
    assert admin.post("switchover", group="mymaster", master=address(old)).status == 200
    group.wait_new_master(old)


def test_an_overheard_address_gets_no_password(world):
    node = world.server(PRODUCT, "user admin on >secret ~* &* +@all")
    outsider, listener = world.server(PRODUCT, "requirepass other", password="other"), node.raw()
    listener.command("SUBSCRIBE", "news")
    console = Console(world, address(node))

    def announce(session):
        node.cmd("PUBLISH", "__sentinel__:hello", f"{outsider.ip},{outsider.port},id,0,name,{node.ip},{node.port},0")
        session.get("state")
        return "errorstat_NOAUTH" in outsider.info("errorstats")
    outsider.cmd("CONFIG", "RESETSTAT")
    wait_until(lambda: announce(console), "the anonymous session has heard the hello")
    admin = console.login(user="admin", password="secret")
    for _ in range(5):
        announce(admin)
        assert list(admin.wait("state")["members"]) == [address(node)]
    assert outsider.cmd("ACL", "LOG") == []


def test_sentinels_with_their_own_users(world):
    master = world.server(PRODUCT, "requirepass data", password="data")
    sentinel = world.sentinel(
        PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {master.port} 1", "sentinel auth-pass mymaster data",
        "requirepass other", "user ro on >ro +@all -sentinel|failover", password="other",
    )
    console = Console(world, address(sentinel))
    assert console.post("login", password="data").status == 401
    assert console.post("login", sentinel_password="other").status == 401
    session = console.login(password="data", sentinel_user="ro", sentinel_password="ro")
    session.wait("state", all_up(2))
    assert session.post("switchover", group="mymaster", master=address(master)).status == 403
    assert "rejected the password" not in session.post("doctor").text


@pytest.mark.full
def test_a_password_that_is_set_later_closes_the_console(world):
    master, _ = world.pair()
    console = Console(world, address(master))
    assert console.wait("state", all_up(2))["layout"] == "replication"
    master.cmd("CONFIG", "SET", "requirepass", "secret")
    wait_until(lambda: console.get("state").status == 401, "a login is needed", every=0.5)
    # The replica is still open, and accepts any password.
    assert console.post("login", password="wrong").status == 401


def test_requests_from_other_sites_and_malformed_ones(world):
    console = Console(world, address(world.server(PRODUCT)), "--allowed-hosts", "console.test")
    for headers, body, status in [
        ({"Host": "console.test", "Origin": "https://console.test"}, "{}", 200),
        ({"Host": "other.test", "Origin": "http://other.test"}, "{}", 403),
        ({"Origin": "http://127.0.0.1:1"}, "{}", 403),
        ({"Origin": "null"}, "{}", 403),
        ({"Content-Type": "text/plain"}, "{}", 415),
        ({"Redoubt-Session": "unknown"}, "{}", 401),
        ({}, "{", 400),
        ({"Transfer-Encoding": "chunked"}, f"2400\r\n{' ' * 0x2400}\r\n0\r\n\r\n", 413),
    ]:
        response = request(console.port, "/api/doctor", "POST", headers=console.headers | headers, body=body)
        assert response.status == status, headers
    assert {console.get(path).status for path in ("switchover", "process", "doctor", "login", "logout")} == {405}
    assert request(console.port, "/api/state", headers={"Host": "other.test"}).status == 403
    assert "frame-ancestors 'none'" in request(console.port, "/").headers["Content-Security-Policy"]


def test_tls_on_both_sides(world, certs):
    port = free_port()
    world.server(PRODUCT, *test_tls.tls_lines(certs, port))
    client = [f"127.0.0.1:{port}", "--tls", "--cert", certs.client.cert, "--key", certs.client.key, "--cacert"]
    https = ["--https-cert", certs.server.cert, "--https-key", certs.server.key]
    console = Console(world, *client, certs.ca.cert, *https, tls=ssl.create_default_context(cafile=certs.ca.cert))
    console.wait("state", all_up(1))
    assert "broken" not in [finding["grade"] for finding in json.loads(console.post("doctor").text)]
    refusal = Console(world, *client, certs.stranger.cert).get("state")
    assert refusal.status == 503 and "certificate verify failed" in refusal.text


@pytest.mark.root
def test_remote_browsers_need_nodes_with_a_password(world):
    host = f"{world.network.prefix}.1"
    unprotected, protected = world.server(PRODUCT), world.server(PRODUCT, "requirepass x", password="x")
    console = Console(world, address(unprotected), "--bind", host, host=host)
    assert (console.get("state").status, console.post("login", password="any").status) == (403, 403)
    Console(world, address(unprotected), "--bind", host, "--protected-mode", "no", host=host).wait("state")
    Console(world, address(protected), "--bind", host, host=host).login(password="x").wait("state")


def test_process_control_needs_the_right_to_shut_down(world):
    up = Up(world, "secret")
    up.up("--console", "--console-port", 0)
    nodes, port = up.status()["nodes"], urlsplit(up.status()["console"]).port
    for node in nodes:
        up.tool("cli", "-p", node["port"], "ACL", "SETUSER", *VIEWER.split()[1:])
    viewer, admin = Api(port).login(user="viewer", password="look"), Api(port).login(password="secret")
    wait_until(lambda: Api(port).get("state").status != 503, "the anonymous session has polled the nodes")
    assert [api.post("process", action="kill", name="node-1").status for api in (Api(port), viewer)] == [401, 403]
    assert admin.post("process", action="kill", name="nobody").status == 409
    for node in reversed(nodes):
        assert admin.post("process", action="kill", name=node["name"]).status == 200
    up.until("all nodes are dead", lambda status: {node["state"] for node in status["nodes"]} == {"killed"})
    assert [api.post("process", action="start", name="node-1").status for api in (viewer, admin)] == [403, 200]


def test_a_bad_command_line_is_explained():
    for words, message in [
        (["localhost"], "expected HOST:PORT"),
        ([f"127.0.0.1:{free_port()}", "--https-cert", "missing.pem", "--https-key", "x"], "missing.pem"),
    ]:
        done = subprocess.run([redoubt_binary(), "console", *words], capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode != 0 and message in done.stderr
