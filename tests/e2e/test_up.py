"""`redoubt up` and the commands that steer it, with the product's own six nodes (the README's tour)."""

import json
import os
import re
import signal
import socket
import subprocess
import time
from pathlib import Path

import pytest
import redis

from harness import PATIENCE, free_port, redoubt_binary, wait_until
from machine import tool

pytestmark = pytest.mark.redoubt_only


class Up:
    """A data folder with its `up`; whatever happens, `down` ends it."""

    def __init__(self, world, password=None):
        self.dir = world.dir / "data"
        self.base = free_port()
        self.environment = dict(os.environ)
        self.environment.pop("REDOUBT_PASSWORD", None)
        if password:
            self.environment["REDOUBT_PASSWORD"] = password
            self.environment["REDISCLI_AUTH"] = password
        world.background(self)

    def tool(self, *words, check=True, timeout=120):
        done = subprocess.run(
            [redoubt_binary()] + [str(word) for word in words], capture_output=True, text=True, timeout=timeout,
            env=self.environment, stdin=subprocess.DEVNULL,
        )
        if check:
            assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done

    def on_dir(self, name, *words, **options):
        return self.tool(name, "--dir", self.dir, *words, **options)

    def up(self, *words):
        return self.on_dir("up", "--detach", "--base-port", self.base, "--sentinel-port", free_port(), *words).stdout

    def status(self):
        return json.loads(self.on_dir("status", "--json", check=False).stdout)

    def until(self, what, check, timeout=60):
        return wait_until(lambda: (lambda status: status if check(status) else None)(self.status()), what, timeout, 0.1)

    def node(self, name, status=None):
        status = status or self.status()
        return next(m for m in status["nodes"] + status["sentinels"] if m["name"] == name)

    def close(self):
        self.on_dir("down", check=False)


def pids(status):
    return [member["pid"] for member in status["nodes"] + status["sentinels"] if member["pid"]]


def running(pid):
    try:
        return open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False


def test_tour(world):
    """Six nodes from one command; the master is killed, a replica takes over, the old one comes back as a replica."""
    password = "tour-password"
    up = Up(world, password)
    text = up.up("--down-after", "3000")
    assert re.search(r"^ready: master node-1 at 127\.0\.0\.1:\d+", text, re.M)
    assert "redis-cli -p" in text and "python3 -c" in text
    status = up.status()
    assert status["ready"] and status["master"] == "node-1" and len(pids(status)) == 6
    assert [len(status["nodes"]), len(status["sentinels"])] == [3, 3]

    # Through tools that nobody here wrote.
    master_port = up.node("node-1", status)["port"]
    cli = subprocess.run(
        [tool("redis-cli"), "-p", str(master_port), "set", "greeting", "hello"], capture_output=True, text=True, env=up.environment,
    )
    assert cli.stdout.strip() == "OK"
    for node in status["nodes"]:
        wait_until(lambda: redis.Redis(port=node["port"], password=password).get("greeting"), "it is replicated")
    python = next(line for line in text.splitlines() if line.strip().startswith("python3 -c"))
    assert python.strip()

    assert "killed node-1 (the master)" in up.on_dir("kill", "master").stdout
    status = up.until("a new master", lambda s: s["master"] not in (None, "node-1") and len(pids(s)) == 5)
    new = up.node(status["master"], status)
    for sentinel in status["sentinels"]:
        client = redis.Redis(port=sentinel["port"], password=password, decode_responses=True)
        wait_until(
            lambda: client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", status["master_name"])
            == ["127.0.0.1", str(new["port"])], "every sentinel names the new master",
        )
    assert redis.Redis(port=new["port"], password=password).get("greeting") == b"hello"
    own = up.tool("cli", "-p", new["port"], "get", "greeting")
    assert own.stdout.strip().strip('"') == "hello"

    assert "node-1 answers" in up.on_dir("start", "node-1").stdout
    status = up.until("the return as a replica", lambda s: s["ready"] and up.node("node-1", s)["role"] == "replica", 90)
    assert up.node("node-1", status)["follows"] == status["master"]

    # Stopped and resumed, it is a replica too.
    paused = status["master"]
    up.on_dir("pause", "master")
    status = up.until("a third master", lambda s: s["master"] not in (None, paused), 90)
    up.on_dir("resume", paused)
    up.until("the paused one follows", lambda s: s["ready"] and up.node(paused, s)["role"] == "replica", 90)

    # A sentinel too may die and return.
    up.on_dir("kill", "sentinel-2")
    up.until("a dead sentinel is seen", lambda s: up.node("sentinel-2", s)["state"] == "killed")
    up.on_dir("start", "sentinel-2")
    status = up.until("all is well", lambda s: s["ready"])
    table = up.on_dir("status").stdout
    assert f"master: {status['master']} at " in table

    # Down, and up again with the data.
    before = pids(status)
    up.on_dir("down")
    wait_until(lambda: not any(running(pid) for pid in before), "all processes are gone")
    assert up.status()["running"] is False
    up.on_dir("up", "--detach")
    status = up.status()
    master = up.node(status["master"], status)
    assert redis.Redis(port=master["port"], password=password).get("greeting") == b"hello"
    for path in up.dir.rglob("*"):
        if path.is_file() and password.encode() in path.read_bytes():
            assert path.suffix == ".conf" and path.stat().st_mode & 0o077 == 0, path


