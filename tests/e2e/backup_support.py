"""Followers, a real S3 server, and a random load that records the data between its writes."""

import contextlib
import itertools
import json
import os
import random
import signal
import subprocess
import time
import urllib.request

import redis

from harness import PATIENCE, PRODUCT, RELEASES, Process, RespError, encode, free_port, redoubt_binary, wait_until
from machine import tool

RECOVERY = 3 * PATIENCE
# No test may fall back on the machine's AWS settings, or on the instance metadata service.
PLAIN_ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}


def now():
    return int(time.time() * 1000)


def moment():
    """A time that is later than every write so far, and earlier than every further one."""
    time.sleep(0.003)
    found = now()
    time.sleep(0.003)
    return found


def address(node):
    return f"{node.ip}:{node.port}"


class Follower(Process):
    def __init__(self, archive, seed, *args, interval="300ms", kind=PRODUCT):
        world = archive.world
        words = ["follow", address(seed), "--to", archive.location, "--interval", interval, *archive.args, *args]
        super().__init__(world, kind, "backup", f"follower-{len(world.processes)}", [], args=map(str, words))
        self.environment = archive.environment
        world.processes.append(self)
        self.start(wait=False)

    def command(self):
        return [RELEASES.get(self.kind) or redoubt_binary(), "backup", *self.args]

    def wait_exit(self):
        return self.process.wait(RECOVERY)


class Archive:
    """A directory, or a prefix on an S3 server. `args` go to every subcommand."""

    def __init__(self, world, location=None, s3=None, args=()):
        self.world, self.args = world, list(args)
        self.location = location or (f"s3://{s3.bucket}/some/prefix" if s3 else world.dir / "archive")
        self.environment = {**PLAIN_ENVIRONMENT, **(s3.variables if s3 else {})}
        assert s3 or not str(self.location).startswith("s3:")

    def run(self, subcommand, *args, status=0, answer=""):
        """Returns the standard output and error."""
        words = [redoubt_binary(), "backup", subcommand, self.location, *self.args, *args]
        result = subprocess.run(
            list(map(str, words)), input=answer, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            env=self.environment, timeout=2 * RECOVERY,
        )
        assert status is None or result.returncode == status, result.stdout
        return result.stdout

    def list(self):
        output = self.run("list", "--json", status=None)
        if not output.startswith("{"):
            raise OSError(output)
        return json.loads(output)

    def follow(self, seed, *args):
        """Starts a follower, and waits until the archive is up to date."""
        follower = Follower(self, seed, *args)
        self.wait_current()
        return follower

    def wait_current(self):
        wanted = now()
        wait_until(lambda: (self.list()["newest"] or 0) >= wanted, "the archive is up to date", RECOVERY, 0.2)

    def restore(self, target, *args, until=None, **options):
        when = ["--until", f"@{until / 1000:.3f}"] if until else []
        return self.run("restore", "--to", address(target), "--yes", *when, *args, **options)

    def hand_over(self, owner, *args, **options):
        return self.run("hand-over", "--to", address(owner), "--yes", *args, **options)

    def files(self, directory):
        return sorted((self.location / directory).iterdir())


