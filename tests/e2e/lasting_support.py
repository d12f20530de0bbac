"""Faults of one machine that last until their context ends."""

import contextlib
import os
import shutil
import signal
import threading
import time

from network import sh


@contextlib.contextmanager
def limping(machine):
    """Its process runs for 0.1 s in each 0.5 s."""
    is_over = threading.Event()

    def limp():
        while not is_over.wait(0.1):
            os.kill(machine.pid, signal.SIGSTOP)
            time.sleep(0.4)
            os.kill(machine.pid, signal.SIGCONT)

    thread = threading.Thread(target=limp)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextlib.contextmanager
def firewall(host, others, port, direction):
    """Drops the packets that these hosts send to a port of `host` ("in"), or that it sends to theirs ("out")."""
    hook, side = {"in": ("input", "saddr"), "out": ("output", "daddr")}[direction]
    rules = "".join(f"ip {side} {other.ip} tcp dport {port} drop; " for other in others)
    nft = ["ip", "netns", "exec", host.namespace, "nft"]
    sh(*nft, f"table ip cut {{ chain cut {{ type filter hook {hook} priority 0; {rules}}}; }}")
    yield
    sh(*nft, "delete table ip cut")


def delete(machine, pattern):
    """As `rm -rf` does, while the machine may be writing."""
    for path in list(machine.data.glob(pattern)):
        shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)
