"""Measures the CPU of a restore and of a copy, each beside the plain way to move the keys. Run it with `pytest -s`.

A figure adds up the tool and the servers. The script that sends SCAN and MIGRATE is not counted.
E2E_KEYS is the number of small keys.
"""

import os
import statistics
import subprocess
from pathlib import Path

import pytest

from backup_support import address, ask_all
from harness import PRODUCT, encode, redoubt_binary
from machine import tool

KEYS = int(os.environ.get("E2E_KEYS", "1000000"))
ROUNDS = 3
SETS = 10


def server_seconds(servers):
    threads = [it for server in servers for it in Path(f"/proc/{server.pid}/task").iterdir()]
    return sum(int((it / "schedstat").read_text().split()[0]) for it in threads) / 1e9


def tool_seconds(*words, **options):
    before = os.times()
    subprocess.run(list(map(str, words)), check=True, stdout=subprocess.DEVNULL, **options)
    after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system


def compare(world, what, sources, count, ours, plain):
    """Each way gets an empty target, and returns the seconds of its tool."""
    def measure(way):
        target = world.server(PRODUCT)
        before = server_seconds([target, *sources])
        own = way(target)
        servers = server_seconds([target, *sources]) - before
        assert target.cmd("DBSIZE") == count
        target.kill9()
        return own + servers, own

    rounds = [(*measure(ours), measure(plain)[0]) for _ in range(ROUNDS)]
    total, own, other = map(statistics.median, zip(*rounds, strict=True))
    print(f"\n{what}: {total:.2f} s, of which the tool {own:.2f} s, against {other:.2f} s; ratio {total / other:.2f}")


def test_cpu_of_a_restore(world):
    source, commands = world.server("redis"), world.dir / "commands"
    commands.write_bytes(b"".join(encode("SET", f"key:{number}", os.urandom(64)) for number in range(KEYS)))

    def pipe(target):
        with commands.open() as file:
            return tool_seconds(tool("redis-cli"), "-p", target.port, "--pipe", stdin=file)

    def restore(target):
        rdb = source.dir / "dump.rdb"
        return tool_seconds(redoubt_binary(), "backup", "restore", rdb, "--to", address(target), "--yes")

    pipe(source)
    source.cmd("SAVE")
    compare(world, f"restore of {KEYS} strings, and redis-cli --pipe", [], KEYS, restore, pipe)


@pytest.mark.parametrize("kind", ["strings", "sorted sets"])
def test_cpu_of_a_copy(world, kind):
    source, count = world.server("redis"), KEYS if kind == "strings" else SETS
    connection = source.raw()
    for start in range(0, KEYS, 1000):
        numbers = range(start, min(start + 1000, KEYS))
        if kind == "strings":
            ask_all(connection, [("SET", f"key:{number}", os.urandom(64)) for number in numbers])
        else:
            ask_all(connection, [("ZADD", f"key:{it % SETS}", it / 7, f"member:{it}") for it in numbers])

    def migrate(target):
        cursor = 0
        while cursor != b"0":
            cursor, keys = connection.command("SCAN", cursor, "COUNT", 1000)
            if keys:
                ask_all(connection, [("MIGRATE", target.ip, target.port, "", 0, 60_000, "COPY", "KEYS", *keys)])
        return 0

    def copy(target):
        return tool_seconds(redoubt_binary(), "backup", "copy", address(source), "--to", address(target), "--yes")

    compare(world, f"copy of {count} {kind}, and SCAN with MIGRATE", [source], count, copy, migrate)
