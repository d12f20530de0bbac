"""In sync mode only an untouched file lets a restarted node take over alone."""

import subprocess

import pytest

from harness import encode, redoubt_binary, wait_until
from sync_support import PERSISTENCE, kill_all, sync_group, wait_fields, wait_healthy

pytestmark = pytest.mark.redoubt_only


def repair(part):
    data = part.read_bytes()
    part.write_bytes(data.replace(b"\r\nk10\r\n", b"\r\nX10\r\n"))
    subprocess.run([redoubt_binary(), "check-aof", "--fix", part], input=b"y\n", capture_output=True, check=True)


def cut_between_batches(part):
    data = part.read_bytes()
    part.write_bytes(data[:data.index(b"*3\r\n$3\r\nSET\r\n$3\r\nk19\r\n")])


def remove_checksums(part):
    part.write_bytes(subprocess.check_output([redoubt_binary(), "check-aof", "--plain", part]).replace(b"k10", b"X10"))


def append_a_command(part):
    part.write_bytes(part.read_bytes() + encode("DEL", "k10"))


def crashed_pair(world, *lines, last=None):
    group = sync_group(world, 2, *PERSISTENCE["always"], *lines)
    master = wait_healthy(group)
    for number in range(20):
        assert master.cmd("SET", f"k{number}", "v") == "OK"
    if last:
        last(master)
    kill_all(group.data)
    return group, master


@pytest.mark.parametrize("change", [
    repair,
    *(pytest.param(it, marks=pytest.mark.full) for it in (cut_between_batches, remove_checksums, append_a_command)),
])
def test_a_changed_aof_is_not_complete(world, change):
    group, master = crashed_pair(world)
    change(max(master.dir.glob("appendonlydir/*.incr.aof")))
    master.start()
    wait_fields(master, sync_reason="missing-member")
    for node in group.data:
        if not node.alive():
            node.start()
    successor = wait_healthy(group)
    wait_fields(successor, sync_possible_loss_epoch=0)
    assert [node.cmd("DBSIZE") for node in group.data] == [20, 20]
    assert successor.cmd("GET", "k10") == "v"


def test_a_repair_is_noticed_although_a_power_failure_left_an_old_end_mark(world):
    group = sync_group(world, 2, *PERSISTENCE["always"])
    master = wait_healthy(group)
    assert master.cmd("SET", "k9", "v") == "OK"
    [mark] = wait_until(lambda: list(master.dir.glob("redoubt-sync-end*")), "the mark exists")
    old = mark.read_bytes()
    assert master.cmd("SET", "k10", "v") == "OK"
    kill_all(group.data)
    mark.write_bytes(old)
    repair(max(master.dir.glob("appendonlydir/*.incr.aof")))
    master.start()
    wait_fields(master, sync_reason="missing-member")


@pytest.mark.full
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_rewritten_aof_is_complete(world, preamble):
    def rewrite(master):
        master.cmd("BGREWRITEAOF")
        wait_until(lambda: master.info("persistence")["aof_rewrites"] == "1"
                   and master.info("persistence")["aof_rewrite_in_progress"] == "0", "the rewrite has ended")

    _, master = crashed_pair(world, f"aof-use-rdb-preamble {preamble}", last=rewrite)
    master.start()
    wait_fields(master, sync_state="degraded", sync_possible_loss_epoch=0)
    assert master.cmd("DBSIZE") == 20
