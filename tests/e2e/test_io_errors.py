"""One call on a file fails, once, or waits while something else happens (libs/fail_once.c)."""

import contextlib
import os
import resource
import select
import subprocess
import time
from pathlib import Path

import pytest

from files import check_aof, parts, persistence, wait_persistence
from harness import PATIENCE, PRODUCT, encode, same_data, wait_until
from machine import preloaded
from test_cluster import build, key_slot, member, node_id
from wire import text

pytestmark = pytest.mark.redoubt_only


@pytest.fixture
def failing(world, monkeypatch):
    """For the processes that are started within it."""
    library = preloaded("fail_once", world.dir)

    @contextlib.contextmanager
    def within(call, path, skip=0, after=None, hold=None):
        with monkeypatch.context() as patch:
            variables = dict(FAIL_CALL=call, FAIL_PATH=path, FAIL_SKIP=skip, FAIL_AFTER=after, FAIL_HOLD=hold and hold.path)
            for name, value in dict(variables, LD_PRELOAD=library).items():
                if value is not None:
                    patch.setenv(name, str(value))
            yield

    return within


class Hold:
    """Between `begin` and `end` the calls wait."""

    def __init__(self, world):
        self.path = world.dir / "hold"
        self.begin, self.end = self.path.touch, self.path.unlink

    def wait_caller(self):
        wait_until(lambda: self.path.stat().st_size, "a call waits")


def rewrite(node, status):
    node.cmd("BGREWRITEAOF")
    wait_persistence(node, aof_rewrite_in_progress=0, aof_last_bgrewrite_status=status)


def test_a_base_that_is_in_force_is_not_overwritten(world, failing):
    """The folder can't be synced behind the new manifest. A second base of the same name would not fit the parts behind it."""
    with failing("open", "*appendonlydir", after="*.2.base.rdb"):
        node = world.server(PRODUCT, "appendonly yes")
    manifest = node.dir / "appendonlydir" / "appendonly.aof.manifest"
    for status, base in (("err", 2), ("ok", 3)):
        node.cmd("INCR", "n")
        rewrite(node, status)
        assert f"file appendonly.aof.{base}.base.rdb seq {base} type b" in manifest.read_text()
    node.restart()
    assert node.cmd("GET", "n") == "2"


def test_history_that_stays_fails_no_rewrite(world, failing):
    with failing("open", "*temp-*.manifest", skip=1, after="*.2.base.rdb"):
        node = world.server(PRODUCT, "appendonly yes")
    rewrite(node, "ok")
    assert "Removing old append-only files: " in node.log()


def test_a_file_that_cannot_be_read_is_not_cut(world, failing):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "k", 1)
    node.stop()
    part, = node.dir.glob("appendonlydir/*.incr.aof")
    whole, outcomes = part.read_bytes(), []
    for skip in range(8):
        with failing("read", "*.incr.aof", skip):
            outcomes.append(check_aof(part.with_name("appendonly.aof.manifest"), "--fix", answer="y\n")[0])
        assert part.read_bytes() == whole
    assert outcomes[0] == 1 and outcomes[-1] == 0


def test_a_replica_asks_again_if_its_file_cannot_be_read(world, failing):
    with failing("read", "*temp-repl-*"):
        master = world.server(PRODUCT, "repl-diskless-sync no", "repl-timeout 600")
    master.cmd("SET", "k", 1)
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", "repl-timeout 600")
    same_data(master, replica)
    assert "Input/output error" in master.log()


@pytest.mark.full
def test_rewrites_that_fail_after_a_failed_sync_share_one_part(world, failing):
    with failing("sync", "*.1.incr.aof"):
        node = world.server(PRODUCT, "appendonly yes")
    in_the_way = node.dir / "appendonlydir" / f"temp-rewriteaof-bg-{node.pid}.aof"
    # It can be opened, so the log is cut.
    in_the_way.symlink_to("/dev/full")
    node.cmd("INCR", "n")
    for tries in range(1, 4):
        wait_until(lambda: node.log().count("rewrite terminated with error") >= tries, "a rewrite fails")
        with contextlib.suppress(FileExistsError):
            in_the_way.symlink_to("/dev/full")
    assert len(parts(node, "incr")) == 2
    in_the_way.unlink(missing_ok=True)
    wait_until(lambda: node.cmd("INCR", "n"), "writes are taken again")
    node.restart()
    assert node.cmd("GET", "n") == "2"


