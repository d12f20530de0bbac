"""Sync mode with passwords, ACLs and TLS, and set-ups in which it cannot work: they never fall back to async."""

import re
from types import SimpleNamespace

import pytest

from harness import PRODUCT, ROOT, free_port, wait_until
from sync_support import (
    SYNC, redoubt, replication, sentinel_lines, sync_group, wait_fields, wait_healthy, wait_in_sync,
)
from test_tls import certs, tls_lines, tls_server  # noqa: F401

pytestmark = pytest.mark.redoubt_only


def assert_blocked(master, **expected):
    fields = wait_fields(master, replication_mode="sync", sync_state="blocked", **expected)
    assert str(master.raw().command("SET", "k", 1)).startswith("NOREPLICAS ")
    assert master.info("keyspace") == {}
    assert fields["sync_detail"] and fields["sync_remedy"]
    return fields


def assert_fails_over(data, sentinels):
    group = SimpleNamespace(data=data, sentinels=sentinels)
    old = wait_healthy(group)
    assert old.cmd("SET", "k", "kept") == "OK"
    old.kill9()
    assert wait_healthy(group).cmd("SET", "k", "new", "GET") == "kept"
    old.start()
    wait_healthy(group)


def test_a_node_without_sentinels_refuses_writes(world):
    node = world.server(PRODUCT, SYNC)
    fields = assert_blocked(node, sync_reason="too-few-voters")
    assert "sentinel" in (fields["sync_detail"] + fields["sync_remedy"]).lower()
    doctor = redoubt("doctor", f"{node.ip}:{node.port}")
    assert doctor.returncode != 0 and fields["sync_remedy"] in doctor.stdout, doctor


def test_two_sentinels_are_too_few(world):
    group = world.group([PRODUCT] * 2, [PRODUCT] * 2, data_lines=[SYNC], down_after=5000)
    assert_blocked(group.data[0], sync_reason="too-few-voters")
    group.sentinels.append(world.sentinel(PRODUCT, *sentinel_lines(group.data[0])))
    assert wait_healthy(group).cmd("SET", "k", 1) == "OK"


@pytest.mark.full
@pytest.mark.parametrize("kinds", [["redis"] * 3, [PRODUCT, PRODUCT, "redis"]], ids="-".join)
def test_redis_sentinels_are_named_as_the_cause(world, kinds):
    group = world.group([PRODUCT] * 2, kinds, data_lines=[SYNC], down_after=5000)
    assert_blocked(group.data[0], sync_reason="foreign-sentinel")


def test_a_switch_that_cannot_take_effect_stays_pending(world):
    master = world.group([PRODUCT] * 2, [PRODUCT] * 2, down_after=5000).data[0]
    assert master.cmd("CONFIG", "SET", "replication-mode", "sync") == "OK"
    wait_fields(master, replication_mode="async", replication_mode_pending="sync", sync_reason="too-few-voters")
    assert master.cmd("SET", "k", 1) == "OK"
    assert master.cmd("CONFIG", "SET", "replication-mode", "async") == "OK"
    wait_until(lambda: "replication_mode_pending" not in replication(master), "the switch is withdrawn")


@pytest.mark.parametrize("kind, reasons", [(PRODUCT, ["mixed-modes"]), ("redis", ["mixed-modes", "foreign-node"])])
def test_a_sync_replica_of_an_async_master_says_so(world, kind, reasons):
    master = world.group([kind], [PRODUCT] * 3, down_after=5000).data[0]
    replica = world.server(PRODUCT, SYNC, f"replicaof {master.ip} {master.port}")
    wait_until(lambda: replication(replica)["sync_reason"] in reasons, "the replica names the cause")
    fields = wait_fields(replica, sync_state="blocked", sync_member=0)
    doctor = redoubt("doctor", f"{replica.ip}:{replica.port}")
    assert doctor.returncode != 0 and fields["sync_detail"] in doctor.stdout, doctor


