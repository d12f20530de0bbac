"""A light load on port 6379. Clients check each reply, and audit the data whenever the load is paused."""

import collections
import contextlib
import itertools
import json
import random
import threading
import traceback

from backup_support import Load
from harness import PATIENCE, RespError, wait_until
from node_support import SETTLE


class Refused(Exception):
    """An error reply, so the request had no effect. After an OSError that is unknown."""


class Client(threading.Thread):
    """Stays with one machine until its connection breaks, and never repeats a request."""

    user, db, pause = "default", 0, 0.1

    def __init__(self, clients):
        super().__init__(daemon=True, name=type(self).__name__)
        self.clients, self.rng = clients, random.Random(clients.rng.random())
        self.connection = self.machine = self.password = self.last_error = None
        self.busy, self.progress = threading.Lock(), 0

    def turn(self):
        """Does one piece of work, and adds to `progress` if there was any."""
        raise NotImplementedError

    def audit(self, data):
        """Compares the group's data with what this client was told."""

    def may_notice(self, error):
        is_closed = isinstance(error, ConnectionError) or "WRONGPASS" in str(error)
        is_locked_out = is_closed and (self.user, self.password) in self.clients.retired_logins
        return self.machine in self.clients.disturbed or is_locked_out

    def call(self, *words):
        reply = self.connection.command(*words)
        if isinstance(reply, RespError) and not reply.startswith("BUSYGROUP"):
            raise Refused(f"{words[0]}: {reply}")
        return reply

    def stored(self, data, key, default):
        return data.get((self.db, key.encode()), [default])[0]

    def run(self):
        try:
            while not self.clients.is_closed.wait(self.pause):
                with self.busy:
                    if not self.clients.is_paused:
                        self._attempt()
        except Exception:
            self.clients.failures.append(f"{self.name} on {self.machine.name}: {traceback.format_exc()}")
        self._disconnect()

    def _attempt(self):
        # An application is deployed anew when its password changes.
        if self._is_outdated():
            self._disconnect()
        if not self.connection and not self._connect():
            return
        try:
            self.turn()
        except (OSError, Refused) as error:
            self.last_error = error
            assert self.may_notice(error), f"a client of an undisturbed machine got {error!r}"
            self._disconnect()

    def _is_outdated(self):
        return self.password != self.clients.fleet.passwords[self.user]

    def _connect(self):
        fleet = self.clients.fleet
        self.machine, self.password = self.rng.choice(list(fleet.machines)), fleet.passwords[self.user]
        try:
            self.connection = self.machine.raw(PATIENCE, self.user, self.db)
            self.connection.socket.settimeout(2 * SETTLE)
        except OSError as error:
            self.last_error = error
        return self.connection

    def _disconnect(self):
        if self.connection:
            self.connection.close()
        self.connection = None


class Counter(Client):
    def __init__(self, clients, name, user, db):
        super().__init__(clients)
        self.user, self.db = user, db
        self.known, self.unanswered = {f"count:{name}{number}": 0 for number in range(4)}, collections.Counter()

    def turn(self):
        key = self.rng.choice(list(self.known))
        try:
            value = self.increment(key)
        except OSError:
            self.unanswered[key] += 1
            raise
        self.known[key] += 1
        self._see(key, value)
        self.progress += 1

    def audit(self, data):
        for key in self.known:
            self._see(key, self.count(data, key))

    def increment(self, key):
        return self.call("INCR", key)

    def count(self, data, key):
        return int(self.stored(data, key, 0))

    def _see(self, key, value):
        extra = value - self.known[key]
        assert extra >= 0, f"lost: {key} is {value}, after {self.known[key]} increments"
        assert extra <= self.unanswered[key], f"doubled: {key} is {value}, after {self.known[key]} increments"
        self.known[key] = value
        self.unanswered[key] -= extra


class Documents(Counter):
    """Counts in JSON documents, and remembers each count in a Bloom filter."""

    def __init__(self, clients, name, user, db):
        super().__init__(clients, name, user, db)
        self.added = []

    def increment(self, key):
        self.call("JSON.SET", key, "$", '{"count":0}', "NX")
        return int(self.call("JSON.NUMINCRBY", key, ".count", 1))

    def count(self, data, key):
        return json.loads(self.stored(data, key, '{"count":0}'))["count"]

    def turn(self):
        super().turn()
        if self.added:
            items = self.added[-20:] + self.rng.choices(self.added, k=20)
            assert set(self.call("BF.MEXISTS", "seen", *items)) == {1}, "lost: the filter has forgotten an item"
        self.call("BF.ADD", "seen", self.progress)
        self.added.append(self.progress)

    def audit(self, data):
        super().audit(data)
        assert not self.added or self.stored(data, "seen", None), "lost: the filter is gone"


