"""What port 6379 says about commands, functions and clients is what a single Redis would say."""

import pytest

from group_shapes import Group
from harness import RespError, encode, text, wait_until
from node_support import PASSWORD, SETTLE

pytestmark = pytest.mark.redoubt_only

LIBRARY = "#!lua name=app\nredis.register_function('one', function() return 1 end)"


def connect(machine, db=0):
    connection = machine.connect(machine.port)
    assert connection.command("AUTH", PASSWORD) == connection.command("SELECT", db) == b"OK"
    return connection


def last_mset(entries):
    """The machines' own logins are logged too, at any time."""
    return next(entry[3] for entry in entries if entry[3][0] == "MSET")


def test_the_logs_of_commands_name_keys_as_clients_do(world):
    group = Group(world, "shards", "--slowlog-log-slower-than", 0, "--commandlog-request-larger-than", 100).start()
    master, long_key = group.members()[0], "k" * 130
    for db in (0, 3):
        ask = connect(master, db).command
        assert ask("MSET", "a", "{redoubt-db3}value", long_key, 1) == b"OK"
        assert ask("EVAL", "return redis.call('GET', 'a')", 0) and ask("KEYS", "a*")
        mset = ["MSET", "a", "{redoubt-db3}value", "k" * 128 + "... (2 more bytes)", "1"]
        assert last_mset(text(ask("COMMANDLOG", "GET", -1, "large-request"))) == mset
        logged = [entry[3] for entry in text(ask("SLOWLOG", "GET", -1))]
        assert mset in logged and ["GET", "a"] in logged and ["KEYS", "a*"] in logged
        assert not [word for words in logged for word in words if "{redoubt-" in word and "value" not in word]
    # The data port knows only the stored names.
    assert last_mset(master.at(master.data_port, "COMMANDLOG", "GET", -1, "large-request"))[1] == "{redoubt-db3}a"


@pytest.mark.full
def test_a_repeated_change_of_functions_fails_on_every_shard(world):
    group = Group(world, "shards", "--spread", 9, shards=2).start()
    spread = connect(group.machines[0], 9)
    # Whole databases lie on both shards.
    for db in range(4):
        ask = connect(group.machines[db], db).command
        assert ask("FUNCTION", "LOAD", LIBRARY) == b"app"
        assert ask("FUNCTION", "LOAD", LIBRARY) == RespError("ERR Library 'app' already exists")
        assert "already exists" in str(ask("FUNCTION", "RESTORE", ask("FUNCTION", "DUMP")))
        assert ask("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"app"
        assert ask("FUNCTION", "DELETE", "app") == b"OK"
        assert ask("FUNCTION", "DELETE", "app") == RespError("ERR Library not found")
    calls = [("FCALL", "one", 1, key) for key in "abcd"]
    pipeline = [("FUNCTION", "LOAD", LIBRARY), *calls, ("FUNCTION", "FLUSH"), *calls]
    spread.send(b"".join(encode(*words) for words in pipeline))
    assert [spread.read() for _ in pipeline] == [b"app", *[1] * 4, b"OK", *[RespError("ERR Function not found")] * 4]


@pytest.mark.full
def test_a_change_of_functions_that_meets_a_failover_gets_the_right_reply(world):
    group = Group(world, "shards").start()
    master, _, last = group.members()
    assert connect(last).command("FUNCTION", "LOAD", LIBRARY) == b"app"
    changes = {
        ("LOAD", LIBRARY): RespError("ERR Library 'app' already exists"),
        ("DELETE", "missing"): RespError("ERR Library not found"),
        ("LOAD", LIBRARY.replace("app", "new").replace("one", "two")): b"new",
    }
    clients = [connect(last) for _ in changes]
    assert [client.command("SET", "link", 1) for client in clients] == [b"OK"] * 3
    master.pause()
    for client, words in zip(clients, changes, strict=True):
        client.send(encode("FUNCTION", *words))
    assert [client.read() for client in clients] == list(changes.values())


@pytest.mark.parametrize(("shape", "mode"), [
    ("three", "sync"),
    pytest.param("three", "async", marks=pytest.mark.full),
    pytest.param("shards", "sync", marks=pytest.mark.full),
])
def test_a_client_keeps_its_age_through_a_change_of_master(world, shape, mode):
    group = Group(world, shape).start()
    if mode == "async":
        group.run("set", "replication-mode", mode)
    master, _, last = group.members()
    old = connect(last).command

    def age():
        return int(text(old("CLIENT", "INFO")).partition(" age=")[2].split()[0])

    wait_until(lambda: age() >= 6, "the client is old", SETTLE, 0.5)
    group.run("switchover")
    assert group.members()[0] is not master and age() >= 6
    assert connect(last).command("CLIENT", "KILL", "MAXAGE", 6, "TYPE", "normal", "USER", "default") >= 1
    with pytest.raises(OSError):
        old("PING")
