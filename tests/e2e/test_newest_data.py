"""Which of its files a separate server starts from, and the AOF that it keeps without being told."""

import os
import shutil
import time

import pytest

from files import folder, parts, refused_start, wait_aof_complete
from harness import PRODUCT, encode, wait_until

pytestmark = pytest.mark.redoubt_only


def plain(world, *lines):
    """With none of the harness's lines about persistence."""
    node = world.server(PRODUCT, start=False)
    return run(node, *lines)


def run(node, *lines, kind=PRODUCT):
    node.kind = kind
    node.write_config(lines)
    return node.start()


def keeps_aof(node):
    return node.info("persistence")["aof_enabled"] == "1"


def later():
    """File times have a resolution of some milliseconds."""
    time.sleep(0.15)


@pytest.mark.parametrize("lines, is_kept", [
    ([], True), (["maxmemory 1gb", "maxmemory-policy volatile-lru"], True), (["appendonly no"], False),
    (['save ""'], False), (["save 60 1"], False), (["dbfilename own.rdb"], False),
    (["maxmemory 1gb", "maxmemory-policy allkeys-lru"], False),
])
def test_a_server_keeps_an_aof_unless_it_was_told_otherwise(world, lines, is_kept):
    node = plain(world, *lines)
    node.cmd("SET", "key", 1)
    assert keeps_aof(node) == is_kept
    assert node.restart().cmd("EXISTS", "key") == is_kept


@pytest.mark.parametrize("lines", [[], ["appendonly yes"]])
def test_the_newest_data_survives_a_time_with_redis(world, lines):
    node = plain(world, *lines)
    for turn in range(1, 6, 2):
        assert node.cmd("INCR", "turns") == turn
        node.stop()
        later()
        assert run(node, kind="redis").cmd("INCR", "turns") == turn + 1
        node.stop()
        run(node, *lines)
    assert node.restart().cmd("GET", "turns") == "6"
    assert sorted(it.name for it in node.dir.glob("set-aside*/*")) == ["saved-2", "saved-3"]


@pytest.mark.parametrize("has_stopped_before", [False, True])
def test_an_aof_with_unsaved_writes_is_never_deleted(world, has_stopped_before):
    node = plain(world)
    if has_stopped_before:
        node.stop()
        node.start()
    for turn in range(4):
        wait_aof_complete(node)
        node.cmd("SET", "unsaved", f"turn-{turn}")
        node.kill9()
        later()
        run(node, kind="redis").cmd("SET", "other", turn)
        node.stop()
        run(node)
    for turn in range(4):
        kept = node.dir.glob(f"set-aside*/unloaded-{turn + 1}/*.incr.aof")
        assert any(f"turn-{turn}".encode() in part.read_bytes() for part in kept)


def test_a_crash_after_a_save_loses_no_later_write(world):
    node = plain(world)
    for count, lines in enumerate([[], ["appendonly yes"], [], ["save 60 1"]]):
        node.cmd("SAVE")
        node.cmd("INCR", "count")
        node.kill9()
        assert run(node, *lines).cmd("GET", "count") == str(count + 1)
    assert not list(node.dir.glob("set-aside*"))


@pytest.mark.parametrize("copy", [shutil.copy, shutil.copy2])
def test_a_restored_rdb_is_loaded_or_refused(world, copy):
    node = plain(world)
    node.cmd("SET", "key", "backup")
    node.cmd("SAVE")
    shutil.copy2(node.dir / "dump.rdb", world.dir / "backup.rdb")
    later()
    node.cmd("FLUSHDB")
    node.stop()
    copy(world.dir / "backup.rdb", node.dir / "dump.rdb")
    if copy is shutil.copy2:
        assert "To load the RDB, move the AOF away" in refused_start(node)[-1]
        shutil.rmtree(folder(node))
    assert node.start().cmd("GET", "key") == "backup"
    assert node.restart().cmd("GET", "key") == "backup"


def test_a_restored_aof_is_loaded_and_the_later_rdb_is_kept(world):
    node = plain(world, "appendonly yes")
    node.cmd("SET", "key", "backup")
    shutil.copytree(folder(node), world.dir / "backup")
    later()
    node.cmd("SET", "key", "mistake")
    node.stop()
    later()
    shutil.rmtree(folder(node))
    shutil.copytree(world.dir / "backup", folder(node))
    assert node.start().cmd("GET", "key") == "backup"
    assert len(list(node.dir.glob("set-aside*/unloaded-1/dump.rdb"))) == 1


def test_no_server_starts_empty_beside_the_other_kind_of_file(world):
    node = plain(world, "appendonly no")
    node.cmd("SET", "key", 1)
    node.stop()
    assert run(node, "appendonly yes", 'save ""').cmd("INCR", "key") == 2
    node.stop()
    os.remove(node.dir / "dump.rdb")
    node.write_config(['save ""'])
    assert "set to store nothing" in refused_start(node)[-1]
    assert run(node, "appendonly no", 'save ""').cmd("DBSIZE") == 0
    node.stop()
    assert run(node, "appendonly no").cmd("INCR", "key") == 3
    node.stop()
    assert node.start().cmd("GET", "key") == "3"


def test_an_aof_without_its_manifest_is_loaded_or_refused(world):
    node = plain(world, "appendonly yes", 'save ""')
    node.cmd("SET", "key", 1)
    node.stop()
    os.remove(folder(node) / "appendonly.aof.manifest")
    assert node.start().cmd("INCR", "key") == 2
    node.stop()
    os.remove(folder(node) / "appendonly.aof.manifest")
    shutil.copy(parts(node, "incr")[0], folder(node) / "appendonly.aof.2.incr.aof")
    assert "Restore the manifest" in refused_start(node)[-1]


