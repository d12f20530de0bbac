"""suite_through_failovers.py SHAPE DIRECTORY COMMAND...: runs a command while a group's masters are killed.

The suites expect their server at 127.0.0.1:6379, so this runs in a network namespace of its own. That port belongs to a
machine that is never killed. Against Redis, it belongs to one undisturbed server.
"""

import fcntl
import itertools
import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import harness  # noqa: E402
from group_shapes import Group  # noqa: E402

# Between one whole group and the next kill.
SECONDS = 2


def start_group(world, shape, memory):
    """The files are in `memory`: some tests allow a reply 10 ms, which a disk that all machines share cannot keep."""
    group = Group(world, shape, "--enable-debug-command", "yes", shards=2)
    for machine in group.machines:
        machine.password, machine.data = None, Path(memory) / machine.name
    group.machines[0].port = 6379
    return group.start()


def kill_master(group, shard):
    master, successor, _ = group.members(shard)
    # The suite takes this lock while it cannot bear a change of master.
    with open(os.environ["E2E_SUITE_LOCK"], "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if master.port == 6379:
            group.run("switchover", "--to", successor.address)
            master = successor
        master.kill9()
        group.until("another master serves", lambda now: now["state"] == "degraded")
    master.start()
    group.settle()


def has_ended(process):
    try:
        process.wait(SECONDS)
    except subprocess.TimeoutExpired:
        return False
    return True


def main():
    shape, directory, *command = sys.argv[1:]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    world, group, kills = harness.World(shape), None, 0
    memory = tempfile.TemporaryDirectory(dir="/dev/shm")
    try:
        if harness.PRODUCT == "redis":
            server = world.server("redis", start=False)
            server.port = 6379
            server.write_config([])
            server.start()
        else:
            group = start_group(world, shape, memory.name)
        suite = subprocess.Popen(command, cwd=directory, preexec_fn=harness._die_with_parent)
        for shard in itertools.cycle([1, 2] if shape == "shards" else [1]):
            if has_ended(suite):
                break
            if group:
                kill_master(group, shard)
                kills += 1
        print(f"kills: {kills}")
        sys.exit(0 if suite.returncode in (0, 1) else 2)
    finally:
        # The calling test owns the directory.
        world.close(keep=True)
        memory.cleanup()


if __name__ == "__main__":
    main()
