"""Python programs that run beside the servers: those that a test waits for, and those that go on while it acts."""

import os
import subprocess
import sys
from pathlib import Path

LIBS = Path(__file__).resolve().parent / "libs"
LONG = 120


def python(words, world, **environment):
    """Runs a Python program beside the tests; its output is shown if it fails."""
    done = subprocess.run(
        [sys.executable, *map(str, words)], cwd=world.dir, text=True, timeout=LONG, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, env={**os.environ, "PYTHONPATH": str(LIBS), **environment},
    )
    assert done.returncode == 0, done.stdout[-6000:]
    return done.stdout


class Aside:
    """A program that runs until the world ends; its output is in a file."""

    def __init__(self, words, world, name, program=sys.executable, **environment):
        self.path = world.dir / f"{name}.log"
        with open(self.path, "wb") as log:
            self.process = subprocess.Popen(
                [program, *map(str, words)], cwd=world.dir, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                env={**os.environ, "PYTHONPATH": str(LIBS), **environment},
            )
        world.background(self)

    def text(self):
        return self.path.read_text(errors="replace")

    def close(self):
        if self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
