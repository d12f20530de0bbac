"""The follower and the tools when the store is slow, loses objects or lacks a feature."""

import json
import random
import re
import threading
import urllib.parse

import pytest

from backup_support import RECOVERY, S3, Archive, Follower, contents
from harness import PRODUCT, wait_until
from manual import blocks
from mock_s3 import MockS3
from test_backup_follow import is_whole
from test_backup_restore import archived

pytestmark = pytest.mark.redoubt_only


def restored(world, archive, *args):
    target = world.server(PRODUCT)
    archive.restore(target, *args)
    return contents([target])


def wait_commits(s3, count):
    mark = len(s3.requests)

    def commits():
        return sum(method == "PUT" and "/index/" in path for method, path, _ in s3.requests[mark:])
    wait_until(lambda: commits() >= count, f"{count} commits", RECOVERY)
    return s3.requests[mark:]


def test_an_error_without_a_body_is_retried(world):
    s3, errors = MockS3(world), [(400, {}, b""), (503, {}, b"")]
    source, archive = world.server(PRODUCT), Archive(world, s3=s3)
    follower = archive.follow(source)
    s3.hook = lambda request: "/log/" in request.key and errors and errors.pop()
    source.cmd("SET", "a", 1)
    follower.wait_log("can be written again")
    assert restored(world, archive) == contents([source])


def test_a_commit_lists_only_the_last_generations(world):
    """In a versioned bucket, a listing has to pass the delete marker of each generation after its start."""
    s3 = MockS3(world)
    Archive(world, s3=s3).follow(world.server(PRODUCT))
    wait_commits(s3, 12)
    generation, lengths = None, []
    for method, path, _ in wait_commits(s3, 3):
        path = urllib.parse.unquote(path)
        if method == "PUT" and "/index/" in path:
            generation = int(re.search(r"index/(\d+)", path)[1])
        elif generation and "list-type" in path and "index/" in path:
            start = re.search(r"start-after=[^&]*index/(\d+)", path)
            lengths.append(generation - int(start[1] if start else 0))
    assert lengths and max(lengths) <= 11 < generation


@pytest.mark.full
def test_the_manuals_policy_suffices_in_a_versioned_bucket(world):
    policy, lifecycle, _ = blocks("docs/guide/backups.md", "Set up a bucket")
    assert json.loads(lifecycle.body)["Rules"][0]["Filter"] == {"Prefix": "orders/"}
    s3, source, policy = S3(world, actions=()), world.server(PRODUCT), json.loads(policy.body)
    # SeaweedFS attaches no policy to a user from its configuration file, so the bucket gets it.
    policy["Statement"][0]["Principal"] = "*"
    assert s3.request("PUT", f"{s3.bucket}?policy", json.dumps(policy).encode()) == 204
    versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    assert s3.request("PUT", f"{s3.bucket}?versioning", versioning) == 200
    outside = Follower(Archive(world, "s3://backups/other", s3), source)
    assert outside.wait_exit() == 1 and "AccessDenied" in outside.log()

    # The snapshots are large enough for multipart uploads.
    source.cmd("SET", "noise", random.Random(1).randbytes(20 << 20))
    archive = Archive(world, "s3://backups/orders", s3)
    follower = archive.follow(source, "--keep", "2s", "--snapshot-every", "2s")
    first = archive.list()["snapshots"][0]
    source.cmd("SET", "a", 1)
    wait_until(lambda: archive.list()["snapshots"][0]["name"] != first["name"], "a snapshot expires", RECOVERY, 0.5)
    archive.wait_current()
    assert follower.stop() == 0 and "AccessDenied" not in follower.log()
    assert restored(world, archive) == contents([source]) and "intact" in archive.run("verify")


@pytest.mark.full
def test_a_standby_leaves_the_store_and_a_slow_writer_alone(world):
    s3, source = MockS3(world), world.server(PRODUCT)
    archive, other = Archive(world, s3=s3), Archive(world, s3=s3)
    other.environment["AWS_ACCESS_KEY_ID"] = "standby"
    writer = archive.follow(source)
    standby = Follower(other, source)
    standby.wait_log("Standing by")
    wait_until(lambda: all("standby" not in login for *_, login in wait_commits(s3, 3)), "it is quiet", RECOVERY)
    uploaded = threading.Event()
    s3.hook = lambda request: "/log/" in request.key and not uploaded.wait(RECOVERY) and None
    source.cmd("SET", "a", 1)
    wait_commits(s3, 10)
    uploaded.set()
    archive.wait_current()
    assert "Writing the archive" not in standby.log()
    writer.pause()
    standby.wait_log("Writing the archive")
    archive.wait_current()
    assert is_whole(archive)