def test_what_follows_a_gap_does_not_join_the_parts_in_force(world, failing):
    """A replica has given its file up, and that is turned off before the disk answers."""
    master, hold = world.server(PRODUCT), Hold(world)
    with failing("sync", "*incr*", hold=hold):
        replica = world.server(PRODUCT, "appendonly yes", "appendfsync always", "replica-aof-memory-max 100000", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0, aof_rewrite_in_progress=0)
    hold.begin()
    master.cmd("SET", "before", 1)
    hold.wait_caller()
    master.cmd("SET", "dropped", "x" * 200_000)
    replica.wait_log("exceeds replica-aof-memory-max")
    master.cmd("SET", "behind", 1)
    wait_until(lambda: replica.offset() == master.offset(), "it follows")
    replica.cmd("CONFIG", "SET", "appendonly", "no")
    hold.end()
    wait_persistence(replica, aof_rewrite_in_progress=0)
    wait_closed(replica)
    master.kill9()
    replica.stop()
    replica.start()
    assert replica.cmd("KEYS", "*") == ["before"]


def test_a_file_that_is_turned_on_as_a_load_begins_gets_all_of_it(world, failing):
    master, hold = world.server(PRODUCT, "repl-diskless-sync-delay 600"), Hold(world)
    master.cmd("DEBUG", "POPULATE", 1000)
    with failing("sync", "*/replica", hold=hold):
        replica = world.server(PRODUCT, "key-load-delay 1000", f"replicaof 127.0.0.1 {master.port}", name="replica")
    hold.begin()
    operator = replica.raw()
    operator.send(encode("CONFIG", "SET", "appendonly", "yes"))
    hold.wait_caller()
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.wait_log("Loading DB in memory")
    hold.end()
    assert operator.read() == b"OK"
    replica.wait_link_up()
    wait_persistence(replica, aof_enabled=1, aof_pending_rewrite=0, aof_rewrite_in_progress=0)
    master.kill9()
    replica.args = ["--appendonly", "yes"]
    replica.restart()
    assert replica.cmd("DBSIZE") == 1000


