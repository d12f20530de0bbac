"""What the console records: load, charts and failovers, and the file in which they survive a restart."""

import json
import time
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect

import test_console_browser
from backup_support import Archive
from harness import PRODUCT, free_port, wait_until
from node_support import PASSWORD, plan, wait_whole
from router_support import Router
from sync_support import sync_cluster
from test_cluster import address, build, members
from test_console import VIEWER, all_up, completed
from test_console_browser import SOME_LOSS, card, check_layout, expect_health
from test_up import Up
from web import Api, Console

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
page = test_console_browser.page
CHARTS = "charts?minutes=60"


def samples_after(console, count):
    """Waits for this many new samples, and returns them."""
    now = time.time() * 1000

    def new(samples):
        return [sample for sample in samples if sample["time"] > now]
    return new(console.wait(CHARTS, lambda samples: len(new(samples)) >= count))


def with_new_master(console, node):
    def find(failovers):
        return next((one for one in failovers if one["new_master"] == address(node) and one["loss"] != "unknown"), None)
    return find(console.wait("failovers", find))


def test_an_idle_group_shows_no_load_even_while_its_keys_are_sampled(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=30_000)
    master = group.data[0]
    master.cmd("MSET", *(word for number in range(3000) for word in (f"key:{number}", "x")))
    console = Console(world, address(group.sentinels[0]))
    console.wait("state", all_up(5))

    def is_idle():
        return all(sample["rate"] == 0 and sample["monitoring"] > 0 for sample in samples_after(console, 4))
    wait_until(is_idle, "the sentinels' commands are no load", 60)
    began = time.time() * 1000
    wait_until(lambda: json.loads(console.post("data").text)["is_complete"], "the keys are sampled", every=0.3)
    samples_after(console, 2)
    sampled = [sample for sample in console.wait(CHARTS) if sample["time"] > began]
    assert max(sample["rate"] for sample in sampled) < 10 < max(sample["monitoring"] for sample in sampled) / 10

    client = master.client()
    wait_until(lambda: client.incr("n") and console.wait("state")["rates"].get(address(master)), "a client is load")


def test_charts_and_failovers_outlive_the_console_and_the_sentinels(world, monkeypatch):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=5000, password="secret", data_lines=[VIEWER])
    (old, new), arguments = group.data, [address(group.sentinels[0]), "--dir", world.dir / "console"]
    file = world.dir / "console" / "redoubt-console"
    monkeypatch.setenv("REDOUBT_CONSOLE_USER", "viewer")
    monkeypatch.setenv("REDOUBT_CONSOLE_PASSWORD", "look")
    console = Console(world, *arguments)
    assert {console.get(CHARTS).status, console.get("settings").status, console.post("data").status} == {401}
    old.kill9()
    wait_until(lambda: file.exists() and f'"new_master":"{address(new)}"' in file.read_text(), "it is saved", 60)
    session = console.login(password="secret")
    failover, first = completed(session), session.wait(CHARTS)[0]
    console.process.terminate()
    assert console.process.wait() == 0 and "look" not in file.read_text()
    for sentinel in group.sentinels:
        sentinel.restart()

    console = Console(world, *arguments)
    session = console.login(password="secret")
    assert completed(session)["election"] == failover["election"]
    assert [one["new_master"] for one in session.wait("failovers") if one["new_master"]] == [address(new)]
    assert session.wait(CHARTS)[0] == first and session.wait("state")["history_problem"] is None
    console.process.kill()
    console.process.wait()

    file.write_bytes(file.read_bytes()[:100])
    session = Console(world, *arguments).login(password="secret")
    assert "cannot be read" in session.wait("state")["history_problem"]
    assert session.wait(CHARTS)[0]["time"] > first["time"] and file.with_suffix(".bad").stat().st_size == 100


