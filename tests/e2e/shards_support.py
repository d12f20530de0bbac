"""Groups of `redoubt node --shards`."""

import json

import redis

from harness import free_port, wait_until
from node_support import SETTLE, Machine


class Shards:
    """Machine n is in zone n % 3."""

    def __init__(self, world, shards, *args, count=None, has_zones=True):
        self.has_zones = has_zones
        self.world, self.args, self.machines = world, ["--shards", shards, *args], []
        self.founders = [self._plan() for _ in range(count or 3 * shards)]
        for machine in self.founders:
            machine.peers = self.founders

    def _plan(self, zone=None):
        zone, bus_port = zone or f"z{len(self.machines) % 3}", free_port()
        placement = ["--availability-zone", zone] if self.has_zones else []
        machine = Machine(self.world, *self.args, *placement, "--cluster-port", bus_port)
        machine.zone, machine.bus_port = zone, bus_port
        self.machines.append(machine)
        return machine

    def start(self):
        for machine in self.machines:
            machine.start()
        self.settle()
        return self

    def add(self, zone=None):
        machine = self._plan(zone)
        machine.peers = self.founders
        return machine.start()

    def running(self):
        return [machine for machine in self.machines if machine.process and machine.process.poll() is None]

    def group(self, *words, **options):
        return self.running()[0].group(*words, **options)

    def until(self, what, holds):
        def check():
            status = self.running()[0].status()
            if not holds(status):
                raise OSError(json.dumps(status))
            return status

        return wait_until(check, what, 2 * SETTLE, 0.3)

    def settle(self):
        """Waits until the running machines, and no others, form the shards that were asked for."""
        return self.until(
            "the group has settled",
            lambda now: (
                (now["state"], now["resizing"], now["copies"]) == ("ok", False, 3 * now["shards_wanted"])
                and {entry["port"] for entry in now["machines"]} == {machine.port for machine in self.running()}
            ),
        )

    def members(self, shard):
        """The machines of a shard, master first, or with `None` the spares."""
        entries = [entry for entry in self.settle()["machines"] if entry["shard"] == shard]
        by_port = {machine.port: machine for machine in self.machines}
        return [by_port[entry["port"]] for entry in sorted(entries, key=lambda entry: entry["role"])]

    def shard_of(self, db):
        return next(it["number"] for it in self.settle()["shards"] if db in it["databases"])

    def databases(self):
        """The whole databases of each shard."""
        return [it["databases"] for it in self.settle()["shards"]]

    def client(self, db=0, machine=None):
        machine = machine or self.running()[0]
        return redis.Redis(machine.ip, machine.port, db, machine.password, socket_timeout=SETTLE, decode_responses=True)