def test_a_download_that_is_cut_is_resumed_and_is_no_damage(world):
    s3, source = MockS3(world), world.server(PRODUCT)
    source.cmd("SET", "noise", random.Random(1).randbytes(85_000))
    archive = Archive(world, s3=s3)
    archive.follow(source).stop()
    # More cuts than the S3 client itself resumes.
    s3.cuts_after = 10_000
    assert restored(world, archive) == contents([source])
    s3.hook = lambda request: request.headers["Range"] and (403, {}, b"")
    output = archive.run("verify", status=1)
    assert "download has failed" in output and "damaged" not in output


def test_a_store_that_refuses_checksums_gets_none(world):
    s3, source = MockS3(world), world.server(PRODUCT)
    s3.takes_checksums = False
    archive = Archive(world, s3=s3)
    archive.follow(source)
    source.cmd("SET", "a", 1)
    assert restored(world, archive) == contents([source])


def test_a_redirect_and_a_missing_feature_are_named(world):
    s3 = MockS3(world)
    archive = Archive(world, s3=s3)
    s3.hook = lambda _: (301, {"x-amz-bucket-region": "eu-west-1"}, b"")
    assert "set AWS_REGION=eu-west-1" in archive.run("list", status=1)
    s3.hook = lambda request: request.headers["If-None-Match"] and (501, {}, b"")
    follower = Follower(archive, world.server(PRODUCT))
    assert follower.wait_exit() == 1 and "does not support conditional writes" in follower.log()


def test_a_containers_credentials_need_no_token_file(world):
    s3 = MockS3(world)
    del s3.variables["AWS_ACCESS_KEY_ID"], s3.variables["AWS_SECRET_ACCESS_KEY"]
    s3.variables |= {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{s3.url}/task", "AWS_CONTAINER_AUTHORIZATION_TOKEN": "t"}
    archive = Archive(world, s3=s3)
    assert "FULL_URI: it answers 404" in archive.run("list", status=1)
    reply = {"AccessKeyId": "of-task", "SecretAccessKey": "s", "Token": "x", "Expiration": "2999-01-01T00:00:00Z"}
    s3.hook = lambda request: request.path == "/task" and (200, {}, json.dumps(reply).encode())
    assert "holds no backup archive" in archive.run("list", status=1)
    assert s3.requests[:-1] == [("GET", "/task", "t")] * 2 and "Credential=of-task/" in s3.requests[-1][2]


@pytest.mark.parametrize("directory", ["snapshots", "log"])
def test_a_missing_object_causes_a_new_snapshot(world, directory):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    source.cmd("SET", "a", 1)
    archive.wait_current()
    archive.files(directory)[0].unlink()
    follower.wait_log("is missing from the archive", timeout=RECOVERY)
    wait_until(lambda: len(archive.list()["snapshots"]) == 2, "a new snapshot")
    archive.wait_current()
    assert restored(world, archive) == contents([source]) and "\nmissing " in archive.run("list")


def test_nothing_is_written_to_an_empty_mount_point(world):
    source, archive = world.server(PRODUCT), Archive(world)
    follower = archive.follow(source)
    share = archive.location.rename(world.dir / "share")
    archive.location.mkdir(exist_ok=True)
    follower.wait_log("was unmounted")
    source.cmd("SET", "a", 1)
    assert not (archive.location.rename(world.dir / "hidden") / "log").exists()
    share.rename(archive.location)
    archive.wait_current()
    assert is_whole(archive) and restored(world, archive) == contents([source])


@pytest.mark.root
def test_a_machine_that_starts_without_its_share_begins_no_archive(world):
    disk = world.disk("tmpfs", 16)
    archive = Archive(world, disk.dir / "archive")
    follower = archive.follow(world.server(PRODUCT), "--machine-dir", world.dir)
    follower.stop()
    world.disks.pop().close()
    follower.start(wait=False)
    assert follower.wait_exit() == 1 and "is not mounted" in follower.log() and not archive.location.exists()


def test_a_restore_uses_an_earlier_snapshot_or_names_the_last_good_time(world):
    source, archive = archived(world, "SET a 1")
    first = contents([source])
    follower = archive.follow(source, "--snapshot-every", "1s")
    source.cmd("SET", "b", 2)
    wait_until(lambda: len(archive.list()["snapshots"]) > 1, "a second snapshot")
    archive.wait_current()
    follower.stop()
    for snapshot in archive.list()["snapshots"][1:]:
        (archive.location / snapshot["name"]).write_bytes(b"damaged")
    assert restored(world, archive) == contents([source])
    archive.files("log")[-1].unlink()
    _, good = archive.restore(source, status=1).split("the last good time is ")
    assert restored(world, archive, "--until", good) == first


def test_a_renewed_password_file_is_read(world):
    source, archive, file = world.server(PRODUCT), Archive(world), world.dir / "password"
    admin = source.raw()
    admin.command("CONFIG", "SET", "requirepass", "old")
    file.write_text("old\n")
    archive.follow(source, "--pass-file", file)
    admin.command("CONFIG", "SET", "requirepass", "new")
    admin.command("CLIENT", "KILL", "USER", "default")
    file.write_text("new\n")
    archive.wait_current()
    assert is_whole(archive)
