"""One archive through the loss of its writer or of a whole group, and beside a second group."""

import os
import shlex
import signal
import subprocess

import pytest

from backup_support import RECOVERY, Archive, Follower, address
from harness import PRODUCT, redoubt_binary, wait_until
from manual import blocks
from node_support import PASSWORD, found, plan, wait_whole
from sync_support import redoubt
from test_backup_follow import is_whole
from test_router_databases import one_shard

pytestmark = pytest.mark.redoubt_only


def test_a_new_source_gets_the_archive_only_by_command_and_keeps_the_old_series(world):
    old, new, archive, target = one_shard(world), one_shard(world), Archive(world), world.server(PRODUCT)
    old.cmd("SET", "old", 1)
    first = archive.follow(old)
    assert "still backs itself up" in archive.hand_over(new, status=1)
    assert "already belongs" in archive.hand_over(old)
    first.stop()
    before = archive.files("index")
    second = Follower(archive, new, "--keep", "1s")
    assert second.wait_exit() == 1 and "redoubt backup hand-over" in second.log()
    assert "nothing was written" in archive.run("hand-over", "--to", address(new), status=1)
    assert archive.files("index") == before
    last, (kept,) = archive.list()["newest"], archive.files("snapshots")
    assert "as series 2" in archive.hand_over(new)
    assert Follower(archive, old).wait_exit() == 1
    second = archive.follow(new, "--keep", "1s")
    own = archive.location / archive.list()["snapshots"][0]["name"]
    wait_until(lambda: not own.exists(), "retention has run", RECOVERY)

    assert "--series N" in archive.restore(target, status=1)
    assert "Restored 1 key." in archive.restore(target, until=last)
    assert "Skipped 1 key that" in archive.restore(target, "--series", 1)
    assert "present one" in archive.run("delete", "--series", 2, "--yes", status=1)
    archive.run("delete", "--series", 1, "--yes")
    archive.wait_current()
    assert not kept.exists() and [series["number"] for series in archive.list()["series"]] == [2]
    assert second.log().count("Writing the archive") == 1 and "intact" in archive.run("verify")


@pytest.mark.full
def test_the_recipe_for_a_total_loss(world):
    archive = Archive(world)
    archive.location.mkdir(mode=0o755)
    machines = found(world, "--backup-to", archive.location, "--backup-keep", "5s", "--backup-interval", "1s")
    first = machines[0]
    first.cmd("CONFIG", "SET", "timeout", 777)
    first.cmd("ACL", "SETUSER", "shop", "on", ">its-secret", "~jobs", "+@list", "(~other +get)")
    first.cmd("RPUSH", "jobs", *range(100))
    archive.wait_current()
    users, snapshots = first.cmd("ACL", "LIST"), archive.list()["snapshots"]
    wait_until(lambda: archive.list()["snapshots"][0] not in snapshots, "only later snapshots are left", RECOVERY, 0.5)
    for machine in machines:
        machine.kill9()
    assert not any((archive.location / name).stat().st_mode & 0o077 for name in ("snapshots", "log"))
    for machine in machines:
        machine.wipe()
        machine.start()
    first.wait_log("start-empty", timeout=RECOVERY)
    first.group("start-empty", REDOUBT_PASSWORD=PASSWORD)
    wait_whole(machines)

    names = {
        "s3://backups/orders": str(archive.location), "10.0.0.1:26379": first.address, "=secret": f"={PASSWORD}",
        "redoubt backup": f"{shlex.quote(str(redoubt_binary()))} backup",
    }
    for block in blocks("docs/guide/backups.md", "Recover from a total loss", **names):
        subprocess.run(["sh", "-ec", block.body], input=b"y\n", env=archive.environment, check=True, timeout=RECOVERY)
        if "hand-over" in block.body:
            archive.wait_current()
    assert machines[1].at(machines[1].port, "LLEN", "jobs", login=["shop", "its-secret"]) == 100
    assert first.cmd("ACL", "LIST") == users and first.at(first.port, "CONFIG", "GET", "timeout")[1] == "777"
    assert "Wrote 1 key to" in archive.run("restore", "--output", world.dir / "new.rdb")


@pytest.mark.full
def test_a_second_group_with_the_same_options_leaves_the_archive_to_its_owner(world):
    archive = Archive(world)
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    options = "--backup-to", archive.location, "--backup-interval", "1s", "--expect", 1
    [owner] = found(world, *options, count=1)
    owner.cmd("SET", "production", 1)
    archive.wait_current()
    owner.stop()
    before = archive.files("index")
    [second] = plan(world, *options, count=1)
    second.start().wait_log("start-empty", timeout=RECOVERY)
    assert "redoubt backup hand-over" in second.group("start-empty", REDOUBT_PASSWORD=PASSWORD)
    second.wait_log("is the archive of another group", timeout=RECOVERY)
    wait_until(lambda: "backup" in [it["code"] for it in second.status()["findings"]], "a warning", RECOVERY, 0.5)
    assert archive.files("index") == before

    owner.start()
    archive.wait_current()
    assert "another group" not in owner.log() and is_whole(archive) and archive.list()["number"] == 1
    owner.stop()
    archive.hand_over(second)
    archive.wait_current()
    owner.start().wait_log("is the archive of another group", timeout=RECOVERY)
    second.stop()
    assert "as series 1" in archive.hand_over(owner)
    archive.wait_current()
    assert "Wrote 1 key to" in archive.run("restore", "--series", 1, "--output", world.dir / "own.rdb")


def test_users_are_the_newest_unless_old_ones_are_asked_for(world):
    source, target = (world.server(PRODUCT, "group-settings yes") for _ in range(2))
    archive = Archive(world)
    archive.follow(source)
    for command in ("ACL SETUSER early on", "FLUSHALL", "ACL SETUSER late on"):
        source.cmd(*command.split())
    archive.wait_current()
    for options, users in (
        ([], ["default"]), (["--with-settings"], ["default", "early", "late"]),
        (["--with-settings", "--before-flush", "--replace"], ["default", "early", "late"]),
        (["--with-settings", "--with-old-users", "--before-flush", "--replace"], ["default", "early"]),
    ):
        archive.restore(target, *options)
        assert target.cmd("ACL", "USERS") == users


@pytest.mark.full
def test_machines_report_a_backup_from_the_start_and_outlast_its_writer(world):
    archive = Archive(world)
    archive.location.mkdir()
    (archive.location / "stray").touch()
    machines = found(world, "--backup-to", archive.location, "--backup-interval", "1s")
    first = machines[0]
    assert "no restorable point" in redoubt("doctor", first.address, "-a", PASSWORD).stdout
    (archive.location / "stray").unlink()
    archive.wait_current()

    first.group("password", REDOUBT_NEW_PASSWORD="another-secret")
    # A machine that loses power closes no connection.
    os.kill(writer := archive.list()["follower"]["pid"], signal.SIGSTOP)
    try:
        for _ in range(450):
            first.cmd("SET", "filler", "x" * 100_000)
        archive.wait_current()
    finally:
        os.kill(writer, signal.SIGKILL)
    first.group("switchover")
    archive.wait_current()
    assert is_whole(archive), archive.run("list")
