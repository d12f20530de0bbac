"""Actions that break machines, and the repair that the manual prescribes."""

import shutil
import signal
import time

from backup_support import now
from harness import PRODUCT, wait_until
from lasting_support import delete, firewall, limping
from lifetime.backups import read_data
from lifetime.life import Life
from lifetime.plan import ACTIONS, ANY_PHASE, action
from node_support import SETTLE
from sync_support import others

# Seconds: below `down-after-milliseconds`, above it, and above `isolation-timeout` too.
BRIEF, LONG, ISOLATED = 1, 5, 15


def stay_away(life, step, machine, durations=(0, 0, BRIEF, LONG, LONG, ISOLATED)):
    """Lets a fault last. Sometimes the operator changes the group meanwhile."""
    end = time.monotonic() + step.choose("away", durations)
    # A flush needs a paused load, and a client of a frozen or isolated machine cannot finish its request.
    names = ["password", "two_passwords", "config", "acl", "function", *["flush"] * (not machine.alive())]
    names = [name for name in names if life.is_redundant() and name in life.possible_actions()]
    name = step.choose("meanwhile", ["nothing"] * 10 + names)
    if name != "nothing":
        life.absent = machine
        life.wait_serving_without(machine)
        ACTIONS[name].run(life, step)
        life.absent = None
    time.sleep(max(0, end - time.monotonic()))


def crash_together(life, machines):
    """None sees another one fail. No copy loses a write, so a loss may be announced but must not happen."""
    life.disturb(*life.machines)
    life.may_announce_loss = True
    for machine in machines:
        machine.signal_all(signal.SIGSTOP)
    for machine in machines:
        machine.kill9()


def start_all(life, step):
    first, *rest = step.shuffled("start_order", life.machines)
    first.start()
    for machine in rest:
        time.sleep(step.choose("gap", [0, 0, 0, 3]))
        machine.start()


@action(4, phases=ANY_PHASE)
def kill(life, step):
    machine = life.victim(step)
    if not life.is_redundant() and life.is_needed(machine):
        crash_together(life, [machine])
    else:
        machine.kill9()
    stay_away(life, step, machine)
    machine.start()


@action(2, phases=ANY_PHASE)
def freeze(life, step):
    machine = life.victim(step)
    machine.signal_all(signal.SIGSTOP)
    stay_away(life, step, machine, [BRIEF, LONG, ISOLATED])
    machine.signal_all(signal.SIGCONT)


@action(2, when=Life.is_redundant)
def partition(life, step):
    """A machine reaches its clients, but no other machine."""
    machine = life.victim(step)
    with life.world.network.severed(machine.host, [other.host for other in others(life.machines, machine)]):
        stay_away(life, step, machine, [BRIEF, LONG, ISOLATED])


@action(1, when=Life.is_redundant)
def cut_link(life, step):
    machine = life.victim(step)
    other = step.shuffled("other", others(life.machines, machine))[0]
    life.disturb(other)
    with life.world.network.severed(machine.host, [other.host]):
        time.sleep(step.choose("away", [BRIEF, LONG, ISOLATED]))


def is_current_and_redundant(life):
    return life.is_redundant() and not life.older_machines()


def wait_worked_around(life, machine):
    """While a fault lasts, the other machines name the faulty one and accept writes."""
    def names_it(status):
        named = {it["machine"] for it in status["findings"]}
        return status["state"] != "blocked" and life.entry(machine)["id"] in named
    for other in others(life.machines, machine):
        wait_until(lambda: other.wants(names_it), f"{other.name} names {machine.name}", SETTLE, 0.3)
        assert other.cmd("DEL", "nothing") == 0


@action(2, when=is_current_and_redundant)
def close_port(life, step):
    machine = life.victim(step, others(life.machines, *life.with_role("spare")))
    port, direction = step.choose("port", [6380, 6380, 26379]), step.choose("direction", ["in", "in", "out"])
    with firewall(machine.host, [other.host for other in others(life.machines, machine)], port, direction):
        wait_worked_around(life, machine)


