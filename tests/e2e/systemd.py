"""A machine that runs real systemd, with Redoubt installed as its Debian package installs it."""

import shutil
import subprocess
from pathlib import Path

import pytest

from harness import PATIENCE, ROOT, _die_with_parent, redoubt_binary, wait_until
from machine import tool

# A throwaway overlay of this machine's root, without the services that are enabled here.
BOOT = """
    mount -t tmpfs tmpfs .; cd "$PWD"; mkdir upper work root
    mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
    rm -rf root/etc/systemd/system/*.wants root/etc/redoubt root/var/lib/redoubt
    install "$1" root/usr/bin/redoubt
    mount -t tmpfs tmpfs /run/systemd 2>/dev/null || true
    exec systemd-nspawn --quiet --boot --register=no --keep-unit --link-journal=no --resolv-conf=off --console=pipe \
        --machine="$2" --directory=root --network-namespace-path="/run/netns/$2" ${3:+--bind="$3:/shared"} \
        systemd.unit=basic.target
"""


class Machine:
    """Boots at a new address of the world's network. `prepare` runs before the package is configured.

    The directory `shared` appears as /shared.
    """

    def __init__(self, world, prepare="true", shared=""):
        tool("systemd-nspawn")
        self.host = world.network.host()
        self.ip, name = self.host.ip, self.host.namespace
        (world.dir / name).mkdir()
        log = world.dir / f"{name}.log"
        with open(log, "wb") as output:
            self.process = subprocess.Popen(
                ["unshare", "--mount", "sh", "-ec", BOOT, "-", redoubt_binary(), name, shared],
                cwd=world.dir / name, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                preexec_fn=_die_with_parent,
            )
        self.pid = None
        world.background(self)
        wait_until(lambda: self.process.poll() is not None or self._has_booted(), "systemd starts", 6 * PATIENCE, 0.5)
        if self.process.poll() is not None:
            pytest.skip(f"systemd-nspawn cannot boot here: {log.read_text().strip()[-200:]}")
        self._install(prepare)

    def _has_booted(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        self.pid = children[0] if children else None
        return self.pid and self.attempt("systemctl is-active basic.target").returncode == 0

    def _install(self, prepare):
        root = Path(f"/proc/{self.pid}/root")
        shutil.copytree(ROOT / "packaging/systemd", root / "usr/lib/systemd/system", dirs_exist_ok=True)
        shutil.copytree(ROOT / "packaging/config", root / "usr/share/redoubt", dirs_exist_ok=True)
        shutil.copy(ROOT / "packaging/config/redoubt-router", root / "etc/default")
        self.run(prepare)
        self.run("sh -s configure", (ROOT / "packaging/debian/postinst").read_text())

    def attempt(self, script, text=""):
        enter = ["nsenter", "--target", self.pid, "--mount", "--net", "--pid", "--ipc", "--uts", "--root", "--wd"]
        return subprocess.run(
            [*enter, "sh", "-ec", script], input=text, capture_output=True, text=True, timeout=6 * PATIENCE,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
        )

    def run(self, script, text=""):
        done = self.attempt(script, text)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def close(self):
        if self.pid and self.process.poll() is None:
            # pytest shows this only for a failed test.
            print(self.attempt("journalctl --no-pager --lines=40 --unit='redoubt-*'").stdout)
            subprocess.run(["kill", "-KILL", self.pid])
        self.process.wait(PATIENCE)
