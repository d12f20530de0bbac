"""What the image's entrypoint does, without an engine: variables, shared folders, where a sentinel keeps its state.

`redoubt container` is started as a process; what a container engine would add (namespaces, mounts) is added by unshare where a
test needs it. tests/docker has the same with a real engine.
"""

import os
import random
import re
import shutil
import signal
import subprocess
import time


import pytest

from harness import PATIENCE, PRODUCT, ROOT, Raw, _die_with_parent, free_port, program, redoubt_binary, wait_until

pytestmark = pytest.mark.redoubt_only

TUTORIAL = ROOT / "examples" / "compose-sentinel" / "sentinel.conf"


class Container:
    """A process that believes to be a container's first one."""

    def __init__(self, folder, name, words=(), port=None, cwd=None, **variables):
        self.name, self.words, self.port = name, list(words), port
        self.cwd = cwd or folder
        self.log_path = folder / f"{name}.log"
        self.environment = {"PATH": os.environ["PATH"], **variables}
        self.prefix = []
        self.process = None

    def start(self, wait=True):
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                self.prefix + [redoubt_binary(), "container", *self.words], cwd=self.cwd, env=self.environment,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=_die_with_parent,
            )
        if wait:
            wait_until(self.answers, f"{self.name} answers; log:\n{self.log()[-2000:]}")
        return self

    def answers(self):
        assert self.process.poll() is None, f"{self.name} ended:\n{self.log()[-2000:]}"
        return not str(self.cmd("PING")).startswith("LOADING")

    def cmd(self, *words):
        connection = Raw("127.0.0.1", self.port, PATIENCE)
        try:
            if "REDIS_PASSWORD" in self.environment and "REDIS_MASTER_SET" not in self.environment:
                connection.command("AUTH", self.environment["REDIS_PASSWORD"])
            return connection.command(*words)
        finally:
            connection.close()

    def config(self, name):
        return self.cmd("CONFIG", "GET", name)[1].decode()

    def log(self):
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def stop(self, number=signal.SIGTERM):
        if self.process is not None:
            self.process.send_signal(number)
            self.process.wait(PATIENCE)
            self.process = None

    def fails(self):
        """Starts it; it must end by itself, with an error. Returns what it has said."""
        self.start(wait=False)
        assert self.process.wait(PATIENCE) != 0, self.log()
        self.process = None
        return self.log()


@pytest.fixture
def containers(world):
    """Makes containers in one folder each; they end with the test."""
    made = []

    def make(name, words=(), **variables):
        port = variables.pop("port", None) or free_port()
        folder = variables.pop("folder", world.dir)
        variables.setdefault("REDOUBT_PORT", str(port))
        container = Container(world.dir, name, words, port, folder, **variables)
        made.append(container)
        return container

    yield make
    for container in made:
        container.stop(signal.SIGKILL)


# --- variables


def test_command_line_goes_before_environment_and_environment_before_file(world, containers):
    """docker-library-redis#46, #113: configuration by variables, secrets out of files."""
    file = world.dir / "redis.conf"
    file.write_text("maxmemory 1mb\nmaxclients 111\ntimeout 11\n")
    secret = world.dir / "secret"
    secret.write_text("s3 cret\n")
    node = containers(
        "node", ["redis-server", str(file), "--timeout", "33"], REDOUBT_MAXCLIENTS="222", REDOUBT_TIMEOUT="22",
        REDIS_PASSWORD_FILE=str(secret),
    )
    node.start(wait=False)
    wait_until(lambda: Raw("127.0.0.1", node.port, PATIENCE).command("PING"), "it answers")
    assert str(Raw("127.0.0.1", node.port, PATIENCE).command("PING")).startswith("NOAUTH")
    node.environment["REDIS_PASSWORD"] = "s3 cret"
    assert node.config("maxmemory") == str(1 << 20)
    assert node.config("maxclients") == "222"
    assert node.config("timeout") == "33"


def test_a_stray_variable_changes_no_server_that_is_started_otherwise(world):
    port = free_port()
    environment = {**os.environ, "REDIS_PASSWORD": "x", "REDOUBT_MAXCLIENTS": "7", "REDIS_MASTER_SET": "m"}
    process = subprocess.Popen(
        program("redoubt", "server") + ["--port", str(port)], cwd=world.dir, env=environment,
        stdout=subprocess.DEVNULL, preexec_fn=_die_with_parent,
    )
    try:
        reply = wait_until(lambda: Raw("127.0.0.1", port, PATIENCE).command("CONFIG", "GET", "maxclients"), "it answers")
        assert reply == [b"maxclients", b"10000"]
        assert not (world.dir / "redoubt-node").exists()
    finally:
        process.kill()
        process.wait()


