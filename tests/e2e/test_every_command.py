"""What a master accepts, every copy can apply: a replica, the AOF and a backup end with the master's data.

The commands and their options come from COMMAND and COMMAND DOCS. A new write or option fails here until the tables
below have values with which it changes data.
"""

import itertools
import random
import re

import pytest

from backup_support import Archive, ask_all
from harness import PRODUCT, RELEASE, RELEASES, RespError, encode, text, wait_until

pytestmark = [pytest.mark.full, pytest.mark.redoubt_only]
FAR = 4_000_000_000
LIBRARY = """#!lua name=lib
redis.register_function('f', function(keys) return redis.call('DEL', keys[1]) end)
redis.register_function{function_name='read', callback=function() return 1 end, flags={'no-writes'}}"""
SCRIPT = "return redis.call('DEL', KEYS[1])"
DOCUMENT = '{"a":[1,[2],3],"format":[1,2],"b":true,"n":2,"s":"x","o":{"k":1,"o":{"k":2,"o":{}}}}'

# The commands that make a key for each group of commands. The key follows their first word.
FIXTURES = {
    "string": [["SET", 10]],
    "list": [["RPUSH", 3, 1, 2, 10]],
    "set": [["SADD", 1, 2, 10, "m"]],
    "sorted-set": [["ZADD", 1, "a", 1, "m", 3, "z"]],
    "hash": [["HSET", "f", 10, "other", 1]],
    "geo": [["GEOADD", 1, 1, "m", 1.001, 1, "n"]],
    "hyperloglog": [["PFADD", "x", "y"]],
    "json": [["JSON.SET", "$", DOCUMENT]],
    "bf": [["BF.ADD", "x"]],
    "stream": [["XADD", f"1-{n}", "f", n] for n in range(1, 7)],
}
FIXTURE_OF = {"sort": "list", "sort_ro": "list"}

# The values of an argument, by "command name", "group name", "name" or ":type".
VALUES = {
    ":string": ["m"], ":integer": [1], ":double": [1], ":pattern": ["*"],
    "seconds": [50_000, 500_000], "milliseconds": [50_000_000, 500_000_000],
    "unix-time-seconds": [FAR, 1], "unix-time-milliseconds": [FAR * 1000, 1],
    "timeout": [0.001], "cursor": [0], "field": ["f"], "element": [1], "pivot": [1], "member": ["m", "new"],
    "increment": [1, 2], "start": [0], "stop": [1], "offset": [0, 3], "bitmap value": [1], "encoding": ["u8"],
    "bitop operation": ["AND", "NOT", "ONE"], "pfdebug subcommand": ["TODENSE"], "index1": [2], "index2": [3],
    "ifeq-value": [10], "delifeq value": [10], "ifne-digest": ["0" * 16], "ifdne-digest": ["0" * 16],
    "lowerbound": [0], "upperbound": [10, 99], "restore ttl": [0, FAR * 1000], "restore-asking ttl": [0, FAR * 1000],
    "sorted-set min": [0, "-"], "sorted-set max": [2, "+"],
    "sorted-set start": [0, "-"], "sorted-set stop": [1, "+"],
    "geo member": ["m"], "geoadd longitude": [2], "longitude": [0, 1, 2], "latitude": [0, 1, 2],
    "radius": [500_000], "geosearch count": [1, 3], "geosearchstore count": [1, 3],
    "stream id": ["1-1", "1-2", "1-5", "2-1"], "xreadgroup id": [">", 0], "stream start": ["-"], "stream end": ["+"],
    "group": ["g"], "groupname": ["g", "new"], "consumer": ["c"], "consumername": ["c", "new"], "min-idle-time": [0],
    "threshold": [1, 2], "last-id": ["9-9"], "entries_added": [99], "max_deleted_entry_id": ["1-1"],
    "stream-id": ["1-1"],
    "stream milliseconds": [1], "stream count": [1, 100], "idmp-duration": [5000], "idmp-maxsize": [7],
    "path": [
        "$.a", ".n", "$.b", "$.s", "$.s ", "$..o", "$[?(@k==1)] .k", "$.a[-0]", "$", "format", "$.new", "$.b ", "$. n",
    ],
    "json value": [1, '"y"', '{"z":[0.5]}', "[0.5]"],
    "item": ["new"], "error": [0.01], "error_rate": [0.01], "capacity": [50],
    "bf.scandump iterator": [0],
    "script": [SCRIPT, "return 1"], "function": ["f", "read"], "function-code": [LIBRARY], "library-name": ["lib"],
    "host": ["127.0.0.1"], "migrate timeout": [30_000], "migrate username": ["default"],
}

# Options that need only succeed, because the command stores nothing with them.
READING = {"WITHCOORD", "WITHDIST", "WITHHASH", "COPY"}
# Writes, and options of them, that these servers cannot run.
LEFT_OUT = {
    "trimslots": "needs a cluster; see test_slot_moves.py",
    "cluster|flushslot": "needs a cluster; see test_slot_moves.py",
    "migrate AUTH": "the target has no password, and only the DEL is logged",
}
# They run first, because they would hide what earlier commands did.
CLEARING = ("flushall", "flushdb", "swapdb")


