"""Exactly-once replay through the router, and what a connection keeps when its master changes."""

import hashlib
import re
import socket
import time

import pytest
from redis.crc import key_slot

from harness import NEWER, PRODUCT, encode, same_data, wait_until
from router_support import OVER, TAG, Appenders, OverGroup, Router, pipeline
from sync_support import RECOVERY, is_silent, others, replication, sync_cluster, sync_group, wait_healthy, wait_in_sync
from test_cluster import address

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")
INCREMENT = "return(redis.call('INCR',KEYS[1]))"


class Site:
    """Three nodes in sync mode behind a router."""

    def __init__(self, world, *args, lines=(), **options):
        self.group = sync_group(world, 3, "sync-ack-timeout 20000", *lines, **options)
        self.group.poll_often()
        self.router = Router(world, "--sentinel", ",".join(map(address, self.group.sentinels)), *args)
        self.master = wait_healthy(self.group)

    def connect(self, *lines):
        """A client that has a session already."""
        connection = self.router.raw(RECOVERY)
        pipeline(connection, *lines, "DEL nothing")
        return connection

    def crash_before_replying(self, send, check):
        """The master dies once `check` holds on a replica, while the other one withholds its acknowledgement."""
        old = self.master
        frozen, watched = others(self.group.data, old)
        frozen.pause()
        send()
        wait_until(lambda: check(watched), "a replica has the writes")
        old.kill9()
        # Any member may win the election, and the frozen one may lack the writes.
        watched.wait_role("master", RECOVERY)
        frozen.resume()
        self.master = self.group.wait_new_master(old, RECOVERY)
        return old