def test_the_role_follows_from_the_environment(world, containers):
    master = containers("master", REDIS_REPLICATION_MODE="master", REDIS_PASSWORD="p").start()
    replica = containers(
        "replica", REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="127.0.0.1",
        REDIS_MASTER_PORT_NUMBER=str(master.port), REDIS_PASSWORD="p",
    ).start()
    sentinel = containers(
        "sentinel", REDIS_MASTER_SET="redis", REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(master.port),
        REDIS_PASSWORD="p", REDIS_SENTINEL_QUORUM="1", REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS="1000",
    ).start()
    assert replica.cmd("ROLE")[0] == b"slave"
    wait_until(lambda: replica.cmd("ROLE")[3] == b"connected", "the replica follows")
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "redis"), "the sentinel knows the replica")
    master.stop(signal.SIGKILL)
    wait_until(lambda: replica.cmd("ROLE")[0] == b"master", "the replica takes over")
    # Who is master survives a new start, though the environment still names the first one.
    wait_until(
        lambda: sentinel.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "redis")[1] == str(replica.port).encode(), "switched"
    )
    sentinel.stop()
    sentinel.start()
    assert sentinel.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "redis")[1] == str(replica.port).encode()


def test_any_variable_about_sentinels_makes_one(containers):
    node = containers("sentinel", REDIS_MASTER_HOST="127.0.0.1", REDIS_SENTINEL_QUORUN="1").start()
    assert b"redis_mode:sentinel" in node.cmd("INFO", "server")
    assert "REDIS_SENTINEL_QUORUN is not supported. Did you mean REDIS_SENTINEL_QUORUM?" in node.log()


def test_an_empty_value_is_a_value(containers):
    assert containers("node", ["redis-server"], REDOUBT_SAVE="").start().config("save") == ""


def test_checkers_of_files(world, containers):
    """redis-check-aof and redis-check-rdb, as in the common image."""
    node = containers("node", ["redis-server"]).start()
    node.cmd("SAVE")
    words = [redoubt_binary(), "container", "redis-check-rdb", str(world.dir / "dump.rdb")]
    done = subprocess.run(words, capture_output=True, text=True, env=node.environment)
    assert done.returncode == 0 and "RDB looks OK" in done.stdout, done


def test_what_is_wrong_with_a_variable_is_said(containers):
    assert "Did you mean REDOUBT_MAXMEMORY?" in containers("a", REDOUBT_MAXMEMROY="1mb").fails()
    said = containers("b", REDOUBT_REQUIREPASS="geheim", REDOUBT_MAXMEMORY="much").fails()
    assert "REDOUBT_MAXMEMORY: argument must be a memory value" in said and "geheim" not in said
    assert "REDIS_REPLICATION_MODE=boss" in containers("c", REDIS_REPLICATION_MODE="boss").fails()


def in_network(container, address):
    """Gives the container a network of its own in which `address` is not the loopback address."""
    script = f'ip link set lo up && ip addr add {address}/32 dev lo && exec "$@"'
    container.prefix = ["unshare", "--net", "sh", "-c", script, "sh"]


def ask_from(container, address, *words):
    """A command from a client with a foreign address, in the container's network."""
    done = subprocess.run(
        ["nsenter", "--net", "-t", str(container.process.pid), *program("redis", "cli"), "-h", address,
         "-p", str(container.port), *words], capture_output=True, text=True, timeout=PATIENCE,
    )
    return done.stdout + done.stderr


@pytest.mark.root
def test_protected_mode_names_both_remedies(containers):
    closed = containers("closed", port=6379)
    in_network(closed, "10.99.0.1")
    closed.start(wait=False)
    wait_until(lambda: "Ready to accept" in closed.log(), "it runs")
    assert re.search(r"REDIS_PASSWORD.*ALLOW_EMPTY_PASSWORD=yes", closed.log())
    refusal = ask_from(closed, "10.99.0.1", "ping")
    assert refusal.startswith("DENIED") or "DENIED" in refusal, refusal
    assert "REDIS_PASSWORD" in refusal and "ALLOW_EMPTY_PASSWORD=yes" in refusal
    assert ask_from(closed, "127.0.0.1", "ping") == "PONG\n"
    closed.stop()
    closed.environment["ALLOW_EMPTY_PASSWORD"] = "yes"
    mark = len(closed.log())
    closed.start(wait=False)
    wait_until(lambda: "Ready to accept" in closed.log()[mark:], "it runs")
    assert ask_from(closed, "10.99.0.1", "ping") == "PONG\n"
    assert "ALLOW_EMPTY_PASSWORD" not in closed.log()[mark:]


