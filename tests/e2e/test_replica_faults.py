"""A replica that cannot apply its master's stream or load its RDB, and an AOF with unsupported commands."""

import subprocess

import pytest

from files import refused_start, wait_persistence
from harness import NEWER, PATIENCE, PRODUCT, encode, library, redoubt_binary, same_data, wait_until
from test_cluster import build, member, node_id, view
from test_resync import PlayedMaster

pytestmark = pytest.mark.redoubt_only
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")

# Makes Redis replicate a command that no other server knows.
FOREIGN = "rename-command APPEND FOREIGN"


def stream(text):
    return b"".join(encode(*command.split()) for command in text.split(";"))


def wait_fault(replica, count=1):
    """Returns the reason."""
    wait_until(lambda: int(replica.info("replication").get("replica_fault_count", 0)) >= count, "it has stopped")
    info = replica.info("replication")
    assert (info["replica_fault"], info["slave_priority"], info["master_link_status"]) == ("1", "0", "down")
    return info["replica_fault_reason"]


def follow(world, master, *lines):
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", *lines)
    replica.wait_link_up()
    return replica


def doctor(node, *options):
    words = [redoubt_binary(), "doctor", f"127.0.0.1:{node.port}", *options]
    return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE).stdout


@pytest.mark.parametrize("commands, named", [
    ("FOREIGN a secret", "FOREIGN"),
    ("SET a secret NEWOPTION", "syntax error"),
    ("ARSET k 0 secret", "arrays are not supported"),
    ("APPEND a b c", "wrong number"),
    ("XGROUP NEWSUBCOMMAND s", "unknown subcommand"),
    ("SELECT 99", "DB index"),
    ("LPUSH a x", "WRONGTYPE"),
    ("MULTI; SET a 2; FOREIGN a; EXEC", "FOREIGN"),
    ("MULTI; SET a 2 NEWOPTION; EXEC", "syntax error"),
])
def test_the_stream_stops_before_a_command_that_fails(world, commands, named):
    master, good = PlayedMaster(world, PRODUCT), stream("SET a 1")
    master.link.send(good + stream(f"{commands}; SET later 1; REPLCONF GETACK *"))
    reason = wait_fault(master.replica)
    assert named in reason and f"offset {len(good)}" in reason and "secret" not in reason
    assert master.replica.cmd("MGET", "a", "later") == ["1", None]
    assert master.replica.offset() == len(good)
    with pytest.raises(ConnectionResetError):
        while True:
            assert int(master.link.read()[2]) <= len(good)


@pytest.mark.parametrize("promoted", [False, True])
def test_a_half_applied_transaction_is_never_continued(world, promoted):
    master = PlayedMaster(world, PRODUCT)
    replica = master.replica
    replica.cmd("CONFIG", "SET", "appendonly", "yes")
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    master.link.send(stream("MULTI; INCR n; SET a 1 NEWOPTION; EXEC"))
    wait_fault(replica)
    replica.cmd("SAVE")
    assert master.HISTORY not in (replica.dir / "dump.rdb").read_bytes()
    if promoted:
        replica.cmd("REPLICAOF", "NO", "ONE")
        wait_persistence(replica, aof_rewrites=2, aof_rewrite_in_progress=0)
        wait_until(lambda: not list(replica.dir.glob("*.replica-fault")), "the marker is gone")
        assert replica.cmd("INCR", "n") == 2
        replica.cmd("CONFIG", "REWRITE")
        assert replica.stop() == 0
        assert replica.start().cmd("GET", "n") == "2"
    else:
        replica.restart()
        assert master.next_link() == [b"?", b"-1"]


