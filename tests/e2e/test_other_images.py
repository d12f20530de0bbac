"""Volumes, files and variables of Bitnami's images and the official one, in a chroot of the image's file system."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness import ROOT, free_port, redoubt_binary, wait_until
from test_containers import Container

pytestmark = [pytest.mark.redoubt_only, pytest.mark.root]

BITNAMI = "/bitnami/redis/data"
DROP_IN = dict([re.search(r"AS drop-in\nUSER 0:0\nENV (\w+)=(\S+)", (ROOT / "Dockerfile").read_text()).groups()])


class Image:
    def __init__(self, world):
        self.world, self.nodes = world, []

    def container(self, mounts=None, words=(), user="0:0", port=None, **variables):
        """`mounts` maps paths in the container to directories. Each container has its own /data otherwise."""
        name, port = f"container-{len(self.nodes)}", port or free_port()
        root = self.world.dir / name
        subprocess.run([ROOT / "docker/root.sh", "/dev/null", root], check=True)
        system = [path for path in ("/usr", "/lib", "/lib64", "/proc", "/dev") if os.path.exists(path)]
        system.append(os.path.dirname(redoubt_binary()))
        script = "set -e"
        for target, source in {**{path: path for path in system}, **(mounts or {})}.items():
            script += f"; mkdir -p {root}{target}; mount --rbind {source} {root}{target}"
        node = Container(self.world.dir, name, words, port, REDOUBT_PORT=str(port), **variables)
        script += f'; exec chroot --userspec {user} {root} /usr/bin/env -C /data "$@"'
        node.prefix = ["unshare", "--mount", "sh", "-c", script, "sh"]
        self.nodes.append(node)
        return node

    def close(self):
        for node in self.nodes:
            node.stop(signal.SIGKILL)


@pytest.fixture
def image(world):
    return world.background(Image(world))


def directory(world, name):
    (world.dir / name).mkdir()
    return world.dir / name


@pytest.fixture
def volume(world):
    """What Bitnami's image leaves: an AOF of user 1001 and no RDB."""
    old = world.server("redis", "appendonly yes")
    old.cmd("SET", "old", "data")
    old.stop()
    shutil.copytree(old.dir / "appendonlydir", directory(world, "volume") / "appendonlydir")
    subprocess.run(["chown", "-R", "1001:0", world.dir / "volume"], check=True)
    return world.dir / "volume"


@pytest.mark.parametrize("target, options", [
    (BITNAMI, DROP_IN), (BITNAMI, {"user": "1001:0"}), ("/bitnami/valkey/data", DROP_IN),
    ("/elsewhere", {"user": "1001:0", "REDIS_DATA_DIR": "/elsewhere"}),
])
def test_a_bitnami_volume_is_used(image, volume, target, options):
    options = {"port": free_port(), **options}
    for count in (1, 2):
        node = image.container({target: volume}, ["/opt/bitnami/scripts/redis/run.sh"], **options).start()
        assert (node.cmd("GET", "old"), node.cmd("INCR", "starts"), node.config("save")) == (b"data", count, "")
        node.stop()
    assert {path.stat().st_uid for path in volume.rglob("*")} == {1001}


def test_a_replica_finds_its_data_on_a_bitnami_volume(image, volume):
    words = ["--replicaof", "127.0.0.1", str(free_port())]
    assert image.container({BITNAMI: volume}, words, **DROP_IN).start().cmd("GET", "old") == b"data"
    assert image.container({BITNAMI: volume}, **DROP_IN).start().cmd("GET", "old") == b"data", "a master does too"


@pytest.mark.parametrize("target", ["/bitnami", BITNAMI])
def test_an_empty_bitnami_volume_is_used_only_when_mounted(world, image, target):
    assert image.container(**DROP_IN).start().config("dir") == "/data"
    node = image.container({target: directory(world, "new")}, **DROP_IN).start()
    assert (node.config("dir"), node.config("appendonly")) == (BITNAMI, "yes")


@pytest.mark.parametrize("mode", [0o755, 0o700])
def test_a_volume_of_another_user_stops_the_start(image, volume, mode):
    volume.chmod(mode)
    assert 'user: "1001"' in image.container({BITNAMI: volume}, user="999:999").fails()


def test_an_aof_of_another_image_is_not_passed_over(image, volume):
    assert image.container({"/data": volume}).start().cmd("GET", "old") == b"data"


@pytest.mark.parametrize("variables", [
    {}, {"REDIS_DATA_DIR": BITNAMI}, {"REDIS_ARGS": "--dbfilename other.rdb"}, {"REDIS_ARGS": "--appendonly yes"},
    {"REDIS_NODES": "127.0.0.1"},
])
def test_own_data_wins(world, image, volume, variables):
    own = directory(world, "own")
    first = image.container({"/data": own}).start()
    first.cmd("SET", "own", "data")
    first.stop()
    node = image.container({"/data": own, BITNAMI: volume}, port=first.port, **variables).start()
    assert node.cmd("MGET", "own", "old") == [b"data", None]
    assert f"# {BITNAMI} is not used" in node.log()


