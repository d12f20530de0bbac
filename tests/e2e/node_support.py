"""Machines of `redoubt node`, told apart by their ports or by network namespaces."""

import json
import os
import shutil
import subprocess
import threading

import redis

from harness import PATIENCE, RELEASES, Process, Raw, RespError, free_port, redoubt_binary, text, wait_until

PASSWORD = "one-secret"
# Founding, a full sync or a failover on a loaded machine.
SETTLE = 3 * PATIENCE
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("REDOUBT_", "REDISCLI_"))}


class Machine(Process):
    def __init__(self, world, *args, host=None, password=PASSWORD):
        super().__init__(world, "redoubt", "node", f"machine-{len(world.processes)}", [], host, args)
        self.data_port, self.sentinel_port = free_port(), free_port()
        self.data, self.password, self.peers, self.variables = self.dir / "data", password, [], {}
        # A loaded test machine can be silent for seconds.
        self.file, self.timeouts = [], ["--down-after-milliseconds", 3000]
        world._add(self)

    @property
    def address(self):
        return f"{self.ip}:{self.sentinel_port}"

    def command(self):
        self.environment = {**ENVIRONMENT, "REDOUBT_PASSWORD": self.password or "", **self.variables}
        ports = ["--port", self.port, "--data-port", self.data_port, "--sentinel-port", self.sentinel_port]
        bind = [] if self.host else ["--bind", self.ip]
        peers = ",".join(getattr(peer, "address", peer) for peer in self.peers)
        binary = RELEASES[self.kind] if self.kind in RELEASES else redoubt_binary()
        words = [binary, "node", *self.file, "--peers", peers, "--dir", self.data, "--threads", 1]
        words += [*self.timeouts, *bind, *ports, *self.args]
        return list(map(str, words))

    def start(self, wait=False):
        return super().start(wait)

    def wipe(self):
        shutil.rmtree(self.data)

    def fails(self, code=78):
        """Waits for its exit, and returns the log."""
        assert self.process.wait(SETTLE) == code, self.log()
        self.process = None
        return self.log()

    def connect(self, port):
        return Raw(self.ip, port)

    def at(self, port, *words, login=None):
        """One command on one of its ports. An error reply, of the login too, is returned."""
        connection = self.connect(port)
        try:
            login = [self.password] if login is None else login
            reply = connection.command("AUTH", *login) if login else None
            return reply if isinstance(reply, RespError) else text(connection.command(*words))
        finally:
            connection.close()

    def logins(self, *login):
        """What its three ports say to a login."""
        ports = self.port, self.data_port, self.sentinel_port
        return [str(self.at(port, "PING", login=login)).split()[0] for port in ports]

    def group(self, *words, code=0, **variables):
        """`redoubt group` on this machine; its output."""
        return group("--dir", self.data, *words, code=code, **variables)

    def status(self):
        output = self.group("status", "--json", code=None)
        if not output.startswith("{"):
            raise OSError(output)
        return json.loads(output)


def group(*words, code=0, inside=None, **variables):
    """`inside` is the host in whose network namespace it runs."""
    enter = ["ip", "netns", "exec", inside.namespace] if inside else []
    done = subprocess.run(
        [*enter, redoubt_binary(), "group", *map(str, words)], env={**ENVIRONMENT, **variables}, text=True,
        timeout=2 * SETTLE, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )
    assert code is None or done.returncode == code, done.stdout
    return done.stdout


def remarks(status):
    """The texts of a status's findings and notices."""
    return " ".join(entry["text"] for entry in status["findings"] + status["notices"])


def plan(world, *args, count=3, **options):
    """Machines that list each other, and have not started."""
    machines = [Machine(world, *args, **options) for _ in range(count)]
    for machine in machines:
        machine.peers = list(machines)
    return machines


def found(world, *args, **options):
    machines = [machine.start() for machine in plan(world, *args, **options)]
    wait_whole(machines)
    return machines


def wait_whole(machines, despite=None):
    """`despite` is the code of a failure that the status must have."""
    def check():
        status = machines[0].status()
        failures = {finding["code"] for finding in status["findings"] if finding["level"] == "failure"}
        is_fine = (status["state"], failures) == ("degraded", {despite}) if despite else status["state"] == "ok"
        if not is_fine or status["copies"] != len(machines):
            raise OSError(json.dumps(status))
        return status
    return wait_until(check, "every machine counts as a copy", SETTLE, 0.2)


def master_of(machines):
    address = wait_whole(machines)["master"]
    return next(machine for machine in machines if address == f"{machine.ip}:{machine.data_port}")


class Jobs:
    """A producer and two consumers. After a lost connection each connects anew, and the producer repeats its push."""

    def __init__(self, world, connect):
        self.connect, self.pushed, self.popped, self.is_stopped = connect, 0, [], False
        jobs = [self._push, self._pop, self._pop]
        self.threads = [threading.Thread(target=self._run, args=(job, at), daemon=True) for at, job in enumerate(jobs)]
        for thread in self.threads:
            thread.start()
        world.background(self)

    def _run(self, job, turn):
        pause = threading.Event()
        while not self.is_stopped:
            try:
                client = self.connect(turn)
                while not self.is_stopped:
                    job(client)
                    pause.wait(0.003)
            except (redis.RedisError, OSError):
                turn += 1
                pause.wait(0.02)

    def _push(self, client):
        client.rpush("jobs", self.pushed)
        self.pushed += 1

    def _pop(self, client):
        if job := client.blpop("jobs", 1):
            self.popped.append(int(job[1]))

    def wait_progress(self):
        goal = len(self.popped) + 20
        wait_until(lambda: len(self.popped) >= goal, "jobs are done", SETTLE)

    def finish(self, client):
        """Every job that was taken or is still queued."""
        self.close()
        return sorted(self.popped + [int(job) for job in client.lrange("jobs", 0, -1)])

    def close(self):
        self.is_stopped = True
        for thread in self.threads:
            thread.join(SETTLE)
