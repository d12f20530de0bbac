"""The build for Arm, under emulation, beside this machine's. `cargo xtask arm` makes it."""

import json
import os

import pytest

from group_shapes import Group
from harness import PRODUCT, fill_with_everything
from node_support import SETTLE, Jobs
from test_json_bloom import fill

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.arm]


def emulate(process):
    """From its next start, it runs the build for Arm."""
    words = os.environ.get("E2E_ARM") or pytest.skip("needs the build of `cargo xtask arm`")
    own, subcommand = process.command, ["server"] * (process.role == "server")
    process.command = lambda: [*words.split(":"), *subcommand, *own()[1:]]
    return process


def write_everything(machine, seed):
    fill_with_everything(machine.client(), seed, size=100)
    ask = machine.raw(SETTLE).command
    assert ask("UNLINK", "wide", "grown") in (0, 2)
    fill(ask)
    # Replicas compute these results themselves.
    for words in [
        ("JSON.NUMINCRBY", "small", "$.a[0]", 1 / 3), ("ZINCRBY", "scores", 0.1 * seed, "m"),
        ("PFADD", "visitors", *range(seed * 5000)), ("PFMERGE", "all", "visitors"),
        ("GEOADD", "places", 13.361389, 38.115556, "a", 15.087269, 37.502669, "b"),
        ("GEOSEARCHSTORE", "near", "places", "FROMLONLAT", 15, 37, "BYRADIUS", 200, "km", "STOREDIST"),
        ("BITFIELD", "bits", "OVERFLOW", "SAT", "INCRBY", "i5", 3, 100),
    ]:
        assert not isinstance(ask(*words), Exception), words


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_arm_and_x86_machines_replace_each_other_and_keep_equal_copies(world, shape):
    group = Group(world, shape)
    arm, x86, steady = group.machines
    emulate(arm)
    group.start()
    assert "aarch64" in arm.at(arm.data_port, "INFO", "server")
    jobs = Jobs(world, lambda _: steady.client())
    for seed, (victim, other) in enumerate([(arm, x86), (x86, arm)], 1):
        if group.members()[0] is not victim:
            group.run("switchover", "--to", victim.address)
        write_everything(other, seed)
        victim.kill9()
        jobs.wait_progress()
        victim.start()
        group.settle()
        assert group.run("verify").count("equal") >= 2
    # A full sync in each direction.
    for empty, master in [(arm, x86), (x86, arm)]:
        if group.members()[0] is not master:
            group.run("switchover", "--to", master.address)
        empty.kill9()
        empty.wipe()
        empty.start()
        group.settle()
        assert group.run("verify").count("equal") >= 2
    done = jobs.finish(steady.client())
    assert done == list(range(len(done)))


def test_pages_of_64_kib_add_little_memory(world):
    """On Arm, the allocator uses such pages whatever the kernel's are. The figures are in the manual's benchmarks."""
    servers = {"x86": world.server(PRODUCT), "arm": emulate(world.server(PRODUCT, start=False)).start()}
    script = "for n = ARGV[1], ARGV[1] + 49999 do redis.call('SET', 'key:' .. n, string.rep('v', n % 200)) end"
    figures = {}
    for name, server in servers.items():
        ask = server.raw(SETTLE).command
        for keys in (0, 1_000_000):
            for first in range(0, keys, 50_000):
                assert ask("EVAL", script, 0, first) is None
            assert ask("MEMORY", "PURGE") == b"OK"
            info = server.info("memory")
            figures[name, keys] = [int(info[it]) for it in ("used_memory", "allocator_active", "allocator_resident")]
    print(json.dumps({f"{name}, {keys} keys": sizes for (name, keys), sizes in figures.items()}, indent=1))
    for arm, x86 in zip(figures["arm", 1_000_000], figures["x86", 1_000_000], strict=True):
        assert arm < 1.25 * x86
