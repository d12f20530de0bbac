"""Actions that change the machines on purpose, as the manual describes them."""

import contextlib
import signal

from cryptography import x509

from harness import PRODUCT, wait_until
from lifetime.changes import add_user, function
from lifetime.faults import start_all, stay_away
from lifetime.life import Life
from lifetime.moves import begin_move
from lifetime.plan import ACTIONS, ANY_PHASE, action
from node_support import SETTLE
from sync_support import others


@action(1, when=lambda life: not life.machines)
def found(life, step):
    life.fleet.has_tls = step.whether("tls", one_in=3)
    if life.shape == "shards":
        life.fleet.shards, life.fleet.has_zones = step.choose("shards", [1, 2, 2, 2]), step.whether("zones")
    if life.shape == "move":
        life.passwords["shop"] = "shop-secret"
        begin_move(life)
    else:
        life.found(1 if life.shape == "one" else 3 * max(life.fleet.shards, 1), life.first_kind)
        add_user(life, step, "shop")
    function(life, step)
    life.clients.start()


@action(3, phases=ANY_PHASE)
def restart(life, step):
    machine = life.victim(step)
    machine.shut_down()
    stay_away(life, step, machine)
    machine.start()


@action(1, phases=ANY_PHASE)
def change_address(life, step):
    machine = life.victim(step)
    machine.shut_down()
    machine.change_address()
    machine.start()


def stop_all(life, step):
    life.disturb(*life.machines)
    machines = step.shuffled("stop_order", life.machines)
    for batch in [machines] if step.whether("at_once") else [[machine] for machine in machines]:
        for machine in batch:
            machine.send_signal(signal.SIGTERM)
        for machine in batch:
            machine.fails(code=0)


@action(2, when=lambda life: len(life.machines) > 1, phases=ANY_PHASE)
def restart_all(life, step):
    stop_all(life, step)
    start_all(life, step)


@action(1)
def toggle_tls(life, step):
    stop_all(life, step)
    life.fleet.has_tls = not life.fleet.has_tls
    start_all(life, step)


@action(1, when=lambda life: life.fleet.has_tls)
def renew_certificate(life, step):
    def shows_it(machine, port):
        with contextlib.closing(machine.connect(port)) as connection:
            shown = x509.load_der_x509_certificate(connection.socket.getpeercert(binary_form=True))
        return shown == life.fleet.identity.certificate

    life.fleet.issue_certificate()
    for machine in life.machines:
        machine.send_signal(signal.SIGHUP)
        for port in machine.port, machine.data_port, machine.sentinel_port:
            wait_until(lambda: shows_it(machine, port), f"{machine.name} shows the new certificate on {port}", SETTLE)


@action(lambda life: 5 * len(life.machines), when=Life.older_machines)
def upgrade(life, step):
    """Upgrades one machine, so that other actions meet each mix of versions."""
    machine = life.victim(step, life.older_machines())
    machine.shut_down()
    machine.kind = PRODUCT
    machine.start()


def weight_of_add(life):
    """Each shape spends most of its life near its own size."""
    if life.shape == "one":
        return 2 if len(life.machines) == 1 else 1
    return 2 if life.is_redundant() else 30


@action(weight_of_add, when=Life.has_room)
def add(life, step):
    entrance = life.entrance(step)
    machine = life.start_newcomer()
    wait_until(lambda: machine.at(machine.sentinel_port, "PING", login=[]), "the new machine listens", SETTLE)
    life.operate(step, "add", machine.ip, at=entrance, REDOUBT_PASSWORD=life.passwords["default"])
    if len(life.machines) == 2:
        # As the manual says, the first machine restarts without --expect 1.
        life.disturb(*life.machines)
        entrance.shut_down()
        entrance.start()


def removable(life):
    if not life.is_redundant():
        return [machine for machine in life.machines if not life.is_needed(machine)]
    if len(life.machines) == 3 * max(life.fleet.shards, 1):
        return []
    # Uneven zones would be a warning.
    fleet = life.fleet
    return [machine for machine in life.machines if not fleet.has_zones or fleet.zone_size(machine.zone) > fleet.shards]


@action(3, when=removable)
def remove(life, step):
    machine, is_dead = life.victim(step, removable(life)), step.whether("dead", one_in=3)
    # Once it is gone, its address means the machines that were replaced there. The tool refuses to choose between two.
    replaced = sum(it["code"] == "replaced" for it in life.status.get("notices", []))
    name = life.entry(machine)["id"] if step.is_repeated and replaced > 1 else machine.ip
    life.machines.remove(machine)
    if is_dead:
        machine.kill9()
        life.wait_serving_without(machine)
    life.operate(step, "remove", name)
    if not is_dead:
        assert "was removed" in machine.fails()


@action(
    lambda life: 15 if life.shape == "one" else 1,
    when=lambda life: life.is_redundant() and not life.is_sharded() and not life.older_machines(),
)
def shrink_to_one(life, step):
    """Stops and removes all machines but the master, as the manual says, and restarts that."""
    [last] = life.with_role("master")
    life.operate(step, "set", "sync-min-copies", "1")
    for machine in step.shuffled("stop_order", others(life.machines, last)):
        life.disturb(machine)
        machine.shut_down()
        life.machines.remove(machine)
        life.wait_serving_without(machine)
        life.operate(step, "remove", machine.ip)
        life.settle()
    life.operate(step, "set", "sync-min-copies", "auto")
    life.disturb(last)
    last.shut_down()
    last.start()


@action(3, when=Life.is_redundant)
def switchover(life, step):
    if life.is_sharded() or step.is_repeated or step.whether("named"):
        life.operate(step, "switchover", "--to", step.shuffled("which", life.with_role("replica"))[0].ip)
    else:
        life.operate(step, "switchover")


@action(4, when=Life.is_sharded)
def resize(life, step):
    wanted = step.choose("shards", [1, 1, 1, 3] if life.fleet.shards == 2 else [2])
    while not life.fleet.can_hold(wanted):
        life.start_newcomer()
    life.settle()
    life.operate(step, "shards", wanted, "--yes")
    life.fleet.shards = wanted
    life.settle()
    assert len(life.status["shards"]) == wanted


@action(3)
def twice(life, step):
    """Runs each command of an operation a second time, as a script does that has missed the first result."""
    names = ["add", "remove", "switchover", "resize", "password", "min_copies", "lose_two"]
    step.is_repeated = True
    ACTIONS[step.choose("action", [name for name in names if name in life.possible_actions()])].run(life, step)