def test_wait_sub_replicas_restart_and_recovery(world):
    master = world.server("redis", FOREIGN)
    replica = follow(world, master, "appendonly yes")
    below = follow(world, replica)
    wait_persistence(replica, aof_rewrites=1, aof_rewrite_in_progress=0)
    client = master.raw()
    client.command("SET", "a", "old")
    assert client.command("WAIT", 1, 0) == 1
    client.command("FOREIGN", "a", "+new")
    reason = wait_fault(replica)
    assert client.command("WAIT", 1, 50) == 0
    assert reason in doctor(replica)
    wait_until(lambda: below.info("replication")["master_link_status"] == "down", "the sub-replica is dropped")
    assert "replica_fault_count" not in below.info("replication")

    master.pause()
    assert replica.stop() == 0
    assert wait_fault(replica.start()) == reason and replica.cmd("GET", "a") == "old"
    master.resume()
    replica.wait_link_up()
    same_data(master, replica, below)
    assert replica.info("replication")["slave_priority"] == "100"
    wait_until(lambda: not list(replica.dir.glob("*.replica-fault")), "the marker is gone")


def test_a_command_that_is_renamed_on_the_replica_is_applied(world):
    master, replica = world.pair('rename-command APPEND ""')
    master.cmd("APPEND", "a", "x")
    same_data(master, replica)
    assert "replica_fault" not in replica.info("replication")


@pytest.mark.parametrize("shows", [False, True])
def test_user_data_stays_out_of_the_log_unless_it_is_asked_for(world, shows):
    master = PlayedMaster(world, PRODUCT)
    if shows:
        master.replica.cmd("CONFIG", "SET", "hide-user-data-from-log", "no")
    master.link.send(stream("XCLAIM secret g c 0 1-1"))
    master.replica.wait_log("Replication stopped.*XCLAIM: NOGROUP")
    assert ("secret" in master.replica.log()) == shows


def test_only_an_operator_can_promote_it(world):
    """A sentinel may choose by an INFO reply from before the fault."""
    master = PlayedMaster(world, PRODUCT)
    master.link.send(stream("FOREIGN a"))
    wait_fault(master.replica)
    sentinel = master.replica.raw()
    sentinel.command("CLIENT", "SETNAME", "sentinel-0123abcd-cmd")
    assert "stopped replicating" in str(sentinel.command("SLAVEOF", "NO", "ONE"))
    assert "stopped replicating" in str(master.replica.raw().command("PSYNC", master.HISTORY, 1, "FAILOVER"))
    assert master.replica.role_name() == "slave"
    master.replica.cmd("REPLICAOF", "NO", "ONE")
    assert master.replica.role_name() == "master"


@pytest.mark.full
@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_sentinels_promote_the_other_replica(world, kind):
    group = world.group(["redis", PRODUCT, "redis"], [kind], quorum=1, down_after=3000, failover_timeout=5000)
    master, ours, other = group.data
    ours.cmd("CONFIG", "SET", "replica-priority", 1)
    master.cmd("DEBUG", "REPLICATE", "FOREIGN")
    master.cmd("SET", "a", 1)
    wait_fault(ours)
    same_data(master, other)
    master.kill9()
    assert group.wait_new_master(master) is other
    ours.wait_replica_of(other)
    assert ours.cmd("GET", "a") == "1" and "MASTER MODE" not in ours.log()


@pytest.mark.full
def test_it_stands_in_no_cluster_election(world):
    master, ours = member(world, "redis", FOREIGN), member(world, PRODUCT)
    voters, control = [member(world, PRODUCT) for _ in range(2)], member(world, PRODUCT)
    build([master, *voters], [ours, control])
    master.cmd("FOREIGN", "b", "x")
    wait_fault(ours)
    assert "FOREIGN" in doctor(voters[0])
    ours.cmd("CLUSTER", "REPLICATE", node_id(master))
    same_data(master, ours)
    ours.wait_link_up()
    master.cmd("FOREIGN", "b", "y")
    wait_fault(ours, 2)
    master.kill9()
    wait_until(lambda: "fail" in view(ours)[master.port]["flags"], "the master has failed")
    # An election that begins later has time to finish.
    control.cmd("CLUSTER", "FAILOVER")
    control.wait_role("master")
    assert ours.role_name() == "slave" and "election" not in ours.log().lower()


