"""A router makes no change of users that a failover would undo: docs/guide/router.md."""

import pytest

from router_support import OverGroup, pipeline

pytestmark = pytest.mark.redoubt_only

USER = "user former on nopass ~* +@all"
CHANGES = ["ACL DELUSER former", "ACL SETUSER new on", "ACL LOAD", "CONFIG SET maxmemory 1gb requirepass new"]


@pytest.mark.parametrize("kind", ["redoubt", "redis"])
def test_a_group_without_shared_settings_keeps_its_users(world, kind):
    group = OverGroup(world, kind=kind, lines=[USER])
    connection = group.router.raw()
    *refusals, other = pipeline(connection, *CHANGES, "CONFIG SET maxmemory 1gb")
    assert all(str(reply).startswith("ERR") for reply in refusals) and other == b"OK"
    *_, result = pipeline(connection, "MULTI", CHANGES[0], "EXEC")
    assert "EXECABORT" in str(result)
    assert group.master.cmd("ACL", "USERS") == ["default", "former"]
    assert group.master.cmd("ACL", "DELUSER", "former") == 1


def test_a_group_with_shared_settings_takes_the_change(world):
    group = OverGroup(world, lines=[USER, "group-settings yes"])
    replies = pipeline(group.router.raw(), "SET key 1", CHANGES[0], "ACL USERS")
    assert replies == [b"OK", 1, [b"default"]]