def tokens(arguments):
    return {token for it in arguments for token in [it.get("token"), *tokens(it.get("arguments", []))] if token}


class Key(int):
    """Stands for the command's nth key."""


class Command:
    def __init__(self, info, doc, values):
        self.name, self.group, self.arguments = info[0], doc["group"], doc.get("arguments", [])
        self.flags, self.values = info[2], values
        self.is_write = "write" in self.flags or self.name in ("eval", "evalsha", "fcall", "pfcount")

    def draw(self, rng):
        """Random words, the options among them, and the state of the keys."""
        words, used, keys = self.name.split("|"), set(), itertools.count()

        def put(argument):
            if "optional" in argument.get("flags", []) and rng.random() < 0.6:
                return
            kind, name, parts = argument["type"], argument["name"], argument.get("arguments", [])
            if "token" in argument:
                words.append(argument["token"])
                used.add(argument["token"])
            if kind == "oneof":
                for _ in range(1 + ("multiple" in argument.get("flags", []))):
                    put(rng.choice(parts))
            elif kind == "block":
                for part in parts:
                    for _ in range(3 if part["name"] == "vertex" else 1):
                        put(part)
            elif kind == "key":
                words.append(Key(next(keys)))
            elif kind != "pure-token":
                names = [f"{self.name} {name}", f"{self.group} {name}", name, f":{kind}"]
                words.append(rng.choice(next(self.values[it] for it in names if it in self.values)))

        for argument in self.arguments:
            # A polygon takes no centre.
            if argument["name"] != "from" or rng.random() < 0.7:
                put(argument)
        return words, used, rng.choice(["present", "expiring", "missing", "first"])

    def prepare(self, words, state, prefix):
        """The commands that make fresh keys, and the words with the names of those keys."""
        kind = FIXTURE_OF.get(self.name, self.group if self.group in FIXTURES else "string")
        setup = []
        if self.name in ("function|load", "function|restore"):
            setup.append(["FUNCTION", "FLUSH"])
        elif self.group == "scripting":
            setup.append(["FUNCTION", "LOAD", "REPLACE", LIBRARY])
        for number in [word for word in words if isinstance(word, Key)]:
            key = f"{prefix} {number}"
            if state == "missing" or (state == "first" and number > 0):
                continue
            setup += [[name, key, *rest] for name, *rest in FIXTURES[kind]]
            if kind == "stream":
                setup.append(["XGROUP", "CREATE", key, "g", 0])
                setup.append(["XREADGROUP", "GROUP", "g", "c", "COUNT", 2, "STREAMS", key, ">"])
                setup.append(["XACK", key, "g", "1-1"])
            if state == "expiring":
                setup += [["EXPIRE", key, 100_000], *[["HEXPIRE", key, 100_000, "FIELDS", 1, "f"]] * (kind == "hash")]
        return setup, [f"{prefix} {word}" if isinstance(word, Key) else word for word in words]


def commands_of(master, target):
    """Every write, and every other command that takes keys."""
    ask = master.raw(proto=3).command
    ask("SET", "sample", 10)
    ask("BF.ADD", "filter", "x")
    ask("FUNCTION", "LOAD", LIBRARY)
    values = VALUES | {
        "port": [target.port], "serialized-value": [ask("DUMP", "sample")], "ifdeq-digest": [ask("DIGEST", "sample")],
        "sha1": [ask("SCRIPT", "LOAD", script) for script in VALUES["script"]],
        "function|restore serialized-value": [ask("FUNCTION", "DUMP")],
        "bf.loadchunk data": [ask("BF.SCANDUMP", "filter", 0)[1]],
    }
    docs, found = text(ask("COMMAND", "DOCS")), []
    for top in text(ask("COMMAND")):
        for info in top[9] or [top]:
            doc = docs[top[0]]["subcommands"][info[0]] if top[9] else docs[top[0]]
            if "write" in info[2] or (info[8] and doc["group"] not in ("pubsub", "transactions")):
                found.append(Command(info, doc, values))
    assert len(found) > 200
    return sorted((it for it in found if it.name not in LEFT_OUT), key=lambda it: (it.name not in CLEARING, it.name))


def run(connection, setup, requests):
    """The last reply, and whether the requests have added to the log."""
    everything = [*setup, ["ROLE"], *requests, ["ROLE"]]
    connection.send(b"".join(encode(*words) for words in everything))
    replies = [connection.read() for _ in everything]
    assert not any(isinstance(reply, RespError) for reply in replies[:len(setup)]), (setup, replies)
    return replies[-2], replies[-1][1] != replies[len(setup)][1]


