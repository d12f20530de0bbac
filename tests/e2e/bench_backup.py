"""Measures an idle group's requests to the store, and the memory of a restore. Run it with `pytest -s`."""

import contextlib
import random
import re
import subprocess
import time
from pathlib import Path

from backup_support import Archive, address
from harness import PRODUCT, redoubt_binary
from mock_s3 import MockS3
from node_support import plan, wait_whole

SECONDS = 120
TASK = '{"task": "shop.send_mail", "id": "%s", ' + ", ".join(f'"header_{n}": null' for n in range(48)) + "}"


def test_requests_of_an_idle_group(world):
    s3 = MockS3(world)
    archive = Archive(world, s3=s3)
    machines = plan(world, "--backup-to", archive.location)
    for machine in machines:
        machine.variables = s3.variables
        machine.start()
    wait_whole(machines)
    archive.wait_current()
    machines[0].cmd("SET", "a", 1)
    time.sleep(20)
    before = len(s3.requests)
    time.sleep(SECONDS)
    count = len(s3.requests) - before
    print(f"\n{count} requests in {SECONDS} s: {count * 7 * 86_400 // SECONDS:,} a week")
    archive.wait_current()


def test_memory_of_a_restore(world):
    """A list of 300 MB, half in the snapshot and half in the log."""
    source, archive, rng = world.server("redis"), Archive(world), random.Random(1)
    for half in range(2):
        if half:
            follower = archive.follow(source)
        for _ in range(300):
            source.cmd("LPUSH", "queue", *(TASK % rng.randbytes(40).hex() for _ in range(500)))
    archive.wait_current()
    follower.stop()
    target, peak = world.server(PRODUCT, "list-compress-depth 1"), 0
    words = [redoubt_binary(), "backup", "restore", archive.location, "--to", address(target), "--yes"]
    with subprocess.Popen(words) as restore:
        while restore.poll() is None:
            with contextlib.suppress(OSError, TypeError):
                peak = int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{restore.pid}/status").read_text())[1]) * 1024
            time.sleep(0.05)
    assert target.cmd("LLEN", "queue") == 300_000
    print(f"\ntool {peak:,}; server {target.rss():,} resident, {int(target.info('memory')['used_memory']):,} used")