def test_servers_that_share_a_directory_never_share_an_aof(world):
    first = plain(world)
    shared = f"dir {first.dir}"
    second, named = plain(world, shared), plain(world, shared, "dbfilename named.rdb")
    assert [keeps_aof(it) for it in (first, second, named)] == [True, False, False]
    assert "Give each server its own `dir`" in second.log() and "`appendonly` is off" not in second.log()
    told = world.server(PRODUCT, shared, "appendonly yes", start=False)
    assert "Another running server writes the AOF" in refused_start(told)[-1]
    second.cmd("SAVE")
    later()
    first.cmd("SET", "key", "first")
    named.cmd("SET", "key", "named")
    named.stop()
    first.kill9()
    assert [it.start().cmd("GET", "key") for it in (named, first)] == ["named", "first"]


def test_a_directory_that_cannot_be_written_is_served_as_by_redis(world):
    disk = world.disk("tmpfs", 1)
    disk.make_read_only()
    node = plain(world, f"dir {disk.dir}")
    assert node.cmd("SET", "key", 1) == "OK" and not keeps_aof(node)
    assert "keeps no AOF" in node.log()


def test_a_disk_without_room_for_the_first_base_stops_no_start(world):
    disk = world.disk("tmpfs", 3)
    node = plain(world, f"dir {disk.dir}", "appendonly no")
    node.cmd("SET", "large", os.urandom(2_000_000))
    node.stop()
    assert run(node, f"dir {disk.dir}").cmd("STRLEN", "large") == 2_000_000
    node.cmd("DEL", "large")
    wait_until(
        lambda: node.raw().command("BGREWRITEAOF") and node.info("persistence")["aof_pending_rewrite"] == "0", "an AOF"
    )
    assert node.restart().cmd("DBSIZE") == 0


def test_config_rewrite_leaves_the_file_fit_for_redis(world):
    node = plain(world)
    node.cmd("CONFIG", "REWRITE")
    assert "appendonly" not in node.config_text()
    node.cmd("CONFIG", "SET", "appendonly", "no")
    node.cmd("CONFIG", "REWRITE")
    assert not keeps_aof(node.restart())


def test_a_replica_that_dies_before_its_first_base_starts_from_its_masters_data(world):
    master, replica = world.server(PRODUCT), plain(world)
    replica.cmd("SET", "own", 1)
    master.cmd("DEBUG", "POPULATE", 100)
    replica.cmd("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    replica.cmd("REPLICAOF", master.ip, master.port)
    replica.wait_link_up()
    assert replica.info("persistence")["aof_pending_rewrite"] == "1"
    master.kill9()
    assert replica.restart().cmd("DBSIZE") == 100


def test_always_acknowledges_nothing_before_the_first_base(world):
    node = world.server(PRODUCT, "appendfsync always", "rdb-key-save-delay 2000")
    node.cmd("DEBUG", "POPULATE", 500)
    connection = node.raw()
    connection.send(encode("CONFIG", "SET", "appendonly", "yes") + encode("SET", "key", 1))
    assert [connection.read(), connection.read()] == [b"OK", b"OK"]
    node.kill9()
    assert run(node, "appendonly yes").cmd("GET", "key") == "1"
    wait_aof_complete(node)


def test_a_crash_after_flushall_in_a_rewrite_brings_no_key_back(world):
    node = plain(world, "appendonly no", "enable-debug-command yes")
    node.cmd("DEBUG", "POPULATE", 500)
    node.cmd("SAVE")
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    node.cmd("FLUSHALL")
    assert node.restart().cmd("DBSIZE") == 0


@pytest.mark.parametrize("is_lasting", [False, True])
def test_a_save_under_another_name_hides_no_write(world, is_lasting):
    node = plain(world, "enable-protected-configs yes")
    for command in "SAVE", "INCR count", "CONFIG SET dbfilename other.rdb", "SAVE", "INCR count":
        node.cmd(*command.split())
    node.cmd(*("CONFIG REWRITE" if is_lasting else "CONFIG SET dbfilename dump.rdb").split())
    assert node.restart().cmd("GET", "count") == "2"
    assert not list(node.dir.glob("set-aside*"))


def test_a_start_says_that_it_skips_an_rdb_that_was_put_back(world):
    node = plain(world)
    node.cmd("SET", "key", 1)
    node.cmd("SAVE")
    backup = (node.dir / "dump.rdb").read_bytes()
    node.cmd("DEL", "key")
    node.kill9()
    later()
    (node.dir / "dump.rdb").write_bytes(backup)
    assert node.start().cmd("DBSIZE") == 0 and "To restore the RDB" in node.log()


def test_a_copy_of_a_redis_directory_without_its_times_loads_no_stale_rdb(world):
    node = run(world.server(PRODUCT, start=False), "appendonly yes", kind="redis")
    node.cmd("SAVE")
    time.sleep(1)
    node.cmd("SET", "key", 1)
    node.kill9()
    later()
    (node.dir / "dump.rdb").touch()
    node.kind = PRODUCT
    node.write_config([])
    assert "set `appendonly yes`" in refused_start(node)[-1]
    assert run(node, "appendonly yes").cmd("GET", "key") == "1"