def test_a_watched_node_notes_that_when_it_can(world):
    node = world.server(PRODUCT)
    in_the_way = node.dir / f"redoubt-role-{node.port}"
    in_the_way.mkdir()
    before = node.dir.stat().st_mtime_ns
    world.sentinel(PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {node.port} 1")
    wait_until(lambda: node.dir.stat().st_mtime_ns != before and not list(node.dir.glob("*.tmp")), "a write has failed")
    in_the_way.rmdir()
    node.wait_watched()


def test_a_replica_saves_what_it_could_not_keep_as_it_came(world, failing):
    master = world.server(PRODUCT)
    master.cmd("SET", "k", 1)
    with failing("sync", "*/temp-*.*.rdb"):
        replica = world.server(PRODUCT, "save 1 1", f"replicaof 127.0.0.1 {master.port}")
    replica.wait_log("can't be saved as dump.rdb")
    replica.wait_log("DB saved on disk")


def test_writers_wait_for_a_sync_that_takes_seconds_and_readers_do_not(world, failing):
    hold = Hold(world)
    with failing("sync", "*.incr.aof", hold=hold):
        node = world.server(PRODUCT, "appendonly yes", "appendfsync everysec")
    writer, old = node.raw(), "abcdefgh"
    for name in old:
        writer.command("SET", name, "old")
    assert writer.command("WAITAOF", 1, 0, 0) == [1, 0]
    hold.begin()
    node.raw().send(encode("SET", "to be synced", 1))
    hold.wait_caller()
    node.wait_log("Asynchronous AOF fsync is taking too long")
    assert persistence(node)["aof_delayed_fsync"] == "1"

    def is_kept_waiting():
        writer.send(encode("SET", "new", 1))
        return not select.select([writer.socket], [], [], 0.5)[0] or writer.read() != b"OK"

    # The log tells of it a moment before it is so.
    wait_until(is_kept_waiting, "a write is not answered")
    # Who reads from the stripe of that write waits with it.
    readers = {node.raw(): name for name in old}
    for reader, name in readers.items():
        reader.send(encode("GET", name))
    answered = select.select([reader.socket for reader in readers], [], [], PATIENCE)[0]
    assert {reader.read() for reader in readers if reader.socket in answered} == {b"old"}
    assert not select.select([writer.socket], [], [], 0)[0]
    hold.end()
    assert writer.read() == b"OK"
    assert writer.command("INCR", "new") == 2


@pytest.mark.parametrize("order, old", [("BGREWRITEAOF", "appendonlydir/appendonly.aof.1.incr.aof"), ("BGSAVE", "dump.rdb")])
@pytest.mark.parametrize("backup", [None, "link", "reader"])
@pytest.mark.full
def test_a_big_file_that_goes_holds_nobody_up_and_stays_whole_for_a_backup(world, failing, order, old, backup):
    disk, hold = world.disk("ext4", 128), Hold(world)
    with failing("truncate", f"*/{old} (deleted)", hold=hold):
        node = world.server(PRODUCT, f"dir {disk.dir}", "appendonly yes", "appendfsync always", "rdbcompression no")
    node.cmd("SET", "big", "x" * 10_000_000)
    node.cmd("SAVE")
    if backup == "link":
        os.link(disk.dir / old, disk.dir / "backup")
    with (disk.dir / old).open("rb") if backup == "reader" else contextlib.nullcontext() as reader:
        hold.begin()
        node.cmd(order)
        wait_persistence(node, aof_rewrite_in_progress=0, rdb_bgsave_in_progress=0)
        if not backup:
            hold.wait_caller()
            assert node.cmd("INCR", "n") == 1
        hold.end()
        names = lambda: subprocess.run(["ls", "-l", f"/proc/{node.pid}/fd"], capture_output=True).stdout
        wait_until(lambda: b"(deleted)" not in names(), "the old file is let go")
        if backup:
            assert (reader.read() if reader else (disk.dir / "backup").read_bytes()).count(b"x") >= 10_000_000


def test_a_replica_outlives_a_time_without_new_threads(world, failing):
    master, hold = world.server(PRODUCT), Hold(world)
    master.cmd("SET", "k", 1)
    with failing("thread", None, hold=hold):
        replica = world.server(PRODUCT)
    # The last thread of a start may follow the first reply.
    threads = Path(f"/proc/{replica.pid}/task")
    wait_until(lambda: any(name.read_text() == "signals\n" for name in threads.glob("*/comm")), "it has started")
    hold.begin()
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("starting the thread 'connect'")
    master.pause()
    hold.end()
    replica.wait_log("Non blocking connect for SYNC fired")
    hold.begin()
    master.resume()
    same_data(master, replica)
    assert replica.stop() == 0


@pytest.mark.parametrize("free", range(7))
def test_a_rewrite_that_lacks_descriptors_refuses_no_write(world, free):
    node = world.server(PRODUCT, "appendonly yes")
    client, limits = node.raw(), resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
    assert client.command("INCR", "n") == 1
    wait_until(lambda: b"connected_clients:1\r" in client.command("INFO", "clients"), "the others have gone")
    used = {int(name) for name in os.listdir(f"/proc/{node.pid}/fd")}
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (sorted(set(range(1000)) - used)[free], limits[1]))
    assert len(client.command("ACL", "GENPASS")) == 64
    client.command("BGREWRITEAOF")
    wait_until(lambda: b"aof_rewrite_in_progress:0" in client.command("INFO", "persistence"), "the rewrite is over")
    assert client.command("INCR", "n") == 2
    node.restart()
    assert node.cmd("GET", "n") == "2"


