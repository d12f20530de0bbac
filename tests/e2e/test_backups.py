"""Backups and restores with files and `redoubt cli`."""

import os
import re
import shutil
import subprocess
import time

import pytest

from files import check_aof, data_of, folder, parts, refused_start
from harness import PRODUCT, encode, program, redoubt_binary, same_data, wait_until
from test_cluster import build, members
from test_empty_master import wait_asked

pytestmark = pytest.mark.redoubt_only


def plain(part):
    return subprocess.run([redoubt_binary(), "check-aof", "--plain", part], capture_output=True, check=True).stdout


def test_a_copy_that_the_server_has_overtaken_is_mended(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "before", 1)
    part = parts(node, "incr")[-1]
    with open(part, "rb", buffering=0) as source:
        size, copied = os.fstat(source.fileno()).st_size, source.read(8192)
        for number in range(10):
            node.cmd("SET", f"meanwhile{number}", "x" * 3000)
        copied += source.read(size - len(copied))
    restored = world.server(PRODUCT, "appendonly yes", start=False)
    shutil.copytree(folder(node), folder(restored))
    (folder(restored) / part.name).write_bytes(copied)
    assert "a copy of a live AOF" in refused_start(restored)[-2]
    assert check_aof(folder(restored) / "appendonly.aof.manifest", "--fix", answer="y\n")[0] == 0
    restored.start()
    assert restored.cmd("KEYS", "*") == ["before"]


def without_its_lines(part):
    part.write_bytes(part.read_bytes().replace(encode("FLUSHALL"), b""))


def by_the_recipe(part):
    without_its_lines(part)
    part.write_bytes(plain(part))


def without_any_checksum(part):
    without_its_lines(part)
    part.write_bytes(re.sub(rb"#CRC:.*\n", b"", part.read_bytes()))


def without_its_batch(part):
    part.write_bytes(re.sub(re.escape(encode("FLUSHALL")) + rb"(#.*\n)*?#CRC:.*\n", b"", part.read_bytes()))


@pytest.mark.parametrize("edit", [by_the_recipe, without_any_checksum, without_its_batch])
def test_a_flushall_is_taken_back_at_the_replica_too(world, edit):
    master = world.server(PRODUCT, "appendonly yes", "repl-ping-replica-period 3600")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    for command in ("SET before 1", "FLUSHALL", "SET behind 1"):
        master.cmd(*command.split())
    same_data(master, replica)
    master.kill9()
    edit(parts(master, "incr")[-1])
    master.start()
    assert master.cmd("DBSIZE") == 2
    same_data(master, replica)


def test_an_edited_part_is_refused_with_the_way_out(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("FLUSHALL")
    node.stop()
    without_its_lines(parts(node, "incr")[-1])
    assert "check-aof --plain" in refused_start(node)[-2]


def test_a_plain_part_can_be_piped(world):
    node, target = world.server(PRODUCT, "appendonly yes", "appendfsync always"), world.server("redis")
    node.cmd("SET", "looks like a checksum", "\r\n#CRC:0:0000000000000000\r\n")
    node.client(db=3).rpush("list", 1, 2)
    part = parts(node, "incr")[-1]
    assert len(data_of(part)) < part.stat().st_size, "it has padding"
    subprocess.run([*program("redis", "cli"), "-p", str(target.port), "--pipe"], input=plain(part), check=True)
    same_data(node, target)


def go_back(master, replicas, backup):
    """The first three steps, and the master's start."""
    for node in (*replicas, master):
        node.stop()
        (node.dir / "dump.rdb").unlink(missing_ok=True)
    (master.dir / "dump.rdb").write_bytes(backup)
    master.start()


def backup_of(node):
    node.cmd("SET", "{k}old", 1)
    node.cmd("SAVE")
    return (node.dir / "dump.rdb").read_bytes()


@pytest.mark.parametrize("made_by", ["the master", "a stranger"])
@pytest.mark.parametrize("back", [1, 2], ids=["one replica is back", "both"])
@pytest.mark.full
def test_going_back_under_sentinels_that_remember_more(world, made_by, back):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=1000)
    master, *replicas = group.data
    backup = backup_of(master if made_by == "the master" else world.server("redis"))
    master.cmd("MSET", *range(200))
    same_data(*group.data)
    wait_asked(group)
    master.write_config(master.config_text().splitlines() + ["repl-diskless-sync-delay 3"])
    go_back(master, replicas, backup)
    wait_until(lambda: any("+came-back-empty" in sentinel.log() for sentinel in group.sentinels), "it is judged")
    # Now one that refuses writes is down for its answers to PING, too.
    time.sleep(1.5)
    up = [master] + [replica.start() for replica in replicas[:back]]
    wait_until(lambda: all(node.cmd("KEYS", "*") == ["{k}old"] for node in up), "all have the backup", 60)
    wait_until(lambda: group.redis_py().master_for(group.name).set("new", 1), "writes are taken", 60)


def test_going_back_in_a_cluster(world):
    master, replica = members(world, PRODUCT, PRODUCT)
    build([master], [replica])
    backup = backup_of(master)
    master.cmd("SET", "{k}new", 1)
    same_data(master, replica)
    go_back(master, [replica], backup)
    replica.start()
    wait_until(lambda: master.cmd("KEYS", "*") == replica.cmd("KEYS", "*") == ["{k}old"], "both have the backup")