@pytest.mark.parametrize("mode", ["disabled", "on-empty-db", "swapdb"])
@pytest.mark.parametrize("kind, commands, named", [
    ("redis", "SELECT 20; SET k v", "database 20"),
    pytest.param("redis-8.8", "ARSET k 0 v", "array", marks=needs_newer),
])
def test_a_full_sync_that_cannot_be_loaded_keeps_the_data(world, mode, kind, commands, named):
    master, node = world.server(kind, "databases 32"), world.server(PRODUCT, f"repl-diskless-load {mode}")
    master.cmd("DEBUG", "POPULATE", 1000)
    master.cmd("FUNCTION", "LOAD", library("theirs", "f"))
    client = master.raw()
    for command in commands.split(";"):
        client.command(*command.split())
    node.cmd("SET", "own", 1)
    node.cmd("FUNCTION", "LOAD", library("own", "f"))
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    assert named in wait_fault(node, 2)
    wait_until(lambda: int(node.info("replication")["replica_fault_retry_seconds"]) > 1, "it backs off")
    assert wait_until(lambda: node.cmd("KEYS", "*"), "it serves") == ["own"] and node.cmd("FCALL_RO", "f", 0) == "own"
    client.command("DEL", "k")
    master.cmd("SET", "in database 0", 1)
    node.cmd("REPLICAOF", "127.0.0.1", master.port)
    node.wait_link_up()
    assert node.cmd("DBSIZE") == 1001 and node.cmd("FCALL_RO", "f", 0) == "theirs"


@pytest.mark.parametrize("commands", [
    "FOREIGN a; SET b 1", "SET a 2 NEWOPTION; SET b 1", "XADD s NEWOPTION 1-1 f v; SET b 1",
    "MULTI; SET b 1; FOREIGN a; EXEC", "MULTI; SET b 1; SET a 2 NEWOPTION; EXEC", "MULTI; SET b 1; APPEND a b c; EXEC",
])
def test_an_aof_with_an_unsupported_command(world, commands):
    node, good = world.server(PRODUCT, "appendonly yes", start=False), stream("SET a 1")
    (node.dir / "appendonly.aof").write_bytes(good + stream(commands))
    refused_start(node)
    assert f"appendonly.aof at offset {len(good)}" in node.log() and "aof-load-unsupported" in node.log()
    node.end()
    node.args = ["--aof-load-unsupported", "yes"]
    assert node.start().cmd("MGET", "a", "b") == ["1", "1"]


@needs_newer
@pytest.mark.parametrize("kinds", [("valkey-9.1", PRODUCT), (PRODUCT, "redis-8.8")], ids="-".join)
def test_a_full_sync_carries_the_ttl_of_a_hash_field(world, kinds):
    master = world.server(kinds[0])
    master.cmd("HSETEX", "h", "PXAT", 4_000_000_000_000, "FIELDS", 1, "f", "v")
    replica = world.server(kinds[1], f"replicaof 127.0.0.1 {master.port}")
    replica.wait_link_up()
    assert replica.cmd("HPEXPIRETIME", "h", "FIELDS", 1, "f") == [4_000_000_000_000]


@needs_newer
def test_doctor_finds_what_cannot_be_migrated(world):
    source = world.server("redis-8.8")
    source.cmd("DEBUG", "POPULATE", 3000)
    assert "Redoubt" not in doctor(source)
    source.client(db=3).execute_command("ARSET", b"slots\xff\n", 0, "v")
    source.cmd("VADD", "points", "VALUES", 2, 1, 2, "p")
    report = doctor(source)
    assert "1 key(s) of type array, such as 'slots\\xff\\n' in database 3" in report
    assert "type vectorset, such as 'points'" in report and "ARSET, VADD" in report, report
    assert "--scan-keys 0" in doctor(source, "--scan-keys", "10")
