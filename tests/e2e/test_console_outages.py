"""The console in a browser while things go wrong, and behind TLS and a proxy."""

import contextlib
import re
import signal
import subprocess

import pytest
import redis
from playwright.sync_api import expect

from group_shapes import Group
from harness import PRODUCT, free_port, wait_until
from machine import tool
from node_support import PASSWORD, SETTLE, Machine, master_of
from test_cluster import address
from test_console_browser import card, check_layout, expect_health, page, press  # noqa: F401
from test_node_tls import files
from test_tls import certs  # noqa: F401
from web import Api, Console, request

pytestmark = pytest.mark.redoubt_only
SHAPES = ["three", pytest.param("shards", marks=pytest.mark.full)]
REFUSED = re.compile("ACCEPT-LOSS|CONFIG SET|run REPLICAOF")


def name(machine):
    return f"{machine.ip}:{machine.port}"


def log_in(tab, url, user="", password=PASSWORD):
    tab.goto(url)
    tab.get_by_label("User", exact=True).fill(user)
    tab.get_by_label("Password", exact=True).fill(password)
    tab.get_by_role("button", name="Log in").click()
    expect(tab.get_by_role("button", name="Log out")).to_be_visible()


def url_of(machine):
    return f"http://127.0.0.1:{machine.http}/"


def visit(tab, title):
    tab.get_by_role("link", name=title, exact=True).click()
    return tab.locator("main")


@contextlib.contextmanager
def frozen(machine):
    machine.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        machine.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("shape", SHAPES)
def test_the_survivor_shows_that_it_is_blocked_and_what_to_do(world, page, shape):  # noqa: F811
    group = Group(world, shape).start()
    *lost, survivor = group.members()
    log_in(page, url_of(survivor))
    expect_health(page, "Healthy")
    expect(visit(page, "Doctor")).to_contain_text("Checked")
    expect(page.locator("main .badge.bad")).to_have_count(0)
    visit(page, "Overview")
    for machine in lost:
        machine.kill9()
    wait_until(lambda: "accept-loss" in survivor.group("status", code=1), "the status has a remedy", SETTLE)
    wait_until(lambda: "redoubt group accept-loss" in page.inner_text("main"), "the page has it too", SETTLE)

    for is_new_login in False, True:
        if is_new_login:
            page.get_by_role("button", name="Log out").click()
            expect(page.get_by_role("button", name="Log in")).to_be_visible()
            log_in(page, url_of(survivor))
        expect_health(page, "Writes blocked")
        for title in "Doctor", "Settings", "Failovers", "Overview":
            main = visit(page, title)
            expect(main).not_to_contain_text(re.compile("Checking every|Asking every"))
            if title in ("Doctor", "Overview"):
                expect(main).to_contain_text("redoubt group accept-loss")
            expect(main).not_to_contain_text(REFUSED)
        expect(card(page, name(survivor)).locator(".badge")).not_to_have_text("down")
        expect(main).not_to_contain_text("3 in-sync copies")
        check_layout(page, "blocked")
    assert Api(survivor.http).post("login", password="wrong").status == 401
    assert not REFUSED.search(survivor.log())


@pytest.mark.full
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_full_or_frozen_master_is_not_healthy_and_the_past_stays(world, page, shape):  # noqa: F811
    group = Group(world, shape, "--maxmemory", "24mb").start()
    master, other, _ = group.members()
    log_in(page, url_of(other))
    expect_health(page, "Healthy")
    client = other.client()
    with pytest.raises(redis.exceptions.OutOfMemoryError):
        for number in range(10_000):
            client.set(number, "x" * 50_000)
    expect_health(page, "Out of memory")
    client.flushall()
    expect_health(page, "Healthy")

    api = Api(other.http).login(password=PASSWORD)
    past = {it["time"]: it["memory"] for it in api.wait("charts?minutes=5")}
    with frozen(master):
        expect_health(page, re.compile("Not answering|Degraded"))
        timeline = page.locator(".failover")
        cause = rf"{name(master)} (was marked down because it did not|stopped) answer"
        expect(timeline).to_contain_text(re.compile(cause))
        expect(timeline).not_to_contain_text("still answered")
        if shape == "three":
            expect(timeline).to_contain_text(f"The history of {name(master)}")
        assert any(past.values())
        assert past == {it["time"]: it["memory"] for it in api.wait("charts?minutes=5") if it["time"] in past}
    expect_health(page, "Healthy")


@pytest.mark.full
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_change_of_master_has_its_true_cause(world, page, shape):  # noqa: F811
    group = Group(world, shape).start()
    first, second, third = group.members()
    rights = ["+info", "+failover", "+cluster|nodes", "+cluster|info", "+cluster|failover"]
    assert first.cmd("ACL", "SETUSER", "operator", "on", ">its-secret", *rights) == "OK"
    log_in(page, url_of(third), "operator", "its-secret")
    expect_health(page, "Healthy")
    expect(visit(page, "Doctor")).to_contain_text("Nothing is wrong.")
    timeline = visit(page, "Overview").locator(".failover")

    group.run("switchover", "--to", second.address)
    expect(timeline).to_contain_text(re.compile(f"^Switchover.*{name(first)} → {name(second)}.*No fault"))
    expect_health(page, "Healthy")
    group.settle()
    page.get_by_role("button", name="Switch over…").click()
    page.get_by_label("New master").select_option(label=name(first))
    press(page, "Switch over")
    expect(timeline).to_contain_text(re.compile(f"^Switchover.*{name(second)} → {name(first)}.*No fault"))
    group.settle()
    first.stop()
    expect(timeline).to_contain_text(re.compile(f"^Switchover.*{name(first)} → .*shut"))
    ports = "|".join(str(port) for it in group.machines for port in (it.data_port, it.sentinel_port))
    expect(page.locator(".node b, .failover")).not_to_contain_text([re.compile(f":({ports})")])


