"""Links that can be cut or spoilt: a TCP relay, and network namespaces on bridges of our own."""

import contextlib
import fcntl
import heapq
import itertools
import os
import queue
import random
import select
import shutil
import socket
import struct
import subprocess
import threading
import time

from wire import PATIENCE


class Proxy:
    """A TCP relay whose links can be cut, refused or held back."""

    def __init__(self, target_port, target_ip="127.0.0.1", ip="127.0.0.1"):
        self.target = (target_ip, target_port)
        self.listener = socket.create_server((ip, 0))
        self.port = self.listener.getsockname()[1]
        self.refuse = False
        self.hold = threading.Event()
        self.hold.set()
        # After so many more bytes the rest goes slowly, until this is None again.
        self.slow_after = None
        # Seconds by which each piece of data is late. Pieces do not wait for each other.
        self.delay = 0
        self.pairs = []
        # The first bytes from each socket, and a test for the sockets whose bytes vanish.
        self.greetings, self.loses = {}, lambda end: False
        self.lock = threading.Lock()
        self.closed = False
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while not self.closed:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            if self.refuse:
                client.close()
                continue
            try:
                server = socket.create_connection(self.target, 5)
                server.settimeout(None)
            except OSError:
                client.close()
                continue
            with self.lock:
                self.pairs.append((client, server))
            for source, sink in ((client, server), (server, client)):
                threading.Thread(target=self._pump, args=(source, sink), daemon=True).start()

    def _pieces(self, source):
        received = iter(lambda: source.recv(1 << 16), b"")
        if not self.delay:
            yield from received
            return
        under_way = queue.SimpleQueue()

        def receive():
            with contextlib.suppress(OSError):
                for data in received:
                    under_way.put((time.monotonic() + self.delay, data))
            under_way.put(None)

        threading.Thread(target=receive, daemon=True).start()
        for due, data in iter(under_way.get, None):
            time.sleep(max(0, due - time.monotonic()))
            yield data

    def _pump(self, source, sink):
        try:
            for data in self._pieces(source):
                self.hold.wait()
                self.greetings.setdefault(source, data[:64])
                if self.loses(source) or self.loses(sink):
                    continue
                if self.slow_after is not None:
                    self.slow_after -= len(data)
                while data and (self.slow_after or 0) < 0:
                    sink.sendall(data[:4096])
                    data = data[4096:]
                    time.sleep(0.01)
                sink.sendall(data)
        except OSError:
            pass
        for end in (source, sink):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def cut(self):
        """Closes all links; new ones are accepted unless `refuse` is set."""
        with self.lock:
            pairs, self.pairs = self.pairs, []
        for pair in pairs:
            for end in pair:
                try:
                    end.shutdown(socket.SHUT_RDWR)
                except OSError:
                    pass
                end.close()

    def close(self):
        self.closed = True
        self.hold.set()
        self.listener.close()
        self.cut()


class BadCable:
    """Two network devices, and a thread that carries packets between them late, out of order or not at all.

    `tc netem` does the same, but not every kernel has it.
    """

    TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000

    def __init__(self, *names):
        # A packet takes between so many seconds, and this share of them is lost.
        self.delay, self.loss = (0.0, 0.0), 0.0
        self.delayed = self.lost = self.carried_bytes = 0
        self.closed = False
        self.ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in names]
        for end, name in zip(self.ends, names):
            fcntl.ioctl(end, self.TUNSETIFF, struct.pack("16sH22x", name.encode(), self.IFF_TAP | self.IFF_NO_PI))
        self.thread = threading.Thread(target=self._carry, daemon=True)
        self.thread.start()

    def _carry(self):
        dice, numbers, under_way = random.Random(1), itertools.count(), []
        other = dict(zip(self.ends, reversed(self.ends)))
        while not self.closed:
            wait = max(0.0, under_way[0][0] - time.monotonic()) if under_way else 0.1
            for end in select.select(self.ends, [], [], wait)[0]:
                packet, delay = os.read(end, 1 << 16), dice.uniform(*self.delay)
                if dice.random() < self.loss:
                    self.lost += 1
                    continue
                self.delayed += delay > 0
                self.carried_bytes += len(packet)
                heapq.heappush(under_way, (time.monotonic() + delay, next(numbers), other[end], packet))
            while under_way and under_way[0][0] <= time.monotonic():
                *_, end, packet = heapq.heappop(under_way)
                # A device that is down takes nothing.
                with contextlib.suppress(OSError):
                    os.write(end, packet)

    def close(self):
        self.closed = True
        self.thread.join()
        for end in self.ends:
            os.close(end)


