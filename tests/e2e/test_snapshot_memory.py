"""What a snapshot holds in memory: bounded behind a replica that takes nothing, and no reason to evict."""

import os
import random
from pathlib import Path

import pytest

from files import persistence, wait_persistence
from harness import PRODUCT, same_data, wait_until

pytestmark = [pytest.mark.full, pytest.mark.redoubt_only]

MIB = 1 << 20
# Of each big value, MiB: more than queues and sockets take.
SIZE = 48
NOISE = random.Random(1).randbytes(MIB)


def write(client, kind, new):
    """Makes a value, or changes all of it and leaves its size; a MiB for each step of the generator."""
    noise = NOISE[::-1] if new else NOISE
    pieces = [noise[at:at + 4096] for at in range(0, MIB, 4096)]
    for mib in range(SIZE):
        if kind == "string":
            client.setrange("big", mib * MIB, noise)
        elif kind == "keys":
            client.mset({f"{mib}:{n}": piece for n, piece in enumerate(pieces)})
        elif kind == "hash":
            client.hset("big", mapping={f"{mib}:{n}": piece for n, piece in enumerate(pieces)})
        elif kind == "list":
            client.rpush("big", *pieces)
            client.ltrim("big", -SIZE * len(pieces), -1)
        else:
            with client.pipeline(transaction=False) as pipe:
                for piece in pieces:
                    pipe.xadd("big", {"f": piece}, maxlen=SIZE * len(pieces), approximate=False)
                pipe.execute()
        yield


def master_with(world, kind, *lines):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 0", "repl-timeout 600", *lines, name="master")
    list(write(master.client(), kind, new=False))
    return master


def stuck_replica(world, master):
    """A replica whose link carries nothing any more once the snapshot has begun; and that link."""
    link = world.proxy(master.port)
    link.slow_after = MIB
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {link.port}", "repl-timeout 600", name="stuck")
    wait_until(lambda: link.slow_after < 0, "the snapshot is under way")
    link.hold.clear()
    return replica, link


def let_go(link):
    link.slow_after = None
    link.hold.set()


def held(node):
    return int(persistence(node)["current_cow_size"])


def data_memory(node):
    memory = node.info("memory")
    return int(memory["used_memory"]) - int(memory["mem_total_replication_buffers"])


def stands_still(master):
    """A check for `wait_until`: replicas were sent nothing since the last one."""
    sent = None

    def check():
        nonlocal sent
        before, sent = sent, master.info("stats")["total_net_repl_output_bytes"]
        return before == sent

    return check


KINDS = pytest.mark.parametrize("kind", ["string", "hash", "list", "stream"])


@KINDS
def test_at_its_limit_a_snapshot_goes_on_in_a_file(world, kind):
    master = master_with(world, kind, "snapshot-memory-max 4mb")
    before = int(master.info("memory")["used_memory"])
    replica, link = stuck_replica(world, master)
    assert persistence(master)["current_cow_spilled"] == "0", "it waits as long as that costs nothing"
    list(write(master.client(), kind, new=True))
    wait_until(lambda: int(persistence(master)["current_cow_spilled"]) > 0 and held(master) <= 4 * MIB, "it is in the file")
    wait_until(lambda: data_memory(master) < before + SIZE * MIB / 3, "the old value is gone from memory")
    let_go(link)
    replica.wait_link_up(90)
    same_data(master, replica, timeout=90)
    assert master.info("stats")["sync_full"] == "1" and not list(master.dir.glob("temp-*"))


