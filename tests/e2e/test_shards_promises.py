"""What a group promises, with shards: databases, subscribers, server commands, undo, and room."""

import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from backup_support import Archive
from harness import Raw, redoubt_binary, wait_until
from node_support import PASSWORD, SETTLE, found, master_of
from router_support import OverCluster, pipeline
from shards_support import Shards
from test_shards import KEYS, contents, tool
from wire import encode, text

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
# A loaded machine must not add failovers.
CALM = "--down-after-milliseconds", 10000
STORED = "{redoubt-db1}jobs"


def connect(machine, *commands, port=None):
    connection = Raw(machine.ip, port or machine.port, SETTLE)
    for line in f"AUTH {PASSWORD}", *commands:
        assert not isinstance(reply := connection.command(*line.split()), str), reply
    return connection


def payloads(subscriber):
    """Everything that was published before this call."""
    reply, found = subscriber.command("PING"), []
    while reply not in ([b"pong", b""], b"PONG"):
        found.append(text(reply[-1]))
        reply = subscriber.read()
    return found


def test_a_whole_database_is_one_on_the_data_port_too(world):
    shards = Shards(world, 1, "--spread", 0, *CALM).start()
    master, replica, _ = shards.members(1)
    cache, queue = redis.Redis(master.ip, master.data_port, 0, PASSWORD, decode_responses=True), shards.client(1)
    assert queue.rpush("jobs", "a") and cache.randomkey() is None and cache.set("page", 1)
    assert (cache.keys(), list(cache.scan_iter()), cache.dbsize(), cache.randomkey()) == (["page"], ["page"], 1, "page")
    assert cache.keys("{redoubt-db*") == [STORED]
    assert cache.info("server") and list(cache.scan_iter(count=2000)) == ["page"]
    for value, size in ("yes", 2), ("no", 1):
        assert cache.config_set("walk-whole-databases", value) and cache.dbsize() == size
    in_script, in_multi = "return redis.call('FLUSHDB')", cache.pipeline().flushdb()
    for flush in cache.flushdb, lambda: cache.eval(in_script, 0), in_multi.execute:
        cache.eval("for n = 1, 25000 do redis.call('SET', 'k' .. n, n) end", 0)
        assert flush() and (cache.dbsize(), queue.llen("jobs")) == (0, 1)
    shards.group("switchover", "--to", replica.address)
    assert (shards.client().dbsize(), queue.llen("jobs")) == (0, 1)

    for db in 0, 1:
        assert queue.execute_command("ACL", "SETUSER", f"in{db}", "on", ">x", "~*", "+@all", f"db={db}")
    script = f"return redis.call('LLEN', '{STORED}')"
    for port in replica.port, replica.data_port:
        outsider = connect(replica, "AUTH in0 x", port=port)
        for words in ["LLEN", STORED], ["EVAL", script, 0], ["KEYS", "{redoubt-*"]:
            assert "database" in outsider.command(*words)
    assert connect(replica, "AUTH in1 x", port=replica.data_port).command("LLEN", STORED) == 1
    assert "reserved" in connect(replica, "AUTH in1 x").command("LLEN", STORED)
    assert re.search(r"Shard 1, zones z\d z\d z\d, databases 1 2 ", tool("doctor", replica.address))


def test_the_data_port_refuses_plain_names_and_spares_whole_databases_that_are_not_spread(world):
    shards = Shards(world, 1, "--spread", 2, *CALM).start()
    master = shards.members(1)[0]
    assert shards.client(0).set("page", 1) and shards.client(1).rpush("jobs", "a")
    for db in 1, 0:
        direct = connect(master, f"SELECT {db}", port=master.data_port)
        for words in ["SET", "page", 2], ["GET", "page"], ["EVAL", "return redis.call('SET', 'page', 2)", 0]:
            assert f"Database {db} is not spread" in direct.command(*words)
        assert pipeline(direct, "KEYS *", "SCAN 0 COUNT 1000", "DBSIZE", "RANDOMKEY") == [[], [b"0", []], 0, None]
        assert pipeline(direct, "FLUSHDB", "MULTI", "FLUSHDB", "EXEC")[::3] == [b"OK", [b"OK"]]
        assert direct.command("EVAL", "return redis.call('FLUSHDB')", 0) == b"OK"
    assert pipeline(direct, "HELLO 2 ROUTER", "FLUSHDB", f"LLEN {STORED}")[1:] == [b"OK", 1]
    assert (shards.client(0).get("page"), shards.client(1).llen("jobs")) == ("1", 1)


