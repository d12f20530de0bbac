"""The router's databases on a cluster are real ones for scripts, events, ACLs and reports, also while slots move."""

import threading
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha1

import pytest
from redis.crc import key_slot

from harness import PRODUCT, encode, wait_until
from router_support import TAG, OverCluster, Router, move_key_by_key, open_slot, pipeline
from shards_support import Shards
from sync_support import others, owner_of
from test_cluster import address, member, node_id, wait_whole
from test_router_cluster import KEYS, scan
from test_shards_promises import CALM, connect

pytestmark = pytest.mark.redoubt_only
SLOT = key_slot(TAG.encode())
CALL = "return(redis.call(unpack(ARGV)))"


def select(router, database, **options):
    connection = router.raw(**options)
    assert connection.command("SELECT", database) == b"OK"
    return connection


def one_shard(world, kind=PRODUCT, *lines):
    node = member(world, kind, *lines)
    node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_whole([node])
    return node


def route(world, node, *options, **environment):
    return Router(world, "--cluster", address(node), *options, **environment)


@pytest.mark.parametrize("database", [0, 1])
def test_a_script_stays_in_its_database_and_sees_plain_names(world, database):
    cluster = OverCluster(world, "--pin-database-0" if database == 0 else "--split-transactions")
    own, neighbours = select(cluster.router, database), [select(cluster.router, n) for n in {0, 1, 2} - {database}]
    for neighbour in neighbours:
        pipeline(neighbour, f"MSET job:1 kept {TAG} kept")
    add = "redis.call('rpush', KEYS[1], KEYS[1]) redis.call('set', ARGV[1] .. 1, KEYS[1]) return #KEYS[1]"
    assert own.command("EVAL", add, 1, "wait", "job:") == 4
    assert pipeline(own, "GET job:1", "LRANGE wait 0 -1") == [b"wait", [b"wait"]]
    library = "#!lua name=l\nredis.register_function('call', function(_, args) return redis.call(unpack(args)) end)"
    own.command("FUNCTION", "LOAD", library)
    for caller in (f"EVAL {CALL} 0", "FCALL call 0"):
        pipeline(own, "FLUSHDB", "SET job:1 {redoubt-db1}value", "RPUSH ids 1 1")
        for line, expected in [
            ("GET job:1", b"{redoubt-db1}value"),
            ("KEYS j*", [b"job:1"]),
            ("SCAN 0 TYPE list", [b"0", [b"ids"]]),
            ("DBSIZE", 2),
            ("LMPOP 2 none ids LEFT", [b"ids", [b"1"]]),
            ("SORT ids GET job:* GET #", [b"{redoubt-db1}value", b"1"]),
            (f"SELECT {database}", b"OK"),
            ("PUBLISH news x", 0),
            ("DEL ids", 1),
            ("RANDOMKEY", b"job:1"),
            ("FLUSHDB", b"OK"),
            ("DBSIZE", 0),
        ]:
            assert pipeline(own, f"{caller} {line}") == [expected], line
        assert "key 's' or" in pipeline(own, f"{caller} XREADGROUP GROUP g c STREAMS s >")[0]
        for line in ("SELECT 2", "FLUSHALL", "SWAPDB 0 1", "MOVE a 2", "COPY a b DB 2", "CLUSTER GETKEYSINSLOT 0 1"):
            assert "Through the router" in pipeline(own, f"{caller} {line}")[0], line
    replies = pipeline(own, "MULTI", f"EVAL {CALL} 0 SET a 1", "KEYS *", "FLUSHDB", "DBSIZE", "EXEC")
    assert replies[-1] == [b"OK", [b"a"], b"OK", 0]
    for neighbour in neighbours:
        assert pipeline(neighbour, f"MGET job:1 {TAG}", "DBSIZE") == [[b"kept"] * 2, 2]
    wait_until(lambda: cluster.replica.cmd("DBSIZE") == cluster.master.cmd("DBSIZE"), "the replica has flushed too")


def test_a_script_in_the_spread_database_cannot_list_or_flush(world):
    connection = route(world, one_shard(world)).raw()
    for line in ("FLUSHDB", "FLUSHALL", "KEYS *", "SCAN 0", "RANDOMKEY", "DBSIZE", "SELECT 1"):
        assert "Through the router" in pipeline(connection, f"EVAL {CALL} 0 {line}")[0], line


