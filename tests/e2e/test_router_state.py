"""A client's state belongs to the group. `cargo xtask diff --failovers` has the ordinary cases, and these the edges."""

import hashlib
import socket

import pytest

from harness import PRODUCT, RespError, encode, wait_until
from node_support import Machine, found, master_of, wait_whole
from router_support import OverGroup, pipeline
from shards_support import Shards
from sync_support import RECOVERY, others, wait_healthy
from test_router import lone
from test_router_channels import login
from test_router_replay import Site

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
FLUSH = [b"invalidate", None]


def sha(source):
    return hashlib.sha1(source.encode()).hexdigest()


def commit(connection):
    return pipeline(connection, "MULTI", "SET done 1", "EXEC")[-1]


def fail_over_unseen(site, *lines):
    """The successor runs these commands before the router reaches it."""
    site.router.pause()
    site.master.kill9()
    site.master = site.group.wait_new_master(site.master, RECOVERY)
    wait_until(lambda: site.master.cmd("SET", "serves", 1), "the successor serves", RECOVERY)
    replies = pipeline(site.master.raw(RECOVERY), *lines)
    assert not any(isinstance(reply, RespError) for reply in replies), replies
    site.router.resume()


def test_what_happens_before_the_router_arrives_is_not_missed(world):
    user = "user app on >pw ~* +watch +multi +exec +set +del"
    site = Site(world, lines=["notify-keyspace-events K$", "appendonly yes", user])
    kept, changed = site.connect("AUTH app pw", "WATCH kept"), site.connect("WATCH changed")
    subscriber, tracker = site.router.raw(RECOVERY), site.connect("HELLO 3", "CLIENT TRACKING ON BCAST PREFIX changed")
    direct = [replica.raw(RECOVERY) for replica in others(site.group.data, site.master)]
    for connection in (subscriber, *direct):
        connection.command("PSUBSCRIBE", "*:event*")
    site.router.cmd("MSET", "event1", 1, "event2", 1)
    for connection in (subscriber, *direct):
        assert [connection.read()[2][-6:] for _ in range(2)] == [b"event1", b"event2"]
        assert connection.command("PING") == [b"pong", b""]

    fail_over_unseen(site, "SET changed 1", "DEL changed kept", "SET event3 1", f"SET long {'x' * 200_000}")
    assert (commit(kept), commit(changed)) == ([b"OK"], None)
    assert subscriber.read()[2].endswith(b"event3")
    # One flush when the link is lost, and one when the next serves.
    assert [tracker.read(), tracker.read()] == [FLUSH, FLUSH]
    assert site.router.metric("lost_watches_total") == site.router.metric("subscriber_gaps_total") == 0


def test_a_watch_beyond_the_backlog_is_aborted_and_counted(world):
    site = Site(world, lines=["repl-backlog-size 16kb"])
    watcher = site.connect("WATCH k")
    for _ in range(3):
        site.router.cmd("SET", "long", "x" * 200_000)
    fail_over_unseen(site)
    assert (commit(watcher), commit(watcher)) == (None, [b"OK"])
    assert site.router.metric("lost_watches_total") == 1


def test_a_watched_key_counts_as_changed_only_if_it_expires_after_the_watch(world):
    site = Site(world)
    for node in site.group.data:
        node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    before = site.connect("SET before 1 PX 1", "BLPOP nothing 0.01", "WATCH before", "EXISTS before")
    after = site.connect("SET after 1 PX 3000", "WATCH after")
    existed = after.command("EXISTS", "after")
    replica = others(site.group.data, site.master)[0]
    wait_until(lambda: not replica.cmd("EXISTS", "after"), "the key expires")
    fail_over_unseen(site)
    assert commit(before) == [b"OK"]
    assert commit(after) is None or not existed


def test_a_router_that_is_not_believed_cannot_keep_an_id(world):
    site = Site(world, "--channels", "no")
    plain, receiver = site.connect(), site.connect()
    old_id = plain.command("CLIENT", "ID")
    tracker = site.connect(f"CLIENT TRACKING ON REDIRECT {receiver.command('CLIENT', 'ID')}")
    receiver.command("SUBSCRIBE", "__redis__:invalidate")
    fail_over_unseen(site)
    assert (tracker.read_all(), receiver.read_all()) == (b"", b"")
    assert plain.command("CLIENT", "ID") != old_id


@pytest.mark.parametrize(("line", "sync"), [("appendonly yes", "Partial Resync"), ("appendonly no", "Full resync")])
def test_a_restarted_replica_gets_the_scripts(world, line, sync):
    site = Site(world, lines=[line])
    site.connect("SCRIPT LOAD return(1)", "SCRIPT FLUSH", "SCRIPT LOAD return(2)", "EVAL return(3) 0", "SET k v")
    replica = others(site.group.data, site.master)[0]
    replica.stop()
    if line == "appendonly no":
        (replica.dir / "dump.rdb").unlink(missing_ok=True)
    mark = replica.log_mark()
    replica.start().wait_log(sync, mark)
    wait_healthy(site.group)
    assert replica.cmd("SCRIPT", "EXISTS", *(sha(f"return({n})") for n in (1, 2, 3))) == [0, 1, 1]
    assert not any(b"return(" in path.read_bytes() for path in world.dir.glob("**/*.incr.aof"))