def test_a_kill_on_any_shard_ends_a_client_but_an_idle_timeout_on_one_does_not(world):
    shards = Shards(world, 2, *CALM).start()
    former = shards.members(1)[0]
    visits = [it for dbs in shards.databases() for it in (f"SELECT {dbs[-1]}", "SET k 1")]
    victim = connect(shards.machines[1], "CLIENT SETNAME victim", *visits)
    admin = redis.Redis(former.ip, former.data_port, password=PASSWORD)

    def links(name):
        return [it for it in admin.client_list() if it["name"] == name]

    assert admin.client_kill_filter(_id=links("victim")[0]["id"]) == 1 and victim.read_all() == b""

    busy = connect(shards.machines[1], "CLIENT SETNAME busy", *visits)
    busy.send(encode("BLPOP", "q", 0))
    wait_until(lambda: int(links("busy")[0]["idle"]) > 2, "the link to the first shard has been idle")
    assert shards.client().config_set("timeout", 2)
    wait_until(lambda: any(int(it["idle"]) <= 2 for it in links("busy")), "the router has asked why that link ended")
    assert shards.client().config_set("timeout", 0) and shards.client(shards.databases()[1][-1]).rpush("q", "x")
    assert busy.read() == [b"q", b"x"]


def test_server_commands_reach_every_shard(world):
    shards = Shards(world, 2, *CALM).start()
    first, second = (shards.client(databases[-1]) for databases in shards.databases())
    victim = connect(shards.machines[1], *(it for dbs in shards.databases() for it in (f"SELECT {dbs[-1]}", "SET k 1")))
    own_id = victim.command("CLIENT", "ID")
    shards.group("switchover", "--to", shards.members(2)[1].address)
    assert victim.command("GET", "k") and victim.command("CLIENT", "ID") == own_id
    victim.send(encode("BLPOP", "q", 0))
    wait_until(lambda: [it["flags"] for it in first.client_list(client_id=[own_id])] == ["b"], "it is listed once")
    assert first.client_unblock(own_id) and victim.read() is None
    assert first.client_kill_filter(_id=own_id) == 1 and victim.read_all() == b""

    assert first.config_resetstat() and second.strlen("k") and first.strlen("k")
    assert first.info("commandstats")["cmdstat_strlen"]["calls"] == 2
    assert connect(shards.machines[0]).command("LATENCY", "HISTOGRAM", "strlen")[1][:2] == [b"calls", 2]
    _, info, copies = first.pipeline().set("new", 1).info("keyspace").wait(0, 0).execute()
    assert sorted(it["keys"] for it in info.values()) == [1, 2] and copies >= 0
    assert first.execute_command("ACL", "SETUSER", "app", "on", ">x", "+@all")
    for dbs in shards.databases():
        assert "NOPERM" in connect(shards.machines[0], "AUTH app x", f"SELECT {dbs[0]}").command("GET", dbs[0])
    assert [it["username"] for it in first.acl_log(2)] == ["app", "app"]
    assert first.acl_log_reset() and not second.acl_log()
    assert first.client_pause(600_000, all=False)
    writer = connect(shards.machines[2], f"SELECT {shards.databases()[1][-1]}")
    writer.send(encode("INCR", "k"))
    time.sleep(0.3)
    assert second.get("k") == "1" and first.client_unpause() and writer.read() == 2
    assert first.bgsave()
    masters = [shards.members(shard)[0] for shard in (1, 2)]
    wait_until(lambda: all((it.data / "dump.rdb").exists() for it in masters), "both have saved")


