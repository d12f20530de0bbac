"""Every tool shows the same verdict, and the command that a finding names makes that finding go."""

import functools
import json
import re

import pytest

from copies_support import own, plant_wrong_value
from group_shapes import Group
from harness import PRODUCT, wait_until
from node_support import PASSWORD, SETTLE
from sync_support import kill_all, redoubt
from web import Api, probe, scrape, value

pytestmark = pytest.mark.redoubt_only
GRADES = {"failure": "(RISK|BROKEN)", "warning": "advice", "note": "note"}


@pytest.fixture(params=["three", "shards"])
def group(request, world):
    return Group(world, request.param, "--rdbchecksum", "no").start()


def findings(status):
    return status["findings"] + status["notices"]


def wait_finding(group, code, words=""):
    def matching(status):
        return [it for it in findings(status) if it["code"] == code and words in it["text"]]

    return matching(group.until(f"it finds {code} with '{words}'", matching))[0]


def wait_gone(group, code, words=""):
    def has_gone(status):
        return all(it["code"] != code or words not in it["text"] for it in findings(status))

    group.until(f"{code} has gone", has_gone)


def kinds(found):
    return {(it["level"], it["code"]) for it in found}


def metric_kinds(samples):
    names = "\n".join(samples)
    notes = {("note", code) for code in re.findall(r'redoubt_group_note\{code="(.*?)"', names)}
    return notes | set(re.findall(r'redoubt_group_finding\{level="(.*?)",code="(.*?)"', names))


@functools.cache
def console_of(machine, _pid):
    """One session for each process."""
    return Api(machine.http).login(password=PASSWORD)


def wait_tools_agree(group, state):
    """`group status`, `doctor`, the console and every machine's metrics and probe. Each looks at another moment."""
    first = group.running()[0]
    console = console_of(first, first.process.pid)

    def compare():
        status, page = first.status(), console.wait("state")
        assert status["state"] == state
        [shown] = [it["status"] for it in (page, *page["groups"]) if it["status"]] or [{}]
        assert (shown.get("state"), kinds(shown.get("findings", []))) == (state, kinds(findings(status)))
        doctor = redoubt("doctor", first.address, "-a", PASSWORD)
        assert f"  verdict {state}\n" in doctor.stdout and doctor.returncode == int(state != "ok"), doctor.stdout
        for it in findings(status):
            assert re.search(f"{GRADES[it['level']]} +{re.escape(it['text'][:20])}", doctor.stdout)
        for machine in group.running():
            samples = scrape(machine, login=f":{PASSWORD}")
            assert value(samples, "redoubt_group_ok") == (state == "ok")
            assert metric_kinds(samples) == kinds(findings(status))
            assert value(samples, "redoubt_ready") == (probe(machine, "/readyz") == "ok")
        group.run("status", "--strict", code=int(bool(status["findings"])))

    def agree():
        try:
            compare()
        except AssertionError as difference:
            raise OSError(difference) from difference
        return True

    wait_until(agree, f"every tool says {state}", SETTLE, 0.3)


def follow(group, code, verb, *options, state=None, words="", **variables):
    """Runs a finding's command as it is printed. With `state`, every tool must show that first."""
    text = wait_finding(group, code, f"`redoubt group {verb}")["text"]
    if state:
        wait_tools_agree(group, state)
    group.run(*re.search(f"`redoubt group ({verb}.*?)`", text)[1].split(), *options, **variables)
    wait_gone(group, code, words)


def make_replica_differ(group):
    master, odd, *_ = group.members()
    master.cmd("HSET", "order", "state", "right")
    plant_wrong_value(odd)
    group.settle()
    return odd


def test_a_master_with_wrong_data_hands_over_and_sets_its_data_aside(group):
    odd = make_replica_differ(group)
    group.run("switchover", "--to", odd.address)
    group.settle()
    assert odd.cmd("HGET", "order", "state") == "wrong" and "hands over to" in group.run("verify", code=1)
    wait_gone(group, "differing")
    assert odd.cmd("HGET", "order", "state") == "right"

    kept = re.search(r"set aside (\S+rdb)", wait_finding(group, "set-aside", "`redoubt backup restore`")["text"])[1]
    wait_tools_agree(group, "ok")
    odd.cmd("DEL", "order")
    restored = redoubt("backup", "restore", kept, "--to", odd.address, "-a", PASSWORD, "--yes")
    assert odd.cmd("HGET", "order", "state") == "wrong", restored
    (odd.data / "set-aside").rename(odd.dir / "kept")
    wait_gone(group, "set-aside")


@pytest.mark.full
def test_a_wrong_replica_that_writes_need_is_repaired_by_the_printed_minimum(group):
    make_replica_differ(group)
    group.run("set", "sync-min-copies", 3)
    group.run("verify", code=1)
    follow(group, "differing", "set", state="degraded")


