"""The append-only file tells where it stands in its replication history: who restarts goes on by partial sync, if that is right."""

import os
import re
import shutil
import subprocess

import pytest

from files import data_of, folder, parts, rewrite, wait_aof_complete, wait_persistence
from harness import PRODUCT, encode, fill_with_everything, program, same_data, wait_until

pytestmark = pytest.mark.redoubt_only

# Keepalives move the offset; the tests that count bytes do without.
QUIET = "repl-ping-replica-period 3600"


def told(node):
    """What the file says at its end: history, offset, database; nothing if something stands behind it."""
    last = None
    for line in parts(node, "incr")[-1].read_bytes().split(b"\r\n"):
        if line.startswith(b"#REPL:"):
            last = line[6:].decode().split(" ")
        elif line and not line.startswith(b"#"):
            last = None
    return last


def settle(master, *replicas):
    """Everything has reached everybody and the file."""
    def settled():
        offset = master.offset()
        last = told(master)
        return last and int(last[1]) == offset and all(replica.offset() == offset for replica in replicas)
    wait_until(settled, "the file tells what the replicas have")


def settle_offsets(master, *replicas):
    """Everything has reached everybody."""
    wait_until(lambda: all(replica.offset() == master.offset() for replica in replicas), "the replicas have everything")


def syncs(node):
    stats = node.info("stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


@pytest.mark.parametrize(("policy", "preamble"), [("always", "no"), ("everysec", "yes")])
def test_a_killed_master_goes_on_by_partial_sync(world, policy, preamble):
    master = world.server(PRODUCT, "appendonly yes", f"appendfsync {policy}", QUIET,
                          f"aof-use-rdb-preamble {preamble}", name="master")
    follow = f"replicaof 127.0.0.1 {master.port}"
    replicas = [world.server(PRODUCT, follow, name="first"), world.server("redis", follow, name="second")]
    for replica in replicas:
        replica.wait_link_up()
    fill_with_everything(master.client())
    master.client(db=5).set("in five", "1")
    for round_ in range(3):
        if round_ == 1:
            rewrite(master)
        master.client(db=5).incr("counter")
        # A message is in the stream and not in the file.
        master.cmd("PUBLISH", "channel", "message")
        settle(master, *replicas)
        old = told(master)[0]
        master.kill9()
        master.start()
        wait_until(lambda: sum(syncs(master)) == 2, "both replicas are back")
        assert syncs(master) == (0, 2), master.log()[-3000:]
        fields = master.info("replication")
        assert fields["master_replid2"] == old and fields["master_replid"] != old
    master.cmd("SET", "behind", "1")
    same_data(master, *replicas)


@pytest.mark.parametrize(("policy", "base"), [("always", None), ("everysec", None), ("everysec", "rdb"), ("everysec", "commands")])
def test_a_killed_master_has_a_backlog_again(world, policy, base):
    """The file has the stream's own bytes: a replica that was behind when the master died goes on from where it was."""
    master = world.server(PRODUCT, "appendonly yes", f"appendfsync {policy}", "repl-ping-replica-period 1",
                          "repl-backlog-size 16mb", name="master")
    replicas = [world.server(kind, name=name) for kind, name in [(PRODUCT, "first"), ("redis", "second"), (PRODUCT, "third")]]
    for replica in replicas:
        replica.cmd("REPLICAOF", "127.0.0.1", str(master.port))
        replica.wait_link_up()
    master.cmd("SET", "before", "1")
    settle_offsets(master, *replicas)
    for replica in replicas[:2]:
        # Nobody listens there: its history is kept for whom it follows next.
        replica.cmd("REPLICAOF", "127.0.0.1", "1")
    fill_with_everything(master.client())
    client = master.client(db=3)
    with client.pipeline(transaction=True) as pipe:
        pipe.set("a", 1).incr("a").execute()
    # Messages are not in the file: alone, and as Celery sends them.
    client.publish("channel", "message")
    with client.pipeline(transaction=True) as pipe:
        pipe.setex("result", 1000, "x" * 500).publish("result", "y" * 5000).execute()
    if base:
        master.cmd("CONFIG", "SET", "aof-use-rdb-preamble", "yes" if base == "rdb" else "no")
        rewrite(master)
    offset = master.offset()
    wait_until(lambda: master.offset() > offset, "a keepalive lies between")
    client.incr("a")
    master.kill9()
    master.start()
    client = master.client(db=3)
    assert client.get("a") == "3"
    for replica in replicas[:2]:
        replica.cmd("REPLICAOF", "127.0.0.1", str(master.port))
    for replica in replicas:
        replica.wait_link_up()
    master.wait_syncs(3)
    assert syncs(master) == (0, 3), master.log()[-3000:]
    same_data(master, *replicas)


@pytest.mark.parametrize("heir_kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("lines", [["appendonly yes"], ["save 3600 1"]], ids=["aof", "rdb"])
def test_a_master_that_was_replaced_while_it_was_down_follows_by_partial_sync(world, lines, heir_kind):
    """It starts as a master, and hears a hello. Its file lacks the last write, which is in a database that was selected before."""
    old = world.server(PRODUCT, QUIET, *lines, name="old")
    heir = world.server(heir_kind, QUIET, f"replicaof 127.0.0.1 {old.port}", name="heir")
    heir.wait_link_up()
    client = old.client(db=5)
    client.set("in the file", 1)
    client.save()
    sizes = {part: part.stat().st_size for part in parts(old, "incr")}
    client.set("only at the heir", 1)
    settle_offsets(old, heir)
    old.kill9()
    for part, size in sizes.items():
        os.truncate(part, size)
    heir.cmd("REPLICAOF", "NO", "ONE")
    heir.cmd("SET", "since", 1)
    old.start()
    old.cmd("PUBLISH", "__sentinel__:hello", "hello")
    old.cmd("REPLICAOF", "127.0.0.1", heir.port)
    old.wait_link_up()
    same_data(heir, old)
    assert syncs(heir) == (0, 1)


def test_a_killed_replica_goes_on_by_partial_sync(world):
    master = world.server(PRODUCT, QUIET, name="master")
    replica = world.server(PRODUCT, "appendonly yes", QUIET, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    wait_aof_complete(replica)
    client = master.client(db=3)
    with client.pipeline(transaction=True) as pipe:
        pipe.set("a", 1).incr("a").execute()
    wait_until(lambda: told(replica) and int(told(replica)[1]) == master.offset(), "the replica's file tells it")
    assert told(replica)[2] == "3"
    replica.kill9()
    client.incr("a")
    replica.start()
    wait_until(lambda: sum(syncs(master)) == 2, "the replica is back")
    assert syncs(master) == (1, 1), replica.log()[-3000:]
    same_data(master, replica)
    assert replica.client(db=3).get("a") == "3"


@pytest.mark.full
def test_an_old_file_is_not_told_the_place_of_new_data(world):
    """A slow disk has the old file in hand until the data of another master are loaded; a crash leaves that file."""
    first, second = (world.server(PRODUCT, QUIET, name=name) for name in ("first", "second"))
    second.cmd("DEBUG", "POPULATE", 2000)
    replica = world.server(PRODUCT, "appendonly yes", "appendfsync always", f"replicaof 127.0.0.1 {first.port}", name="replica")
    replica.wait_link_up()
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    replica.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000)
    replica.cmd("DEBUG", "AOF-FLUSH-SLEEP", 1_000_000)
    first.cmd("SET", "of the first", 1)
    settle_offsets(first, replica)
    mark = replica.log_mark()
    replica.cmd("REPLICAOF", "127.0.0.1", second.port)
    replica.wait_log("Background append only file rewriting started", since=mark)
    replica.kill9()
    replica.write_config(["appendonly yes", "enable-debug-command yes", f"replicaof 127.0.0.1 {second.port}"])
    replica.start()
    replica.wait_link_up()
    same_data(second, replica)


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_replica_with_more_than_the_file_is_synced_anew(world, kind):
    """What the file lost must not be taken for there, also not once the master has written as much again."""
    master = world.server(PRODUCT, "appendonly yes", "appendfsync always", QUIET, name="master")
    replica = world.server(kind, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    master.cmd("SET", "kept", "1")
    settle(master, replica)
    incr = parts(master, "incr")[-1]
    whole = len(data_of(incr))
    master.cmd("SET", "lost", "1")
    settle(master, replica)
    replica.pause()
    master.kill9()
    with incr.open("r+b") as file:
        file.truncate(whole)
    master.start()
    for n in range(50):
        master.cmd("SET", f"other:{n}", n)
    assert master.offset() > 1000
    replica.resume()
    wait_until(lambda: syncs(master)[0] == 1, "there is a full synchronization", timeout=60)
    replica.wait_link_up()
    same_data(master, replica)
    assert replica.cmd("GET", "lost") is None and replica.cmd("GET", "kept") == "1"
    assert syncs(master) == (1, 0)


def test_what_stands_behind_the_last_word_takes_it_back(world):
    """Another program's commands, a torn batch: no history, and a full synchronization."""
    master = world.server(PRODUCT, "appendonly yes", "appendfsync always", QUIET, name="master")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    master.cmd("SET", "kept", "1")
    settle(master, replica)
    master.kill9()
    with parts(master, "incr")[-1].open("ab") as file:
        file.write(b"*3\r\n$3\r\nSET\r\n$5\r\nother\r\n$1\r\n1\r\n")
    master.start()
    wait_until(lambda: sum(syncs(master)) == 1, "the replica is back")
    assert syncs(master) == (1, 0)
    replica.wait_link_up()
    same_data(master, replica)
    assert replica.cmd("GET", "other") == "1"


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_the_question_of_a_wait_is_told(world, policy):
    master = world.server(PRODUCT, "appendonly yes", f"appendfsync {policy}", QUIET, name="master")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    client = master.raw()
    for count in range(1, 4):
        assert (client.command("INCR", "a"), client.command("WAIT", 1, 0)) == (count, 1)
        settle(master, replica)
    master.kill9()
    master.start()
    wait_until(lambda: sum(syncs(master)) == 1, "the replica is back")
    assert syncs(master) == (0, 1)


def test_a_backlog_out_of_the_file_lets_nobody_stop_inside_a_record(world):
    """A replica's next master may have the stream as it was, with its messages."""
    master, replica = world.pair()
    master.cmd("CONFIG", "SET", "appendonly", "yes", "repl-ping-replica-period", 3600)
    wait_persistence(master, aof_pending_rewrite=0)
    master.cmd("SET", "i", 0)
    history, start, ends = master.info("replication")["master_replid"], master.offset(), set()
    for names in (["PUBLISH"], ["PUBLISH", "INCR"], ["INCR", "INCR", "PUBLISH"], ["PUBLISH", "PUBLISH"], ["INCR"], ["PUBLISH"]):
        with master.client().pipeline(transaction=True) as pipe:
            for name in names:
                pipe.execute_command(name, "i", *(["text" * 50] if name == "PUBLISH" else []))
            pipe.execute()
        ends.add(master.offset())
    settle(master, replica)
    master.kill9()
    master.args = ["--appendonly", "yes"]
    master.start()
    link, offset, in_multi, stops = master.raw(), start, False, set()
    assert link.command("PSYNC", history, start + 1).startswith(b"CONTINUE")
    stream = link.take(max(ends) - start)
    for newlines, command in re.findall(rb"(\n*)(\*[^*]*\r\n)", stream):
        offset += len(newlines + command)
        in_multi = (in_multi or command == encode("MULTI")) and command != encode("EXEC")
        stops |= set() if in_multi else {offset}
    assert stops <= ends and max(stops) == max(ends)
    master.kill9()
    master.kind = "redis"
    assert master.start().cmd("GET", "i") == "4"


def test_a_promotion_is_told_without_a_write(world):
    master, heir = world.pair("appendonly yes", QUIET)
    other = world.server(PRODUCT, f"replicaof 127.0.0.1 {heir.port}", name="other")
    master.cmd("SET", "a", 1)
    same_data(master, heir, other)
    heir.cmd("REPLICAOF", "NO", "ONE")
    heir.cmd("CONFIG", "REWRITE")
    history = heir.info("replication")["master_replid"]
    wait_until(lambda: (told(heir) or [None])[0] == history, "the file tells the new history")
    wait_until(lambda: other.info("replication")["master_replid"] == history, "its replica has learnt it")
    heir.restart()
    wait_until(lambda: sum(syncs(heir)) == 1, "the replica is back")
    assert syncs(heir) == (0, 1)


def test_keepalives_are_told(world):
    master = world.server(PRODUCT, "appendonly yes", "repl-ping-replica-period 1", name="master")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    before = master.offset()
    wait_until(lambda: master.offset() >= before + 28, "two keepalives were sent")
    wait_until(lambda: told(master) and int(told(master)[1]) > before, "the file tells of them")


def test_a_replica_that_has_heard_keepalives_goes_on_by_partial_sync(world):
    """They move its offset and are not in its file, which must not pass for one that was edited."""
    master = world.server(PRODUCT, "repl-ping-replica-period 1", name="master")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", "appendonly yes", name="replica")
    replica.wait_link_up()
    wait_aof_complete(replica)
    wait_until(lambda: parts(replica, "incr")[-1].read_bytes().count(b"#REPL:") >= 3, "its file has told of some")
    replica.restart()
    replica.wait_link_up()
    assert syncs(master) == (1, 1)


@pytest.mark.full
def test_no_message_falls_between_a_base_and_its_part(world):
    master = world.server(PRODUCT, "appendonly yes", "rdbcompression no", "threads 4", QUIET, name="master")
    world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica").wait_link_up()
    words = [*program("redis", "benchmark"), "-p", str(master.port), "-c", "8", "-P", "4", "-l", "publish", "channel", "text"]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as publishers:
        try:
            for _ in range(30):
                rewrite(master)
                master.cmd("SET", "a", 1)
                base = int(re.search(rb"#REPL:\w+ (\d+)", parts(master, "base")[-1].read_bytes())[1])
                before, reached = re.match(rb"(?s)(.*?)#REPL:\w+ (\d+)", parts(master, "incr")[-1].read_bytes()).groups()
                messages = sum(map(int, re.findall(rb"#-(\d+)", before)))
                assert base + messages + len(re.sub(rb"#.*\n", b"", before)) == int(reached)
        finally:
            publishers.kill()


def test_redis_skips_the_backlog_in_a_base_of_commands(world):
    master = world.server(PRODUCT, "appendonly yes", "aof-use-rdb-preamble no", name="master")
    world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica").wait_link_up()
    master.client().set("key", bytes(range(256)) * 40)
    rewrite(master)
    assert parts(master, "base")[-1].read_bytes().count(b"#STREAM:") > 10
    digest = master.digest()
    master.stop()
    reader = world.server("redis", "appendonly yes", name="reader", start=False)
    shutil.copytree(folder(master), folder(reader))
    assert reader.start().digest() == digest