def test_health(containers):
    node = containers("node").start()

    def check():
        done = subprocess.run([redoubt_binary(), "healthcheck", str(node.port)], capture_output=True, text=True)
        return done.returncode, done.stdout.strip()

    assert check() == (0, "+PONG")
    node.cmd("CONFIG", "SET", "requirepass", "x")
    code, said = check()
    assert code == 0 and said.startswith("-NOAUTH")
    node.stop()
    assert check()[0] == 1


def doctor(*words):
    """Exit code and text of `redoubt doctor`."""
    done = subprocess.run([redoubt_binary(), "doctor", *words], capture_output=True, text=True, timeout=PATIENCE)
    return done.returncode, done.stdout


def test_doctor(containers):
    """What is wrong with a group, in words and as an exit code."""
    master = containers("master", ["redis-server"], REDIS_PASSWORD="p").start()
    replica = containers(
        "replica", REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="127.0.0.1",
        REDIS_MASTER_PORT_NUMBER=str(master.port), REDIS_PASSWORD="p",
    ).start()
    sentinel = containers(
        "sentinel", REDIS_MASTER_SET="group", REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(master.port),
        REDIS_PASSWORD="p", REDIS_SENTINEL_QUORUM="2",
    ).start()
    wait_until(lambda: replica.cmd("ROLE")[3] == b"connected", "the replica follows")
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "group"), "the sentinel knows the replica")

    code, said = doctor(f"127.0.0.1:{sentinel.port}", "-a", "p")
    assert code == 1 and said.startswith("group: 2 data node(s), 1 sentinel(s)"), said
    for words in ("1 sentinel(s): losing one", "The quorum is 2, but 1 sentinel(s) answer", "NOQUORUM"):
        assert words in said, said
    assert "can't be reached" not in said and "rejected the password" not in said, said
    assert "rejected the password" in doctor(f"127.0.0.1:{sentinel.port}", "-a", "wrong")[1]
    # Two nodes without sentinels: only advice.
    code, said = doctor(f"127.0.0.1:{replica.port}", "-a", "p")
    assert code == 0 and "2 data node(s), 0 sentinel(s)" in said, said
    replica.cmd("REPLICAOF", "NO", "ONE")
    code, said = doctor(f"127.0.0.1:{replica.port}", f"127.0.0.1:{master.port}", "-a", "p")
    assert code == 1 and "2 nodes report the master role" in said, said
    master.stop()
    code, said = doctor(f"127.0.0.1:{master.port}")
    assert code == 2 and "can't be reached from here" in said, said


def test_doctor_looks_at_who_is_named(containers):
    """A second master and a replica that has never found its master are in no sentinel's list."""
    master = containers("master", ["redis-server"], REDIS_PASSWORD="p").start()
    of_group = dict(REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(master.port), REDIS_PASSWORD="p")
    sentinel = containers("sentinel", REDIS_MASTER_SET="group", **of_group).start()
    second = containers("second", ["redis-server"], REDIS_PASSWORD="p").start()
    lost = containers("lost", REDIS_REPLICATION_MODE="replica", REDIS_MASTER_PASSWORD="wrong", **of_group).start()
    _, said = doctor(*(f"127.0.0.1:{node.port}" for node in (sentinel, second, lost)), "-a", "p")
    assert said.startswith("group: 3 data node(s), 1 sentinel(s)"), said
    assert "2 nodes report the master role" in said and "Its `masterauth` is not the master's password" in said, said
    # Another name of a member is no other node.
    _, said = doctor(f"127.0.0.1:{sentinel.port}", f"localhost:{master.port}", f"localhost:{sentinel.port}", "-a", "p")
    assert said.startswith("group: 1 data node(s), 1 sentinel(s)"), said


def test_doctor_sees_protected_mode_from_inside(containers):
    node = containers("node").start()
    code, said = doctor(f"127.0.0.1:{node.port}")
    assert code == 1 and "is in protected mode and has no password" in said, said
    node.cmd("CONFIG", "SET", "protected-mode", "no")
    assert doctor(f"127.0.0.1:{node.port}")[0] == 0


