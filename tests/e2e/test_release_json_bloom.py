"""No server of an earlier release is broken by a JSON document or a Bloom filter."""

import pytest
from redis.crc import key_slot

from backup_support import Archive, Follower
from harness import PRODUCT, wait_until
from node_support import SETTLE, master_of, plan, wait_whole
from router_support import Router
from sync_support import others
from test_cluster import build, members
from test_json_bloom import refusal
from test_release_upgrade import WITH_MACHINES, WITH_SHARDS, WITH_SYNC, _needs_binary, start_upgraded, stop  # noqa: F401
from test_slot_moves import status

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.redoubt_only]
FIRST_KEY, LACKS = ("JSON.SET", "doc", "$", "[1]"), "does not support"


def wait_accepted(node):
    wait_until(lambda: node.raw().command(*FIRST_KEY) == b"OK", "the first key is accepted", SETTLE)


def restart_as(release, node):
    stop(node)
    node.kind = release
    return node.start()


@pytest.mark.parametrize("release", WITH_MACHINES)
def test_an_older_machine(world, release):
    machines = plan(world)
    for machine in machines:
        machine.kind = release
        machine.start()
    last = master_of(machines)
    first, second = others(machines, last)
    for machine in (first, second):
        restart_as(PRODUCT, machine)
        wait_whole(machines)
    stop(last)
    assert f"the machine {last.ip}:{last.port} (" in refusal(first, *FIRST_KEY), "even while it is stopped"
    start_upgraded(last)
    wait_accepted(first)
    master = master_of(machines)

    newcomer = plan(world, count=1)[0]
    newcomer.kind, newcomer.peers = release, [*machines, newcomer]
    newcomer.start().wait_log(LACKS)
    wait_until(lambda: "cannot take the group's JSON documents" in str(first.status()), "the status names it", SETTLE)
    assert first.cmd("JSON.ARRAPPEND", "doc", ".", 2) == 2
    master.kill9()
    for machine in others(machines, master):
        assert machine.raw(SETTLE).command("JSON.GET", "doc") == b"[1,2]"


@pytest.mark.parametrize("release", WITH_SYNC)
def test_an_older_router(world, release):
    group = world.group([PRODUCT], [PRODUCT])
    master, arguments = group.data[0], ["--sentinel", f"{group.sentinels[0].ip}:{group.sentinels[0].port}"]
    router = Router(world, *arguments, kind=release)
    client = router.raw()
    assert client.command("SET", "plain", 1) == b"OK"
    assert "the router at" in refusal(master, *FIRST_KEY)
    stop(router)
    wait_accepted(master)

    router = Router(world, *arguments, kind=release)
    assert LACKS in refusal(router, "JSON.GET", "doc") and router.cmd("INCR", "plain") == 2


@pytest.mark.parametrize("release", WITH_MACHINES)
def test_an_older_follower(world, release):
    master, target, archive = world.server(PRODUCT), world.server(PRODUCT), Archive(world)
    follower = Follower(archive, master, kind=release)
    archive.wait_current()
    assert "the backup follower on" in refusal(master, *FIRST_KEY)
    stop(follower)
    wait_accepted(master)

    follower = Follower(archive, master, kind=release)
    master.wait_log(f"the backup follower on {master.ip} {LACKS}")
    follower.end()
    archive.follow(master)
    archive.restore(target)
    assert target.raw().command("JSON.GET", "doc") == b"[1]"


@pytest.mark.parametrize("release", WITH_SHARDS)
def test_an_older_cluster_node(world, release):
    nodes = members(world, PRODUCT, release, PRODUCT, lines=["appendonly yes"])
    build(nodes, [])
    (owner, older, _), slot = nodes, key_slot(b"doc")
    assert f"the cluster node {older.ip}:{older.port} {LACKS}" in refusal(owner, *FIRST_KEY)
    restart_as(PRODUCT, older)
    wait_accepted(owner)

    restart_as(release, older)
    name = wait_until(lambda: older.cmd("CLUSTER", "MIGRATION", "IMPORT", slot, slot), "the import begins")
    wait_until(lambda: status(older, name).get("last_error"), "the import fails")
    assert owner.raw().command("JSON.GET", "doc") == b"[1]" and older.cmd("DBSIZE") == 0
