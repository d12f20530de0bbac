"""The machines, each in a network namespace with the usual ports, and the tools that an operator runs on them."""

import contextlib
import json
import os
import signal
import ssl
import subprocess

from harness import PRODUCT, Raw, redoubt_binary
from node_support import ENVIRONMENT, PASSWORD, SETTLE, Machine
from test_tls import make

# A network has room for 245 hosts. A longer life uses the oldest addresses again.
HOSTS_MAX = 200
ZONES = ("z1", "z2", "z3")


class Member(Machine):
    """Each start has the fleet's present options. Only an empty machine gets the present password."""

    def __init__(self, fleet, zone, kind):
        super().__init__(fleet.world, host=fleet.free_host())
        self.fleet, self.zone, self.kind = fleet, zone, kind
        self.port, self.data_port, self.sentinel_port = 6379, 6380, 26379

    def command(self):
        self.peers, self.args = self.fleet.machines, self.fleet.options(self)
        if not self.data.exists():
            self.password = self.fleet.passwords["default"]
        return super().command()

    def before_exec(self):
        # With a process group of its own, a fault also hits the backup's child process. So would a new session,
        # but Linux gives each session an equal share of the CPU, which starves the tests that run beside this one.
        os.setpgrp()
        super().before_exec()

    def signal_all(self, number):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def end(self):
        if self.alive():
            self.signal_all(signal.SIGKILL)
        super().end()

    kill9 = end

    def shut_down(self):
        code = self.stop(timeout=SETTLE)
        assert code == 0, f"{self.name} exited with {code} after SIGTERM"

    def change_address(self):
        self.host = self.fleet.free_host()
        self.ip = self.host.ip

    def connect(self, port, timeout=SETTLE):
        connection = Raw(self.ip, port, timeout)
        if self.fleet.has_tls:
            connection.socket = self.fleet.trust.wrap_socket(connection.socket)
        return connection

    def raw(self, timeout=SETTLE, user="default", db=0):
        connection = self.connect(self.port, timeout)
        for words in ("AUTH", user, self.fleet.passwords[user]), ("SELECT", db):
            if (reply := connection.command(*words)) != b"OK":
                connection.close()
                raise ConnectionError(f"{self.name} answers {words[0]} with {reply}")
        return connection

    def cmd(self, *words):
        return super().cmd(*words, timeout=SETTLE)

    def group(self, *words, via="dir", code=0, **variables):
        """Runs `redoubt group` on this machine, with its directory or with its address and the password."""
        target = ["--dir", self.data]
        if via == "host":
            target = ["--host", self.ip, *self.fleet.tool_options()]
            variables["REDOUBT_PASSWORD"] = self.fleet.passwords["default"]
        command = ["ip", "netns", "exec", self.host.namespace, redoubt_binary(), "group", *words, *target]
        done = subprocess.run(
            [*map(str, command), "--timeout", str(int(SETTLE))], env=ENVIRONMENT | variables, text=True,
            timeout=4 * SETTLE, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )
        assert code in (None, done.returncode), f"`group {words[0]}` on {self.name} fails: {done.stdout}"
        return done.stdout

    def wants(self, holds):
        """For `wait_until`: this machine's status if it fits, or else an error that shows it."""
        status = self.status()
        if not holds(status):
            raise OSError(json.dumps(status))
        return status


class Fleet:
    """The machines that should be in the group, and what their operator has configured. `shards` is 0 for none."""

    def __init__(self, world):
        self.world, self.shards, self.machines = world, 0, []
        self.passwords, self.archive = {"default": PASSWORD}, world.dir / "archive"
        self.has_tls = self.has_zones = False
        # The Redis that the group follows, until the move ends.
        self.source = None
        self._hosts, self._ca = [], make(world.dir, "ca")
        self.trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.trust.check_hostname = False
        self.trust.load_verify_locations(self._ca.cert)
        self.issue_certificate()

    def issue_certificate(self):
        self.identity = make(self.world.dir, "machine", self._ca)

    def free_host(self):
        if len(self._hosts) < HOSTS_MAX:
            host = self.world.network.host()
        else:
            host = next(it for it in self._hosts if all(machine.host is not it for machine in self.machines))
            self._hosts.remove(host)
        self._hosts.append(host)
        return host

    def zone_size(self, zone):
        return sum(machine.zone == zone for machine in self.machines)

    def can_hold(self, shards):
        return min(map(self.zone_size, ZONES)) >= shards if self.has_zones else len(self.machines) >= 3 * shards

    def plan_machine(self, kind=PRODUCT, zone=None):
        """Lists a new machine, by default in the smallest zone. It is not started."""
        self.machines.append(Member(self, zone or min(ZONES, key=self.zone_size), kind))
        return self.machines[-1]

    def options(self, machine):
        words = ["--bind", machine.ip, "--maxmemory", "256mb"]
        words += ["--backup-to", self.archive, "--backup-interval", "1s", "--backup-snapshot-every", "2m"]
        if self.source:
            words += ["--from", f"{self.source.ip}:{self.source.port}"]
        if self.shards:
            words += ["--shards", self.shards, "--spread", 0]
        if self.has_zones:
            words += ["--availability-zone", machine.zone]
        if len(self.machines) == 1:
            words += ["--expect", 1]
        if self.has_tls:
            words += ["--tls-cert-file", self.identity.cert, "--tls-key-file", self.identity.key]
            words += ["--tls-ca-cert-file", self._ca.cert]
        return words

    def tool_options(self):
        return ["--tls", "--cacert", self._ca.cert] if self.has_tls else []
