"""The verdict of `redoubt node`, as docs/guide/health.md describes it."""

import signal

import pytest

from group_shapes import Group
from harness import free_port, wait_until
from node_support import PASSWORD, SETTLE, found, master_of, plan, remarks, wait_whole
from sync_support import others, redoubt
from test_tls import make
from web import probe, scrape, value, wait_probe
from wire import encode

pytestmark = pytest.mark.redoubt_only


def start_with_http(machines):
    for machine in machines:
        machine.http = free_port()
        machine.args += ["--http-port", machine.http]
        machine.start()
    return machines


def wait_verdict(machine, state, *codes):
    def check():
        status = machine.status()
        if status["state"] != state or not {it["code"] for it in status["findings"]} >= set(codes):
            raise OSError(status)
        return status
    return wait_until(check, f"the group is {state} with {codes}", SETTLE, 0.2)


def test_the_log_is_that_of_one_server_and_a_last_machine_is_not_ready(world):
    machines = plan(world)
    machines[2].args += ["--loglevel", "verbose"]
    master = master_of(start_with_http(machines))
    for machine in machines:
        machine.wait_log("The group is ok", timeout=SETTLE)
        assert "Ready to accept connections" in machine.log()
        for routine in ("Redis is starting", "configuration saved", "Sync state no-record"):
            assert (routine in machine.log()) == (machine is machines[2])
    last, other = others(machines, master)
    wait_probe(last, "/readyz", "ok")
    master.pause()
    other.pause()
    wait_probe(last, "/readyz", "isolated")
    assert probe(last, "/healthz") == "ok"
    other.resume()
    master.resume()
    wait_whole(machines)
    wait_probe(last, "/readyz", "ok")


@pytest.mark.full
def test_a_master_with_a_full_disk_hands_over_and_every_tool_says_why(world):
    machines, disk = plan(world, "--error-grace", 3_600_000), world.disk("tmpfs", 16)
    hit, other = machines[2], machines[0]
    hit.data = disk.dir / "data"
    wait_whole(start_with_http(machines))
    other.group("switchover", "--to", hit.address)
    assert master_of(machines) is hit and other.at(other.port, "INCR", "n") == 1

    def has_handed_over():
        # The machine's own test may hold the last blocks for a moment.
        disk.fill()
        return other.status()["master"] not in (None, f"{hit.ip}:{hit.data_port}")
    wait_until(has_handed_over, "another machine is the master", SETTLE, 0.2)
    assert other.at(other.port, "INCR", "n") == 2
    wait_verdict(other, "degraded", "disk")
    assert "cannot write to its disk" in other.group("status", code=1)
    other.wait_log("cannot write to its disk")
    assert "can neither vote nor take over" in redoubt("doctor", other.address, "-a", PASSWORD).stdout
    samples = scrape(other, login=f":{PASSWORD}")
    assert (value(samples, "redoubt_group_ok"), value(samples, "redoubt_group_finding", 'code="disk"')) == (0, 1)
    assert all("CONFIG REWRITE" not in machine.log() for machine in machines)
    disk.fill().unlink()
    wait_whole(machines)


@pytest.mark.full
@pytest.mark.root
def test_the_client_port_hides_a_full_disk_of_the_master(world):
    machines, disk = plan(world), world.disk("tmpfs", 16)
    hit, other = machines[2], machines[0]
    hit.data = disk.dir / "data"
    wait_whole(start_with_http(machines))
    other.group("switchover", "--to", hit.address)
    first, *later = (other.raw(SETTLE) for _ in range(4))
    assert all(it.command("AUTH", PASSWORD) == b"OK" for it in (first, *later))
    disk.fill()
    first.send(encode("SET", "large", "x" * 2_000_000))
    hit.wait_log("No space left")
    requests = ["INCR", "a"], ["EVAL", "return redis.call('INCR', 'b')", 0], ["PING"]
    for connection, words in zip(later, requests, strict=True):
        connection.send(encode(*words))
    assert [it.read() for it in (first, *later)] == [b"OK", 1, 1, b"PONG"]


@pytest.mark.full
def test_a_machine_that_is_too_small_fails_the_status_and_is_passed_over(world):
    machines = found(world)
    master = master_of(machines)
    small, large = others(machines, master)
    small.stop()
    # Even an empty server takes more.
    small.args += ["--maxmemory", "100kb", "--replica-priority", 1]
    small.start().wait_log("has memory for 0.1 MB", timeout=SETTLE)
    wait_until(lambda: wait_verdict(master, "degraded", "memory")["copies"] == 3, "all are copies", SETTLE, 0.2)
    assert f":{large.port} " in master.group("switchover")
    assert large.at(large.port, "CONFIG", "SET", "maxmemory", "100mb") == "OK"
    wait_whole(machines)


@pytest.mark.full
def test_a_possible_loss_warns_until_it_is_confirmed(world):
    machines = found(world, "--appendfsync", "everysec")
    first = machines[0]
    assert "no possible loss" in first.group("confirm-loss")
    assert first.at(first.port, "INCR", "n") == 1
    for step in ("pause", "kill9", "start"):
        for machine in machines:
            getattr(machine, step)()
    wait_verdict(first, "ok", "possible-loss")
    assert "`redoubt group confirm-loss`" in first.group("status")
    first.group("status", "--strict", code=1)
    first.group("confirm-loss")
    for machine in machines:
        machine.stop()
        machine.start()
        wait_whole(machines)
    first.group("status", "--strict")


@pytest.mark.full
def test_a_machine_may_fail_as_soon_as_another_is_removed(world):
    machines = found(world, count=4)
    master = master_of(machines)
    removed, survivor, _ = others(machines, master)
    master.group("remove", removed.address)
    master.kill9()
    assert survivor.at(survivor.port, "INCR", "n") == 1
    removed.fails()


@pytest.mark.full
def test_a_certificate_near_its_end_warns_until_it_is_reloaded(world):
    ca = make(world.dir, "ca")
    own = make(world.dir, "own", ca, days=3)
    machines = found(world, "--tls-cert-file", own.cert, "--tls-key-file", own.key, "--tls-ca-cert-file", ca.cert)
    make(world.dir, "own", ca, days=90)
    assert "certificate that expires within 3 days" in machines[0].group("status", "--strict", code=1)
    for machine in machines:
        machine.send_signal(signal.SIGHUP)
    wait_until(lambda: not machines[0].status()["findings"], "the warning ends", SETTLE, 0.2)


def test_the_status_names_the_setting_that_keeps_a_machine_from_counting(world):
    group = Group(world, "three").start()
    group.plan("--replica-priority", 0).start()
    group.until("the machine is no member", lambda status: "not-member" in remarks(status))
    assert "its replica-priority is 0. Raise that if it should count." in group.run("status", code=1)