def test_a_cluster_failover_is_explained(world, page):
    nodes = members(world, *[PRODUCT] * 6, lines=["cluster-node-timeout 15000"])
    build(nodes[:3], nodes[3:])
    router = Router(world, "--cluster", address(nodes[2]))
    console = Console(world, address(nodes[2]), "--router", address(router))
    console.wait("state", all_up(6))
    samples_after(console, 3)
    nodes[4].cmd("CLUSTER", "FAILOVER")
    switchover = with_new_master(console, nodes[4])
    assert (switchover["outcome"], switchover["loss"], switchover["group"]) == ("switchover", "none", "Shard 2")
    assert switchover["aftermath"] == f"The shard kept one replica: {address(nodes[1])}."

    nodes[0].kill9()
    with_new_master(console, nodes[3])
    page.goto(console.url)
    latest = page.locator(".failover")
    for text in [
        f"Shard 1: {address(nodes[0])} → {address(nodes[3])}", SOME_LOSS, f"{address(nodes[0])} stopped answering",
        f"voted at that time: {', '.join(sorted(map(address, (nodes[2], nodes[4]))))}.",
        "was the only replica", "lost its last replica",
    ]:
        expect(latest).to_contain_text(text)
    shard = page.locator(".panel", has=card(page, address(nodes[3])))
    expect(shard).to_contain_text("Shard 1 has lost its last replica.")
    expect(shard.locator(".node.failed b")).to_have_text(address(nodes[0]))
    expect(page.locator("main")).not_to_contain_text("No slots")
    expect(page.locator(".items .badge")).to_have_text("routing")
    check_layout(page, "shard-failover")

    nodes[3].kill9()
    page.get_by_role("link", name="Failovers").click()
    expect(latest.first).to_contain_text("No new master yet")
    expect(latest.first).to_contain_text("the shard has no running replica")
    latest.nth(1).locator("summary").click()
    check_layout(page, "shard-timelines")
    router.kill9()
    console.wait("state", lambda state: state["routers"][0]["state"] == "down")


def test_a_sync_shard_fails_over_without_loss(world):
    nodes = sync_cluster(world, "cluster-node-timeout 15000")
    console = Console(world, address(nodes[2]))
    console.wait("state", all_up(6))
    samples_after(console, 3)
    nodes[0].kill9()
    failover = with_new_master(console, nodes[3])
    assert (failover["outcome"], failover["loss"]) == ("failover", "none")
    nodes[4].cmd("CLUSTER", "FAILOVER")
    switchover = with_new_master(console, nodes[4])
    assert (switchover["outcome"], switchover["loss"]) == ("switchover", "none")


def test_a_machine_shows_routers_and_backup_and_keeps_its_history(world, page):
    machines = plan(world, "--backup-to", Archive(world).location)
    first, port = machines[0], free_port()
    first.args = [*first.args, "--http-port", port]
    first.data.mkdir()
    (first.data / "redoubt-console").write_text("damaged")
    for machine in machines:
        machine.start()
    wait_whole(machines)
    assert "The console's history starts empty" in first.log()
    wait_until(lambda: first.at(first.port, "SET", "key", "value") == "OK", "the group serves")
    wait_until(lambda: (first.data / "redoubt-console").exists(), "the history is saved", 90, 0.5)
    stopped = time.time() * 1000
    first.stop()
    first.start()
    wait_whole(machines)
    assert Api(port).login(password=PASSWORD).wait(CHARTS)[0]["time"] < stopped

    page.goto(f"http://127.0.0.1:{port}/")
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_role("button", name="Log in").click()
    expect(page.locator('[data-key="Client ports"] .badge')).to_have_text(["routing"] * 3)
    expect(page.get_by_text("3 machines", exact=True)).to_be_visible()
    expect(page.locator('[data-key="Backup"]')).to_contain_text("Restorable up to")
    expect_health(page, "Healthy")
    expect(page.locator(".chart strong").first).to_have_text("0")
    check_layout(page, "machines")


def test_up_keeps_its_charts_and_shows_its_router(world):
    up = Up(world, "secret")

    def start():
        up.up("--console", "--console-port", 0, "--router", "--router-port", free_port())
        return Api(urlsplit(up.status()["console"]).port).login(password="secret")
    first = start().wait(CHARTS)[0]
    up.on_dir("down")
    session = start()
    # The group's memory is that of its present master, which may be another node now.
    assert session.wait(CHARTS)[0] | {"memory": None} == first | {"memory": None}
    session.wait("state", lambda state: [router["state"] for router in state["routers"]] == ["routing"])
