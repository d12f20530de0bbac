"""A hard memory limit for one process: a cgroup of its own, in which the kernel kills it."""

import os
from pathlib import Path

import pytest

from harness import wait_until

CGROUPS = Path("/sys/fs/cgroup")


def _layout():
    """The directory for new cgroups, and the names of the files for the limit, for swap and for kills."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if "memory" in controllers.split(","):
            # Within the tests' own cgroup, whose limits go on applying.
            return (
                CGROUPS / "memory" / path.lstrip("/"),
                "memory.limit_in_bytes",
                "memory.swappiness",
                "memory.oom_control",
            )
    # In version 2, a cgroup with processes can have no limited children.
    return CGROUPS, "memory.max", "memory.swap.max", "memory.events"


class MemoryCap:
    """Starts the process, or starts it again, under a limit."""

    def __init__(self, node, megabytes, wait=True):
        parent, limit, swap, self.events = _layout()
        self.node, self.dir = node, parent / f"redoubt-test-{os.getpid()}-{node.port}"
        try:
            self.dir.mkdir()
        except OSError as error:
            pytest.skip(f"needs the right to make a cgroup: {error}")
        node.world.background(self)
        self.limit = self.dir / limit
        if not self.limit.exists():
            pytest.skip("needs the memory controller of cgroups")
        self.resize(megabytes)
        if (self.dir / swap).exists():
            (self.dir / swap).write_text("0")
        words = node.command()
        node.command = lambda: ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.dir / "cgroup.procs"), *words]
        node.end()
        node.start(wait=wait and node.role != "router")

    def resize(self, megabytes):
        self.limit.write_text(str(megabytes << 20))

    def kills(self):
        return int(dict(line.split() for line in (self.dir / self.events).read_text().splitlines())["oom_kill"])

    def close(self):
        self.node.end()
        wait_until(lambda: not (self.dir / "cgroup.procs").read_text(), "the cgroup is empty")
        self.dir.rmdir()