def test_every_kind_of_request_gets_its_true_reply(world):
    site = Site(world)
    site.router.cmd("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    library = "#!lua name=lib\nredis.register_function('f', function(k) return redis.call('INCR', k[1]) end)"
    site.router.cmd("FUNCTION", "LOAD", library)
    mixed, transaction, script, function, popper, reader, large, producer = (site.connect() for _ in range(8))
    subscriber = site.router.raw(RECOVERY)
    pipeline(subscriber, "SUBSCRIBE news", "PSUBSCRIBE n*")
    pipeline(transaction, "SELECT 1", "WATCH t", "MULTI", "INCR t", "PUBLISH news committed", "SELECT 2")
    pipeline(large, "SETRANGE large 999999 x")
    popper.send(encode("BRPOP", "jobs", 0))
    reader.send(encode("XREADGROUP", "GROUP", "group", "me", "BLOCK", 0, "STREAMS", "stream", ">"))
    site.master.wait_blocked(2)

    def send():
        lines = ["GET a", "SETNX a 1", "SETNX a 2", "GET a", "DEL a", "INCR b"]
        mixed.send(b"".join(encode(*line.split()) for line in lines))
        transaction.send(encode("EXEC"))
        script.send(encode("EVAL", INCREMENT, 1, "s"))
        function.send(encode("FCALL", "f", 1, "f"))
        large.send(encode("GETDEL", "large"))
        producer.send(encode("RPUSH", "jobs", "job") + encode("XADD", "stream", "1", "f", "v"))

    counts = []

    def has_settled(replica):
        """A pipeline's rest may wait for the frozen member. The transaction must arrive, for its count."""
        if "db1" not in replica.info("keyspace"):
            return False
        done = [replica.cmd("EXISTS", key) for key in "bsf"] + [replica.cmd("XLEN", "stream")]
        counts.append(1 + sum(done) + (not replica.cmd("EXISTS", "large")))
        return counts[-1] == 6 or counts[-20:] == counts[-1:] * 20

    site.crash_before_replying(send, has_settled)
    assert [mixed.read() for _ in range(6)] == [None, 1, 0, b"1", 1, 1]
    assert (transaction.read(), script.read(), function.read()) == ([1, 2, b"OK"], 1, 1)
    assert (producer.read(), producer.read(), popper.read()) == (1, b"1-0", [b"jobs", b"job"])
    assert reader.read() == [[b"stream", [[b"1-0", [b"f", b"v"]]]]]
    assert len(large.read()) == 1_000_000
    assert pipeline(transaction, "GET t", "SELECT 1", "GET t", "PUBLISH news later") == [None, b"OK", b"1", 2]
    assert [subscriber.read()[-1] for _ in range(4)] == [b"committed", b"committed", b"later", b"later"]
    assert pipeline(mixed, "MGET b s f", "LLEN jobs") == [[b"1", b"1", b"1"], 0]
    assert site.router.metric("unknown_outcomes_total") == site.router.metric("subscriber_gaps_total") == 0
    assert site.router.metric("recovered_replies_total") >= counts[-1]
    assert site.router.metric("subscriber_resumes_total") == 1
    assert int(replication(site.master)["replay_resumes"]) >= 7
    wait_until(lambda: int(replication(site.master)["replay_reply_bytes"]) < 10_000, "the large reply is freed")


def test_doubts_close_the_client_without_a_reply(world):
    site = Site(world, lines=["replay-max-bytes 100000"])
    large, administrator = site.connect("SETRANGE large 99999 x"), site.connect("SET ready 1")

    def send():
        administrator.send(encode("DEL", "ready") + encode("CONFIG", "SET", "maxmemory", 0))
        large.send(encode("GETDEL", "large"))

    site.crash_before_replying(send, lambda replica: not replica.cmd("EXISTS", "large", "ready"))
    assert (large.read_all(), administrator.read_all()) == (b"", b":1\r\n")
    assert site.router.metric("unknown_outcomes_total") == 2
    site.router.wait_log("too large to keep")


@FULL
def test_a_script_that_hangs_its_master_is_not_replayed(world):
    site = Site(world, down_after=2000)
    guilty, bystander = site.connect(), site.connect()
    guilty.send(encode("EVAL", "redis.call('SET', KEYS[1], 1) while true do end", 1, "k"))
    site.master = site.group.wait_new_master(site.master, RECOVERY)
    assert guilty.read_all() == b""
    site.router.wait_log("still running when its master was lost")
    assert bystander.command("INCR", "k") == 1


def test_large_reads_before_a_write_keep_their_order(world):
    connection = Site(world).connect("SETRANGE large 99999 x")
    replies = pipeline(connection, *["GET large", "APPEND large y"] * 20)
    assert [len(reply) for reply in replies[::2]] == list(range(100_000, 100_020))
    assert replies[1::2] == list(range(100_001, 100_021))


def test_sessions_are_pooled_per_user_and_limited(world):
    site = Site(world, lines=["replay-max-sessions 2", "user app on >pw +incr +blpop ~*", "user third on >pw +incr ~*"])
    for _ in range(10):
        connection = site.router.raw()
        assert pipeline(connection, "INCR n", "AUTH app pw", "INCR n")[1] == b"OK"
        connection.send(encode("BLPOP", "jobs", 0))
        site.master.wait_blocked()
        connection.close()
        site.master.wait_blocked(0)
    assert site.router.metric("unprotected_writes_total") == 0
    assert pipeline(site.router.raw(), "AUTH third pw", "INCR n") == [b"OK", 21]
    assert site.router.metric("unprotected_writes_total") == 1
    fields = replication(site.master)
    assert (fields["replay_sessions"], fields["replay_refused_sessions"]) == ("2", "1")


def test_a_killed_connection_closes_its_client_and_a_tunnel_still_works(world):
    site = Site(world)
    killed, tunnel = site.connect(), site.connect()
    killed_id = killed.command("CLIENT", "ID")
    killed.send(encode("BLPOP", "jobs", 0))
    site.master.wait_blocked()
    site.master.cmd("CLIENT", "KILL", "ID", killed_id)
    assert killed.read_all() == b""
    pipeline(tunnel, "SUBSCRIBE news", "UNSUBSCRIBE news")
    assert pipeline(tunnel, "MULTI", "INCR n", "SUBSCRIBE news", "EXEC")[-1] == [1, [b"subscribe", b"news", 1]]
    site.router.cmd("PUBLISH", "news", "plain")
    assert tunnel.read() == [b"message", b"news", b"plain"]


@pytest.mark.parametrize("replay, closes", [("yes", False), ("auto", True)])
def test_async_mode_replays_only_on_request(world, replay, closes):
    deployment = OverGroup(world, "--replay", replay)
    popper = deployment.router.raw(RECOVERY)
    popper.send(encode("BLPOP", "jobs", 0))
    deployment.master.wait_blocked()
    deployment.fail("kill")
    deployment.router.cmd("RPUSH", "jobs", "job")
    assert popper.read_all() == b"" if closes else popper.read() == [b"jobs", b"job"]


@pytest.mark.parametrize("kind", [
    "redis", *(pytest.param(kind, marks=[FULL, needs_newer]) for kind in ("redis-8.8", "valkey-9.1")),
])
def test_other_servers_and_the_aof_pass_over_the_records(world, kind):
    group = world.group([PRODUCT, kind], [PRODUCT], quorum=1, down_after=15000, data_lines=["appendonly yes"])
    master, replica = group.data
    router = Router(world, "--sentinel", address(group.sentinels[0]), "--replay", "yes")
    appenders = Appenders(router)
    late = world.server(kind, f"replicaof {master.ip} {master.port}")
    late.wait_link_up()
    appenders.verify()
    assert int(replication(master)["replay_sessions"]) > 0
    same_data(master, replica, late)
    assert not any(b"\xffr" in path.read_bytes() for path in master.dir.glob("appendonlydir/*.incr.aof"))
    digest = master.digest()
    for sentinel in group.sentinels:
        sentinel.stop()
    master.restart()
    assert master.digest() == digest and "replay_sessions" not in replication(master)


@FULL
def test_a_cluster_replays_through_crashes(world):
    nodes = sync_cluster(world, "cluster-node-timeout 3000")
    router = Router(world, "--cluster", address(nodes[0]))
    appenders, popper = Appenders(router), router.raw(RECOVERY)
    popper.send(encode("BLPOP", TAG, 0))
    for master in wait_in_sync(nodes, 3):
        master.kill9()
        wait_in_sync(nodes, 3)
        appenders.wait_progress()
        master.start()
        wait_in_sync(nodes, 3)
    appenders.verify()
    router.cmd("RPUSH", TAG, "job")
    assert popper.read() == [TAG.encode(), b"job"] and not appenders.disconnects


@pytest.mark.parametrize("over", OVER)
@pytest.mark.parametrize("kind", [PRODUCT, pytest.param("redis", marks=FULL)])
def test_scripts_and_stream_positions_outlive_a_failover(world, over, kind):
    deployment = OVER[over](world, kind=kind, timeout=3000)
    router = deployment.router
    loader, evaluator, pooled, queuer, reader = (router.raw(RECOVERY) for _ in range(5))
    loaded = loader.command("SCRIPT", "LOAD", INCREMENT).decode()
    assert evaluator.command("EVAL", "return 7", 1, TAG) == 7
    for connection in (pooled, queuer):
        assert connection.command("GET", TAG) is None
    router.cmd("XADD", f"{TAG}stream", 1, "old", "entry")
    reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", f"{TAG}stream", "$"))
    deployment.master.wait_blocked()

    # The entry is there before the router has replayed the read.
    deployment.inject("stall")
    router.pause()
    deployment.master.kill9()
    deployment.replica.wait_role("master", RECOVERY)
    wait_until(lambda: deployment.replica.cmd("XADD", f"{TAG}stream", 2, "new", "entry"), "the successor serves")
    router.resume()

    assert reader.read() == [[f"{TAG}stream".encode(), [[b"2-0", [b"new", b"entry"]]]]]
    assert evaluator.command("EVALSHA", hashlib.sha1(b"return 7").hexdigest(), 1, TAG) == 7
    call = f"EVALSHA {loaded} 1 {TAG}"
    for count, connection in enumerate([loader, queuer, pooled]):
        # The loader's script has returned with its connection. Each of the others has to load it at its first use.
        if connection is not loader:
            deployment.replica.cmd("SCRIPT", "FLUSH")
        lines = [call] if connection is pooled else ["MULTI", f"INCR {TAG}", call, "EXEC"]
        assert pipeline(connection, *lines)[-1] in (5, [2 * count + 1, 2 * count + 2])


@pytest.mark.parametrize("over", OVER)
@pytest.mark.parametrize("replay", ["yes", "no"])
def test_a_script_whose_error_imitates_a_refusal_runs_once(world, over, replay):
    deployment = OVER[over](world, "--replay", replay, "--hold-timeout", 20000)
    place = f"{key_slot(TAG.encode())} {address(deployment.replica)}"
    errors = [f"MOVED {place}", f"ASK {place}", "CLUSTERDOWN The cluster is down", "NOREPLICAS fenced: wait"]
    errors += ["NOTMASTER This node is not serving as a master. The command was not executed.", "TRYAGAIN later"]
    errors += ["NOTRUN An earlier command was refused.", "NOSESSION The session is unknown or has been resumed."]
    errors += ["ERR The script's own error: x"]
    body = "redis.call('INCR', KEYS[1]) return redis.error_reply(ARGV[1])"
    connection, direct = deployment.router.raw(), deployment.master.raw()
    library = f"#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {body} end)"
    assert connection.command("FUNCTION", "LOAD", library) == b"l"
    raising = body.replace("return redis.error_reply(ARGV[1])", "error(redis.error_reply(ARGV[1]))")
    for error in errors:
        for call in ("EVAL", body), ("FCALL", "f"), ("EVAL", raising):
            expected = direct.command(*call, 1, f"{TAG}direct", error)
            assert expected.startswith(error)
            connection.send(encode(*call, 1, TAG, error) + encode("GETDEL", TAG))
            assert [connection.read(), connection.read()] == [expected, b"1"]
        assert connection.command("EVAL_RO", "return redis.error_reply(ARGV[1])", 1, TAG, error) == error
        connection.send(encode("MULTI") + encode("EVAL", body, 1, TAG, error) + encode("GETDEL", TAG) + encode("EXEC"))
        assert [connection.read() for _ in range(4)][-1] == [error, b"1"]


def test_an_xread_in_a_pipeline_keeps_its_place(world):
    site = Site(world)
    reader, old = site.connect("XADD stream 1 old entry"), site.master
    reader.send(encode("INCR", "n") + encode("XREAD", "BLOCK", 0, "STREAMS", "stream", "$"))
    assert reader.read() == 1
    old.wait_blocked()
    # The router has the reply to its own question by the time it has answered this.
    site.connect()
    site.router.pause()
    old.kill9()
    new = site.group.wait_new_master(old, RECOVERY)
    wait_until(lambda: new.cmd("XADD", "stream", 2, "new", "entry"), "the successor serves", RECOVERY)
    site.router.resume()
    assert reader.read() == [[b"stream", [[b"2-0", [b"new", b"entry"]]]]]


def test_a_blocking_command_keeps_its_deadline(world):
    deployment = OverGroup(world)
    monitor, popper = deployment.replica.raw(RECOVERY), deployment.router.raw(RECOVERY)
    monitor.command("MONITOR")
    popper.send(encode("BRPOP", "jobs", 600))
    deployment.master.wait_blocked()
    assert is_silent(popper)
    deployment.fail("switchover")
    while not (sent := re.search(rb'"BRPOP" "jobs" "([\d.]+)"', monitor.read())):
        pass
    assert 500 < float(sent.group(1)) < 599.8


@pytest.mark.parametrize("over", OVER)
def test_a_failover_that_keeps_no_messages_closes_only_subscribers(world, over):
    deployment = OVER[over](world)
    subscriber, reader = deployment.router.raw(RECOVERY), deployment.router.raw(RECOVERY)
    subscriber.command("SUBSCRIBE", "news")
    assert reader.command("GET", TAG) is None
    deployment.fail("kill")
    assert subscriber.read_all() == b""
    assert reader.command("GET", TAG) is None


def test_a_subscriber_beyond_the_backlog_is_closed(world):
    site = Site(world, lines=["replay-pubsub-backlog 0"])
    subscriber, publisher = site.router.raw(RECOVERY), site.connect()
    subscriber.command("SUBSCRIBE", "news")
    pipeline(publisher, "MULTI", "PUBLISH news lost", "INCR n")
    site.crash_before_replying(lambda: publisher.send(encode("EXEC")), lambda replica: replica.cmd("EXISTS", "n"))
    assert (subscriber.read_all(), publisher.read()) == (b"", [1, 1])


def test_a_held_request_of_a_client_that_has_left_is_not_sent(world):
    deployment = OverGroup(world)
    router = deployment.router
    router.cmd("SET", "n", 0)
    deployment.master.pause()
    connection = router.raw()
    connection.send(encode("INCR", "n"))
    # The router has one thread, so by now it holds the request. A client gives up on that after a second.
    router.cmd("ROUTER", "PING")
    time.sleep(1.1)
    connection.socket.shutdown(socket.SHUT_WR)
    router.cmd("ROUTER", "PING")
    deployment.master.resume()
    assert connection.read_all() == b"" and router.cmd("GET", "n") == "0"
