"""What can happen between the start of a move and its cutover (docs/guide/moving-in.md)."""

import os
import shutil
import subprocess
import time

import pytest
import redis

from harness import free_port, redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE, Machine, master_of, wait_whole
from test_node_from import address, follow, single, source, wait_note
from test_tls import certs  # noqa: F401

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full


def tool(*words, **variables):
    done = subprocess.run(
        [redoubt_binary(), *map(str, words)], env=ENVIRONMENT | {"REDISCLI_AUTH": PASSWORD} | variables, text=True,
        timeout=SETTLE, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )
    return done.returncode, done.stdout


def findings(machine, code):
    return [it for it in machine.status()["findings"] if it["code"] == code]


def wait_finding(machine, code):
    return wait_until(lambda: findings(machine, code), f"the status has {code}", SETTLE, 0.2)[0]


def write(old, machines, key):
    old.cmd("SET", key, 1)
    for it in machines:
        wait_until(lambda: it.at(it.data_port, "GET", key) == "1", f"{it.name} has {key}", SETTLE)


def test_scripts_of_the_source_are_hidden(world):
    old = source(world)
    [machine] = follow(world, address(old), count=1)
    assert machine.at(machine.port, "SCRIPT", "EXISTS", old.cmd("SCRIPT", "LOAD", "return 1")) == [0]


def test_the_status_warns_of_oom_after_the_cutover(world):
    old = source(world)
    [machine] = follow(world, address(old), "--maxmemory", "10mb", count=1)
    old.cmd("SET", "large", "x" * 12_000_000)
    wait_until(lambda: "WILL REFUSE WRITES" in machine.group("status", code=None), "the status warns", SETTLE, 0.3)


def test_data_outlives_three_empty_restarts_of_the_source(world):
    old = source(world)
    [machine] = follow(world, address(old), count=1)
    for key in "first", "second", "third":
        write(old, [machine], key)
        old.kill9()
        old.start()
    write(old, [machine], "last")
    advice = wait_finding(machine, "source-reset")["text"].split("`")[1].split()
    assert "MAY LACK KEYS" in machine.group("cutover", "--yes")
    assert tool(*advice[1:], "--yes")[0] == 0
    assert machine.cmd("EXISTS", "first", "last") == 2 and len(list(machine.data.glob("set-aside/source-*"))) == 3
    shutil.rmtree(machine.data / "set-aside")
    wait_until(lambda: not findings(machine, "source-reset"), "the warning ends", SETTLE)


@pytest.mark.parametrize("absent", [1, pytest.param(0, marks=FULL), pytest.param(2, marks=FULL)])
def test_the_group_goes_on_without_a_dead_source(world, absent):
    old = source(world)
    machines = follow(world, address(old))
    present, last = machines[absent:], machines[2]
    assert "reaches the source" in last.group("accept-loss", code=1)
    write(old, machines, "early")
    for machine in machines[:absent]:
        machine.kill9()
    write(old, present, "late")
    old.kill9()
    assert "accept-loss" in wait_finding(last, "blocked")["text"]
    assert ("must be stopped" in last.group("accept-loss", "--yes")) or not absent
    assert last.cmd("INCR", "late", timeout=SETTLE) == 2

    old.start()
    for machine in machines[:absent]:
        machine.start()
    wait_whole(machines)
    wait_finding(last, "possible-loss")
    wait_note(last, "accepts writes again")
    for machine in machines:
        machine.stop(timeout=SETTLE)
    wait_whole([machine.start() for machine in machines])
    assert [it.cmd("MGET", "early", "late") for it in machines] == [["1", "2"]] * 3
    assert (old.role_name(), old.cmd("DBSIZE")) == ("master", 0)


@FULL
def test_a_takeover_chooses_the_copy_with_most_writes(world):
    old = source(world)
    *behind, best = machines = follow(world, address(old))
    for machine in behind:
        machine.stop()
    write(old, [best], "late")
    old.kill9()
    for machine in behind:
        wait_finding(machine.start(), "blocked")
    behind[0].group("accept-loss", "--yes")
    assert master_of(machines) is best and behind[0].cmd("GET", "late") == "1"


@FULL
def test_another_name_is_accepted_only_for_the_same_source(world):
    old, stranger = source(world), source(world)
    [machine] = follow(world, address(old), count=1)
    write(old, [machine], "k")
    machine.stop()
    machine.args = ["--expect", 1, "--from", address(stranger)]
    assert "different sources" in machine.start().fails() and stranger.info("stats")["sync_full"] == "0"
    machine.args = ["--expect", 1, "--from", f"localhost:{old.port}"]
    wait_note(machine.start(), "Every machine has the data")
    machine.group("cutover", "--yes")
    assert machine.cmd("INCR", "k") == 2


