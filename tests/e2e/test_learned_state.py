"""What a client has learned stays true after a failover: cursors, and its writes for WAIT."""

import pytest
from redis.crc import key_slot

from harness import same_data, wait_until
from node_support import SETTLE, found, master_of, wait_whole
from router_support import TAG, Router, pipeline
from sync_support import kill_all, others, owner_of, replication, sync_cluster, wait_in_sync
from test_cluster import address

pytestmark = pytest.mark.redoubt_only
NAMES = [b"k%d" % n for n in range(1500)]
IN_SCRIPT = "return redis.call('SSCAN', KEYS[1], tostring(tonumber(ARGV[1])), ARGV[2], ARGV[3])"
WALKS = [["SCAN"], ["HSCAN", TAG + "h"], ["SSCAN", TAG + "s"], ["ZSCAN", TAG + "z"], ["EVAL", IN_SCRIPT, 1, TAG + "s"]]


def fill(connection):
    pairs = [word for name in NAMES for word in (name, 1)]
    assert connection.command("MSET", *pairs) == b"OK"
    connection.command("HSET", TAG + "h", *pairs)
    connection.command("SADD", TAG + "s", *NAMES)
    connection.command("ZADD", TAG + "z", *reversed(pairs))


class Walk:
    """Starts at once, and pauses halfway."""

    def __init__(self, connection, words):
        self.words, self.cursor, self.missing = words, 0, set(NAMES)
        while len(self.missing) > len(NAMES) / 2:
            assert self.step(connection)

    def step(self, connection):
        self.cursor, names = connection.command(*self.words, self.cursor, "COUNT", 100)
        self.missing -= set(names)
        assert int(self.cursor) < 2**53
        return self.cursor != b"0"

    def finish(self, connection):
        assert not all(self.step(connection) for _ in NAMES), "the walk never ends"
        assert len(self.missing) == 0, self.words


def switch_over(machines):
    """Walks and writes span a switchover. Returns a connection that has written only before it."""
    pool = [machine.raw(SETTLE) for machine in [*machines, machines[0]]]
    for connection in pool:
        assert pipeline(connection, "SET before 1", "WAIT 2 0") == [b"OK", 2]
    fill(pool[0])
    walks, old = [Walk(pool[0], words) for words in WALKS], master_of(machines)
    machines[0].group("switchover")
    wait_until(lambda: master_of(machines) is not old, "another machine is the master", SETTLE)
    for walk in walks:
        walk.finish(pool[1])
    for connection in pool[:-1]:
        assert pipeline(connection, "SET after 1", "WAIT 2 0") == [b"OK", 2]
    return pool[-1]


def test_walks_and_waits_outlast_a_switchover(world):
    machines = found(world)
    earlier = machines[0].cmd("CLIENT", "ID")
    assert pipeline(switch_over(machines), "WAITAOF 1 2 0", "WAIT 2 0") == [[1, 2], 2]
    assert abs(machines[0].cmd("CLIENT", "ID") - earlier) > 100, "an ID from the old master may name a stranger"


def test_a_direct_walk_starts_again_on_another_master_and_is_refused_by_another_replica(world):
    master, replica = world.pair()
    fill(master.raw())
    same_data(master, replica)
    walks, reader = [Walk(master.raw(), words) for words in WALKS], replica.raw()
    for walk in walks:
        assert "invalid cursor" in reader.command(*walk.words, walk.cursor, "COUNT", 100)
        Walk(reader, walk.words).finish(reader)
    replica.cmd("REPLICAOF", "NO", "ONE")
    later = [Walk(master.raw(), words) for words in WALKS]
    master.cmd("SAVE")
    master.restart()
    for node, unfinished in (replica, walks), (master, later):
        for walk in unfinished:
            walk.finish(node.raw())


@pytest.mark.full
def test_they_outlast_a_failover_in_a_cluster(world):
    nodes = sync_cluster(world)
    old = owner_of(nodes, key_slot(TAG.encode()))
    [new] = [node for node in nodes if replication(node).get("master_port") == str(old.port)]
    router = Router(world, "--cluster", address(old), "--split-transactions")
    walker, writer = router.raw(SETTLE), router.raw(SETTLE)
    fill(walker)
    assert pipeline(writer, f"SET {TAG} 1", "WAIT 1 0") == [b"OK", 1]
    walks, mark = [Walk(walker, words) for words in WALKS], router.log_mark()
    new.cmd("CLUSTER", "FAILOVER")
    router.wait_log(f"Routing to the master {address(new)}", mark, SETTLE)
    wait_in_sync(nodes, 3)
    for walk in walks:
        walk.finish(walker)
    assert (writer.command("WAIT", 1, 0), walker.command("WAIT", 1, 0)) == (1, 1)
    assert "cmdstat_wait" in new.info("commandstats")


@pytest.mark.full
def test_wait_reports_no_copies_of_a_write_that_an_accepted_loss_has_dropped(world):
    machines = found(world)
    sentinels = ",".join(machine.address for machine in machines)
    writer = Router(world, "--sentinel", sentinels, REDOUBT_ROUTER_PASSWORD=machines[0].password).raw(SETTLE)
    master = master_of(machines)
    stale = others(machines, master)[0]
    stale.stop()
    assert pipeline(writer, f"AUTH {master.password}", "SET lost 1") == [b"OK", b"OK"]
    kill_all(others(machines, stale))
    stale.start()
    for machine in others(machines, stale):
        machine.wipe()
        machine.start()

    def accept_loss():
        stale.group("accept-loss", "--yes", code=None)
        return stale.status()["copies"] == 3

    wait_until(accept_loss, "the group serves again", SETTLE, 1)
    wait_whole(machines)
    assert pipeline(writer, "GET lost", "SET k 1", "WAIT 2 0", "SET k 2", "WAIT 2 0") == [None, b"OK", 0, b"OK", 2]
