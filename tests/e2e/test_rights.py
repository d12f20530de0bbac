"""Restricted users send random commands to every port, and must neither see nor change what their rights exclude."""

import contextlib
import os
import random
import socket

import pytest

from group_shapes import Group
from harness import encode
from node_support import PASSWORD, SETTLE
from test_node_from import address, follow, source

pytestmark = pytest.mark.redoubt_only
SEED, ROUNDS = int(os.environ.get("E2E_RIGHTS_SEED", "1")), int(os.environ.get("E2E_RIGHTS_ROUNDS", "100"))
DATABASES = range(4)
# No command names the second key, so only a walk can reveal it.
GUARDED = {"guarded": "SECRET-VALUE", "UNLISTED-NAME": "SECRET-VALUE"}
# Each user's rules, and the databases that hold the guarded keys.
USERS = {
    "cache": ("~* &* db=0 +@all -@admin", (1, 2, 3)),
    "jobs": ("~* &* db=1,3 +@all -@admin", (0, 2)),
    "tenant": ("~own* &* +@all -@admin -@dangerous", DATABASES),
}


def random_name(rng):
    return rng.choice(["", "", "{redoubt-pin0}", *(f"{{redoubt-db{db}}}" for db in (1, 2, 3))])


def data_command(rng, slots):
    key, other = (random_name(rng) + rng.choice(["guarded", "own"]) for _ in range(2))
    pattern, db = random_name(rng) + "*", rng.choice(DATABASES)
    return rng.choice([
        ("GET", key), ("SET", key, "changed"), ("DEL", key), ("DUMP", key), ("RENAME", key, other), ("MOVE", key, db),
        ("COPY", key, other, "REPLACE"), ("COPY", key, other, "DB", db, "REPLACE"), ("EXPIRE", key, 1000),
        ("KEYS", pattern), ("KEYS", "*"), ("RANDOMKEY",), ("FLUSHDB",), ("FLUSHDB", "ASYNC"), ("FLUSHALL",),
        ("SCAN", 0, "COUNT", rng.choice([250, 2000])), ("SCAN", 0, "MATCH", pattern, "COUNT", 2500),
        ("SCAN", "@0", "COUNT", 100_000), ("KEYS", "*", "@@0"), ("SWAPDB", db, 0), ("SELECT", db),
        ("CLUSTER", "GETKEYSINSLOT", rng.choice(slots), 10), ("SORT", other, "BY", "nosort", "GET", key),
    ])


def connection_command(rng, user):
    db = rng.choice(DATABASES)
    return rng.choice([
        ("HELLO", 2, "ROUTER"), ("HELLO", 2, "ROUTER"), ("INFO", "server"), ("READONLY",), ("ASKING",), ("RESET",),
        ("CLIENT", "SETNAME", "redoubt-stored-names"), ("ROUTER", "OWN", 0), ("ROUTER", "PLAIN"),
        ("ROUTER", "DATABASE", f"WHOLE:{db}"), ("ROUTER", "DATABASE", rng.choice([db, "SPREAD", f"SPREAD:{db}"])),
        ("AUTH", "default", "guess"), ("AUTH", "guess"), ("AUTH", user, "word"),
        ("HELLO", 2, rng.choice(["AUTH", "AUTH\0"]), "default", "guess"),
    ])


def random_commands(rng, user, slots):
    commands = [connection_command(rng, user) for _ in range(rng.randrange(4))]
    for _ in range(6):
        command = data_command(rng, slots)
        script = "EVAL", "return redis.pcall(unpack(ARGV))", *rng.choice([[0], [1, random_name(rng) + "own"]]), *command
        # The router stops matching replies after these two in a transaction.
        inner = rng.choice([connection_command(rng, user)] * 4 + [("SUBSCRIBE", "news"), ("CLIENT", "REPLY", "SKIP")])
        commands += rng.choice([
            [command], [command], [script], [connection_command(rng, user), command],
            [("MULTI",), inner, *rng.choice([[], [command]]), (rng.choice(["EXEC", "DISCARD"]),)],
        ])
    return commands


def replies(machine, port, user, commands):
    with contextlib.closing(machine.connect(port)) as connection:
        connection.send(b"".join(encode(*it) for it in [("AUTH", user, "word"), *commands, ("QUIT",)]))
        if port == machine.sentinel_port:
            # It has no QUIT.
            connection.socket.shutdown(socket.SHUT_WR)
        return connection.read_all()


def guarded_data(admin, user):
    """What the user must not change."""
    found = {}
    for db in USERS[user][1]:
        assert admin.command("SELECT", db) == b"OK"
        keys = [key for key in admin.command("KEYS", "*") if not (user == "tenant" and b"own" in key)]
        found |= {(db, key): (admin.command("GET", key), admin.command("TTL", key)) for key in keys}
    return found


