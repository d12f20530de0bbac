"""Restores and copies into a target that is in use: the order of the writes, merges, and repeated runs."""

import hashlib
import subprocess
import threading

import pytest

from backup_support import Archive, address, ask_all, contents, moment
from group_shapes import Group
from harness import PRODUCT, redoubt_binary, wait_until
from test_backup_copy import HOSTED, copy, start
from test_backup_restore import archived
from test_backup_values import ELEMENTS, saved
from test_cluster import build, cluster_client, members

pytestmark = pytest.mark.redoubt_only


def run(server, *lines):
    ask_all(server.raw(), [line.split() for line in lines])


def data(server):
    """The values of database 0, without the record."""
    return {key.decode(): found[0] for (_, key), found in contents([server]).items() if b":redoubt-merged:" not in key}


def records(server):
    return server.cmd("KEYS", "*:redoubt-merged:*")


@pytest.fixture(params=["restore", "copy"])
def bring(request, world):
    """Runs a restore of the source's RDB, or a copy. The RDB is saved once."""
    files = {}

    def bring(source, target, *args, **options):
        if request.param == "copy":
            return copy(address(source), target, *args, **options)
        if source not in files:
            files[source] = saved(world, source)
        return files[source].restore(target, *args, **options)

    return bring


@pytest.mark.parametrize("options", [[], ["--merge=head"]])
def test_ids_arrive_after_their_jobs_on_every_master(world, bring, options):
    source, nodes = world.server(PRODUCT), members(world, *[PRODUCT] * 2)
    build(nodes, [])
    queues = [f"queue:{number}" for number in range(6)]
    jobs = [(queue, f"{queue}:{number}") for queue in queues for number in range(20)]
    ask_all(source.raw(), [
        *(("SET", f"session:{number}", "x") for number in range(10_000)),
        *(("HSET", f"job:{job}", "data", 1) for _, job in jobs), *(("SADD", f"tags:{job}", 1) for _, job in jobs),
        *(("RPUSH", queue, job) if queue < "queue:3" else ("ZADD", queue, 1, job) for queue, job in jobs),
    ])
    found, is_over = [], threading.Event()

    def work():
        with cluster_client(*nodes) as client:
            while not is_over.is_set():
                taken = [client.lpop(it) for it in queues[:3]]
                taken += [job for it in queues[3:] for job, _ in client.zpopmin(it)]
                found.extend(client.exists(f"job:{job}") + client.exists(f"tags:{job}") for job in taken if job)

    worker = threading.Thread(target=work)
    worker.start()
    try:
        bring(source, nodes[0], *options)
        wait_until(lambda: len(found) >= len(jobs), "all jobs are taken")
    finally:
        is_over.set()
        worker.join()
    assert found == [2] * len(jobs)


@pytest.mark.parametrize("options", [[], ["--merge"]])
def test_a_repeated_run_undoes_nothing(world, bring, options):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    run(
        source, "SET session:1 in EX 9999", "SET session:2 in", "LPUSH celery a b", "HSET unacked t1 c t2 d",
        "ZADD unacked_index 1 t1 2 t2", "SADD tags x y", "XADD events 1 f v", "JSON.SET cart $ [1]", "BF.ADD seen a",
    )
    assert "redoubt-merged" in bring(source, target, *options)
    assert data(target) == data(source)
    run(
        target, "DEL session:1 cart seen events", "SET session:2 other", "RPOP celery 2", "HDEL unacked t1",
        "ZREM unacked_index t1", "SREM tags x",
    )
    before = data(target)
    output = bring(source, target, *options)
    assert data(target) == before
    assert "5 keys that the target has had" in output and "the target has its keys" not in output

    target.cmd("FLUSHDB")
    bring(source, target, *options)
    assert data(target) == data(source)


