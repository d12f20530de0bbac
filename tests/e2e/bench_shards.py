"""Prints the CPU, pauses and evenness of `redoubt node --shards` as JSON, for `cargo xtask bench peers`.

Usage: `bench_shards.py REDIS_BENCHMARK ROUNDS REQUESTS`. Clients connect through a replica's machine.
"""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import RespError, World
from node_support import Machine, found, master_of
from shards_support import Shards

Figures = Iterator[tuple[str, float]]

SPREAD, WHOLE = 0, 1
# A rewrite would fall into a random turn.
OPTIONS = "--auto-aof-rewrite-percentage", 0
ROUNDS, REQUESTS = map(int, sys.argv[2:])
PROBE_KEYS = [f"probe{n}" for n in range(32)]


def load(machine: Machine, line: str) -> None:
    address = ["-h", machine.ip, "-p", str(machine.port), "-a", machine.password]
    subprocess.run([sys.argv[1], *address, *line.split()], check=True, capture_output=True)


def cpu_seconds(machines: list[Machine]) -> float:
    # The ID of another process's CPU clock, as clock_getcpuclockid computes it.
    return sum(time.clock_gettime(~machine.pid << 3 | 2) for machine in machines)


def cpu_ratios(world: World, shards: Shards) -> Figures:
    group = found(world, *OPTIONS)
    master = master_of(group)
    entrance, replica = next(machine for machine in group if machine is not master), shards.members(1)[1]

    def cost(machines: list[Machine], through: Machine, database: int, command: str) -> float:
        before = cpu_seconds(machines)
        load(through, f"--dbnum {database} -t {command} -n {REQUESTS} -r 100000 -d 64")
        return cpu_seconds(machines) - before

    for command in ["SET", "GET"] * ROUNDS:
        alone = cost(group, entrance, 0, command)
        for name, database in ("spread", SPREAD), ("whole", WHOLE):
            yield f"{name} {command}", cost(shards.machines, replica, database, command) / alone
    for machine in group:
        machine.kill9()


def longest_waits(shards: Shards, probes: list[tuple[int, list[str]]], event: Callable[[], object]) -> list[float]:
    """Each probe is a client that writes these keys of a database in turn."""
    entrance, done = shards.members(1)[1], threading.Event()

    def probe(database: int, keys: list[str]) -> float:
        client, longest = shards.client(database, entrance), 0.0
        while not done.is_set():
            for key in keys:
                began = time.monotonic()
                client.incr(key)
                longest = max(longest, time.monotonic() - began)
                time.sleep(0.005)
        return longest

    with ThreadPoolExecutor(len(probes)) as pool:
        waits = [pool.submit(probe, *it) for it in probes]
        try:
            time.sleep(0.5)
            event()
            time.sleep(1.5)
        finally:
            done.set()
        return [wait.result() for wait in waits]


def crashes(shards: Shards) -> Figures:
    for turn in range(ROUNDS):
        master = shards.members(1 + turn % 2)[0]
        others = [key for key in PROBE_KEYS if isinstance(master.at(master.data_port, "GET", key), RespError)]
        probes = [(SPREAD, [key for key in PROBE_KEYS if key not in others]), (SPREAD, others)]
        yield from zip(["crashed shard", "other shard"], longest_waits(shards, probes, master.kill9), strict=True)
        master.start()


def resizes(shards: Shards) -> Figures:
    load(shards.members(1)[1], f"-t SET -P 16 -n {5 * REQUESTS} -r 1000000000 -d 500")
    for _ in range(3):
        shards.add()
    probes = [(SPREAD, PROBE_KEYS), (WHOLE, PROBE_KEYS)]
    for count in 3, 2:
        yield "resize", max(longest_waits(shards, probes, lambda: shards.group("shards", count, "--yes")))
        masters = [shards.members(1 + number)[0] for number in range(count)]
        sizes = [len(master.at(master.data_port, "KEYS", "key:*")) for master in masters]
        yield "evenness", max(sizes) / min(sizes)


def main() -> None:
    world = World("bench-shards")
    figures: dict[str, list[float]] = {}
    try:
        shards = Shards(world, 2, "--spread", SPREAD, *OPTIONS).start()
        for name, value in (*cpu_ratios(world, shards), *crashes(shards), *resizes(shards)):
            figures.setdefault(name, []).append(value)
    finally:
        world.close(keep=False)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
