"""The default timeouts of `redoubt node` (see docs/guide/health.md). The simulator asserts how long pauses are."""

import contextlib
import os
import subprocess
import threading
import time
from pathlib import Path

import pytest

from group_shapes import Group
from harness import PRODUCT, Raw, encode, wait_until
from node_support import PASSWORD, SETTLE
from router_support import Router
from stored import pairs
from web import probe

pytestmark = pytest.mark.redoubt_only


def with_defaults(world, shape, *args):
    group = Group(world, shape, "--sync-min-copies", 2, *args)
    for machine in group.machines:
        machine.timeouts = []
    return group


def field(machine, section, name):
    lines = machine.at(machine.data_port, "INFO", section).splitlines()
    fields = dict(line.split(":", 1) for line in lines if ":" in line)
    assert name in fields, (machine.name, lines)
    return fields[name]


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_silent_replica_is_left_behind_and_returns(world, shape):
    master, silent, _ = (group := with_defaults(world, shape).start()).members()
    silent.pause()
    assert master.cmd("INCR", "n") == 1
    assert field(master, "replication", "sync_copies") == "2"
    silent.resume()
    group.settle()


@pytest.mark.full
def test_one_brief_lapse_does_not_fail_the_readiness_probe(world):
    master, slow, _ = with_defaults(world, "three").start().members()
    assert probe(slow, "/readyz") == "ok"
    slow.pause()
    master.cmd("INCR", "n")
    slow.resume()
    end = time.monotonic() + 1
    while time.monotonic() < end:
        assert probe(slow, "/readyz") == "ok"


@pytest.mark.full
def test_only_a_routers_default_heartbeat_timeout_follows_the_group(world):
    master, *_ = with_defaults(world, "three").start().members()

    def seconds_until_recalled(*args):
        router = Router(world, "--sentinel", master.address, *args, REDOUBT_ROUTER_PASSWORD=PASSWORD)
        worker = router.raw(password=PASSWORD)
        worker.send(encode("BLPOP", "jobs", 0))
        wait_until(lambda: field(master, "clients", "blocked_clients") == "1", "it blocks")
        router.pause()
        began = time.monotonic()
        wait_until(lambda: field(master, "clients", "blocked_clients") == "0", "it is recalled", SETTLE, 0.01)
        return time.monotonic() - began

    # A timeout of 1 s takes at least half of that.
    assert min(seconds_until_recalled() for _ in range(8)) < 0.45
    assert seconds_until_recalled("--heartbeat-timeout", 2000) > 0.9


@pytest.mark.full
def test_another_server_only_follows_a_new_group(world):
    group = Group(world, "three").start()
    master = group.members()[0]
    lines = f"replicaof {master.ip} {master.data_port}", f"masterauth {PASSWORD}"
    server = world.server(PRODUCT, *lines)
    status = group.until("it is named", lambda now: any(it["code"] == "other-server" for it in now["notices"]))
    assert f":{server.port} is no machine of this group" in str(status["notices"])
    for machine in group.machines:
        words = machine.sentinel_port, "SENTINEL", "REPLICAS", "mymaster"
        wait_until(lambda it=machine, words=words: f"'{server.port}'" in str(it.at(*words)), "it is watched", SETTLE)
    group.run("switchover")
    successor = str(group.members()[0].data_port)
    wait_until(lambda: server.info("replication")["master_port"] == successor, "it follows the new master", SETTLE)
    assert server.info("replication")["replication_mode"] == "async"


class CpuQuota:
    """A cgroup that gives a machine a share of one core."""

    def __init__(self, machine, share):
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        name = next((name for name in own if "cpu" in name.split(",")), None)
        parent = Path("/sys/fs/cgroup", name, own[name].lstrip("/")) if name else Path("/sys/fs/cgroup")
        self.machine, self.dir = machine, parent / f"redoubt-test-{os.getpid()}-{machine.port}"
        try:
            self.dir.mkdir()
            machine.world.background(self)
            (self.dir / ("cpu.cfs_quota_us" if name else "cpu.max")).write_text(str(int(share * 100_000)))
        except OSError as error:
            pytest.skip(f"needs the right to limit a cgroup's CPU: {error}")
        (self.dir / "cgroup.procs").write_text(str(machine.pid))

    def close(self):
        self.machine.end()
        wait_until(lambda: not (self.dir / "cgroup.procs").read_text(), "the cgroup is empty")
        self.dir.rmdir()


