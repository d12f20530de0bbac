"""Real libraries behind the router, through crashes and stalls in sync mode, and through a reshard. None may notice."""

import os
import shutil
import sys

import pytest
from redis.crc import key_slot

from harness import wait_until
from node_support import PASSWORD, found, master_of
from programs import LIBS, Aside
from router_support import OverCluster, Router, move_key_by_key
from shards_support import Shards
from sync_support import RECOVERY, others, owner_of, sync_group, wait_healthy
from test_cluster import address
from test_lib_node import packages

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]

KILLS_PER_STALL = 6
STALLS = int(os.environ.get("E2E_REPLAY_STALLS", "5"))

# A slot move can abort a WATCH, and RQ then leaves a dependent job to its maintenance, by default for ten minutes.
RQ_MAINTENANCE = "--maintenance-interval", 5, "--worker-ttl", 30


def copy_scripts(world):
    shutil.copytree(LIBS / "js", world.dir / "js")
    (world.dir / "js" / "node_modules").symlink_to(packages("E2E_NODE") / "node_modules")


def start_libraries(world, url, **environment):
    """Returns the programs that work in rounds, and the workers that run their jobs."""
    copy_scripts(world)

    def start(name, *words, program=sys.executable):
        return Aside(words, world, name, program=program, E2E_REDIS_URL=url, **environment)

    rq_url = url + environment.get("E2E_REDIS_PATH", "/2")
    workers = {
        "Celery's worker": start("celery-worker", "-m", "celery", "-A", "replay_work", "worker", "--concurrency", 2),
        "RQ's worker": start("rq-worker", "-m", "rq.cli", "worker", "--url", rq_url, *RQ_MAINTENANCE),
    }
    programs = {name: start(name, "-m", "replay_work", name) for name in ("celery", "rq")}
    # These take longest to start, and the others keep the machine busy.
    wait_rounds(programs, workers)
    programs |= {name: start(name, "-m", "replay_work", name) for name in ("django_redis", "channels", "locks")}
    programs |= {name: start(name, "js/replay-work.mjs", name, program="node") for name in ("bullmq", "ioredis")}
    return programs, workers


def wait_rounds(programs, workers):
    def rounds(name):
        for other, program in (programs | workers).items():
            assert program.process.poll() is None, f"{other} has ended: {program.text()[-3000:]}"
        return programs[name].text().count("round done")

    for name, target in {name: rounds(name) + 2 for name in programs}.items():
        wait_until(lambda: rounds(name) >= target, f"{name} goes on", 2 * RECOVERY, 0.1)


def finish(world, programs, workers):
    """Each program checks at its end that no job was lost or doubled."""
    (world.dir / "stop").touch()
    for name, program in programs.items():
        assert program.process.wait(2 * RECOVERY) == 0, f"{name}: {program.text()[-3000:]}"
    for name, worker in workers.items():
        assert worker.process.poll() is None and "Traceback" not in worker.text(), f"{name}: {worker.text()[-3000:]}"


def test_no_library_notices_a_crash_or_a_stall(world):
    group = sync_group(world, 3, "appendonly yes", down_after=2000)
    group.poll_often()
    router = Router(world, "--sentinel", ",".join(map(address, group.sentinels)))
    programs, workers = start_libraries(world, f"redis://{address(router)}")
    wait_rounds(programs, workers)
    for fault in (["kill"] * KILLS_PER_STALL + ["stall"]) * STALLS:
        old = wait_healthy(group)
        old.kill9() if fault == "kill" else old.pause()
        group.wait_new_master(old, RECOVERY)
        old.start() if fault == "kill" else old.resume()
        wait_rounds(programs, workers)
    finish(world, programs, workers)
    assert router.metric("resumes_total") > 0
    assert router.metric("unknown_outcomes_total") == router.metric("subscriber_gaps_total") == 0


def test_no_library_notices_a_crash_or_a_stall_of_a_shard(world):
    shards = Shards(world, 2, "--down-after-milliseconds", 2000, count=7).start()
    [entrance] = shards.members(None)
    programs, workers = start_libraries(world, f"redis://:{PASSWORD}@{address(entrance)}")
    wait_rounds(programs, workers)
    for turn, fault in enumerate((["kill"] * KILLS_PER_STALL + ["stall"]) * 2):
        old, *replicas = shards.members(1 + turn % 2)
        old.kill9() if fault == "kill" else old.pause()
        wait_until(lambda: any(it.at(it.data_port, "ROLE")[0] == "master" for it in replicas), "a failover", RECOVERY)
        old.start() if fault == "kill" else old.resume()
        wait_rounds(programs, workers)
    for count in 1, 2:
        shards.settle()
        entrance.group("shards", count, "--yes")
        wait_rounds(programs, workers)
    finish(world, programs, workers)
    assert "disconnected:" not in entrance.log()


@pytest.mark.parametrize("has_shards", [False, True], ids=["group", "shards"])
def test_job_queues_lose_nothing_through_ten_changes_of_master(world, has_shards):
    shards = Shards(world, 2).start() if has_shards else None
    machines = shards.members(shards.shard_of(2)) if shards else found(world)

    def master():
        return shards.members(shards.shard_of(2))[0] if shards else master_of(machines)

    url, other = (f"redis://:{PASSWORD}@{address(machine)}" for machine in machines[:2])
    copy_scripts(world)

    def start(name, *words, **options):
        return Aside(words, world, name, E2E_REDIS_URL=url, E2E_OTHER_URL=other, **options)

    # On a loaded machine, a failover can outlast redis-py's default timeout.
    rq_path = "/2?socket_timeout=600"
    workers = {"RQ's worker": start("rq-worker", "-m", "rq.cli", "worker", "--url", other + rq_path)}
    programs = {
        "rq": start("rq", "-m", "replay_work", "rq", E2E_REDIS_PATH=rq_path),
        "arq": start("arq", "-m", "arq_work", program=os.environ["E2E_ARQ"]),
        "bee-queue": start("bee-queue", "js/replay-work.mjs", "bee", program="node"),
    }
    wait_rounds(programs, workers)
    # Only the third machine has no clients, and so may end.
    third = machines[2]
    for end in [third.stop, third.kill9, third.stop, third.kill9, third.stop]:
        if master() is third:
            third.group("switchover", "--to", machines[0].address)
            master()
        third.group("switchover", "--to", third.address)
        wait_rounds(programs, workers)
        assert master() is third
        end()
        wait_rounds(programs, workers)
        third.start()
    finish(world, programs, workers)


@pytest.mark.parametrize(("path", "tag"), [("/1", b"redoubt-db1"), ("", b"redoubt-pin0")], ids=["1", "pinned-0"])
def test_no_library_notices_that_its_database_moves(world, path, tag):
    cluster, slot = OverCluster(world, "--pin-database-0", timeout=120000), key_slot(tag)
    programs, workers = start_libraries(world, f"redis://{address(cluster.router)}", E2E_REDIS_PATH=path)
    wait_rounds(programs, workers)
    for is_atomic in (False, True, False):
        source = owner_of(cluster.masters, slot)
        target = others(cluster.masters, source)[0]
        if is_atomic:
            target.cmd("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
        else:
            move_key_by_key(slot, source, target)
        wait_until(lambda: owner_of(cluster.masters, slot) is target, "the slot has moved")
        wait_rounds(programs, workers)
    finish(world, programs, workers)
    assert all(key.startswith(f"{{{tag.decode()}}}") for node in cluster.masters for key in node.cmd("KEYS", "*"))
    assert cluster.router.metric("unknown_outcomes_total") == cluster.router.metric("timeouts_total") == 0
