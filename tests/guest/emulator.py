"""A machine that qemu emulates, without a network card. `cargo xtask guest` makes its disk.

Its clock counts instructions and skips idle time, so Redoubt's default timeouts hold however slow or busy the host is.
Every timeout here is in the guest's seconds, except HOST_PATIENCE. Nothing can be learned about speed.
"""

import json
import os
import socket
import subprocess
import tarfile
import time
from pathlib import Path

from harness import _die_with_parent

HOME, QEMU, SYSTEM = (Path(os.environ[name]) for name in ("GUEST_HOME", "E2E_QEMU", "GUEST_SYSTEM"))
PRODUCTS = HOME / "products"
HOST_PATIENCE = 3600
# These options spare the emulator work.
KERNEL = "root=/dev/vda rw console=ttyS0 quiet mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests"


def qemu(name):
    """An unpacked program, with the libraries that were unpacked beside it."""
    libraries = [QEMU / prefix / "lib/x86_64-linux-gnu" for prefix in ("", "usr")]
    path = ":".join(map(str, libraries))
    return [libraries[0] / "ld-linux-x86-64.so.2", "--library-path", path, QEMU / "usr/bin" / name]


class Guest:
    """It finds `files`, a mapping from names to paths, in /opt beside the Debian package and the directory `inside`."""

    def __init__(self, directory, files=None):
        self.dir, self.process, self.time = directory, None, time.time()
        own = {"inside": Path(__file__).with_name("inside"), "redoubt.deb": next(PRODUCTS.glob("*.deb"))}
        with tarfile.open(directory / "opt.tar", "w") as archive:
            for name, path in (own | (files or {})).items():
                archive.add(path, name)
        overlay = ["create", "-q", "-f", "qcow2", "-F", "raw", "-b", HOME / "base.img", directory / "disk.qcow2"]
        subprocess.run([*qemu("qemu-img"), *overlay], check=True)

    def boot(self):
        """A guest that has run before finds that half a minute has passed."""
        clock = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(self.time + 30))
        ours, theirs = socket.socketpair()
        options = f"""
            -nodefaults -display none -nic none -no-reboot -m 4G -cpu Westmere -device virtio-rng-pci
            -accel tcg,thread=single,tb-size=768 -icount shift=0,sleep=off -rtc base={clock},clock=vm
            -drive file=disk.qcow2,if=virtio,cache=unsafe -drive file=opt.tar,format=raw,if=virtio,readonly=on
            -chardev file,id=console,path=console.log,append=on -serial chardev:console
            -chardev file,id=clients,path=clients.log,append=on -serial chardev:clients
            -chardev socket,id=agent,fd={theirs.fileno()}
            -device virtio-serial -device virtserialport,chardev=agent,name=agent
        """.split()
        options += ["-L", QEMU / "usr/share/qemu", "-L", QEMU / "usr/share/seabios"]
        options += ["-kernel", *SYSTEM.glob("boot/vmlinuz-*"), "-initrd", *SYSTEM.glob("boot/initrd.img-*")]
        options += ["-append", f"{KERNEL} tsc=reliable no_timer_check"]
        with theirs:
            self.process = subprocess.Popen(
                [*qemu("qemu-system-x86_64"), *options], cwd=self.dir, stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()], preexec_fn=_die_with_parent,
            )
        ours.settimeout(HOST_PATIENCE)
        self.agent = ours.makefile("rw")
        self._receive()
        return self

    def _receive(self):
        line = self.agent.readline()
        assert line, f"the guest has stopped:\n{(self.dir / 'console.log').read_text(errors='replace')[-3000:]}"
        reply = json.loads(line)
        self.time = reply["time"]
        return reply

    def _send(self, script, seconds):
        print(json.dumps({"script": script, "seconds": seconds}), file=self.agent, flush=True)

    def attempt(self, script, seconds=120):
        """The exit status of a bash script, and all that it has printed."""
        began = time.monotonic(), self.time
        self._send(script, seconds)
        reply = self._receive()
        with open(self.dir / "scripts.log", "a") as log:
            took = f"{self.time - began[1]:.0f} s in the guest, {time.monotonic() - began[0]:.0f} s here"
            print(f"$ {script}\n{reply['output']}[status {reply['status']}, {took}]", file=log)
        return reply["status"], reply["output"]

    def run(self, script, seconds=120):
        status, output = self.attempt(script, seconds)
        assert status == 0, f"{script}\nstatus {status}: {output}"
        return output

    def wait(self, script, holds=lambda output: True, seconds=120):
        """Repeats a script until it succeeds with an output that `holds` accepts, and returns that output."""
        deadline, pause = self.time + seconds, ""
        while True:
            status, output = self.attempt(pause + script)
            if status == 0 and holds(output):
                return output
            assert self.time < deadline, f"not within {seconds} s: {script}\nstatus {status}: {output}"
            pause = "sleep 2; "

    def shut_down(self):
        self._send("systemctl poweroff", 60)
        self.process.wait(HOST_PATIENCE)
        self._keep_time()

    def cut_power(self):
        """What the guest's kernel has not written to the disk is lost."""
        if self.process:
            self.process.kill()
            self.process.wait()
            self._keep_time()

    def _keep_time(self):
        """The clients have seen the guest's clock last."""
        self.time = max([self.time, *(outcome[2] for outcome in self.outcomes())])

    def outcomes(self):
        """The key, number, time and result of each request of a client. A power cut can tear a line."""
        lines = (self.dir / "clients.log").read_bytes().decode(errors="replace").split("\r\n")[:-1]
        rows = (line.split(" ", 3) for line in lines)
        return [(key, int(number), float(at), result) for key, number, at, result in rows]


class Client:
    """Runs inside/client.py in the guest. `prefix` is a command that puts it in another network."""

    def __init__(self, guest, key, host, port=6379, prefix=""):
        self.guest, self.key = guest, key
        command = f"{prefix} python3 /opt/inside/client.py {host} {port} {key}"
        guest.run(f"systemd-run --quiet --unit=client-{key} {command}")
        self.wait_progress()

    def _own(self):
        return [outcome[1:] for outcome in self.guest.outcomes() if outcome[0] == self.key]

    def acknowledged(self):
        """The time of each number."""
        return {number: at for number, at, result in self._own() if result == "ok"}

    def errors(self):
        return [(number, result) for number, _, result in self._own() if result != "ok"]

    def wait_progress(self, writes=10):
        goal = len(self.acknowledged()) + writes
        self.guest.wait("true", lambda _: len(self.acknowledged()) >= goal)

    def stop(self):
        self.guest.run(f"systemctl stop client-{self.key}; sleep 1")

    def lost(self, host):
        """The acknowledged numbers that the group lacks. None may be there twice or out of order."""
        acknowledged = self.acknowledged()
        stored = list(map(int, self.guest.run(f"redoubt cli --login -h {host} lrange {self.key} 0 -1").split()))
        assert stored == sorted(set(stored))
        times = list(acknowledged.values())
        pause = max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
        print(f"{self.key}: {len(times)} writes, {len(self.errors())} errors, at most {pause:.1f} s apart")
        return sorted(acknowledged.keys() - stored)
