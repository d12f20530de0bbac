"""Real libraries with plain URLs, while their group goes from two shards to three and back, and loses a zone."""

import shutil
import subprocess
import sys

import pytest

from harness import redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE
from programs import LIBS, Aside
from router_support import Router
from shards_support import Shards
from test_lib_node import packages
from test_router_libraries import RQ_MAINTENANCE, finish, wait_rounds

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]

# The database of django-redis in replay_work.py.
CACHE = 3
PAGES = 400


def start_libraries(world, url):
    shutil.copytree(LIBS / "js", world.dir / "js")
    (world.dir / "js" / "node_modules").symlink_to(packages("E2E_NODE") / "node_modules")

    def start(name, *words, program=sys.executable, **environment):
        return Aside(words, world, name, program=program, E2E_REDIS_URL=url, **environment)

    workers = {
        "Celery's worker": start("celery-worker", "-m", "celery", "-A", "replay_work", "worker", "--concurrency", 2),
        "RQ's worker": start("rq-worker", "-m", "rq.cli", "worker", "--url", f"{url}/2", *RQ_MAINTENANCE),
    }
    programs = {name: start(name, "-m", "replay_work", name) for name in ("celery", "rq")}
    wait_rounds(programs, workers)
    programs["spread cache"] = start("spread-cache", "-m", "replay_work", "django_redis")
    programs["whole cache"] = start("whole-cache", "-m", "replay_work", "django_redis", E2E_REDIS_PATH="/0")
    programs["bullmq"] = start("bullmq", "js/replay-work.mjs", "bullmq", program="node")
    return programs, workers


def resize_with_a_kill(shards, count, side):
    """Kills the command, and one side of the first migration."""

    def slow_down(microseconds):
        words = "CONFIG", "SET", "rdb-key-save-delay", microseconds
        for machine in shards.running():
            wait_until(lambda: machine.at(machine.data_port, *words) == "OK", "its shard has a master", SETTLE)

    def is_on_that_side(machine):
        reply = machine.at(machine.data_port, "CLUSTER", "MIGRATION", "STATUS", "ALL")
        moves = [dict(zip(move[::2], move[1::2], strict=True)) for move in reply] if isinstance(reply, list) else []
        return any(move["operation"] == side and not move["end_time"] for move in moves)

    # A source lists a migration for 20 s after its target was killed.
    wait_until(lambda: not any(map(is_on_that_side, shards.machines)), "earlier migrations have ended", SETTLE, 0.2)
    slow_down(50_000)
    words = [redoubt_binary(), "group", "--dir", shards.machines[0].data, "shards", str(count), "--yes"]
    with subprocess.Popen(words, env=ENVIRONMENT) as command:
        try:
            victim = wait_until(
                lambda: next(filter(is_on_that_side, shards.machines), None), "slots move", 2 * SETTLE, 0.2
            )
        finally:
            command.kill()
    victim.kill9()
    victim.start()
    slow_down(0)
    assert len(shards.settle()["shards"]) == count


def test_no_job_is_lost_or_doubled(world):
    shards = Shards(world, 2, "--spread", CACHE, count=9).start()
    assert shards.client(CACHE).mset({f"page{n}": n for n in range(PAGES)})
    seeds = ",".join(f"{machine.ip}:{machine.data_port}" for machine in shards.machines)
    router = Router(world, "--cluster", seeds, "--spread", CACHE, REDOUBT_ROUTER_PASSWORD=PASSWORD)
    programs, workers = start_libraries(world, f"redis://:{PASSWORD}@{router.ip}:{router.port}")
    for count, side in (3, "import"), (2, "migrate"):
        wait_rounds(programs, workers)
        shards.settle()
        resize_with_a_kill(shards, count, side)
    zone = shards.members(1)[0].zone
    for machine in shards.machines:
        if machine.zone == zone:
            machine.kill9()
    wait_rounds(programs, workers)
    finish(world, programs, workers)
    assert len(shards.client(CACHE).keys("page*")) == PAGES
