"""A master that restarts without its data must not wipe its replicas, where somebody watches; a plain cache pair behaves as with Redis."""

import contextlib
import time

import pytest
import redis

from files import wait_persistence
from harness import PRODUCT, encode, free_port, same_data, wait_until
from test_cluster import build, members, node_id, wait_whole

pytestmark = pytest.mark.redoubt_only


def pair(world, *lines, master="redis", replica_kind=PRODUCT):
    first = world.server(master, name="master")
    second = world.server(replica_kind, f"replicaof 127.0.0.1 {first.port}", *lines, name="replica")
    second.wait_link_up()
    client = first.client()
    for number in range(100):
        client.set(f"k:{number}", number)
    same_data(first, second)
    return first, second


def quick_restart(node):
    """Back at once, and empty: some 50 ms, which `-s` shows. The time-outs here are such that nobody notices if it takes longer."""
    began = time.monotonic()
    node.kill9()
    (node.dir / "dump.rdb").unlink(missing_ok=True)
    node.start()
    print(f"{node.name} is back after {(time.monotonic() - began) * 1000:.0f} ms")
    return node


def wait_told(master):
    wait_until(lambda: master.info("replication").get("master_came_back_empty") == "1", "the master knows")


@pytest.mark.parametrize("kinds", [(PRODUCT,) * 3, ("redis", PRODUCT, PRODUCT)], ids="-".join)
def test_with_redoubt_sentinels(world, kinds):
    """They see that it has lost its data, and fail over to a replica that has not."""
    group = world.group(list(kinds), [PRODUCT] * 3, down_after=600000, sentinel_lines=("sentinel crash-grace mymaster 600000",))
    old = group.data[0]
    client = old.client()
    for number in range(100):
        client.set(f"k:{number}", number)
    same_data(*group.data)
    for node in group.data[1:]:
        node.wait_watched()
    quick_restart(old)
    master = group.wait_new_master(old)
    assert master.cmd("DBSIZE") == 100
    master = group.wait_converged()
    same_data(*group.data)
    assert old.cmd("DBSIZE") == 100, "the old master has its data back"
    assert any("+came-back-empty" in sentinel.log() for sentinel in group.sentinels)


def watched_group(world, *lines, kinds=(PRODUCT,) * 3):
    """Only what the sentinels find out about the data can start a failover here."""
    group = world.group(list(kinds), [PRODUCT] * 3, down_after=20000, sentinel_lines=("sentinel crash-grace mymaster 20000",), data_lines=lines)
    group.data[0].cmd("MSET", *range(200))
    same_data(*group.data)
    for node in group.data:
        if node.kind == PRODUCT:
            node.wait_watched()
    return group


@pytest.mark.full
def test_sentinels_ask_the_replicas_anew_and_one_write_does_not_fool_them(world):
    """They have last seen the replicas empty, and the master has a key before any replica is back."""
    group = watched_group(world)
    old = group.data[0]
    old.write_config(old.config_text().splitlines() + ["repl-diskless-sync-delay 600"])
    quick_restart(old).raw().command("SET", "new", 1)
    assert group.wait_new_master(old).cmd("DBSIZE") == 100


@pytest.mark.full
def test_a_replica_that_is_empty_too_does_not_wipe_one_that_may_not_be_promoted(world):
    group = watched_group(world)
    old, backup, blank = group.data
    backup.cmd("CONFIG", "SET", "replica-priority", 0)
    backup.wait_watched()
    old.write_config(old.config_text().splitlines() + ["repl-diskless-sync-delay 600"])
    blank.kill9()
    quick_restart(old)
    (blank.dir / "dump.rdb").unlink()
    blank.start()
    ends = ("-failover-abort-no-good-slave", "+switch-master")
    outcome = wait_until(lambda: [name for s in group.sentinels for name in s.event_names() if name in ends], "a failover is tried")
    assert outcome[0] == ends[0] and backup.cmd("DBSIZE") == 100