def examples_of(command, connection, numbers):
    """Draws until the command and each option succeed, for a write with an effect. Also returns what never did."""
    rng, examples, seen = random.Random(command.name), [], set()
    wanted = {command.name} | {it for it in tokens(command.arguments) if f"{command.name} {it}" not in LEFT_OUT}
    for count in range(1000):
        if not wanted and count >= (40 if command.group == "json" else 6) * command.is_write:
            break
        words, used, state = command.draw(rng)
        setup, request = command.prepare(words, state, next(numbers))
        reply, is_logged = run(connection, setup, [request])
        if isinstance(reply, RespError):
            continue
        covered = wanted & ({command.name} | used if is_logged or not command.is_write else READING & used)
        if covered or (is_logged and count < 40 and repr(words) not in seen):
            examples.append((words, state))
        wanted -= covered
        seen.add(repr(words) if is_logged else None)
    return examples, wanted


def ways(command, words):
    """The name, protocol and requests of each way to send a command."""
    for protocol in (2, 3):
        yield "alone", protocol, [words]
        if "no_multi" not in command.flags:
            yield "multi", protocol, [["MULTI"], words, ["EXEC"]]
        if "noscript" not in command.flags:
            script = f"redis.setresp({protocol}) redis.call(unpack(ARGV))"
            yield "script", 5 - protocol, [["EVAL", script, 0, *words]]


def without_clocks(value):
    """XINFO STREAM, without what depends on the moment of a read or on the encoding."""
    if isinstance(value, dict):
        local = (b"seen-time", b"active-time", b"radix-tree-keys", b"radix-tree-nodes")
        return {name: without_clocks(item) for name, item in value.items() if name not in local}
    return [without_clocks(item) for item in value] if isinstance(value, list) else value


def state_of(node):
    connection, found = node.raw(proto=3), {}
    more = {b"hash": ("HPEXPIRETIME", "{}", "FIELDS", 1, "f"), b"stream": ("XINFO", "STREAM", "{}", "FULL")}
    for db in range(4):
        keys = ask_all(connection, [("SELECT", db), ("KEYS", "*")])[1]
        for at in range(0, len(keys), 500):
            some = keys[at:at + 500]
            kinds = ask_all(connection, [("TYPE", key) for key in some])
            reads = [
                [key if word == "{}" else word for word in more.get(kind, ("TYPE", "{}"))]
                for key, kind in zip(some, kinds, strict=True)
            ]
            columns = [
                connection.command("DEBUG", "DIGEST-VALUE", *some),
                ask_all(connection, [("PEXPIRETIME", key) for key in some]),
                without_clocks(ask_all(connection, reads)),
            ]
            found |= {(db, key): row for key, *row in zip(some, *columns, strict=True)}
    return found | {"functions": connection.command("FUNCTION", "LIST", "WITHCODE")}


def assert_same(expected, node):
    found = state_of(node)
    differing = sorted((key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key)), key=str)
    assert not differing, (node.name, differing[:20], expected.get(differing[0]), found.get(differing[0]))


LAST_RELEASE = pytest.param(RELEASE, marks=[
    pytest.mark.upgrade, pytest.mark.skipif(not RELEASES[RELEASE], reason="needs the last release"),
])


@pytest.mark.parametrize("replica_kind", [PRODUCT, LAST_RELEASE])
def test_every_copy_applies_every_command(world, replica_kind):
    quiet = ["replication-mode async", "repl-ping-replica-period 3600", "repl-timeout 7200"]
    master, target = world.server(PRODUCT, "appendonly yes", *quiet), world.server(PRODUCT)
    replica = world.server(replica_kind, f"replicaof 127.0.0.1 {master.port}", *quiet)
    replica.wait_link_up()
    connections, numbers = {protocol: master.raw(proto=protocol) for protocol in (2, 3)}, itertools.count()
    chosen = [(it, *examples_of(it, connections[3], numbers)) for it in commands_of(master, target)]
    uncovered = {it.name: wanted for it, _, wanted in chosen if wanted}
    assert not uncovered, f"These never took effect. Add VALUES for them: {uncovered}"

    master.cmd("FLUSHALL")
    archive = Archive(world)
    archive.follow(master)
    for command, examples, _ in chosen:
        for words, state in examples:
            for index in range(len(list(ways(command, words)))):
                setup, request = command.prepare(words, state, f"{command.name} {next(numbers)}")
                way, protocol, requests = list(ways(command, request))[index]
                reply, _ = run(connections[protocol], setup, requests)
                replies = reply if isinstance(reply, list) else [reply]
                for error in [it for it in replies if isinstance(it, RespError)]:
                    assert re.search("on RESP2|not allowed|contains a number", error), (way, protocol, request, error)

    expected, offset = state_of(master), master.offset()
    wait_until(lambda: replica.offset() >= offset or "CRITICAL" in replica.log(), "the replica has caught up")
    assert "CRITICAL" not in replica.log() and master.info("stats")["sync_full"] == "2"
    assert_same(expected, replica)
    archive.wait_current()
    ask_all(target.raw(), [["FLUSHALL"]])
    archive.restore(target)
    assert_same(expected, target)
    assert master.info("persistence")["aof_rewrites"] == "0"
    master.restart()
    assert "CRITICAL" not in master.log()
    assert_same(expected, master)
