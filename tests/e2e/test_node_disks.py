"""`redoubt node` with its default `appendfsync always`: power cuts, slow disks, and what an fsync is spent on."""

import os
import random
import select
import statistics
import time

import pytest

from files import start_writers
from harness import encode, wait_until
from machine import preloaded
from node_support import PASSWORD, SETTLE, Machine, master_of, plan, wait_whole
from shards_support import Shards
from test_advice import findings

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
# `E2E_POWER_CUTS=100` is a long run.
CUTS = int(os.environ.get("E2E_POWER_CUTS", "3"))
SEED = int(os.environ.get("E2E_POWER_SEED", "7"))


def planned(world, shape, *args):
    return Shards(world, 2, *args).machines if shape == "shards" else plan(world, *args)


def wait_serves(machine):
    """With shards, DBSIZE needs each of them."""
    wait_until(lambda: machine.cmd("INCR", "served", timeout=SETTLE) and machine.cmd("DBSIZE"), "service", SETTLE, 0.1)


@pytest.mark.parametrize("shape", ["three", pytest.param("shards", marks=FULL)])
def test_a_power_cut_of_all_machines_loses_nothing(world, shape):
    """After every third cut, a third of the machines return only after the others have served every write."""
    disk, rng = world.disk("ext4", 2048), random.Random(SEED)
    machines = planned(world, shape, "--auto-aof-rewrite-min-size", "300kb", "--repl-backlog-size", "1mb")
    for machine in machines:
        machine.data = disk.dir / machine.name
        machine.start()
    for cut in range(CUTS):
        late = machines[rng.randrange(3) :: 3] if cut % 3 == 1 else []
        if late or cut == 0:
            wait_whole(machines)
        entrance = rng.choice([machine for machine in machines if machine not in late])
        wait_serves(entrance)
        entrance.cmd("FLUSHALL", timeout=SETTLE)
        writers = start_writers(entrance)
        time.sleep(rng.uniform(0, 1))
        disk.cut_power()
        for machine in machines:
            machine.end()
        disk.boot()
        for machine in rng.sample(machines, len(machines)):
            if machine not in late:
                machine.start()
        wait_serves(entrance)
        for writer in writers:
            writer.join()
            keys = [f"w{writer.number}:{n}" for n in range(writer.acked + 1)]
            assert entrance.cmd("EXISTS", *keys, timeout=SETTLE) == len(keys), f"cut {cut}"
        for machine in late:
            machine.start()
    assert "possible-loss" not in [it["code"] for it in findings(wait_whole(machines))]


def test_a_value_that_the_user_has_set_stays(world):
    for args, value in ([], "always"), (["--appendfsync", "everysec"], "everysec"):
        machine = Machine(world, "--expect", 1, *args).start()
        wait_serves(machine)
        assert machine.cmd("CONFIG", "GET", "appendfsync") == ["appendfsync", value]


def on_separate_disks(world, shape="three", *args):
    """Each machine has a disk of 1 ms, which `machine.disk` controls and `machine.calls` counts (libs/slow_disk.c)."""
    machines = Shards(world, 1, *args).machines if shape == "shard" else plan(world, *args)
    library = preloaded("slow_disk", world.dir)
    for machine in machines:
        machine.disk, machine.calls = machine.dir / "disk", machine.dir / "calls"
        variables = dict(LD_PRELOAD=library, DISK_US=1000, DISK_CONTROL=machine.disk, DISK_CALLS=machine.calls)
        machine.variables = {name: str(value) for name, value in variables.items()}
        machine.start()
    wait_whole(machines)
    return sorted(machines, key=lambda machine: machine.at(machine.data_port, "ROLE")[0])


def fsyncs_of(machines, action):
    before = [machine.calls.stat().st_size for machine in machines]
    action()
    return [machine.calls.stat().st_size - count for machine, count in zip(machines, before, strict=True)]


@pytest.mark.parametrize("shape", ["three", pytest.param("shard", marks=FULL)])
def test_a_write_costs_one_fsync_and_an_idle_group_none(world, shape):
    machines = on_separate_disks(world, shape)
    connection = machines[1].raw()
    wait_until(lambda: fsyncs_of(machines, lambda: time.sleep(5)) == [0, 0, 0], "five seconds without an fsync", SETTLE)

    def transactions():
        for _ in range(100):
            connection.send(b"".join(encode(*words) for words in [["MULTI"], ["INCR", "a"], ["INCR", "a"], ["EXEC"]]))
            assert [connection.read() for _ in range(4)][0] == b"OK"

    for action in lambda: [connection.command("INCR", "a") for _ in range(100)], transactions:
        # Now and then one more makes room in the file.
        assert all(100 <= count <= 110 for count in fsyncs_of(machines, action))


def test_a_pipeline_shares_its_fsyncs(world):
    machines = on_separate_disks(world)
    connection = machines[1].raw()
    for machine in machines:
        machine.disk.write_text("50000 0 0")

    def pipeline():
        connection.send(encode("INCR", "a") * 500)
        assert [connection.read() for _ in range(500)] == list(range(1, 501))

    # The first write may begin an fsync before the others have arrived.
    assert all(1 <= count <= 4 for count in fsyncs_of(machines, pipeline))


