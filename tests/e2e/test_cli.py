"""`redoubt cli` and `redoubt benchmark` beside redis-cli and redis-benchmark: the same server, arguments and input.

The forms of each kind of reply are compared in crates/cli/tests/tools/shell.rs.
"""

import json
import os
import pty
import re
import select
import signal
import subprocess
import time

import pytest

from harness import PATIENCE, redoubt_binary, wait_until
from machine import tool


def run(words, *args, port, stdin=b"", env=None):
    """Runs a client to its end: (exit code, standard output, standard error)."""
    done = subprocess.run(
        words + ["-p", str(port)] + list(args), input=stdin, capture_output=True, timeout=PATIENCE,
        env={**os.environ, **(env or {})},
    )
    return done.returncode, done.stdout, done.stderr


@pytest.fixture
def same(world):
    """Runs redis-cli and `redoubt cli` one after the other on one server; both must say the same."""
    server = world.server("redis")
    theirs = [tool("redis-cli")]

    def check(*args, stdin=b"", env=None, ready=True):
        if ready:
            fill(theirs, server.port)
        expected = run(theirs, *args, port=server.port, stdin=stdin, env=env)
        if ready:
            fill(theirs, server.port)
        assert run([redoubt_binary(), "cli"], *args, port=server.port, stdin=stdin, env=env) == expected, args
        return expected

    return check


def fill(words, port):
    """The same few keys every time."""
    lines = b"""flushall
set a hello
set b "x\\x00\\xff\\n"
set "c d" 3
rpush l 1 2 3
sadd s 1
zadd z 1.5 a
hset h f v
"""
    assert run(words, port=port, stdin=lines)[0] == 0


def test_options(same):
    same("-e", "incr", "a")
    assert same("-e", "nosuch")[0] == 1
    same("-x", "set", "a", stdin=b"from input\n")
    same("-X", "TAG", "set", "TAG", "v", stdin=b"key")
    same("-X", "TAG", "get", "a", stdin=b"key")
    same("--quoted-input", "get", '"c\\x20d"')
    same("--quoted-input", "get", '"c')
    same("-r", "3", "-i", "0.01", "incr", "n")
    same("-D", "|", "-r", "2", "get", "a")
    same("-d", ";", "lrange", "l", "0", "-1")
    same("-n", "3", "dbsize")
    same("-n", "99", "ping")
    same("-a", "wrong", "ping")
    same("ping", env={"REDISCLI_AUTH": "wrong"})
    same("-c", "get", "a")
    same("-u", "http://localhost", "ping")


@pytest.mark.redoubt_only
def test_the_groups_password_is_used_only_on_request(world):
    server = world.server("redoubt", "requirepass secret", "user admin on >other +@all", password="secret")
    (world.dir / "password").write_text("other\n")

    def whoami(*flags, **variables):
        status, out, errors = run([redoubt_binary(), "cli"], *flags, "acl", "whoami", port=server.port, env=variables)
        return status, (out + errors).decode().strip()

    assert whoami(REDOUBT_PASSWORD="secret")[1].startswith("NOAUTH")
    assert whoami("--login", REDOUBT_PASSWORD="secret", REDISCLI_AUTH="wrong") == (0, "default")
    assert whoami("--login", REDOUBT_PASSWORD_FILE=str(world.dir / "password"), REDOUBT_ADMIN_USER="admin") == (0, "admin")
    assert whoami("--login") == (1, "--login needs a password in REDOUBT_PASSWORD or REDOUBT_PASSWORD_FILE.")


def test_lines(same):
    same(stdin=b"get a\n3 incr n\nmulti\nget a\nexec\n\"open\nquit\n")
    same("--csv", stdin=b"lrange l 0 -1\nnosuch\n")


def test_modes_over_keys(same):
    same("--scan")
    same("--scan", "--pattern", "[ac]*")
    same("--no-raw", "--scan")
    same("--scan", "--quoted-pattern", '"c d"')
    same("--scan", "--quoted-pattern", '"c')
    same("--bigkeys")
    same("--memkeys")
    same("--memkeys-samples", "2")
    same("--hotkeys")


