"""The console in headless Chromium. With E2E_SCREENSHOTS set to a directory, each layout check saves pictures there."""

import itertools
import os
import re

import pytest
from playwright.sync_api import expect, sync_playwright

from harness import PATIENCE, PRODUCT
from machine import tool
from test_cluster import address, build, members, node_id
from test_up import Up
from web import Console

pytestmark = pytest.mark.redoubt_only
MARKUP = "<img/src=x/onerror=document.body.remove()>"
SOME_LOSS = re.compile("Writes (may be|probably) lost")
expect.set_options(timeout=2000 * PATIENCE)


@pytest.fixture
def page():
    """A page that must end without script errors, policy violations or requests to other hosts."""
    with sync_playwright() as playwright:
        flags = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        browser = playwright.chromium.launch(executable_path=tool("chromium"), args=flags)
        page, errors, urls = browser.new_page(locale="en-US", ignore_https_errors=True), [], []
        page.set_default_timeout(2000 * PATIENCE)
        page.on("pageerror", lambda error: errors.append(error.stack))
        page.on("console", lambda message: message.type == "error" and errors.append(message.text))
        page.on("request", lambda request: urls.append(request.url))
        # Chromium aborts its pending requests whenever the host's addresses change, as they do in other tests.
        page.route(lambda url: "/api/" not in url, lambda route: route.fulfill(response=route.fetch()))
        yield page
        page.unroute_all(behavior="ignoreErrors")
        browser.close()
    assert [error for error in errors if not error.startswith("Failed to load resource")] == []
    assert all(url.startswith(("http://127.0.0.1:", "https://127.0.0.1:")) for url in urls)


def check_layout(page, name):
    for width, scheme in itertools.product((375, 1280), ("dark", "light")):
        page.set_viewport_size({"width": width, "height": 720})
        page.emulate_media(color_scheme=scheme)
        if directory := os.environ.get("E2E_SCREENSHOTS"):
            page.screenshot(path=f"{directory}/{name}-{width}-{scheme}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth") <= width
    assert not re.search(r"\b(undefined|null|NaN|Infinity)\b", page.inner_text("body"))


def expect_health(page, word):
    expect(page.locator("#account .badge")).to_have_text(word)


def card(page, name):
    return page.locator(f'.node:has(b:text-is("{name}"))')


def press(page, label):
    page.get_by_role("dialog").get_by_role("button", name=label).click()
    expect(page.get_by_role("dialog")).to_be_hidden()


def act(page, name, label, result):
    card(page, name).click()
    press(page, label)
    expect(card(page, name).locator(".badge")).to_have_text(result)


def test_users_and_settings_that_differ_are_shown(world, page):
    master, replica = world.pair()
    page.goto(Console(world, address(master)).url)
    expect_health(page, "Healthy")
    banner = page.get_by_text("The Doctor page has the details")
    expect(banner).to_have_count(0)
    master.cmd("ACL", "SETUSER", "shop")
    replica.cmd("CONFIG", "SET", "maxmemory", "1gb")
    expect(banner).to_contain_text(f"{address(replica)} has other users and settings than {address(master)}.")
    expect(banner).to_contain_text(f"{address(replica)} has not saved its changes to maxmemory.")


def test_a_failover_appears_and_user_text_stays_text(world, page):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=5000, name=MARKUP)
    old, new = group.data
    console = Console(world, address(group.sentinels[0]))
    page.goto(console.url)
    expect_health(page, "Healthy")
    old.kill9()
    expect(page.locator(".node.master b")).to_have_text([address(new)])
    expect(page.locator(".failover")).to_contain_text(f"{MARKUP}: {address(old)} → {address(new)}")
    expect_health(page, "Degraded")

    slow = new.client(client_name=MARKUP).pipeline(transaction=False).config_set("slowlog-log-slower-than", 0)
    slow.mget(MARKUP, b"\xff\n", "long" * 50).config_set("slowlog-log-slower-than", -1).execute()
    for tab, text in [("Slow log", rf'MGET {MARKUP} "\xff\n"'), ("Doctor", f"{address(old)} can't be reached")]:
        page.get_by_role("link", name=tab).click()
        expect(page.locator("main")).to_contain_text(text)
        expect(page.locator("main")).to_contain_text(MARKUP)
        assert page.locator("main img").count() == 0
        check_layout(page, tab.split()[0].lower())
    console.process.terminate()
    expect_health(page, "Disconnected")
    assert console.process.wait() == 0


@pytest.mark.full
def test_login_kill_start_pause_and_switchover_under_up(world, page):
    output = Up(world, "secret").up("--console", "--console-port", 0, "--down-after", 20_000)
    page.goto(re.search(r"http://\S+", output)[0])
    password = page.get_by_label("Password", exact=True)
    password.fill("wrong")
    password.press("Enter")
    expect(page.locator("#login-error")).to_contain_text("WRONGPASS")
    check_layout(page, "login")
    password.fill("secret")
    password.press("Enter")
    expect_health(page, "Healthy")

    act(page, "node-1", "Kill", "killed")
    expect(page.locator(".failover")).to_contain_text("No writes lost")
    check_layout(page, "group")
    act(page, "node-1", "Start", "replica")
    act(page, "sentinel-3", "Pause", "paused")
    act(page, "sentinel-3", "Resume", "agrees")
    expect_health(page, "Healthy")

    master = page.inner_text(".node.master b")
    for answer in ("Cancel", "Switch over"):
        page.get_by_role("button", name="Switch over…").click()
        expect(page.get_by_role("dialog")).to_contain_text(master)
        check_layout(page, "confirm")
        press(page, answer)
    expect(card(page, master).locator(".badge")).to_have_text("replica")
    page.get_by_role("link", name="Failovers").click()
    expect(page.locator("summary .badge")).to_have_text(["No writes lost"] * 2)
    check_layout(page, "failovers")
    page.get_by_role("button", name="Log out").click()
    expect(password).to_be_visible()


@pytest.mark.full
def test_a_cluster_of_thirty_nodes(world, page):
    nodes = members(world, *[PRODUCT] * 30, lines=["threads 1", "cluster-node-timeout 15000"])
    build(nodes[:15], nodes[15:])
    first, second = nodes[:2]
    page.goto(Console(world, address(first)).url)
    expect(page.locator(".node")).to_have_count(30)
    expect_health(page, "Healthy")

    shard = page.locator(".panel", has=card(page, address(nodes[3])))
    shard.get_by_role("button", name="Switch over…").click()
    press(page, "Switch over")
    expect(shard.locator(".node.master b")).to_have_text([address(nodes[18])])

    second.cmd("CLUSTER", "MIGRATION", "IMPORT", 200, 499)
    expect(page.get_by_role("row", name="200-499")).to_contain_text("completed")
    expect(page.locator(".slots")).to_contain_text(f"200–499: Shard 2, {address(second)}")
    first.cmd("CLUSTER", "SETSLOT", 900, "MIGRATING", node_id(second))
    expect(page.get_by_role("row", name="key by key")).to_contain_text(f"{address(first)} → {address(second)}")
    nodes[20].kill9()
    expect_health(page, "Degraded")
    check_layout(page, "cluster")
