"""`redoubt backup follow` through failovers, slot moves, kills and outages."""

import http.server
import random
import re
import signal
import threading
import time
from types import SimpleNamespace

import pytest

from backup_support import RECOVERY, S3, Archive, Follower, Load, address, contents, kill_at_random, moment
from group_shapes import Group
from harness import NEWER, NO_KEEPALIVE, PRODUCT, free_port, wait_until
from node_support import PASSWORD
from sync_support import redoubt, sync_cluster, sync_group, wait_healthy, wait_in_sync
from test_cluster import build, members, node_id, wait_whole
from test_tls import make
from web import Console, scrape, value, with_http

pytestmark = pytest.mark.redoubt_only
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")
BACKLOG = "repl-backlog-size 64mb"


def is_whole(archive):
    """Whether it has neither a gap nor an inexact span."""
    return [span["exact"] for span in archive.list()["spans"]] == [True]


def test_times_stay_exact_while_the_follower_is_away(world):
    source, archive = world.server(PRODUCT, BACKLOG), Archive(world)
    load, rng = Load(lambda: [source], (0, 5)), random.Random(1)
    load.write(100)
    follower = archive.follow(source)
    for _ in range(3):
        load.record()
        kill_at_random(follower, rng)
        load.record()
        follower.start(wait=False)
    archive.wait_current()
    assert is_whole(archive) and len(archive.list()["snapshots"]) == 1
    load.check(archive, [world.server(PRODUCT)])


@pytest.mark.parametrize("shape", ["one", pytest.param("shards", marks=pytest.mark.full)])
def test_functions_and_users_are_restored_as_of_the_moment(world, shape):
    archive = Archive(world)
    archive.location.mkdir()
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    machine = Group(world, shape, "--backup-to", archive.location).start().machines[0]
    archive.wait_current()
    assert machine.cmd("FUNCTION", "LOAD", "#!lua name=app\nredis.register_function('f', function() return 1 end)")
    assert machine.cmd("ACL", "SETUSER", "app") == machine.cmd("SET", "k", 1) == "OK"
    when = moment()
    for words in ["ACL", "DELUSER", "app"], ["FUNCTION", "FLUSH"]:
        assert machine.cmd(*words)
        archive.wait_current()
        archive.restore(machine, "--replace", "--with-settings", "--with-old-users", until=when)
        assert "app" in machine.cmd("ACL", "USERS") and machine.cmd("FCALL", "f", 1, "k") == 1
        when = moment()


def test_a_follower_is_no_replica_and_its_age_is_reported(world):
    master, replica = with_http(world).pair()
    archive = Archive(world)
    assert "backup_age_seconds" not in master.info("replication")
    follower = archive.follow(replica)
    for node in (master, replica):
        wait_until(lambda: int(node.info("replication").get("backup_newest_time", 0)), "the point is reported")
        assert value(scrape(node), "redoubt_backup_age_seconds") >= 0
    fields = master.info("replication")
    assert (fields["connected_slaves"], fields["backup_followers"], len(master.cmd("ROLE")[2])) == ("1", "1", 1)

    assert re.search(r"backup \d+ s old", redoubt("doctor", address(master)).stdout)
    Console(world, address(master)).wait("state", lambda state: "backup_age_seconds" in str(state))

    replica.kill9()
    master.cmd("CONFIG", "SET", "min-replicas-to-write", 1)
    wait_until(lambda: master.info("replication")["min_slaves_good_slaves"] == "0", "no replica counts")
    assert master.cmd("WAIT", 1, 100) == 0

    follower.stop()
    wait_until(lambda: int(master.info("replication")["backup_age_seconds"]) >= 2, "the age grows")
    master.cmd("REPLCONF", "backup-point", moment() - 100_000)
    findings = redoubt("doctor", address(master)).stdout
    assert re.search(r"RISK .* point is 1\d\d s old. No follower is connected", findings)
    master.cmd("REPLCONF", "backup-point", "off")
    assert "backup_age_seconds" not in master.info("replication")