@action(1, when=is_current_and_redundant)
def limp(life, step):
    machine = life.victim(step, others(life.machines, *life.with_role("spare")))
    with limping(machine):
        wait_worked_around(life, machine)


@action(2, when=lambda life: len(life.older_machines()) < len(life.machines))
def lose_files(life, step):
    """A clean-up job deletes files under a running machine, which is then restarted."""
    machine = life.victim(step, [it for it in life.machines if it.kind == PRODUCT])
    delete(machine, step.choose("files", ["*", "redoubt-*", "appendonlydir", "appendonlydir/*incr*"]))
    time.sleep(step.choose("away", [0, LONG]))
    machine.shut_down()
    machine.start()


@action(2, when=is_current_and_redundant)
def break_disk(life, step):
    """A machine moves to a disk of its own, which then fills up or hangs."""
    machine, is_full = life.victim(step), step.whether("full")
    disk, home = life.world.disk("tmpfs" if is_full else "ext4", 256), machine.data

    def move_to(path):
        machine.shut_down()
        machine.data = shutil.move(machine.data, path)
        machine.start()
        life.settle()

    def has_failed():
        # The machine's own test may hold the last blocks for a moment.
        disk.fill()
        return any(it["code"] == "disk" for it in machine.status()["findings"])

    move_to(disk.dir / "data")
    wait_until(has_failed, "the disk is full", SETTLE, 0.3) if is_full else disk.freeze()
    life.absent = machine
    life.wait_serving_without(machine)
    wait_worked_around(life, machine)
    life.absent = None
    disk.fill().unlink() if is_full else disk.freeze(False)
    life.settle()
    move_to(home)


@action(4, when=Life.is_redundant)
def replace(life, step):
    """A machine loses its disk, and an empty one starts at its address or at another."""
    machine = life.victim(step)
    machine.kill9()
    machine.wipe()
    stay_away(life, step, machine)
    if step.whether("new_address"):
        machine.change_address()
    machine.start()


@action(1, when=Life.is_redundant)
def damage(life, step):
    machine = life.victim(step)
    machine.kill9()
    part = step.choose("file", ["base", "incr", "manifest"])
    for path in (machine.data / "appendonlydir").glob(f"appendonly*.{part}*"):
        # An incremental file may end with preallocated space.
        middle = len(path.read_bytes().rstrip(b"\0")) // 2
        with path.open("r+b") as file:
            file.seek(middle)
            file.write(b"\xaa" * 16)
    machine.start()


@action(1, when=lambda life: life.is_redundant() and life.has_room())
def comeback(life, step):
    """A machine is given up and replaced, but then boots again."""
    machine = life.victim(step, others(life.machines, *life.with_role("spare")))
    machine.kill9()
    life.machines.remove(machine)
    life.wait_serving_without(machine)
    life.start_newcomer(machine.zone)
    life.settle()
    life.machines.append(machine)
    machine.start()


@action(1, when=lambda life: len(life.machines) == 3)
def lose_two(life, step):
    survivor = life.choose_machine(step)
    lost = others(life.machines, survivor)
    crash_together(life, lost)
    wait_until(lambda: "accept-loss" in survivor.group("status", code=None), "the status names the remedy", SETTLE, 0.3)
    time.sleep(step.choose("away", [0, LONG, ISOLATED]))
    survivor.group("accept-loss", "--yes")
    if step.is_repeated:
        output = survivor.group("accept-loss", "--yes", code=None)
        assert ("No shard is blocked" if life.is_sharded() else "The group is not blocked") in output, output
    for machine in lost:
        machine.wipe()
        machine.start()


@action(1, when=lambda life: len(life.machines) > 1)
def kill_all(life, step):
    crash_together(life, life.machines)
    start_all(life, step)


@action(0.5)
def total_loss(life, step):
    """New machines get the data, users and settings from the archive."""
    with life.quiet() as data:
        life.backups.wait_past(now())
        crash_together(life, life.machines)
        life.found(len(life.machines) if life.is_redundant() else 1)
        machine = life.entrance(step)
        life.backups.restore_into(machine, life.backups.series - 1, "--with-settings")
        assert read_data(machine) == data
