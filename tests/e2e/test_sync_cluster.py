"""Sync mode in a cluster: failovers, membership changes, restarts and slot migrations."""

import signal

import pytest

from harness import PATIENCE, PRODUCT, encode, wait_until
from sync_support import (
    PERSISTENCE, RECOVERY, SYNC, Ledger, others, owner_of, redoubt, replication, start_all, sync_cluster,
    wait_fields, wait_in_sync,
)
from test_cluster import address, build, keys_in, member, members, node_id, view, wait_whole
from test_slot_moves import status

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
# Roles change only when the test causes it.
STEADY = "cluster-node-timeout 15000"


def manage(*words):
    result = redoubt("cli", "--cluster", *words, "--cluster-yes")
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def fail_over_every_shard(nodes, ledger, shards=3):
    for master in wait_in_sync(nodes, shards):
        master.kill9()
        wait_in_sync(nodes, shards)
        ledger.wait_writes()
        master.start()
        wait_in_sync(nodes, shards)
    ledger.verify()


def test_failover(world):
    nodes = sync_cluster(world, STEADY)
    ledger = Ledger.on_cluster(nodes)
    master, replica = nodes[0], nodes[3]
    assert replication(master)["sync_voters"] in ("3", "5")
    master.kill9()
    wait_fields(replica, role="master", sync_state="degraded", sync_copies=1)
    ledger.verify()
    master.start()
    wait_in_sync(nodes, 3)
    # It comes back at once, without its data.
    replica.restart()
    assert master in wait_in_sync(nodes, 3)
    ledger.verify()


@FULL
def test_a_busy_subscriber_never_hears_of_a_discarded_write(world):
    nodes = sync_cluster(world, "cluster-node-timeout 700", "notify-keyspace-events KA", "busy-reply-threshold 60000")
    master = owner_of(nodes, nodes[0].cmd("CLUSTER", "KEYSLOT", "b"))
    writer, subscriber = master.raw(), master.raw()
    subscriber.command("HELLO", 3)
    subscriber.command("SUBSCRIBE", "__keyspace@0__:b")
    script = """redis.log(redis.LOG_WARNING, 'the script runs')
        local began = os.clock() while os.clock() < began + 6 do end redis.call('SET', KEYS[1], 'v')"""
    writer.send(encode("EVAL", script, 1, "b"))
    wait_until(lambda: "the script runs" in master.log(), "the script runs")
    # Pushes to this connection are postponed until SAVE has had the script's stripe.
    subscriber.send(encode("SAVE"))
    wait_fields(master, role="slave")
    assert writer.read_all() == b""
    assert b"keyspace" not in subscriber.read_all()


@FULL
def test_switchovers(world):
    nodes = sync_cluster(world, STEADY)
    ledger = Ledger.on_cluster(nodes)
    for replica, trigger in (
        (nodes[3], lambda: nodes[3].cmd("CLUSTER", "FAILOVER")),
        (nodes[4], lambda: nodes[4].cmd("CLUSTER", "FAILOVER", "FORCE")),
        (nodes[5], nodes[2].stop),
    ):
        wait_whole(nodes)
        trigger()
        replica.wait_role("master")
        wait_in_sync(nodes, 3)
        ledger.verify()


def test_takeover_and_key_by_key_migration_are_refused(world):
    nodes = sync_cluster(world, STEADY)
    reply = str(nodes[3].raw().command("CLUSTER", "FAILOVER", "TAKEOVER"))
    assert reply.startswith("FENCED ") and "ACCEPT-LOSS" in reply, reply
    for node, state, peer in ((nodes[1], "IMPORTING", nodes[0]), (nodes[0], "MIGRATING", nodes[1])):
        assert "CLUSTER MIGRATION" in str(node.raw().command("CLUSTER", "SETSLOT", 0, state, node_id(peer)))
    assert wait_in_sync(nodes, 3) == nodes[:3]


def test_check_and_doctor_show_copies_and_why_a_shard_is_blocked(world):
    nodes = sync_cluster(world, STEADY, "sync-min-copies 2")
    tools = (["cli", "--cluster", "check"], ["doctor"])
    for tool in tools:
        result = redoubt(*tool, address(nodes[1]))
        assert result.returncode == 0 and result.stdout.count("2 copies") == 3, result
    nodes[3].kill9()
    fields = wait_fields(nodes[0], sync_state="blocked", sync_reason="too-few-copies")
    assert str(nodes[0].raw().command("SET", "b", 1)).startswith("NOREPLICAS ")
    assert nodes[1].cmd("SET", "c", 1) == "OK"
    for tool in tools:
        result = redoubt(*tool, address(nodes[1]))
        assert result.returncode != 0 and fields["sync_remedy"] in result.stdout, result