def test_time_marks_suit_redis_replicas_and_the_aof(world):
    master = world.server(PRODUCT, "appendonly yes", "appendfsync always", NO_KEEPALIVE)
    replica = world.server("redis", f"replicaof {master.ip} {master.port}")
    replica.wait_link_up()
    follower = Archive(world).follow(master)
    Load(lambda: [master]).write(100)
    follower.stop()
    # Like keepalives, the last reports reach the AOF only with a write or after a while.
    master.cmd("SET", "last", 1)
    data = contents([master])
    wait_until(lambda: replica.offset() == master.offset(), "the replica has the master's offset")
    assert contents([replica]) == data
    master.restart().wait_syncs()
    assert contents([master]) == data and master.info("stats")["sync_full"] == "0"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_tail_that_a_failover_discarded_is_not_restored(world, kind):
    master, archive = world.server(kind), Archive(world)
    proxy = world.proxy(master.port)
    replica = world.server(kind, f"replicaof 127.0.0.1 {proxy.port}")
    replica.wait_link_up()
    archive.follow(master)
    master.cmd("SET", "kept", 1)
    wait_until(lambda: replica.cmd("EXISTS", "kept"), "the replica has the key")
    archive.wait_current()
    proxy.hold.clear()
    master.cmd("FLUSHALL")
    master.cmd("SET", "discarded", 1)
    in_tail = moment()
    archive.wait_current()
    master.kill9()
    replica.cmd("REPLICAOF", "NO", "ONE")
    replica.cmd("SET", "new", 1)
    archive.wait_current()

    target = world.server(PRODUCT)
    for when, keys in ((in_tail, ["kept"]), (None, ["kept", "new"])):
        archive.restore(target, "--replace", until=when)
        assert sorted(target.cmd("KEYS", "*")) == keys
    assert not archive.list()["flushes"] and len(archive.list()["snapshots"]) == 1


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_successors_first_writes_are_dated_although_the_old_master_went_on(world, kind):
    master, archive = world.server(kind), Archive(world)
    replica = world.server(kind, f"replicaof {master.ip} {master.port}")
    replica.wait_link_up()
    archive.follow(master)
    master.cmd("SET", "old", 1)
    if kind == PRODUCT:
        wait_until(lambda: "backup_age_seconds" in replica.info("replication"), "the replica knows of the backup")
    wait_until(lambda: replica.cmd("EXISTS", "old"), "the replica has the key")
    replica.cmd("REPLICAOF", "NO", "ONE")
    replica.cmd("SET", "new", 1)
    when = moment()
    archive.wait_current()
    master.kill9()
    archive.wait_current()
    target = world.server(PRODUCT)
    output = archive.restore(target, until=when)
    assert "inexact" in output if kind == "redis" else target.cmd("EXISTS", "new") and is_whole(archive)


def test_what_a_restarted_master_has_lost_can_be_restored(world):
    master, archive = world.server(PRODUCT), Archive(world)
    archive.follow(master)
    master.cmd("SAVE")
    master.cmd("SET", "lost", 1)
    when = moment()
    archive.wait_current()
    master.restart()
    archive.wait_current()
    archive.restore(master, until=when)
    assert master.cmd("GET", "lost") == "1"


def test_a_replica_may_replace_a_master_that_has_restarted(world):
    master, archive = world.server(PRODUCT, NO_KEEPALIVE), Archive(world)
    proxy = world.proxy(master.port)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {proxy.port}")
    replica.wait_link_up()
    follower = archive.follow(master)
    master.cmd("SET", "kept", 1)
    wait_until(lambda: replica.cmd("EXISTS", "kept"), "the replica has the key")
    archive.wait_current()
    follower.stop()
    proxy.refuse = True
    master.cmd("SAVE")
    master.restart()
    follower = archive.follow(master)
    master.cmd("SET", "discarded", 1)
    when = moment()
    archive.wait_current()
    follower.stop()
    replica.cmd("REPLICAOF", "NO", "ONE")
    archive.follow(replica)
    target = world.server(PRODUCT)
    archive.restore(target, until=when)
    assert target.cmd("KEYS", "*") == ["kept"] and len(archive.list()["snapshots"]) == 1