def test_a_refused_command_changes_nothing_in_the_router(world):
    deployment = OverGroup(world, lines=["user app on >pw ~* +@read +@connection"])
    owner, guest = deployment.router.raw(RECOVERY), deployment.router.raw(RECOVERY)
    pipeline(owner, "SCRIPT LOAD return(1)", "SCRIPT FLUSH NOW", "MULTI", "SCRIPT FLUSH", "EVAL return(2) 0", "DISCARD")
    replies = pipeline(guest, "AUTH app pw", "SCRIPT FLUSH", "MONITOR", "SCRIPT LOAD return(3)", "EVAL return(4) 0")
    assert all(reply.startswith("NOPERM") for reply in replies[1:])
    deployment.fail("switchover")
    assert owner.command("SCRIPT", "EXISTS", *(sha(f"return({n})") for n in (1, 2, 3, 4))) == [1, 0, 0, 0]
    assert guest.command("GET", "k") is None and deployment.router.metric("tunnels_total") == 0


@pytest.mark.parametrize("channels", ["yes", "no"])
def test_after_a_half_close_commands_run_until_one_has_to_block(world, channels):
    site = Site(world, "--channels", channels)
    for connection in (site.connect(), site.router.raw(RECOVERY)):
        lines = ["RPUSH q a b", "BRPOPLPUSH q r 0", "BRPOPLPUSH q r 0", "LLEN q", "BLPOP q 0", "SET never 1"]
        connection.send(b"".join(encode(*line.split()) for line in lines))
        connection.socket.shutdown(socket.SHUT_WR)
        assert connection.read_all() == b":2\r\n$1\r\nb\r\n$1\r\na\r\n:0\r\n"
    assert pipeline(site.connect(), "RPUSH q c", "LLEN q", "EXISTS never") == [1, 1, 0]


@pytest.mark.parametrize("limit", ["normal 0 100kb 1", "normal 5mb 0 0"])
def test_a_client_over_its_output_limit_is_disconnected(world, limit):
    master, router = lone(world)
    master.cmd("CONFIG", "SET", "client-output-buffer-limit", limit)
    master.cmd("SETRANGE", "k", 49_999, "x")
    reader = router.raw()
    reader.send(encode("GET", "k") * 1000)
    master.wait_log("output buffer limits")
    assert len(reader.read_all()) < 50_000_000
    assert router.metric("replays_total") == 0


@FULL
def test_scripts_outlive_a_rolling_restart(world):
    machines = found(world)
    pipeline(login(machines[0]), "SCRIPT LOAD return(1)", "EVAL return(2) 0")
    for machine in machines:
        assert machine.stop() == 0
        machine.start()
        wait_whole(machines)
    for machine in machines:
        assert pipeline(login(machine), *(f"EVALSHA {sha(f'return({n})')} 0" for n in (1, 2))) == [1, 2]


@FULL
def test_with_shards_scripts_and_watches_hold_on_every_machine(world):
    shards = Shards(world, 2).start()
    master, first, second = shards.members(shards.settle()["machines"][0]["shard"])
    kept, changed = ([login(second) for _ in range(8)] for _ in range(2))
    for db in range(8):
        pipeline(login(first), f"SELECT {db}", f"EVAL return({db}) 1 done")
        pipeline(changed[db], f"SELECT {db}", "WATCH done", "SET done 0")
        pipeline(kept[db], f"SELECT {db}", "WATCH done")
    master.kill9()
    assert [commit(connection) for connection in changed + kept] == [None] * 8 + [[b"OK"]] * 8
    for connection in kept:
        assert pipeline(connection, *(f"EVALSHA {sha(f'return({n})')} 1 done" for n in range(8))) == list(range(8))
    assert kept[0].command("EVALSHA", sha("unknown"), 0).startswith("NOSCRIPT")


@FULL
@pytest.mark.root
@pytest.mark.parametrize("role", ["master", "replica"])
def test_a_machine_that_is_cut_off_flushes_its_clients_caches(world, role):
    machines = [Machine(world, "--isolation-timeout", 0, host=world.network.host()) for _ in range(3)]
    for machine in machines:
        machine.peers = machines
    master = master_of([machine.start() for machine in machines])
    alone = next(it for it in machines if (it is master) == (role == "master"))
    tracker, redirected, receiver = (alone.raw(25) for _ in range(3))
    receiver_id, _ = pipeline(receiver, "CLIENT ID", "SUBSCRIBE __redis__:invalidate")
    assert pipeline(tracker, "HELLO 3", "CLIENT TRACKING ON", "GET k")[1:] == [b"OK", None]
    assert pipeline(redirected, f"CLIENT TRACKING ON REDIRECT {receiver_id}", "GET k") == [b"OK", None]
    with world.network.severed(alone.host, [it.host for it in others(machines, alone)]):
        assert tracker.read() == FLUSH
        assert receiver.read() == [b"message", b"__redis__:invalidate", None]


def test_a_master_that_does_not_serve_yet_keeps_the_scripts_that_a_router_reloads(world):
    node = world.server(PRODUCT, "replication-mode sync")
    link = node.raw()
    link.command("HELLO", 2, "ROUTER")
    assert str(link.command("SCRIPT", "LOAD", "return 1")).startswith("NOREPLICAS")
    assert "compiling" in str(link.command("SCRIPT", "LOAD", "return ("))
    assert node.cmd("SCRIPT", "EXISTS", sha("return 1"), sha("return (")) == [1, 0]


def test_a_master_that_is_still_loading_gets_the_scripts_afterwards(world):
    master, router = lone(world)
    client = router.raw(RECOVERY)
    pipeline(client, "SCRIPT LOAD return(1)", *(f"SET {key} 1" for key in range(100)))
    master.cmd("SAVE")
    master.kill9()
    master.args = ["--key-load-delay", "20000"]
    master.start(wait=False)
    assert client.command("GET", 0) == b"1" and client.command("EVALSHA", sha("return(1)"), 0) == 1