@FULL
@pytest.mark.parametrize("job", ["rewrite", "backup"])
def test_a_rewrite_or_a_backup_does_not_multiply_the_wait(world, job):
    """Only fsyncs count on disks this slow. The first write into a new file may wait for four, and others for two."""
    fsync, archive = 0.2, world.dir / "archive"
    backup = ["--backup-to", archive, "--backup-snapshot-every", "5s"]
    machines = on_separate_disks(world, "three", *backup * (job == "backup"))
    connection = machines[1].raw(SETTLE)
    connection.command("MSET", *(f"key:{n // 2}" for n in range(20_000)))

    def jobs_done():
        if job == "backup":
            return len(list(archive.glob("snapshots/*.rdb.lz4")))
        return min(machine.log().count("Background AOF rewrite finished successfully") for machine in machines)

    for machine in machines:
        machine.disk.write_text(f"{fsync * 1e6:.0f} 0 0")
    wanted, waits, until = jobs_done() + 3, [], time.monotonic() + 2 * SETTLE
    while jobs_done() < wanted:
        assert time.monotonic() < until
        if job == "rewrite" and len(waits) % 20 == 0:
            for machine in machines:
                machine.at(machine.data_port, "BGREWRITEAOF")
        began = time.monotonic()
        connection.command("INCR", "count")
        waits.append((time.monotonic() - began) / fsync)
    assert statistics.median(waits) < 1.5 and max(waits) < (4.5 if job == "rewrite" else 2.5), sorted(waits)[-6:]


def test_a_read_of_another_key_waits_for_no_disk(world):
    machines = on_separate_disks(world)
    writer, *readers = [machines[0].raw() for _ in range(21)]
    for machine in machines:
        machine.disk.write_text("1000 1 9999")
    before = machines[0].calls.stat().st_size
    writer.send(encode("MSET", *(f"busy:{n // 2}" for n in range(400))))
    wait_until(lambda: machines[0].calls.stat().st_size > before, "the fsync begins")
    for number, reader in enumerate(readers):
        reader.send(encode("GET", f"quiet:{number}"))
    # A few keys may share their entry with a busy one.
    wait_until(lambda: len(select.select([it.socket for it in readers], [], [], 0)[0]) >= 15, "most reads are answered")
    for machine in machines:
        machine.disk.unlink()
    assert writer.read() == b"OK"


def test_a_flush_of_a_spread_database_keeps_its_group_commit_after_a_failover(world):
    master, entrance, _ = on_separate_disks(world, "shard", "--spread", 0)
    connection, keys = entrance.raw(SETTLE), 3000
    assert connection.command("MSET", *(f"key:{n // 2}" for n in range(2 * keys))) == b"OK"

    def flush():
        master.pause()
        connection.send(encode("FLUSHDB"))
        assert connection.read() == b"OK"

    assert fsyncs_of([entrance], flush)[0] < keys / 5
    assert connection.command("DBSIZE") == 0


def full_syncs(machines):
    return sum(machine.log().count("Full resync from master") for machine in machines)


def promotions(machines):
    return sum(machine.log().count("MASTER MODE enabled") for machine in machines)


@FULL
@pytest.mark.alone
@pytest.mark.parametrize("shape", ["three", "shard"])
@pytest.mark.parametrize("victims, control, changes", [
    ([0], "1000 3000 200", 1), ([1], "1000 3000 200", 0), ([0, 1, 2], "1000 10000 3000", 0),
], ids=["master", "replica", "all"])
def test_stalling_disks_cause_no_error_and_no_full_sync(world, shape, victims, control, changes):
    machines = on_separate_disks(world, shape)
    connections, before = [machine.raw(SETTLE) for machine in machines], (full_syncs(machines), promotions(machines))
    for at in victims:
        machines[at].disk.write_text(control)
    began, count = time.monotonic(), 0
    while time.monotonic() < began + 35:
        count += 1
        assert connections[count % 3].command("INCR", "count") == count
        time.sleep(0.005)
    assert (full_syncs(machines), promotions(machines)) == (before[0], before[1] + changes)
    blamed = [it for it in findings(machines[2].status()) if (it["code"], it["level"]) == ("slow-disk", "warning")]
    assert len(blamed) == len(victims) % 3


def test_the_status_notes_tmpfs_and_warns_of_a_shared_host(world):
    machines = plan(world, "--physical-host", "rack-1")
    machines[0].data = world.disk("tmpfs", 64).dir / "data"
    wait_whole([machine.start() for machine in machines])
    wanted = {("tmpfs", "note"), ("zone", "warning")}
    wait_until(lambda: wanted <= {(it["code"], it["level"]) for it in findings(machines[1].status())}, "both findings")


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=FULL)])
def test_empty_machines_wait_beside_their_archive(world, count):
    archive, login = world.dir / "archive", {"REDOUBT_PASSWORD": PASSWORD}
    machines = plan(world, "--backup-to", archive, *["--expect", 1] * (count == 1), count=count)
    wait_whole([machine.start() for machine in machines])
    wait_until(lambda: any(archive.glob("index/*")), "the archive has begun", SETTLE)
    assert "already has a group" in machines[0].group("start-empty", code=1)
    for machine in machines:
        machine.kill9()
        machine.wipe()
    for machine in machines:
        machine.start()
    remedy = "redoubt group start-empty"
    wait_until(lambda: remedy in machines[-1].group("status", code=1, **login), "the remedy", SETTLE, 0.2)
    machines[-1].group("start-empty", **login)
    master_of(machines)
