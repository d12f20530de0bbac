"""Sync mode in the probes, the metrics and the console."""

import pytest
from playwright.sync_api import expect

import test_console_browser
from harness import PRODUCT, wait_until
from sync_support import SYNC, sync_cluster, sync_group, wait_fields, wait_healthy
from test_cluster import address
from test_console import completed
from test_console_browser import card, check_layout, expect_health
from test_prometheus import Prometheus, check_format
from web import Console, probe, scrape, value, wait_probe, with_http

pytestmark = pytest.mark.redoubt_only
page = test_console_browser.page


def block(master, replica):
    """Takes away a copy that the master needs, and checks its endpoint. Returns the remedy."""
    replica.kill9()
    remedy = wait_fields(master, sync_state="blocked", sync_reason="too-few-copies")["sync_remedy"]
    samples = scrape(master)
    assert value(samples, "redoubt_writes_held", '"too-few-copies"') == 1
    assert value(samples, "redoubt_sync_problem", '"too-few-copies"', remedy) == 1
    assert (probe(master, "/readyz"), probe(master, "/master")) == ("ok", "too-few-copies")
    return remedy


def test_nobody_is_ready_before_the_first_record(world):
    node = with_http(world).server(PRODUCT, SYNC)
    sentinel = world.sentinel(PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {node.port} 1")
    wait_probe(sentinel, "/readyz", "not-voter")
    wait_probe(node, "/master", "too-few-voters")
    assert probe(node, "/readyz") != "ok"
    wait_until(lambda: value(scrape(sentinel), "redoubt_sentinel_sync_problem", "too-few-voters"), "it says why")


def test_members_and_voters_are_ready_and_a_failover_loses_nothing(world):
    group = sync_group(with_http(world))
    for process in world.processes:
        wait_probe(process, "/readyz", "ok")
    master = wait_healthy(group)
    wait_until(lambda: value(scrape(master), "redoubt_sync_copies") == 3, "three copies")
    master.kill9()
    new = group.wait_new_master(master)
    console = Console(world, address(group.sentinels[0]))
    failover = completed(console)
    assert (failover["new_master"], failover["loss"]) == (address(new), "none")
    assert "with the votes of" in failover["election"] and address(master) in failover["selection"]
    assert value(scrape(group.sentinels[0]), "redoubt_failovers_total") == 1


@pytest.mark.full
def test_a_switchover_from_the_console(world):
    group = sync_group(world, 2)
    console = Console(world, address(group.sentinels[0]))
    assert console.post("switchover", group="mymaster", master=address(group.data[0])).status == 200
    switchover = completed(console)
    assert (switchover["outcome"], switchover["loss"]) == ("switchover", "none")


@pytest.mark.full
def test_accepted_loss_is_reported(world):
    group = sync_group(with_http(world), 2)
    master, replica = group.data
    replica.kill9()
    wait_fields(master, sync_copies=1)
    master.kill9()
    replica.start()
    order = ("SENTINEL", "FAILOVER", "mymaster", "ACCEPT-LOSS")
    wait_until(lambda: group.sentinels[0].cmd(*order), "the order is accepted", every=0.2)
    failover = completed(Console(world, address(group.sentinels[0])))
    assert (failover["outcome"], failover["loss"]) == ("failover", "possible")
    assert value(scrape(replica), "redoubt_sync_possible_loss_epoch") > 0


@pytest.mark.full
def test_a_blocked_group_shows_its_reason_and_remedy(world, page):
    group = sync_group(with_http(world), 2, "sync-min-copies 2")
    master, replica = group.data
    prometheus = Prometheus(world, world.processes)
    page.goto(Console(world, address(group.sentinels[0])).url)
    expect(page.locator("main")).to_contain_text("2 in-sync copies, minimum 2")
    wait_until(lambda: master.cmd("INCR", "n") and value(scrape(master), "redoubt_sync_commit_seconds_sum"), "a sample")
    expect(page.locator("main")).to_contain_text(block(master, replica))
    expect_health(page, "Writes blocked")
    check_layout(page, "blocked")
    check_format(master)
    prometheus.wait('ALERTS{alertname="RedoubtSyncBlocked",reason="too-few-copies"}')
    prometheus.wait_for_shipped_queries(sync=True)


@pytest.mark.full
def test_each_shard_shows_its_own_state(world, page):
    nodes = sync_cluster(with_http(world), "sync-min-copies 2")
    for master, replica in zip(nodes[:3], nodes[3:], strict=True):
        shard = f'shard="{master.cmd("CLUSTER", "MYSHARDID")}"'
        assert value(scrape(master), "redoubt_sync_copies", shard) == 2
        assert value(scrape(replica), "redoubt_sync_member", shard) == 1
    page.goto(Console(world, address(nodes[0])).url)
    blocked, healthy = (page.locator(".panel", has=card(page, address(node))) for node in nodes[:2])
    expect(blocked).to_contain_text(block(nodes[0], nodes[3]))
    expect(healthy).to_contain_text("2 in-sync copies")
    expect(healthy.locator(".banner")).to_have_count(0)
    check_layout(page, "shards")
