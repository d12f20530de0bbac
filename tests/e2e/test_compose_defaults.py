"""The two Sentinel examples without any Redoubt setting, under Celery and django-redis with plain Sentinel settings."""

import contextlib
import json
import shutil
import signal
import time

import pytest
import redis

from compose_file import Service, Stack
from harness import ROOT, wait_until
from programs import LIBS
from sync_support import RECOVERY
from tasks import PROJECT, WORK

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]


class Example:
    """The example's servers, with a site and a worker of the test's own."""

    def __init__(self, world, folder, name, password):
        self.stack = stack = Stack(world, ROOT / "examples" / folder / "docker-compose.yml")
        self.servers = [service for service in stack.services.values() if "build" not in service.spec]
        self.data = [service for service in self.servers if "sentinel" not in service.name]
        self.password, self.record = password, world.dir / "record"
        self.record.mkdir()
        for service in self.servers:
            variables = service.spec.get("environment", {}).items()
            service.spec["environment"] = {key: value for key, value in variables if not key.startswith("REDOUBT_")}
        sentinels = [f"{service.name}:26379" for service in self.servers if service not in self.data]
        urls = [f"sentinel://:{password}@{address}" for address in sentinels]
        environment = {
            "PYTHONPATH": f"{PROJECT}:{WORK}:{LIBS}", "DJANGO_SETTINGS_MODULE": "sentinel_settings",
            "RECORD": str(self.record), "MASTER_NAME": name, "PASSWORD": password, "SENTINEL_URL": ",".join(sentinels),
            "CELERY_BROKER_URL": ";".join(urls), "CELERY_RESULT_BACKEND": ";".join(f"{url}/1" for url in urls),
        }
        commands = {"web": "python -m sentinel_site", "worker": "celery -A marks worker --concurrency 2"}
        for role, command in commands.items():
            spec = {"build": str(PROJECT), "command": command, "environment": environment}
            stack.services[role] = Service(stack, role, spec)

    def compose(self, verb, services):
        self.stack.compose(verb, *(service.name for service in services))

    def client(self, service, db=0):
        return redis.Redis(service.host.ip, db=db, password=self.password, socket_timeout=2, decode_responses=True)

    def wait_master(self, nodes):
        """Waits until one of these nodes is the master, and all of them are in sync."""
        def serves(node):
            with self.client(node) as client:
                info = client.info("replication")
            seen = info["role"], info.get("sync_copies")
            return seen == ("master", len(nodes)) and info["sync_state"] != "blocked"
        return wait_until(lambda: next(filter(serves, nodes), None), f"a master has {len(nodes)} copies", RECOVERY, 0.1)

    def noted(self, name):
        path = self.record / name
        return [line.split() for line in path.read_text().split("\n")[:-1]] if path.exists() else []

    def wait_progress(self, *names):
        since = time.monotonic()

        def has_progress():
            assert self.stack.services["worker"].process.poll() is None, "the worker has exited"
            return all(sum(float(at) > since for _, at in self.noted(name)) >= 10 for name in names)
        wait_until(has_progress, f"progress in {names}", RECOVERY, 0.2)

    def verify(self):
        master = self.wait_master(self.data)
        self.wait_progress("ran", "kept", "cached")
        kept, cached = ({number for number, _ in self.noted(name)} for name in ("kept", "cached"))
        with self.client(master) as queue, self.client(master, 2) as cache:
            queued = {json.loads(task)["headers"]["argsrepr"].strip("(,)") for task in queue.lrange("kept", 0, -1)}
            assert not kept - queued
            assert not cached - {key.rpartition("-")[2] for key in cache.keys()}
        return master


@contextlib.contextmanager
def stop(example, master):
    example.compose("stop", [master])
    yield
    example.compose("start", [master])


@contextlib.contextmanager
def kill(example, master):
    example.compose("kill", [master])
    yield
    example.compose("start", [master])


@contextlib.contextmanager
def freeze(example, master):
    master.process.send_signal(signal.SIGSTOP)
    yield
    master.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def partition(example, master):
    """The applications still reach the old master, and must leave it by themselves."""
    others = [service.host for service in example.servers if service is not master]
    with example.stack.world.network.severed(master.host, others):
        yield
        example.wait_progress("ran", "kept", "cached")


@pytest.mark.parametrize("folder, name, password", [
    ("compose-sentinel", "mymaster", "masterpass"), ("compose-django", "redis", ""),
])
def test_no_acknowledged_task_is_lost_and_the_worker_stays(world, folder, name, password):
    example = Example(world, folder, name, password)
    example.compose("up", example.servers)
    example.wait_master(example.data)
    example.stack.compose("up")
    for fault in stop, kill, freeze, partition:
        master = example.verify()
        with fault(example, master):
            example.wait_master([node for node in example.data if node is not master])
    example.verify()
    # A service without a named volume loses its files.
    example.stack.compose("down")
    for path in world.dir.glob("unnamed-redis*"):
        shutil.rmtree(path)
    example.stack.compose("up")
    example.verify()


def test_the_applications_keep_their_sentinel_settings_on_three_machines(world):
    """The route that docs/guide/containers.md gives under "From a Sentinel compose file"."""
    example = Example(world, "compose-sentinel", "mymaster", "masterpass")
    stack, sentinels = example.stack, [service for service in example.servers if service not in example.data]
    example.compose("up", example.servers)
    example.wait_master(example.data)
    stack.compose("up")
    example.verify()
    spec = {
        "command": "node --peers node-1,node-2,node-3 --open-sentinel", "stop_grace_period": "30s",
        "environment": {"REDOUBT_PASSWORD": "masterpass"},
    }
    machines = [Service(stack, f"node-{n}", dict(spec)) for n in (1, 2, 3)]
    stack.services.update({machine.name: machine for machine in machines})
    example.compose("up", machines)
    status = "node-1", "redoubt", "group", "status", "--dir", "/data"
    wait_until(lambda: "mymaster: ok" in stack.execute(*status), "the new group is ok", RECOVERY, 0.3)
    stack.compose("stop", "web", "worker")
    machines[0].spec["environment"] = {**spec["environment"], "REDISCLI_SOURCE_AUTH": "masterpass"}
    copy = "backup", "copy", "redis-master:6379", "--to", "node-1:6379", "--with-settings", "--yes"
    assert "the target has its keys" in stack.execute("node-1", "redoubt", *copy)
    example.compose("stop", example.servers)
    for machine, sentinel in zip(machines, sentinels, strict=True):
        machine.names.append(sentinel.name)
    example.data = machines
    stack.compose("start", "web", "worker")
    example.verify()
