"""Looks at one machine's own copy of the data."""

from harness import wait_until
from node_support import SETTLE


def own(machine, *words):
    return machine.at(machine.data_port, *words)


def own_info(machine, section):
    return dict(line.split(":", 1) for line in str(own(machine, "INFO", section)).splitlines() if ":" in line)


def wait_aof(machine):
    def is_idle():
        info = own_info(machine, "persistence")
        return {
            info.get(f"aof_{name}") for name in ("rewrite_in_progress", "rewrite_scheduled", "pending_rewrite")
        } == {"0"}

    wait_until(is_idle, "no rewrite runs", SETTLE)


def rewrite(machine):
    wait_aof(machine)
    assert "rewriting" in own(machine, "BGREWRITEAOF")
    wait_aof(machine)


def fill(machine, prefix, count=200):
    assert machine.at(machine.port, "MSET", *(word for n in range(count) for word in (f"{prefix}{n}", n))) == "OK"


def assert_equal(machine):
    assert "All 3 copies are equal." in machine.group("verify")


def plant_wrong_value(machine):
    """Restarts a replica with each "right" in its data changed to "wrong". It needs `--rdbchecksum no`."""
    rewrite(machine)
    machine.stop()
    base = max(machine.data.glob("appendonlydir/*.base.rdb"), key=lambda path: int(path.name.split(".")[2]))
    base.write_bytes(base.read_bytes().replace(b"right", b"wrong"))
    machine.start()