@pytest.mark.parametrize("password", [None, pytest.param("older", marks=FULL)])
def test_logins_are_the_same_before_and_after_the_cutover(world, password):
    old = source(world, "user app on >word ~* +@all", password=password)
    [machine] = follow(world, f"redis://:{password}@{address(old)}" if password else address(old), count=1)
    logins = [[], ["wrong"], [PASSWORD], ["default", PASSWORD], ["app", "word"], [password or PASSWORD]]
    held = machine.raw(SETTLE)
    for count in 1, 2:
        replies = [str(machine.at(machine.port, "SET", "k", 1, login=it)).split()[0] for it in logins]
        assert replies == ["NOAUTH", "WRONGPASS", "OK", "OK", "OK", "OK"]
        assert machine.client(protocol=3).get("k") == "1" and held.command("INCR", "n") == count
        machine.group("cutover", "--yes")


@FULL
@pytest.mark.parametrize("was_empty", [True, False])
def test_a_source_that_is_never_read_is_reported(world, was_empty):
    machine = Machine(world, "--expect", 1).start()
    wait_whole([machine])
    if not was_empty:
        machine.cmd("SET", "k", 1)
    machine.args = ["--expect", 1, "--from", address(source(world))]
    for _ in range(2):
        machine.stop()
        machine.start()
        if was_empty:
            assert wait_finding(machine, "unread-source")["level"] == "failure"
        else:
            wait_note(machine, "was never read")
            wait_whole([machine])
        machine.wait_log("NOT READ" if was_empty else "was never read")
        machine.cmd("SET", "later", 1, timeout=SETTLE)
    machine.stop()
    machine.args = ["--expect", 1]
    wait_whole([machine.start()])


def stopped_redis(world):
    """The directory of a Redis whose AOF is newer than its RDB."""
    old = source(world, "appendonly yes")
    old.cmd("SET", "k", "older")
    old.cmd("SAVE")
    old.cmd("SET", "k", "newer")
    old.stop()
    os.utime(old.dir / "dump.rdb", (time.time() - 60,) * 2)
    return old.dir


@FULL
def test_a_directory_gives_the_newest_data_and_an_older_file_a_warning(world):
    folder = stopped_redis(world)
    paths = folder, folder / "dump.rdb", next(folder.glob("appendonlydir/*base*"))
    machines = [single(world, path).start() for path in paths]
    for machine, value, words in zip(machines, ["newer", "older", None], ["", "older than", "one part"], strict=True):
        wait_whole([machine])
        assert machine.cmd("GET", "k") == value
        assert ("MAY BE MISSING" in wait_note(machine, words)) == bool(words)
        machine.wait_log(words or "The group is ok")


def test_one_line_adopts_the_files_of_redis_or_starts_empty(world):
    used, new = machines = [Machine(world, "--expect", 1, "--adopt") for _ in range(2)]
    shutil.copytree(stopped_redis(world), used.data)
    used.file = [used.dir / "redis.conf"]
    used.file[0].write_text("daemonize yes\npidfile /run/redis/redis-server.pid\n")
    for count in 1, 2:
        for machine in [it.start() for it in machines]:
            assert "--from" not in str(wait_whole([machine]))
        assert [it.cmd("GET", "k") for it in machines] == ["newer", None]
        for machine in machines:
            assert machine.cmd("INCR", "starts") == count
            machine.stop()
    (new.dir / "password").write_text("another \n")
    new.password, new.variables = None, {"REDOUBT_PASSWORD_FILE": str(new.dir / "password")}
    wait_note(new.start(), "is not the group's password")
    assert "ends with spaces" in new.log()


@FULL
def test_an_adopted_configuration_without_an_aof_keeps_the_save_points_of_redis(world):
    machine = Machine(world, "--expect", 1, "--adopt", "--appendonly", "no").start()
    wait_whole([machine])
    assert machine.cmd("CONFIG", "GET", "save") == ["save", "3600 1 300 100 60 10000"]