@pytest.mark.full
def test_with_real_sentinels(world):
    """They do not see it; the replica keeps its data and says so."""
    group = world.group([PRODUCT, PRODUCT], ["redis"] * 3, down_after=20000)
    master, replica = group.data
    client = master.client()
    for number in range(100):
        client.set(f"k:{number}", number)
    same_data(master, replica)
    replica.wait_watched()
    quick_restart(master)
    replica.wait_log(r"came back empty, with a new replication ID; the 100 keys here are kept")
    assert replica.cmd("DBSIZE") == 100
    assert int(replica.info("replication")["master_empty_refused"]) >= 1
    # The master of our kind was told, and takes no writes that would be lost.
    wait_told(master)
    with pytest.raises(redis.ReadOnlyError, match="came back empty"):
        master.client().set("k", 1)
    assert master.client().get("k") is None
    time.sleep(3)
    assert replica.cmd("DBSIZE") == 100
    # The operator's word counts: this one is the master, and the replica is to obey it.
    assert master.cmd("REPLICAOF", "NO", "ONE") == "OK"
    master.client().set("new", 1)
    replica.wait_link_up(60)
    same_data(master, replica)


@pytest.mark.parametrize("others", [PRODUCT, "redis"])
@pytest.mark.full
def test_in_a_cluster_a_replica_takes_over(world, others):
    """The master is back before anybody takes it for failed, with its slots and without its keys."""
    lines = ["cluster-node-timeout 20000"]
    ours = members(world, *[PRODUCT] * 3, lines=[*lines, "cluster-crash-grace 0", "repl-diskless-sync-delay 600"])
    master, replicas, voters = ours[0], ours[1:], members(world, others, others, lines=lines)
    if others == PRODUCT:
        for voter in voters:
            voter.cmd("CONFIG", "SET", "cluster-crash-grace", 0)
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", "0")
    build([master] + voters, replicas[:1])
    replicas[1].cmd("CLUSTER", "MEET", master.ip, master.port, master.cmd("CONFIG", "GET", "cluster-port")[1])
    wait_until(lambda: replicas[1].cmd("CLUSTER", "REPLICATE", node_id(master)) == "OK", "it may follow")
    replicas[1].wait_replica_of(master)
    wait_whole(ours + voters)
    for number in range(100):
        master.cmd("SET", f"{{b}}:{number}", number)
    same_data(*ours)
    for replica in replicas:
        replica.cmd("CONFIG", "SET", "repl-diskless-sync-delay", "0")
    quick_restart(master)
    new = wait_until(lambda: next((node for node in replicas if node.role_name() == "master"), None), "a replica takes over")
    assert "came back empty, with a new replication ID; the 100 keys here are kept" in new.log()
    wait_whole(ours + voters)
    master.wait_replica_of(new)
    wait_until(lambda: new.cmd("SET", "{b}:new", 1) == "OK", "it takes writes")
    same_data(*ours)
    assert master.cmd("DBSIZE") == 101


@pytest.mark.full
def test_a_replica_that_restarts_too(world):
    """Both are back, and the Sentinel has not spoken on the replica yet: it does not drop its data meanwhile."""
    master, replica = pair(world, "save 3600 1")
    sentinel = world.sentinel("redis", f"sentinel monitor mymaster 127.0.0.1 {master.port} 1", "sentinel down-after-milliseconds mymaster 60000")
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "mymaster"), "the replica is known")
    replica.cmd("SAVE")
    replica.kill9()
    quick_restart(master)
    replica.start()
    replica.wait_log("came back empty, with a new replication ID; the 100 keys here are kept")
    assert replica.cmd("DBSIZE") == 100
    # Nor if the Sentinel stays away.
    replica.wait_watched()
    sentinel.kill9()
    mark = replica.log_mark()
    replica.restart().wait_log("the 100 keys here are kept", since=mark)


@pytest.mark.parametrize("guard", ["auto", "no"])
def test_a_plain_pair_obeys(world, guard):
    """No Sentinel: the replica of an empty master becomes empty, as with Redis; `auto` warns."""
    master, replica = pair(world, f"empty-master-guard {guard}")
    quick_restart(master)
    replica.wait_link_up(60)
    wait_until(lambda: replica.cmd("DBSIZE") == 0, "the replica obeys")
    assert "came back empty; this replica drops its 100 keys" in replica.log()


