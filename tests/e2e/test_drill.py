"""`redoubt drill`: it finds what async replication loses, finds nothing in sync mode, and leaves nothing behind."""

import json
import os
import pty
import re
import shutil
import signal
import subprocess
import tempfile
import termios
from pathlib import Path

import pytest

from harness import NEWER, PATIENCE, program, redoubt_binary, wait_until
from test_up import running

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
LIGHT = ["--rate", "100", "--seed", "1"]


def start(directory, *words, binary=None, **options):
    settings = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "env": {**os.environ, "TMPDIR": str(directory)}}
    words = [binary or redoubt_binary(), "drill", *LIGHT, *map(str, words)]
    return subprocess.Popen(words, text=True, **{**settings, **options})


def drill(directory, code, *words, **options):
    """Standard output and standard error of a drill that must exit with this code."""
    process = start(directory, *words, **options)
    out, err = process.communicate()
    assert process.returncode == code, out + err
    return out, err


def test_machines_lose_nothing_in_a_partition(world):
    out, _ = drill(world.dir, 0, "--node", "--only", "partition", "--faults", 1)
    assert "sync replication, 3 machines of `redoubt node`" in out and re.search(r"^PASSED: 0 of [1-9]", out, re.M)


@FULL
@pytest.mark.parametrize("shape", [
    [], ["--replicas", "1", "--config", "appendonly no"], ["--cluster"], ["--node"],
    ["--mode", "sync"], ["--mode", "sync", "--cluster"],
], ids=" ".join)
def test_the_default_mode_and_sync_mode_lose_nothing(world, shape):
    report = json.loads(drill(world.dir, 0, "--faults", 4, "--down-after", 700, "--json", *shape)[0])
    mode = "sync" if {"--node", "sync"} & set(shape) else "auto"
    assert (report["mode"], report["lost"], report["stale"], report["error"]) == (mode, 0, 0, None)
    assert {one["kind"] for one in report["rounds"]} == {"kill", "stall", "empty-restart", "partition"}
    assert all(one["acknowledged"] and one["reads"] and one["outage_ms"] for one in report["rounds"])
    assert report["acknowledged"] == sum(one["acknowledged"] for one in report["rounds"])
    assert not list(world.dir.iterdir())


@FULL
@pytest.mark.parametrize("shape", [[], ["--cluster"], ["--node"]], ids=" ".join)
def test_clients_of_the_router_notice_nothing_in_sync_mode(world, shape):
    report = json.loads(drill(world.dir, 0, "--router", "--faults", 4, "--down-after", 700, "--json", *shape)[0])
    router = report["router"]
    assert (router["errors"], router["doubled"], router["lost_pops"]) == (0, 0, 0)
    assert report["shape"] == "cluster" or router["missed_messages"] == 0
    assert all(one["router"]["jobs"] for one in report["rounds"])


@FULL
def test_clients_of_the_router_notice_a_crash_in_async_mode(world):
    out, _ = drill(world.dir, 1, "--router", "--mode", "async", "--only", "kill", "--faults", 1)
    assert re.search(r"^Behind the router: \d+ jobs, [1-9]\d* client error", out, re.M)


@FULL
@pytest.mark.parametrize("shape", [[], ["--node"]], ids=" ".join)
def test_a_partition_loses_writes_in_async_mode(world, shape):
    words = ["--mode", "async", "--only", "partition", "--faults", 1, "--down-after", 2000]
    out, err = drill(world.dir, 1, *words, *shape)
    acknowledged, lost, stale = map(int, re.search(r"^master partitioned +1 +(\d+) +(\d+) +(\d+) ", out, re.M).groups())
    assert 0 < lost < acknowledged and stale > 0
    assert "\nFAILED: " in out and "1/1 master partitioned" in err


@FULL
@pytest.mark.parametrize("kind, cluster", [
    ("redis", False), pytest.param("valkey-9.1", True, marks=pytest.mark.skipif(not NEWER, reason="needs micromamba")),
])
def test_an_empty_master_wipes_its_replicas_in_redis_and_valkey(world, kind, cluster):
    shape = ["--cluster"] if cluster else ["--sentinel", *program(kind, "sentinel")]
    words = ["--server", *program(kind, "server"), *shape, "--only", "empty-restart", "--faults", 2]
    report = json.loads(drill(world.dir, 1, *words, "--down-after", 10000, "--json")[0])
    assert report["server"].lower().startswith(kind.replace("-", " "))
    assert all(one["lost"] > 0 for one in report["rounds"])
    assert report["lost"] == report["lost_later"] + sum(one["lost"] for one in report["rounds"])
    assert cluster or report["lost_later"] > 0


@pytest.mark.root
def test_it_needs_no_root():
    with tempfile.TemporaryDirectory() as directory:
        os.chown(directory, 65534, 65534)
        binary = shutil.copy(redoubt_binary(), Path(directory) / "redoubt")
        words = ["--only", "partition", "--faults", 1, "--down-after", 500]
        out, _ = drill(directory, 0, *words, binary=binary, user=65534, group=65534, cwd=directory)
    assert "\nPASSED: 0 of " in out


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL])
def test_no_server_outlives_it(world, how):
    terminal, device = pty.openpty()
    termios.tcsetwinsize(device, (24, 100))
    words = ["--mode", "async", "--only", "stall", "--down-after", 60000]
    process = start(world.dir, *words, stderr=device, env={"TERM": "xterm", "TMPDIR": str(world.dir)})
    os.close(device)
    try:
        shown = b""
        while not re.search(rb"\[\.+\] 0/12 .* master stalled", re.sub(rb"\x1b\[\d*m", b"", shown)):
            shown += os.read(terminal, 4096)
        logs = [log.read_text() for log in world.dir.glob("*/*/log")]
        pids = [re.search(r"^(\d+):", log, re.M)[1] for log in logs]
        assert len(pids) == 6

        def is_stopped(pid):
            return all(") T " in stat.read_text() for stat in Path(f"/proc/{pid}/task").glob("*/stat"))
        wait_until(lambda: any(map(is_stopped, pids)), "the master is stalled")
        process.send_signal(how)
        code = process.wait(PATIENCE)
        wait_until(lambda: not any(map(running, pids)), "all servers have exited")
        if how == signal.SIGINT:
            assert code == 2 and not list(world.dir.iterdir())
    finally:
        process.kill()
        os.close(terminal)


@pytest.mark.parametrize("words, cause", [
    (["--server", "./missing"], "No such file"),
    (["--server", "redis-server", "--mode", "sync"], "sync mode needs Redoubt"),
    (["--mode", "async", "--config", "appendfsync sometimes"], "appendfsync"),
    (["--config", "Dir elsewhere"], "controls `dir`"),
    (["--config", "hz 10\ndir elsewhere"], "one line"),
    (["--node", "--replicas", "1"], "three machines"),
    (["--node", "--mode", "auto"], "--mode sync or"),
    (["--node", "--server", "redis-server"], "--node needs Redoubt"),
    (["--node", "--config", "data-port 1"], "controls `data-port`"),
    (["--faults", "0"], "--faults"),
])
def test_a_mistake_is_named(world, words, cause):
    out, err = drill(world.dir, 2, *words)
    assert cause in err and not out