def test_each_subscriber_gets_each_message_once(world):
    shards = Shards(world, 2, "--spread", 0, *CALM, count=7).start()
    [spare], (master, replica, _) = shards.members(None), shards.members(2)
    subscriber = connect(spare, "SUBSCRIBE news", "SSUBSCRIBE news")
    direct = connect(replica, "SUBSCRIBE news", port=replica.data_port)
    for db in 0, *(databases[0] for databases in shards.databases()):
        client = shards.client(db)
        assert client.publish("news", 1) == client.eval("return redis.call('PUBLISH', 'news', 2)", 0) == 1
        assert client.pipeline().incr("n").spublish("news", 3).execute() == [1, 1]
        assert sorted(payloads(subscriber)) == ["1", "2", "3"] and {direct.read()[2], direct.read()[2]} == {b"1", b"2"}
    for machine in replica, spare:
        assert machine.at(machine.data_port, "PUBLISH", "news", "unrecorded").startswith("MOVED")
    assert isinstance(master.at(master.data_port, "PUBLISH", "news", master.name), int)
    assert text(subscriber.read()[2]) == text(direct.read()[2]) == master.name
    assert payloads(subscriber) == payloads(direct) == []
    assert subscriber.command("UNSUBSCRIBE")[2] == client.publish("news", "late") == 0

    assert client.execute_command("ACL", "SETUSER", "app", "on", ">x", "+@all", "&news")
    as_router = connect(master, "AUTH app x", "HELLO 2 ROUTER", "ROUTER FEED 0 subscribe news", port=master.data_port)
    assert as_router.command("ROUTER", "FEED", 0, "subscribe", "secrets").startswith("NOPERM")
    assert as_router.command("ROUTER", "MISSED", 0, 0, 0, 0, "subscribe", "secrets").startswith("NOPERM")
    assert client.execute_command("ACL", "SETUSER", "app", "resetchannels") and as_router.read_all() == b""


@FULL
def test_messages_and_events_keep_their_order_through_failovers_and_resizes(world):
    shards = Shards(world, 2, "--notify-keyspace-events", "KA", *CALM, count=7).start()
    [spare], db = shards.members(None), shards.databases()[1][0]
    names = "SUBSCRIBE news", f"PSUBSCRIBE __keyspace@{db}__:*"
    subscribers, publisher, sent = [connect(spare, *names) for _ in range(2)], connect(spare, f"SELECT {db}"), []

    def disturb():
        for shard in 2, 1:
            old = shards.members(shard)[0]
            old.kill9()
            old.start()
        for count in 1, 2:
            shards.settle()
            spare.group("shards", count, "--yes")

    with ThreadPoolExecutor() as pool:
        work, got = pool.submit(disturb), []
        while not work.done():
            assert isinstance(publisher.command("PUBLISH", "news", number := publisher.command("INCR", "n")), int)
            sent += ["incrby", str(number)]
            got += payloads(subscribers[0]) if number % 20 == 0 else []
        work.result()
    assert got + payloads(subscribers[0]) == sent == payloads(subscribers[1])


@FULL
def test_a_subscriber_hears_a_shard_that_was_silent_when_it_subscribed(world):
    shards = Shards(world, 2, *CALM).start()
    entrance, master, (near, far) = shards.members(1)[1], shards.members(2)[0], shards.databases()
    subscriber, publisher = connect(entrance, f"SELECT {near[0]}"), connect(master, f"SELECT {far[0]}")
    assert publisher.command("PUBLISH", "news", "before") == 0
    master.pause()
    assert subscriber.command("SUBSCRIBE", "news")[2] == 1
    entrance.pause()
    master.resume()
    assert publisher.command("PUBLISH", "news", "after") == 0
    entrance.resume()
    assert subscriber.read()[2] == b"after"


def test_an_unsubscribe_that_overtakes_a_message_is_a_gap(world):
    shards = Shards(world, 2, *CALM).start()
    entrance, master, (near, far) = shards.members(1)[1], shards.members(2)[0], shards.databases()
    names = "SUBSCRIBE news", "PSUBSCRIBE n*", "SUBSCRIBE quiet", "SSUBSCRIBE news"
    subscribers = [connect(entrance, f"SELECT {near[0]}") for _ in names]
    publisher = connect(master, f"SELECT {far[0]}", "PUBLISH quiet before")
    master.pause()
    assert all(it.command(*line.split())[2] == 1 for it, line in zip(subscribers, names, strict=True))
    entrance.pause()
    master.resume()
    assert publisher.command("PUBLISH", "news", "owed") == 0
    master.pause()
    entrance.resume()
    for subscriber, line in zip(subscribers, names, strict=True):
        assert subscriber.command(*line.replace("SUB", "UNSUB").split())[2] == 0
    entrance.pause()
    time.sleep(0.1)
    master.resume()
    assert isinstance(publisher.command("PUBLISH", "quiet", "after"), int)
    entrance.resume()
    assert [it.read_all() for it in subscribers[:2]] == [b"", b""]
    for subscriber in subscribers[2:]:
        assert subscriber.command("SUBSCRIBE", "again")[2] == 1
    assert isinstance(publisher.command("PUBLISH", "again", "x"), int)
    assert [it.read()[2] for it in subscribers[2:]] == [b"x", b"x"]