def test_a_follower_that_fell_behind_leaves_a_listed_gap(world):
    source, archive = world.server(PRODUCT, "repl-backlog-size 16kb"), Archive(world)
    load = Load(lambda: [source])
    follower = archive.follow(source)
    load.record()
    archive.wait_current()
    follower.kill9()
    for _ in range(20):
        source.cmd("SET", "filler", "x" * 100_000)
    missed = moment()
    archive.follow(source)
    load.record()
    archive.wait_current()
    assert "\ngap " in archive.run("list") and "in a gap" in archive.restore(source, until=missed, status=1)
    load.check(archive, [world.server(PRODUCT)])


@pytest.mark.full
@pytest.mark.parametrize("event", ["stop", "gap"])
def test_a_cluster_s_last_write_is_restorable_although_no_periodic_sample_followed_it(world, event):
    [source], archive = members(world, PRODUCT, lines=["repl-backlog-size 16kb"]), Archive(world)
    build([source], [])
    follower = archive.follow(source)
    calls = source.info("commandstats")["cmdstat_cluster|nodes"]
    wait_until(lambda: source.info("commandstats")["cmdstat_cluster|nodes"] != calls, "the follower takes a sample")
    source.cmd("SET", "last", 1)
    then = moment()
    if event == "stop":
        assert follower.stop() == 0
    else:
        source.cmd("FLUSHALL")
        wait_until(lambda: "FLUSHALL" in archive.run("list"), "the archive has a later write")
        follower.kill9()
        for _ in range(20):
            source.cmd("SET", "filler", "x" * 100_000)
        archive.follow(source).wait_log("the archive has a gap")
    output = archive.run("restore", "--output", world.dir / "dump.rdb", "--until", f"@{then / 1000:.3f}")
    assert "Wrote 1 key to" in output


@pytest.mark.full
def test_a_stopped_follower_commits_without_waiting_for_a_silent_master(world):
    """A machine that shuts down gives its follower only a few seconds."""
    source, archive = world.server(PRODUCT), Archive(world)
    source.cmd("SET", "key", 1)
    follower = Follower(archive, source, interval="1m")
    wait_until(lambda: "Following" in follower.log(), "the snapshot is stored")
    assert archive.list()["newest"] is None
    source.pause()
    follower.send_signal(signal.SIGTERM)
    wait_until(lambda: archive.list()["newest"], "the snapshot is committed")
    assert "Wrote 1 key to" in archive.run("restore", "--output", world.dir / "dump.rdb")
    assert follower.alive(), "it still waits for the master"
    source.resume()
    assert follower.wait_exit() == 0


def test_retention_deletes_only_what_no_kept_point_needs(world):
    source, archive = world.server(PRODUCT), Archive(world)
    load = Load(lambda: [source])
    follower = archive.follow(source, "--keep", "4s", "--snapshot-every", "1s")
    first = archive.files("snapshots")[0]
    wait_until(lambda: load.record(5) and not first.exists(), "the first snapshot is deleted", RECOVERY, 0.1)
    archive.wait_current()
    follower.stop()
    listed = archive.list()
    assert is_whole(archive) and listed["spans"][0]["from"] <= listed["follower"]["time"] - 4000
    assert "intact" in archive.run("verify")
    kept = [record for record in load.recorded if record[0] >= listed["spans"][0]["from"]]
    load.check(archive, [world.server(PRODUCT)], [kept[0], kept[-1]])


def test_two_followers_take_turns_without_damage(world):
    source, archive = world.server(PRODUCT, BACKLOG), Archive(world)
    load = Load(lambda: [source])
    followers = [Follower(archive, source) for _ in range(2)]
    archive.wait_current()
    for _ in range(2):
        load.record()
        (writer,) = [follower for follower in followers if follower.pid == archive.list()["follower"]["pid"]]
        writer.pause()
        load.record()
        archive.wait_current()
        mark = writer.log_mark()
        writer.resume()
        writer.wait_log("Standing by", mark)
    assert is_whole(archive) and "intact" in archive.run("verify")
    load.check(archive, [world.server(PRODUCT)])