def test_extra_flags_do_not_bring_back_an_outdated_aof(image, volume):
    node = image.container({"/data": volume}, REDIS_AOF_ENABLED="no").start()
    node.cmd("SET", "own", "data")
    node.stop()
    node.environment["REDIS_ARGS"] = "--appendonly yes"
    for _ in range(2):
        assert node.start().cmd("GET", "own") == b"data"
        node.stop()


def test_an_aof_with_a_command_that_is_now_disabled_loads(image):
    node = image.container(REDIS_AOF_ENABLED="yes").start()
    for command in ("SET a 1", "FLUSHALL", "SET b 2"):
        node.cmd(*command.split())
    node.stop()
    node.environment["REDIS_DISABLE_COMMANDS"] = "FLUSHALL"
    assert node.start().cmd("KEYS", "*") == [b"b"]


def test_mounted_files_and_variables(world, image):
    files = directory(world, "etc")
    (files / "redis.conf").write_text('timeout 700\nmaxclients 70\nrename-command KEYS ""\n')
    (files / "overrides.conf").write_text("maxclients 80\n")
    node = image.container(
        {"/opt/bitnami/redis/mounted-etc": files}, REDIS_DISABLE_COMMANDS="FLUSHALL, KEYS", REDIS_DNS_RETRIES="3",
        VALKEY_EXTRA_FLAGS="--loglevel warning",
    ).start()
    assert [node.config(name) for name in ("timeout", "maxclients", "loglevel")] == ["700", "80", "warning"]
    assert "unknown command" in node.cmd("FLUSHALL") and "REDIS_DNS_RETRIES" in node.log()


def test_the_settings_of_redis_stack(world, image):
    (world.dir / "stack.conf").write_text("timeout 700\nloadmodule /opt/redis-stack/lib/rejson.so\n")
    node = image.container(
        words=["redis-stack-server"], REDISBLOOM_ARGS="INITIAL_SIZE 5000 ERROR_RATE 0.001", REDISEARCH_ARGS="TIMEOUT 5",
    )
    shutil.copy(world.dir / "stack.conf", world.dir / node.name / "redis-stack.conf")
    node.start()
    assert [node.config(name) for name in ("timeout", "bf-initial-size", "bf-error-rate")] == ["700", "5000", "0.001"]
    assert "REDISEARCH_ARGS is ignored" in node.log()


def test_a_sentinel_keeps_its_state_on_a_bitnami_volume(world, image):
    files, port, ids = directory(world, "etc"), free_port(), set()
    (files / "sentinel.conf").write_text(f"sentinel monitor shop 127.0.0.1 {free_port()} 2\n")
    mounts = {"/opt/bitnami/redis-sentinel/mounted-etc": files, "/bitnami": directory(world, "state")}
    for _ in range(2):
        node = image.container(mounts, port=port, **DROP_IN).start()
        assert [master[1] for master in node.cmd("SENTINEL", "MASTERS")] == [b"shop"]
        ids.add(node.cmd("SENTINEL", "MYID"))
        node.stop()
    assert len(ids) == 1


def test_the_cluster_variables_create_a_cluster(image):
    ports = [free_port() for _ in range(3)]
    nodes = [
        image.container(
            port=port, REDIS_NODES=" ".join(f"127.0.0.1:{port}" for port in ports), REDIS_PASSWORD="plum",
            REDIS_CLUSTER_CREATOR="yes" if port == ports[0] else "no", REDIS_CLUSTER_REPLICAS="0",
            REDOUBT_CLUSTER_PORT=str(free_port()), **DROP_IN,
        ).start()
        for port in ports
    ]
    wait_until(lambda: all(b"cluster_state:ok" in node.cmd("CLUSTER", "INFO") for node in nodes), "the cluster is up")
    wait_until(lambda: "created the cluster" in nodes[0].log(), "the creator has finished")


def test_a_directory_of_root_is_taken_over(image, volume):
    (volume / "notes").touch()
    (volume / "node-9").symlink_to("notes")
    subprocess.run(["chown", "-R", "0:0", volume], check=True)
    node = image.container({"/data": volume}, ["redis-server", "--appendonly", "yes"], **DROP_IN).start()
    assert (node.cmd("GET", "old"), node.cmd("SAVE")) == (b"data", b"OK")
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    for line in (r"Uid:(\t999){4}", r"Gid:(\t999){4}", r"Groups:\s*", r"CapPrm:\t0+", r"Umask:\t0077"):
        assert re.search(f"(?m)^{line}$", status), status
    assert (volume / "dump.rdb").stat().st_mode & 0o777 == 0o600
    assert (volume / "notes").stat().st_uid == 0, "unrelated files and link targets keep their owner"