def test_a_subscription_waits_for_a_shard_that_is_only_slow(world):
    shards = Shards(world, 2, "--threads", 1, *CALM).start()
    entrance, master, (near, far) = shards.members(1)[1], shards.members(2)[0], shards.databases()
    subscriber, *readers = (connect(entrance, f"SELECT {near[0]}") for _ in range(9))
    began = time.monotonic()
    master.pause()
    for reader in readers:
        reader.send(encode("SELECT", far[0]) + encode("GET", "k"))
    # By now the router prefers another shard for commands without keys.
    time.sleep(0.4)
    assert subscriber.command("SUBSCRIBE", "news")[2] == 1
    assert time.monotonic() - began > 0.99, "confirmed, although the slow shard would not count the subscriber"


@pytest.mark.parametrize("silent", [1, pytest.param(2, marks=FULL)])
def test_a_subscription_counts_from_its_arrival_while_a_shard_is_silent(world, silent):
    shards = Shards(world, 2, *CALM).start()
    entrance, database = shards.members(3 - silent)[1], shards.databases()[2 - silent][0]
    subscriber, publisher = (connect(entrance, f"SELECT {database}") for _ in range(2))
    assert subscriber.command("SUBSCRIBE", "old")[2] == 1
    shards.members(silent)[0].pause()
    subscriber.send(encode("UNSUBSCRIBE", "old") + encode("SUBSCRIBE", "new") + encode("SUBSCRIBE", "old"))
    time.sleep(0.5)
    assert [publisher.command("PUBLISH", name, "x") for name in ("new", "old")] == [1, 1]
    heard = [b" ".join(subscriber.read()[:2]) for _ in range(5)]
    for name in b"new", b"old":
        assert heard.index(b"unsubscribe old") < heard.index(b"subscribe " + name) < heard.index(b"message " + name)


@FULL
def test_subscribers_follow_a_master_that_was_down_a_moment_ago(world):
    shards = Shards(world, 2, *CALM).start()
    master, *replicas = shards.members(1)
    others = [it for it in shards.machines if it is not master]

    def leads(machine):
        return machine.at(machine.data_port, "ROLE")[0] == "master"

    def switch_back():
        others[0].group("switchover", "--to", master.address, code=None)
        return leads(master)

    for _ in range(6):
        master.kill9()
        wait_until(lambda: any(map(leads, replicas)), "a failover", SETTLE)
        master.start()
        wait_until(lambda: not leads(master), "it returns as a replica", SETTLE)
        subscribers = [connect(it, "SUBSCRIBE news") for it in others]
        wait_until(switch_back, "it leads again", SETTLE)
        connect(others[0], "PUBLISH news x")
        assert [it.command("UNSUBSCRIBE", "news")[0] for it in subscribers] == [b"message"] * len(others)
        shards.settle()


@FULL
def test_a_held_subscription_precedes_a_later_publish(world):
    machines = found(world)
    master = master_of(machines)
    entrance = next(it for it in machines if it is not master)
    subscriber, publisher = connect(entrance, "SUBSCRIBE old"), connect(entrance, "PUBLISH other x")
    master.pause()
    subscriber.send(encode("UNSUBSCRIBE", "old") * 3 + encode("SUBSCRIBE", "new"))
    assert publisher.command("PUBLISH", "new", "x") == 1


def test_flushdb_through_a_separate_router_can_be_undone(world):
    cluster, archive = OverCluster(world, "--split-transactions"), Archive(world)
    archive.follow(cluster.nodes[0])
    clients = [redis.Redis(cluster.router.ip, cluster.router.port, db, decode_responses=True) for db in range(3)]
    assert clients[0].set("trial", 1) and clients[0].flushall()
    assert all(it.mset(KEYS) for it in clients) and all(it.flushdb() for it in clients)
    archive.wait_current()
    flushes = [it["command"] for it in archive.list()["flushes"]]
    assert sorted(flushes) == ["FLUSHALL", *(f"FLUSHDB in database {db}" for db in range(3))]
    for db, client in enumerate(clients):
        assert client.dbsize() == 0
        assert "Warning" not in archive.restore(cluster.nodes[0], "--before-flush", "--db", db)
        assert contents(client) == KEYS