@pytest.mark.parametrize("kind", ["redis", *(
    pytest.param(kind, marks=[needs_newer, pytest.mark.full]) for kind in ("redis-8.8", "valkey-9.1")
)])
def test_other_masters_are_followed_and_catching_up_is_inexact(world, kind):
    group = world.group([kind] * 2, [kind], quorum=1, down_after=10_000, data_lines=[BACKLOG])
    group.poll_often()
    master, archive = group.data[0], Archive(world)
    load = Load(lambda: [master], (0, 5))

    def record():
        # Without marks, a write has the time of its arrival.
        load.write()
        archive.wait_current()
        load.record(0)

    follower = archive.follow(group.sentinels[0])
    record()
    archive.wait_current()
    follower.kill9()
    load.write()
    missed = moment()
    follower = archive.follow(group.sentinels[0])
    record()
    assert "inexact" in archive.run("list") and "inexact" in archive.restore(world.server(PRODUCT), until=missed)
    assert group.sentinels[0].master_state()["num-slaves"] == "1"
    connection = master.raw()
    assert (connection.command("SET", "a", 1), connection.command("WAIT", 1, 0)) == (b"OK", 1)
    assert connection.command("WAIT", 2, 1000) == 1
    # Redis promotes no replica whose last INFO is older than three periods.
    group.sentinels[0].cmd("SENTINEL", "DEBUG", "INFO-PERIOD", 10_000)

    group.sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster")
    master = group.wait_new_master(master)
    follower.wait_log(f"Following {address(master)}")
    record()
    load.check(archive, [world.server(kind)])
    assert len(archive.list()["snapshots"]) == 1


def test_a_redis_master_that_counts_its_replicas_is_read_through_one(world):
    master = world.server("redis", "min-replicas-to-write 1")
    replica = world.server("redis", f"replicaof {master.ip} {master.port}")
    replica.wait_link_up()
    client, archive = master.client(db=4), Archive(world)
    wait_until(lambda: client.set("first", 1) and replica.client(db=4).exists("first"), "the master takes writes")
    archive.follow(master)
    client.set("second", 1)
    archive.wait_current()
    assert master.info("replication")["min_slaves_good_slaves"] == "1"
    target = world.server(PRODUCT)
    archive.restore(target)
    assert contents([target], (0, 4)) == contents([master], (0, 4))


def test_a_cluster_through_slot_moves_and_a_flush(world):
    nodes, archive = members(world, *[PRODUCT] * 4), Archive(world)
    build(nodes[:3], [])
    load = Load(lambda: nodes)
    archive.follow(nodes[0])
    first, second, third, new = nodes
    new.cmd("CLUSTER", "MEET", first.ip, first.port, first.cmd("CONFIG", "GET", "cluster-port")[1])
    wait_whole(nodes)
    load.record(100)
    wait_until(lambda: new.info("replication").get("backup_followers") == "1", "the new master is followed")
    archive.wait_current()

    migration = new.cmd("CLUSTER", "MIGRATION", "IMPORT", 0, 5000)
    wait_until(lambda: "completed" in str(new.cmd("CLUSTER", "MIGRATION", "STATUS", "ID", migration)), "it is over")
    wait_whole(nodes)
    archive.wait_current()
    load.record(50)

    # One key of a slot has moved, and the others have not.
    slot = third.cmd("CLUSTER", "KEYSLOT", "a")
    third.cmd("MSET", "{a}moved", "x", "{a}stays", "y")
    _, data = load.record(0)
    second.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", node_id(third))
    third.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", node_id(second))
    third.cmd("MIGRATE", second.ip, second.port, "{a}moved", 0, 5000)
    archive.wait_current()
    load.recorded.append((moment(), data))
    target = world.server(PRODUCT)
    load.check(archive, [target])

    for node in nodes:
        node.cmd("FLUSHALL")
    archive.wait_current()
    assert f"Restored {len(data)} keys" in archive.restore(first, "--before-flush")
    assert sum(node.cmd("DBSIZE") for node in nodes) == len(data)
    assert len(archive.list()["flushes"]) == 1


def move_slot(key, source, target):
    slot = source.cmd("CLUSTER", "KEYSLOT", key)
    target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", node_id(source))
    source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", node_id(target))
    source.cmd("MIGRATE", target.ip, target.port, key, 0, 5000)
    for node in target, source:
        node.cmd("CLUSTER", "SETSLOT", slot, "NODE", node_id(target))
    wait_whole([source, target])