@pytest.mark.parametrize("master_kind", ["redis", PRODUCT])
@pytest.mark.parametrize("load, way", [("disabled", "to disk"), ("swapdb", "to parser")], ids=["disabled", "swapdb"])
def test_without_sentinels_but_told_to(world, master_kind, load, way):
    """`yes` guards everywhere; REPLICAOF for the same master says that it is meant."""
    master, replica = pair(world, "empty-master-guard yes", f"repl-diskless-load {load}", master=master_kind)
    mark = replica.log_mark()
    quick_restart(master)
    replica.wait_log(f"(?s)from master[a-zA-Z ]* {way}.*came back empty, with a new replication ID; the 100 keys here are kept", since=mark)
    assert replica.cmd("DBSIZE") == 100 and replica.role_name() == "slave"
    if master_kind == PRODUCT:
        wait_told(master)
    assert replica.cmd("REPLICAOF", "127.0.0.1", master.port) == "OK"
    wait_until(lambda: replica.cmd("DBSIZE") == 0, "the replica obeys", 60)
    wait_until(lambda: "master_empty_refused" not in replica.info("replication"), "it no longer refuses")
    replica.wait_link_up()
    mark = replica.log_mark()
    master.cmd("CLIENT", "KILL", "TYPE", "replica")
    replica.wait_log("Successful partial resynchronization", since=mark)
    assert "master_empty_refused" not in replica.info("replication"), "a broken link does not undo the order"


def test_a_master_with_an_empty_file_is_told_until_it_is_confirmed(world):
    """A former replica has the RDB of its first sync."""
    master, replica = pair(world, "empty-master-guard yes", master=PRODUCT)
    master.cmd("FLUSHALL")
    master.cmd("SAVE")
    master.cmd("SET", "k", 1)
    same_data(master, replica)
    wait_told(master.restart())
    master.cmd("REPLICAOF", "NO", "ONE")
    assert master.cmd("REPLCONF", "empty-master", 1 << 30) == "OK"
    assert master.cmd("SET", "new", 1) == "OK"


def test_a_promoted_master_without_keys_is_not_one_that_came_back_empty(world):
    master, replica = pair(world, "empty-master-guard yes")
    master.cmd("FLUSHALL")
    same_data(master, replica)
    replica.cmd("REPLICAOF", "NO", "ONE")
    replica.cmd("REPLCONF", "empty-master", 1 << 30)
    assert replica.cmd("SET", "new", 1) == "OK"


def test_promotion_after_a_refusal(world):
    master, replica = pair(world, "empty-master-guard yes", master=PRODUCT)
    quick_restart(master)
    replica.wait_log("came back empty, with a new replication ID")
    assert replica.cmd("REPLICAOF", "NO", "ONE") == "OK"
    assert master.cmd("REPLICAOF", "127.0.0.1", replica.port) == "OK"
    master.wait_replica_of(replica)
    same_data(master, replica)
    assert master.cmd("DBSIZE") == 100


@pytest.mark.parametrize("master_kind", ["redis", PRODUCT])
def test_what_the_guard_leaves_alone(world, master_kind):
    """FLUSHALL, a restart with data, a deliberate REPLICAOF to an empty node."""
    master, replica = pair(world, "empty-master-guard yes", master=master_kind)
    master.cmd("FLUSHALL")
    wait_until(lambda: replica.cmd("DBSIZE") == 0, "FLUSHALL is obeyed")
    master.client().set("k", 1)
    same_data(master, replica)
    master.client().save()
    for number in range(100):
        master.client().set(f"lost:{number}", 1)
    same_data(master, replica)
    master.kill9()
    master.start()
    replica.wait_link_up(60)
    wait_until(lambda: replica.cmd("DBSIZE") == 1, "a master with data is obeyed")
    empty = world.server(master_kind, name="empty")
    replica.cmd("REPLICAOF", "127.0.0.1", empty.port)
    replica.wait_replica_of(empty)
    assert replica.cmd("DBSIZE") == 0


def overwritten_since_the_save(group):
    """The master's file has as many keys as its replicas, with older values."""
    old = group.data[0]
    old.cmd("SAVE")
    old.cmd("MSET", *(word for key in range(0, 200, 2) for word in (key, "new")))
    same_data(*group.data)
    return old