@pytest.mark.parametrize("kind", ["string", "list"])
def test_what_a_copy_keeps_feeds_no_eviction(world, kind):
    master = master_with(world, kind, "maxmemory-policy allkeys-lru")
    master.cmd("CONFIG", "SET", "maxmemory", int(master.info("memory")["used_memory"]) + SIZE * MIB // 4)
    step = master.cmd("MEMORY", "USAGE", "big", "SAMPLES", 0) / SIZE
    stuck_replica(world, master)
    for written, _ in enumerate(write(master.client(), kind, new=True)):
        wait_until(lambda: held(master) >= (written - 1) * step, "what the value has let go of is counted")
    assert master.info("stats")["evicted_keys"] == "0"


def test_a_value_that_goes_while_it_is_written_is_counted(world):
    master = master_with(world, "hash")
    stuck_replica(world, master)
    master.cmd("DEL", "big")
    wait_until(lambda: held(master) > SIZE * MIB / 2, "what is left of it is no data")


def many_strings(world, count, size, *lines):
    """A master with so many strings that can't be compressed, and the memory that it used without them."""
    master = world.server(PRODUCT, "repl-diskless-sync-delay 0", "repl-timeout 600", *lines, name="master")
    empty, client = data_memory(master), master.client()
    for n in range(count):
        client.set(n, (NOISE * (size // MIB + 1))[:size])
    return master, empty


def test_copies_of_many_values_keep_the_limit(world):
    master, empty = many_strings(world, 64, 2 * MIB, "snapshot-memory-max 4mb")
    replica, link = stuck_replica(world, master)
    wait_until(stands_still(master), "all have done what they can", every=0.5)
    master.cmd("DEL", *range(64))
    wait_until(lambda: data_memory(master) < empty + 24 * MIB, "the old values are gone from memory")
    let_go(link)
    replica.wait_link_up(90)
    same_data(master, replica, timeout=90)


def test_helpers_do_not_run_far_ahead(world):
    master, _ = many_strings(world, 400, 500_000)
    before = data_memory(master)
    stuck_replica(world, master)
    wait_until(stands_still(master), "all have done what they can", every=0.5)
    # Of 190 MiB; 24 runs had 10 to 31.
    assert data_memory(master) - before < 48 * MIB


@pytest.mark.parametrize("kind", ["string", "keys"])
def test_without_a_file_the_slow_replica_is_dropped_and_the_other_served(world, kind):
    master = master_with(world, kind, "snapshot-memory-max 4mb", "repl-diskless-sync-max-replicas 2")
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", "600")
    # A folder in its place: that stops root, too.
    for name in ("snapshot", "replica"):
        (master.dir / f"temp-{name}-{master.pid}.spill").mkdir()
    quick = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="quick")
    stuck_replica(world, master)
    wait_until(stands_still(master), "the quick replica has all there is", every=0.5)
    list(write(master.client(), kind, new=True))
    # Either the old values or, after two seconds, the rest of the snapshot find no file first.
    master.wait_log("Disconnecting slow replica|Sending the snapshot to a replica failed")
    quick.wait_link_up(90)
    same_data(master, quick, timeout=90)
    assert quick.log().count("Full resync") == 1


@KINDS
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_big_value_is_never_in_memory_twice(world, kind, preamble):
    node = master_with(world, kind, f"aof-use-rdb-preamble {preamble}")
    # Memory that was freed would be used again without showing. Then the peak begins anew.
    node.cmd("MEMORY", "PURGE")
    Path(f"/proc/{node.pid}/clear_refs").write_text("5")
    before = node.rss()
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrites=1, aof_rewrite_in_progress=0, aof_last_bgrewrite_status="ok")
    assert node.peak_rss() - before < SIZE * MIB / 2


def test_helpers_compress_at_the_lowest_priority(world):
    if len(os.sched_getaffinity(0)) < 2:
        pytest.skip("with one core there are no helpers")
    master = master_with(world, "string")
    _, link = stuck_replica(world, master)

    def policies():
        tasks = Path(f"/proc/{master.pid}/task").iterdir()
        return {os.sched_getscheduler(int(task.name)) for task in tasks if (task / "comm").read_text() == "compress\n"}

    wait_until(lambda: policies() == {os.SCHED_IDLE}, "they run")
    let_go(link)
    wait_until(lambda: not policies(), "they end with the snapshot")


def test_a_long_string_is_not_in_memory_twice_while_it_loads(world):
    node = world.server(PRODUCT)
    node.cmd("SETRANGE", "big", 200 * MIB, "x")
    node.cmd("SAVE")
    node.restart()
    assert node.cmd("GETRANGE", "big", -1, -1) == "x"
    assert node.peak_rss() < 330 * MIB