@pytest.mark.full
def test_two_machines_that_differ_go_on_with_the_trusted_one(world):
    group = Group(world, "one", "--rdbchecksum", "no", spares=1).start()
    # The hardest case: the machine with the only vote has the wrong data.
    group.run("switchover")
    odd = make_replica_differ(group)
    group.run("verify", code=1)
    wait_finding(group, "differing", "move its directory away")
    odd.stop()
    odd.data.rename(odd.dir / "kept")
    odd.peers = group.running()
    odd.start()
    group.settle()
    assert own(odd, "HGET", "order", "state") == "right"


@pytest.mark.full
def test_the_advice_on_settings(group):
    group.run("set", "sync-min-copies", 3)
    follow(group, "min-copies", "set", state="ok")
    if not group.has_shards:
        group.run("set", "replication-mode", "async")
        follow(group, "async", "set")
        group.settle()
    group.run("set", "sync-min-copies", 3)
    next(it for it in group.members()[1:] if it is not group.machines[0]).kill9()
    follow(group, "blocked", "set", state="blocked")


@pytest.mark.full
def test_the_advice_on_absent_and_replaced_machines(group):
    group.add()
    wait_tools_agree(group, "ok")
    for code in "replaced", "old-secret":
        lost = group.members()[1]
        lost.kill9()
        lost.wipe()
        lost.start()
        group.settle()
        if code == "old-secret":
            group.run("password", REDOUBT_NEW_PASSWORD=PASSWORD)
        follow(group, code, "remove", state="ok")
    group.members()[1].kill9()
    follow(group, "absent", "remove", state="degraded")
    group.settle()


@pytest.mark.full
def test_the_advice_after_the_loss_of_most_machines(group):
    *lost, survivor = group.members()
    survivor.cmd("SET", "k", "v")
    kill_all(lost)
    wait_finding(group, "blocked", "accept-loss")
    assert "group remove" not in group.run("status", code=1)
    follow(group, "blocked", "accept-loss", "--yes")
    for machine in lost:
        machine.wipe()
        machine.start()
    group.settle()
    follow(group, "possible-loss", "confirm-loss", state="ok")
    assert survivor.cmd("GET", "k") == "v"


@pytest.mark.full
def test_the_advice_after_the_loss_of_a_shard(world):
    group = Group(world, "shards", shards=2).start()
    kill_all(group.members(2))
    follow(group, "blocked", "accept-loss", "--yes")


@pytest.mark.full
def test_the_advice_during_a_move(world):
    source = world.server(PRODUCT, f"requirepass {PASSWORD}")
    group = Group(world, "three", "--from", f"{source.ip}:{source.port}")
    for machine in group.machines:
        machine.start()
    wait_finding(group, "cutover", "`redoubt group cutover`")
    follow(group, "moving-in", "cutover", "--yes")
    wait_tools_agree(group, "ok")
    wait_gone(group, "cutover")


@pytest.mark.full
def test_the_advice_to_set_a_first_password(world):
    group = Group(world, "one")
    [machine] = group.machines
    machine.password = None
    group.start()
    machine.cmd("ACL", "SETUSER", "default")
    machine.stop()
    machine.password = PASSWORD
    machine.start()
    follow(group, "no-password", "password", REDOUBT_NEW_PASSWORD=PASSWORD)


@pytest.mark.full
def test_the_only_machine_is_never_told_to_give_up_its_data(world):
    group = Group(world, "one", spares=1).start()
    first, second = group.machines
    first.cmd("SET", "k", "v")
    second.kill9()
    group.run("remove", second.address)
    login = f"__member-{json.loads((second.data / 'redoubt-machine').read_text())['id']:016x}", "revoked"
    assert "WRONGPASS" in str(first.at(first.sentinel_port, "PING", login=login))
    # A comparison takes steps of the machine, which has then seen that call.
    group.run("verify")
    assert "directory" not in group.run("status")

    first.stop()
    (first.data / "redoubt-machine").write_text("{")
    assert "Move this directory away, and keep it" in first.start().fails(1)
    first.args += ["--from", first.data.rename(first.dir / "kept") / "appendonlydir"]
    first.start()
    group.settle()
    assert first.cmd("GET", "k") == "v"


def test_a_master_that_refuses_new_data_is_named(group):
    machine = group.machines[0]
    assert machine.cmd("CONFIG", "SET", "maxmemory", "100kb") == "OK"
    wait_finding(group, "out-of-memory", "raise maxmemory")
    assert machine.cmd("CONFIG", "SET", "maxmemory", "75%") == "OK"
    wait_gone(group, "out-of-memory")


def test_doctor_accepts_a_replica_for_reports_and_the_status_names_a_priority(world):
    group = Group(world, "three").start()
    master = group.members()[0]
    lines = [f"replicaof {master.ip} {master.data_port}", f"masterauth {PASSWORD}", f"requirepass {PASSWORD}"]
    reports = world.server("redoubt", *lines, password=PASSWORD)
    wait_finding(group, "other-server")
    for _ in "running", "down":
        doctor = redoubt("doctor", master.address, "-a", PASSWORD)
        assert doctor.returncode == 0 and "3 data node(s)" in doctor.stdout, doctor.stdout
        if reports.alive():
            reports.kill9()
    group.plan("--replica-priority", 0).start()
    wait_finding(group, "no-copy", "replica-priority")
