"""Actions that break machines, and the repair that the manual prescribes."""

import signal
import time

from backup_support import now
from harness import wait_until
from lifetime.backups import read_data
from lifetime.known_faults import is_known
from lifetime.life import Life
from lifetime.plan import ACTIONS, action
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
    life.backups.wait_recorded()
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


@action(4)
def kill(life, step):
    machine = life.victim(step)
    if not life.is_redundant() and life.is_needed(machine):
        crash_together(life, [machine])
    else:
        machine.kill9()
    stay_away(life, step, machine)
    machine.start()


@action(2)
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


@action(1, when=lambda life: len(life.machines) == 3 and not (life.is_sharded() and is_known("lost-shard")))
def lose_two(life, step):
    survivor = life.choose_machine(step)
    lost = others(life.machines, survivor)
    crash_together(life, lost)
    wait_until(lambda: "accept-loss" in survivor.group("status", code=None), "the status names the remedy", SETTLE, 0.3)
    time.sleep(step.choose("away", [0, LONG, ISOLATED]))
    survivor.group("accept-loss")
    if step.is_repeated:
        output = survivor.group("accept-loss", code=None)
        assert "not blocked" in output, output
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