def test_doctor_and_a_first_sync(containers):
    """It was taken for a replica that comes through NAT."""
    master = containers("master", ["redis-server"], REDIS_PASSWORD="p", REDOUBT_REPL_DISKLESS_SYNC_DELAY="30").start()
    replica = containers(
        "replica", REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="127.0.0.1",
        REDIS_MASTER_PORT_NUMBER=str(master.port), REDIS_PASSWORD="p",
    ).start()
    wait_until(lambda: master.cmd("ROLE")[2] or b"wait_bgsave" in master.cmd("INFO", "replication"), "it waits for a sync")
    code, said = doctor(f"127.0.0.1:{replica.port}", "-a", "p")
    assert code == 0 and "is doing a full sync" in said and "NAT" not in said, said


def test_doctor_and_sentinels_with_different_passwords(containers):
    master = containers("master", ["redis-server"], REDIS_PASSWORD="p").start()
    sentinels = [
        containers(
            f"sentinel-{word}", REDIS_MASTER_SET="group", REDIS_MASTER_HOST="127.0.0.1", REDOUBT_NODE_NAME=word,
            REDIS_MASTER_PORT_NUMBER=str(master.port), REDIS_PASSWORD="p", REDIS_SENTINEL_PASSWORD=word,
            REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS="500",
        ).start()
        for word in ("one", "two")
    ]
    words = [f"127.0.0.1:{node.port}" for node in sentinels] + ["-a", "p", "--sentinel-pass", "one"]
    wait_until(lambda: "can't reach the one at" in doctor(*words)[1], "the sentinels' passwords are named")
    assert "compare their passwords" in doctor(*words)[1]


@pytest.mark.parametrize("with_file", [False, True])
def test_config_rewrite_keeps_the_role(world, containers, with_file):
    """What a sentinel sends behind each change of a role; variables go before a file, and would undo it."""
    file = world.dir / "redis.conf"
    file.write_text("timeout 11\n")
    words = ["redis-server", str(file)] if with_file else []
    node = containers(
        "node", words, REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(free_port()),
        REDOUBT_NODE_NAME="node",
    ).start()
    assert node.cmd("REPLICAOF", "NO", "ONE") == b"OK"
    reply = node.cmd("CONFIG", "REWRITE")
    assert reply == b"OK" if with_file else "without a config file" in str(reply)
    for _ in range(2):
        node.stop()
        node.start()
        assert node.cmd("ROLE")[0] == b"master"
    # Configured in another way it is what the configuration says.
    node.stop()
    node.environment["REDIS_MASTER_PORT_NUMBER"] = str(free_port())
    node.start()
    assert node.cmd("ROLE")[0] == b"slave"


@pytest.mark.full
def test_a_silent_last_master_does_not_make_a_replica_the_master(world, containers):
    """That master may have newer data, so only an operator or a sentinel decides."""
    node = containers("node", REDIS_REPLICATION_MODE="master", REDOUBT_NODE_NAME="node").start()
    assert node.cmd("REPLICAOF", "127.0.0.1", str(free_port())) == b"OK"
    node.cmd("CONFIG", "REWRITE")
    node.stop()
    node.start()
    wait_until(lambda: "This node stays a replica" in node.log(), "it names the remedy")
    assert node.cmd("ROLE")[0] == b"slave"
    assert node.cmd("REPLICAOF", "NO", "ONE") == node.cmd("SET", "key", "value") == b"OK"


# --- one volume for all