def test_a_password_from_a_file_shows_in_no_process(world):
    up, password = Up(world), "from-a-file"
    (world.dir / "password").write_text(f"{password}\n")
    up.up("--replicas", "1", "--sentinels", "1", "--password-file", world.dir / "password")
    status = up.status()
    assert status["ready"] and password not in json.dumps(status)
    for pid in [*pids(status), status["pid"]]:
        assert all(password.encode() not in Path(f"/proc/{pid}/{name}").read_bytes() for name in ("cmdline", "environ"))


def test_taken_ports_are_passed_over(world):
    up = Up(world)

    with socket.create_server(("127.0.0.1", up.base)):
        text = up.up("--replicas", "1", "--sentinels", "1")
    ports = [node["port"] for node in up.status()["nodes"]]
    assert up.base not in ports
    assert str(up.base) in text, "what was taken is said"


@pytest.mark.parametrize("kind", ["redoubt", "redis"])
def test_foreground_prints_lines_and_ends_cleanly(world, kind):
    up = Up(world)
    if kind == "redis":
        up.environment.update(REDOUBT_UP_SERVER=tool("redis-server"), REDOUBT_UP_SENTINEL=tool("redis-sentinel"))
    process = subprocess.Popen(
        [redoubt_binary(), "up", "--dir", str(up.dir), "--base-port", str(up.base), "--sentinel-port", str(free_port()),
         "--replicas", "1", "--sentinels", "1"],
        stdout=subprocess.PIPE, stdin=subprocess.DEVNULL, text=True, env=up.environment,
    )
    try:
        lines = []
        deadline = time.monotonic() + 60
        while not lines or not lines[-1].startswith("ready:"):
            line = process.stdout.readline()
            assert line and time.monotonic() < deadline, lines
            lines.append(line)
        before = pids(up.status())
        assert len(before) == 3
        if kind == "redis":
            up.on_dir("pause", "node-2")
            assert "paused" in up.on_dir("start", "node-2", check=False).stderr
        process.send_signal(signal.SIGINT)
        assert process.wait(PATIENCE) == 0
        wait_until(lambda: not any(running(pid) for pid in before), "all processes are gone")
    finally:
        process.kill()
        process.wait()


def test_nothing_outlives_a_killed_up(world):
    up = Up(world)
    up.up("--replicas", "1", "--sentinels", "1")
    status = up.status()
    up.on_dir("pause", "node-2")
    os.kill(status["pid"], signal.SIGKILL)
    wait_until(lambda: not any(running(pid) for pid in pids(status)), "all processes are gone")

    # A member that does outlive it is named, and stopped by the next command.
    with subprocess.Popen(["sleep", "60"]) as stubborn:
        started = int(Path(f"/proc/{stubborn.pid}/stat").read_text().rsplit(")", 1)[1].split()[19])
        state = json.loads((up.dir / "up.json").read_text())
        state["members"][1]["process"] = {"pid": stubborn.pid, "started": started}
        (up.dir / "up.json").write_text(json.dumps(state))
        assert f"node-2, pid {stubborn.pid}" in up.on_dir("status", check=False).stderr
        assert "stopped node-2" in up.on_dir("down").stdout
        assert stubborn.poll() is not None


