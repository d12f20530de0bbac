"""Commands that a master holds while it hands over, and has the new master run: each in its own database, with its own rights."""

import hashlib

import pytest

from harness import encode, text, wait_until

pytestmark = pytest.mark.redoubt_only


class Switch:
    """A master and its replica; one worker, so that all commands go over one connection."""

    def __init__(self, world, *lines, leader="sentinel-a-cmd", new="redoubt"):
        self.old = world.server("redoubt", "threads 1", *lines)
        self.new = world.server(new, f"replicaof {self.old.ip} {self.old.port}", *lines)
        self.new.wait_link_up()
        self.leader = self.client(f"CLIENT SETNAME {leader}", "SET first 1", "WAIT 1 0")

    def client(self, *lines):
        client = self.old.raw()
        for line in lines:
            client.command(*line.split())
        return client

    def carry(self, *pipelines):
        """Each is a client and what it sends while writes are held."""
        self.new.pause()
        self.leader.command("SET", "last", 1)
        assert self.leader.command("FAILOVER") == b"OK"
        for client, *lines in pipelines:
            client.send(b"".join(encode(*line.split()) for line in lines))
        wait_until(lambda: int(self.old.info("clients")["blocked_clients"]) == len(pipelines), "all are held")
        self.new.resume()


def test_nobody_changes_the_connection_that_all_share(world):
    switch = Switch(world)
    selects, silences = switch.client("MULTI", "SELECT 5", "SET a 1"), switch.client("MULTI", "SET b 1", "CLIENT REPLY OFF")
    plain = switch.client()
    switch.carry((selects, "EXEC"), (silences, "EXEC"), (plain, "SET c 1"))
    assert plain.read() == b"OK"
    assert switch.new.cmd("MGET", "b", "c") == [None, "1"]


def test_subcommands_are_judged_as_themselves(world):
    switch = Switch(world, "user writer on nopass ~* +@write +@transaction", "user admin on nopass ~* +@all")
    admin, writer = switch.client("AUTH admin x", "MULTI", "SET a 1", "ACL SETUSER evil on"), switch.client("AUTH writer x", "MULTI")
    switch.old.cmd("ACL", "SETUSER", "admin", "-@admin")
    switch.carry((admin, "EXEC"), (writer, "XGROUP CREATE s g $ MKSTREAM", "EXEC"))
    assert text([writer.read(), writer.read()]) == ["QUEUED", ["OK"]]
    assert "evil" not in switch.new.cmd("ACL", "USERS")


def test_a_client_reads_what_it_has_written(world):
    switch = Switch(world)
    client = switch.client()
    switch.carry((client, *["INCR k", "GET k"] * 10))
    assert [int(client.read()) for _ in range(20)] == sorted([*range(1, 11)] * 2)


def test_scripts_of_those_who_may_do_everything(world):
    switch = Switch(world, "user low on nopass ~low* +@all")
    script = "return(redis.call('incr','k'))"
    low, free = switch.client("AUTH low x"), switch.client(f"SCRIPT LOAD {script}")
    switch.carry((low, f"EVAL {script} 0"), (free, f"EVALSHA {hashlib.sha1(script.encode()).hexdigest()} 0"))
    assert free.read() == 1
    assert switch.new.cmd("GET", "k") == "1"


@pytest.mark.parametrize("new", ["redoubt", "redis"])
def test_a_failover_by_hand_fails_no_held_write(world, new):
    switch = Switch(world, leader="operator", new=new)
    single, pipeline, transaction, script = switch.client("SELECT 3"), switch.client(), switch.client(), switch.client()
    switch.carry(
        (single, "INCR a"),
        (pipeline, "INCR b", "INCR b"),
        (transaction, "MULTI", "INCR c", "INCR c", "EXEC"),
        (script, "EVAL return(redis.call('incr','d')) 0"),
    )
    assert [single.read(), pipeline.read(), pipeline.read(), script.read()] == [1, 1, 2, 1]
    assert text([transaction.read() for _ in range(4)]) == ["OK", "QUEUED", "QUEUED", [1, 2]]
    assert switch.new.cmd("MGET", "a", "b", "c", "d") == [None, "2", "2", "1"]
    assert switch.new.client(db=3).get("a") == "1"
    for client in (single, pipeline, transaction, script):
        assert client.command("PING") == b"PONG"
        assert client.command("INCR", "later").startswith("READONLY ")


def test_a_held_write_does_not_stay_on_a_writable_replica(world):
    switch = Switch(world, "replica-read-only no", leader="operator")
    client = switch.client()
    switch.carry((client, "INCR k"))
    assert client.read() == 1
    assert switch.new.cmd("GET", "k") == "1"


def test_by_hand_what_cannot_be_carried_finds_a_replica(world):
    switch = Switch(world, leader="operator")
    selects, able = switch.client("MULTI", "SELECT 5", "SET a 1"), switch.client("CLIENT CAPA redirect")
    switch.carry((selects, "EXEC"), (able, "SET b 1"))
    assert "READONLY " in selects.read()
    assert able.read().startswith("REDIRECT ")


def test_by_hand_nothing_is_carried_with_a_login_that_may_only_replicate(world):
    switch = Switch(world, "user copy on >x +psync +replconf +ping", "masteruser copy", "masterauth x", leader="operator")
    client = switch.client()
    switch.carry((client, "SET k 1"))
    assert client.read().startswith("READONLY ")
