"""`redoubt up --sync` and `--router`, and what `status` and `doctor` say about them."""

from pathlib import Path

import pytest

from harness import free_port
from test_up import Up, running

pytestmark = pytest.mark.redoubt_only


def cli(up, name, *words):
    return up.tool("cli", "-p", up.node(name)["port"], *words, check=False).stdout.strip()


def copies(status):
    return [node["sync"]["copies"] for node in status["nodes"] if node["role"] == "master" and "sync" in node]


def test_status_and_doctor_show_copies_and_the_remedy(world):
    up = Up(world, "up-password")
    assert "sync:   node-1 2 copies" in up.up("--sync", "--replicas", 1)
    assert cli(up, "node-1", "set", "k", "v") == "OK"
    assert [one["sync"]["voter"] for one in up.status()["sentinels"]] == [True] * 3
    doctor = ["doctor", up.node("sentinel-1")["address"]]
    report = up.tool(*doctor, check=False).stdout
    assert "sync mode: 2 copies" in report and "min-replicas-to-write" not in report and "BROKEN" not in report

    cli(up, "node-1", "config", "set", "sync-min-copies", 2)
    up.until("the minimum applies", lambda status: status["nodes"][0]["sync"]["min_copies"] == 2)
    assert "tolerates no failure" not in report
    assert "tolerates no failure" in up.tool(*doctor, check=False).stdout
    up.on_dir("kill", "node-2")
    status = up.until("writes are blocked", lambda status: status["nodes"][0]["sync"]["state"] == "blocked")
    remedy = status["nodes"][0]["sync"]["problem"]["remedy"]
    for text in (up.on_dir("status").stdout, up.tool(*doctor, check=False).stdout):
        assert "refuses writes (too-few-copies)" in text and remedy in text, text
    up.on_dir("start", "node-2")
    assert copies(up.until("it recovers", lambda status: status["ready"])) == [2]


@pytest.mark.full
def test_a_directory_changes_its_mode_and_keeps_it_on_other_ports(world):
    up = Up(world)
    up.up()
    assert cli(up, "node-1", "incr", "n") == "1" and copies(up.status()) == [3]
    for count, words in enumerate([["--sync"], [], ["--sync"]], 2):
        up.on_dir("down")
        up.base = free_port()
        up.up(*words)
        status = up.status()
        master = status["master"]
        assert copies(status) == [3] and up.node(master)["sync"]["possible_loss_epoch"] == 0
        assert cli(up, master, "incr", "n") == str(count)
        if not words:
            cli(up, master, "config", "set", "replication-mode", "async")
            up.until("it is async", lambda status: status["ready"] and not copies(status))
            up.on_dir("down")
            up.up()
            assert "replicates asynchronously (mixed-modes)" in up.on_dir("status").stdout


def test_a_restart_does_not_wait_for_replicas_that_need_the_sentinels(world):
    up = Up(world)
    up.up("--sync", "--replicas", 1)
    log = Path(up.node("node-2")["log"])
    up.on_dir("down")
    before = log.read_text()
    up.up()
    # The replica retries every second until the sentinels have appointed the master.
    assert log.read_text()[len(before):].count("is not the master in this replica's sync record") < 15


def test_sync_needs_three_sentinels(world):
    result = Up(world).on_dir("up", "--sync", "--sentinels", 2, "--base-port", free_port(), check=False)
    assert result.returncode == 1 and "at least 3 sentinels" in result.stderr


@pytest.mark.full
@pytest.mark.parametrize("cluster", [False, True])
def test_the_router_counts_on_through_a_failover_and_a_restart(world, cluster):
    up = Up(world, "up-password")
    shape = ["--cluster"] if cluster else ["--sentinel-port", free_port()]
    router = ["--router", "--router-port", free_port()]
    text = up.on_dir("up", "--detach", "--sync", "--base-port", up.base, *shape, *router).stdout
    status = up.status()
    assert f"router: {status['router']['address']}, running" in text
    assert copies(status) == ([2, 2, 2] if cluster else [3])

    def count():
        # In a cluster, node-1 has this key.
        return up.tool("cli", "-p", up.status()["router"]["port"], "incr", "b").stdout.strip()

    assert count() == "1"
    up.on_dir("kill", "node-1")
    assert count() == "2"
    up.on_dir("kill", "router")
    assert "router answers" in up.on_dir("start", "node-1", "router").stdout
    status = up.until("all are back", lambda status: status["ready"])
    up.on_dir("down")
    assert not running(status["router"]["pid"])
    up.on_dir("up", "--detach", *router)
    assert count() == "3"
    assert all(node["sync"]["possible_loss_epoch"] == 0 for node in up.status()["nodes"])


@pytest.mark.full
def test_up_gives_the_router_its_cluster_options(world):
    up = Up(world, "up-password")
    router = ["--router", "--router-port", free_port(), "--pin-database-0", "--split-transactions"]
    up.on_dir("up", "--detach", "--cluster", "--replicas", 0, "--base-port", up.base, *router)
    status = up.status()["router"]
    assert up.tool("cli", "-p", status["port"], "msetnx", "a", 1, "b", 1).stdout.strip() == "1"
    assert b"--split-transactions" in Path(f"/proc/{status['pid']}/cmdline").read_bytes()
