"""What a machine does with its clients when it is isolated, stops or is full: docs/guide/connecting.md."""

import os
import resource
import signal
import socket
import subprocess

import pytest

from harness import Raw, free_port, redoubt_binary, wait_until
from network import sh
from node_support import ENVIRONMENT, PASSWORD, SETTLE, Machine, found, group, master_of, plan, wait_whole
from web import probe, wait_probe

pytestmark = pytest.mark.redoubt_only

FULL = "ERR max number of clients reached"


def found_with_http(world, *args):
    machines = plan(world, *args)
    for machine in machines:
        machine.http = free_port()
        machine.args += ["--http-port", machine.http]
    wait_whole([machine.start() for machine in machines])
    return machines


def listens(machine):
    with socket.socket() as attempt:
        return attempt.connect_ex((machine.ip, machine.port)) == 0


def field(machine, name):
    lines = machine.at(machine.data_port, "INFO").splitlines()
    return int(next(line for line in lines if line.startswith(f"{name}:")).partition(":")[2])


@pytest.mark.parametrize("role", ["replica", pytest.param("master", marks=pytest.mark.full)])
def test_an_isolated_machine_closes_its_client_port_until_it_has_contact(world, role):
    machines = found_with_http(world, "--isolation-timeout", 2)
    master = master_of(machines)
    alone = next(it for it in machines if (it is master) == (role == "master"))
    others, subscriber = [it for it in machines if it is not alone], alone.raw(SETTLE)
    subscriber.command("SUBSCRIBE", "news")
    for other in others:
        other.pause()
    assert subscriber.read_all() == b""
    wait_until(lambda: not listens(alone), "the port is closed", SETTLE)
    assert probe(alone, "/healthz") == "ok" != probe(alone, "/readyz")
    for other in others:
        other.resume()
    wait_until(lambda: alone.cmd("SET", "k", "v") == "OK", "it serves again", SETTLE)


def test_an_isolated_replica_closes_the_connections_to_its_data_port(world):
    machines = found(world)
    master = master_of(machines)
    alone = next(it for it in machines if it is not master)
    others, reader = [it for it in machines if it is not alone], alone.connect(alone.data_port)
    assert reader.command("AUTH", PASSWORD) == b"OK" and reader.command("GET", "session") is None
    for other in others:
        other.pause()
    assert reader.read_all() == b""
    assert "LOADING" in str(alone.connect(alone.data_port).command("AUTH", PASSWORD))
    for other in others:
        other.resume()
    wait_until(lambda: alone.at(alone.data_port, "EXISTS", "session") == 0, "it serves again", SETTLE)


@pytest.mark.full
@pytest.mark.root
def test_a_machine_that_has_lost_only_the_master_sends_its_clients_away(world):
    machines = [Machine(world, "--isolation-timeout", 2, host=world.network.host()) for _ in range(3)]
    for machine in machines:
        machine.peers = machines
    master = master_of([machine.start() for machine in machines])
    alone, other = (it for it in machines if it is not master)
    subscriber = alone.raw(SETTLE)
    subscriber.command("SUBSCRIBE", "news")
    sh("ip", "-n", master.host.namespace, "route", "add", "blackhole", alone.ip)
    assert subscriber.read_all() == b""
    wait_until(lambda: not listens(alone), "the port is closed", SETTLE)
    assert other.cmd("SET", "k", "v") == "OK"
    sh("ip", "-n", master.host.namespace, "route", "del", "blackhole", alone.ip)
    wait_until(lambda: alone.cmd("GET", "k") == "v", "it serves again", SETTLE)


@pytest.mark.full
@pytest.mark.root
def test_the_healthcheck_of_a_last_survivor_passes(world):
    machines = plan(world, "--isolation-timeout", 1)
    survivor = machines[0]
    binary, *words = survivor.command()
    survivor.command = lambda: ["unshare", "--pid", "--mount-proc", "--kill-child", binary, "container", *words]
    wait_whole([machine.start() for machine in machines])
    for other in machines[1:]:
        other.kill9()
    wait_until(lambda: not listens(survivor), "the port is closed", SETTLE)
    inside = ["nsenter", f"--pid=/proc/{survivor.pid}/ns/pid_for_children", f"--mount=/proc/{survivor.pid}/ns/mnt"]
    subprocess.run([*inside, binary, "healthcheck"], env=survivor.environment, check=True, timeout=SETTLE)