@pytest.mark.parametrize("load_delay", [0, 10_000])
def test_a_master_that_starts_from_an_older_file_is_replaced(world, load_delay):
    group = watched_group(world)
    old = overwritten_since_the_save(group)
    old.args = ["--key-load-delay", str(load_delay), "--repl-diskless-sync-delay", "600"]
    old.restart()
    assert group.wait_new_master(old).cmd("GET", 0) == "new"


@pytest.mark.full
def test_so_is_one_whose_file_is_from_before_its_promotion(world):
    group = watched_group(world)
    for node in group.data:
        node.cmd("SAVE")
    first = overwritten_since_the_save(group)
    group.sentinels[0].cmd("SENTINEL", "FAILOVER", group.name)
    group.wait_new_master(first)
    old = group.wait_converged()
    old.args = ["--repl-diskless-sync-delay", "600"]
    old.restart()
    assert group.wait_new_master(old).cmd("GET", 0) == "new"


@pytest.mark.full
def test_a_master_that_loads_for_a_while_is_judged_at_once_then(world):
    """A redis-server tells nothing of its history before; 5 s later its replicas would have its data."""
    group = watched_group(world, kinds=["redis", PRODUCT])
    old = overwritten_since_the_save(group)
    for sentinel in group.sentinels:
        sentinel.cmd("SENTINEL", "DEBUG", "INFO-PERIOD", 600_000)
    old.args = ["--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024", "--repl-diskless-sync-delay", "600"]
    old.restart()
    assert group.wait_new_master(old).cmd("GET", 0) == "new"


@pytest.mark.full
def test_an_outdated_replica_does_not_outweigh_a_whole_file(world):
    """It has more keys, and a redis-server begins with offset 0 after a start from its append-only file."""
    group = watched_group(world, "appendonly yes", kinds=["redis", PRODUCT])
    master, replica = group.data
    wait_asked(group)
    replica.stop()
    master.cmd("DEL", *range(0, 20, 2))
    wait_asked(group)
    master.restart()
    for sentinel in group.sentinels:
        sentinel.wait_log(r"\+reboot master")
    replica.start()
    same_data(master, replica)
    assert master.cmd("DBSIZE") == 90 and not any("+came-back-empty" in sentinel.log() for sentinel in group.sentinels)


def group_that_knows_its_keys(world, nodes):
    group = world.group([PRODUCT] * nodes, [PRODUCT] * 3, down_after=20000)
    group.data[0].cmd("MSET", *range(200))
    same_data(*group.data)
    wait_asked(group)
    return group


def wait_asked(group):
    """Until each sentinel has asked the master anew, and the replicas that are up."""
    began = time.monotonic()
    for sentinel in group.sentinels:
        sentinel.cmd("SENTINEL", "DEBUG", "INFO-PERIOD", 100)
    for sentinel in group.sentinels:
        ages = lambda: [age for age, _ in sentinel.cmd("SENTINEL", "INFO-CACHE", "mymaster")[1]]
        up = sum(node.alive() for node in group.data)
        wait_until(lambda: sum(age < (time.monotonic() - began - 0.2) * 1000 for age in ages()) >= up, "it has asked")


@pytest.mark.full
def test_a_blank_replica_is_not_promoted_while_the_master_may_come_back(world):
    group = group_that_knows_its_keys(world, 2)
    master, replica = group.data
    master.cmd("SAVE")
    replica.kill9()
    master.kill9()
    (replica.dir / "dump.rdb").unlink()
    replica.start()
    wait_until(lambda: any("no-good-slave" in sentinel.log() for sentinel in group.sentinels), "a failover is given up")
    time.sleep(1.5)
    master.start()
    same_data(master, replica)
    assert replica.cmd("DBSIZE") == 100


@pytest.mark.full
def test_a_replica_that_loads_newer_data_is_waited_for(world):
    group = group_that_knows_its_keys(world, 3)
    master, newer, older = group.data
    older.cmd("SAVE")
    older.kill9()
    master.cmd("SET", 0, "new" * 1000)
    same_data(master, newer)
    wait_asked(group)
    newer.cmd("SAVE")
    newer.kill9()
    newer.args = ["--key-load-delay", "40000"]
    newer.start(wait=False)
    for sentinel in group.sentinels:
        sentinel.wait_log(rf"\+reboot slave \S+:{newer.port}")
    master.kill9()
    older.start()
    assert group.wait_new_master(master) is newer


