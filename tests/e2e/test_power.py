"""The power fails, on a real file system: unlike a kill, that takes what was written and not synced.

redis/redis#5177: a server that does not start after it.
"""

import os
import random
import re
import threading
import time

import pytest
import redis

from files import data_of, parts, refused_start, start_writers, wait_persistence
from harness import PRODUCT, encode, same_data

pytestmark = pytest.mark.redoubt_only

# A short loop for CI. `E2E_POWER_CUTS=100` is a long one, which also holds `everysec` to its two seconds.
CUTS = int(os.environ.get("E2E_POWER_CUTS", "4"))
IS_LONG = "E2E_POWER_CUTS" in os.environ
SEED = int(os.environ.get("E2E_POWER_SEED", "7"))
OFTEN_REWRITTEN = ["appendonly yes", "auto-aof-rewrite-min-size 200kb", "auto-aof-rewrite-percentage 50"]


def on_own_disk(world, *lines):
    """`E2E_POWER_FS` may name xfs or btrfs."""
    disk = world.disk(os.environ.get("E2E_POWER_FS", "ext4"), 1024)
    return world.server(PRODUCT, f"dir {disk.dir}", *lines), disk


def fail_and_boot(node, disk):
    """Returns when the power failed. The process outlives its disk by a moment, in which nothing can become durable."""
    disk.cut_power()
    moment = time.monotonic()
    node.end()
    disk.boot()
    node.start()
    return moment


def lost_under_load(node, disk, meanwhile):
    """How many seconds before the failure the oldest write was acknowledged that is gone; None if none is."""
    writers = start_writers(node)
    meanwhile()
    moment = fail_and_boot(node, disk)
    for writer in writers:
        writer.join()
    return max((moment - at for writer in writers for at in writer.times[writer.kept():][:1]), default=None)


def wait_and_perhaps_rewrite(node, rng, seconds):
    time.sleep(rng.uniform(0, seconds))
    if rng.random() < 0.5:
        node.raw().command("BGREWRITEAOF")
        time.sleep(rng.uniform(0, 0.05))


@pytest.mark.full
def test_without_syncs_writes_are_lost(world):
    """So the other tests can fail."""
    node, disk = on_own_disk(world, "appendonly yes", "appendfsync no")
    assert lost_under_load(node, disk, lambda: time.sleep(0.2)) is not None


def test_always_loses_nothing(world):
    node, disk = on_own_disk(world, *OFTEN_REWRITTEN, "appendfsync always")
    rng = random.Random(SEED)
    for _ in range(CUTS):
        node.cmd("FLUSHALL")
        assert lost_under_load(node, disk, lambda: wait_and_perhaps_rewrite(node, rng, 0.5)) is None


@pytest.mark.full
def test_everysec_loses_its_last_seconds_at_most(world):
    """A rewrite syncs, too: there is none but that at the end of some rounds."""
    node, disk = on_own_disk(world, "appendonly yes", "auto-aof-rewrite-percentage 0")
    rng, lost = random.Random(SEED), []
    for cut in range(CUTS):
        pipeline = node.client().pipeline(transaction=False).flushall().set("synced", cut).waitaof(1, 0, 0)
        assert pipeline.execute() == [True, True, [1, 0]]
        lost.append(lost_under_load(node, disk, lambda: wait_and_perhaps_rewrite(node, rng, 3.5)) or 0)
        assert node.cmd("GET", "synced") == str(cut)
    print(f"{CUTS} failures under everysec: at most {max(lost):.3f} s are lost")
    # The seconds depend on the disk, so only a measuring run bounds them. The next test bounds the writes.
    if IS_LONG:
        assert max(lost) <= 2


@pytest.mark.full
def test_everysec_syncs_without_being_asked(world):
    """On any disk: what is lost came during two syncs at most, and beside each writers go on for two seconds.

    Writes are counted and not seconds, so a slow machine loses fewer.
    """
    node, disk = on_own_disk(world, "appendonly yes", "appendfsync everysec")
    connection = node.raw()
    for n in range(1, 61):
        time.sleep(0.1)
        assert connection.command("INCR", "n") == n
    fail_and_boot(node, disk)
    lost = 60 - int(node.cmd("GET", "n") or 0)
    assert lost <= 50


