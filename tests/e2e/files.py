"""What the tests of RDB and append-only files share: a node's files, its state, a writer that counts."""

import os
import re
import subprocess
import threading
import time
from pathlib import Path

from harness import PRODUCT, RespError, encode, program, wait_until


def folder(node):
    return node.dir / "appendonlydir"


def parts(node, kind):
    return sorted(folder(node).glob(f"*.{kind}.*"), key=lambda path: int(path.name.split(".")[-3]))


def data_of(part):
    """Its bytes without the room that `always` keeps behind the last batch (crates/persistence/src/aof/padding.rs)."""
    return re.sub(rb"#[#\n]*\Z", b"", part.read_bytes())


def manifest(node):
    return (folder(node) / "appendonly.aof.manifest").read_text()


def persistence(node):
    return node.info("persistence")


def wait_persistence(node, **wanted):
    wait_until(lambda: all(node.info("persistence")[name] == str(value) for name, value in wanted.items()), str(wanted))


def wait_aof_complete(node):
    """After a full sync the AOF is briefly off, with no rewrite pending. SIGTERM fails until it has a base."""
    wait_persistence(node, aof_enabled=1, aof_pending_rewrite=0)


def rewrite(node):
    before = int(persistence(node)["aof_rewrites"])
    node.cmd("BGREWRITEAOF")
    wait_rewritten(node, before + 1)


def wait_rewritten(node, at_least):
    def done():
        fields = persistence(node)
        return (int(fields["aof_rewrites"]) >= at_least and fields["aof_rewrite_in_progress"] == "0"
                and fields["aof_rewrite_scheduled"] == "0")
    wait_until(done, "the rewrite ends")
    assert persistence(node)["aof_last_bgrewrite_status"] == "ok", node.log()[-2000:]


def refused_start(node):
    """The lines of its log."""
    node.start(wait=False)
    assert node.process.wait(30) == 1
    node.process = None
    return node.log().strip().split("\n")


def check_aof(path, *flags, answer="", kind=PRODUCT):
    words = program(kind, "check-aof") if kind == "redis" else [str(Path(os.environ["REDOUBT_BIN"])), "check-aof"]
    done = subprocess.run(words + list(flags) + [str(path)], input=answer, capture_output=True, text=True, timeout=60)
    return done.returncode, done.stdout + done.stderr


class Writer(threading.Thread):
    """Writes numbers, each to a key of its own, and remembers how many were acknowledged."""

    def __init__(self, node, number, pipeline):
        super().__init__(daemon=True)
        self.node, self.number, self.pipeline = node, number, pipeline
        self.acked, self.sent = -1, -1
        # When each number was acknowledged.
        self.times = []

    def run(self):
        try:
            connection = self.node.raw()
            at = 0
            while True:
                batch = range(at, at + self.pipeline)
                connection.send(b"".join(encode("SET", f"w{self.number}:{n}", n) for n in batch))
                self.sent = batch[-1]
                for n in batch:
                    reply = connection.read()
                    if isinstance(reply, RespError):
                        raise ConnectionError(reply)
                    self.acked = n
                    self.times.append(time.monotonic())
                at += self.pipeline
        except (OSError, ConnectionError):
            pass

    def kept(self):
        """How many of its numbers the node has. They must be the first ones."""
        keys = [f"w{self.number}:{n}" for n in range(self.sent + 1)]
        found = self.node.client().mget(keys) if keys else []
        count = len(found) - found.count(None)
        assert found[:count] == [str(n) for n in range(count)], f"a hole in writer {self.number}"
        return count


def start_writers(node):
    writers = [Writer(node, number, pipeline) for number, pipeline in enumerate([1, 1, 1, 4, 16, 50])]
    for writer in writers:
        writer.start()
    # One that is refused ends without a word, and has nothing to lose.
    wait_until(lambda: all(writer.times for writer in writers), "every writer has an acknowledgement")
    return writers