@pytest.mark.full
def test_an_old_master_that_awaits_its_sync_does_not_win_by_its_offset(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3)
    first = group.data[0]
    for replica in group.data[1:]:
        replica.cmd("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
    first.cmd("CLIENT", "KILL", "TYPE", "replica")
    first.cmd("SET", "never replicated", "x" * 1_000_000)
    first.pause()
    for replica in group.data[1:]:
        replica.cmd("CONFIG", "SET", "masteruser", "", "masterauth", "", "repl-diskless-sync-delay", 600)
    second = group.wait_new_master(first)
    third, = set(group.data) - {first, second}
    second.cmd("SET", "since", 1)
    same_data(second, third)
    first.resume()
    first.wait_role("slave")
    second.kill9()
    assert group.wait_new_master(second) is third


@pytest.mark.parametrize("sentinels_restart", [False, True])
@pytest.mark.full
def test_keys_that_clients_make_anew_hide_no_loss(world, sentinels_restart):
    """As a broker's: few keys, which its workers write at once."""
    group = watched_group(world, kinds=["redis", PRODUCT])
    old = group.data[0]
    old.cmd("FLUSHALL")
    old.cmd("RPUSH", "queue", *range(2000))
    same_data(*group.data)
    for sentinel in group.sentinels:
        sentinel.kill9() if sentinels_restart else sentinel.pause()
    old.args = ["--repl-diskless-sync-delay", "600"]
    quick_restart(old).cmd("RPUSH", "queue", "new")
    for sentinel in group.sentinels:
        sentinel.start() if sentinels_restart else sentinel.resume()
    assert group.wait_new_master(old, timeout=90).cmd("LLEN", "queue") == 2000


@pytest.mark.full
def test_the_time_of_a_masters_load_does_not_count_against_its_replicas(world):
    group = watched_group(world, kinds=[PRODUCT] * 2)
    old = group.data[0]
    # Nothing beside its data says that it is behind.
    old.cmd("BGREWRITEAOF")
    wait_persistence(old, aof_rewrite_in_progress=0)
    old.kill9()
    old.args = ["--appendonly", "yes", "--key-load-delay", "1000000"]
    old.start(wait=False)
    wait_until(lambda: int(group.data[1].info("replication").get("master_link_down_since_seconds", 0)) > 8, "it has loaded for long")
    old.kill9()
    for sentinel in group.sentinels:
        sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 500)
    assert group.wait_new_master(old).cmd("DBSIZE") == 100


def test_a_replaced_master_that_is_started_again_acknowledges_nothing(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3)
    old = group.data[0]
    old.wait_watched()
    old.kill9()
    group.wait_new_master(old)
    writer = old.start().raw()
    # The demotion may close the connection.
    with contextlib.suppress(ConnectionError):
        assert writer.command("SET", "lost", 1) != b"OK"
    assert group.wait_converged() is not old


@pytest.mark.full
def test_a_master_in_doubt_hears_sentinels_and_overwrites_no_replica(world):
    master, replica = pair(world, master=PRODUCT)
    master.cmd("PUBLISH", "__sentinel__:hello", "a sentinel was here")
    master.wait_watched()
    master.cmd("SAVE")
    master.cmd("SET", "k:0", "new")
    same_data(master, replica)
    since = replica.log_mark()
    master.restart()
    master.cmd("PUBLISH", "__sentinel__:hello", "here again")

    def extend_the_pause():
        """This message starts no pause, so the test fails if the restart began none or if PUBLISH waited for its end."""
        return master.raw().command("PING", "__sentinel__:replaced")

    wait_until(lambda: extend_the_pause() and "Trying a partial resynchronization" in replica.log()[since:], "the replica asks")
    for _ in range(30):
        extend_the_pause()
        time.sleep(0.1)
        assert replica.cmd("GET", "k:0") == "new"
    # Nobody decides.
    wait_until(lambda: replica.cmd("GET", "k:0") == "0", "it obeys")


