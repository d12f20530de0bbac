"""Measures what a standby site adds to the CPU of the master's machine. Run it with `pytest -s`."""

import statistics
import subprocess

from bench_restore import server_seconds
from machine import tool
from node_support import PASSWORD, found, master_of
from test_standby_site import settle, two_sites

ROUNDS = 5
LOADS = {
    "one client": "-c 1 -n 2000",
    "50 clients": "-c 50 -n 40000",
    "50 clients, pipeline 16": "-c 50 -P 16 -n 300000",
    "8 clients, values of 100 KB": "-c 8 -d 100000 -n 1000",
}


def seconds_for(master, load):
    words = f"-h {master.ip} -p {master.port} -a {PASSWORD} -t set -r 1000 -q {load}"
    before = server_seconds([master])
    subprocess.run([tool("redis-benchmark"), *words.split()], check=True, capture_output=True)
    return server_seconds([master]) - before


def test_cpu_of_the_master(world):
    east, west = two_sites(world)
    with_standby, alone = master_of(east), master_of(found(world))
    for name, load in LOADS.items():
        ratios = [seconds_for(with_standby, load) / seconds_for(alone, load) for _ in range(ROUNDS)]
        print(f"\nSET, {name}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
        settle(east, west)