@pytest.mark.full
def test_ten_rounds_on_one_volume(world, containers):
    """Five services, one volume, down and up in random order: everybody finds its own data."""
    volume = world.dir / "data"
    volume.mkdir()
    master_port = free_port()
    common = dict(folder=volume, REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(master_port))
    master = containers("master", ["redis-server"], port=master_port, folder=volume, REDOUBT_SAVE="")
    replica = containers("replica", ["redis-server"], REDIS_REPLICATION_MODE="replica", REDOUBT_SAVE="", **common)
    sentinels = [
        containers(
            f"sentinel-{n}", REDIS_MASTER_SET="redis", REDOUBT_NODE_NAME=f"sentinel-{n}",
            REDOUBT_SENTINEL_CRASH_GRACE="0", **common,
        )
        for n in (1, 2, 3)
    ]
    nodes = [master, replica, *sentinels]
    shuffle = random.Random(5).shuffle
    places, ids = {}, {}
    for number in range(10):
        order = list(nodes)
        shuffle(order)
        for node in order:
            node.start(wait=False)
        for node in order:
            wait_until(node.answers, f"{node.name} answers")
        for node in (master, replica):
            place = node.config("dir")
            assert places.setdefault(node.name, place) == place, (number, node.name)
        for node in sentinels:
            myid = node.cmd("SENTINEL", "MYID")
            assert ids.setdefault(node.name, myid) == myid, (number, node.name)
        assert master.cmd("GET", "round") == (str(number - 1).encode() if number else None)
        assert master.cmd("SET", "round", str(number)) == b"OK"
        wait_until(lambda: replica.cmd("GET", "round") == str(number).encode(), "the replica follows")
        # The master last: a sentinel's hello in between would make the replica's file the newer one, and it would be promoted.
        replica.cmd("SAVE")
        master.cmd("SAVE")
        shuffle(order)
        for node in order:
            node.stop(random.Random(number).choice([signal.SIGTERM, signal.SIGKILL]))
    assert len(set(places.values())) == 2 and len(set(ids.values())) == 3
    owners = [path.read_text() for path in volume.rglob("redoubt-node")]
    assert len(owners) == 5 == len(set(owners)), owners


@pytest.mark.root
def test_twins_on_one_volume_are_told_which_variable_to_set(world, containers):
    volume = world.dir / "data"
    volume.mkdir()
    variables = dict(folder=volume, REDIS_REPLICATION_MODE="master")
    first = containers("first", port=26379, **variables)
    in_network(first, "10.99.0.1")
    first.start(wait=False)
    wait_until(lambda: "Ready to accept" in first.log(), "the first has the folder")
    second = containers("second", port=26379, **variables)
    in_network(second, "10.99.0.2")
    said = second.fails()
    assert "is in use" in said and "set REDOUBT_NODE_NAME" in said, said
    second.environment["REDOUBT_NODE_NAME"] = "second"
    second.start(wait=False)
    wait_until(lambda: (volume / "node-1" / "redoubt-node").exists(), "a name of its own is enough")


def as_user(container, uid):
    """What `user:` does in a compose file."""
    closed = [str(folder) for folder in (ROOT, *ROOT.parents) if not folder.stat().st_mode & 0o001]
    if closed:
        pytest.skip(f"user {uid} can't reach the checkout: chmod o+x {' '.join(closed)}")
    container.prefix = ["setpriv", "--reuid", str(uid), "--regid", str(uid), "--clear-groups", "--pdeathsig", "KILL"]
    return container


@pytest.mark.parametrize("users, owner, mode", [((0, 999), 999, 0o755), ((999, 1001), 0, 0o777), ((1001, 999), 0, 0o1777)])
@pytest.mark.root
def test_services_of_different_users_on_one_volume(world, containers, users, owner, mode):
    """Who may not write another one's files still sees that the folder is taken."""
    volume = world.dir / "data"
    volume.mkdir()
    os.chown(volume, owner, owner)
    os.chmod(volume, mode)
    nodes = [
        as_user(containers(f"node-{uid}", ["redis-server"], folder=volume, REDOUBT_NODE_NAME=f"node-{uid}"), uid).start()
        for uid in users
    ]
    for node in nodes:
        node.cmd("SET", "whose", node.name)
        assert node.cmd("SAVE") == b"OK", node.log()
    for node in nodes:
        node.stop()
        node.start()
        assert node.cmd("GET", "whose") == node.name.encode()
    assert [node.config("dir") for node in nodes] == [str(volume), str(volume / "node-1")]
    # Started as another user, a node still finds its own.
    nodes[1].stop()
    as_user(nodes[1], 0).start()
    assert nodes[1].cmd("GET", "whose") == nodes[1].name.encode()


@pytest.mark.root
def test_no_room_beside_another_users_data(world, containers):
    volume = world.dir / "data"
    volume.mkdir()
    containers("first", ["redis-server"], folder=volume, REDOUBT_NODE_NAME="first").start()
    second = as_user(containers("second", ["redis-server"], folder=volume, REDOUBT_NODE_NAME="second"), 999)
    said = second.fails()
    assert "holds another node's data, and user 999 can't create its own directory" in said and "chown" in said, said


