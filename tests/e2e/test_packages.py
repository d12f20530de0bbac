"""The tarball, the Debian package and `cargo install --git`, each used outside the checkout."""

import contextlib
import gzip
import os
import re
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest
import redis

from harness import PATIENCE, _die_with_parent, wait_until
from machine import tool
from network import sh
from test_containers import containers  # noqa: F401
from test_up import Up

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.packages]


def built(variable):
    return Path(os.environ.get(variable) or pytest.skip("needs `cargo xtask test --full --only packages` and git"))


def package(suffix):
    dist = built("E2E_DIST")
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=dist, check=True)
    return next(str(dist / name) for name in (dist / "SHA256SUMS").read_text().split() if name.endswith(suffix))


@pytest.fixture(params=["tarball", "deb", "cargo-install"])
def installed(request, monkeypatch):
    """A directory outside the checkout, whose binary becomes the one under test."""
    with tempfile.TemporaryDirectory() as directory:
        if request.param == "tarball":
            sh("tar", "-xf", package(".tar.gz"), "-C", directory, "--strip-components=1")
            binary = f"{directory}/redoubt"
        elif request.param == "deb":
            sh("dpkg-deb", "--extract", package(".deb"), directory)
            binary = f"{directory}/usr/bin/redoubt"
        else:
            binary = shutil.copy(built("E2E_CARGO_INSTALLED"), directory)
        assert request.param == "cargo-install" or ".symtab" not in sh("readelf", "--sections", binary)
        monkeypatch.setenv("REDOUBT_BIN", binary)
        monkeypatch.chdir(directory)
        yield Path(directory)


def test_up_and_a_failover(installed, world):
    up = Up(world)
    up.dir = installed / "data"
    up.up()
    with redis.Redis(port=up.node("node-1")["port"]) as master:
        assert master.set("greeting", "hello")
        wait_until(lambda: master.wait(2, 100) == 2, "the replicas have it")
    up.on_dir("kill", "master")
    status = up.until("a new master", lambda status: status["master"] not in (None, "node-1"))
    port = up.node(status["master"], status)["port"]
    assert up.tool("cli", "-p", port, "append", "greeting", "!").stdout.strip() == "6"


@pytest.mark.parametrize(
    ("installed", "directory"), [("tarball", "man"), ("deb", "usr/share/man/man1")], indirect=["installed"],
)
def test_every_man_page_is_packaged(installed, directory, tmp_path):
    sh(os.environ["REDOUBT_BIN"], "man", str(tmp_path))
    packaged = {page.stem: gzip.decompress(page.read_bytes()) for page in (installed / directory).iterdir()}
    assert packaged == {page.name: page.read_bytes() for page in tmp_path.glob("*.1")}
    for name in ("redoubt.1", "redoubt-group.1", "redoubt-group-status.1"):
        assert b".TH " in packaged[name]


def test_used_memory_and_maxmemory_agree_with_the_allocator(installed, containers):
    node = containers("node", REDOUBT_SAVE="", _RJEM_MALLOC_CONF="confirm_conf:true,tcache:false").start()
    assert "Set conf value: narenas:1" in node.log()
    budget = 4 << 20
    with redis.Redis(port=node.port) as client:
        before = client.info("memory")
        client.config_set("maxmemory", before["used_memory"] + budget)
        # Entries of 40 bytes take 48 where size classes step by 16.
        with pytest.raises(redis.OutOfMemoryError):
            for batch in range(2000):
                client.mset({f"{batch:08}{key:08}": "v" * 16 for key in range(100)})
        after = client.info("memory")
    counted, allocated = (after[name] - before[name] for name in ("used_memory", "allocator_allocated"))
    assert counted == pytest.approx(allocated, rel=0.02)
    assert allocated == pytest.approx(budget, rel=0.05)


class Machine:
    """A throwaway overlay of this machine's root, with its own network and processes."""

    SETUP = """
        mount -t tmpfs tmpfs .; cd "$PWD"; mkdir upper work root
        mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
        mount -t proc proc root/proc; mount -t tmpfs tmpfs root/run; mount --bind /dev root/dev
        ip link set lo up
        exec chroot root sh -c 'echo ready; read line'
    """

    def __init__(self, world):
        self.process = subprocess.Popen(
            ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "sh", "-ec", self.SETUP],
            cwd=world.dir, stdin=subprocess.PIPE, stdout=subprocess.PIPE, preexec_fn=_die_with_parent,
        )
        world.background(self)
        if self.process.stdout.readline() != b"ready\n":
            pytest.skip("needs an overlay mount of the root file system")
        pid = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().strip()
        self.root = Path(f"/proc/{pid}/root")
        self.enter = ["nsenter", "--target", pid, "--mount", "--net", "--pid", "--root", "--wd", "sh", "-ec"]

    def run(self, script):
        return sh(*self.enter, script).strip()

    def start(self, name):
        """Runs a unit's command with its user, directory and environment, and waits as its type demands."""
        unit = dict(re.findall(r"^(\w+)=(.*)", self.run(f"cat /lib/systemd/system/{name}.service"), re.M))
        user = unit["User"]
        if "StateDirectory" in unit:
            self.run(f"install -d -o {user} /var/lib/{unit['StateDirectory']}")
        with contextlib.closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as notifications:
            notifications.bind(f"{self.root}/run/{name}")
            notifications.settimeout(PATIENCE)
            self.run(f"""
                chmod 666 /run/{name}; cd {unit.get("WorkingDirectory", "/")}
                set -a; NOTIFY_SOCKET=/run/{name}; . {unit.get("EnvironmentFile", "/dev/null")}
                setpriv --reuid {user} --regid {user} --clear-groups {unit["ExecStart"]} >/run/{name}.log 2>&1 &
            """)
            while unit["Type"] == "notify" and b"READY=1" not in notifications.recv(1000):
                pass

    def close(self):
        self.process.communicate(timeout=PATIENCE)


@pytest.mark.root
def test_the_debian_package_from_install_to_purge(world):
    deb, analyze = package(".deb"), tool("systemd-analyze")
    machine = Machine(world)
    shutil.copy(deb, machine.root / "run/redoubt.deb")
    machine.run("dpkg --install /run/redoubt.deb")
    units = "redoubt-server.service redoubt-server@a.service redoubt-sentinel.service redoubt-router.service"
    assert "redoubt" not in machine.run(f"{analyze} verify redoubt-node.service {units} 2>&1")
    assert "_redoubt" in machine.run("bash -c '. /usr/share/bash-completion/completions/redoubt; complete -p redoubt'")
    for name in ("server", "sentinel", "router"):
        machine.start(f"redoubt-{name}")
    wait_until(lambda: machine.run("redoubt cli -p 6400 set greeting hello || true") == "OK", "the router serves")
    assert machine.run("redoubt cli config rewrite") == "OK"
    machine.run("redoubt cli -p 26379 shutdown; redoubt cli shutdown")

    state = machine.run("cat /etc/redoubt/*.conf")
    assert "sentinel myid" in state
    machine.run("dpkg --install /run/redoubt.deb")
    assert machine.run("cat /etc/redoubt/*.conf") == state

    machine.run("dpkg --purge redoubt; test ! -e /usr/bin/redoubt; test ! -e /etc/redoubt/server.conf")
    assert machine.run("grep -rl greeting /var/lib/redoubt/server")
