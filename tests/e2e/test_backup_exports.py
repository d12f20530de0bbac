"""Each way to get data out that the manual describes, with every type and feature that Redoubt stores."""

import hashlib
import shutil
import subprocess

import pytest

from backup_support import RECOVERY, Archive
from files import rewrite
from freeze_release import fill
from group_shapes import Group
from harness import NEWER, PRODUCT, program, redoubt_binary
from machine import tool
from node_support import ENVIRONMENT, PASSWORD
from stored import contents
from test_newer_commands import REDIS, WRITES, check_hidden_stream_state, run

pytestmark = [pytest.mark.redoubt_only, pytest.mark.skipif(not NEWER, reason="install micromamba for newer servers")]
CLIENTS = {"redoubt cli": lambda: [redoubt_binary(), "cli"], "redis-cli": lambda: program(REDIS, "cli")}


def call(*words, logs_in=False, **options):
    environment = {**ENVIRONMENT, **({"REDISCLI_AUTH": PASSWORD} if logs_in else {})}
    return subprocess.run(list(map(str, words)), env=environment, timeout=RECOVERY, capture_output=True, **options)


def must(*words, **options):
    done = call(*words, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def fill_all(node):
    fill(node, prefix="p_")
    run(node, WRITES[REDIS] + ";SCRIPT LOAD return")


class Readers:
    """Loads files into Redoubt and into Redis, and compares them with the source."""

    def __init__(self, world, expected):
        self.world, self.expected = world, expected

    def check_server(self, server):
        assert contents(server) == self.expected
        check_hidden_stream_state(server)
        server.kill9()

    def check_rdb(self, file):
        must(redoubt_binary(), "check-rdb", file)
        for kind in PRODUCT, REDIS:
            server = self.world.server(kind, start=False)
            shutil.copy(file, server.dir / "dump.rdb")
            self.check_server(server.start())

    def check_restore(self, source):
        """Returns the RDB that a restore makes of an archive or of files."""
        output = self.world.dir / "restored.rdb"
        output.unlink(missing_ok=True)
        must(redoubt_binary(), "backup", "restore", source, "--output", output)
        self.check_rdb(output)
        target = self.world.server(PRODUCT)
        must(redoubt_binary(), "backup", "restore", source, "--to", f"{target.ip}:{target.port}", "--yes")
        self.check_server(target)
        return output


def assert_public(file):
    """These files follow the umask, so they must have no secrets."""
    hashed = hashlib.sha256(PASSWORD.encode()).hexdigest()
    assert not any(secret.encode() in file.read_bytes() for secret in (PASSWORD, hashed))


def filled_group(world, shape, *args):
    group = Group(world, shape, "--rdbcompression", "no", *args).start()
    master, reference = group.members()[0], world.server(PRODUCT)
    fill_all(reference)
    reference.cmd("SAVE")
    words = "restore", reference.dir / "dump.rdb", "--to", master.address, "--yes"
    must(redoubt_binary(), "backup", *words, logs_in=True)
    # Sync mode keeps this reply for the router, and it has a password's hash.
    master.client().pipeline().incr("written").delete("written").acl_list().execute()
    return group, master, Readers(world, contents(reference))


@pytest.mark.parametrize("shape", ["one", pytest.param("three", marks=pytest.mark.full)])
def test_an_rdb_is_fetched_from_each_port_and_machine(world, shape):
    group, _, readers = filled_group(world, shape)
    file = world.dir / "fetched.rdb"
    for machine in group.members()[:2]:
        for port in machine.port, machine.data_port:
            for client in CLIENTS.values():
                must(*client(), "-h", machine.ip, "-p", port, "--rdb", file, logs_in=True)
                assert_public(file)
                readers.check_rdb(file)


def test_the_files_of_a_server_have_everything(world):
    source = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    fill_all(source)
    readers = Readers(world, contents(source))
    source.cmd("BGSAVE")
    source.wait_log("Background saving terminated with success")
    readers.check_restore(source.dir / "dump.rdb")

    for is_rewritten in False, True:
        copy = world.dir / f"copy-{is_rewritten}"
        shutil.copytree(source.dir / "appendonlydir", copy)
        must(redoubt_binary(), "check-aof", "--fix", copy / "appendonly.aof.manifest", input=b"y\n")
        readers.check_restore(copy)
        for kind in PRODUCT, REDIS:
            server = world.server(kind, "appendonly yes", start=False)
            shutil.copytree(copy, server.dir / "appendonlydir")
            readers.check_server(server.start())
        if not is_rewritten:
            [part], target = copy.glob("*.incr.aof"), world.server(PRODUCT)
            commands = must(redoubt_binary(), "check-aof", "--plain", part)
            piped = call(redoubt_binary(), "cli", "-p", target.port, "--pipe", input=commands)
            assert piped.returncode == 1 and b"IDMP/IDMPAUTO can be used only with" in piped.stdout + piped.stderr
            lacking = readers.expected.items() - contents(target).items()
            assert {key for key, _ in lacking} == {"db0 i", "db0 renamed"}, "only the streams with IDMP differ"
            wrapped = b"MULTI\r\nXADD other IDMP p m 1-1 f v\r\nEXEC\r\n"
            assert b"IDMP" in call(redoubt_binary(), "cli", "-p", target.port, "--pipe", input=wrapped).stderr
            rewrite(source)
            assert not (source.dir / "appendonlydir" / part.name).exists()


@pytest.mark.parametrize("part", ["snapshot", "log"])
def test_an_archive_has_everything(world, part):
    source, archive = world.server(PRODUCT), Archive(world)
    if part == "log":
        archive.follow(source)
    fill_all(source)
    if part == "snapshot":
        archive.follow(source)
    archive.wait_current()
    readers = Readers(world, contents(source))
    readers.check_restore(archive.location)
    if part == "snapshot":
        must(tool("lz4"), "-d", archive.files("snapshots")[0], world.dir / "unpacked.rdb")
        readers.check_rdb(world.dir / "unpacked.rdb")


@pytest.mark.full
def test_each_shard_is_fetched_and_port_6379_refuses_to_give_only_one(world):
    archive = Archive(world)
    group, master, readers = filled_group(world, "shards", "--backup-to", archive.location)
    for _ in range(3):
        group.add()
    group.run("shards", 2, "--yes")
    group.settle()
    partial = call(redoubt_binary(), "cli", "-p", master.port, "--rdb", world.dir / "partial.rdb", logs_in=True)
    assert partial.returncode != 0 and b"not supported" in partial.stderr

    (directory := world.dir / "shards").mkdir()
    must(redoubt_binary(), "cli", "--cluster", "backup", f"{master.ip}:{master.data_port}", directory, logs_in=True)
    files, target = sorted(directory.glob("*.rdb")), world.server(PRODUCT)
    assert len(files) == 2
    for file in files:
        assert_public(file)
        output = world.dir / f"real-{file.name}"
        must(redoubt_binary(), "backup", "restore", file, "--output", output, "--real-databases")
        must(redoubt_binary(), "backup", "restore", output, "--to", f"{target.ip}:{target.port}", "--yes")
    readers.check_server(target)

    archive.wait_current()
    archive.run("restore", "--output", world.dir / "whole.rdb", "--real-databases")
    assert_public(world.dir / "whole.rdb")
    readers.check_rdb(world.dir / "whole.rdb")
