"""An AOF that is closed just after a disk error has everything."""

import pytest

from files import persistence
from harness import PRODUCT, wait_until

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


@pytest.mark.parametrize("switches_off", [False, True])
def test_writes_after_a_failed_batch_are_kept(world, switches_off):
    disk, master = world.disk("tmpfs", 8), world.server(PRODUCT, "repl-diskless-sync-delay 0")
    replica = world.server(PRODUCT, start=False)
    replica.write_config(['save ""', "appendonly yes", "replica-ignore-disk-write-errors yes", f"dir {disk.dir}"])
    replica.start()
    replica.cmd("REPLICAOF", master.ip, master.port)
    client = master.client()
    assert client.set("first", 1) and client.execute_command("WAITAOF", 0, 1, 0) == [0, 1]
    ballast = disk.dir / "ballast"
    ballast.write_bytes(bytes(7 << 20))
    assert client.set("failed", "x" * (2 << 20))
    wait_until(lambda: persistence(replica)["aof_last_write_status"] == "err", "the disk is full")
    assert client.set("later", "x" * (2 << 20)) and client.wait(1, 0) == 1
    master.kill9()
    ballast.unlink()
    if switches_off:
        replica.cmd("CONFIG", "SET", "appendonly", "no")
    replica.stop()
    replica.start()
    assert sorted(replica.client().keys()) == ["failed", "first", "later"]