def test_only_a_polled_machine_gives_notice_of_its_stop(world):
    machines = found_with_http(world, "--shutdown-notice", 3600)
    polled, unpolled, _ = machines
    for _ in range(2):
        wait_probe(polled, "/readyz", "ok")
    polled.send_signal(signal.SIGTERM)
    wait_probe(polled, "/readyz", "shutting-down")
    assert polled.cmd("INCR", "hits") == 1
    assert unpolled.stop(timeout=SETTLE) == 0
    assert listens(polled)


def test_a_machine_that_missed_more_than_the_backlog_returns_with_a_partial_sync(world):
    machines = found(world, "--repl-backlog-size", "64kb", "--maxmemory", "200mb", "--loglevel", "verbose")
    master = master_of(machines)
    away, other = (it for it in machines if it is not master)
    away.stop()
    for machine in master, other:
        machine.wait_log("extends its backlog(?![\\s\\S]*releases its)", timeout=SETTLE)
    for _ in range(20):
        master.cmd("SET", "k", os.urandom(100_000))
    master.cmd("CONFIG", "SET", "slowlog-max-len", 100)
    wait_until(lambda: field(other, "repl_backlog_histlen") > 2_000_000, "a successor would have the writes too")
    full_syncs = field(master, "sync_full")
    away.start()
    wait_whole(machines)
    assert field(master, "sync_full") == full_syncs
    wait_until(lambda: field(master, "repl_backlog_histlen") < 500_000, "the memory is free again")


def fill(machine, port, leaked):
    """Opens connections, as a library does, until one is refused."""
    for _ in range(600):
        connection = Raw(machine.ip, port)
        for words in ("AUTH", PASSWORD), ("CLIENT", "SETINFO", "LIB-NAME", "leak"):
            if (reply := connection.command(*words)) != b"OK":
                assert reply == FULL or "open file limit" in reply
                return connection.close()
        leaked.append(connection)
    pytest.fail("no client was refused")


@pytest.mark.full
@pytest.mark.parametrize("limit", ["maxclients", "descriptors"])
def test_leaked_connections_lock_out_neither_machines_nor_operators(world, limit):
    machines = plan(world, *["--maxclients", 40] * (limit == "maxclients"))
    for machine in machines * (limit == "descriptors"):
        # Root could raise its hard limit.
        prefix = ["prlimit", "--nofile=512"] + ["setpriv", "--bounding-set=-sys_resource"] * (os.geteuid() == 0)
        machine.command = (prefix + machine.command()).copy
    master = master_of([machine.start() for machine in machines])
    assert limit == "maxclients" or resource.prlimit(master.pid, resource.RLIMIT_NOFILE)[0] == 512
    (restarted, other), leaked = (it for it in machines if it is not master), []
    restarted.stop()
    for machine in master, other:
        for port in machine.port, machine.data_port, machine.sentinel_port:
            fill(machine, port, leaked)
    # These never say who they are.
    leaked += [Raw(master.ip, master.data_port) for _ in range(50)]
    restarted.start()
    wait_whole(machines)
    assert "3 copies" in group("status", master.address, code=None, REDOUBT_PASSWORD=PASSWORD)
    doctor = subprocess.run(
        [redoubt_binary(), "doctor", master.address], env={**ENVIRONMENT, "REDISCLI_AUTH": PASSWORD},
        capture_output=True, text=True, timeout=SETTLE,
    )
    assert doctor.stdout and "max number" not in doctor.stdout + doctor.stderr
    assert "lib-name=leak" in master.at(master.data_port, "CLIENT", "LIST")
    assert leaked[0].command("SET", "k", "v") == b"OK"
    for connection in leaked:
        connection.close()
    wait_until(lambda: other.cmd("GET", "k") == "v", "clients get in again")