@FULL
def test_the_tools_create_grow_and_shrink_a_cluster(world):
    nodes = members(world, *[PRODUCT] * 8, lines=[SYNC, STEADY, "cluster-allow-replica-migration no"])
    manage("create", *map(address, nodes[:6]), "--cluster-replicas", 1)
    assert nodes[0].cmd("SET", "{b}first", 1) == "OK", "the cluster serves when `create` ends"
    assert [replication(node)["sync_copies"] for node in nodes[:3]] == ["2"] * 3
    ledger = Ledger.on_cluster(nodes[:6])
    entry, new, retired = address(nodes[1]), nodes[6], nodes[0]
    library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
    nodes[1].cmd("FUNCTION", "LOAD", library)
    manage("add-node", address(new), entry)
    assert new.cmd("FCALL", "one", 0) == 1
    manage("add-node", address(nodes[7]), entry, "--cluster-slave", "--cluster-master-id", node_id(new))
    manage("reshard", entry, "--cluster-from", node_id(retired), "--cluster-to", node_id(new), "--cluster-slots", 4000)
    assert new.cmd("GET", "{b}first") == "1"
    manage("rebalance", entry, "--cluster-weight", f"{node_id(retired)}=0")
    followers = [node for node in nodes if replication(node).get("master_port") == str(retired.port)]
    for node in [*followers, retired]:
        manage("del-node", entry, node_id(node))
        node.kill9()
    fail_over_every_shard(nodes, ledger)


@FULL
def test_every_node_is_forgotten_and_replaced(world):
    """None of the first voters is left at the end."""
    nodes = sync_cluster(world, STEADY)
    ledger = Ledger.on_cluster(nodes)
    for old in list(nodes):
        name = node_id(old)
        old.kill9()
        nodes.remove(old)
        (alone,) = [node for node in wait_in_sync(nodes, 3) if replication(node)["sync_copies"] == "1"]
        wait_until(lambda: not any(view(node)[old.port]["slots"] for node in nodes), "all know the successor")
        manage("del-node", address(alone), name)
        new = member(world, PRODUCT, SYNC, STEADY)
        manage("add-node", address(new), address(alone), "--cluster-slave", "--cluster-master-id", node_id(alone))
        nodes.append(new)
        wait_in_sync(nodes, 3)
        ledger.verify()
    fail_over_every_shard(nodes, ledger)


@FULL
def test_a_spare_replica_migrates_to_a_master_without_one(world):
    nodes = sync_cluster(world)
    nodes.append(member(world, PRODUCT, SYNC))
    entry = address(nodes[0])
    manage("add-node", address(nodes[6]), entry, "--cluster-slave", "--cluster-master-id", node_id(nodes[0]))
    wait_in_sync(nodes, 3)
    ledger = Ledger.on_cluster(nodes)
    nodes[4].kill9()
    wait_fields(nodes[0], sync_copies=2)
    wait_in_sync(nodes, 3)
    assert replication(nodes[1])["sync_copies"] == "2"
    nodes[1].kill9()
    wait_in_sync(nodes, 3)
    ledger.verify()


@FULL
@pytest.mark.parametrize("persistence, how", [("everysec", signal.SIGTERM), ("always", signal.SIGKILL)])
def test_the_whole_cluster_restarts(world, persistence, how):
    nodes = sync_cluster(world, *PERSISTENCE[persistence])
    ledger = Ledger.on_cluster(nodes)
    for node in nodes:
        node.send_signal(how)
    for node in nodes:
        node.process.wait(PATIENCE)
        node.end()
    start_all(nodes[::-1])
    assert [replication(node)["sync_possible_loss_epoch"] for node in wait_in_sync(nodes, 3)] == ["0"] * 3
    ledger.verify()


