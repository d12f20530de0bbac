"""`--help`, shell completions, and what the container entry point makes of the router and the role variables."""

import os
import re
import subprocess

import pytest

import machine
from harness import PATIENCE, PRODUCT, free_port, redoubt_binary, wait_until
from test_containers import containers  # noqa: F401

pytestmark = pytest.mark.redoubt_only


def output(*words):
    done = subprocess.run([redoubt_binary(), *words], capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, ""), words
    return done.stdout


def test_every_subcommand_answers_help():
    names = re.findall(r"^  ([a-z-]+)  ", output("--help"), re.M)
    assert {"up", "server", "check-rdb", "healthcheck"} < set(names)
    for name in names:
        text = output(name, "--help")
        assert "Usage:" in text and f"redoubt {name}" in text
        assert output("help", name) == text


def test_bash_completes_subcommands_options_and_directives():
    script = output("completions", "bash")
    for line, expected in [
        ("sent", "sentinel"), ("up --deta", "--detach"), ("cli --bigk", "--bigkeys"),
        ("server --maxmemory-pol", "--maxmemory-policy"), ("check-aof --f", "--fix"),
        ("group rebal", "rebalance"), ("backup restore --before-f", "--before-flush"),
    ]:
        words = ["redoubt", *line.split()]
        call = f"COMP_WORDS=(redoubt {line}); COMP_CWORD={len(words) - 1}; _redoubt redoubt {words[-1]} {words[-2]}"
        shown = subprocess.check_output([machine.tool("bash")], input=f"{script}{call}; echo $COMPREPLY", text=True)
        assert shown.strip() == expected


def test_every_subcommand_has_a_manual_page(tmp_path):
    output("man", str(tmp_path))
    for page, word in [("", "doctor"), ("-node", "peers"), ("-group-status", "strict"), ("-backup-restore", "until")]:
        assert word in (tmp_path / f"redoubt{page}.1").read_text()


JOIN = {"REDOUBT_CLUSTER_JOIN": "yes", "REDIS_NODES": "127.0.0.2 127.0.0.3 127.0.0.4"}


@pytest.mark.parametrize("variables, error", [
    ({"REDOUBT_REPLICATION_MODE": "slave"}, "use REDIS_REPLICATION_MODE=slave"),
    ({"REDOUBT_REPLICATION_MODE": "Master"}, "use REDIS_REPLICATION_MODE=Master"),
    ({"REDIS_REPLICATION_MODE": "sync"}, "use REDOUBT_REPLICATION_MODE=sync"),
    ({"VALKEY_REPLICATION_MODE": "ASYNC"}, "use REDOUBT_REPLICATION_MODE=async"),
    ({"REDOUBT_SENTINELS": "localhost:port"}, "is not HOST or HOST:PORT"),
    ({"REDOUBT_SENTINELS": "localhost,localhost:26379"}, "listed twice"),
    ({"REDOUBT_SENTINELS": "localhost", "REDOUBT_CLUSTER_ENABLED": "yes"}, "cannot be combined"),
    (JOIN, "do not make three or more shards of 2"),
    ({**JOIN, "REDIS_CLUSTER_REPLICAS": "0"}, "must appear once in REDIS_NODES"),
])
def test_bad_role_variables_are_explained(containers, variables, error):
    assert error in containers("node", **variables).fails()


def test_nodes_take_their_roles_from_the_sentinels(world, containers):
    port = free_port()
    sentinel = world.sentinel(PRODUCT, f"sentinel monitor shop 127.0.0.1 {port} 2")
    shared = {"REDOUBT_SENTINELS": f"127.0.0.1:{sentinel.port}", "REDIS_MASTER_SET": "shop"}
    assert containers("first", port=port, **shared).start().cmd("ROLE")[0] == b"master"
    assert containers("second", **shared).start().cmd("ROLE")[:3] == [b"slave", b"127.0.0.1", port]


def test_services_can_share_the_replication_mode_and_the_routers_secret(world, containers):
    shared = {"REDOUBT_REPLICATION_MODE": "sync", "REDOUBT_ROUTER_PASSWORD": "secret"}
    node = containers("node", REDIS_REPLICATION_MODE="master", **shared).start()
    assert node.config("replication-mode") == "sync"
    master = {"REDIS_MASTER_HOST": "127.0.0.1", "REDIS_MASTER_PORT_NUMBER": str(node.port)}
    assert containers("sentinel", ["sentinel"], **master, **shared).start().cmd("ROLE")[0] == b"sentinel"


@pytest.mark.root
def test_a_router_container_drops_root_and_is_healthy_without_a_master(world, containers):
    port, sentinel = free_port(), world.sentinel(PRODUCT)
    words = ["router", f"--port={port}", "--bind=127.0.0.1", f"--sentinel=127.0.0.1:{sentinel.port}"]
    router = containers("router", words, port=port, REDOUBT_RUN_AS="999:999")
    # The shell stays root, so the namespace ends with the test.
    router.prefix = [
        "unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c",
        '"$@" & until "$1" healthcheck; do sleep 0.1; done; grep Uid /proc/$!/status', "-",
    ]
    router.start(wait=False)
    wait_until(lambda: router.process.poll() == os.EX_OK, "the health check passes")
    assert "MASTERDOWN" in router.log() and "Uid:\t999\t999" in router.log()
