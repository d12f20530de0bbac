"""The Debian package under systemd, set up as the manual says: three machines and a router, on one kernel."""

import json
import re

import pytest

from emulator import Client
from manual import blocks

# What the names of each machine's unit and configuration end with.
SUFFIXES = {"10.0.0.1": "", "10.0.0.2": "2", "10.0.0.3": "3"}
ROUTER = """
    ROUTER_OPTIONS="--bind 127.0.0.1 --port 6400 --sentinel 10.0.0.1:26379,10.0.0.2:26379,10.0.0.3:26379"
    REDOUBT_ROUTER_PASSWORD=secret
"""
ARCHIVE = "/mnt/backups/orders"


def on_machine(address, script):
    return re.sub(r"(redoubt[-/]node)\b", rf"\g<1>{SUFFIXES[address]}", script)


def wait_ok(guest):
    """Returns the status."""
    output = guest.wait("redoubt group status 10.0.0.1 --json", lambda output: json.loads(output)["copies"] == 3)
    return json.loads(output)


def codes(status):
    return [finding["code"] for finding in status["findings"]]


def start_group(boot, *lines):
    guest = boot()
    file, start, _ = blocks("docs/guide/getting-started.md", "2. Start three machines")
    text = file.body + "".join(f"{line}\n" for line in lines)
    guest.run(f"cat >> {file.path} <<'END'\n{text}END\n/opt/inside/three-machines.sh")
    for address in SUFFIXES:
        guest.run(on_machine(address, start.body))
    guest.run(f"echo '{ROUTER}' > /etc/default/redoubt-router; systemctl enable --now redoubt-router")
    assert codes(wait_ok(guest)) == []
    return guest


def start_client(guest, key="numbers"):
    return Client(guest, key, "127.0.0.1", 6400)


def test_a_reboot_loses_nothing(boot):
    guest = start_group(boot)
    client = start_client(guest)
    guest.shut_down()
    assert codes(wait_ok(guest.boot())) == []
    assert client.lost("10.0.0.2") == []
    assert start_client(guest, "later").errors() == []


@pytest.mark.parametrize("fsync", ["everysec", "always"])
def test_a_power_cut_loses_only_what_the_manual_says(boot, fsync):
    guest = start_group(boot, f"appendfsync {fsync}")
    # The files of the test's own set-up must survive.
    guest.run("sync")
    client = start_client(guest)
    client.wait_progress(50)
    guest.cut_power()
    status, lost, times = wait_ok(guest.boot()), client.lost("10.0.0.2"), client.acknowledged()
    if fsync == "always":
        assert (codes(status), lost) == ([], [])
    else:
        assert codes(status) == ["possible-loss"]
        assert all(max(times.values()) - times[number] < 2 for number in lost), lost
    guest.run("redoubt group verify --host 10.0.0.1")
    assert start_client(guest, "later").errors() == []


def test_a_master_that_the_kernel_kills_for_memory_is_replaced_and_restarted(boot):
    guest = start_group(boot)
    client, master = start_client(guest), wait_ok(guest)["master"].partition(":")[0]
    unit = on_machine(master, "redoubt-node")
    limit = f"/sys/fs/cgroup/system.slice/{unit}.service/memory.max"
    guest.run(f"echo 1M > {limit}")
    guest.wait(f"journalctl --dmesg --grep 'Killed process .*redoubt'; [ ! -e {limit} ] || echo max > {limit}")
    client.wait_progress()
    status = wait_ok(guest)
    assert codes(status) == [] and not status["master"].startswith(master)
    assert guest.run(f"systemctl show --property=NRestarts --value {unit}") == "1\n"
    assert (client.errors(), client.lost(master)) == ([], [])


def back_up_to_nfs(guest):
    """The guest is its own NFS server, which does not start with it."""
    fstab, recipe = blocks("docs/guide/backups.md", "A shared directory", **{"files.example.com": "10.0.0.1"})
    guest.run(f"""
        mkdir /backups /mnt/backups
        echo '/backups 10.0.0.0/24(rw,sync,no_root_squash,no_subtree_check)' > /etc/exports
        printf '[nfsd]\\ngrace-time=10\\nlease-time=10\\n' > /etc/nfs.conf
        systemctl start nfs-server
        echo '{fstab.body}' >> /etc/fstab
        mount /mnt/backups
    """)
    for address in SUFFIXES:
        guest.run(on_machine(address, recipe.body))
        wait_ok(guest)
    wait_backed_up(guest)


def wait_backed_up(guest):
    """Waits until the archive has every write so far."""
    guest.wait(f"redoubt backup restore {ARCHIVE} --until @{guest.time:.3f} --output $(mktemp -u)", seconds=180)
    guest.wait("redoubt group status 10.0.0.1 --json", lambda output: codes(json.loads(output)) == [])


def undo_flush(guest, client):
    guest.run("redoubt cli --login -h 10.0.0.3 flushall")
    guest.run(f"redoubt backup restore {ARCHIVE} --to 10.0.0.1:26379 --before-flush --yes")
    assert client.lost("10.0.0.2") == []
    guest.run(f"redoubt backup verify {ARCHIVE}")


def test_a_hung_share_disturbs_no_client_and_leaves_no_gap(boot):
    guest = start_group(boot)
    back_up_to_nfs(guest)
    client, rule = start_client(guest), "INPUT --protocol tcp --dport 2049 --jump DROP"
    guest.run(f"iptables --append {rule}; sleep 45")
    client.wait_progress()
    for address in SUFFIXES:
        guest.run(on_machine(address, "systemctl restart redoubt-node"), 300)
        wait_ok(guest)
    client.wait_progress()
    guest.run(f"iptables --delete {rule}")
    client.stop()
    wait_backed_up(guest)
    assert client.errors() == []
    assert not re.search(r"^gap ", guest.run(f"redoubt backup list {ARCHIVE}"), re.M)
    undo_flush(guest, client)


def test_the_machines_serve_after_a_boot_without_the_share(boot):
    guest = start_group(boot)
    back_up_to_nfs(guest)
    guest.shut_down()
    wait_ok(guest.boot())
    client = start_client(guest)
    client.wait_progress(100)
    client.stop()
    assert guest.run("! mountpoint --quiet /mnt/backups && ls --almost-all /mnt/backups") == ""
    guest.run("systemctl start nfs-server")
    wait_backed_up(guest)
    assert client.errors() == []
    undo_flush(guest, client)