def test_a_write_at_once_does_not_hide_an_empty_master_from_its_replica(world):
    """Whatever the sentinels do."""
    master, replica = pair(world, master=PRODUCT)
    master.cmd("PUBLISH", "__sentinel__:hello", "a sentinel was here")
    for node in (master, replica):
        node.wait_watched()
    replica.pause()
    writer = quick_restart(master).raw()
    writer.send(encode("SET", "at once", 1))
    replica.resume()
    wait_until(lambda: "keys here are kept" in replica.log() or replica.cmd("DBSIZE") == 1, "the replica has decided")
    assert replica.cmd("DBSIZE") == 100


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
@pytest.mark.full
def test_after_a_restart_of_all_a_whole_file_of_redis_outweighs_an_older_replica(world, kind):
    """It tells no history, and none of its keys counts as loaded."""
    group = watched_group(world, "appendonly yes", "repl-diskless-sync-delay 3", kinds=["redis", "redis"])
    master, replica = group.data
    wait_persistence(replica, aof_rewrite_in_progress=0)
    replica.cmd("SAVE")
    replica.kill9()
    master.cmd("DEL", 0)
    for node in master, *group.sentinels:
        node.stop()
    master.kind, replica.args = kind, ["--appendonly", "no"]
    for node in master, replica, *group.sentinels:
        node.start()
    replica.wait_link_up()
    same_data(master, replica)
    assert master.cmd("DBSIZE") == 99 and not any("+came-back-empty" in sentinel.log() for sentinel in group.sentinels)


@pytest.mark.full
def test_a_new_replica_with_few_keys_of_its_own_says_nothing_of_the_master(world):
    group = world.group([PRODUCT], [PRODUCT] * 3, down_after=20000, sentinel_lines=("sentinel crash-grace mymaster 20000",))
    master, (_, stranger) = group.data[0], pair(world, master=PRODUCT)
    master.args = ["--repl-diskless-sync-delay", "600", "--empty-master-guard", "no"]
    quick_restart(master).cmd("MSET", *range(2000))
    stranger.cmd("REPLICAOF", "127.0.0.1", master.port)
    for sentinel in group.sentinels:
        sentinel.wait_log(r"\+slave slave")
    group.data.append(stranger)
    wait_asked(group)
    wait_asked(group)
    assert not any("+came-back-empty" in sentinel.log() for sentinel in group.sentinels)


@pytest.mark.parametrize("just_synced", [False, True])
@pytest.mark.full
def test_in_a_cluster_a_new_address_of_an_empty_master_is_no_order_to_obey(world, just_synced):
    master, replica, *voters = members(world, *[PRODUCT] * 4, lines=["cluster-node-timeout 20000", "cluster-crash-grace 0"])
    build([master] + voters, [replica])
    master.cmd("SET", "{b}", 1)
    if just_synced:  # the replica's own bus hears of that only at its next tick
        replica.cmd("CLUSTER", "REPLICATE", node_id(voters[0]))
        replica.wait_replica_of(voters[0])
        replica.cmd("CLUSTER", "REPLICATE", node_id(master))

    def has_all():
        link = replica.info("replication")
        return (link["master_port"], link["master_link_status"]) == (str(master.port), "up") and replica.cmd("DBSIZE") == 1
    wait_until(has_all, "the replica has the key", every=0.001)
    master.port = free_port()
    master.args = ["--port", str(master.port)]
    quick_restart(master)
    replica.wait_role("master")
    assert replica.cmd("DBSIZE") == 1


@pytest.mark.full
def test_in_a_cluster_a_former_master_does_not_obey_an_empty_heir(world):
    master, heir, *voters = members(world, *[PRODUCT] * 4, lines=["cluster-node-timeout 20000"])
    build([master] + voters, [heir])
    master.cmd("SET", "{b}", 1)
    same_data(master, heir)
    master.cmd("SAVE")
    master.kill9()
    heir.cmd("CLUSTER", "FAILOVER", "FORCE")
    heir.wait_role("master")
    quick_restart(heir)
    master.start()
    master.wait_log("the 1 key here is kept")
    heir.wait_replica_of(master)
    same_data(master, heir)
    assert heir.cmd("DBSIZE") == 1