@pytest.mark.full
def test_of_two_rewrites_that_are_asked_for_at_once_one_starts(world, failing):
    """The end of the first would pass for the end of both, and each further one would call off the one before."""
    hold = Hold(world)
    with failing("mkdir", "*appendonlydir", hold=hold):
        node = world.server(PRODUCT, "threads 2", "appendonly yes", "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", 600)
    both = node.on_two_workers()
    hold.begin()
    for one in both:
        one.send(encode("BGREWRITEAOF"))
    hold.wait_caller()
    time.sleep(0.3)
    hold.end()
    assert sorted("started" in text(one.read()) for one in both) == [False, True]


def test_the_file_stays_off_if_it_is_turned_off_as_a_full_sync_ends(world, failing):
    master, hold = world.server(PRODUCT), Hold(world)
    with failing("mkdir", "*appendonlydir", hold=hold):
        replica = world.server(PRODUCT, "appendonly yes")
    master.cmd("SET", "k", 1)
    hold.begin()
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    hold.wait_caller()
    assert replica.cmd("CONFIG", "SET", "appendonly", "no") == "OK"
    hold.end()
    master.cmd("SET", "k", 2)
    same_data(master, replica)
    assert int(persistence(replica)["aof_enabled"]) == 0


def test_a_slow_save_does_not_replace_the_file_of_a_full_sync(world, failing):
    master, hold = world.server(PRODUCT), Hold(world)
    with failing("rename", "/*/temp-*.rdb", hold=hold):
        replica = world.server(PRODUCT)
    master.cmd("SET", "k", "new")
    replica.cmd("SET", "k", "old")
    hold.begin()
    replica.cmd("BGSAVE")
    hold.wait_caller()
    replica.cmd("REPLICAOF", "127.0.0.1", master.port)
    replica.wait_log("Loading DB in memory")
    time.sleep(0.3)
    hold.end()
    replica.wait_link_up()
    wait_persistence(replica, rdb_bgsave_in_progress=0)
    master.kill9()
    replica.restart()
    assert replica.cmd("GET", "k") == "new"


def test_what_flushall_has_removed_does_not_come_back_after_shutdown_nosave(world, failing):
    hold = Hold(world)
    with failing("open", "*/temp-*.rdb", hold=hold):
        node = world.server(PRODUCT, "threads 2", "save 3600 1")
    node.cmd("SET", "k", 1)
    node.cmd("SAVE")
    flusher, ender = node.on_two_workers()
    hold.begin()
    flusher.send(encode("FLUSHALL"))
    hold.wait_caller()
    ender.send(encode("SHUTDOWN", "NOSAVE"))
    node.wait_log("User requested shutdown")
    time.sleep(0.1)
    hold.end()
    node.process.wait(PATIENCE)
    node.restart()
    assert node.cmd("DBSIZE") == 0


@pytest.mark.full
def test_a_shutdown_is_refused_if_the_file_is_turned_on_while_it_saves(world, failing):
    hold = Hold(world)
    with failing("open", "*/temp-[0-9]*.rdb", hold=hold):
        node = world.server(PRODUCT, "save 3600 1", "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", 50)
    ender = node.raw()
    hold.begin()
    ender.send(encode("SHUTDOWN"))
    hold.wait_caller()
    assert node.cmd("CONFIG", "SET", "appendonly", "yes") == "OK"
    hold.end()
    assert "Errors trying to SHUTDOWN" in ender.read()


@pytest.mark.parametrize("end", ["SHUTDOWN", "SHUTDOWN NOSAVE"])
@pytest.mark.full
def test_the_save_of_a_flushall_stays_due_when_the_save_points_go(world, end):
    node = world.server(PRODUCT, "save 3600 1")
    node.cmd("DEBUG", "POPULATE", 100)
    node.cmd("SAVE")
    for command in ("CONFIG SET rdb-key-save-delay 100000", "BGREWRITEAOF", "FLUSHALL"):
        node.cmd(*command.split())
    ender = node.raw()
    ender.send(encode("CONFIG", "SET", "save", "", "rdb-key-save-delay", 0) + encode(*end.split()))
    node.process.wait(PATIENCE)
    node.restart()
    assert node.cmd("DBSIZE") == 0