@FULL
def test_a_shard_without_a_member_waits_for_accept_loss(world):
    nodes = sync_cluster(world, *PERSISTENCE["always"])
    master, replica = nodes[0], nodes[3]
    wait_until(lambda: master.cmd("SET", "b", "on both"), "the master serves")
    replica.kill9()
    wait_fields(master, sync_copies=1)
    master.cmd("SET", "b", "on the master")
    master.kill9()
    replica.start()
    wait_until(lambda: "CLUSTER FAILOVER ACCEPT-LOSS" in replication(replica)["sync_remedy"], "the remedy", RECOVERY)
    assert replica.role_name() == "slave"
    assert "ACCEPT-LOSS" in redoubt("cli", "--cluster", "check", address(nodes[1])).stdout
    assert replica.cmd("CLUSTER", "FAILOVER", "ACCEPT-LOSS") == "OK"
    assert wait_until(lambda: replica.cmd("GET", "b"), "the replica serves", RECOVERY) == "on both"
    assert int(replication(replica)["sync_possible_loss_epoch"]) > 0
    master.start()
    assert replica in wait_in_sync(nodes, 3)


@FULL
def test_a_live_cluster_is_switched_on_and_off(world):
    nodes = members(world, *[PRODUCT] * 6, lines=[STEADY])
    build(nodes[:3], nodes[3:])
    ledger = Ledger.on_cluster(nodes)
    for master in nodes[:3]:
        assert master.cmd("CONFIG", "SET", "replication-mode", "sync") == "OK"
    wait_in_sync(nodes, 3)[0].restart()
    for master in wait_in_sync(nodes, 3):
        assert master.cmd("CONFIG", "SET", "replication-mode", "async") == "OK"
    for node in nodes:
        wait_fields(node, replication_mode="async")
    ledger.verify()


def test_a_cluster_with_a_redis_node_refuses_the_mode_and_names_it(world):
    nodes = members(world, PRODUCT, PRODUCT, "redis", PRODUCT, PRODUCT, lines=[STEADY])
    build(nodes[:3], nodes[3:])
    nodes[0].cmd("CONFIG", "SET", "replication-mode", "sync")
    wait_fields(nodes[0], replication_mode="async", replication_mode_pending="sync", sync_reason="foreign-node")
    assert address(nodes[2]) in replication(nodes[0])["sync_detail"]


def migrate_until(step, nodes, source, target, slots):
    """Starts a migration and stalls it at a step. Returns the function that removes the obstacle."""
    def on_each(processes, *words):
        for process in processes:
            if process.host:
                assert process.host.cli(process, *words) == "OK"
            elif process.alive():
                process.cmd(*words)

    if step == "snapshot":
        source.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000)
        release = lambda: on_each([source], "CONFIG", "SET", "rdb-key-save-delay", 0)  # noqa: E731
    else:
        (replica,) = [node for node in nodes if replication(node).get("master_port") == str(target.port)]
        replica.pause()
        release = replica.resume
    name = wait_until(lambda: target.cmd("CLUSTER", "MIGRATION", "IMPORT", slots[0], slots[-1]), "it starts", RECOVERY)

    def wait_state(state):
        def reached():
            seen = status(target, name)
            return seen["state"] == state or seen["end_time"]
        wait_until(reached, f"the migration reaches {state}", every=0.005)

    wait_state("snapshot" if step == "snapshot" else "handover")
    if step in ("snapshot", "handover"):
        return release
    # Bus messages of type 9 carry the claim.
    deaf = others(nodes, target, replica) if step == "claiming" else []
    on_each(deaf, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", 9)
    release()
    wait_state(step)
    return lambda: on_each(deaf, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)


@FULL
@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("fault", ["killed", "cut off"])
def test_one_side_of_a_migration_fails_at_each_step(world, side, fault):
    hosts = [world.network.host() for _ in range(6)] if fault == "cut off" else None
    nodes = sync_cluster(world, "sync-ack-timeout 20000", hosts=hosts)
    for at, step in enumerate(["snapshot", "handover", "claiming", "completed"]):
        slots = range(6000 + at * 100, 6100 + at * 100)
        source, target = owner_of(nodes, slots[0]), owner_of(nodes, 0)
        victim = source if side == "source" else target
        written, *resting = keys_in(slots, 30)
        ledger = Ledger.on_cluster(nodes, [written], hosts=[None, victim.host])
        for key in resting:
            source.cmd("SET", key, key)
        release = migrate_until(step, nodes, source, target, slots)
        if fault == "killed":
            victim.kill9()
            release()
            wait_in_sync(nodes, 3)
            victim.start()
        else:
            world.network.partition([victim.host])
            release()
            wait_in_sync(others(nodes, victim), 3)
            ledger.wait_writes()
            world.network.heal()
        wait_in_sync(nodes, 3)
        ledger.verify()
        ledger.close()
        wait_whole(nodes)
        owner = owner_of(nodes, slots[0])
        assert [owner.cmd("GET", key) for key in resting] == resting, step