@pytest.mark.full
def test_the_largest_prefixes_come_first_and_back_returns(world, page):  # noqa: F811
    node = world.server(PRODUCT, "slowlog-log-slower-than 0")
    node.client().mset({f"user:{number}:profile": "x" for number in range(4000)})
    node.client().mset({f"user:{number}:feed": "x" * 100_000 for number in (7, 1500, 3999)})
    node.cmd("HOTKEYS", "START", "METRICS", 1, "CPU")
    page.goto(Console(world, address(node)).url)
    main = visit(page, "Data")
    prefixes = main.locator('[data-key="Memory by prefix"] button')
    prefixes.get_by_text("user:").click()
    expect(main).to_contain_text("4,003 keys scanned")
    expect(main).to_contain_text("Memory by pattern")
    assert set(prefixes.all_inner_texts()[:3]) == {"user:7:", "user:1500:", "user:3999:"}
    prefixes.get_by_text("user:7:", exact=True).click()
    expect(main.locator(".trail")).to_contain_text("user:7:")
    page.go_back()
    expect(main.locator(".trail button")).to_have_text(["All keys", "user:"])
    page.go_back()
    expect(main).to_contain_text("Memory by database")

    node.cmd("GET", "own")
    expect(visit(page, "Hot keys")).to_contain_text("own")
    expect(main).not_to_contain_text("user:")
    visit(page, "Slow log")
    node.cmd("GET", "again")
    expect(main).to_contain_text("GET again")
    expect(main).not_to_contain_text(re.compile("MEMORY USAGE|INFO all|SLOWLOG GET"))


@pytest.mark.full
def test_https_and_tls_to_the_machines(world, page, certs):  # noqa: F811
    master, other, _ = Group(world, "three", *files(certs)).start().members()
    log_in(page, f"https://127.0.0.1:{other.http}/")
    expect_health(page, "Healthy")
    master.kill9()
    expect(page.locator(".failover")).to_contain_text("No writes lost")
    expect(visit(page, "Doctor")).to_contain_text(f"{name(master)} (")


class ReverseProxy:
    """HAProxy, which serves a console under /redis/."""

    def __init__(self, world, port):
        self.port, path = free_port(), world.dir / "haproxy.cfg"
        path.write_text(
            f"listen console\n mode http\n bind 127.0.0.1:{self.port}\n option forwardfor\n"
            " timeout client 1m\n timeout server 1m\n timeout connect 1m\n"
            f" http-request replace-path /redis/(.*) /\\1\n server one 127.0.0.1:{port}\n"
        )
        self.process = subprocess.Popen([tool("haproxy"), "-db", "-f", path])
        world.background(self)
        wait_until(lambda: request(self.port, "/redis/").status == 200, "the proxy serves")

    def close(self):
        self.process.kill()
        self.process.wait()


@pytest.mark.full
def test_a_reverse_proxy_and_the_sentinels_of_redis(world, page):  # noqa: F811
    group = world.group([PRODUCT] * 2, ["redis"] * 3, password=PASSWORD)
    old, new = group.data
    proxy = ReverseProxy(world, Console(world, address(group.sentinels[0])).port)
    log_in(page, f"http://127.0.0.1:{proxy.port}/redis/")
    expect_health(page, "Healthy")
    page.get_by_role("button", name="Switch over…").click()
    page.get_by_role("dialog").get_by_role("button", name="Switch over").click()
    expect(page.locator("#dialog-error")).to_contain_text("without data loss")
    press(page, "Cancel")
    old.kill9()
    expect(page.locator(".node.master b")).to_have_text([address(new)])
    expect_health(page, "Degraded")
    expect(visit(page, "Failovers")).to_contain_text("SENTINEL HISTORY is not available")


@pytest.mark.full
@pytest.mark.root
def test_a_partition_shows_the_side_that_serves(world, page):  # noqa: F811
    machines = [Machine(world, host=world.network.host()) for _ in range(3)]
    for machine in machines:
        machine.peers = machines
        machine.start()
    old = master_of(machines)
    log_in(page, Console(world, old.address).url)
    expect_health(page, "Healthy")
    with world.network.severed(old.host, [it.host for it in machines if it is not old]):
        expect(page.locator(".failover")).to_contain_text(re.compile(f"{name(old)} → .*No writes lost"))
        expect(card(page, name(old)).locator(".badge")).to_have_text("not serving")
        expect_health(page, "Degraded")
        expect(page.locator("main")).to_contain_text(re.compile(rf"{name(old)} \(\w+\) does not answer"))
    expect_health(page, "Healthy")
