"""`redoubt node` reads settings as people write them, and names what it ignores."""

import subprocess

import pytest

from harness import PATIENCE, PRODUCT, redoubt_binary, wait_until
from node_support import ENVIRONMENT, Machine, plan

pytestmark = pytest.mark.redoubt_only

GOOD = "peers a,b,c\npassword hidden\n"


def run(world, subcommand, text, *args, **variables):
    (world.dir / "node.conf").write_text(text)
    done = subprocess.run(
        [redoubt_binary(), subcommand, "node.conf", *args], cwd=world.dir, env={**ENVIRONMENT, **variables}, text=True,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=PATIENCE,
    )
    assert "hidden" not in done.stdout
    return done.returncode, done.stdout


@pytest.mark.parametrize(("subcommand", "status"), [("node", 78), ("check-config", 1)])
def test_one_message_lists_every_line_to_change(world, subcommand, status):
    lines = ["bind 127.0.0.1 -::1", "port 6379", "daemonize yes", "pidfile /run/redis.pid", "appendonly no",
             'rename-command KEYS ""', "pasword hidden", "error-grace soon", "timeout 500ms", "loadmodule json.so"]
    code, output = run(world, subcommand, "\n".join(lines), "--peers", "a,b,c")
    assert code == status
    assert [n for n in range(1, 11) if f"node.conf, line {n}:" in output] == [6, 7, 8, 9, 10], output
    for part in ["only loopback", "`appendonly no`", "did you mean 'password'", "whole seconds"]:
        assert part in output


def test_a_good_file_has_no_warning(world):
    text = GOOD + "error-grace 1m30s\nverify-interval 12 hours\ntimeout 5 min\nsave 1h 1\n"
    variables = {"REDIS_URL": "redis://a", "REDOUBT_SERVICE_HOST": "10.0.0.1", "REDOUBT_PORT": "tcp://10.0.0.1:6379"}
    assert run(world, "check-config", text, **variables) == (0, "node.conf: no errors\n")
    assert run(world, "check-config", "password hidden", "--node", REDOUBT_PEERS="a,b,c")[0] == 0


@pytest.mark.parametrize(("text", "variables", "expected"), [
    ("", {"REDOUBT_BACKUP_KEYFILE": "key"}, "Did you mean REDOUBT_BACKUP_KEY_FILE?"),
    ("", {"VALKEY_PASSWORD": "hidden"}, "Set REDOUBT_PASSWORD instead"),
    ("", {"REDIS_AOF_ENABLED": "no"}, "Set REDOUBT_APPENDONLY instead"),
    ("", {"REDOUBT_PASSWORD": "hidden "}, "it is used as given"),
    ("peers a:6379,b:6379,c:6379", {}, "Write a alone"),
    ("pidfile /run/redis.pid", {}, "`pidfile` is ignored"),
    ("appendonly no", {}, "every write since their start"),
    ("requirepass hidden-too", {}, "`requirepass` is ignored"),
    ("down-after-milliseconds 5", {}, "write 5s"),
    ("cluster-node-timeout 1s", {}, "not a cluster"),
])
def test_a_probable_mistake_only_warns(world, text, variables, expected):
    code, output = run(world, "check-config", GOOD + text, **variables)
    assert code == 0 and expected in output, output


def test_the_log_and_a_refusal_name_an_ignored_password(world):
    code, output = run(world, "node", "peers a,b,c", REDIS_PASSWORD="hidden")
    assert code == 78 and "REDIS_PASSWORD is ignored" in output
    machine = plan(world, password=None)[0]
    machine.variables = {"REDIS_PASSWORD": "hidden"}
    machine.start().wait_log("REDIS_PASSWORD is ignored")


def test_durations_are_stored_as_numbers(world):
    node = world.server(PRODUCT, "timeout 1h30m")
    node.cmd("CONFIG", "SET", "slowlog-log-slower-than", "5ms")
    client = node.raw()
    assert client.command("CONFIG", "GET", "timeout")[1] == b"5400"
    assert client.command("CONFIG", "GET", "slowlog-log-slower-than")[1] == b"5000"


@pytest.mark.full
def test_a_late_address_is_waited_for(world):
    host = world.network.host()
    machine = Machine(world, "--bind", host.ip, "192.0.2.7", host=host)
    machine.peers = [machine]
    machine.start().wait_log("'192.0.2.7' is not an address of this machine. Waiting")
    subprocess.run(["ip", "-n", host.namespace, "address", "add", "192.0.2.7/32", "dev", "lo"], check=True)
    wait_until(lambda: machine.at(machine.sentinel_port, "PING") == "PONG", "it listens")
