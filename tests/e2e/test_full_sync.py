"""Saves and full syncs beside each other, scripts and the end of either side: what becomes of the files."""

import os
import shutil
import socket
import time

import pytest

from files import persistence, wait_persistence
from harness import PRODUCT, encode, same_data, wait_until

MIB = 1 << 20


def slowly_saving(world):
    node = world.server(PRODUCT, "save 3600 1")
    node.cmd("DEBUG", "POPULATE", 200)
    node.cmd("SAVE")
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 30_000)
    node.cmd("BGSAVE")
    return node


def endless_script(node, script):
    script.send(encode("EVAL", "redis.call('dbsize') while true do end", 0))
    node.wait_log("Slow script detected")


@pytest.mark.parametrize("promoted", [False, True])
@pytest.mark.full
def test_a_full_sync_that_fails_leaves_the_file_alone(world, promoted):
    master = world.server(PRODUCT, "databases 32")
    master.client(db=20).set("beyond", 1)
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "old", 1)
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    wait_until(lambda: node.log().count("Failed trying to load") >= 2, "loads fail")
    master.kill9()
    if promoted:
        wait_until(lambda: node.raw().command("REPLICAOF", "NO", "ONE") == b"OK", "it is promoted")
        wait_persistence(node, aof_enabled=1, aof_pending_rewrite=0)
        node.cmd("SET", "new", 1)
    node.restart()
    # Redis has flushed its data before the load.
    kept = [] if promoted and PRODUCT == "redis" else ["old"]
    assert sorted(node.cmd("KEYS", "*")) == ["new"] * promoted + kept


def test_a_save_of_old_data_does_not_replace_the_masters_file(world):
    master = world.server(PRODUCT)
    master.cmd("SET", "new", 1)
    node = slowly_saving(world)
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    node.wait_link_up()
    wait_persistence(node, rdb_bgsave_in_progress=0, rdb_last_bgsave_status="ok")
    master.kill9()
    node.restart()
    assert node.cmd("KEYS", "*") == ["new"]


def test_a_script_that_holds_up_a_full_sync_can_be_killed(world):
    master, replica = world.pair("busy-reply-threshold 50")
    script, since = replica.raw(), replica.log_mark()
    endless_script(replica, script)
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    replica.wait_log("Loading DB in memory", since)
    assert replica.cmd("SCRIPT", "KILL") == "OK"
    assert "killed" in script.read()
    replica.wait_link_up()


