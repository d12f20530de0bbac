"""How `cli --cluster reshard` moves slots in an asynchronous cluster: docs/sentinel-cluster/cluster.md."""

import pytest

from harness import PRODUCT
from test_cluster import address, build, member, members, node_id
from test_sync_cluster import manage

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]

# This key is in slot 0.
KEY = "{06S}key"


def reshard(source, target, *options):
    ends = "--cluster-from", node_id(source), "--cluster-to", node_id(target)
    return manage("reshard", address(source), *ends, "--cluster-slots", 40, *options)


@pytest.mark.parametrize(
    "kinds, is_atomic",
    [([PRODUCT, PRODUCT, "redis"], True), ([PRODUCT, "redis", PRODUCT], False), ([PRODUCT] * 2 + ["redis"] * 2, False)],
)
def test_slots_move_atomically_wherever_the_nodes_can(world, kinds, is_atomic):
    source, target, *_ = nodes = members(world, *kinds)
    build(nodes, [])
    assert source.cmd("SET", KEY, "value") == "OK"
    assert ("atomically" in reshard(source, target)) == is_atomic
    assert target.cmd("GET", KEY) == "value"


def test_slots_still_move_if_the_target_cannot_log_in_to_the_source(world):
    source, target, _ = nodes = [member(world, PRODUCT, "requirepass secret", password="secret") for _ in range(3)]
    manage("create", *map(address, nodes), "-a", "secret")
    assert source.cmd("SET", KEY, "value") == "OK"
    assert "needs masterauth" in reshard(source, target, "-a", "secret")
    assert target.cmd("GET", KEY) == "value"
