"""The shape that the README starts, on free ports."""

import re

import pytest

from harness import free_port
from test_up import Up, running
from web import request

pytestmark = [pytest.mark.redoubt_only, pytest.mark.core]


@pytest.mark.parametrize("password", [None, "up-password"])
def test_the_routers_address_outlives_the_masters_machine(world, password):
    # `up` counts on from its first port, so the console takes an earlier one.
    console = free_port()
    up = Up(world, password)
    said = up.up("--node", "--router", "--router-port", free_port(), "--console", "--console-port", console)
    before = up.status()
    port = before["router"]["port"]
    assert re.search(rf"-p {port} .* the router's port", said), said
    assert request(console, "/").status == 200
    assert up.tool("cli", "-p", port, "set", "greeting", "hello").stdout == "OK\n"
    up.on_dir("kill", "master")
    assert up.tool("cli", "-p", port, "get", "greeting").stdout == "hello\n"
    up.until("another machine is the master", lambda now: now["master"] not in (None, before["master"]))
    up.on_dir("down")
    assert not running(before["router"]["pid"])

    # The router belongs to one run.
    up.on_dir("up", "--detach")
    after = up.status()
    assert not after.get("router")
    assert up.tool("cli", "-p", after["machines"][0]["port"], "get", "greeting").stdout == "hello\n"