def test_a_password_does_not_hide_that_a_master_has_stepped_back(world):
    master = world.server(PRODUCT, "requirepass secret", name="master", password="secret")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", "masterauth secret", name="replica")
    replica.wait_link_up()
    master.cmd("MSET", *range(200))
    same_data(master, replica)
    replica.pause()
    quick_restart(master).cmd("SET", "new", 1)
    master.cmd("REPLCONF", "empty-master", 1000)
    replica.resume()
    wait_until(lambda: "master_empty_refused" in replica.info("replication"), "the replica has heard it")
    assert replica.cmd("DBSIZE") == 100


@pytest.mark.parametrize("failovers", [0, 2])
@pytest.mark.full
def test_a_master_whose_file_is_from_before_its_last_run_is_replaced(world, failovers):
    group = watched_group(world)
    for node in group.data:
        node.cmd("SAVE")
    old = group.data[0]
    if not failovers:
        for sentinel in group.sentinels:
            sentinel.kill9()
        old.restart()
        for sentinel in group.sentinels:
            sentinel.start()
        group.wait_settled()
    for _ in range(failovers):
        wait_until(lambda: group.sentinels[0].raw().command("SENTINEL", "FAILOVER", group.name) == b"OK", "it may fail over")
        group.wait_new_master(old)
        old = group.wait_converged()
    old = group.wait_converged()
    old.cmd("SET", 0, "new")
    same_data(*group.data)
    old.args = ["--repl-diskless-sync-delay", "600"]
    old.restart()
    assert group.wait_new_master(old).cmd("GET", 0) == "new"


@pytest.mark.full
def test_a_promoted_master_is_not_taken_for_a_restarted_one(world):
    """By sentinels that have restarted, while the old master awaits its sync with more of the old history."""
    group = watched_group(world, kinds=(PRODUCT,) * 2)
    old, new = group.data
    for sentinel in group.sentinels:
        sentinel.kill9()
    new.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 600)
    new.cmd("REPLICAOF", "NO", "ONE")
    old.cmd("SET", "parted", "x" * 50_000)
    old.cmd("REPLICAOF", new.ip, new.port)
    sentinel = world.sentinel(PRODUCT, f"sentinel monitor mymaster {new.ip} {new.port} 1", f"sentinel known-replica mymaster {old.ip} {old.port}")
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "mymaster") and sentinel.master_state()["runid"], "it has asked")
    time.sleep(1.5)
    assert "+came-back-empty" not in sentinel.log()


@pytest.mark.full
def test_a_replica_that_starts_first_is_not_promoted_before_the_master_is_down_for_long(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=60_000, data_lines=["save 3600 1"])
    master, replica = group.data
    master.cmd("SET", "early", 1)
    same_data(master, replica)
    replica.stop()
    master.cmd("SET", "late", 1)
    master.stop()
    replica.start()
    time.sleep(3)
    master.start()
    assert group.wait_converged().cmd("GET", "late") == "1"


@pytest.mark.full
def test_a_replica_that_starts_alone_is_promoted_in_the_end(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=4000, data_lines=["save 3600 1"])
    master, replica = group.data
    master.cmd("SET", "early", 1)
    same_data(master, replica)
    replica.stop()
    master.kill9()
    replica.start()
    assert group.wait_new_master(master).cmd("GET", "early") == "1"


def restart_sentinels_around(group, what):
    for sentinel in group.sentinels:
        sentinel.kill9()
    what()
    for sentinel in group.sentinels:
        sentinel.start()


@pytest.mark.parametrize("down_after", [1000, 20000])
@pytest.mark.full
def test_replicas_that_were_out_of_everybodys_sight_keep_their_data(world, down_after):
    """The sentinels have restarted, too, and the master has a key when the replicas are back."""
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=down_after)
    old, *replicas = group.data
    old.cmd("MSET", *range(200))
    same_data(*group.data)
    for node in group.data:
        node.wait_watched()
    for node in replicas:
        node.pause()
    restart_sentinels_around(group, lambda: quick_restart(old))
    assert old.cmd("SET", "new", 1) == "OK"
    time.sleep(1.5)
    for node in replicas:
        node.resume()
    wait_until(lambda: old.cmd("DBSIZE") == 100, "the old master has its data back")