def attack(machine, ports, user, has_shards=False):
    rng, admin = random.Random(f"{SEED} {user}"), machine.raw(SETTLE)
    assert admin.command("FLUSHALL") == b"OK"
    for db in USERS[user][1]:
        assert admin.command("SELECT", db) == b"OK"
        assert all(admin.command("SET", *it) == b"OK" for it in GUARDED.items())
    names = ["{redoubt-pin0}", *(f"{{redoubt-db{db}}}" for db in DATABASES), *GUARDED]
    slots = [machine.at(machine.data_port, "CLUSTER", "KEYSLOT", it) for it in names] if has_shards else [0]
    before, has_served = guarded_data(admin, user), False
    for _ in range(ROUNDS):
        for target, port in ports:
            commands = random_commands(rng, user, slots)
            answer = replies(target, port, user, commands)
            has_served |= answer.count(b"+OK") > 2
            # As in Redis, key patterns do not keep a walk from listing names.
            assert b"SECRET" not in answer and (user == "tenant" or b"UNLISTED" not in answer), (port, commands)
            assert guarded_data(admin, user) == before, (port, commands)
    assert has_served
    admin.close()


def ports_of(machines):
    return [(it, port) for it in machines for port in (it.port, it.data_port, it.sentinel_port)]


@pytest.mark.parametrize(("shape", "args"), [
    pytest.param("one", [], marks=pytest.mark.full), pytest.param("three", [], marks=pytest.mark.full),
    ("shards", ["--spread", "0,3"]), pytest.param("shards", [], marks=pytest.mark.full),
])
def test_no_command_leaves_the_rights_of_its_user(world, shape, args):
    group = Group(world, shape, *args).start()
    machines = group.members()[:2]
    for user, (rules, _) in USERS.items():
        assert machines[0].cmd("ACL", "SETUSER", user, "on", ">word", *rules.split()) == "OK"
        attack(machines[0], ports_of(machines), user, group.has_shards)


@pytest.mark.parametrize("password", [None, pytest.param(PASSWORD, marks=pytest.mark.full)])
def test_no_login_during_a_move_gives_more_rights(world, password):
    old = source(world, f"user tenant on >word {USERS['tenant'][0]}", password=password)
    [machine] = follow(world, address(old), count=1)
    attack(machine, ports_of([machine]), "tenant")


@pytest.mark.parametrize("commands", [
    [("MULTI",), ("AUTH", "default", "guess"), ("EXEC",)],
    [("HELLO", 2, "AUTH\0", "default", "guess")],
    [("MULTI",), ("SUBSCRIBE", "news"), ("DISCARD",), ("RESET",)],
    [("MULTI",), ("SUBSCRIBE", "news"), ("DISCARD",), ("AUTH", "default", "guess")],
], ids=["transaction", "zero-byte", "tunnel-reset", "tunnel-login"])
@pytest.mark.full
def test_a_source_without_a_password_lends_its_default_user_to_nobody(world, commands):
    old = source(world, f"user tenant on >word {USERS['tenant'][0]}", password=None)
    old.cmd("SET", "guarded", "SECRET")
    [machine] = follow(world, address(old), count=1)
    assert b"SECRET" not in replies(machine, machine.port, "tenant", [*commands, ("GET", "guarded")])


def assert_own_databases_only(entry):
    for db in range(3):
        entry.client(db=db).set(f"key{db}", 1)
    for db in range(2):
        app = entry.client(db=db, username="app", password="word")
        assert (app.keys(), list(app.scan_iter()), app.dbsize()) == ([f"key{db}"], [f"key{db}"], 1)
        assert app.flushdb() and app.keys() == []
    assert entry.client(db=2).keys() == ["key2"]


@pytest.mark.full
def test_a_restricted_user_still_walks_and_flushes_its_own_databases(world):
    master = Group(world, "shards", "--spread", 0).start().members()[0]
    master.cmd("ACL", "SETUSER", "app", "on", ">word", "~*", "db=0,1", "+@all", "-@admin")
    for db in range(3):
        master.client(db=db).set(f"key{db}", 1)
    with contextlib.closing(master.connect(master.data_port)) as tool:
        tool.command("HELLO", 2, "AUTH", "app", "word", "SETNAME", "redoubt-stored-names")
        assert sorted(tool.command("KEYS", "*")) == [b"key0", b"{redoubt-db1}key1"] and tool.command("DBSIZE") == 2
    assert_own_databases_only(master)
