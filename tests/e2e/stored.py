"""Data directories that a release wrote (tests/fixtures), and the nodes that run on a copy of one.

Each release has one archive, with a directory for each fixture. A fixture is byte for byte what the release
left, without logs and with its own path replaced by PLACEHOLDER in configuration files.
`fixture.json` holds each node's command line and what the release reported before it stopped.
Ports are part of the stored state, so each fixture has fixed ones, below those that `free_port` hands out.
"""

import fcntl
import hashlib
import json
import os
import shutil
import socket
import tempfile

import redis

from backup_support import Archive
from harness import ROOT, RespError, SentinelNode, Server, redoubt_binary, text, wait_until
from node_support import PASSWORD, plan
from shards_support import Shards

PACKED = ROOT / "tests" / "fixtures"
PLACEHOLDER = "/FIXTURE"


def unpack():
    """Unpacks the archives once for all test processes, into a directory that is named after their contents."""
    archives = sorted(PACKED.glob("*.tar.xz"))
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in archives)).hexdigest()[:16]
    target = ROOT / "target" / "fixtures" / digest
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            scratch = tempfile.mkdtemp(dir=target.parent)
            for path in archives:
                shutil.unpack_archive(path, scratch)
            os.rename(scratch, target)
    return target


FIXTURES = unpack()


class Node(Server, SentinelNode):
    """A data node or sentinel with a fixed port, directory, command line and environment."""

    def __init__(self, world, name, port, directory, args, variables, password):
        self.world, self.name, self.port, self.args, self.password = world, name, port, args, password
        self.kind, self.ip, self.host, self.tls_port, self.process = "redoubt", "127.0.0.1", None, None, None
        self.dir, self.log_path = world.dir / "data" / directory, world.dir / f"{name}.log"
        self.environment = {"PATH": os.environ["PATH"], **variables}
        self.dir.mkdir(parents=True, exist_ok=True)
        world.processes.append(self)

    def command(self):
        return [redoubt_binary(), *self.args]


def machines_at(world, first_port, *args, count=3, has_console=True):
    """Up to three machines of `redoubt node` on nine fixed ports. A tenth is the first machine's console."""
    machines = plan(world, *args, *["--expect", 1] * (count == 1), count=count)
    for number, machine in enumerate(machines):
        machine.port, machine.data_port, machine.sentinel_port = range(first_port + number, first_port + 9, 3)
        machine.data = world.dir / "data" / f"machine-{number}"
    if has_console:
        machines[0].args += ["--http-port", first_port + 9]
    return machines


def machines_from(source):
    """Three machines that move in from this node, on the nine ports after its own."""
    return machines_at(source.world, source.port + 1, "--from", f"{source.ip}:{source.port}", has_console=False)


def shards_at(world, first_port, *args, spares=1):
    """Two shards and spares, with database 2 spread. All but their client ports lie below the other fixtures'."""
    shards = Shards(world, 2, "--spread", 2, *args, count=6 + spares)
    for number, machine in enumerate(shards.machines):
        ports = [first_port + number - distance for distance in (0, 500, 1000, 1500)]
        machine.port, machine.data_port, machine.sentinel_port, machine.bus_port = ports
        machine.args[machine.args.index("--cluster-port") + 1] = machine.bus_port
        machine.data = world.dir / "data" / f"machine-{number}"
    return shards


def own_archive(world):
    """An archive inside the fixture, and the options with which machines write it."""
    archive = Archive(world, world.dir / "data" / "archive")
    archive.location.mkdir(parents=True, exist_ok=True)
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    return archive, ["--backup-to", archive.location, "--backup-keep", "5000w"]


def shard_layout(shards):
    """What a group with shards must remember: each machine's shard, and each shard's whole databases."""
    status = shards.settle()
    return {
        "machines": {str(entry["port"]): entry["shard"] for entry in status["machines"]},
        "databases": {str(shard["number"]): shard["databases"] for shard in status["shards"]},
    }


def releases_with(name):
    """The releases that have this fixture."""
    return sorted(path.parent.name for path in FIXTURES.glob(f"*/{name}"))


def replace_path(directory, old, new):
    for path in directory.rglob("*.conf"):
        path.write_bytes(path.read_bytes().replace(os.fsencode(old), os.fsencode(new)))