@pytest.mark.full
def test_a_late_replica_does_not_undo_what_another_one_has_acknowledged(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, down_after=1000)
    master, blank, late = group.data
    master.cmd("MSET", *range(200))
    same_data(*group.data)
    late.cmd("SAVE")
    restart_sentinels_around(group, lambda: (late.kill9(), blank.kill9(), quick_restart(master)))
    (blank.dir / "dump.rdb").unlink()
    blank.start()
    writer = master.raw()
    assert [writer.command("SET", "new", 1), writer.command("WAIT", 1, 0)] == [b"OK", 1]
    wait_until(lambda: all(f"+sdown slave 127.0.0.1:{late.port}" in sentinel.log() for sentinel in group.sentinels), "they miss it")
    wait_asked(group)
    wait_asked(group)
    late.start()
    wait_until(lambda: late.cmd("KEYS", "*") == ["new"], "it obeys")


@pytest.mark.full
def test_a_master_is_not_confirmed_while_a_replica_loads(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=1000)
    master, replica = group.data
    backup = world.server("redis")
    backup.cmd("SET", "old", 1)
    backup.cmd("SAVE")
    master.cmd("MSET", *range(200))
    same_data(master, replica)
    replica.cmd("SAVE")
    replica.write_config(replica.config_text().splitlines() + ["key-load-delay 60000"])

    def start_again():
        replica.kill9()
        master.kill9()
        (master.dir / "dump.rdb").write_bytes((backup.dir / "dump.rdb").read_bytes())
        master.start().cmd("REPLCONF", "empty-master", 1_000_000)
        replica.start(wait=False)

    restart_sentinels_around(group, start_again)
    wait_until(lambda: master.cmd("DBSIZE") == 100, "the old master has its data back", 60)


@pytest.mark.full
def test_a_replica_that_starts_first_waits_also_after_a_long_time_without_anybody(world):
    """The first try at a failover comes two seconds after its start."""
    lines = ["sentinel crash-grace mymaster 8000"]
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=8000, sentinel_lines=lines, data_lines=["save 3600 1"])
    master, replica = group.data
    replica.stop()
    master.cmd("SET", "late", 1)
    master.stop()
    time.sleep(6)
    replica.start()
    time.sleep(4)
    master.start()
    assert group.wait_converged().cmd("GET", "late") == "1"


@pytest.mark.full
def test_new_replicas_at_new_addresses_end_the_wait_for_the_old_ones(world):
    """As when the containers of a cache are made anew, and those of its sentinels are not."""
    group = world.group([PRODUCT] * 2, [PRODUCT] * 3, down_after=1000)
    master, gone = group.data
    master.cmd("MSET", *range(200))
    same_data(master, gone)
    wait_asked(group)
    gone.kill9()
    wait_told(quick_restart(master))
    world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}")
    wait_until(lambda: group.redis_py().master_for(group.name).set("new", 1), "writes are taken", 60)


@pytest.mark.full
def test_a_replica_that_has_followed_an_empty_master_is_not_promoted_while_a_richer_one_may_come_back(world):
    group = group_that_knows_its_keys(world, 3)
    master, rich, blank = group.data
    rich.cmd("SAVE")
    for node in (rich, blank):
        node.kill9()
    (blank.dir / "dump.rdb").unlink()
    wait_told(quick_restart(master))
    blank.start().wait_link_up()
    time.sleep(3)
    rich.start()
    wait_until(lambda: master.cmd("DBSIZE") == 100, "the old master has its data back", 60)


@pytest.mark.parametrize("lines", [(), ("requirepass secret", "masterauth secret")], ids=["open", "with a password"])
def test_a_blank_replica_does_not_join_a_master_whose_data_another_one_keeps(world, lines):
    """Sentinels that know nothing would find it alone, and promote it."""
    password = "secret" if lines else None
    master = world.server(PRODUCT, *lines, password=password)
    follow = [f"replicaof 127.0.0.1 {master.port}", "empty-master-guard yes", *lines]
    rich = world.server(PRODUCT, *follow, password=password)
    rich.wait_link_up()
    master.cmd("MSET", *range(200))
    same_data(master, rich)
    wait_told(quick_restart(master))
    blank = world.server(PRODUCT, *follow, password=password)
    blank.wait_log("another replica has its data")
    assert master.info("replication")["connected_slaves"] == "0"
    master.cmd("REPLICAOF", "NO", "ONE")
    blank.wait_link_up()