@pytest.mark.full
def test_the_save_of_a_flushall_is_tried_until_it_succeeds(world):
    node = world.server(PRODUCT, "save 3600 1")
    node.cmd("SET", "k", 1)
    node.cmd("SAVE")
    in_the_way, mark = node.dir / f"temp-{node.pid}.rdb", node.log_mark()
    in_the_way.mkdir()
    node.cmd("FLUSHALL")
    wait_until(lambda: node.log_since(mark).count("Error saving") > 1, "the command and the cron have tried")
    in_the_way.rmdir()
    node.wait_log("DB saved on disk", mark, timeout=60)
    node.kill9()
    assert node.start().cmd("DBSIZE") == 0


def test_save_points_that_are_set_during_a_shutdown_count(world):
    master, replica = world.pair()
    master.cmd("CONFIG", "SET", "shutdown-timeout", 600)
    wait_until(lambda: "state=online" in master.info("replication")["slave0"], "the replica is online")
    replica.pause()
    master.cmd("SET", "k", 1)
    ender = master.raw()
    ender.send(encode("SHUTDOWN"))
    master.wait_log("Waiting for replicas")
    master.cmd("CONFIG", "SET", "save", "3600 1")
    replica.resume()
    master.process.wait(PATIENCE)
    master.restart()
    assert master.cmd("GET", "k") == "1"


def test_a_reload_reads_the_file_that_it_has_written(world, failing):
    hold = Hold(world)
    with failing("open", "*/temp-[0-9]*.rdb", hold=hold):
        node = world.server(PRODUCT, "threads 2", "enable-protected-configs yes", "dbfilename old.rdb")
    for command in ("SAVE", "CONFIG SET dbfilename new.rdb", "SET k 1"):
        node.cmd(*command.split())
    reloader, admin = node.on_two_workers()
    hold.begin()
    reloader.send(encode("DEBUG", "RELOAD"))
    hold.wait_caller()
    assert admin.command("CONFIG", "SET", "dbfilename", "old.rdb") == b"OK"
    hold.end()
    assert [reloader.read(), admin.command("GET", "k")] == [b"OK", b"1"]


@pytest.mark.full
def test_a_master_that_is_back_during_a_slow_promotion_acknowledges_nothing(world, failing):
    """By itself it holds writes for two seconds only."""
    hold = Hold(world)
    with failing("sync", "*/data1-*/*", hold=hold):
        group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=60_000, failover_timeout=600_000, data_lines=["save 3600 1"])
    old, heir = group.data
    old.cmd("SET", "k", 1)
    same_data(old, heir)
    old.cmd("SAVE")
    old.wait_watched()
    hold.begin()
    old.kill9()
    heir.wait_log("MASTER MODE enabled")
    hold.wait_caller()
    writer = old.start().raw()
    writer.send(encode("SET", "k", 2))
    assert not select.select([writer.socket], [], [], 3)[0]
    hold.end()
    assert group.wait_converged() is heir
    assert b"OK" not in writer.read_all()


@pytest.mark.full
def test_commands_wait_while_a_slot_s_new_owner_is_written_down(world, failing):
    """The last step of every slot in `redis-cli --cluster reshard`; the source still sends clients here."""
    hold, slot = Hold(world), key_slot(b"b")
    source = member(world, PRODUCT)
    with failing("sync", "*nodes.conf*", hold=hold):
        target = member(world, PRODUCT)
    build([source, target], [])
    target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", node_id(source))
    source.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", node_id(target))
    operator, writer, blocked = target.raw(), target.raw(), target.raw()
    assert writer.command("ASKING") == blocked.command("ASKING") == b"OK"
    blocked.send(encode("BLPOP", "b", 0))
    wait_until(lambda: target.info("clients")["blocked_clients"] == "1", "it blocks")
    hold.begin()
    operator.send(encode("CLUSTER", "SETSLOT", slot, "NODE", node_id(target)))
    hold.wait_caller()
    writer.send(encode("RPUSH", "b", "x"))
    assert not select.select([writer.socket, blocked.socket], [], [], 0.3)[0]
    hold.end()
    assert (operator.read(), writer.read(), blocked.read()) == (b"OK", 1, [b"b", b"x"])