@FULL
@pytest.mark.parametrize("lost", [1, 2])
def test_a_lost_shard_comes_back_by_the_printed_remedy(world, lost):
    archive = Archive(world)
    archive.location.mkdir()
    backup = "--backup-to", archive.location, "--backup-keep", "5s"
    shards = Shards(world, 2, "--spread", 0, *backup, "--down-after-milliseconds", 3000).start()
    left, databases = shards.members(3 - lost)[0], shards.databases()
    healthy = databases[2 - lost][0]
    cache, orders, queue = (shards.client(db, left) for db in (0, databases[lost - 1][0], healthy))
    assert cache.mset(KEYS) and orders.mset(KEYS) and queue.rpush("jobs", "charge")
    archive.wait_current()
    for machine in shards.members(lost):
        machine.kill9()
    restore = "backup", "restore", archive.location, "--to", left.address, "--yes"
    assert queue.lpop("jobs") and queue.set("kept", 1) and queue.flushdb()
    wait_until(lambda: archive.list()["flushes"], "a follower has the flush", 2 * SETTLE, 0.5)
    tool(*restore, "--before-flush", "--db", healthy)
    assert queue.keys() == ["kept"]
    remedy = re.search(r"ADDRESS (.*)`", left.group("accept-loss", "--yes"))[1].split()
    assert orders.set("new", 1) and " ".join(remedy) in " ".join(left.group("status", code=None).split())
    archive.wait_current()
    # Several times as long as points are kept.
    time.sleep(30)
    tool(*restore, *remedy)
    assert contents(cache) == KEYS and contents(orders) == KEYS | {"new": "1"} and queue.keys() == ["kept"]
    tool(*restore, *remedy, "--replace")
    assert contents(cache) == KEYS and not orders.exists("new") and queue.keys() == ["kept"]
    assert "whole shard" in left.group("confirm-loss") and "--slots" not in left.group("status", code=None)


@FULL
def test_rebalance_moves_a_database_to_where_there_is_room(world):
    shards = Shards(world, 2, "--maxmemory", "30mb", *CALM).start()
    clients = [shards.client(db) for db in shards.databases()[0][:2]]
    with pytest.raises(redis.OutOfMemoryError):
        for number in range(1000):
            clients[number % 2].set(number, "x" * 50_000)
    wait_until(lambda: "Run `redoubt group rebalance`" in shards.group("status"), "the status names the remedy", SETTLE)
    assert "Move database" in shards.group("rebalance", "--yes")
    wait_until(lambda: "rebalance" not in shards.group("status"), "the finding ends", SETTLE)
    assert sum(it.dbsize() for it in clients) == number and all(it.set("more", "x" * 500_000) for it in clients)
    assert "Nothing was changed" in shards.group("rebalance", "--yes")


@FULL
def test_a_full_cache_makes_room_for_a_queue(world):
    eviction = "--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lru", "--eviction-databases", 0
    shards = Shards(world, 2, "--spread", 0, *eviction, *CALM).start()
    cache, queue = shards.client(), shards.client(shards.databases()[1][0])
    assert all(queue.set(number, "x" * 50_000) for number in range(60))
    assert all(cache.set(number, "x" * 50_000) for number in range(1500))
    wait_until(lambda: "shard 1 will evict" in shards.group("shards", 1, code=None), "it has the sizes", SETTLE, 0.5)
    shards.group("shards", 1, "--yes")
    assert queue.dbsize() == 60 and cache.dbsize() > 100


def test_a_plain_cluster_with_shared_users_is_told_to_protect_its_bus(world):
    node = OverCluster(world, lines=["group-settings yes"]).master
    assert "The cluster bus has no login" in node.log()
    done = subprocess.run([redoubt_binary(), "doctor", f"{node.ip}:{node.port}"], capture_output=True, text=True)
    assert re.findall(r"(\w+) +The cluster bus has no login", done.stdout) == ["advice"]


def test_copies_on_one_physical_host_get_a_warning(world):
    shards = Shards(world, 1, "--physical-host", "worker-7", *CALM, has_zones=False).start()
    assert "without the zone or host worker-7" in shards.group("status")