def test_pipe(same):
    assert same("--pipe", stdin=b"SET k v\r\nGET k\r\n")[0] == 0
    assert same("--pipe", stdin=b"SET k v\r\nNOSUCH\r\n*1\r\n$4\r\nPING\r\n")[0] == 1
    same("--pipe")
    same("--pipe", stdin=b"PING")
    same("--pipe", stdin=b"SET k v\r\n" * 50_000)


def test_eval(same, tmp_path):
    script = tmp_path / "script.lua"
    script.write_text("return {KEYS[1], KEYS[2], ARGV[1]}")
    same("--eval", str(script), "k1", "k2", ",", "v1")
    same("--eval", str(script), "k1")
    same("--eval", str(tmp_path / "none"))


def test_latency_for_programs(world):
    port = world.server("redis").port
    for words in ([tool("redis-cli")], [redoubt_binary(), "cli"]):
        code, out, _ = run(words, "--json", "--latency", "-i", "0.2", port=port)
        times = json.loads(out)
        assert code == 0 and list(times) == ["min", "max", "avg", "count"] and times["count"] >= 1


def on_a_terminal(words):
    """All that a program prints to a terminal."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.execve(words[0], words, {**os.environ, "TERM": "xterm"})
    printed = b""
    while True:
        try:
            printed += os.read(terminal, 1 << 16)
        except OSError:
            break
    os.close(terminal)
    assert os.waitpid(pid, 0)[1] == 0
    return printed


def test_long_walks_have_a_bar_on_a_terminal(world):
    server = world.server("redis", "enable-debug-command yes")
    server.cmd("DEBUG", "POPULATE", "3000")
    # So that it takes longer than the patience of a bar.
    words = [redoubt_binary(), "cli", "-p", str(server.port), "--bigkeys", "--count", "10", "-i", "0.4"]
    bar, summary = re.compile(rb"\[#*\.*\] \d+ of 3000 keys"), b"Sampled 3000 keys in the keyspace!"
    shown = on_a_terminal(words)
    assert bar.search(shown) and summary in shown
    piped = subprocess.run(words, capture_output=True, timeout=PATIENCE).stdout
    assert not bar.search(piped) and summary in piped


def test_what_is_not_there_is_named():
    done = subprocess.run([redoubt_binary(), "cli", "--ldb", "x"], capture_output=True, timeout=PATIENCE, text=True)
    assert done.returncode == 1 and done.stderr.startswith("--ldb: ")


def benchmark(port, *args, stdin=b""):
    """Lines of `redoubt benchmark` and of redis-benchmark, numbers replaced by N (a rate is `inf` when no time was measured)."""
    outputs = []
    for words in ([tool("redis-benchmark")], [redoubt_binary(), "benchmark"]):
        code, out, err = run(words, *args, port=port, stdin=stdin)
        lines = [line.split("\r")[-1] for line in out.decode().split("\n")]
        outputs.append((code, [re.sub(r"\d+\.\d+|\binf\b", "N", line).strip() for line in lines], err))
    return outputs


def test_benchmark_forms(world):
    port = world.server("redis").port
    for args in (
        ["-n", "200", "--csv"],
        ["-n", "200", "-c", "7", "-t", "ping,set,lrange_300,mset", "--csv", "-P", "4"],
        ["-n", "200", "--csv", "-r", "10", "lpush", "list", "__rand_int__"],
    ):
        theirs, ours = benchmark(port, *args)
        assert ours == theirs, args
    theirs, ours = benchmark(port, "-n", "50", "-q", "-x", "set", "k", stdin=b"value")
    assert [line for line in ours[1] if line] == [line for line in theirs[1] if line]
    assert ours[0] == theirs[0] == 0
    theirs, ours = benchmark(port, "-n", "50", "-a", "wrong", "-q", "-t", "get")
    assert ours == theirs and ours[0] == 1
    theirs, ours = benchmark(port, "-n", "50", "-e", "set", "k", "0123456789")
    assert ours[0] == theirs[0] == 0 and ours[2].startswith(b"WARNING: -e ") and theirs[2].startswith(b"WARNING: -e ")
    assert "37 bytes payload" in theirs[1] and "37 bytes payload" in ours[1]
    theirs, ours = benchmark(port, "-n", "500", "--threads", "2", "-t", "get")
    for head in ("====== GET ======", "500 requests completed in N seconds", "threads: 2",
                 "Latency by percentile distribution:", "throughput summary: N requests per second",
                 "avg       min       p50       p95       p99       max"):
        assert head in theirs[1] and head in ours[1], head


def test_benchmark_does_the_work(world):
    server = world.server("redis")
    words = [redoubt_binary(), "benchmark"]
    assert run(words, "-n", "1003", "-P", "10", "-q", "-c", "9", "--threads", "3", "incr", "n", port=server.port)[0] == 0
    assert server.cmd("GET", "n") == "1003"
    assert run(words, "-n", "500", "-r", "20", "-q", "sadd", "s", "__rand_int__", port=server.port)[0] == 0
    members = server.cmd("SMEMBERS", "s")
    assert 10 < len(members) <= 20 and all(len(m) == 12 and int(m) < 20 for m in members)
    before = server.info("stats")["total_connections_received"]
    assert run(words, "-n", "100", "-k", "0", "-c", "5", "-q", "-t", "get", port=server.port)[0] == 0
    assert int(server.info("stats")["total_connections_received"]) - int(before) >= 100
    code, _, err = run(words, "-n", "10", "nosuch", port=server.port)
    assert code == 1 and err.startswith(b"Error from server: ERR unknown command")
    assert run(words, "--cluster", port=server.port)[0] == 1


def test_a_pipe_that_people_read(same):
    assert b'1) "1"' in same("lrange", "l", "0", "-1", env={"FAKETTY": "1"})[1]


def test_idle_connections_that_are_refused(world):
    port = world.server("redis", "maxclients 5").port
    code, _, error = run([redoubt_binary(), "benchmark"], "-c", "10", "-I", port=port)
    assert code == 1 and b"Error from server: ERR max number of clients reached" in error


class Terminal:
    """A program at a terminal, and what it has shown since it was last asked."""

    def __init__(self, words):
        self.pid, self.end = pty.fork()
        if self.pid == 0:
            os.environ.update(REDISCLI_HISTFILE="/dev/null", TERM="xterm", NO_COLOR="1")
            os.execv(words[0], words)
        self.shown = b""

    def type(self, text):
        os.write(self.end, text.encode())

    def wait(self, text):
        """Waits for a text and forgets what came up to its end."""
        until = time.monotonic() + PATIENCE
        while text.encode() not in self.shown:
            assert select.select([self.end], [], [], until - time.monotonic())[0], f"no {text!r} in {self.shown!r}"
            self.shown += os.read(self.end, 1 << 16)
        before, self.shown = self.shown.split(text.encode(), 1)
        return before.decode()

    def close(self):
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        os.close(self.end)


@pytest.mark.parametrize("protocol", ["-2", "-3"])
def test_commands_between_messages(world, protocol):
    """As redis-cli since 7.2: a subscribed prompt shows messages until a key is pressed."""
    server = world.server("redis")
    terminal = Terminal([redoubt_binary(), "cli", "-p", str(server.port), protocol])
    hint, prompt = "any key to type command)", f"127.0.0.1:{server.port}> "
    subscribed = f"127.0.0.1:{server.port}(subscribed mode)> "
    try:
        terminal.wait(prompt)
        terminal.type("subscribe a b\r")
        assert terminal.wait(hint).count('"subscribe"') == 2
        assert server.cmd("PUBLISH", "a", "hello") == 1
        assert '"hello"' in terminal.wait(hint)
        terminal.type("subscribe c\r")
        terminal.wait(subscribed)
        assert "(integer) 3" in terminal.wait(hint)
        terminal.type("ping\r")
        terminal.wait(subscribed)
        assert "pong" in terminal.wait(hint).lower()
        # The last one that is left ends it.
        terminal.type("unsubscribe a b c\r")
        assert "(integer) 0" in terminal.wait(prompt)
        terminal.type("subscribe a\r")
        terminal.wait(hint)
        terminal.type("\x03")
        terminal.wait(prompt)
        wait_until(lambda: server.cmd("PUBLISH", "a", "nobody") == 0, "nobody is subscribed")
        terminal.type("echo still-here\r")
        terminal.wait('"still-here"')
    finally:
        terminal.close()


def test_pipe_writes_nothing_after_a_refusal(same):
    assert same("-n", "99", "--pipe", stdin=b"set z 1\n")[0] == 1
