"""`redoubt backup restore`, `list` and `verify`: what they write, and what they refuse."""

import shutil
import subprocess
from pathlib import Path

import pytest

from backup_support import Archive, Follower, Load, address, contents, moment
from harness import PRODUCT, fill_with_everything, library, redoubt_binary, same_data, wait_until
from machine import tool
from test_cluster import build, members

pytestmark = pytest.mark.redoubt_only


def archived(world, *commands, **options):
    """A finished archive of a server that ran these commands."""
    source, archive = world.server(PRODUCT), Archive(world, **options)
    follower = archive.follow(source)
    connection = source.raw()
    for command in commands:
        connection.command(*(command.split() if isinstance(command, str) else command))
    archive.wait_current()
    assert follower.stop() == 0
    return source, archive


@pytest.mark.core
def test_a_flushall_is_undone_in_the_running_group(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, password="secret", down_after=10_000)
    master, archive = group.data[0], Archive(world)
    archive.environment["REDISCLI_AUTH"] = "secret"
    fill_with_everything(master.client(), size=50)
    archive.follow(group.sentinels[0])
    master.cmd("SET", "late", "in the log")
    before = contents([master], (0, 3))
    master.cmd("FLUSHALL")
    master.cmd("SET", "big", "newer")

    # Straight away: the restore waits for the follower's next commit.
    output = archive.restore(group.sentinels[0], "--before-flush", "--skipped", world.dir / "skipped")
    assert f"Add:     {len(before) - 1} keys" in output and 'db 0 "big"' in output
    assert (world.dir / "skipped").read_text() == '0 "big"\n'
    assert contents([master], (0, 3)) == before | {(0, b"big"): (b"newer", -1)}
    same_data(*group.data)
    assert "Restored 0 keys" in archive.restore(group.data[1], "--before-flush")
    assert "FLUSHALL; --before-flush=1" in archive.run("list")


def test_replace_makes_the_target_equal_and_leaves_its_users(world):
    source, archive = archived(
        world, "SET a 1", "RPUSH b x", "SELECT 2", "SET c 3 EX 9999", ("FUNCTION", "LOAD", library("kept", "f")),
        "ACL SETUSER old on", "CONFIG SET hz 33",
    )
    target = world.server("redis")
    for command in ("HSET a f v", "SET extra 1", "ACL SETUSER new on"):
        target.cmd(*command.split())
    target.cmd("FUNCTION", "LOAD", library("extra", "g"))
    assert "Restored 3 keys and deleted 1" in archive.restore(target, "--replace")
    assert contents([target], (0, 2)) == contents([source], (0, 2))
    assert [entry[1] for entry in target.cmd("FUNCTION", "LIST")] == ["kept"]
    assert target.cmd("ACL", "USERS") == ["default", "new"] and target.cmd("CONFIG", "GET", "hz")[1] == "10"


def test_a_filter_limits_writes_and_deletions(world):
    _, archive = archived(world, "SET user:1 a", "SET job:1 a", "SELECT 2", "SET user:2 a", "SET job:2 a")
    target = world.server(PRODUCT)
    target.cmd("MSET", "user:9", "x", "job:9", "x")
    archive.restore(target, "--replace", "--match", "user:*")
    assert set(contents([target], (0, 2))) == {(0, b"user:1"), (0, b"job:9"), (2, b"user:2")}
    archive.restore(target, "--replace", "--db", 2, "--into-db", 0)
    assert set(contents([target], (0, 2))) == {(0, b"user:2"), (0, b"job:2"), (2, b"user:2")}


def test_keys_that_have_expired_since_are_left_out(world):
    source, archive = world.server(PRODUCT), Archive(world)
    archive.follow(source)
    source.cmd("SET", "lasting", 1)
    when = source.client().pipeline().set("brief", 1, px=1000).pexpiretime("brief").execute()[1] - 1
    wait_until(lambda: not source.cmd("EXISTS", "brief"), "the key has expired")
    source.cmd("FLUSHALL")
    archive.wait_current()
    assert "Omit:    1 key that has expired" in archive.restore(source, until=when)
    assert source.cmd("KEYS", "*") == ["lasting"]


