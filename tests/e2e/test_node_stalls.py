"""A machine whose whole process stalls, as in a VM's live migration."""

import pytest

from harness import wait_until
from node_support import SETTLE, found, master_of, wait_whole

pytestmark = pytest.mark.redoubt_only


def full_syncs(machines):
    lines = (line for it in machines for line in it.at(it.data_port, "INFO", "stats").splitlines())
    return sum(int(line.partition(":")[2]) for line in lines if line.startswith("sync_full:"))


@pytest.mark.full
def test_the_hellos_that_waited_for_a_replaced_master_cost_it_no_full_sync(world):
    machines = found(world)
    assert machines[0].cmd("SET", "k", "v") == "OK"
    before = full_syncs(machines)
    for _ in range(3):
        master = master_of(machines)
        others = [it for it in machines if it is not master]
        master.pause()
        wait_until(
            lambda others=others: any(it.at(it.data_port, "ROLE")[0] == "master" for it in others),
            "it is replaced",
            SETTLE,
        )
        master.resume()
        wait_until(lambda master=master: master.at(master.data_port, "ROLE")[0] == "slave", "it follows", SETTLE)
        wait_whole(machines)
    # A stall can begin between logging a record and sending it. That log has diverged, whatever the master does later.
    assert full_syncs(machines) - before <= 1