class Producer(Client):
    user, db = "shop", 1

    def __init__(self, clients):
        super().__init__(clients)
        self.numbers, self.known, self.unanswered = itertools.count(), set(), set()

    def turn(self):
        job = b"%d" % next(self.numbers)
        try:
            self.call("RPUSH", "jobs", job)
        except OSError:
            self.unanswered.add(job)
            raise
        self.known.add(job)
        self.progress += 1

    def audit(self, data):
        jobs = self.stored(data, "done", []) + self.stored(data, "jobs", [])
        lost, refused = self.known - set(jobs), set(jobs) - self.known - self.unanswered
        assert not lost, f"lost: the jobs {lost}"
        assert not refused, f"the refused jobs {refused} were queued"
        assert len(jobs) == len(set(jobs)), f"doubled: the job {collections.Counter(jobs).most_common(1)}"
        self.known = set(jobs)


class Worker(Client):
    user, db, pause = "shop", 1, 0.02

    def __init__(self, clients):
        super().__init__(clients)
        self.received, self.unanswered = set(), 0

    def turn(self):
        try:
            job = self.call("BLMOVE", "jobs", "done", "LEFT", "RIGHT", 0.3)
        except OSError:
            self.unanswered += 1
            raise
        if job is not None:
            assert job not in self.received, f"doubled: job {job} was delivered twice"
            self.received.add(job)
            self.progress += 1

    def audit(self, data):
        done = set(self.stored(data, "done", []))
        assert self.received <= done, f"lost: the pops of {self.received - done} were undone"
        assert len(done - self.received) <= self.unanswered, f"lost: the jobs {done - self.received} reached no worker"
        self.received, self.unanswered = done, 0


class Cache(Client):
    """Gives `group verify` and the restores every type, scripts and transactions."""

    def __init__(self, clients):
        super().__init__(clients)
        self.writes = Load(None, seed=self.rng.random())

    def turn(self):
        for words in self.writes.commands(self.rng.choice("abcd")):
            self.call(*words)
        self.progress += 1


class Publisher(Client):
    """Also writes keys that soon expire, in a database that only `group verify` compares."""

    db = 2

    def __init__(self, clients):
        super().__init__(clients)
        self.numbers, self.published = itertools.count(), set()

    def turn(self):
        number = next(self.numbers)
        self.call("PUBLISH", "numbers", number)
        self.published.add(number)
        if number % 3 == 0:
            self.call("SET", f"brief:{number % 20}", number, "PX", 1500)
        self.progress += 1


class Subscriber(Client):
    """On one connection, it must get each acknowledged message once and in order."""

    def __init__(self, clients, publisher):
        super().__init__(clients)
        self.published, self.subscribed, self.last = publisher.published, None, None

    def turn(self):
        if self.subscribed is not self.connection:
            self.call("SUBSCRIBE", "numbers")
            self.subscribed, self.last = self.connection, None
        reply = self.call("PING")
        while reply[0] == b"message":
            self._see(int(reply[2]))
            reply = self.connection.read()
        if reply[0] != b"pong":
            raise Refused(f"PING: {reply}")

    def _see(self, number):
        if self.last is not None:
            is_complete = self.published.isdisjoint(range(self.last + 1, number))
            assert is_complete, f"lost: {number} follows {self.last}"
            assert number > self.last or number not in self.published, f"doubled: {number} follows {self.last}"
        self.last = max(number, self.last or 0)
        self.progress += 1


class Clients:
    """Only the clients of the machines in `disturbed`, or with `retired_logins`, may see an error or be cut off."""

    def __init__(self, fleet, seed, has_documents):
        self.fleet, self.rng = fleet, random.Random(seed)
        self.disturbed, self.failures, self.is_paused, self.is_closed = set(), [], False, threading.Event()
        # These end before the clients get the new ones, and a router checks a login again on each new link.
        self.retired_logins = set()
        publisher = Publisher(self)
        self.all = [
            Counter(self, "a", "default", 0), Counter(self, "b", "shop", 0), Counter(self, "c", "shop", 1),
            Producer(self), Worker(self), Cache(self), publisher, Subscriber(self, publisher),
            *([Documents(self, "d", "shop", 1)] if has_documents else []),
        ]

    def start(self):
        self.fleet.world.background(self)
        for client in self.all:
            client.start()

    def assert_no_failure(self):
        assert not self.failures, "\n".join(self.failures)

    def wait_progress(self):
        """Each client completes work that it has begun after this call."""
        goals = {client: client.progress + 2 for client in self.all}

        def all_went_on():
            self.assert_no_failure()
            if stuck := [client for client, goal in goals.items() if client.progress < goal]:
                raise OSError([(it.name, it.machine and it.machine.name, it.last_error) for it in stuck])
            return True
        wait_until(all_went_on, "every client goes on", SETTLE)

    @contextlib.contextmanager
    def paused(self):
        self.is_paused = True
        for client in self.all:
            with client.busy:
                self.assert_no_failure()
        yield
        self.is_paused = False

    def disconnect(self):
        """The load must be paused."""
        for client in self.all:
            client._disconnect()

    def audit(self, data):
        for client in self.all:
            client.audit(data)

    def close(self):
        self.is_closed.set()
