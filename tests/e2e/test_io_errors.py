"""One call on a file fails, once (libs/fail_once.c)."""

import contextlib
import subprocess
from pathlib import Path

import pytest

from harness import PRODUCT, same_data
from test_aof import check_aof
from test_meetings import crash, wait_persistence

pytestmark = pytest.mark.redoubt_only


@pytest.fixture
def failing(world, monkeypatch):
    """For the processes that are started within it."""
    library = world.dir / "fail_once.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).parent / "libs" / "fail_once.c"], check=True)

    @contextlib.contextmanager
    def within(call, path, skip=0, after=None):
        with monkeypatch.context() as patch:
            for name, value in dict(LD_PRELOAD=library, FAIL_CALL=call, FAIL_PATH=path, FAIL_SKIP=skip, FAIL_AFTER=after).items():
                if value is not None:
                    patch.setenv(name, str(value))
            yield

    return within


def rewrite(node, status):
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrite_in_progress=0, aof_last_bgrewrite_status=status)


def test_a_base_that_is_in_force_is_not_overwritten(world, failing):
    """The folder can't be synced behind the new manifest. A second base of the same name would not fit the parts behind it."""
    with failing("open", "*appendonlydir", after="*.2.base.rdb"):
        node = world.server(PRODUCT, "appendonly yes")
    manifest = node.dir / "appendonlydir" / "appendonly.aof.manifest"
    for status, base in (("err", 2), ("ok", 3)):
        node.cmd("INCR", "n")
        rewrite(node, status)
        assert f"file appendonly.aof.{base}.base.rdb seq {base} type b" in manifest.read_text()
    crash(node)
    assert node.cmd("GET", "n") == "2"


def test_history_that_stays_fails_no_rewrite(world, failing):
    with failing("open", "*temp-*.manifest", skip=1, after="*.2.base.rdb"):
        node = world.server(PRODUCT, "appendonly yes")
    rewrite(node, "ok")
    assert "Removing old append-only files: " in node.log()


def test_a_file_that_cannot_be_read_is_not_cut(world, failing):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "k", 1)
    node.stop()
    part, = node.dir.glob("appendonlydir/*.incr.aof")
    whole, outcomes = part.read_bytes(), []
    for skip in range(8):
        with failing("read", "*.incr.aof", skip):
            outcomes.append(check_aof(part.with_name("appendonly.aof.manifest"), "--fix", answer="y\n")[0])
        assert part.read_bytes() == whole
    assert outcomes[0] == 1 and outcomes[-1] == 0


def test_a_replica_asks_again_if_its_file_cannot_be_read(world, failing):
    with failing("read", "*temp-repl-*"):
        master = world.server(PRODUCT, "repl-diskless-sync no", "repl-timeout 600")
    master.cmd("SET", "k", 1)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", "repl-timeout 600")
    same_data(master, replica)
    assert "Input/output error" in master.log()
