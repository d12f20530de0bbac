"""Sentinels that have lost their state find the nodes with the newest data: docs/guide/containers.md."""

import shutil

import pytest

from harness import PRODUCT, same_data, wait_until

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


def stack(world):
    group = world.group([PRODUCT] * 3, [PRODUCT] * 3, data_lines=["appendonly yes", "replication-mode async"])
    group.wait_voting()
    group.data[0].cmd("SET", "early", 1)
    same_data(*group.data)
    return group


def start_anew(world, group):
    """Starts the data nodes, and new sentinels that know only the first master."""
    first = group.data[0]
    for node in group.data:
        node.start()
    monitor = f"sentinel monitor mymaster {first.ip} {first.port} 2"
    group.sentinels = [world.sentinel(PRODUCT, monitor, name=f"new{number}") for number in range(3)]


def test_an_outdated_master_yields_to_its_successor(world):
    group = stack(world)
    first = group.data[0]
    first.kill9()
    successor = group.wait_new_master(first)
    [other] = [node for node in group.data[1:] if node is not successor]
    other.wait_replica_of(successor)
    assert successor.cmd("SET", "late", 1) == "OK"
    same_data(successor, other)
    for server in [*group.sentinels, other, successor]:
        server.stop()
    start_anew(world, group)
    wait_until(lambda: "master_nodes_ahead" in first.info("replication"), "the first master knows")
    assert "READONLY" in str(first.raw().command("SET", "doomed", 1))
    master = group.wait_new_master(first)
    first.wait_replica_of(master)
    same_data(first, master)
    assert first.cmd("EXISTS", "early", "late") == 2


def test_a_promotion_is_on_disk_before_the_sentinels_announce_it(world):
    group = stack(world)
    group.data[0].kill9()
    successor = group.wait_new_master(group.data[0])
    successor.kill9()
    assert "promotions 1" in (successor.dir / f"redoubt-id-{successor.port}").read_text()


def test_an_empty_master_yields_to_a_replica(world):
    group = stack(world)
    first = group.data[0]
    for server in [*group.sentinels, *group.data[::-1]]:
        server.stop()
    shutil.rmtree(first.dir / "appendonlydir")
    for file in first.dir.glob("redoubt-*"):
        file.unlink()
    start_anew(world, group)
    master = group.wait_new_master(first)
    first.wait_replica_of(master)
    assert first.cmd("EXISTS", "early") == 1