def test_an_earlier_flush_and_a_flush_in_a_transaction(world):
    source, archive = archived(world, "SET a 1", "FLUSHDB", "SET b 1", "MULTI", "SET c 1", "FLUSHALL", "EXEC")
    for option, keys in (("--before-flush", ["b"]), ("--before-flush=2", ["a"])):
        archive.restore(source, option, "--replace")
        assert source.cmd("KEYS", "*") == keys
    assert "has only 2" in archive.restore(source, "--before-flush=3", status=1)


def test_output_and_snapshots_are_ordinary_rdb_files(world):
    source, archive = world.server(PRODUCT), Archive(world)
    fill_with_everything(source.client(), size=50)
    first = contents([source], (0, 3))
    archive.follow(source)
    source.cmd("DEL", "huge")
    archive.wait_current()
    from_output, from_snapshot = (world.server("redis", start=False) for _ in range(2))
    archive.run("restore", "--output", from_output.dir / "dump.rdb")
    assert "exists" in archive.run("restore", "--output", from_output.dir / "dump.rdb", status=1)
    assert contents([from_output.start()], (0, 3)) == contents([source], (0, 3))
    subprocess.run([tool("lz4"), "-d", archive.files("snapshots")[0], from_snapshot.dir / "dump.rdb"], check=True)
    assert contents([from_snapshot.start()], (0, 3)) == first


def test_the_target_may_be_a_cluster(world):
    source, archive = archived(world, *(f"SET key{n} {n}" for n in range(50)), "SELECT 1", "SET other 1")
    nodes = members(world, *[PRODUCT] * 3)
    build(nodes, [])
    archive.restore(nodes[0], "--db", 0)
    assert contents(nodes) == contents([source])
    archive.restore(nodes[0])
    assert contents(nodes) == contents([source]) | {(0, b"{redoubt-db1}other"): (b"1", -1)}