@pytest.mark.full
def test_a_data_node_that_computes_is_not_taken_for_hung(world):
    master, other, _ = with_defaults(world, "three", "--enable-debug-command", "yes").start().members()
    epoch = field(other, "replication", "sync_epoch")
    CpuQuota(master, 0.2)
    connection = master.connect(master.data_port)
    connection.command("AUTH", PASSWORD)
    # DEBUG holds the event loop, as a very large value does.
    connection.send(encode("DEBUG", "POPULATE", 50_000_000))

    def unheard_ms():
        return int(pairs(other.at(other.sentinel_port, "SENTINEL", "MASTER", "mymaster"))["last-ping-reply"])

    wait_until(lambda: unheard_ms() > 7000, "the master has been held up for longer than a hung one may", SETTLE, 0.2)
    assert field(other, "replication", "sync_epoch") == epoch
    master.kill9()


@contextlib.contextmanager
def saturated_cores():
    spinners = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(os.cpu_count())]
    try:
        yield
    finally:
        for spinner in spinners:
            spinner.kill()
            spinner.wait()


LONG_SCRIPT = "local n = 0 for i = 1, 1e7 do n = n + i end return redis.call('INCR', KEYS[1])"


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.parametrize("shape", ["three", "shards"])
@pytest.mark.parametrize("hardship", ["none", "quota", pytest.param("distance", marks=pytest.mark.root)])
def test_a_healthy_group_stays_calm_under_load(world, shape, hardship):
    # A script past the default threshold makes any Redis answer BUSY.
    group, value = with_defaults(world, shape, "--busy-reply-threshold", 60_000), os.urandom(100 << 20)
    if hardship == "distance":
        for machine, is_distant in zip(group.machines, [False, False, True], strict=True):
            machine.host = world.network.host(bad_cable=is_distant)
            machine.ip = machine.host.ip
    machines = group.start().members()
    if hardship == "distance":
        if machines[0].host.cable:
            group.run("switchover")
            machines = group.members()
        group.machines[2].host.cable.delay = (0.015, 0.015)
    for machine in machines if hardship == "quota" else []:
        CpuQuota(machine, 0.5)
    end, errors = time.monotonic() + int(os.environ.get("E2E_LOAD_SECONDS", 30)), []

    def repeat(machine, port, pause, words, is_right):
        try:
            connection, count = Raw(machine.ip, port, 4 * SETTLE), 0
            connection.command("AUTH", PASSWORD)
            while time.monotonic() < end:
                count += 1
                reply = connection.command(*words)
                assert is_right(reply, count), (words[0], count, str(reply)[:200])
                time.sleep(pause)
        except Exception as error:
            errors.append(error)

    near = [it for it in machines if not (it.host and it.host.cable)]
    assert near[0].cmd("SET", "large", "") == "OK"
    loads = [
        *((it, it.port, 0.01, ("INCR", it.name), lambda reply, count: reply == count) for it in machines),
        *((it, it.data_port, 20, ("BGREWRITEAOF",), lambda reply, _: "rewrit" in str(reply)) for it in machines),
        (near[1], near[1].port, 12, ("SET", "large", value), lambda reply, _: reply == b"OK"),
        (near[0], near[0].port, 17, ("GET", "large"), lambda reply, _: reply in (b"", value)),
        (near[0], near[0].port, 7, ("EVAL", LONG_SCRIPT, 1, "runs"), lambda reply, count: reply == count),
    ]

    def unrest():
        return [(field(it, "replication", "sync_epoch"), field(it, "stats", "sync_full")) for it in machines]

    before, threads = unrest(), [threading.Thread(target=repeat, args=load, daemon=True) for load in loads]
    with saturated_cores():
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert (errors, unrest()) == ([], before)
