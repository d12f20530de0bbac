"""Data that an accepted loss overwrites is set aside, and can be restored."""

import os
import pty
import shutil
import subprocess

import pytest

from copies_support import assert_equal, fill, own
from harness import redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE, found, master_of, wait_whole
from sync_support import kill_all, sync_group, wait_fields, wait_healthy

pytestmark = pytest.mark.redoubt_only


def decline_at_a_terminal(machine):
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, b"no\n")
        words = [redoubt_binary(), "group", "accept-loss", "--dir", machine.data]
        return subprocess.run(words, stdin=terminal, capture_output=True, text=True, timeout=SETTLE).stderr
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_a_loss_that_was_accepted_on_empty_machines_is_undone(world):
    machines = found(world, "--repl-diskless-load", "swapdb")
    first = master_of(machines)
    second, survivor = [machine for machine in machines if machine is not first]
    fill(first, "precious")
    kill_all([first, second])
    for machine in (first, second):
        machine.wipe()
        machine.start()
    wait_until(
        lambda: decline_at_a_terminal(first).count("answers, and has NO KEYS") == 2, "both have joined", SETTLE, 0.2
    )
    survivor.stop()
    asked = decline_at_a_terminal(first)
    assert "does not answer, and had 200 keys" in asked and "Type yes" in asked and "Nothing was changed" in asked
    first.group("accept-loss", "--yes")
    fill(first, "since", 5)
    survivor.start()
    wait_whole(machines)
    [kept] = survivor.data.glob("set-aside/*")
    assert own(survivor, "DBSIZE") == 5 and str(kept) in first.group("status")

    subprocess.run(
        [redoubt_binary(), "backup", "restore", kept, "--to", first.address, "--yes"],
        env={**ENVIRONMENT, "REDISCLI_AUTH": PASSWORD},
        check=True,
        timeout=SETTLE,
    )
    assert own(survivor, "DBSIZE") == 205
    assert_equal(first)
    kept.unlink()
    wait_until(lambda: "set aside" not in first.group("status", code=None), "the note is gone", every=0.2)


@pytest.mark.full
def test_a_separate_server_sets_its_data_aside_once(world):
    group = sync_group(world, 2, "appendonly yes", "appendfsync always")
    old = wait_healthy(group)
    [stale] = [node for node in group.data if node is not old]
    stale.stop()
    assert old.cmd("SET", "only-here", 1) == "OK"
    old.kill9()
    wait_fields(stale.start(), sync_reason="missing-member")
    wait_until(
        lambda: group.sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster", "ACCEPT-LOSS") == "OK", "it is accepted"
    )
    wait_fields(stale, sync_state="degraded")
    assert stale.cmd("SET", "since", 1) == "OK"
    old.start()
    wait_healthy(group)
    [kept] = old.dir.glob("set-aside-*/loss-*.rdb")
    assert b"only-here" in kept.read_bytes()

    shutil.rmtree(kept.parent)
    old.stop()
    assert stale.cmd("DEBUG", "CHANGE-REPL-ID") == "OK"
    old.start()
    wait_healthy(group)
    assert stale.info("stats")["sync_full"] == "2" and not kept.parent.exists()