@pytest.mark.root
def test_a_folder_that_can_not_be_written(world, containers):
    """It runs without saving: no write is refused for want of a snapshot, and it ends in time."""
    volume = world.dir / "data"
    volume.mkdir()
    master = containers("master", ["redis-server"], folder=volume, REDOUBT_REPL_DISKLESS_SYNC_DELAY="0")
    as_user(master, 999).start()
    replica = as_user(
        containers("replica", ["redis-server", "--replicaof", "127.0.0.1", str(master.port)], folder=volume), 999
    ).start()
    wait_until(lambda: replica.cmd("ROLE")[3] == b"connected", "the replica follows")
    for node in (master, replica):
        assert "can't be written by user 999" in node.log() and 'runs with `save ""`' in node.log(), node.log()
        assert node.config("save") == ""
    assert master.cmd("SET", "a", "b") == b"OK"
    for node in (replica, master):
        node.stop()
    for variables, asked in (({"REDOUBT_SAVE": "900 1"}, "`save`"), ({"REDIS_AOF_ENABLED": "yes"}, "`appendonly yes`")):
        said = as_user(containers("asks", ["redis-server"], folder=volume, **variables), 999).fails()
        assert f"{asked} needs to write there" in said, said


def test_files_of_a_former_image_are_the_masters(world, containers):
    volume = world.dir / "data"
    volume.mkdir()
    port = free_port()
    old = subprocess.Popen(
        program("redis", "server") + ["--port", str(port), "--dir", str(volume)], stdout=subprocess.DEVNULL,
        preexec_fn=_die_with_parent,
    )
    wait_until(lambda: Raw("127.0.0.1", port, PATIENCE).command("PING") == b"PONG", "the old server answers")
    Raw("127.0.0.1", port, PATIENCE).command("SET", "old", "data")
    Raw("127.0.0.1", port, PATIENCE).command("SAVE")
    old.terminate()
    old.wait(PATIENCE)
    # The image's user is not who wrote this with a mode for its owner alone; uid 999 is both here and there.
    os.chmod(volume / "dump.rdb", 0o600)
    master_port = free_port()
    replica = containers(
        "replica", ["redis-server", "--replicaof", "127.0.0.1", str(master_port)], folder=volume,
    ).start()
    assert replica.config("dir") == str(volume / "node-1")
    master = containers("master", ["redis-server"], port=master_port, folder=volume).start()
    assert master.config("dir") == str(volume)
    assert master.cmd("GET", "old") == b"data"
    # The same node started in another way must not begin empty beside its data.
    master.stop()
    changed = containers("changed", ["redis-server"], folder=volume)
    said = changed.fails()
    assert f'REDOUBT_NODE_NAME="server port {master_port}"' in said, said
    changed.environment["REDOUBT_NODE_NAME"] = f"server port {master_port}"
    changed.start()
    assert changed.cmd("GET", "old") == b"data"


# --- where a sentinel keeps its state


def mounted(container, source, target, options=""):
    """Mounts one file over another, as an engine does for `./sentinel.conf:/etc/sentinel.conf`."""
    remount = f"mount -o remount,bind,ro {target} && " if options == "ro" else ""
    script = f'mount --make-rprivate / && mount --bind {source} {target} && {remount}exec "$@"'
    container.prefix = ["unshare", "--mount", "sh", "-c", script, "sh"]


@pytest.fixture
def tutorial(world):
    """The tutorial's file, and a place to mount it to."""
    source, target = world.dir / "sentinel.conf", world.dir / "mounted.conf"
    shutil.copy(TUTORIAL, source)
    target.write_text("")
    return source, target


@pytest.mark.root
def test_the_tutorials_file_mounted_by_itself_is_rewritten_in_place(world, containers, tutorial):
    """redis/docker-library-redis#287: rename over a mount point is EBUSY."""
    source, target = tutorial
    before = source.read_text()
    (world.dir / "data").mkdir()
    node = containers("sentinel", ["redis-sentinel", str(target)], folder=world.dir / "data")
    mounted(node, source, target)
    node.start()
    myid = node.cmd("SENTINEL", "MYID").decode()
    wait_until(lambda: f"sentinel myid {myid}" in source.read_text(), "the state is in the mounted file")
    kept = source.read_text()
    for line in before.splitlines():
        assert line in kept.splitlines(), line
    assert "taken as a comment" in node.log()
    waiting = "Failed to resolve hostname 'redis-master': waiting until it resolves"
    wait_until(lambda: waiting in node.log(), "the lookup has failed")
    assert node.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == [b"redis-master", b"6379"]
    node.stop(signal.SIGKILL)
    node.start()
    assert node.cmd("SENTINEL", "MYID").decode() == myid
    assert "not able to save" not in node.log()