def saved(node):
    node.cmd("SAVE")


def saved_in_the_background(node):
    node.cmd("BGSAVE")
    wait_persistence(node, rdb_bgsave_in_progress=0, rdb_changes_since_last_save=0)


def rewritten(node):
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrite_in_progress=0)


def waited_for(node):
    assert node.client().pipeline(transaction=False).incr("n").waitaof(1, 0, 0).execute()[1] == [1, 0]


def ended(node):
    assert node.stop() == 0


@pytest.mark.parametrize("line, promise", [
    ("save 3600 1", saved), ("save 3600 1", saved_in_the_background), ("save 3600 1", ended),
    ("appendonly yes", rewritten), ("appendonly yes", waited_for), ("appendonly yes", ended),
])
def test_what_is_said_to_be_on_disk_is(world, line, promise):
    node, disk = on_own_disk(world, line)
    for value in "first", "second":
        node.cmd("SET", "k", value)
        promise(node)
        fail_and_boot(node, disk)
        assert node.cmd("GET", "k") == value


@pytest.mark.parametrize("lines", [OFTEN_REWRITTEN, [*OFTEN_REWRITTEN, "appendfsync always"], ["save 1 1"]], ids=["everysec", "always", "rdb"])
@pytest.mark.full
def test_who_comes_back_claims_no_history_that_it_lacks(world, lines):
    """Of a master and its replica, often in a full sync. A list that is appended to shows each write that is missing or twice there."""
    master, master_disk = on_own_disk(world, *lines)
    replica, replica_disk = on_own_disk(world, *lines, f"replicaof 127.0.0.1 {master.port}")
    rng = random.Random(SEED)

    def write(until):
        client = master.client()
        while not until.is_set():
            try:
                client.eval("for i = 1, 20 do redis.call('rpush', 'log', redis.call('incr', 'n')) end", 0)
            except redis.RedisError:
                time.sleep(0.01)

    for _ in range(CUTS):
        over = threading.Event()
        writer = threading.Thread(target=write, args=[over], daemon=True)
        writer.start()
        time.sleep(rng.uniform(0, 1.2))
        if rng.random() < 0.5:
            master.cmd("DEBUG", "CHANGE-REPL-ID")
            master.cmd("CLIENT", "KILL", "TYPE", "replica")
            time.sleep(rng.uniform(0, 0.2))
        fail_and_boot(*rng.choice([(master, master_disk), (replica, replica_disk), (replica, replica_disk)]))
        time.sleep(0.1)
        over.set()
        writer.join()
        same_data(master, replica)
        assert master.cmd("LLEN", "log") == int(master.cmd("GET", "n") or 0)
        master.cmd("DEL", "log", "n")


def written_in_two_seconds(world):
    """A node that was killed, its part, and where the writes begin in it that were not synced when its last one came."""
    node = world.server(PRODUCT, "appendonly yes")
    client = node.client()
    while True:
        client.pipeline(transaction=False).delete("log").rpush("log", *range(2000)).waitaof(1, 0, 0).execute()
        part = parts(node, "incr")[-1]
        synced = part.stat().st_size
        for n in range(2000, 2020):
            client.rpush("log", f"{n:01000}")
        # Unless the next sync has come meanwhile.
        if int(re.findall(rb"#SYNCED:(\d+)", part.read_bytes())[-1]) == synced:
            node.kill9()
            return node, part, synced


def blank(part, begin, end):
    whole = part.read_bytes()
    part.write_bytes(whole[:begin] + bytes(end - begin) + whole[end:])


