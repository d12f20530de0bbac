"""Prints the latencies of machines that are a round trip of 1 ms apart, as JSON, for `cargo xtask bench peers`.

Usage: `bench_distance.py REDIS_BENCHMARK ROUNDS REQUESTS`. A client runs on the machine that it connects to.
"""

import csv
import json
import subprocess
import sys
from collections.abc import Iterator

from harness import World, wait_until
from node_support import Machine, master_of

# A round trip passes two cables twice.
CABLE_SECONDS = 0.001 / 4


def client(machine: Machine, line: str) -> list[str]:
    address = ["-h", machine.ip, "-p", str(machine.port), "-a", machine.password]
    return ["ip", "netns", "exec", machine.host.namespace, sys.argv[1], *address, "--csv", *line.split()]


def median_ms(machine: Machine, command: str) -> float:
    output = subprocess.check_output(client(machine, f"-c 1 -n {sys.argv[3]} {command}"), text=True)
    return float(next(csv.DictReader(output.splitlines()))["p50_latency_ms"])


def latencies(machine: Machine, master: Machine) -> Iterator[tuple[str, float]]:
    yield "SET", median_ms(machine, "SET untouched value")
    yield "GET", median_ms(machine, "GET untouched")
    master.cmd("DEL", "written")
    with subprocess.Popen(client(master, "-c 4 -l INCR written"), stdout=subprocess.DEVNULL) as writers:
        try:
            wait_until(lambda: master.cmd("EXISTS", "written"), "the writers have begun")
            yield "GET beside writes", median_ms(machine, "GET untouched")
            assert writers.poll() is None, "the writers have ended"
        finally:
            writers.kill()


def main() -> None:
    world = World("bench-distance")
    figures: dict[str, list[float]] = {}
    try:
        machines = [Machine(world, host=world.network.host(bad_cable=True)) for _ in range(3)]
        for machine in machines:
            machine.peers, machine.host.cable.delay = machines, (CABLE_SECONDS, CABLE_SECONDS)
            machine.start()
        master = master_of(machines)
        entrances = [master, next(machine for machine in machines if machine is not master)]
        for at in [0, 1] * int(sys.argv[2]):
            for name, value in latencies(entrances[at], master):
                figures.setdefault(f"{at} {name}", []).append(value)
        assert master_of(machines) is master, "the master has changed"
    finally:
        world.close(keep=False)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