def thaw(world, fixture):
    """Copies a fixture into the world. Returns its recorded facts, followed by its nodes, which are not started."""
    # Tests of one fixture take turns at its ports. The kernel frees an abstract socket's name with its process.
    lock = socket.socket(socket.AF_UNIX)
    world.locks.append(lock)
    wait_until(lambda: lock.bind(f"\0redoubt-fixture-{fixture.name}") is None, "the fixture's ports are free", 600)
    shutil.copytree(fixture, world.dir / "data", ignore=shutil.ignore_patterns("fixture.json"))
    replace_path(world.dir / "data", PLACEHOLDER, world.dir / "data")
    recorded = json.loads((fixture / "fixture.json").read_text())
    for launch in recorded["nodes"]:
        # Fails if another program has the port: the nodes must not take it for their peer.
        socket.create_server(("127.0.0.1", launch["port"])).close()
    return recorded["facts"], *(Node(world, **launch) for launch in recorded["nodes"])


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _stream(ask, key):
    info = pairs(ask("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = [
        (group["name"], group["last-delivered-id"], group["pending"], [pairs(c)["name"] for c in group["consumers"]])
        for group in map(pairs, info["groups"])
    ]
    return [info[name] for name in ("entries", "last-generated-id", "max-deleted-entry-id", "entries-added")], groups


def _hash(ask, key):
    fields = sorted(ask("HKEYS", key))
    return fields, ask("HMGET", key, *fields), ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)


READERS = {
    "string": lambda ask, key: ask("GET", key),
    "list": lambda ask, key: ask("LRANGE", key, 0, -1),
    "set": lambda ask, key: sorted(ask("SMEMBERS", key)),
    "zset": lambda ask, key: ask("ZRANGE", key, 0, -1, "WITHSCORES"),
    "hash": _hash,
    "stream": _stream,
    "ReJSON-RL": lambda ask, key: ask("JSON.GET", key, "$"),
    "MBbloom--": lambda ask, key: (ask("BF.INFO", key), ask("BF.MEXISTS", key, *range(2000))),
}


def contents(node):
    """Each key's type, expiry and value (hashed) and each function library, as a client reads them."""
    connection, found = node.raw(), {}

    def ask(*command):
        reply = text(connection.command(*command))
        if isinstance(reply, RespError):
            raise redis.ResponseError(reply)
        return reply

    for database in node.info("keyspace"):
        assert ask("SELECT", database.removeprefix("db")) == "OK"
        for key in ask("KEYS", "*"):
            kind = ask("TYPE", key)
            value = hashlib.sha256(json.dumps(READERS[kind](ask, key)).encode()).hexdigest()[:16]
            found[f"{database} {key}"] = f"{kind} {ask('PEXPIRETIME', key)} {value}"
    for library in map(pairs, ask("FUNCTION", "LIST", "WITHCODE")):
        found[f"library {library['library_name']}"] = library["library_code"]
    connection.close()
    return found


def sentinel_state(sentinel):
    """What a sentinel must remember over a restart."""
    master = sentinel.master_state()
    kept = ("ip", "port", "quorum", "config-epoch", "down-after-milliseconds", "failover-timeout", "parallel-syncs")
    replicas, peers = (map(pairs, sentinel.cmd("SENTINEL", kind, "mymaster")) for kind in ("REPLICAS", "SENTINELS"))
    return {
        "id": sentinel.cmd("SENTINEL", "MYID"),
        "master": {name: master[name] for name in kept},
        "replicas": sorted(replica["name"] for replica in replicas),
        "peers": sorted(f"{peer['runid']} {peer['port']}" for peer in peers),
    }


def cluster_state(node):
    """What a cluster node must remember: everyone's id, address, master and slots, and the epochs."""
    rows = [line.split() for line in node.cmd("CLUSTER", "NODES").splitlines()]
    return {
        "id": node.cmd("CLUSTER", "MYID"),
        "nodes": sorted(" ".join([row[0], row[1], row[3], row[6], *row[8:]]) for row in rows),
        "epochs": [line for line in node.cmd("CLUSTER", "INFO").split() if "_epoch:" in line],
    }