@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.full
def test_a_replica_that_does_not_read_its_file_holds_up_nobody(world, shared):
    master = world.server(PRODUCT, "repl-diskless-sync no", "rdbcompression no", "repl-timeout 600", "rdb-key-save-delay 100000")
    master.cmd("DEBUG", "POPULATE", 500, "key", 100_000)
    replica = world.server(PRODUCT)
    slow = master.raw()
    # A tool's SYNC gets a file without the kept replies, which no replica could share.
    slow.send(encode("PSYNC", "?", -1) if shared else encode("SYNC"))
    wait_until(lambda: persistence(master)["current_save_keys_processed"] != "0", "its file is begun")
    if shared:
        replica.cmd("REPLICAOF", "127.0.0.1", master.port)
        master.wait_log("Waiting for end of BGSAVE for SYNC")
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: "send_bulk" in master.cmd("INFO", "replication"), "its file is made")
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_link_up()
    same_data(master, replica)


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("policy, word", [("allkeys-lfu", "FREQ"), ("volatile-lru", "IDLETIME")])
def test_a_replica_learns_how_keys_were_used(world, kind, policy, word):
    master = world.server(PRODUCT, f"maxmemory-policy {policy}")
    master.cmd("SADD", "big", *range(20_000))
    master.cmd("SET", "small", 1)
    for key in "big", "small":
        master.cmd("RESTORE", key, 0, master.raw().command("DUMP", key), "REPLACE", word, 200)
    replica = world.server(kind, f"maxmemory-policy {policy}", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    assert all(190 <= replica.cmd("OBJECT", word, key) < 300 for key in ("big", "small"))


@pytest.mark.parametrize("database_of_key", [0, 20])
def test_a_replica_with_too_few_databases_says_so_and_offers_nothing(world, database_of_key):
    """With the key in database 0 only the stream stands in one that it lacks."""
    top = world.server(PRODUCT, "databases 32", name="top")
    middle = world.server(PRODUCT, "databases 32", f"replicaof 127.0.0.1 {top.port}", name="middle")
    middle.wait_link_up()
    top.client(db=database_of_key).set("a", 1)
    top.client(db=20).pipeline(transaction=False).set("b", 1).delete("b").execute()
    same_data(top, middle)
    first, replica = world.pair()
    first.cmd("SET", "a", 1)
    same_data(first, replica)
    replica.cmd("REPLICAOF", "127.0.0.1", middle.port)
    replica.wait_log("database 20, but `databases` is 16")
    wait_until(lambda: replica.info("replication")["slave_priority"] == "0", "it is no candidate")
    same_data(first, replica)


def test_a_received_file_that_has_no_place_is_removed(world):
    master, replica = world.server(PRODUCT), world.server(PRODUCT)
    (replica.dir / "dump.rdb").mkdir()
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("Is a directory")
    wait_until(lambda: replica.raw().command("REPLICAOF", "NO", "ONE") == b"OK", "it tries no more")
    wait_until(lambda: not list(replica.dir.glob("temp-*")), "nothing is left")


@pytest.mark.full
def test_a_full_sync_does_not_call_a_shutdown_off(world):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 600")
    replica = world.server(PRODUCT, "rdb-key-save-delay 100000")
    replica.cmd("DEBUG", "POPULATE", 2000)
    replica.cmd("CONFIG", "SET", "save", "3600 1")
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.send_signal(2)
    replica.wait_log("Saving the final RDB snapshot")
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.wait_log("bye bye")


@pytest.mark.full
def test_what_came_beside_the_data_outlives_the_master(world):
    master = world.server(PRODUCT)
    master.cmd("DEBUG", "POPULATE", 3000)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 5000)
    replica = world.server(PRODUCT, "key-load-delay 1000", f"replicaof 127.0.0.1 {master.port}")
    master.wait_log("Sending the replication stream on a second connection")
    master.cmd("SET", "meanwhile", 1)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    replica.wait_log("Loading DB in memory")
    master.kill9()
    replica.wait_log("Finished with success")
    wait_until(lambda: replica.cmd("GET", "meanwhile") == "1", "it is applied")


def in_full_sync(world, *replica_lines):
    """The sync lasts until the master's `rdb-key-save-delay` is 0. The replica keeps 1 MiB of the stream in memory."""
    master = world.server(PRODUCT, "repl-backlog-size 1mb", name="master")
    master.cmd("DEBUG", "POPULATE", 3000, "key", 5000)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000)
    replica = world.server(PRODUCT, "client-output-buffer-limit replica 1mb 0 0", *replica_lines)
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    master.wait_log("Sending the replication stream on a second connection")
    return master, replica


def write_what_is_read(master, replica, number):
    """Writes 1 MiB, and waits until the replica has taken it off the master's hands."""
    def received():
        return int(replica.info("stats")["total_net_repl_input_bytes"])
    before = received()
    master.cmd("SETRANGE", "long", number, os.urandom(MIB))
    wait_until(lambda: received() >= before + MIB, "the replica has read it")


@pytest.mark.redoubt_only
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
@pytest.mark.full
def test_a_stream_far_above_both_buffers_costs_no_second_sync(world, load):
    master, replica = in_full_sync(world, f"repl-diskless-load {load}")
    master.cmd("CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0")
    for number in range(60):
        write_what_is_read(master, replica, number)
    assert int(replica.info("memory")["used_memory"]) < 30 * MIB
    assert "spilling to disk" in replica.log()
    # So it takes long to catch up, and has to read on meanwhile.
    replica.cmd("CLIENT", "PAUSE", 60_000, "WRITE")
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    replica.wait_link_up()
    for number in range(20):
        write_what_is_read(master, replica, number)
    assert int(replica.info("replication")["master_stream_waiting_bytes"]) > 75 * MIB
    replica.cmd("CLIENT", "UNPAUSE")
    same_data(master, replica)
    assert master.info("stats")["sync_full"] == "1"