class Host:
    """A network namespace with one address."""

    def __init__(self, network, number):
        self.network = network
        self.namespace = f"{network.tag}h{number}"
        self.outer = f"{network.tag}v{number}"
        self.ip = f"{network.prefix}.{number + 10}"
        self.cable = None

    def create(self, bad_cable):
        inner = f"{self.outer}i"
        sh("ip", "netns", "add", self.namespace)
        if bad_cable:
            self.cable = BadCable(self.outer, inner)
        else:
            sh("ip", "link", "add", self.outer, "type", "veth", "peer", "name", inner)
        sh("ip", "link", "set", inner, "netns", self.namespace)
        sh("ip", "-n", self.namespace, "addr", "add", f"{self.ip}/24", "dev", inner)
        sh("ip", "-n", self.namespace, "link", "set", inner, "up")
        sh("ip", "-n", self.namespace, "link", "set", "lo", "up")
        sh("ip", "link", "set", self.outer, "master", self.network.bridges[0])
        sh("ip", "link", "set", self.outer, "up")

    def cli(self, target, *args):
        """redis-cli run inside this namespace; its output."""
        words = ["ip", "netns", "exec", self.namespace, "redis-cli", "-h", target.ip, "-p", str(target.port)]
        if target.password:
            words += ["--no-auth-warning", "-a", target.password]
        done = subprocess.run(words + [str(a) for a in args], capture_output=True, text=True, timeout=PATIENCE)
        return done.stdout.strip()


class Network:
    """Hosts on a bridge of our own; a second bridge is the other side of a partition."""

    def __init__(self):
        # A run that was killed leaves its bridges behind, with their names and routes.
        taken = sh("ip", "-brief", "addr")
        tags = (f"rd{number % 10000}" for number in itertools.count(os.getpid(), 1009))
        self.tag = next(tag for tag in tags if f"{tag}a " not in taken)
        # Tests that run side by side have networks of their own.
        worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
        prefixes = (f"10.{213 + worker % 40}.{number}" for number in range(1, 251))
        self.prefix = random.choice([prefix for prefix in prefixes if f" {prefix}." not in taken])
        self.bridges = [f"{self.tag}a", f"{self.tag}b"]
        self.hosts, self.cable = [], None
        for bridge in self.bridges:
            sh("ip", "link", "add", bridge, "type", "bridge")
            sh("ip", "link", "set", bridge, "up")
        sh("ip", "addr", "add", f"{self.prefix}.1/24", "dev", self.bridges[0])
        self._let_through("-I")

    def _let_through(self, what):
        """Where containers run, the kernel may drop what is bridged unless a rule lets it pass."""
        if shutil.which("iptables"):
            for bridge in self.bridges:
                subprocess.run(["iptables", "-w", what, "FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT"], capture_output=True)

    def host(self, bad_cable=False):
        host = Host(self, len(self.hosts))
        self.hosts.append(host)
        host.create(bad_cable)
        return host

    def partition(self, hosts):
        """Puts these hosts on the other bridge: they reach each other and nobody else."""
        for host in hosts:
            sh("ip", "link", "set", host.outer, "master", self.bridges[1])

    @contextlib.contextmanager
    def severed(self, host, others):
        """Silently drops the packets between a host and these others. The test itself still reaches them all."""
        directions = [pair for other in others for pair in ((host, other), (other, host))]

        def neighbours(verb, *words):
            for source, target in directions:
                sh("ip", "-n", source.namespace, "neigh", verb, target.ip, "dev", f"{source.outer}i", *words)

        # No device has this address.
        neighbours("replace", "lladdr", "02:00:00:00:00:01", "nud", "permanent")
        yield
        neighbours("del")

    def move_away(self, hosts, seconds):
        """Puts these hosts on the other bridge, and joins the bridges with a cable that has this round trip. Returns the cable."""
        self.partition(hosts)
        ends = [f"{bridge}t" for bridge in self.bridges]
        self.cable = BadCable(*ends)
        self.cable.delay = (seconds / 2, seconds / 2)
        for end, bridge in zip(ends, self.bridges, strict=True):
            sh("ip", "link", "set", end, "master", bridge, "up")
        return self.cable

    def heal(self):
        for host in self.hosts:
            sh("ip", "link", "set", host.outer, "master", self.bridges[0])

    def close(self):
        if self.cable:
            self.cable.close()
        for host in self.hosts:
            if host.cable:
                host.cable.close()
            subprocess.run(["ip", "netns", "del", host.namespace], capture_output=True)
            subprocess.run(["ip", "link", "del", host.outer], capture_output=True)
        self._let_through("-D")
        for bridge in self.bridges:
            subprocess.run(["ip", "link", "del", bridge], capture_output=True)


def sh(*words):
    done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stderr}"
    return done.stdout