def test_nothing_is_written_without_consent_or_room(world):
    _, archive = archived(world, *(("SET", f"key{n}", bytes([n]) * 1_500_000) for n in range(8)))
    target = world.server(PRODUCT)
    assert "--yes" in archive.run("restore", "--to", address(target), status=1)
    assert "Continue?" in archive.run("restore", "--to", address(target), answer="n\n", status=1)
    for policy in ("noeviction", "allkeys-lru"):
        limit = int(target.info("memory")["used_memory"]) + 5_000_000
        target.cmd("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)
        assert "has no room" in archive.restore(target, status=1)
    target.cmd("CONFIG", "SET", "maxmemory", 0, "proto-max-bulk-len", "1mb")
    assert "raise proto-max-bulk-len" in archive.restore(target, status=1)
    assert target.cmd("DBSIZE") == 0
    target.cmd("CONFIG", "SET", "proto-max-bulk-len", "9mb")
    archive.run("restore", "--to", address(target), answer="y\n")
    assert target.cmd("DBSIZE") == 8


def test_a_value_that_the_target_cannot_hold_is_found_first(world):
    _, archive = archived(world, "SET plain 1", "HSET h f v", "HEXPIRE h 9999 FIELDS 1 f")
    target = world.server("redis")
    assert 'cannot take the hash "h"' in archive.restore(target, status=1)
    assert target.cmd("DBSIZE") == 0


def test_times_outside_the_archive_and_ambiguous_ones_are_refused(world):
    source, archive = archived(world, "SET a 1")
    archive.environment["TZ"] = "CET-1CEST,M3.5.0,M10.5.0/3"
    assert "before the archive's oldest point" in archive.restore(source, "--until", "2h ago", status=1)
    assert "after the archive's newest point" in archive.restore(source, until=moment(), status=1)
    assert "ambiguous" in archive.restore(source, "--until", "2026-10-25 02:30", status=2)
    assert "no FLUSHALL" in archive.restore(source, "--before-flush", status=1)


@pytest.mark.parametrize("directory", ["snapshots", "log", "index"])
def test_damage_is_found_before_anything_is_written(world, directory):
    _, archive = archived(world, *(f"SET key{n} {n}" for n in range(20)))
    _, other = archived(world, "SET foreign 1", location=world.dir / "other")
    assert "intact" in archive.run("verify")
    target, file = world.server(PRODUCT), archive.files(directory)[-1]
    intact = file.read_bytes()
    damages = [intact[:-9], intact[:-10] + bytes([intact[-10] ^ 1]) + intact[-9:], b""]
    if directory != "index":
        damages += [other.files(directory)[0].read_bytes(), None]
    for damaged in damages:
        file.unlink() if damaged is None else file.write_bytes(damaged)
        assert file.name in archive.restore(target, status=1)
        assert file.name in archive.run("verify", status=1)
    assert target.cmd("DBSIZE") == 0


def test_foreign_locations_are_refused(world):
    _, archive = archived(world, "SET a 1")
    stranger, before = world.server(PRODUCT), archive.files("index")
    follower = Follower(archive, stranger)
    assert follower.wait_exit() == 1 and "archive of another group" in follower.log()
    assert archive.files("index") == before
    shutil.rmtree(archive.location / "index")
    follower = Follower(archive, stranger)
    assert follower.wait_exit() == 1 and "neither empty nor an archive" in follower.log()
    assert "holds no backup archive" in archive.restore(stranger, status=1)


@pytest.mark.parametrize("name", ["plain", "encrypted"])
def test_a_frozen_archive_of_format_1_is_restored(world, name):
    frozen = shutil.copytree(Path(__file__).parents[1] / "archives" / "format-1", world.dir / "frozen")
    archive = Archive(world, frozen / name, args=["--key-file", frozen / "key"] if name == "encrypted" else [])
    archive.run("verify")
    target = world.server(PRODUCT)
    archive.restore(target, "--before-flush")
    assert (target.cmd("GET", "in the snapshot"), target.cmd("LRANGE", "in the log", 0, -1)) == ("1", ["a", "b"])
    archive.restore(target, "--replace")
    assert target.cmd("KEYS", "*") == ["after the flush"]


def test_an_encrypted_archive_needs_its_key(world):
    for name in ("key", "wrong"):
        (world.dir / name).write_text(name * 20 + "\n")
    source, archive = archived(world, "SET confidential 1", args=["--key-file", world.dir / "key"])
    files = [file for name in ("index", "log", "snapshots") for file in archive.files(name)]
    assert not any(word in file.read_bytes() for file in files for word in (b"confidential", b"REDIS", b"chains"))
    target = world.server(PRODUCT)
    archive.restore(target)
    assert target.cmd("KEYS", "*") == ["confidential"]
    for encoding in ("utf-8-sig", "utf-16"):
        (world.dir / "key").write_bytes(("key" * 20 + "\r\n").encode(encoding))
        archive.run("verify")
    for archive.args, error in (([], "give --key-file"), (["--key-file", world.dir / "wrong"], "another key")):
        assert error in archive.run("list", status=1)
        follower = Follower(archive, source)
        assert follower.wait_exit() == 1 and error in follower.log()


def test_a_restore_outlasts_a_failover_of_its_target(world):
    source, archive = world.server(PRODUCT), Archive(world)
    Load(lambda: [source]).write(200)
    archive.follow(source).stop()
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=10_000)
    words = ["backup", "restore", archive.location, "--to", address(group.sentinels[0])]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([redoubt_binary(), *words], **pipes) as restore:
        assert any("not atomic" in line for line in restore.stdout)
        group.data[0].cmd("CLIENT", "PAUSE", 600_000, "WRITE")
        restore.stdin.write("y\n")
        restore.stdin.flush()
        group.data[0].wait_blocked()
        group.data[0].kill9()
        assert "Restored" in restore.stdout.read()
    assert restore.returncode == 0 and contents([group.data[1]]) == contents([source])