def check_stored_names_are_refused(spread, queue):
    """`queue` is a connection in database 1."""
    jobs = "{redoubt-db1}jobs"
    assert queue.command("RPUSH", "jobs", "a") == 1 and spread.command("RPUSH", TAG, "jobs") == 1
    library = "#!lua name=l\nredis.register_function('call', function(_, args) return redis.call(unpack(args)) end)"
    assert spread.command("FUNCTION", "LOAD", library) == b"l"
    calls = [f"LPOP {jobs}", f"DEL {TAG} {jobs}", f"RENAME {TAG} {jobs}", f"SORT {TAG} ALPHA STORE {jobs}"]
    calls += [f"SORT {TAG} BY {{redoubt-db1}}*", f"SORT {TAG} ALPHA GET {{redoubt-db1}}*", f"MEMORY USAGE {jobs}"]
    calls += [f"OBJECT ENCODING {jobs}", f"XREAD STREAMS {jobs} 0", "SET {redoubt-pin0}k 1"]
    lines = [f"{caller}{call}" for caller in ("", f"EVAL {CALL} 1 {TAG} ", f"FCALL call 1 {TAG} ") for call in calls]
    lines += [f"WATCH {jobs}", f"BLPOP {jobs} 0", f"EVAL return 1 {jobs}", f"RENAMED.DEL {jobs}"]
    for line in [*lines, "KEYS {redoubt-db1}*", "SCAN 0 MATCH {redoubt-db1}*"]:
        assert "reserved for another database" in str(spread.command(*line.split())), line
    assert pipeline(spread, "MULTI", f"DEL {jobs}", "EXEC")[2].startswith("EXECABORT")
    assert pipeline(spread, "KEYS *jobs", "KEYS {redoubt-*", f"SET k {jobs}") == [[], [], b"OK"]
    assert pipeline(queue, f"SET {jobs} 1", "LRANGE jobs 0 -1") == [b"OK", [b"a"]]


def test_the_spread_database_cannot_name_the_keys_of_others(world):
    router = route(world, one_shard(world))
    check_stored_names_are_refused(router.raw(), select(router, 1))


@pytest.mark.full
def test_with_shards_a_spread_database_cannot_name_the_keys_of_others(world):
    machine = Shards(world, 1, "--spread", 0, *CALM).start().members(1)[1]
    check_stored_names_are_refused(connect(machine), connect(machine, "SELECT 1"))


def test_a_script_waits_until_its_whole_database_is_on_one_node(world):
    cluster = OverCluster(world)
    source, target, connection = cluster.master, others(cluster.masters, cluster.master)[0], select(cluster.router, 1)
    pipeline(connection, "MSET moved 1 stays 1")
    open_slot(SLOT, source, target)
    source.cmd("MIGRATE", target.ip, target.port, "{redoubt-db1}moved", 0, 30000)
    assert select(cluster.router, 0).command("DBSIZE") == 0
    both = "redis.call('incr', KEYS[1]) return redis.call('incr', 'moved')"
    connection.send(encode("EVAL", both, 1, "stays") + encode("SET", "moved", 7) + encode("DBSIZE"))
    wait_until(lambda: "errorstat_TRYAGAIN" in source.info("errorstats"), "the node has refused it")
    assert pipeline(select(cluster.router, 1), "GET moved", "GET stays") == [b"1", b"1"]
    move_key_by_key(SLOT, source, target)
    assert [connection.read() for _ in range(3)] == [2, b"OK", 2]
    assert connection.command("MGET", "moved", "stays") == [b"7", b"2"]


