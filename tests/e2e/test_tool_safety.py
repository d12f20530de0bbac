"""What the tools do with passwords, certificates and text from servers."""

import os
import pty
import subprocess
from pathlib import Path

import pytest

import test_tls
from harness import PATIENCE, PRODUCT, Process, free_port, redoubt_binary, wait_until
from test_cluster import address
from web import Console

pytestmark = pytest.mark.redoubt_only
certs = test_tls.certs
CLEAR = "\x1b[2J"


def tool(*words, **environment):
    command, environment = [redoubt_binary(), *map(str, words)], {**os.environ, **environment}
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, env=environment)
    return done.stdout + done.stderr


def test_doctor_takes_the_tls_and_login_options(world, certs):
    users = ["user default off", "user admin on >data ~* &* +@all"]
    master = test_tls.tls_server(world, certs, PRODUCT, *users)
    port = free_port()
    lines = [f"sentinel monitor app 127.0.0.1 {master.tls_port} 1", "user default off", "user ops on >watch &* +@all"]
    world.sentinel(PRODUCT, *test_tls.tls_lines(certs, port, "tls-replication yes"), *lines)
    tls = ["--tls", "--cacert", certs.ca.cert, "--cert", certs.client.cert, "--key", certs.client.key]
    words = ["doctor", f"127.0.0.1:{port}", "--user", "admin", "--sentinel-user", "ops"]
    report = tool(*words, *tls, REDISCLI_AUTH="data", REDISCLI_SENTINEL_AUTH="watch")
    assert "app: 1 data node(s), 1 sentinel(s)" in report and "rejected the password" not in report
    assert "pass --tls" in tool(*words)


@pytest.mark.parametrize("login", [[], ["user default off", "user admin on >secret &* +@all"]], ids=["open", "acl"])
def test_a_sentinel_that_only_a_hello_names_gets_no_login(world, login):
    master = world.server("redis", "user admin on >secret ~* &* +@all")
    sentinel = world.sentinel("redis", f"sentinel monitor app 127.0.0.1 {master.port} 1", *login)
    outsider = world.server("redis", "requirepass other", password="other")
    hello = f"{outsider.ip},{outsider.port},{'a' * 40},0,app,{master.ip},{master.port},0"
    wait_until(lambda: master.cmd("PUBLISH", "__sentinel__:hello", hello) and "+sentinel" in sentinel.log(), "listed")

    session = Console(world, address(sentinel)).login(user="admin", password="secret")
    error = session.wait("state", lambda state: address(outsider) in state["members"])["members"][address(outsider)]
    assert "no trusted member names it" in error["error"]
    assert "no trusted member names it" in session.post("doctor").text
    assert "no trusted member names it" in tool("doctor", address(sentinel), "--user", "admin", "-a", "secret")
    assert outsider.cmd("ACL", "LOG") == []


@pytest.mark.parametrize(
    "line", ["doctor {}", "console {}", "router --sentinel {}", "cli -h {}", "cli --cluster create {} 127.0.0.1:1"]
)
def test_a_url_is_not_echoed(line):
    said = tool(*line.format("redis://me:hunter2,x@127.0.0.1:1").split())
    assert "URL" in said and "hunter2" not in said


def test_the_container_hides_passwords_from_ps(world):
    node = Process(world, PRODUCT, "server", "container", [])
    node.command = lambda: [redoubt_binary(), "container", "redis-server", node.config_path, "--requirepass", "hunter2"]
    node.environment = {}
    world.processes.append(node)
    assert node.start().raw().command("AUTH", "hunter2") == b"OK"
    words = Path(f"/proc/{node.pid}/cmdline").read_text().split("\0")
    assert words[1:] == ["container", "redis-server", str(node.config_path), "--requirepass", "*******", ""]


def test_control_characters_do_not_reach_a_terminal(world):
    master = world.server(PRODUCT)
    sentinel = world.sentinel("redis", f'sentinel monitor "app\\x1b[2J" 127.0.0.1 {master.port} 1')
    report = tool("doctor", address(sentinel))
    assert "app\\u{1b}[2J: 1 data node" in report and CLEAR not in report

    def on_terminal(*options):
        ours, theirs = pty.openpty()
        script = ["EVAL", "return redis.status_reply(ARGV[1])", "0", CLEAR]
        subprocess.run([redoubt_binary(), "cli", "-p", str(master.port), *options, *script], stdout=theirs, check=True)
        shown = os.read(ours, 1000).decode()
        os.close(ours)
        os.close(theirs)
        return shown.strip()

    assert (on_terminal(), on_terminal("--raw")) == ("\\u{1b}[2J", CLEAR)
