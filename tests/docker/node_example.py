"""The steps of examples/compose-node/README.md, for a Docker engine and for its stand-in in tests/e2e."""

import json
import re
import urllib.request

NODES = ["node-1", "node-2", "node-3"]
PASSWORDS = {"REDOUBT_PASSWORD": "admin-secret", "APP_PASSWORD": "app-secret"}


def walk_through(stack, wait_until):
    """`stack` has `compose`, `execute`, `remove_volume`, `ip` and `site`."""
    visits = 0

    def page(path):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{stack.site()}/{path}", timeout=60) as reply:
                return json.load(reply)
        except OSError:
            return None

    def visit():
        nonlocal visits
        visits += 1
        assert wait_until(lambda: page("counter"), "the site works")["count"] == visits
        assert wait_until(lambda: page("cached"), "the cache works") == {"visits": visits}
        assert wait_until(lambda: page("task"), "the worker works") == {"sum": 5}

    def wait_for_master():
        def status():
            text = stack.execute(NODES[0], "redoubt", "group", "status", "--dir", "/data")
            return "3 copies on 3 machines" in text and text.count(" yes") == 3 and text
        ip = re.search(r"^([\d.]+):\d+ +\w+ +master", wait_until(status, "three machines count"), re.M)[1]
        return next(node for node in NODES if stack.ip(node) == ip)

    stack.compose("up", "-d")
    wait_for_master()
    visit()
    as_app = "redoubt", "cli", "--user", "app", "-a", PASSWORDS["APP_PASSWORD"]
    assert "NOPERM" in stack.execute(NODES[0], *as_app, "acl", "setuser", "other")
    # Each machine in turn, so that the master and the one that the clients use are both hit.
    for verb in "kill", "stop":
        master = wait_for_master()
        for node in sorted(NODES, key=lambda node: node != master):
            stack.compose(verb, node)
            visit()
            stack.compose("start", node)
            wait_for_master()

    stack.compose("down")
    stack.compose("up", "-d")
    master = wait_for_master()
    visit()

    stack.compose("rm", "-sf", master)
    stack.remove_volume(master.replace("node", "data"))
    visit()
    stack.compose("up", "-d")
    # The data must have reached the empty machine: it is needed for a majority now.
    stack.compose("kill", next(node for node in [wait_for_master(), *NODES] if node != master))
    visit()