@pytest.mark.redoubt_only
@pytest.mark.full
def test_a_replica_is_promoted_when_it_has_applied_what_came_beside_the_data(world):
    """A pause keeps it from that for a while; the stream stays in its files meanwhile."""
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=60_000, data_lines=["repl-backlog-size 1mb"])
    master, replica = group.data
    master.cmd("DEBUG", "POPULATE", 3000, "key", 5000)
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000)
    replica.cmd("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0")
    since = master.log_mark()
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    master.wait_log("Sending the replication stream on a second connection", since)
    for number in range(40):
        write_what_is_read(master, replica, number)
    master.cmd("SET", "last", 1)
    replica.cmd("CLIENT", "PAUSE", 60_000, "WRITE")
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: "master_stream_waiting_bytes" in replica.info("replication"), "it has loaded")
    master.kill9()
    wait_until(lambda: any("+failover-state-select-slave" in s.log() for s in group.sentinels), "a leader is elected")
    time.sleep(0.5)
    assert int(replica.info("replication")["master_stream_waiting_bytes"]) > 35 * MIB
    replica.cmd("CLIENT", "UNPAUSE")
    assert group.wait_new_master(master).cmd("GET", "last") == "1"


@pytest.mark.redoubt_only
@pytest.mark.parametrize("bound, why", [("2mb", "replica-sync-spill-max"), ("1gb", "half of the free disk space")])
@pytest.mark.full
def test_what_has_no_room_at_the_replica_waits_at_the_master(world, bound, why):
    disk = world.disk("tmpfs", 16)
    master, replica = in_full_sync(world, f"replica-sync-spill-max {bound}", f"dir {disk.dir}")
    for number in range(30):
        master.cmd("SETRANGE", "long", number, os.urandom(MIB))
    replica.wait_log(f"can't buffer more of the replication stream \\([^)]*{why}")
    assert shutil.disk_usage(disk.dir).free > 6 * MIB
    master.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    replica.wait_link_up()
    same_data(master, replica)
    assert master.info("stats")["sync_full"] == "1"


@pytest.mark.full
def test_a_stop_during_a_transfer_leaves_no_file(world):
    master = world.server("redis", "rdb-key-save-delay 1000", "rdbcompression no")
    master.cmd("DEBUG", "POPULATE", 100_000, "k", 1000)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    wait_until(lambda: list(replica.dir.glob("temp-*")), "the transfer has begun")
    assert replica.stop() == 0
    assert PRODUCT == "redis" or not list(replica.dir.glob("temp-*"))


@pytest.mark.redoubt_only
def test_a_file_that_cannot_begin_after_a_full_sync_is_tried_again(world):
    master, replica = world.pair("appendonly yes")
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0)
    folder = replica.dir / "appendonlydir"
    folder.rename(replica.dir / "away")
    folder.touch()
    master.cmd("DEBUG", "CHANGE-REPL-ID")
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    wait_persistence(replica, aof_last_bgrewrite_status="err", aof_pending_rewrite=1)
    folder.unlink()
    replica.raw().command("BGREWRITEAOF")
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0)


def test_flushall_during_a_save_empties_the_file(world):
    node = slowly_saving(world)
    node.cmd("FLUSHALL")
    node.restart()
    assert node.cmd("DBSIZE") == 0


@pytest.mark.parametrize("saver", [0, 1])
@pytest.mark.full
def test_a_script_that_holds_up_a_save_can_be_killed(world, saver):
    node = world.server(PRODUCT, "threads 2", "busy-reply-threshold 50", "rdb-key-save-delay 30000")
    both = node.on_two_workers()
    both[saver].send(encode("SAVE"))
    time.sleep(0.1)
    endless_script(node, both[1 - saver])
    assert node.cmd("SCRIPT", "KILL") == "OK"


@pytest.mark.redoubt_only
def test_a_received_file_that_does_not_load_leaves_the_replicas_own(world):
    master = world.server(PRODUCT, "databases 32")
    master.client(db=20).set("beyond", 1)
    node = world.server(PRODUCT)
    node.cmd("SET", "old", 1)
    node.cmd("SAVE")
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    node.wait_log("Failed trying to load")
    node.restart()
    assert node.cmd("KEYS", "*") == ["old"]