@pytest.mark.full
@pytest.mark.parametrize(("kind", "restarts"), [(PRODUCT, False), (PRODUCT, True), ("redis", False)])
def test_a_slot_that_was_at_an_unseen_master_makes_a_gap(world, kind, restarts):
    lines = ["appendonly yes", "cluster-allow-replica-migration no"]
    (home, visitor), archive = members(world, kind, kind, lines=lines), Archive(world)
    build([home], [])
    home.cmd("SET", "{a}moves", 1)
    home.cmd("SET", "stays", 1)
    follower = archive.follow(home)
    before = moment()
    archive.wait_current()
    follower.stop()

    visitor.cmd("CLUSTER", "MEET", home.ip, home.port, home.cmd("CONFIG", "GET", "cluster-port")[1])
    wait_whole([home, visitor])
    move_slot("{a}moves", home, visitor)
    time.sleep(2)
    away = moment()
    move_slot("{a}moves", visitor, home)
    home.cmd("CLUSTER", "FORGET", node_id(visitor))
    visitor.stop()
    if restarts:
        home.stop()
        home.start()
    assert "Taking a snapshot" not in archive.follow(home).log()

    def restored(until):
        when = f"@{until / 1000:.3f}"
        return archive.run("restore", "--until", when, "--output", world.dir / "out", "--replace", status=None)

    assert "is in a gap" in restored(away)
    assert all("Wrote 2 keys" in restored(until) for until in (before, archive.list()["newest"]))


def test_flushes_of_two_shards_that_lie_apart_are_named(world):
    nodes, archive = members(world, *[PRODUCT] * 3), Archive(world)
    build(nodes, [])
    first, _, third = nodes
    archive.follow(first)
    first.cmd("SET", "b", "older")
    archive.wait_current()
    first.cmd("FLUSHALL")
    archive.wait_current()
    third.cmd("SET", "a", "newer")
    time.sleep(1.2)
    third.cmd("FLUSHALL")
    archive.wait_current()
    output = archive.restore(first, "--before-flush")
    assert (first.cmd("GET", "b"), third.cmd("GET", "a")) == ("older", "newer")
    [between] = re.findall(r"another shard was flushed .* --until (\S+)", output)
    archive.restore(first, "--until", between, "--replace")
    assert (first.cmd("GET", "b"), third.cmd("GET", "a")) == (None, "newer")


@pytest.mark.root
def test_a_full_disk_delays_the_archive_and_loses_nothing(world):
    disk, source = world.disk("tmpfs", 16), world.server(PRODUCT)
    archive, load = Archive(world, disk.dir / "archive"), Load(lambda: [source])
    follower = archive.follow(source)
    ballast = disk.fill()
    source.cmd("SET", "large", random.Random(1).randbytes(200_000))
    load.record()
    follower.wait_log("Cannot write the archive.*No space left")
    assert "intact" in archive.run("verify")
    ballast.unlink()
    archive.wait_current()
    assert is_whole(archive)
    load.check(archive, [world.server(PRODUCT)])


@pytest.mark.full
@pytest.mark.root
@pytest.mark.parametrize("free", [0, 100_000])
def test_a_standby_lets_the_writer_store_its_buffer_after_a_full_disk(world, free):
    disk, source = world.disk("tmpfs", 16), world.server(PRODUCT, "repl-backlog-size 16kb")
    archive = Archive(world, disk.dir / "archive")
    writer, standby = archive.follow(source), Follower(archive, source)
    standby.wait_log("Standing by")
    ballast = disk.fill()
    with ballast.open("r+b") as file:
        file.truncate(ballast.stat().st_size - free)
    for number in range(5):
        source.cmd("SET", number, random.Random(number).randbytes(400_000))
    writer.wait_log("Cannot write the archive.*No space left")
    # Longer than any lease.
    time.sleep(20)
    # The standby is the first to find room.
    writer.pause()
    ballast.unlink()
    time.sleep(1.5)
    writer.resume()
    archive.wait_current()
    assert is_whole(archive) and "Writing the archive" not in standby.log()


