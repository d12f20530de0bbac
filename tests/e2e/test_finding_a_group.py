"""Every tool takes any port of a machine with REDOUBT_PASSWORD, or a machine's directory alone."""

import subprocess

import pytest

from harness import free_port, redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE, found
from shards_support import Shards

pytestmark = pytest.mark.redoubt_only
OPEN = "--isolation-timeout", 0


def tool(*words, code=0, **variables):
    done = subprocess.run(
        [redoubt_binary(), *map(str, words)], env=ENVIRONMENT | variables, text=True, timeout=SETTLE,
        input="Y\n", stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )
    assert code in (None, done.returncode), done.stdout
    return done.stdout


@pytest.mark.parametrize("has_shards", [False, pytest.param(True, marks=pytest.mark.full)], ids=["group", "shards"])
def test_any_port_or_the_directory_will_do(world, has_shards):
    machine, *others = Shards(world, 1, *OPEN).start().machines if has_shards else found(world, *OPEN)
    old = world.server("redoubt")
    assert old.cmd("SET", "k", 1) and old.cmd("SAVE")
    ways = [(f"{machine.ip}:{port}",) for port in (machine.port, machine.data_port, machine.sentinel_port)]
    for way in *ways, ("--dir", machine.data):
        login, to = ({"REDOUBT_PASSWORD": PASSWORD}, ["--to"]) if len(way) == 1 else ({}, [])
        assert "on 3 machines" in tool("group", "status", *way, code=None, **login)
        assert "3 data node(s)" in tool("doctor", *way, code=None, **login)
        tool("backup", "restore", old.dir / "dump.rdb", "--add-deleted", *to, *way, **login)
        assert machine.at(machine.port, "GETDEL", "k") == "1"
    assert f"redoubt group status --dir {machine.data}" in tool("status", "--dir", machine.data, code=1)
    assert "either" in tool("doctor", f"{old.ip}:{old.port}", "--dir", machine.data, code=2)
    for other in others:
        other.kill9()
    words = "group", "status", *ways[0]
    wait_until(lambda: "blocked" in tool(*words, code=None, REDOUBT_PASSWORD=PASSWORD), "it shows the outage", SETTLE)


def test_only_a_closed_port_gets_the_hint_about_a_lost_majority(world):
    machine = found(world)[0]
    refused = tool("group", "status", f"{machine.ip}:{machine.port}", code=1, REDOUBT_PASSWORD="wrong")
    closed = tool("group", "status", f"{machine.ip}:{free_port()}", code=1, REDOUBT_PASSWORD=PASSWORD)
    assert all("Cannot connect to a group." in text for text in (refused, closed))
    assert ["reaches no majority" in text for text in (refused, closed)] == [False, True]