@pytest.mark.redoubt_only
def test_what_a_killed_process_has_half_written_is_removed(world):
    node = slowly_saving(world)
    wait_until((node.dir / f"temp-{node.pid}.rdb").exists, "it saves")
    copy, received, of_the_living = (node.dir / f"temp-{name}.rdb" for name in (20261226, f"1700000000.{node.pid}", os.getpid()))
    for whole in copy, received:
        whole.write_bytes((node.dir / "dump.rdb").read_bytes())
    of_the_living.touch()
    node.restart()
    assert set(node.dir.glob("temp-*")) == {copy, of_the_living}


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_sync_is_in_progress_until_the_data_are_loaded(world, kind):
    master = world.server(PRODUCT, "rdbcompression no")
    master.cmd("DEBUG", "POPULATE", 1000, "key", 2000)
    replica = world.server(kind, "key-load-delay 100000", "loading-process-events-interval-bytes 1024")
    # Only now: one that loads already does not count as started.
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    wait_persistence(replica, loading=1)
    fields = replica.info("replication")
    assert fields["master_sync_in_progress"] == "1" and int(fields["master_sync_read_bytes"]) > 2_000_000
    wait_until(lambda: int(persistence(replica)["loading_rdb_used_mem"]) > 2_000_000, "the head of the file is read")
    replica.cmd("CONFIG", "SET", "key-load-delay", 0)
    replica.wait_link_up()
    replica.cmd("REPLICAOF", "127.0.0.1", 1)
    assert int(replica.info("replication")["master_link_down_since_seconds"]) >= 0


@pytest.mark.parametrize("timed_fields", [False, True])
def test_replicas_of_both_makes_share_a_snapshot_if_both_can_read_it(world, timed_fields):
    master = world.server(PRODUCT, "repl-diskless-sync-delay 3600", "repl-diskless-sync-max-replicas 2")
    master.cmd("HSETEX", "hash", *(["EX", 3600] if timed_fields else []), "FIELDS", 1, "field", "value")
    ours, theirs = (world.server(kind, f"replicaof 127.0.0.1 {master.port}") for kind in (PRODUCT, "redis"))
    same_data(master, ours)
    if timed_fields:
        theirs.wait_log("have expiry times")
    else:
        same_data(master, theirs)


@pytest.mark.full
def test_nothing_behind_the_answer_to_bgsave_is_in_its_file(world):
    """Another client's SAVE keeps the snapshot's thread busy."""
    node = world.server(PRODUCT, "threads 2", "rdb-key-save-delay 200000")
    node.cmd("DEBUG", "POPULATE", 50)
    saver, client = node.on_two_workers()
    saver.send(encode("SAVE"))
    wait_until(lambda: any(node.dir.glob("temp-*.rdb")), "that has begun")
    client.send(encode("CONFIG", "SET", "rdb-key-save-delay", 0) + encode("BGSAVE") + encode("FLUSHDB"))
    client.socket.shutdown(socket.SHUT_WR)
    assert [client.read() for _ in range(3)] == [b"OK", b"Background saving started", b"OK"]
    wait_persistence(node, rdb_bgsave_in_progress=0, rdb_saves=2)
    node.restart()
    assert node.cmd("DBSIZE") == 50


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_transaction_schedules_its_save_behind_a_rewrite(world, kind):
    node = world.server(kind)
    node.cmd("DEBUG", "POPULATE", 100)
    node.cmd("DEBUG", "RELOAD")
    assert persistence(node)["rdb_saves"] == "0"
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 20_000)
    client = node.raw()
    client.send(b"".join(encode(word) for word in ("BGREWRITEAOF", "MULTI", "BGSAVE", "EXEC")))
    assert [client.read() for _ in range(4)][-1] == [b"Background saving scheduled"]
    wait_persistence(node, aof_rewrite_in_progress=0, rdb_saves=1)


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_snapshot_for_a_replica_counts_as_the_last_background_save(world, kind):
    master = world.server(kind, "repl-diskless-sync-delay 0")
    assert persistence(master)["rdb_last_bgsave_time_sec"] == "-1"
    world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}").wait_link_up()
    wait_until(lambda: persistence(master)["rdb_last_bgsave_time_sec"] != "-1", "its time is told")