@pytest.mark.parametrize("length", [512, 100_000], ids=["hole", "end"])
@pytest.mark.full
def test_zeros_in_what_was_not_synced_are_cut_off(world, length):
    node, part, synced = written_in_two_seconds(world)
    begin = (synced + 5000) // 512 * 512
    blank(part, begin, begin + length)
    node.args = ["--aof-load-truncated", "no"]
    assert "Bad file format" in refused_start(node)[-1]
    node.args = []
    node.start()
    kept = [int(n) for n in node.cmd("LRANGE", "log", 0, -1)]
    assert kept == list(range(len(kept))) and 2003 <= len(kept) <= 2005
    assert re.search(r"the last \d+ of its \d+ bytes (were not synced|never reached the disk)", node.log())
    node.cmd("RPUSH", "log", len(kept))
    node.restart()
    assert node.cmd("LLEN", "log") == len(kept) + 1


@pytest.mark.full
def test_zeros_in_what_was_synced_are_damage(world):
    node, part, synced = written_in_two_seconds(world)
    begin = (synced - 5000) // 512 * 512
    blank(part, begin, begin + 512)
    size = part.stat().st_size
    assert "Bad file format" in refused_start(node)[-1]
    assert part.stat().st_size == size


@pytest.mark.parametrize("then", ["ends", "always"])
def test_zeros_are_damage_once_all_was_synced(world, then):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "k", "v" * 5000)
    if then == "ends":
        node.stop()
    else:
        node.cmd("CONFIG", "SET", "appendfsync", "always")
        node.cmd("SET", "safe", 1)
        node.kill9()
    blank(parts(node, "incr")[-1], 1024, 1536)
    assert "Bad file format" in refused_start(node)[-1]


def test_a_value_with_a_hole_and_without_its_checksum_is_not_loaded(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "before", 1)
    node.kill9()
    part = parts(node, "incr")[-1]
    part.write_bytes(part.read_bytes() + encode("SET", "v", "v" * 12_000) + encode("SET", "next", "n" * 1000))
    blank(part, 4096, 8192)
    blank(part, 12_800, 16_384)
    node.start()
    assert node.cmd("KEYS", "*") == ["before"]


def test_what_redis_wrote_behind_padding_stays_before_zeros(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "ours", 1)
    node.kill9()
    with parts(node, "incr")[-1].open("ab") as part:
        part.write(encode("SET", "theirs", 1) + bytes(2000))
    node.start()
    assert node.cmd("MGET", "ours", "theirs") == ["1", "1"]


def test_a_part_whose_padding_is_half_taken_off_loads(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "k", 1)
    node.kill9()
    part = parts(node, "incr")[-1]
    blank(part, len(data_of(part)), 4096)
    part.with_name("appendonly.aof.2.incr.aof").write_bytes(encode("INCR", "k"))
    with part.with_name("appendonly.aof.manifest").open("a") as manifest:
        manifest.write("file appendonly.aof.2.incr.aof seq 2 type i\n")
    node.start()
    assert node.cmd("GET", "k") == "2"


def test_a_value_of_zeros_before_a_torn_tail_is_no_hole(world):
    """As a redis-server may have left it, which went on with the file."""
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "ours", 1)
    node.kill9()
    with parts(node, "incr")[-1].open("ab") as part:
        part.write(encode("SET", "bits", bytes(2000)) + encode("SET", "torn", 1)[:-3])
    node.start()
    assert node.cmd("STRLEN", "bits") == 2000


def test_a_first_batch_with_a_hole_and_no_end_is_cut_off(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.client().pipeline().mset({n: n for n in range(2000)}).execute()
    node.kill9()
    part = parts(node, "incr")[-1]
    part.write_bytes(part.read_bytes()[:16384])
    blank(part, 4096, 8192)
    node.start()
    assert node.cmd("DBSIZE") == 0


def test_a_torn_batch_may_end_in_zeros_of_its_own(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "before", 1)
    node.cmd("MSET", *range(2000), "bits", bytes(20_000))
    node.kill9()
    part = parts(node, "incr")[-1]
    whole = part.read_bytes()
    part.write_bytes(whole[:4096] + whole[-4096:] + whole[8192:28672] + whole[-8192:])
    node.start()
    assert node.cmd("KEYS", "*") == ["before"]