@pytest.mark.parametrize("detach", [[], ["--detach"]], ids=["foreground", "detached"])
@pytest.mark.parametrize(("program", "reason"), [("/no/such/program", "cannot start"), ("false", "exited with code 1")])
def test_a_member_that_does_not_start_is_explained(world, program, reason, detach):
    up = Up(world)
    up.environment["REDOUBT_UP_SERVER"] = program
    done = up.on_dir("up", "--base-port", up.base, "--sentinel-port", free_port(), *detach, check=False)
    assert done.returncode == 1 and all(words in done.stdout + done.stderr for words in ("node-1", reason))
    assert up.status()["running"] is False


def test_mistakes_are_explained(world):
    up = Up(world)
    assert up.on_dir("kill", "master", check=False).returncode == 1
    up.up("--replicas", "1", "--sentinels", "1")
    failed = up.on_dir("kill", "node-9", check=False)
    assert failed.returncode == 1 and "node-1" in failed.stderr
    assert up.on_dir("up", "--detach", check=False).returncode == 1
    # Other than loopback needs a password.
    refused = Up(world)
    refused.dir = world.dir / "other"
    assert refused.on_dir("up", "--detach", "--bind", "0.0.0.0", check=False).returncode != 0


def test_cluster(world):
    """Three masters and three replicas from one command; a master is killed and comes back; the next `up` finds them again."""
    up = Up(world)
    text = up.on_dir("up", "--cluster", "--detach", "--base-port", up.base, "--down-after", "5000").stdout
    assert re.search(r"^ready: a cluster, masters at \d+ \d+ \d+, replicas at \d+ \d+ \d+$", text, re.M)
    status = up.status()
    assert status["ready"] and status["cluster"] and not status["sentinels"] and len(pids(status)) == 6
    slots = up.node("node-1", status)["cluster"]["slots"]
    heir = next(node["name"] for node in status["nodes"] if node["follows"] == "node-1")
    other = up.node("node-2", status)["port"]
    assert up.tool("cli", "-c", "-p", other, "set", "greeting", "hello").stdout.strip() == "OK"

    copies = lambda: sum(redis.Redis(port=node["port"]).dbsize() for node in status["nodes"])
    wait_until(lambda: copies() == 2, "the key is replicated")
    assert "several masters" in up.on_dir("kill", "master", check=False).stderr
    up.on_dir("kill", "node-1")
    up.until("the replica has the slots", lambda s: (up.node(heir, s).get("cluster") or {}).get("slots") == slots)
    assert "node-1 answers" in up.on_dir("start", "node-1").stdout
    up.until("the return as a replica", lambda s: s["ready"] and up.node("node-1", s)["follows"] == heir)
    assert f"{heir} is master of {slots} now" in (up.dir / "up.log").read_text()

    up.on_dir("down")
    assert re.search(r"^ready: a cluster", up.on_dir("up", "--detach").stdout, re.M)
    assert up.node("node-1")["follows"] == heir
    assert up.tool("cli", "-c", "-p", other, "get", "greeting").stdout.strip() == "hello"


@pytest.mark.full
def test_a_save_shows_how_far_and_how_fast_it_is(world):
    """In `status`, and after ten seconds in the log."""
    up = Up(world)
    up.up("--replicas", 1)
    client = redis.Redis(port=int(up.node("node-1")["address"].rsplit(":", 1)[1]))
    client.mset({f"key:{n}": os.urandom(40_000) for n in range(1000)})
    client.config_set("rdb-key-save-delay", 100_000)
    client.bgsave()
    wait_until(lambda: re.search(r"node-1 .* save \d+% \d+ MiB/s", up.on_dir("status", check=False).stdout), "status shows it")
    line = r"Snapshot: \d+\.\d% of the keys, [1-9]\d* MiB, (?!0\.0)\d+\.\d MiB/s"
    wait_until(lambda: any(re.search(line, log.read_text()) for log in up.dir.glob("node-1/*.log")), "the log tells it", 100, 0.2)
    assert up.node("node-1")["save_rate"] > 0
    client.config_set("rdb-key-save-delay", 0)
