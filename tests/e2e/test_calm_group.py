"""A router asks the sentinels of a calm group rarely, and still follows a failover."""

import time

import pytest

from harness import wait_until
from router_support import OverGroup, Router
from sync_support import RECOVERY
from test_cluster import address

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


def test_questions_become_rare_and_failovers_are_followed_with_or_without_events(world):
    site = OverGroup(world)

    def commands_in_three_seconds():
        before = site.sentinel.info("stats")["total_commands_processed"]
        time.sleep(3)
        return int(site.sentinel.info("stats")["total_commands_processed"]) - int(before)

    wait_until(lambda: commands_in_three_seconds() < 12, "the router has stopped polling", RECOVERY)
    site.sentinel.cmd("ACL", "SETUSER", "deaf", "on", ">pw", "+sentinel")
    deaf = Router(world, "--sentinel", address(site.sentinel), REDOUBT_ROUTER_USER="deaf", REDOUBT_ROUTER_PASSWORD="pw")
    assert deaf.cmd("INCR", "n") == 1
    master = site.fail("kill")
    deaf.wait_log(f"Routing to the master {address(master)}")
    assert [router.cmd("INCR", "n") for router in (site.router, deaf)] == [2, 3]