def test_a_replica_without_the_directive_follows_the_record(world):
    group = sync_group(world, 2)
    master = group.data[0]
    group.data.append(world.server(PRODUCT, f"replicaof {master.ip} {master.port}"))
    wait_healthy(group)
    assert replication(group.data[2])["replication_mode"] == "sync"


@pytest.mark.full
def test_a_redis_replica_follows_but_never_counts(world):
    group = sync_group(world, 2, "sync-min-copies 2")
    master, member = group.data
    foreign = world.server("redis", f"replicaof {master.ip} {master.port}", "replica-priority 1")
    master.cmd("SET", "k", "v")
    wait_until(lambda: foreign.cmd("GET", "k") == "v", "the Redis replica follows")
    wait_until(lambda: all(one.master_state()["num-slaves"] == "2" for one in group.sentinels), "it is discovered")
    assert replication(master)["sync_copies"] == "2"
    foreign.pause()
    assert master.cmd("SET", "k", "unseen") == "OK"
    foreign.resume()
    master.kill9()
    assert group.wait_new_master(master) is member
    foreign.wait_replica_of(member)
    wait_fields(member, sync_state="blocked", sync_reason="too-few-copies", sync_copies=1)


def test_chained_writable_and_unpromotable_replicas_never_count(world):
    group = sync_group(world, 2)
    master, member = group.data
    extras = [
        world.server(PRODUCT, SYNC, f"replicaof {above.ip} {above.port}", *lines)
        for above, lines in ((member, []), (master, ["replica-read-only no"]), (master, ["replica-priority 0"]))
    ]
    master.cmd("SET", "k", "v")
    for extra in extras:
        wait_until(lambda: extra.cmd("GET", "k") == "v", f"{extra.name} follows")
    # A replica that connects later than they did is admitted.
    wait_in_sync([*group.data, world.server(PRODUCT, SYNC, f"replicaof {master.ip} {master.port}")])
    assert [replication(extra)["sync_member"] for extra in extras] == ["0"] * 3


def documented_users():
    """The replication and sentinel users that the manual recommends."""
    lines = re.findall(r"^(?:user (?:replica|sentinel)|masteruser|masterauth) .*", manual(), re.M)
    assert len(lines) == 4
    return lines


def manual():
    return (ROOT / "docs/reference/security.md").read_text()


@pytest.mark.parametrize("scheme", ["passwords", "users"])
def test_authentication(world, scheme):
    """The sentinels have a password of their own, which is in no data node's configuration."""
    if scheme == "passwords":
        lines, login = ["masterauth data-secret"], ["sentinel auth-pass mymaster data-secret"]
    else:
        lines, login = documented_users(), re.findall(r"^sentinel auth-.*", manual(), re.M)
    lines += [SYNC, "requirepass data-secret"]
    master = world.server(PRODUCT, *lines, password="data-secret")
    replica = world.server(PRODUCT, *lines, f"replicaof {master.ip} {master.port}", password="data-secret")
    sentinels = [
        world.sentinel(PRODUCT, *sentinel_lines(master), *login, "requirepass own-secret", password="own-secret")
        for _ in range(3)
    ]
    assert_fails_over([master, replica], sentinels)
    for process in world.processes:
        assert "-secret" not in process.log()
        assert all(b"-secret" not in file.read_bytes() for file in process.dir.glob("redoubt-*"))


def test_tls(world, certs):
    master = tls_server(world, certs, PRODUCT, SYNC, "tls-replication yes")
    replica = tls_server(world, certs, PRODUCT, SYNC, "tls-replication yes", f"replicaof 127.0.0.1 {master.tls_port}")
    sentinels = [
        world.sentinel(PRODUCT, *tls_lines(certs, free_port(), "tls-replication yes"), *sentinel_lines(master))
        for _ in range(3)
    ]
    assert_fails_over([master, replica], sentinels)