def wait_closed(node):
    def is_open():
        with contextlib.suppress(FileNotFoundError):
            return any(".incr.aof" in os.readlink(fd) for fd in Path(f"/proc/{node.pid}/fd").iterdir())
        return True

    wait_until(lambda: not is_open(), "the append-only file is closed")


def test_a_file_that_is_turned_off_gets_no_later_write(world, failing):
    """Also where the answer has not waited for the disk to the end."""
    hold = Hold(world)
    with failing("sync", "*.incr.aof", hold=hold):
        node = world.server(PRODUCT, "appendonly yes")
    hold.begin()
    node.cmd("SET", "before", 1)
    hold.wait_caller()
    node.cmd("CONFIG", "SET", "appendonly", "no")
    node.cmd("FLUSHALL")
    hold.end()
    wait_closed(node)
    node.kill9()
    node.start()
    assert node.cmd("GET", "before") == "1"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_file_that_is_turned_off_has_all_earlier_writes(world, kind):
    node = world.server(kind, "appendonly yes", "appendfsync always")
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 100_000)
    client = node.raw()
    client.send(encode("SET", "before", 1) + encode("CONFIG", "SET", "appendonly", "no"))
    assert client.read() == client.read() == b"OK"
    node.kill9()
    node.start()
    assert node.cmd("GET", "before") == "1"


@pytest.mark.full
def test_so_it_has_while_a_rewrite_begins(world):
    """The transaction keeps the rewrite from its cut, and its write the file's thread from the new part."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 500_000)
    first, second = node.raw(), node.raw()
    first.send(b"BGREWRITEAOF\r\nMULTI\r\nDEBUG SLEEP 0.3\r\nSET a 1\r\nEXEC\r\n")
    time.sleep(0.5)
    second.send(encode("SET", "b", 1) + encode("CONFIG", "SET", "appendonly", "no"))
    assert second.read() == second.read() == b"OK"
    wait_closed(node)
    node.kill9()
    node.start()
    assert node.cmd("GET", "b") == "1"


@pytest.mark.full
def test_the_stream_behind_a_full_sync_does_not_wait_for_the_old_file(world, failing):
    """Nor does the node count as one without a file meanwhile."""
    hold, master = Hold(world), world.server(PRODUCT, "repl-diskless-sync-delay 0")
    with failing("sync", "*.1.incr.aof", hold=hold):
        node = world.server(PRODUCT, "appendonly yes")
    master.cmd("SET", "new", 1)
    hold.begin()
    node.cmd("SET", "old", 1)
    hold.wait_caller()
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    node.wait_link_up()
    master.cmd("INCR", "new")
    wait_until(lambda: node.cmd("GET", "new") == "2", "the stream is applied")
    assert persistence(node)["aof_enabled"] == "1"
    node.cmd("REPLICAOF", "NO", "ONE")
    node.cmd("INCR", "new")
    assert "Errors trying to SHUTDOWN" in text(node.raw().command("SHUTDOWN"))
    hold.end()
    wait_persistence(node, aof_rewrite_in_progress=0, aof_pending_rewrite=0)
    assert [path.name for path in node.dir.glob("appendonlydir/temp-*")] == []
    node.restart()
    assert node.cmd("MGET", "old", "new") == [None, "3"]


@pytest.mark.full
def test_lastsave_does_not_tell_of_a_bgsave_that_waits_behind_a_save(world, failing):
    hold = Hold(world)
    with failing("sync", "*temp-*.rdb", hold=hold):
        node = world.server(PRODUCT, "threads 2")
    saver, other = node.on_two_workers()
    before = saver.command("LASTSAVE")
    time.sleep(1.1)
    hold.begin()
    saver.send(encode("SAVE"))
    hold.wait_caller()
    for words in (["DEBUG", "POPULATE", 20], ["CONFIG", "SET", "rdb-key-save-delay", 50_000]):
        other.command(*words)
    other.send(encode("BGSAVE"))
    time.sleep(0.2)
    hold.end()
    other.read()
    wait_until(lambda: other.command("LASTSAVE") != before, "it is saved", every=0.001)
    node.kill9()
    node.start()
    assert node.cmd("DBSIZE") == 20
