"""SIGHUP on a machine with TLS: new certificates never cut it off, and a change of CA still works."""

import shutil
import signal
import ssl
from pathlib import Path

import pytest

from harness import wait_until
from node_support import SETTLE, plan, wait_whole
from test_tls import make

pytestmark = pytest.mark.redoubt_only


def install(machine, own, *cas):
    shutil.copy(own.cert, machine.dir / "own.crt")
    shutil.copy(own.key, machine.dir / "own.key")
    (machine.dir / "ca.crt").write_text("".join(Path(ca.cert).read_text() for ca in cas))


def reload(machine, own, *cas):
    """Returns the line in which the machine says what it has done."""
    mark = machine.log_mark()
    install(machine, own, *cas)
    machine.send_signal(signal.SIGHUP)
    return machine.wait_log(r"Received SIGHUP: .*", mark, SETTLE).group(0)


def shows(machine, own):
    wanted = ssl.PEM_cert_to_DER_cert(Path(own.cert).read_text())
    ports = machine.port, machine.data_port, machine.sentinel_port
    return all(ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((machine.ip, port))) == wanted for port in ports)


def refusals(machine):
    return [note["text"] for note in machine.status()["notices"] if note["code"] == "refused-reload"]


@pytest.fixture
def scene(world):
    """A whole group under the old CA, and each CA with a certificate of its own."""
    old_ca, new_ca = make(world.dir, "old-ca"), make(world.dir, "new-ca")
    old, new = make(world.dir, "old", old_ca), make(world.dir, "new", new_ca)
    machines = plan(world)
    for machine in machines:
        install(machine, old, old_ca)
        for name, file in [("cert", "own.crt"), ("key", "own.key"), ("ca-cert", "ca.crt")]:
            machine.args += [f"--tls-{name}-file", machine.dir / file]
        machine.start()
    wait_whole(machines)
    return machines, (old, old_ca), (new, new_ca)


def test_files_that_would_cut_a_machine_off_are_refused(scene):
    machines, (old, old_ca), (new, new_ca) = scene
    for files, why in [
        ((new, old_ca), "fails the check"),
        ((new, old_ca, new_ca), "does not trust the CA of the new certificate"),
        ((new, new_ca), "The new CA file lacks the CA of"),
    ]:
        assert why in reload(machines[1], *files)
        wait_until(lambda why=why: any(why in text for text in refusals(machines[0])), "the note appears", SETTLE, 0.2)
        assert shows(machines[1], old)
    wait_whole(machines)
    assert "reloaded" in reload(machines[1], old, old_ca)
    wait_until(lambda: not refusals(machines[0]), "the note ends", SETTLE, 0.2)


@pytest.mark.parametrize("way", ["in-steps", "at-once"])
def test_a_group_changes_its_ca(scene, way):
    machines, (old, old_ca), (new, new_ca) = scene
    steps = [(old, old_ca, new_ca), (new, old_ca, new_ca)] if way == "in-steps" else []
    for files in [*steps, (new, new_ca)]:
        for machine in machines:
            reload(machine, *files)
    wait_until(lambda: all(shows(machine, new) for machine in machines), "all show the new certificate", SETTLE, 0.2)
    wait_until(lambda: not refusals(machines[0]), "no note remains", SETTLE, 0.2)
    machines[2].restart()
    wait_whole(machines)