class S3(Process):
    """SeaweedFS on loopback. Clients reach it through `proxy`, which can simulate an outage."""

    bucket = "backups"

    def __init__(self, world, data=None, args=(), actions=("Admin", "Read", "Write", "List")):
        super().__init__(world, "seaweedfs", "s3", f"s3-{len(world.processes)}", [], args=args)
        self.data = data or self.dir
        self.ports = {part: free_port() for part in ("master", "volume", "filer")} | {"s3": self.port}
        credentials = {"accessKey": "tester", "secretKey": "secret-of-the-test"}
        identities = [
            {"name": "tester", "credentials": [credentials], "actions": list(actions)},
            {"name": "anonymous", "actions": ["Admin"]},
        ]
        self.config_path.write_text(json.dumps({"identities": identities}))
        self.environment = PLAIN_ENVIRONMENT
        world.processes.append(self)
        self.start()
        self.proxy = world.proxy(self.port)
        self.variables = {
            "AWS_ACCESS_KEY_ID": credentials["accessKey"], "AWS_SECRET_ACCESS_KEY": credentials["secretKey"],
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.proxy.port}", "AWS_REGION": "us-east-1",
        }

    def command(self):
        ports = [f"-{part}.port={port}" for part, port in self.ports.items()]
        return [
            tool("weed"), "server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", f"-dir={self.data}", *ports,
            f"-master.dir={self.dir}", "-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=256",
            "-volume.max=30", "-volume.minFreeSpace=0", "-s3", f"-s3.config={self.config_path}", "-s3.port.iceberg=0",
            *self.args,
        ]

    def request(self, method, path, body=None):
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/{path}", body, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return opener.open(request, timeout=PATIENCE).status

    def wait_ready(self, timeout=RECOVERY):
        wait_until(lambda: self.request("PUT", self.bucket), "the S3 server has made the bucket", timeout, 0.5)
        wait_until(lambda: self.request("PUT", f"{self.bucket}/probe", b"x" * 9999), "it stores objects", timeout, 0.5)

    def set_down(self, is_down):
        self.proxy.refuse = is_down
        self.proxy.cut()


def ask_all(connection, commands):
    """Pipelined. An error reply is raised."""
    connection.socket.sendall(b"".join(encode(*words) for words in commands))
    replies = [connection.read() for _ in commands]
    for words, reply in zip(commands, replies, strict=True):
        if isinstance(reply, RespError) and not reply.startswith(("BUSYGROUP", "NOGROUP")):
            raise redis.ResponseError(f"{words}: {reply}")
    return replies


def pairs(flat):
    return zip(flat[::2], flat[1::2], strict=True)


# For each type, the command that reads a whole key, and the form in which its reply is compared.
READERS = {
    b"string": (("GET",), bytes),
    b"list": (("LRANGE", 0, -1), list),
    b"set": (("SMEMBERS",), set),
    b"hash": (("HGETALL",), lambda flat: dict(pairs(flat))),
    b"zset": (("ZRANGE", 0, -1, "WITHSCORES"), lambda flat: [(member, float(score)) for member, score in pairs(flat)]),
    b"stream": (("XRANGE", "-", "+"), tuple),
    b"ReJSON-RL": (("JSON.GET",), bytes),
    b"MBbloom--": (("DUMP",), bytes),
}


def contents(nodes, databases=(0,)):
    """The value and expiry time of each key on these masters, by plain read commands."""
    found = {}
    for node, db in itertools.product(nodes, databases):
        with contextlib.closing(node.raw()) as connection:
            _, keys = ask_all(connection, [("SELECT", db), ("KEYS", "*")])
            kinds = ask_all(connection, [("TYPE", key) for key in keys])
            kinds = dict(zip(keys, kinds, strict=True))
            reads = [(READERS[kind][0][0], key, *READERS[kind][0][1:]) for key, kind in kinds.items()]
            values = ask_all(connection, reads)
            times = ask_all(connection, [("PEXPIRETIME", key) for key in keys])
            for key, value, expire_at in zip(keys, values, times, strict=True):
                found[db, key] = READERS[kinds[key]][1](value), expire_at
            streams = [key for key in keys if kinds[key] == b"stream"]
            summaries = ask_all(connection, [("XPENDING", key, "group") for key in streams])
            for key, pending in zip(streams, summaries, strict=True):
                found[db, key] += (None if isinstance(pending, RespError) else pending,)
    return found


