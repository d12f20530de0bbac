"""The console's Data and Settings pages."""

import json
import re

import celery
import pytest
import rq
from playwright.sync_api import expect

import test_console_browser
from harness import PRODUCT, wait_until
from router_support import OverCluster
from test_cluster import address
from test_console_browser import MARKUP, check_layout
from web import Console

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
page = test_console_browser.page


def survey(console, check=lambda reply: reply["is_complete"]):
    def attempt():
        response = console.post("data")
        if response.status != 200 or not check(json.loads(response.text)):
            raise OSError(response.text[:3000])
        return json.loads(response.text)
    return wait_until(attempt, "the survey passes the check", 90, 0.3)


def fill(client, prefix, count, size):
    pipeline = client.pipeline(transaction=False)
    for number in range(count):
        pipeline.set(f"{prefix}{number}", "x" * size)
    pipeline.execute()


def add_queues(server):
    """Jobs of the four libraries in database 1. Sidekiq's and BullMQ's keys are written directly."""
    client = server.client(db=1, decode_responses=False)
    with celery.Celery(broker=f"redis://{address(server)}/1", set_as_current=False) as app:
        for queue, priority in [("celery", 0), ("celery", 9), ("mail", 0)]:
            app.send_task("work", queue=queue, priority=priority)
    for _ in range(3):
        rq.Queue("reports", connection=client).enqueue("os.getpid")
    client.sadd("queues", "default", "empty")
    client.rpush("queue:default", *"abcd")
    client.hset("bull:video:meta", "version", "bullmq")
    client.rpush("bull:video:wait", *"abcd")
    client.zadd("bull:video:prioritized", {"e": 1})
    return {
        ("Celery", "celery", 1, 2), ("Celery", "mail", 1, 1), ("RQ", "reports", 1, 3), ("Sidekiq", "default", 1, 4),
        ("Sidekiq", "empty", 1, 0), ("BullMQ", "video", 1, 5),
    }


def queues(reply):
    return {(queue["library"], queue["name"], queue["db"], queue["depth"]) for queue in reply["queues"]}


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_keys_are_sampled_in_slices_with_the_viewers_rights(world, kind):
    users = ["user shop on >shop ~shop:* +info +scan +memory|usage +type +select", "user viewer on >look +info"]
    node = world.server(kind, "requirepass secret", *users, password="secret")
    fill(node.client(), "shop:", 3000, 100)
    fill(node.client(), "private:", 3000, 10)
    node.cmd("SET", "private:large", "x" * 100_000)
    console = Console(world, address(node))
    admin = console.login(password="secret")
    first = json.loads(admin.post("data").text)
    assert not first["is_complete"] and 0 < first["scanned"] < 3000 and first["keys"] == 6001
    assert first["databases"][0]["keys"] == pytest.approx(6001)
    whole = survey(admin)
    assert [(row["prefix"], row["keys"]) for row in whole["prefixes"]] == [("shop:", 3000), ("private:", 3001)]
    assert whole["prefixes"][0]["bytes"] > 300_000
    assert [whole["largest"][0][field] for field in ("name", "kind")] == ["private:large", "string"]

    shop = survey(console.login(user="shop", password="shop"))
    assert (shop["refused"], shop["databases"][0]["keys"]) == (3001, 3000) and "private" not in json.dumps(shop)
    viewer = console.login(user="viewer", password="look")
    refused = survey(viewer, lambda reply: reply["errors"])
    assert refused["errors"][0][1].startswith("NOPERM") and refused["largest"] == []
    settings = viewer.wait("settings")
    assert [(table["rows"], table["errors"][0][1][:6]) for table in settings.values()] == [({}, "NOPERM")] * 2
    assert "secret" not in admin.get("settings").text


def test_queues_are_found_in_a_routers_numbered_database(world):
    cluster = OverCluster(world)
    expected = add_queues(cluster.router)
    fill(cluster.router.client(), "page:", 300, 10)
    console = Console(world, address(cluster.master))
    reply = survey(console, lambda reply: reply["is_complete"] and queues(reply) == expected)
    assert [row["db"] for row in reply["databases"]] == [0, 1] and reply["databases"][0]["keys"] == 300
    assert "redoubt-db" not in json.dumps(reply)


