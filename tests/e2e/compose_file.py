"""Runs a Compose file without a container engine: each service's own command and variables, in a network namespace."""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import yaml

from harness import PATIENCE, _die_with_parent, redoubt_binary
from network import sh

# A root of its own, so that /data and /etc/hosts are the service's.
ENTER = """
    for file in $MOUNTED_FILES; do mount --bind "$file" "$file"; done
    mount -t tmpfs tmpfs "$1"
    for entry in /*; do
        if [ -L "$entry" ]; then cp -P "$entry" "$1"
        elif [ -d "$entry" ] && [ "$entry" != /data ]; then mkdir "$1$entry"; mount --rbind "$entry" "$1$entry"
        fi
    done
    mkdir "$1/data"; mount --bind "$2" "$1/data"
    mount --bind "$3/hosts" "$1/etc/hosts"; mount --bind "$3/nsswitch.conf" "$1/etc/nsswitch.conf"
    root=$1 directory=$4; shift 4
    exec unshare --root="$root" --wd="$directory" "$@"
"""


class Service:
    """A service with `build` runs in this Python, and any other is the image's entry point."""

    def __init__(self, stack, name, spec):
        self.stack, self.name, self.spec = stack, name, spec
        self.names = [name, *spec.get("networks", {}).get("default", {}).get("aliases", [])]
        self.log = stack.world.dir / f"{name}.log"
        self.process = self.host = None
        mounts = dict(mount.split(":")[::-1] for mount in spec.get("volumes", []))
        self.volume = stack.world.dir / mounts.pop("/data", f"unnamed-{name}")
        # Any other mount is a file. The command names a copy of it, which all services share.
        copies = {target: shutil.copy(stack.file.parent / source, stack.world.dir) for target, source in mounts.items()}
        self.files = " ".join(copies.values())
        self.command = [copies.get(word, word) for word in shlex.split(spec.get("command", ""))]

    def enter(self, *words):
        directory = (self.stack.file.parent / self.spec["build"]).resolve() if "build" in self.spec else "/data"
        world, script = self.stack.world, ["sh", "-ec", ENTER, "-"]
        return dict(
            args=["ip", "netns", "exec", self.host.namespace, "unshare", "--mount", *script,
                  world.dir / "root", self.volume, world.dir, directory, *words],
            env={"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHONDONTWRITEBYTECODE": "1",
                 "PYTHONUNBUFFERED": "1", "MOUNTED_FILES": self.files, **self.spec.get("environment", {})},
            stdin=subprocess.DEVNULL,
        )

    def start(self):
        """Keeps its address, unless it was removed."""
        self.volume.mkdir(exist_ok=True)
        self.host = self.host or self.stack.world.network.host()
        sh("ip", "link", "set", self.host.outer, "up")
        self.stack.update_dns(self)
        entry = [] if "build" in self.spec else [redoubt_binary(), "container"]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                **self.enter(*entry, *self.command), stdout=log, stderr=log,
                start_new_session=True, preexec_fn=_die_with_parent,
            )

    def stop(self, number):
        """Afterwards its address drops all packets."""
        if not self.process:
            return
        self.process.send_signal(number)
        if "build" in self.spec:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(10)
        else:
            code = self.process.wait(int(self.spec.get("stop_grace_period", "10s").removesuffix("s")))
            assert code == 0 or number == signal.SIGKILL, self.log.read_text()[-3000:]
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.process = None
        sh("ip", "link", "set", self.host.outer, "down")
        self.stack.update_dns()


class Stack:
    """The verbs of `docker compose` that the examples use. A variable that is not given has its default."""

    def __init__(self, world, file, **variables):
        self.world, self.file = world, file
        text = re.sub(r"\$\{(\w+)(?::-(.*?)|:\?.*?)?\}", lambda it: it[2] or variables[it[1]], file.read_text())
        self.services = {name: Service(self, name, spec) for name, spec in yaml.safe_load(text)["services"].items()}
        (world.dir / "root").mkdir()
        (world.dir / "nsswitch.conf").write_text("hosts: files\n")
        self.hosts = os.open(world.dir / "hosts", os.O_WRONLY | os.O_CREAT)
        world.background(self)

    def update_dns(self, starting=None):
        """In place and in one write, because the file is mounted."""
        running = [service for service in self.services.values() if service.process or service is starting]
        lines = ["127.0.0.1 localhost", *(f"{it.host.ip} {name}" for it in running for name in it.names)]
        os.pwrite(self.hosts, "\n".join([*lines, ""]).encode().ljust(2048, b"\n"), 0)

    def compose(self, verb, *words):
        named = [self.services[word] for word in words if not word.startswith("-")] or list(self.services.values())
        if verb in ("up", "start"):
            for service in named:
                if not service.process:
                    service.start()
            return
        for service in reversed(named):
            service.stop(signal.SIGKILL if verb == "kill" else signal.SIGTERM)
            if verb in ("down", "rm"):
                service.host = None

    def execute(self, name, program, *words):
        assert program == "redoubt"
        options = self.services[name].enter(redoubt_binary(), *words)
        return subprocess.run(**options, capture_output=True, text=True, timeout=2 * PATIENCE).stdout

    def remove_volume(self, name):
        shutil.rmtree(self.world.dir / name)

    def ip(self, name):
        return self.services[name].host.ip

    def site(self):
        web = self.services["web"]
        return f"{web.host.ip}:{web.spec['ports'][0].rpartition(':')[2]}"

    def close(self):
        for service in self.services.values():
            if service.process:
                # pytest shows this only for a failed test.
                print(f"===== {service.name} {service.host.ip}\n{service.log.read_text(errors='replace')[-3000:]}")
                service.stop(signal.SIGKILL)
        os.close(self.hosts)