class Load:
    """Random writes of all types. `masters` returns the present masters; with several, they are a cluster."""

    TAGS = "abcdefgh"

    def __init__(self, masters, databases=(0,), seed=1):
        self.masters, self.databases, self.rng = masters, databases, random.Random(seed)
        self.recorded = []

    def commands(self, tag):
        """One write, or a transaction, on the keys of one slot."""
        rng = self.rng
        kinds = ("string", "number", "list", "set", "hash", "zset", "stream", "hll", "geo")
        string, number, items, members, fields, scores, stream, hll, geo = (
            f"{{{tag}}}{kind}{rng.randrange(2)}" for kind in kinds
        )
        word, count = f"w{rng.randrange(30)}", rng.randrange(1, 1000)
        any_key = rng.choice([string, items, fields, scores])
        read_group = ("XREADGROUP", "GROUP", "group", word, "STREAMS", stream, ">")
        script = "redis.call('RPUSH', KEYS[1], redis.call('INCR', KEYS[2]), redis.call('TIME')[2])"
        return rng.choice([
            [("SET", string, rng.randbytes(rng.choice([0, 10, 300, 20_000])))],
            [("SET", string, word, "EX", 100_000 + count)], [("APPEND", string, word)], [("SETBIT", string, count, 1)],
            [("INCRBY", number, count)], [("HINCRBYFLOAT", fields, "sum", count / 7)],
            [("RPUSH", items, word, count)], [("LPOP", items)], [("LMOVE", items, f"{{{tag}}}list0", "LEFT", "RIGHT")],
            [("SORT", members, "ALPHA", "STORE", items)], [("SADD", members, word, count)], [("SPOP", members)],
            [("HSET", fields, word, count)], [("HDEL", fields, word)], [("ZADD", scores, count / 8, word)],
            [("ZINCRBY", scores, 0.5, word)], [("ZPOPMIN", scores)],
            [("XADD", stream, "MAXLEN", "~", 50, "*", word, count)],
            [("XGROUP", "CREATE", stream, "group", 0, "MKSTREAM"), read_group],
            [("SET", hll, word), ("DEL", hll), ("PFADD", hll, word, count)],
            [("GEOADD", geo, count / 10, count / 20, word)],
            [("EXPIRE", any_key, 100_000 + count)], [("PERSIST", any_key)], [("UNLINK", any_key)],
            [("COPY", fields, f"{{{tag}}}copy", "REPLACE")], [("EVAL", script, 2, items, number)],
            [("MULTI",), ("INCR", number), ("LPUSH", items, word), ("PUBLISH", "news", word), ("EXEC",)],
        ])

    def write(self, count=20):
        """Waits for masters that take writes."""
        def attempt():
            masters = self.masters()
            tags, unserved = self.rng.choices(self.TAGS, k=count), set(self.TAGS)
            for node in masters:
                with contextlib.closing(node.raw()) as connection:
                    connection.socket.sendall(b"".join(encode("EXISTS", tag) for tag in self.TAGS))
                    own = {tag for tag in self.TAGS if not isinstance(connection.read(), RespError)}
                    unserved -= own
                    writes = []
                    for tag in filter(own.__contains__, tags):
                        writes += [("SELECT", self.rng.choice(self.databases)), *self.commands(tag)]
                    ask_all(connection, writes)
            if unserved:
                raise redis.RedisError(f"nobody serves {unserved}")
            return masters
        return wait_until(attempt, "the load is written", RECOVERY, 0.1)

    def record(self, count=20):
        """Writes, and then notes a moment with the data that it had."""
        def attempt():
            masters = self.write(count)
            data = contents(masters, self.databases)
            return moment(), data
        self.recorded.append(wait_until(attempt, "the data is recorded", RECOVERY))
        return self.recorded[-1]

    def check(self, archive, targets, recorded=None):
        """Restores each moment into these masters, and compares."""
        for when, data in recorded or self.recorded:
            archive.restore(targets[0], "--replace", until=when)
            assert contents(targets, self.databases) == data, f"at {when}:\n{archive.run('list')}"


def kill_at_random(follower, rng):
    time.sleep(rng.random() / 3)
    follower.stop(signal.SIGKILL)