def test_the_pages_show_queues_and_keep_names_as_text(world, page):
    master, replica = world.pair()
    expected, client = add_queues(master), master.client(db=1)
    fill(master.client(), "session:", 900, 300)
    fill(master.client(), ":1:views.cache:", 200, 2000)
    for name in (f"{MARKUP}:1", b"\xff\xfe\n:1", "long" * 5000, "\u202eexe.txt"):
        master.client().set(name, "x" * 50_000)
    console = Console(world, address(master))
    survey(console, lambda reply: queues(reply) == expected)
    client.sadd("queues", MARKUP)
    page.goto(f"{console.url}#data")
    for text in (f"{MARKUP}:1", r'"\xff\xfe\n:1"', "… (20000 bytes)", r'"\u{202e}exe.txt"'):
        expect(page.locator('[data-key="Largest keys"]')).to_contain_text(text)
    expect(page.get_by_role("row", name="session: db 0")).to_contain_text("900 keys")
    expect(page.locator('[data-key="Queues"]')).to_contain_text(MARKUP)
    client.rpush("queue:default", *range(96))
    row = page.get_by_role("row", name="default Sidekiq")
    expect(row).to_contain_text("100 jobs")
    expect(row.locator(".badge")).to_contain_text("+")
    assert page.locator("main img").count() == 0
    check_layout(page, "data")

    master.cmd("ACL", "SETUSER", MARKUP, "on", ">hunter2", "~shop:*", "+@read")
    replica.cmd("CONFIG", "SET", "maxmemory", "1gb")
    page.get_by_role("link", name="Settings").click()
    # Until the new page is drawn, rows of the old one have that name too.
    expect(page.locator('[data-key="Largest keys"]')).to_have_count(0)
    expect(page.get_by_role("row", name=MARKUP)).to_contain_text(f"(1 password) on {address(master)}")
    expect(page.get_by_role("row", name="maxmemory differs")).to_contain_text(f"1073741824 on {address(replica)}")
    assert page.locator("main img").count() == 0 and "#" not in page.inner_text('[data-key="Users"]')
    check_layout(page, "settings")


def test_a_prefix_opens_and_hot_keys_are_measured(world, page):
    master, replica = world.pair()
    client = master.client()
    client.config_set("maxmemory", "100mb")
    for number in range(50):
        client.mset({f"user:{number}:cart": "x" * 20_000, f"user:{number}:name": "x", f"user:{MARKUP}:{number}": "x"})
    fill(client, "page:", 100, 10)
    console = Console(world, address(master))
    page.goto(f"{console.url}#data")
    page.get_by_role("button", name="user:", exact=True).click()
    patterns = page.locator('[data-key="Memory by pattern"]')
    expect(patterns.get_by_role("row").nth(1)).to_contain_text("user:*:cart")
    expect(patterns.get_by_role("row", name="user:*:name")).to_contain_text("50 keys")
    expect(page.locator("main")).not_to_contain_text("page:")
    assert page.locator("main img").count() == 0
    check_layout(page, "prefix")
    page.get_by_role("button", name="All keys").click()
    expect(page.locator('[data-key="Memory by prefix"]')).to_contain_text("page:")

    page.get_by_role("link", name="Hot keys").click()
    page.get_by_role("button", name="Measure for 10 seconds").click()
    expect(page.locator("main header").first).to_contain_text("Measuring")
    client.set(MARKUP, "x" * 100_000)
    client.get("user:1:cart")
    rows = page.locator('[data-key="By traffic"]').get_by_role("row")
    expect(rows.nth(1)).to_contain_text(MARKUP)
    expect(rows.nth(2)).to_contain_text("user:1:cart")
    assert page.locator("main img").count() == 0 and replica.cmd("HOTKEYS", "GET") is None
    check_layout(page, "hotkeys")

    page.get_by_role("link", name="Overview").click()
    expect(page.locator("figure.chart", has_text="Memory")).to_contain_text(re.compile(r"of 100(\.0)? Mi?B \(\d+%\)"))
