"""Actions of a group that moves in from a real Redis."""

import shutil

from backup_support import now
from harness import wait_until
from lifetime.backups import read_data
from lifetime.plan import MOVE, action
from node_support import SETTLE


def begin_move(life, dump=None):
    """Starts a Redis with the life's users, and a new group that follows it."""
    users = [f"user {name} on >{password} ~* &* +@all" for name, password in life.passwords.items()]
    host, password = life.world.network.host(), life.passwords["default"]
    source = life.fleet.source = life.world.server("redis", *users, host=host, password=password, start=False)
    if dump:
        shutil.move(dump, source.dir / "dump.rdb")
    source.start()
    life.found(3)


def end_move(life):
    life.fleet.source.end()
    life.fleet.source = None
    life.begin_series()


def wait_copies(life):
    """Every machine has all that the source has."""
    def has_caught_up(machine):
        info = machine.at(machine.data_port, "INFO", "replication", login=[life.passwords["default"]])
        return all(f"{name}:{value}\r" in str(info) for name, value in [("master_link_status", "up"), *position()])

    def position():
        info = life.fleet.source.info("replication")
        return [(name, info[name]) for name in ("master_replid", "master_repl_offset")]
    for machine in life.machines:
        wait_until(lambda: has_caught_up(machine), f"{machine.name} has the source's data", SETTLE, 0.2)


def kept_copies(machine):
    return sorted((machine.data / "set-aside").glob("source-*"))


@action(5, phases=[MOVE])
def restart_source(life, step):
    """If the source returns empty, it gets its data back from the copy that a machine has set aside."""
    source, empty_starts = life.fleet.source, step.choose("empty", [0, 0, 1, 2])
    dump = source.dir / "dump.rdb"
    with life.quiet() as data:
        wait_copies(life)
        life.clients.disconnect()
        source.cmd("SAVE")
        for _ in range(empty_starts):
            source.kill9()
            dump.unlink(missing_ok=True)
            source.start()
            wait_copies(life)
        source.kill9()
        if empty_starts:
            machine = life.entrance(step)
            wait_until(lambda: machine.wants(lambda it: "source-reset" in str(it["findings"])), "it warns", SETTLE)
            shutil.copy(kept_copies(machine)[0], dump)
        source.start()
        wait_copies(life)
        assert read_data(life.entrance(step)) == data
        for machine in life.machines:
            for file in kept_copies(machine):
                file.unlink()


@action(2, phases=[MOVE])
def cutover(life, step):
    life.operate(step, "cutover", "--yes")
    end_move(life)


@action(2, phases=[MOVE])
def lose_source(life, step):
    """Replication from Redis is asynchronous, so the test lets the copies catch up first."""
    with life.quiet():
        wait_copies(life)
        life.clients.disconnect()
        life.fleet.source.kill9()
        restarted = step.shuffled("which", life.machines)[:step.choose("restarts", [0, 0, 1, 3])]
        for machine in restarted:
            machine.shut_down()
            machine.start()
        for machine in life.machines:
            # The status may come from another machine, so it does not show that this one has started.
            wait_until(lambda: machine.connect(machine.sentinel_port), f"{machine.name} listens", SETTLE).close()
            wait_until(lambda: machine.wants(lambda it: it["state"] == "blocked"), "the group is blocked", SETTLE)
        life.may_announce_loss = True
        life.operate(step, "accept-loss", "--yes")
        end_move(life)


@action(8, when=lambda life: life.shape == "move")
def move_again(life, step):
    """Takes the way back from a file, and begins another move."""
    with life.quiet():
        life.backups.wait_past(now())
        life.clients.disconnect()
        for machine in life.machines:
            machine.kill9()
        life.settings, life.overlapping = {}, []
        begin_move(life, life.backups.restore_to_file(life.backups.series))