def test_what_sentinel_set_has_changed_outlives_a_restart(world, containers, tutorial):
    """Variables and a file that the sentinel writes: the variables count once, and again when they change."""
    source, _ = tutorial
    node = containers(
        "sentinel", ["redis-sentinel", str(source)], REDIS_PASSWORD="first", REDIS_SENTINEL_QUORUM="3",
        REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS="7000", REDIS_SENTINEL_ANNOUNCE_PORT="7",
    ).start()

    def settings():
        fields = node.cmd("SENTINEL", "MASTER", "mymaster")
        fields = dict(zip(fields[::2], fields[1::2]))
        node.cmd("SENTINEL", "FLUSHCONFIG")
        return fields[b"quorum"], fields[b"down-after-milliseconds"], "auth-pass mymaster second" in source.read_text()

    assert settings() == (b"3", b"7000", False)
    node.cmd("SENTINEL", "SET", "mymaster", "quorum", "1", "down-after-milliseconds", "9000", "auth-pass", "second")
    for _ in range(2):
        node.stop()
        node.start()
        assert settings() == (b"1", b"9000", True)
    text = source.read_text()
    assert text.count("announce-port") == text.count("# Digest of the variables") == text.count(f"port {node.port}") == 1, text
    node.stop()
    node.environment["REDIS_PASSWORD"] = "third"
    node.start()
    assert settings() == (b"3", b"7000", False)


@pytest.mark.root
def test_a_read_only_mount_sends_the_state_to_dir(world, containers, tutorial):
    """With a read-only ConfigMap the state was lost, and an old master named after a restart."""
    source, target = tutorial
    (world.dir / "data").mkdir()
    node = containers("sentinel", ["redis-sentinel", str(target)], folder=world.dir / "data")
    mounted(node, source, target, "ro")
    node.start()
    myid = node.cmd("SENTINEL", "MYID")
    node.cmd("SENTINEL", "SET", "mymaster", "auth-pass", "changed")
    node.cmd("SENTINEL", "FLUSHCONFIG")
    node.stop()
    assert source.read_text() == TUTORIAL.read_text()
    assert node.log().count("This sentinel's state is kept in") == 1
    state = (world.dir / "data" / "sentinel.conf")
    assert state.stat().st_mode & 0o077 == 0, "it holds passwords"
    assert "auth-pass mymaster changed" in state.read_text()
    node.start()
    assert node.cmd("SENTINEL", "MYID") == myid
    # An edited configuration counts, what was learnt stays.
    node.stop()
    source.write_text(TUTORIAL.read_text().replace("masterpass", "edited").replace("6379 2", "6379 3"))
    node.start()
    assert node.cmd("SENTINEL", "MYID") == myid
    fields = node.cmd("SENTINEL", "MASTER", "mymaster")
    assert dict(zip(fields[::2], fields[1::2]))[b"quorum"] == b"3"
    node.cmd("SENTINEL", "FLUSHCONFIG")
    assert "auth-pass mymaster edited" in state.read_text()


@pytest.mark.root
def test_outside_of_a_container_too(world, tutorial):
    """A plain redis-sentinel on a read-only mount: EROFS is no reason to stop."""
    source, target = tutorial
    port = free_port()
    data = world.dir / "data"
    data.mkdir()
    script = (
        f'mount --make-rprivate / && mount --bind {source} {target} && mount -o remount,bind,ro {target} && exec "$@"'
    )
    process = subprocess.Popen(
        ["unshare", "--mount", "sh", "-c", script, "sh", *program("redoubt", "sentinel"), str(target), "--port", str(port),
         "--dir", str(data)], stdout=subprocess.DEVNULL, preexec_fn=_die_with_parent,
    )
    try:
        wait_until(lambda: Raw("127.0.0.1", port, PATIENCE).command("PING"), "it answers")
        assert (data / "sentinel.conf").exists()
    finally:
        process.kill()
        process.wait()


@pytest.mark.root
def test_three_sentinels_that_mount_one_file(world, containers, tutorial):
    """With Redis they write over each other's state; here one has the file, the others their folders."""
    source, target = tutorial
    nodes = []
    for number in (1, 2, 3):
        data = world.dir / f"data-{number}"
        data.mkdir()
        node = containers(f"sentinel-{number}", ["redis-sentinel", str(target)], folder=data)
        mounted(node, source, target)
        nodes.append(node.start())
    ids = [node.cmd("SENTINEL", "MYID") for node in nodes]
    assert len(set(ids)) == 3
    for node in nodes:
        node.stop()
    for node in reversed(nodes):
        node.start()
    assert [node.cmd("SENTINEL", "MYID") for node in nodes] == ids