@pytest.mark.full
@pytest.mark.parametrize("is_atomic", [False, True], ids=["key-by-key", "atomic"])
def test_a_move_aborts_no_transaction(world, is_atomic):
    cluster = OverCluster(world)
    connections, is_over = [select(cluster.router, 1) for _ in range(2)], threading.Event()

    def count(connection, key):
        rounds = 0
        while not is_over.is_set():
            assert pipeline(connection, f"WATCH {key}", f"EXISTS {key}") == [b"OK", min(rounds, 1)]
            is_over.wait(0.05)
            rounds += 1
            assert pipeline(connection, "MULTI", f"INCR {key}", "EXEC")[2] == [rounds]
        return rounds

    with ThreadPoolExecutor() as pool:
        counters = [pool.submit(count, connection, key) for connection, key in zip(connections, "ab", strict=True)]
        try:
            for _ in range(4):
                wait_until(lambda: select(cluster.router, 1).command("EXISTS", "a", "b") == 2, "both keys are there")
                source = owner_of(cluster.masters, SLOT)
                target = others(cluster.masters, source)[0]
                if is_atomic:
                    wait_until(lambda: target.cmd("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT), "the import begins")
                else:
                    move_key_by_key(SLOT, source, target)
                wait_until(lambda: owner_of(cluster.masters, SLOT) is target, "the slot has moved")
        finally:
            is_over.set()
        assert all(counter.result() > 0 for counter in counters)


@pytest.mark.full
def test_a_forgotten_watch_does_not_keep_its_slot(world):
    cluster = OverCluster(world)
    connection = select(cluster.router, 1)
    assert pipeline(connection, "SET k 1", "WATCH k") == [b"OK", b"OK"]
    move_key_by_key(SLOT, cluster.master, others(cluster.masters, cluster.master)[0])
    assert select(cluster.router, 1).command("SET", "k", 2) == b"OK"
    assert pipeline(connection, "MULTI", "SET k 3", "EXEC", "GET k")[2:] == [None, b"2"]


@pytest.mark.full
def test_a_flush_that_stops_halfway_says_so(world):
    cluster = OverCluster(world, "--hold-timeout", "2000")
    connection = select(cluster.router, 0)
    first = min(KEYS, key=lambda key: key_slot(key.encode()))
    assert connection.command("SET", first, 1) == b"OK"
    cluster.masters[-1].cmd("ACL", "SETUSER", "default", "-scan")
    assert str(connection.command("FLUSHDB")).startswith("PARTIAL")
    assert str(connection.command("FLUSHDB")).startswith("NOPERM")


def test_a_script_follows_its_database_to_another_shard(world):
    cluster, slot = OverCluster(world), key_slot(b"redoubt-db1")
    connection, source = select(cluster.router, 1), owner_of(cluster.masters, slot)
    # INFO opens a link to every shard, before any of them needs the script.
    assert pipeline(connection, "INFO", f"EVAL {CALL} 0 INCR n")[1] == 1
    move_key_by_key(slot, source, others(cluster.masters, source)[0])
    assert pipeline(connection, "MULTI", f"EVALSHA {sha1(CALL.encode()).hexdigest()} 0 INCR n", "EXEC")[2] == [2]


def test_other_servers_refuse_what_they_cannot_confine(world):
    node = one_shard(world, "redis")
    node.cmd("ACL", "SETUSER", "zero", "on", "nopass", "~*", "+@all", "-select", "+select|0")
    router = route(world, node)
    connection = select(router, 1)
    replies = pipeline(connection, f"EVAL {CALL} 0 SET a 1", "MULTI", "SET a 1", "FCALL function 0", "EXEC")
    assert all("--allow-unconfined-scripts" in replies[at] for at in (0, 4)) and node.cmd("DBSIZE") == 0
    assert "Redoubt node" in connection.command("SUBSCRIBE", "__keyevent@1__:set")
    assert pipeline(connection, "SET a 1", "DBSIZE", "RANDOMKEY", "FLUSHDB", "DBSIZE") == [b"OK", 1, b"a", b"OK", 0]
    assert connection.command("PSUBSCRIBE", "*") == [b"psubscribe", b"*", 1]
    assert pipeline(router.raw(), "AUTH zero x", "SELECT 1")[1].startswith("NOPERM")
    allowed = select(route(world, node, "--allow-unconfined-scripts"), 1)
    assert allowed.command("EVAL", "return KEYS[1]", 1, "a") == b"a"
    assert "Redoubt node" in route(world, node, "--pin-database-0").raw().command("SET", "a", 1)


def test_acl_rules_see_the_selected_database(world):
    node = one_shard(world)
    users = {"first": "~* -select +select|1", "one": "~* db=1", "stored": "~{redoubt-db1}a*", "plain": "~a*"}
    for name, rules in users.items():
        node.cmd("ACL", "SETUSER", name, "on", "nopass", "+@all", *rules.split())
    router = route(world, node)

    def allowed(user, *lines):
        replies = pipeline(router.raw(), f"AUTH {user} x", *lines)[1:]
        return ["NOPERM" not in str(reply) and "ACL failure" not in str(reply) for reply in replies]

    assert allowed("first", "SELECT 1", "SELECT 2", "SELECT 0") == [True, False, False]
    assert allowed("one", "GET a", "SELECT 2", "SELECT 1", "SET a 1", "KEYS *") == [False, False, True, True, True]
    for user, in_second in [("stored", False), ("plain", True)]:
        lines = ["SELECT 1", "GET a", f"EVAL {CALL} 0 GET a", "GET b", f"EVAL {CALL} 0 GET b", "SELECT 2", "GET a"]
        assert allowed(user, *lines, "GET {redoubt-db1}a") == [True] * 3 + [False] * 2 + [True, in_second, False]
    # A client that poses as a router gains no access to database 0.
    replies = pipeline(node.raw(), "AUTH one x", "HELLO 2 ROUTER", "ROUTER DATABASE 1", "GET a", "GET {redoubt-db1}a")
    assert replies[3].startswith("NOPERM") and replies[4] == b"1"


@pytest.mark.parametrize("proto", [2, 3])
def test_keyspace_events_come_once_from_every_shard(world, proto):
    cluster = OverCluster(world, lines=["notify-keyspace-events KEg$"])
    listener, writer = cluster.router.raw(proto=proto), cluster.router.raw()
    assert listener.command("PSUBSCRIBE", "__keyspace@*")[2] == 1
    assert listener.command("SUBSCRIBE", "__keyevent@1__:del")[2] == 2
    for key in KEYS:
        writer.command("SET", key, 1)
        assert listener.read()[2:] == [f"__keyspace@0__:{key}".encode(), b"set"]
    pipeline(writer, "SELECT 1", f"EVAL {CALL} 0 SET a 1")
    assert listener.read() == [b"pmessage", b"__keyspace@*", b"__keyspace@1__:a", b"set"]
    # That a key moves is no event, and a message that a client publishes arrives once.
    move_key_by_key(SLOT, cluster.master, others(cluster.masters, cluster.master)[0])
    writer.command("PUBLISH", "__keyevent@1__:del", "published")
    assert listener.read()[2] == b"published"
    assert listener.command("PUNSUBSCRIBE")[2] == 1
    writer.command("DEL", "a")
    assert listener.read() == [b"message", b"__keyevent@1__:del", b"a"]
    assert listener.command("UNSUBSCRIBE")[2] == 0
    assert pipeline(listener, "SELECT 1", "SET a 1", "DEL a", "MGET a") == [b"OK", b"OK", 1, [None]]


def test_a_failover_closes_the_subscribers_of_keyspace_events(world):
    cluster = OverCluster(world, lines=["notify-keyspace-events E$"])
    listener = cluster.router.raw()
    listener.command("SUBSCRIBE", "__keyevent@1__:set")
    cluster.fail("switchover")
    assert listener.read_all() == b""
    assert cluster.router.metric("subscriber_gaps_total") == 1


def test_a_tracked_prefix_applies_to_every_database(world):
    router = route(world, one_shard(world))
    cached = router.raw(proto=3)
    pipeline(cached, "CLIENT TRACKING ON BCAST PREFIX user:", "SELECT 2")
    assert cached.command("CLIENT", "TRACKINGINFO")[b"prefixes"] == [b"user:"]
    assert b" db=2 " in cached.command("CLIENT", "INFO")
    for database in (0, 2):
        pipeline(select(router, database), "SET other 1", f"EVAL {CALL} 0 SET user:{database} 1")
        assert cached.read() == [b"invalidate", [b"user:%d" % database]]


def test_database_0_is_pinned_only_where_that_hides_nothing(world):
    cluster = OverCluster(world)
    spread, seed = cluster.router.raw(), cluster.master
    pipeline(spread, *(f"SET {key} 1" for key in KEYS))
    pinning = route(world, seed, "--pin-database-0")
    pinned = pinning.raw()
    assert "would hide the existing keys" in pinned.command("SET", "job", 1)
    assert "would hide the existing keys" in pipeline(pinned, "MULTI", "SET job 1", "EXEC")[2]
    assert select(pinning, 1).command("SET", "a", 1) == b"OK"
    # A refused router delays others only while it tries again.
    second = route(world, seed, "--split-transactions")
    assert wait_until(lambda: second.cmd("DEL", *KEYS), "the second router serves") == 3
    wait_until(lambda: "routers disagree" in str(pinned.command("GET", "job")), "only the other routers are in the way")
    cluster.router.stop(), second.stop()
    wait_until(lambda: pinned.command("GET", "job") is None, "it serves")
    late = route(world, seed).raw()
    assert "routers disagree" in late.command("GET", "job")
    assert pipeline(pinned, "RPUSH b job", "BRPOP a b c 0", "SET a 1", "KEYS *") == [1, [b"b", b"job"], b"OK", [b"a"]]
    assert pinning.info("keyspace")["db0"].startswith("keys=1,")
    pinning.stop()
    wait_until(lambda: "its keys would be hidden" in str(late.command("GET", "a")), "the keys keep it refused")
    restarted = route(world, seed, "--pin-database-0")
    assert wait_until(lambda: restarted.cmd("GET", "a"), "the pinning router serves again") == "1"


def test_pinning_needs_the_routers_login(world):
    node = one_shard(world)
    node.cmd("ACL", "SETUSER", "router", "on", ">pw", "+cluster|nodes")
    node.cmd("CONFIG", "SET", "requirepass", "secret")
    router = route(world, node, "--pin-database-0", REDOUBT_ROUTER_USER="router", REDOUBT_ROUTER_PASSWORD="pw")
    assert router.raw(password="secret").command("MSETNX", "a", 1, "b", 1) == 1
    assert pipeline(node.raw(), "HELLO 2 ROUTER", "ROUTER LAYOUT SPREAD")[1].startswith("NOAUTH")


def test_info_adds_up(world):
    cluster = OverCluster(world, "--split-transactions")
    pipeline(cluster.router.raw(), "MSET a 1 b 22 c 22", "SELECT 1", "SET a 1", "SET b 1 EX 999", "GET none")
    keyspace = {name: text.split(",")[:2] for name, text in cluster.router.info("keyspace").items()}
    assert keyspace == {"db0": ["keys=3", "expires=0"], "db1": ["keys=2", "expires=1"]}
    info = cluster.router.info("all")
    assert (info["redis_mode"], info["keyspace_misses"], info["cmdstat_mset"][:8]) == ("standalone", "1", "calls=3,")
    sizes = cluster.router.info("keysizes")
    assert sizes == {"db0_distrib_strings_sizes": "1=1,2=2", "db1_distrib_strings_sizes": "1=2"}
    assert b"# Keyspace\r\ndb0:keys=3," in cluster.router.raw(proto=3).command("INFO")


@pytest.mark.parametrize("kind", [PRODUCT, pytest.param("redis", marks=pytest.mark.full)])
def test_a_scan_misses_no_key_of_a_slot_that_moves(world, kind):
    cluster = OverCluster(world, "--split-transactions", kind=kind)
    keys = {b"{%s}%d" % (tag.encode(), n) for tag in KEYS for n in range(700)}
    connection = cluster.router.raw()
    connection.command("MSET", *(word for key in keys for word in (key, 1)))
    # First the slot that is being scanned moves, and then one that is still to come.
    for reached, moved in [("c", "c"), ("c", "a")]:
        cursor, seen = b"0", set()
        while not any(key.startswith(b"{%s}" % reached.encode()) for key in seen):
            cursor, page = connection.command("SCAN", cursor)
            seen.update(page)
        slot = key_slot(moved.encode())
        source = owner_of(cluster.masters, slot)
        move_key_by_key(slot, source, others(cluster.masters, source)[0])
        # Only a Redoubt node can tell that the router's map is out of date.
        if kind != PRODUCT:
            wait_until(lambda: connection.command("DBSIZE") == len(keys) == len(scan(connection)), "it settles")
            connection.command("GET", moved)
        assert seen | scan(connection, "COUNT", 100, cursor=cursor) == keys


def test_a_scan_waits_for_a_slot_whose_keys_are_on_two_nodes(world):
    cluster = OverCluster(world)
    source, target, connection = cluster.master, others(cluster.masters, cluster.master)[0], cluster.router.raw()
    connection.command("MSET", TAG + "moved", 1, TAG + "stays", 1)
    open_slot(SLOT, source, target)
    source.cmd("MIGRATE", target.ip, target.port, TAG + "moved", 0, 30000)
    cursor = b"0"
    impatient = route(world, source, "--hold-timeout", 1000).raw()
    # The timeout also applies while the router starts and connects.
    for key in KEYS:
        wait_until(lambda: impatient.command("EXISTS", key) == 0, "the router reaches the shard")
    while not isinstance(reply := impatient.command("SCAN", cursor), str):
        cursor = reply[0]
        assert cursor != b"0" and not reply[1]
    assert "TRYAGAIN" in reply
    source.cmd("MIGRATE", target.ip, target.port, TAG + "stays", 0, 30000)
    for node in (target, source):
        node.cmd("CLUSTER", "SETSLOT", SLOT, "NODE", node_id(target))
    assert len(scan(connection, cursor=cursor)) == 2


@pytest.mark.parametrize("protocol", [2, pytest.param(3, marks=pytest.mark.full)])
def test_on_other_servers_a_walk_is_refused_while_it_could_miss_keys(world, protocol):
    cluster = OverCluster(world, kind="redis")
    source, target = cluster.master, others(cluster.masters, cluster.master)[0]
    spread, pinned = (select(cluster.router, database, proto=protocol) for database in (0, 1))
    for connection in spread, pinned:
        connection.command("MSET", TAG + "moved", 1, TAG + "stays", 1)
    open_slot(SLOT, source, target)
    source.cmd("MIGRATE", target.ip, target.port, "", 0, 30000, "KEYS", TAG + "moved", f"{{redoubt-db1}}{TAG}moved")
    for connection in spread, pinned:
        for line in "KEYS *", "DBSIZE", "FLUSHDB":
            assert "TRYAGAIN Slots are moving" in str(connection.command(*line.split())), line
        cursor = b"0"
        while not isinstance(reply := connection.command("SCAN", cursor), str):
            assert (cursor := reply[0]) != b"0"
        assert reply.startswith("TRYAGAIN")
    move_key_by_key(SLOT, source, target)
    for connection in spread, pinned:
        wait_until(lambda it=connection: it.command("DBSIZE") == 2, "the router knows the new owner")
        assert len(connection.command("KEYS", "*")) == len(scan(connection)) == 2


@pytest.mark.parametrize("kind", [PRODUCT, pytest.param("redis", marks=pytest.mark.full)])
def test_a_flushall_that_moving_keys_could_escape_says_so(world, kind):
    cluster = OverCluster(world, kind=kind)
    source, target, connection = cluster.master, others(cluster.masters, cluster.master)[0], select(cluster.router, 1)
    assert connection.command("FLUSHALL") == b"OK"
    open_slot(SLOT, source, target)
    assert connection.command("FLUSHALL").startswith("PARTIAL")
    move_key_by_key(SLOT, source, target)
    wait_until(lambda: connection.command("FLUSHALL") == b"OK", "the router knows the new owner")


def test_client_list_leaves_no_master_out(world):
    router = OverCluster(world).router
    clients = [router.raw() for _ in KEYS]
    for client, key in zip(clients, KEYS, strict=True):
        pipeline(client, f"GET {key}", f"CLIENT SETNAME {key}")
    worker = select(router, 1)
    pipeline(worker, "CLIENT SETNAME worker", "INFO")
    for database in 0, 1:
        listed = select(router, database).command("CLIENT", "LIST").decode()
        assert all(f" name={key} " in listed for key in KEYS)
        assert listed.count(" name=worker ") == (1 if database else 3)
    assert b" name=worker " in worker.command("CLIENT", "LIST", "ID", worker.command("CLIENT", "ID"))


@pytest.mark.parametrize("kind", [PRODUCT, pytest.param("redis", marks=pytest.mark.full)])
def test_kill_reaches_the_busy_shard(world, kind):
    cluster = OverCluster(world, kind=kind, timeout=120000, lines=["busy-reply-threshold 10"])
    router = cluster.router
    router.cmd("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('spin', function() while true do end end)")
    assert router.raw().command("SCRIPT", "KILL").startswith("NOTBUSY")
    calls = [["SCRIPT", "EVAL", "while true do end"], ["FUNCTION", "FCALL", "spin"]]
    for key, (family, *call) in zip(KEYS, calls * 2, strict=False):
        busy, killer, node = router.raw(), router.raw(), owner_of(cluster.masters, key_slot(key.encode()))
        # A busy node refuses to restore this on a new connection.
        killer.command("CLIENT", "NO-EVICT", "ON")
        busy.send(encode(*call, 1, key))
        wait_until(lambda: str(node.raw().command("PING")).startswith("BUSY"), "the shard is busy")
        assert killer.command(family, "KILL") == b"OK"
        assert "killed by user" in busy.read()
        assert b" flags=e " in killer.command("CLIENT", "INFO") and killer.command("GET", key) is None