@FULL
def test_the_plan_names_what_changes_and_the_fence_holds(world):
    old = source(world, "databases 32", "maxclients 900", "rename-command FLUSHALL ''", "replica-read-only no")
    reader = world.server("redis", f"replicaof {old.ip} {old.port}", f"masterauth {PASSWORD}")
    reader.wait_link_up()
    a, b, c = follow(world, address(old), "--maxclients", 500)
    unseen, seen = old.cmd("SCRIPT", "LOAD", "return 1"), b.cmd("SCRIPT", "LOAD", "return 2")
    assert a.cmd("EVALSHA", unseen, 0) == 1 and a.cmd("SCRIPT", "EXISTS", unseen) == [0]
    wait_note(a, unseen)
    output = a.group("cutover", "--yes")
    for words in "databases 32", "maxclients 900", "FLUSHALL", address(reader), "Memory: ", unseen:
        assert words in output
    with pytest.raises(redis.ReadOnlyError):
        old.client().set("late", 1)
    assert "NOPERM" in a.at(a.port, "FLUSHALL") and a.at(a.port, "ACL", "DRYRUN", "default", "FLUSHDB") == "OK"
    assert a.at(a.port, "ACL", "LIST")[0].endswith("+@all -flushall")
    assert [it.cmd("EVALSHA", seen, 0) for it in (a, b, c)] == [2] * 3
    master = master_of([a, b, c])
    master.kill9()
    assert (c if master is a else a).cmd("EVALSHA", seen, 0, timeout=SETTLE) == 2


@FULL
def test_a_fence_that_lets_writes_through_aborts_the_cutover(world):
    old = source(world, "replica-read-only no", "rename-command CONFIG ''")
    [machine] = follow(world, address(old), count=1)
    assert "replica-read-only" in machine.group("cutover", "--yes", code=1)
    assert machine.cmd("INCR", "n", timeout=SETTLE) == 1 and (old.role_name(), old.cmd("GET", "n")) == ("master", "1")


@FULL
def test_a_certificate_for_another_name_is_refused(world, certs):  # noqa: F811
    port, trust = free_port(), {"SSL_CERT_FILE": str(certs.ca.cert)}
    files = f"tls-cert-file {certs.server.cert}", f"tls-key-file {certs.server.key}"
    source(world, "bind 127.0.0.1 127.0.0.2", f"tls-port {port}", "tls-auth-clients no", *files)
    lines = [("127.0.0.2",), ("127.0.0.2", "--from-check-name", "no"), ("localhost",)]
    strict, lenient, right = machines = [single(world, f"rediss://{host}:{port}", *more) for host, *more in lines]
    for machine in machines:
        machine.variables = trust
        machine.start()
    assert "is not for 127.0.0.2" in strict.fails()
    for machine in lenient, right:
        wait_note(machine, "Every machine has the data")
    own_ca = "--cacert", certs.ca.cert
    choices = ([], False), (["--sni", "localhost"], True), (own_ca, True), ([*own_ca, "--check-name"], False)
    for options, works in choices:
        ping = "cli", "-h", "127.0.0.2", "-p", port, "--tls", *options, "ping"
        for line in ping, ["doctor", f"127.0.0.2:{port}", "--tls", *options]:
            assert ("is not for 127.0.0.2" not in tool(*line, **trust)[1]) == works, line


@FULL
@pytest.mark.root
def test_the_systems_bundle_vouches_only_for_the_right_name(world, certs):  # noqa: F811
    port, files = free_port(), (f"tls-cert-file {certs.server.cert}", f"tls-key-file {certs.server.key}")
    source(world, "bind 127.0.0.1 127.0.0.2", f"tls-port {port}", "tls-auth-clients no", *files)
    machine = single(world, f"rediss://127.0.0.2:{port}")
    script = f'unset SSL_CERT_FILE; mount --bind {certs.ca.cert} /etc/ssl/certs/ca-certificates.crt && exec "$@"'
    machine.command = lambda: ["unshare", "-m", "sh", "-c", script, "-", *Machine.command(machine)]
    assert "--from-check-name no" in machine.start().fails()
    machine.args += ["--from-check-name", "no"]
    wait_note(machine.start(), "Every machine has the data")


@FULL
@pytest.mark.root
def test_a_machine_serves_although_it_cannot_reach_its_announced_address(world):
    unused = f"{world.network.prefix}.254"
    machine = Machine(world, "--expect", 1, "--announce", unused, host=world.network.host()).start()
    wait_until(lambda: machine.at(machine.port, "SET", "k", 1) == "OK", "it serves", SETTLE)
    assert machine.at(machine.sentinel_port, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[0] == unused


@FULL
def test_a_machine_takes_the_port_of_its_source_and_a_file_leads_back(world):
    old = source(world)
    old.cmd("SET", "n", 1)
    usual, spare = old.port, free_port()
    old.cmd("CONFIG", "SET", "port", spare)
    machine = single(world, f"127.0.0.1:{spare}")
    machine.port = usual
    wait_note(machine.start(), "Every machine has the data")
    machine.group("cutover", "--yes")
    assert machine.cmd("INCR", "n") == 2

    back = world.server("redis", start=False)
    assert tool("cli", "-p", machine.data_port, "--rdb", back.dir / "dump.rdb")[0] == 0
    assert back.start().cmd("GET", "n") == "2"
