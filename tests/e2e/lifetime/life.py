"""One group: what it must hold, the means that actions share, and the checks after each step."""

import contextlib
import itertools
import random

from backup_support import now
from harness import PRODUCT, text, wait_until
from lifetime.backups import Backups, read_data
from lifetime.clients import Clients
from lifetime.fleet import Fleet
from lifetime.plan import ACTIONS
from node_support import SETTLE
from stored import pairs
from private_files import readable_secrets

SHAPES = ("one", "group", "shards", "move")


class Life:
    """`first_kind` is the program that founds the group, and `skipped` names actions that are never drawn."""

    def __init__(self, world, shape, seed, first_kind=PRODUCT, skipped=()):
        assert shape in SHAPES
        self.world, self.shape, self.seed, self.first_kind, self.skipped = world, shape, seed, first_kind, skipped
        self.fleet, self.rng, self.serials = Fleet(world), random.Random(seed), itertools.count(1)
        self.machines, self.passwords = self.fleet.machines, self.fleet.passwords
        # A move's source has no JSON.
        has_documents = shape != "move"
        self.clients, self.backups = Clients(self.fleet, seed, has_documents), Backups(self.fleet)
        # Former logins, each a user and a password.
        self.overlapping, self.revoked = [], []
        self.settings, self.function_version = {}, None
        # The last settled status, a machine that cannot be asked now, and whether this step may announce a loss.
        self.status, self.absent, self.may_announce_loss = None, None, False

    def is_redundant(self):
        return len(self.machines) >= 3

    def is_sharded(self):
        return self.fleet.shards > 0

    def has_room(self):
        return len(self.machines) < (7 if self.is_sharded() else 5)

    def possible_actions(self):
        return [name for name, action in ACTIONS.items() if name not in self.skipped and action.is_possible(self)]

    def older_machines(self):
        return [machine for machine in self.machines if machine.kind != PRODUCT]

    def reachable(self):
        return [machine for machine in self.machines if machine.alive() and machine is not self.absent]

    def entry(self, machine):
        return next(entry for entry in self.status["machines"] if entry["host"] == machine.ip)

    def with_role(self, role):
        return [machine for machine in self.machines if self.entry(machine)["role"] == role]

    # --- for actions

    def found(self, count, kind=PRODUCT):
        """Founds a new group, in place of any earlier one."""
        self.machines.clear()
        for machine in [self.fleet.plan_machine(kind) for _ in range(count)]:
            machine.start()
        if self.backups.series and not self.fleet.source:
            self.machines[0].wait_log("start-empty", timeout=SETTLE)
            self.machines[0].group("start-empty", via="host")
        if self.fleet.source:
            self.settle()
        else:
            self.begin_series()

    def begin_series(self):
        if self.backups.series:
            self.backups.hand_over(self.machines[0])
        self.backups.series += 1
        self.settle()
        self.backups.wait_past(now())

    def start_newcomer(self, zone=None):
        machine = self.fleet.plan_machine(zone=zone)
        self.clients.disturbed.add(machine)
        return machine.start()

    def disturb(self, *machines):
        """Until the end of the step, the clients of these machines may notice."""
        self.clients.disturbed.update(machines)
        if not self.is_redundant() and any(self.is_needed(machine) for machine in machines):
            self.clients.disturbed.update(self.machines)

    def check_private_files(self):
        passwords = {password for _, password in [*self.passwords.items(), *self.overlapping, *self.revoked]}
        machines = [it for it in self.world.processes if hasattr(it, "data_port")]
        roots = [self.fleet.archive, *(it.data for it in machines), *(it.dir / "log" for it in machines)]
        assert readable_secrets(roots, passwords) == []

    def is_needed(self, machine):
        """Whether a group of one or two machines stops without this one. The older one has the only vote."""
        return machine is self.machines[0]

    def choose_machine(self, step, among=None):
        """A machine with the role that the step chooses, or any if none has that role."""
        among = among or self.machines
        target = step.choose("target", ["master", "master", "replica", "writer", *["spare"] * self.is_sharded()])
        fitting = self.backups.writers() if target == "writer" else self.with_role(target)
        machine = step.shuffled("which", [it for it in among if it in fitting] or among)[0]
        print(f"      {machine.name} at {machine.ip}, a {self.entry(machine)['role']}")
        return machine

    def victim(self, step, among=None):
        machine = self.choose_machine(step, among)
        self.disturb(machine)
        return machine

    def entrance(self, step):
        """The machine through which the operator works."""
        return step.shuffled("at", self.reachable())[0]

    def operate(self, step, *words, at=None, **variables):
        """Runs `redoubt group`, which must succeed."""
        machine = at or self.entrance(step)
        machine.group(*words, via=step.choose("via", ["dir", "host"]), **variables)
        if step.is_repeated:
            machine.group(*words, **variables)

    @contextlib.contextmanager
    def quiet(self):
        """Pauses the load, and gives the audited data."""
        with self.clients.paused():
            data = read_data(self.rng.choice(self.reachable()))
            self.clients.audit(data)
            assert data["function"] == self.function_version
            yield data

    def wait_serving_without(self, absent):
        """Each other machine says that the group serves, and that this one is no master."""
        def serves(status):
            masters = [entry for entry in status["machines"] if entry["role"] == "master"]
            return status["state"] != "blocked" and all(entry["host"] != absent.ip for entry in masters)
        for machine in self.reachable():
            wait_until(lambda: machine.wants(serves), f"{machine.name} serves without {absent.name}", SETTLE, 0.3)

    # --- checks

    def settle(self):
        """Waits until the status lists exactly our machines, and is ok without a warning."""
        self.status = wait_until(self._settled_status, "the group is ok without a warning", 2 * SETTLE, 0.3)

    def _settled_status(self):
        self.clients.assert_no_failure()
        exited = [machine.name for machine in self.machines if not machine.alive()]
        assert not exited
        machine = self.rng.choice(self.machines)
        status = machine.wants(lambda status: status["state"] == "ok")
        codes = {finding["code"] for finding in status["findings"] if finding["level"] in ("failure", "warning")}
        if "possible-loss" in codes:
            assert self.may_announce_loss, f"a loss is announced without cause: {status['findings']}"
            machine.group("confirm-loss")
        if not self.is_redundant():
            codes.discard("few-machines")
        if self.fleet.source:
            codes.discard("moving-in")
        if codes or sorted(entry["host"] for entry in status["machines"]) != sorted(it.ip for it in self.machines):
            raise OSError(status)
        return status

    def _has_users_and_settings(self, machine):
        valid = [*self.passwords.items(), *self.overlapping]
        expected = dict.fromkeys(self.revoked[-4:], "WRONGPASS") | dict.fromkeys(valid, "OK")
        for port in machine.port, machine.data_port, machine.sentinel_port:
            with contextlib.closing(machine.connect(port)) as connection:
                for login, word in expected.items():
                    if not (reply := text(connection.command("AUTH", *login))).startswith(word):
                        raise OSError(f"port {port} answers {login} with {reply}")
        if self.settings:
            found = pairs(machine.at(machine.data_port, "CONFIG", "GET", *self.settings, login=valid[0]))
            if found != self.settings:
                raise OSError(f"it has {found}, not {self.settings}")
        return True

    def check(self):
        self.settle()
        self.clients.wait_progress()
        for machine in self.machines:
            what = f"{machine.name} has the users and settings"
            wait_until(lambda: self._has_users_and_settings(machine), what, SETTLE, 0.3)
        # Just after a short fault, the first status may have been older than the group's reaction.
        self.settle()
        if not self.fleet.source:
            self.rng.choice(self.machines).group("verify")
        with self.quiet() as data:
            if not self.fleet.source:
                self.backups.record(data)
        self.clients.disturbed.clear()
        self.may_announce_loss = False
