"""Prints the router's figures as JSON, for `cargo xtask bench router`: `bench_router.py ROUNDS REQUESTS`.

Each proxy has one thread and the same master behind it. CPU is the proxy's own run time, user and system.
"""

import json
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from celery import Celery

from harness import PRODUCT, Process, World, wait_until
from machine import tool
from router_support import OverGroup, Router, start_worker
from test_cluster import address, build, members

Figures = Iterator[tuple[str, float]]
IDLE_CLIENTS = 2000
CONFIGURATIONS = {
    "haproxy": "global\n nbthread 1\n maxconn 500\nlisten redis\n mode tcp\n bind {own}\n server master {master}\n",
    "nutcracker": "pool:\n  listen: {own}\n  redis: true\n  servers:\n   - {master}:1\n",
}


class Peer(Process):
    """HAProxy or nutcracker."""

    def __init__(self, world: World, kind: str, master: Process) -> None:
        super().__init__(world, kind, "proxy", kind, [])
        self.config_path.write_text(CONFIGURATIONS[kind].format(own=address(self), master=address(master)))
        world.processes.append(self)
        self.start()

    def command(self) -> list[str]:
        flags = ["-f"] if self.kind == "haproxy" else ["-a", self.ip, "-s", str(self.port + 10000), "-c"]
        return [tool(self.kind), *flags, str(self.config_path)]


def run_micros(process: Process) -> float:
    return (
        sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{process.pid}/task").glob("*/schedstat")) / 1000
    )


def cost(world: World, rounds: int, requests: int) -> Figures:
    group, shards = world.group([PRODUCT], [PRODUCT], quorum=1, down_after=60000), members(world, *[PRODUCT] * 3)
    build(shards, [])
    proxies = {
        "group": Router(world, "--sentinel", address(group.sentinels[0])),
        "cluster": Router(world, "--cluster", address(shards[0])),
        **{kind: Peer(world, kind, group.data[0]) for kind in CONFIGURATIONS},
    }
    for name in ("group", "cluster"):
        router = proxies[name]
        router.cmd("MGET", "a", "b", "c")
        before, clients = router.rss(), [router.raw(proto=3) for _ in range(IDLE_CLIENTS)]
        assert all(client.command("MGET", "a", "b", "c") == [None] * 3 for client in clients)
        yield f"idle {name}", (router.rss() - before) / IDLE_CLIENTS / 1024
        for client in clients:
            client.close()
    for depth, count in [(1, requests), (16, 8 * requests)] * rounds:
        for name, proxy in proxies.items():
            before = run_micros(proxy)
            load = f"-p {proxy.port} -c 50 -P {depth} -n {count // 2} -t set,get -r 10000 -d 64 -q"
            subprocess.run([tool("redis-benchmark"), *load.split()], check=True, capture_output=True)
            yield f"{name} {depth}", (run_micros(proxy) - before) / count


def recovery(world: World, rounds: int, _requests: int) -> Figures:
    """From the sentinel's +switch-master until the worker has run a task that was published at that moment."""
    deployment = OverGroup(world, timeout=2000)
    worker = start_worker(deployment.router)

    def run_task() -> None:
        with Celery(broker=f"redis://{address(deployment.router)}/1") as app:
            task = app.send_task("square", [2])
        wait_until(lambda: f"{task.id}] succeeded" in worker.text(), "the worker runs the task", 60, 0.005)

    for fault in ["switchover", "kill", "stall"] * rounds:
        run_task()
        marks = deployment.sentinel.log_mark(), deployment.router.log_mark()
        deployment.inject(fault)
        deployment.sentinel.wait_log(r"\+switch-master", marks[0], every=0.005)
        switched = time.monotonic()
        run_task()
        yield fault, time.monotonic() - switched
        deployment.wait_switched(marks[1])
        deployment.repair(fault)


def main() -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    figures: dict[str, list[float]] = {}
    for measure in (cost, recovery):
        world = World("bench-router")
        try:
            for name, value in measure(world, int(sys.argv[1]), int(sys.argv[2])):
                figures.setdefault(name, []).append(round(value, 3))
        finally:
            world.close(keep=False)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