def test_a_script_that_can_not_run_is_an_error_at_the_start(world, containers):
    script = world.dir / "notify"
    script.write_text("#!/no/such/shell\n")
    script.chmod(0o755)
    said = containers(
        "sentinel", REDIS_MASTER_SET="m", REDIS_MASTER_HOST="127.0.0.1", REDOUBT_SENTINEL_NOTIFICATION_SCRIPT=str(script),
    ).fails()
    assert "/no/such/shell" in said and "with-shell" in said, said


def test_extra_ports(world, containers):
    more = free_port()
    node = containers("node", REDOUBT_EXTRA_PORTS=str(more)).start()
    assert Raw("127.0.0.1", more, PATIENCE).command("PING") == b"PONG"
    assert node.config("extra-ports") == str(more)
    # A change of `port` leaves the other sockets alone.
    assert node.cmd("CONFIG", "SET", "port", str(free_port())) == b"OK"
    assert Raw("127.0.0.1", more, PATIENCE).command("PING") == b"PONG"


def test_address_views_from_the_environment(world, containers):
    """One variable per node, also over several lines; what is wrong with it is said with its name."""
    more = free_port()
    node = containers(
        "node", REDOUBT_ANNOUNCE_VIEW=f"outside address 127.0.0.1:36379 client-net gateway\n  lan listener {more} user app\n"
    ).start()
    said = f"outside address 127.0.0.1:36379 client-net gateway lan listener {more} user app"
    assert node.config("announce-view") == said
    assert Raw("127.0.0.1", more, PATIENCE).command("PING") == b"PONG"
    assert b"announced_views:outside=127.0.0.1:36379\r\n" in node.cmd("INFO", "replication")
    assert "REDOUBT_ANNOUNCE_VIEW" in containers("wrong", REDOUBT_ANNOUNCE_VIEW="outside 127.0.0.1:36379").fails()
    sentinel = containers(
        "sentinel", REDIS_MASTER_SET="group", REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(node.port),
        REDOUBT_ANNOUNCE_VIEW="outside client-net 127.0.0.1/32",
    ).start()
    get = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "group")
    wait_until(lambda: sentinel.cmd(*get) == [b"127.0.0.1", b"36379"], "the sentinel knows the node's further address")


# --- files that the server has rewritten


def test_the_password_of_the_environment_goes_before_a_rewritten_file(world, containers):
    (world.dir / "r.conf").write_text("save 60 1\n")
    node = containers("node", ["r.conf"], REDOUBT_SAVE="900 1", REDOUBT_REQUIREPASS="").start()
    for password in "old", "new":
        assert node.cmd("CONFIG", "REWRITE") == b"OK"
        node.stop()
        node.environment["REDIS_PASSWORD"] = password
        assert node.start().cmd("PING") == b"PONG"
        assert "NOAUTH" in str(Raw("127.0.0.1", node.port).command("PING"))
    assert "WRONGPASS" in node.cmd("AUTH", "old")
    assert node.config("save") == "900 1"


def test_acl_load_keeps_the_password_of_the_environment(world, containers):
    (world.dir / "users.acl").write_text("user app on\n")
    node = containers("node", REDIS_PASSWORD="secret", REDOUBT_ACLFILE=str(world.dir / "users.acl")).start()
    assert node.cmd("ACL", "LOAD") == b"OK"
    assert "NOAUTH" in str(Raw("127.0.0.1", node.port).command("PING"))


def test_a_password_that_is_no_text_is_not_dropped(containers):
    assert "REDIS_PASSWORD: its value is not UTF-8" in containers("node", REDIS_PASSWORD=b"p\xe4ss").fails()


def test_nodes_that_share_a_volume_and_a_file_find_their_data(world, containers):
    (world.dir / "r.conf").write_text("appendonly yes\n")
    nodes = [containers(name, ["r.conf"], REDOUBT_NODE_NAME=name).start() for name in "ab"]
    for node in nodes:
        node.cmd("SET", "name", node.name)
        assert node.cmd("CONFIG", "REWRITE") == b"OK"
        node.stop()
    assert [node.start().cmd("GET", "name") for node in nodes] == [b"a", b"b"]
