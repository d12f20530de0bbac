"""One interface to a group of `redoubt node` in each of its shapes."""

import json

from harness import free_port, wait_until
from node_support import SETTLE, Machine

SHAPES = ("one", "three", "shards")


class Group:
    """A group of one machine, of three, or with `--shards`. Each machine's endpoint is at its `http` attribute.

    `spares` more machines join after the founding. Only a group with shards keeps them as spares; a plain group makes
    them copies. With shards, machine n is in zone n % 3. The founders can be changed until `start`.
    """

    def __init__(self, world, shape, *args, spares=0, shards=1):
        self.world, self.shape, self.spares, self.has_shards = world, shape, spares, shape == "shards"
        count, own = {"one": (1, []), "three": (3, []), "shards": (3 * shards, ["--shards", shards])}[shape]
        self.args, self.machines = [*own, *args], []
        founders = [self.plan() for _ in range(count)]
        if shape == "one":
            founders[0].args += ["--expect", 1]
        else:
            for machine in founders:
                machine.peers = founders

    def plan(self, *args):
        """Another machine, which has the running ones as its peers and has not started."""
        http = free_port()
        machine = Machine(self.world, *self.args, "--http-port", http, *args)
        machine.http, machine.peers = http, self.running()
        if machine.peers:
            machine.password = machine.peers[0].password
        if self.has_shards:
            machine.args += ["--availability-zone", f"z{len(self.machines) % 3}", "--cluster-port", free_port()]
        self.machines.append(machine)
        return machine

    def start(self):
        for machine in self.machines:
            machine.start()
        self.settle()
        for _ in range(self.spares):
            self.add()
        return self

    def add(self, *args):
        """Starts another machine, and waits until it is a copy or a spare."""
        machine = self.plan(*args).start()
        self.settle()
        return machine

    def running(self):
        return [machine for machine in self.machines if machine.alive()]

    def run(self, *words, **options):
        """`redoubt group` on the first running machine; its output."""
        return self.running()[0].group(*words, **options)

    def until(self, what, holds):
        """Waits until `holds` accepts the JSON status, and returns that status."""

        def check():
            status = self.running()[0].status()
            if not holds(status):
                raise OSError(json.dumps(status))
            return status

        return wait_until(check, what, 2 * SETTLE, 0.2)

    def settle(self):
        """Waits until the running machines, and no others, form a group that is ok."""

        def is_settled(now):
            ports = {machine.port for machine in self.running()}
            copies = 3 * now["shards_wanted"] if self.has_shards else len(ports)
            is_whole = now["copies"] == copies and {entry["port"] for entry in now["machines"]} == ports
            # Just after a switchover, the old master may still be listed as one.
            has_masters = [entry["role"] for entry in now["machines"]].count("master") == now.get("shards_wanted", 1)
            # A first machine that has got company still has --expect 1.
            failures = {finding["code"] for finding in now["findings"] if finding["level"] == "failure"}
            is_ok = now["state"] == "ok" or (self.shape, now["state"], failures) == ("one", "degraded", {"expect-one"})
            return is_whole and has_masters and is_ok and not now.get("resizing")

        return self.until("the group has settled", is_settled)

    def members(self, shard=1):
        """Settles, and returns the copies of a plain group or a shard, master first; with `None`, the spares."""
        entries = [entry for entry in self.settle()["machines"] if entry.get("shard", 1) == shard]
        by_port = {machine.port: machine for machine in self.machines}
        return [by_port[entry["port"]] for entry in sorted(entries, key=lambda entry: entry["role"])]