def test_a_store_that_ignores_conditional_writes_is_refused(world):
    class Careless(http.server.BaseHTTPRequestHandler):
        names = set()

        def answer(self, body):
            self.send_response(200)
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body.encode())

        def do_PUT(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.names.add(self.path.removeprefix("/bucket/"))
            self.answer("")

        def do_GET(self):
            details = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
            listed = "".join(f"<Contents><Key>{name}</Key>{details}</Contents>" for name in self.names)
            self.answer(f"<ListBucketResult>{listed}</ListBucketResult>")

    with http.server.HTTPServer(("127.0.0.1", 0), Careless) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        endpoint = f"http://127.0.0.1:{store.server_port}"
        variables = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_ENDPOINT_URL": endpoint}
        archive = Archive(world, s3=SimpleNamespace(bucket="bucket", variables=variables))
        follower = Follower(archive, world.server(PRODUCT))
        assert follower.wait_exit() == 1 and "ignores conditional writes" in follower.log()
        store.shutdown()


@pytest.mark.full
def test_tls_to_the_master_and_to_s3(world):
    authority, stranger = (make(world.dir, name) for name in ("ca", "stranger"))
    own, port, https = make(world.dir, "own", authority), free_port(), free_port()
    files = [f"tls-cert-file {own.cert}", f"tls-key-file {own.key}", f"tls-ca-cert-file {authority.cert}"]
    source = world.server(PRODUCT, f"tls-port {port}", *files)
    s3 = S3(world, args=[f"-s3.port.https={https}", f"-s3.cert.file={own.cert}", f"-s3.key.file={own.key}"])
    archive, secure = Archive(world, s3=s3), SimpleNamespace(ip=source.ip, port=port)
    archive.environment |= {"AWS_ENDPOINT_URL": f"https://127.0.0.1:{https}", "SSL_CERT_FILE": str(authority.cert)}
    options = ["--tls", "--cacert", authority.cert, "--cert", own.cert, "--key", own.key]
    archive.follow(secure, *options)
    _, data = Load(lambda: [source]).record(100)
    source.cmd("FLUSHALL")
    archive.restore(secure, "--before-flush", *options)
    assert contents([source]) == data
    archive.environment |= {"SSL_CERT_FILE": str(stranger.cert)}
    assert "certificate" in archive.run("list", status=1)


@pytest.mark.full
def test_s3_multipart_uploads_wrong_settings_and_a_long_outage(world):
    s3, source = S3(world), world.server(PRODUCT, "repl-backlog-size 16kb")
    archive, rng = Archive(world, s3=s3), random.Random(1)
    for number in range(40):
        source.cmd("SET", f"large{number}", rng.randbytes(1 << 20))
    for wrong, error in (
        (Archive(world, "s3://absent/x", s3), "NoSuchBucket"), (Archive(world, s3=s3), "SignatureDoesNotMatch"),
    ):
        if error != "NoSuchBucket":
            wrong.environment["AWS_SECRET_ACCESS_KEY"] = "wrong"
        follower = Follower(wrong, source)
        assert follower.wait_exit() == 1 and error in follower.log()

    follower = archive.follow(source, "--buffer", 1)
    before = source.digest(), moment()
    s3.set_down(True)
    source.cmd("SET", "large0", rng.randbytes(2 << 20))
    follower.wait_log("the buffer is full", timeout=RECOVERY)
    for number in range(3):
        source.cmd("SET", f"large{number}", rng.randbytes(1 << 20))
    s3.set_down(False)
    archive.wait_current()
    assert "\ngap " in archive.run("list")
    target = world.server(PRODUCT)
    for digest, when in (before, (source.digest(), None)):
        archive.restore(target, "--replace", until=when)
        assert target.digest() == digest


@pytest.mark.full
@pytest.mark.root
def test_a_full_s3_store_delays_the_archive_and_loses_nothing(world):
    disk, source = world.disk("tmpfs", 64), world.server(PRODUCT)
    archive, load = Archive(world, s3=S3(world, disk.dir)), Load(lambda: [source])
    follower = archive.follow(source)
    ballast = disk.fill()
    source.cmd("SET", "large", random.Random(1).randbytes(2 << 20))
    load.record()
    follower.wait_log("Cannot write the archive", timeout=RECOVERY)
    assert "intact" in archive.run("verify")
    ballast.unlink()
    archive.wait_current()
    assert is_whole(archive)
    load.check(archive, [world.server(PRODUCT)])


@pytest.mark.full
@pytest.mark.parametrize("shape", ["group", "cluster"])
def test_twenty_random_moments_through_failovers_kills_and_an_outage(world, shape):
    s3, rng = S3(world), random.Random(shape)
    if shape == "group":
        group = sync_group(world, 3, BACKLOG, "appendonly yes")
        nodes, seed, shards, databases = group.data, group.sentinels[0], 1, (0, 5)
        targets = [world.server(PRODUCT)]
    else:
        nodes = sync_cluster(world, BACKLOG, "appendonly yes")
        seed, shards, databases = nodes[0], 3, (0,)
        targets = members(world, *[PRODUCT] * 2)
        build(targets, [])

    def masters():
        return [node for node in nodes if node.alive() and node.role_name() == "master"]

    (world.dir / "key").write_text(rng.randbytes(32).hex())
    archive = Archive(world, s3=s3, args=["--key-file", world.dir / "key"])
    load = Load(masters, databases)
    load.write(200)
    follower = archive.follow(seed, "--snapshot-every", "10s")

    def record():
        for _ in range(3):
            load.record(rng.randrange(1, 40))

    def fail_over():
        victim = rng.choice(masters())
        victim.kill9()
        wait_until(lambda: len(masters()) == shards, "a replica has taken over", RECOVERY)
        record()
        victim.start()
        wait_in_sync(nodes, shards)
        if shape == "group":
            wait_healthy(group)

    def kill_follower(meanwhile=record):
        kill_at_random(follower, rng)
        meanwhile()
        follower.start(wait=False)

    def outage(meanwhile=record):
        mark = follower.log_mark()
        s3.set_down(True)
        meanwhile()
        follower.wait_log("Cannot write the archive", mark, RECOVERY)
        s3.set_down(False)

    together = [lambda: kill_follower(fail_over), lambda: outage(fail_over)]
    for fault in [fail_over, kill_follower, outage, *together, kill_follower]:
        record()
        fault()
        archive.wait_current()
    wait_until(lambda: len(archive.list()["snapshots"]) > shards, "a periodic snapshot", RECOVERY)
    assert is_whole(archive), archive.run("list")
    assert follower.stop(signal.SIGTERM) == 0 and "intact" in archive.run("verify")
    load.check(archive, targets, rng.sample(load.recorded, 20))


@pytest.mark.full
def test_a_replica_that_leaves_its_shard_gets_a_chain_of_its_own(world):
    group, archive = Group(world, "shards", shards=2).start(), Archive(world)
    for machine in group.machines:
        machine.cmd("SET", f"key:{machine.port}", "v")
    archive.follow(SimpleNamespace(ip=group.machines[0].ip, port=group.machines[0].data_port), "-a", PASSWORD)
    archive.wait_current()
    group.run("shards", 1, "--yes")

    def followed():
        return sum("backup_followers:1" in it.at(it.data_port, "INFO", "replication") for it in group.machines)
    wait_until(lambda: followed() == 4, "the master and the three spares are followed", RECOVERY)
    group.run("shards", 2, "--yes")
    archive.wait_current()


@pytest.mark.full
def test_a_spare_that_restarts_leaves_the_chain_of_its_former_shard_whole(world):
    master, spare = members(world, PRODUCT, PRODUCT, lines=["appendonly yes"])
    build([master], [spare])
    archive = Archive(world)
    follower = archive.follow(master)
    master.cmd("SET", "before", 1)
    master.cmd("WAIT", 1, 0)
    spare.cmd("CLUSTER", "RESET")
    bus = re.search(r"@(\d+)\S* myself", master.cmd("CLUSTER", "NODES"))[1]
    spare.cmd("CLUSTER", "MEET", master.ip, master.port, bus)
    follower.wait_log(f"Following {address(spare)}")
    master.cmd("SET", "after", 1)
    then = moment()
    archive.wait_current()
    mark = follower.log_mark()
    spare.restart()
    follower.wait_log(f"Following {address(spare)}", mark)
    archive.wait_current()
    output = archive.run("restore", "--output", world.dir / "dump.rdb", "--until", f"@{then / 1000:.3f}")
    assert "Wrote 2 keys" in output and "discarded" not in output
