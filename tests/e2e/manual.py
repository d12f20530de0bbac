"""Reads commands and files from the manual's pages, so that tests follow what a reader sees."""

import contextlib
import os
import re
import signal
import subprocess
from typing import NamedTuple

from harness import PATIENCE, ROOT, _die_with_parent, redoubt_binary

# What a command prints. The block is indented if it belongs to a numbered step.
OUTPUT = re.compile(r"^( *)```output\n.*?^\1```\n", re.S | re.M)


class Block(NamedTuple):
    """A fenced block and the text between it and the block or heading before it."""

    before: str
    language: str
    body: str

    @property
    def path(self):
        """The file that the text before it names."""
        return re.findall(r"`(/etc/\S+)`", self.before)[-1]


def blocks(page, heading, **replacements):
    """The blocks of one section except its output, with each key of `replacements` replaced by its value."""
    text = OUTPUT.sub("", (ROOT / page).read_text())
    for old, new in replacements.items():
        text = text.replace(old, new)
    found, section = [], text.split(f"# {heading}\n", 1)[1]
    while match := re.match(r"(.*?)^```(\w+)\n(.*?)^```\n", section, re.S | re.M):
        if re.search(r"^#+ ", match[1], re.M):
            break
        found.append(Block(*match.groups()))
        section = section[match.end():]
    assert found, f"{page} has no block under {heading}"
    return found


class Shell:
    """A reader's shell on a machine of its own: a network namespace, a directory and no variables."""

    def __init__(self, world, directory, has_redoubt=True):
        host = world.network.host()
        self.ip, self.dir, self.log = host.ip, directory, directory / "shell.log"
        self.namespace, self.inside = host.namespace, ["ip", "netns", "exec", host.namespace]
        (directory / "bin").mkdir(parents=True)
        if has_redoubt:
            (directory / "bin/redoubt").symlink_to(redoubt_binary())
        self.environment = {"PATH": f"{directory}/bin:{os.environ['PATH']}"}
        # Runs before each script, in place of the variables that a real shell would keep.
        self.prelude, self.process = "", None
        world.background(self)

    def start(self, script):
        """Leaves a script running until the test ends."""
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [*self.inside, "sh", "-ec", script], cwd=self.dir, env=self.environment, stdin=subprocess.DEVNULL,
                stdout=log, stderr=log, preexec_fn=_die_with_parent,
            )

    def attempt(self, script, text=""):
        return subprocess.run(
            [*self.inside, "sh", "-ec", f"{self.prelude}\n{script}"], cwd=self.dir, env=self.environment, input=text,
            capture_output=True, text=True, timeout=6 * PATIENCE,
        )

    def run(self, script, text=""):
        done = self.attempt(script, text)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def close(self):
        listed = subprocess.run(["ip", "netns", "pids", self.namespace], capture_output=True, text=True, check=True)
        for pid in listed.stdout.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        if self.process:
            self.process.wait(PATIENCE)
            # pytest shows this only for a failed test.
            print(self.log.read_text())