def test_a_second_merge_adds_what_is_new_in_every_collection(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    run(source, "LPUSH list a", "SADD set a", "ZADD zset 1 a", "HSET hash a 1", "XADD stream 1 f v", "SET text a")
    copy(source, target, "--merge")
    run(target, "DEL list text", "SREM set a", "ZREM zset a", "HSET hash a own", "XDEL stream 1")
    run(source, "LPUSH list b", "SADD set b", "ZADD zset 2.5 b", "HSET hash b 2", "XADD stream 2 f w", "SET late b")
    copy(source, target, "--merge")
    merged = {
        "list": [b"b"], "set": {b"b"}, "zset": [(b"b", 2.5)], "hash": {b"a": b"own", b"b": b"2"},
        "stream": ([b"2-0", [b"f", b"w"]],), "late": b"b",
    }
    assert data(target) == merged

    # What the source changes afterwards stays behind, and each run says so.
    run(source, "SET text changed", "HSET hash b changed")
    for _ in range(2):
        output = copy(source, target, "--merge", status=1)
        assert '"text" differs' in output and '"hash" differs' in output and data(target) == merged


def test_a_merge_joins_sets_and_schedules_but_not_two_hashes(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    run(source, "ZADD schedule 1 old", "HSET dramatiq:default.msgs 1 old", "SADD seen old", "HSET session user 7")
    run(target, "ZADD schedule 2 new", "HSET dramatiq:default.msgs 2 new", "SADD seen new", "HSET session theme dark")
    assert '1 key differs on the target' in copy(source, target, "--merge", status=1)
    assert data(target) == {
        "schedule": [(b"old", 1), (b"new", 2)], "dramatiq:default.msgs": {b"1": b"old", b"2": b"new"},
        "seen": {b"old", b"new"}, "session": {b"theme": b"dark"},
    }
    target.cmd("DEL", "session")
    copy(source, target, "--merge", status=1)
    assert not target.cmd("EXISTS", "session")


@pytest.mark.parametrize("options", [[], ["--merge"]])
def test_keys_that_libraries_write_anew_are_no_failure(world, options):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    for server, number in (source, 1), (target, 2):
        run(
            server, f"ZADD _kombu.binding_deadlines {number} celeryev",
            f"SADD _kombu.binding_permanent.celery {number}",
            f"SET unacked_mutex {number}", f"SET stat:processed {number}", f"XADD bull:mail:events {number} f v",
            f"ZADD dramatiq:__heartbeats__ {number} worker-{number}", f"SADD rq:queues {number}",
        )
    source.cmd("LPUSH", "celery", "job")
    copy(source, target, *options, meanwhile=lambda: source.cmd("ZADD", "_kombu.binding_deadlines", 3, "celeryev"))
    assert target.cmd("LLEN", "celery") == 1 and target.cmd("GET", "stat:processed") == "2"
    # Dramatiq finds a dead worker's jobs by its heartbeat.
    assert target.cmd("ZCARD", "dramatiq:__heartbeats__") == target.cmd("SCARD", "rq:queues") == 2


@pytest.mark.parametrize("write", ["LPUSH celery", "ZADD schedule 1", "HSET unacked"], ids=["list", "zset", "hash"])
def test_a_refilled_queue_stops_a_restore_until_the_operator_chooses(world, write):
    old, new = (f"{write} {name} {name}" if write.startswith("H") else f"{write} {name}" for name in ("old", "new"))
    source, archive = archived(world, old, "SET text a", "SADD _kombu.binding.celery a", "FLUSHALL", new)
    key, before = write.split()[1], data(source)
    assert f'"{key}" lacks 1 element' in archive.restore(source, "--before-flush", status=1)
    assert contents([source]).keys() == {(0, key.encode())}
    archive.restore(source, "--before-flush", "--no-merge")
    assert data(source)[key] == before[key] and source.cmd("GET", "text") == "a"
    archive.restore(source, "--before-flush", "--merge")
    assert len(data(source)[key]) == 2


@pytest.mark.parametrize("jobs", [["a", "b"], ELEMENTS], ids=["small", "large"])
def test_a_queue_that_appears_after_the_plan_is_merged(world, jobs):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    source.cmd("RPUSH", "jobs", *jobs)
    words = [redoubt_binary(), "backup", "restore", saved(world, source).location, "--to", address(target)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as restore:
        assert any("not atomic" in line for line in restore.stdout)
        target.cmd("LPUSH", "jobs", "new")
        restore.communicate("y\n")
    assert restore.returncode == 0 and target.cmd("LRANGE", "jobs", 0, -1) == ["new", *jobs]
    assert target.cmd("DBSIZE") == 1


def test_two_merges_at_once_add_each_job_once(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("RPUSH", "jobs", "a", "b")

    def meanwhile():
        copy(source, target, "--merge")
        assert target.cmd("LPOP", "jobs") == "a"

    copy(source, target, "--merge", meanwhile=meanwhile)
    assert target.cmd("LRANGE", "jobs", 0, -1) == ["b"]


def test_a_merge_whose_reply_is_lost_goes_on_without_repeating_itself(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    ask_all(source.raw(), [("RPUSH", "jobs", *(f"{part}-{it}" for it in ELEMENTS)) for part in range(8)])
    target.cmd("RPUSH", "jobs", "new")
    taken = []
    with start(source, target, "--merge", "--yes") as process:
        wait_until(lambda: target.cmd("LLEN", "jobs") > 1, "the first jobs have arrived", every=0.001)
        target.cmd("CLIENT", "KILL", "TYPE", "normal")
        taken += target.cmd("LPOP", "jobs", 50)
        output = process.communicate()[0]
    assert process.returncode == 0, output
    assert taken + target.cmd("LRANGE", "jobs", 0, -1) == ["new", *source.cmd("LRANGE", "jobs", 0, -1)]


def test_queues_wait_while_the_source_gains_values(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("RPUSH", "rq:queue:default", "7")
    output = copy(source, target, "--merge", status=1, meanwhile=lambda: source.cmd("HSET", "rq:job:7", "data", 1))
    assert "queues were not copied" in output and data(target) == {}
    copy(source, target, "--merge")
    assert data(target) == data(source)


def test_bullmq_ids_are_never_shared_by_two_jobs(world, bring):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    for server, number in (source, 7), (target, 2):
        run(server, f"SET bull:q:id {number}", f"HSET bull:q:2 opts {{}} timestamp {number}", "LPUSH bull:q:wait 2")
    before = data(target)
    assert '"bull:q:2" is taken' in bring(source, target, "--merge", status=1) and data(target) == before
    run(target, "DEL bull:q:2 bull:q:wait")
    bring(source, target, "--merge")
    assert data(target) == data(source)


def test_a_stream_whose_jobs_cannot_return_fails_the_merge(world):
    source, archive = archived(
        world, "XADD jobs 1 f old", "XGROUP CREATE jobs group 0", "LPUSH list old", "FLUSHALL", "XADD jobs 2 f new",
    )
    assert '"jobs" lacks 1' in archive.restore(source, "--before-flush", status=1)
    assert "--into-db" in archive.restore(source, "--before-flush", "--merge", status=1)
    assert (source.cmd("XLEN", "jobs"), source.cmd("LLEN", "list")) == (1, 1)


def test_a_run_without_a_job_library_leaves_no_record(world, bring):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    run(source, "RPUSH list a", "SET text a")
    assert "redoubt-merged" not in bring(source, target) and contents([target]) == contents([source])
    bring(source, target, "--merge")
    assert records(target)
    bring(source, target, "--replace")
    assert not records(target)


@pytest.mark.parametrize("expiry", ["", "EX 9999"])
def test_a_run_without_a_record_adds_deleted_keys_only_on_request(world, bring, expiry):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    run(source, *(f"SET session:{at} in {expiry}" for at in range(4)))
    bring(source, target)
    assert not records(target) and target.cmd("DEL", "session:0") == 1
    assert '"session:0" is missing' in bring(source, target, status=1) and target.cmd("DBSIZE") == 3
    bring(source, target, "--add-deleted")
    assert data(target) == data(source) and not records(target)


@pytest.mark.parametrize("flush", ["FLUSHALL", "FLUSHDB"])
def test_keys_that_were_all_deleted_return_only_after_a_flush(world, bring, flush):
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    run(source, "MSET session:0 in session:1 in")
    bring(source, target)
    assert target.cmd("DEL", "session:0", "session:1") == 2
    assert "shows an earlier run" in bring(source, target, status=1) and target.cmd("DBSIZE") == 0
    run(target, flush)
    bring(source, target)
    assert data(target) == data(source)


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_a_group_remembers_a_copy_through_a_change_of_master(world, shape):
    source, other = world.server(PRODUCT), world.server(PRODUCT)
    group = Group(world, shape).start()
    master, target, _ = group.members()
    run(source, "SET session in")
    copy(address(source), target)
    assert target.cmd("DEL", "session") == 1
    master.stop()
    assert target.cmd("INCR", "visits") == 1
    assert "shows an earlier run" in copy(address(source), target, status=1)
    run(other, "SET settings on")
    copy(address(other), target)
    assert target.cmd("FLUSHDB") == "OK"
    copy(address(source), target)
    assert target.cmd("KEYS", "*") == ["session"]


def test_a_flush_is_undone_once_and_a_deletion_as_often_as_asked(world):
    server, archive = world.server(PRODUCT), Archive(world)
    archive.follow(server)
    run(server, *(f"SET session:{at} in" for at in range(4)), "FLUSHALL")
    archive.restore(server, "--before-flush")
    archive.wait_current()
    when = moment()
    for _ in range(2):
        server.cmd("DEL", "session:0")
        archive.wait_current()
        assert "--add-deleted" in archive.restore(server, "--before-flush", status=1) and server.cmd("DBSIZE") == 3
        archive.restore(server, until=when)
        assert server.cmd("DBSIZE") == 4


def test_merges_of_release_0_5_0_are_not_repeated(world):
    """The keys are those that 0.5.0 leaves once it has merged the job "a"."""
    source, target = world.server(PRODUCT), world.server(PRODUCT)
    source.cmd("RPUSH", "jobs", "a", "b")
    target.cmd("SADD", f"jobs:redoubt-merged:{0:024}", hashlib.sha256(b"a").digest()[:12] + bytes(4))
    copy(address(source), target, "--merge")
    assert target.cmd("LRANGE", "jobs", 0, -1) == ["b"]

    target.cmd("FLUSHALL")
    checksum = hashlib.sha256(b"".join((1).to_bytes(8, "little") + it for it in (b"a", b"b"))).hexdigest()[:16]
    target.cmd("SET", f"jobs:redoubt-merged:{checksum}{0:08}", 1)
    saved(world, source).restore(target, "--merge")
    assert target.cmd("LRANGE", "jobs", 0, -1) == ["b"]


def test_a_merge_from_the_groups_own_past_returns_jobs_but_no_removed_members(world):
    source, archive = world.server(PRODUCT), Archive(world)
    archive.follow(source)
    run(source, "SADD admins ann bob", "RPUSH jobs a b")
    when = moment()
    run(source, "SREM admins bob", "LPOP jobs")
    archive.wait_current()
    archive.restore(source, "--merge", until=when)
    assert data(source) == {"admins": {b"ann"}, "jobs": [b"a", b"b"]}


def test_undoing_a_flushdb_brings_the_record_back_and_leaves_other_databases_alone(world):
    source, server = world.server("redis", HOSTED), world.server(PRODUCT)
    archive = Archive(world)
    archive.follow(server)
    run(source, "RPUSH jobs done waiting")
    copy(source, server, "--merge")
    run(server, "LPOP jobs", "SELECT 1", "SET session 1", "SELECT 0", "FLUSHDB", "SELECT 1", "DEL session")
    archive.wait_current()
    assert "Select:  database 0" in archive.restore(server, "--before-flush")
    copy(source, server, "--merge")
    assert data(server).keys() == {"jobs"} and server.cmd("LRANGE", "jobs", 0, -1) == ["waiting"]
    assert server.client(db=1).dbsize() == 0


def test_a_lagging_archive_needs_a_time(world):
    source, archive = world.server(PRODUCT), Archive(world)
    source.cmd("SET", "early", 1)
    archive.follow(source).stop()
    source.cmd("SET", "late", 1)
    output = archive.restore(source, "--replace", status=1)
    assert source.cmd("DBSIZE") == 2
    archive.restore(source, "--replace", "--before", output.split("--before ")[1].strip())
    assert source.cmd("KEYS", "*") == ["early"]


@pytest.mark.parametrize("lags", [False, True])
def test_settings_bring_no_revoked_password_back(world, lags):
    source, archive = world.server(PRODUCT, "group-settings yes"), Archive(world)
    follower = archive.follow(source)
    run(source, "ACL SETUSER shop on >leaked +ping", "CONFIG SET timeout 77", "SET a 1", "FLUSHALL")
    archive.wait_current()
    if lags:
        follower.stop()
    run(source, "ACL SETUSER shop resetpass >fresh", "CONFIG SET timeout 88")
    users = source.cmd("ACL", "LIST")
    archive.restore(source, "--before-flush=1", "--with-settings", "--replace")
    assert source.cmd("ACL", "LIST") == users and source.cmd("CONFIG", "GET", "timeout")[1] == "77"
