"""Subscribers behind a router that pipeline their changes, read late, or go on without a confirmation."""

import random
import socket
import time

import pytest
from redis.crc import key_slot

from group_shapes import Group
from harness import PRODUCT, encode, wait_until
from router_support import OverCluster, OverGroup
from shards_support import Shards
from test_router import lone
from test_router_replay import Site
from test_shards_promises import CALM, connect

pytestmark = pytest.mark.redoubt_only
LARGE = "x" * 100_000


def send(connection, *lines):
    connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.send(b"".join(encode(*line.split()) for line in lines))


def read_until(connection, last):
    return list(iter(connection.read, last))


def has_stopped_receiving(connection):
    def unread():
        return len(connection.socket.recv(1 << 25, socket.MSG_PEEK))

    before = unread()
    time.sleep(0.3)
    return unread() == before


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_change_takes_effect_however_much_is_unread(world, shape):
    machine = Group(world, shape, *CALM, shards=2).start().machines[1]
    publisher = connect(machine)
    for protocol in 2, 3:
        new, subscriber = f"new{protocol}", connect(machine, f"HELLO {protocol}", "SUBSCRIBE loud")
        assert all(publisher.command("PUBLISH", "loud", LARGE) == 1 for _ in range(150))
        between = ["INCR n"] if protocol == 3 else []
        send(subscriber, *(f"UNSUBSCRIBE old{n}" for n in range(3000)), *between, f"SUBSCRIBE {new}")
        wait_until(lambda new=new: publisher.command("PUBLISH", new, "x"), "the subscription counts")
        got = read_until(subscriber, [b"message", new.encode(), b"x"])
        assert [it[0] for it in got[:3150]] == [b"message"] * 150 + [b"unsubscribe"] * 3000
        assert got[3150:] == [1] * len(between) + [[b"subscribe", new.encode(), 2]]
        assert subscriber.command("RESET") == b"RESET"
        wait_until(lambda: publisher.command("PUBLISH", "loud", "x") == 0, "the subscriber has left")


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_first_subscription_takes_effect_behind_requests_that_unread_replies_hold_up(world, shape):
    machine = Group(world, shape, *CALM, shards=2).start().machines[1]
    publisher = connect(machine)
    publisher.command("SET", "large", LARGE)
    for protocol in 2, 3:
        channel, subscriber = f"first{protocol}", connect(machine, f"HELLO {protocol}")
        send(subscriber, *["GET large"] * 200)
        wait_until(lambda it=subscriber: has_stopped_receiving(it), "the replies fill the socket")
        send(subscriber, "PING", *["EXISTS large"] * 3000, f"SUBSCRIBE {channel}")
        wait_until(lambda it=channel: publisher.command("PUBLISH", it, "x"), "the subscription counts")
        got = read_until(subscriber, [b"message", channel.encode(), b"x"])
        assert got == [LARGE.encode()] * 200 + [b"PONG"] + [1] * 3000 + [[b"subscribe", channel.encode(), 1]]


def test_shard_channels_are_counted_in_the_order_asked(world):
    machine = Group(world, "shards", *CALM, shards=2).start().machines[1]
    names = [f"c{n}" for n in range(8)]
    subscribers = [connect(machine, f"SSUBSCRIBE {name}") for count, name in enumerate(names) for _ in range(count)]
    expected = [it for count, name in enumerate(names) for it in (name.encode(), count)]
    assert connect(machine).command("PUBSUB", "SHARDNUMSUB", *names, *names) == expected * 2
    assert connect(machine).command("PUBSUB", "SHARDNUMSUB") == []
    assert len(subscribers) == sum(expected[1::2])


@pytest.mark.parametrize("limit", ["pubsub 8mb 0 0", "pubsub 0 4mb 1"])
def test_what_the_router_reads_ahead_counts_against_the_output_limit(world, limit):
    master, router = lone(world)
    master.cmd("CONFIG", "SET", "client-output-buffer-limit", limit)
    subscriber, publisher = router.raw(), master.raw()
    subscriber.command("SUBSCRIBE", "loud")
    for _ in range(250):
        if publisher.command("PUBLISH", "loud", LARGE):
            send(subscriber, "PING")
    master.wait_log("output buffer limits")
    assert subscriber.read_all().startswith(b"*3\r\n$7\r\nmessage")


def test_a_message_survives_a_crash_that_takes_the_confirmation(world):
    site = Site(world)
    subscriber, publisher = site.connect("PING"), site.master.raw()
    assert subscriber.command("SUBSCRIBE", "loud")[2] == 1
    # The master holds the SUBSCRIBE until the router has stopped, and then has more for the router than it may send.
    site.master.cmd("CLIENT", "PAUSE", 1500, "ALL")
    before = site.router.metric("requests_total")
    send(subscriber, *(f"UNSUBSCRIBE {n}" for n in range(7500)), "SUBSCRIBE result")
    wait_until(lambda: site.router.metric("requests_total") == before + 7501, "the router has read the changes")
    site.router.pause()
    publisher.command("PING")
    publisher.command("PUBLISH", "result", "done")
    site.master.kill9()
    site.router.resume()
    got = [subscriber.read() for _ in range(7502)]
    assert got[7500:] == [[b"subscribe", b"result", 2], [b"message", b"result", b"done"]]


@pytest.mark.parametrize("over", [OverGroup, OverCluster])
@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_pipeline_of_changes_gets_the_replies_of_one_server(world, over, kind):
    user = "user app on >pw ~* &a &b &c +@all -punsubscribe"
    router = over(world, kind=kind, lines=[user]).router
    single = world.server(kind, user)
    verbs = "SUBSCRIBE", "UNSUBSCRIBE", "SSUBSCRIBE"
    commands = [
        *(f"{verb} {names}" for verb in verbs for names in ("a", "b c", "a secret")),
        *("SUNSUBSCRIBE a", "SUNSUBSCRIBE b c", "PSUBSCRIBE a", "PUNSUBSCRIBE a"),
        *("SUBSCRIBE", "PING", "PING x", "GET k"),
    ]
    for seed in range(20):
        lines = [f"HELLO {2 + seed % 2} AUTH app pw", *random.Random(seed).choices(commands, k=40), "RESET", "QUIT"]
        replies = []
        for server in router, single:
            send(connection := server.raw(), *lines)
            replies.append(read_until(connection, b"RESET")[1:])
        assert replies[0] == replies[1], lines


def test_close_on_gap_is_still_accepted(world):
    _, router = lone(world, "--close-on-gap")
    assert router.raw().command("PING") == b"PONG"


def test_with_shards_only_a_master_that_records_a_message_takes_it(world):
    shards = Shards(world, 1, "--spread", 0, *CALM).start()
    master, replica, _ = shards.members(1)
    subscriber = connect(replica, "SUBSCRIBE news", "SSUBSCRIBE news")
    moved = f"MOVED {key_slot(b'news')} {master.ip}:{master.data_port}"
    on_replica, on_master = (connect(machine, port=machine.data_port) for machine in (replica, master))
    for verb, kind in ("PUBLISH", b"message"), ("SPUBLISH", b"smessage"):
        assert on_replica.command(verb, "news", "refused") == moved
        assert moved in on_replica.command("EVAL", f"return redis.call('{verb}', 'news', 'refused')", 0)
        assert on_master.command(verb, "news", "recorded") == 1
        assert subscriber.read() == [kind, b"news", b"recorded"]
