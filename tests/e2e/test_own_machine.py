"""Celery, RQ, BullMQ and django-redis lose their own machine, connected in each way of docs/guide/connecting.md.

With `-s` it prints how long each library took to work again.
"""

import contextlib
import shlex
import shutil
import sys
import time

import pytest

from harness import ROOT, redoubt_binary, wait_until
from manual import blocks
from network import sh
from node_support import SETTLE, Machine, master_of, wait_whole
from programs import LIBS, Aside
from test_lib_node import packages

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]

PAGE = "docs/guide/connecting.md"
PLAIN_PYTHON = """
from redis import Redis
URL = "redis://:secret@127.0.0.1:6379"
CACHES = {"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/0"}}
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = f"{URL}/1"
rq_connection = Redis.from_url(f"{URL}/2")
"""
PLAIN_JS = 'export const connection = { url: "redis://:secret@127.0.0.1:6379/3" };\n'


class Site:
    """The application's host, with its own /etc/hosts."""

    def __init__(self, world, machines, way):
        self.world, self.machines, self.way, self.host = world, machines, way, world.network.host()
        (world.dir / "hosts").touch()
        self.list_first(machines[0])
        self.write_settings()
        self.services = {}
        if way == "router":
            variable, _, *words = shlex.split(blocks(PAGE, "A router beside the application")[0].body)
            self.services[way] = self.start(way, "env", variable, redoubt_binary(), *words)
        elif way == "haproxy":
            self.services[way] = self.start(way, "haproxy", "-db", "-f", ROOT / "examples/haproxy/haproxy.cfg")
        if self.services:
            wait_until(lambda: ":6379" in self.sockets("listening"), f"{way} listens")
        work = [sys.executable, "-m", "own_machine_work"]
        celery = [sys.executable, "-m", "celery", "-A", "own_machine_work", "worker", "-c", 1, "--without-mingle"]
        for name, words in ("celery-worker", celery), ("rq-worker", [*work, "rq_worker"]):
            self.services[name] = self.start(name, *words)
        self.libraries = {name: self.start(name, *work, name) for name in ("celery", "rq", "django_redis")}
        self.libraries["bullmq"] = self.start(
            # Node.js 18 tries only a name's first address by default.
            "bullmq", "node", "--enable-network-family-autoselection", "js/own-machine-work.mjs",
        )

    def write_settings(self):
        python, js, timeout = PLAIN_PYTHON, PLAIN_JS, 2 * SETTLE
        if self.way != "router":
            (python, js), timeout = (block.body for block in blocks(PAGE, "Library settings")), 8
        directory = self.world.dir
        shutil.copytree(LIBS / "js", directory / "js")
        (directory / "js/node_modules").symlink_to(packages("E2E_NODE") / "node_modules")
        (directory / "js/site-settings.mjs").write_text(f"{js}export const resultTimeout = {timeout};\n")
        (directory / "site_settings.py").write_text(f"{python}RESULT_TIMEOUT = {timeout}\n")

    def start(self, name, *words):
        script = 'mount --bind hosts /etc/hosts && exec "$@"'
        return Aside(
            ["netns", "exec", self.host.namespace, "sh", "-c", script, "-", *words], self.world, name, program="ip",
            DJANGO_SETTINGS_MODULE="site_settings", CELERY_SKIP_CHECKS="1", RESOLV_MULTI="on",
        )

    def list_first(self, first):
        """Orders the addresses of the name `redoubt`. The file is mounted, so it is written in place."""
        ips = [it.ip for it in sorted(self.machines, key=lambda it: it is not first)]
        lines = [f"{ip} redoubt\n" for ip in (ips if self.way == "name" else ["127.0.0.1"])]
        lines += [f"{it.ip} {name}\n" for it, name in zip(self.machines, "abc", strict=True)]
        with open(self.world.dir / "hosts", "r+") as file:
            file.write("".join(lines))

    def sockets(self, state):
        return sh("ip", "netns", "exec", self.host.namespace, "ss", "-Htn", "state", state)

    def busiest(self, machines):
        sockets = self.sockets("established")
        return max(machines, key=lambda it: sockets.count(f"{it.ip}:6379"))

    def wait_working(self, since):
        """Returns the seconds until each library had finished a job that it began after this call."""
        goals = {name: program.text().count("round done") + 2 for name, program in self.libraries.items()}
        took = {}

        def check():
            for name, program in (self.services | self.libraries).items():
                assert program.process.poll() is None, f"{name} has ended: {program.text()[-3000:]}"
                if name in goals and program.text().count("round done") >= goals[name]:
                    took.setdefault(name, round(time.monotonic() - since, 1))
            if waiting := goals.keys() - took.keys():
                raise OSError(f"still waiting for {waiting}")
            return took
        return wait_until(check, "every library works", 2 * SETTLE, 0.2)

    def jobs(self, name, kind):
        return sorted(map(int, (self.world.dir / f"{name}.{kind}").read_text().split()))


@contextlib.contextmanager
def suffering(fault, machine, others):
    def routes(verb):
        for other in others:
            sh("ip", "-n", machine.host.namespace, "route", verb, "blackhole", other.ip)

    network = machine.world.network
    begin, end = {
        "restart": (machine.stop, machine.start),
        "crash": (machine.kill9, machine.start),
        "silence": (lambda: network.partition([machine.host]), network.heal),
        "isolation": (lambda: routes("add"), lambda: routes("del")),
        "freeze": (machine.pause, machine.resume),
    }[fault]
    begin()
    yield
    end()


@pytest.mark.parametrize("way", ["router", "haproxy", "name"])
def test_libraries_outlast_their_own_machine(world, way):
    # The failover must end within redis-py's default timeout of 5 s.
    options = "--http-port", 9121, "--down-after-milliseconds", 1500
    machines = [Machine(world, *options, host=world.network.host(), password="secret") for _ in range(3)]
    for machine in machines:
        machine.port, machine.data_port, machine.sentinel_port, machine.peers = 6379, 6380, 26379, machines
    wait_whole([machine.start() for machine in machines])
    site = Site(world, machines, way)
    faults = ["restart", "crash", "silence", "isolation"] + ["freeze"] * (way != "name")
    site.wait_working(0)
    for fault in faults:
        victim = master_of(machines) if way == "router" else site.busiest(machines)
        others, began = [it for it in machines if it is not victim], time.monotonic()
        with suffering(fault, victim, others):
            print(way, fault, site.wait_working(began))
            if fault == "isolation":
                victim.wait_log("closes its client port", timeout=SETTLE, every=0.2)
            site.list_first(site.busiest(others))
        wait_whole(machines)
        site.wait_working(0)

    (world.dir / "stop").touch()
    for name, program in site.libraries.items():
        assert program.process.wait(SETTLE) == 0, program.text()[-3000:]
        sent, ran = site.jobs(name, "sent"), site.jobs(name, "ran")
        lost = set(sent) - set(ran)
        print(way, name, f"{len(lost)} of {len(sent)} lost")
        # A broken connection can take along the one job that its worker was fetching.
        assert len(lost) <= (0 if name == "django_redis" else len(faults)), (name, lost)
        assert way != "router" or sent == ran, name
    if way == "router":
        for name, program in (site.services | site.libraries).items():
            assert "Traceback" not in program.text(), f"{name}: {program.text()[-3000:]}"
