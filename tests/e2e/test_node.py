"""`redoubt node` and `redoubt group`, as docs/guide/node.md describes them."""

import json
import shutil
import signal
import ssl
import stat
import subprocess

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from backup_support import Archive
from harness import PATIENCE, Raw, RespError, encode, free_port, redoubt_binary, wait_until
from node_support import (
    ENVIRONMENT, PASSWORD, SETTLE, Jobs, Machine, found, group, master_of, plan, remarks, wait_whole,
)
from sync_support import others, redoubt
from test_tls import certs  # noqa: F401
from test_up import Up
from web import Api, probe, request, scrape, value, wait_probe

pytestmark = pytest.mark.redoubt_only
ACCEPTED, REFUSED = ["PONG"] * 3, ["WRONGPASS"] * 3


def plain(machines):
    return lambda turn: machines[turn % len(machines)].client(retry=Retry(NoBackoff(), 0))


def wait_logins(machines, expected, *login):
    for machine in machines:
        wait_until(lambda machine=machine: machine.logins(*login) == expected, f"{machine.name} says {expected}")


@pytest.mark.core
def test_a_group_keeps_its_data_users_and_settings_through_a_crash_and_a_lost_disk(world):
    machines = found(world, "--open-sentinel")
    assert [machine.cmd("INCR", "n") for machine in machines] == [1, 2, 3]
    assert machines[1].cmd("ACL", "SETUSER", "shop", "on", ">shop-secret", "~*", "+@all", "-@admin") == "OK"
    assert machines[2].cmd("CONFIG", "SET", "maxmemory", "100mb") == "OK"
    assert machines[0].cmd("ACL", "USERS") == ["default", "shop"]
    assert stat.S_IMODE((machines[0].data / "redoubt-machine").stat().st_mode) == 0o600
    old = master_of(machines)
    old.kill9()
    rest = others(machines, old)
    assert [machine.cmd("GET", "n") for machine in rest] == ["3", "3"]
    assert "does not answer" in rest[0].group("status", code=1)

    old.wipe()
    old.start()
    assert "was replaced" in remarks(wait_whole(machines))
    wait_logins(machines, ACCEPTED, "shop", "shop-secret")
    assert old.at(old.data_port, "CONFIG", "GET", "maxmemory")[1] == str(100 << 20)
    sentinels = Sentinel([(machine.ip, machine.sentinel_port) for machine in machines], socket_timeout=PATIENCE)
    assert sentinels.master_for("mymaster", username="shop", password="shop-secret").incr("n") == 4
    # Neither an application nor a client without a login can steer the group.
    for login in (["shop", "shop-secret"], []):
        for words in (["GROUP", '"Status"'], ["FAILOVER", "mymaster"], ["SET", "mymaster", "quorum", 1]):
            assert old.at(old.sentinel_port, "SENTINEL", *words, login=login).startswith("NOPERM")
    assert "refuses the login" in group("status", old.address, code=1, REDOUBT_PASSWORD="wrong")
    assert "3 copies on 3 machines" in group("status", old.address, REDOUBT_PASSWORD=PASSWORD)
    assert all(PASSWORD not in machine.log() for machine in machines)


@pytest.mark.full
def test_a_shutdown_in_async_mode_recalls_blocked_pops(world):
    machines = found(world)
    machines[0].group("set", "replication-mode", "async")
    master = master_of(machines)
    leaving = others(machines, master)[0]
    connection = leaving.raw()
    assert connection.command("AUTH", PASSWORD) == b"OK"
    connection.send(b"BLPOP jobs 0\r\n")
    wait_until(lambda: master.info("clients")["blocked_clients"] == "1", "it blocks")
    assert leaving.stop() == 0
    assert master.info("clients")["blocked_clients"] == "0"
    assert master.cmd("RPUSH", "jobs", 1) == master.cmd("LLEN", "jobs") == 1


def test_a_rolling_restart_loses_and_doubles_no_job(world):
    machines = found(world)
    jobs = Jobs(world, plain(machines))
    for machine in [master_of(machines), *machines[:2]]:
        jobs.wait_progress()
        assert machine.stop() == 0
        jobs.wait_progress()
        machine.start()
        wait_whole(machines)
    assert jobs.finish(machines[0].client()) == list(range(jobs.pushed))


def test_bad_options_are_explained(world):
    def refusal(*words, **variables):
        command = [redoubt_binary(), "node", "--dir", world.dir / "unused", *words]
        env = {**ENVIRONMENT, **variables}
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 78 and not (world.dir / "unused").exists()
        return done.stderr

    assert "redoubt up --node" in refusal()
    assert "REDOUBT_PASSWORD" in refusal("--peers", "127.0.0.1,127.0.0.2,127.0.0.3")
    assert "backup" in refusal("--peers", "127.0.0.1", "--backup-to", "ftp://x", REDOUBT_PASSWORD="x")


@pytest.mark.full
def test_no_group_is_founded_from_bad_input(world):
    short, (a, b, c) = plan(world, count=2), plan(world)
    b.peers = [a, b, f"127.0.0.1:{free_port()}"]
    used = plan(world)[0]
    used.data.mkdir()
    (used.data / "dump.rdb").write_text("precious")
    for machine in [*short, a, b, c, used]:
        machine.start()
    assert all("at least three" in machine.fails() for machine in short)
    assert "holds data" in used.fails() and (used.data / "dump.rdb").read_text() == "precious"
    a.wait_log("peer lists disagree")
    assert "has no group yet" in a.group("status", code=1, REDOUBT_PASSWORD=PASSWORD)

    b.kill9()
    b.peers, b.password = a.peers, "wrong"
    assert "Wrong password" in b.start().fails()
    b.password = PASSWORD
    b.start()
    wait_whole([a, b, c])


@pytest.mark.full
def test_a_copied_volume_a_wrong_password_and_another_group_change_nothing(world):
    machines, strangers = found(world), found(world)
    machines[0].cmd("SET", "whose", "ours")
    strangers[0].cmd("SET", "whose", "theirs")
    extra = Machine(world)
    extra.peers = machines
    shutil.copytree(machines[1].data, extra.data)
    assert "is a copy" in extra.start().fails()
    extra.wipe()
    extra.password = "wrong"
    assert "Wrong password" in extra.start().fails()
    extra.password, extra.peers = PASSWORD, [machines[0], strangers[0], extra]
    assert "two groups" in extra.start().fails()
    extra.data, extra.peers = machines[0].data, machines
    assert "Another `redoubt node` uses" in extra.start().fails(1)

    machines[2].stop()
    machines[2].peers = strangers
    machines[2].start().wait_log("belongs to another group")
    assert "another group" in machines[0].group("add", strangers[0].address, code=1, REDOUBT_PASSWORD=PASSWORD)
    for members, whose in [(machines, "ours"), (strangers, "theirs")]:
        assert len(wait_whole(members)["machines"]) == 3
        assert [machine.cmd("GET", "whose") for machine in members] == [whose] * 3


@pytest.mark.full
def test_machines_are_added_and_removed_and_the_master_is_moved(world):
    machines = found(world)
    first, jobs = machines[0], Jobs(world, plain(machines))
    assert "at least three" in first.group("remove", machines[1].address, code=1)
    assert "not blocked" in first.group("accept-loss", code=1)
    # Its own peers do not lead to the group.
    new = plan(world)[0].start()
    new.wait_log("Waiting for")
    assert "4 machines" in group("add", new.address, "--host", first.address, REDOUBT_PASSWORD=PASSWORD)
    machines.append(new)
    assert str(new.port) in first.group("switchover", "--to", new.address)
    assert master_of(machines) is new
    first.group("switchover")
    old = master_of(machines)
    assert old is not new

    secret = json.loads((old.data / "redoubt-machine").read_text())
    login = f"__member-{secret['id']:016x}", secret["secret"]
    assert new.logins(*login) == ACCEPTED
    assert "3 machines" in new.group("remove", old.address)
    assert "was removed" in old.fails() and "was removed" in old.start().fails()
    machines.remove(old)
    wait_logins(machines, REFUSED, *login)
    wait_until(lambda: new.info("replication")["sync_voters"] == "3", "its vote is gone")
    jobs.wait_progress()
    assert jobs.finish(new.client()) == list(range(jobs.pushed))


@pytest.mark.full
def test_a_blocked_group_names_the_command_that_ends_it(world):
    machines = found(world)
    machines[0].cmd("SET", "k", "v")
    master = master_of(machines)
    survivor, lost = others(machines, master)
    master.group("set", "sync-min-copies", 3)
    lost.kill9()
    master.wait_log("`redoubt group set sync-min-copies 1`")
    assert "sync-min-copies" in survivor.group("set", "sync-min-copies", "many", code=1)
    group("set", "sync-min-copies", "auto", "--host", survivor.address, REDOUBT_PASSWORD=PASSWORD)
    assert survivor.cmd("SET", "k", "w") == "OK"

    for machine in (master, survivor):
        machine.kill9()
    survivor.start().wait_log("`redoubt group accept-loss`", survivor.log_mark())
    assert "accept-loss" in group("status", survivor.address, code=1, REDOUBT_PASSWORD=PASSWORD)
    # It cannot know whether the others have revoked the password.
    assert "--dir" in group("accept-loss", survivor.address, code=1, REDOUBT_PASSWORD=PASSWORD)
    assert "NOPERM" in str(survivor.at(survivor.sentinel_port, "SENTINEL", "FAILOVER", "mymaster", "ACCEPT-LOSS"))
    assert "revoked" in str(survivor.at(survivor.sentinel_port, "SENTINEL", "GROUP", '{"Remove": 1}'))
    survivor.group("accept-loss", "--yes")
    assert survivor.cmd("GET", "k") == "w"
    for machine in (master, lost):
        machine.wipe()
        machine.start()
    assert len(wait_whole(machines)["machines"]) == 3


@pytest.mark.full
def test_a_replica_that_survives_alone_names_the_command_too(world):
    machines = found(world)
    machines[0].cmd("SET", "k", "v")
    master = master_of(machines)
    survivor, lost = others(machines, master)
    mark = survivor.log_mark()
    for machine in (master, lost):
        machine.kill9()
    survivor.wait_log("`redoubt group accept-loss`", mark)
    status = survivor.group("status", code=1)
    assert "accept-loss" in status and "group remove" not in status
    assert "accept-loss" in survivor.group("remove", master.address, code=1)
    survivor.group("accept-loss", "--yes")
    assert survivor.cmd("GET", "k") == "v"


@pytest.mark.full
def test_the_password_changes_with_an_overlap_and_is_reset_through_the_directory(world):
    machines = found(world)
    first, second, away = machines
    away.stop()
    change = ["password", "--host", first.address]
    assert "3600 s" in group(*change, REDOUBT_PASSWORD=PASSWORD, REDOUBT_NEW_PASSWORD="second")
    for password in (PASSWORD, "second"):
        wait_logins([first, second], ACCEPTED, password)
    assert "stays valid" in first.group("status", code=1)
    group(*change, "--overlap", "2s", REDOUBT_PASSWORD="second", REDOUBT_NEW_PASSWORD="third")
    for password in (PASSWORD, "second"):
        wait_logins([first, second], REFUSED, password)

    # It still has the first password in its variable, and in its files.
    away.start()
    assert wait_until(lambda: away.at(away.sentinel_port, "PING"), "it answers").startswith("WRONGPASS")
    wait_whole(machines)
    wait_logins([away], REFUSED, PASSWORD)
    second.group("password", "--overlap", 0, REDOUBT_NEW_PASSWORD="fourth")
    for machine in machines:
        machine.send_signal(signal.SIGTERM)
    for machine in machines:
        assert machine.stop() == 0
        machine.start()
    wait_whole(machines)
    wait_logins(machines, ACCEPTED, "fourth")
    for password in (PASSWORD, "third"):
        wait_logins(machines, REFUSED, password)


@pytest.mark.full
def test_one_set_of_options_gives_every_port_tls_with_metrics_console_and_backup(world, certs):  # noqa: F811
    archive = Archive(world)
    machines = plan(world, "--backup-to", archive.location)
    for machine in machines:
        machine.http = free_port()
        machine.config_path.write_text(
            f"http-port {machine.http}\ntls-cert-file {certs.server.cert}\ntls-key-file {certs.server.key}\n"
            f"tls-ca-cert-file {certs.ca.cert}\n"
        )
        machine.file = [machine.config_path]
    first, context = machines[0], ssl.create_default_context(cafile=certs.ca.cert)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    text = first.config_path.read_text()
    first.start()
    wait_until(lambda: request(first.http, "/readyz", tls=context).text == "no-group\n", "it waits for its peers")
    for machine in machines[1:]:
        machine.start()
    wait_whole(machines)

    for port in (first.port, first.data_port, first.sentinel_port):
        assert first.client(port=port, ssl=True, ssl_ca_certs=certs.ca.cert, ssl_check_hostname=False).ping()
    assert first.client(ssl=True, ssl_ca_certs=certs.ca.cert, ssl_check_hostname=False).set("k", "v")
    assert "--cacert" in group("status", first.address, code=1, REDOUBT_PASSWORD=PASSWORD)
    group("status", first.address, "--cacert", certs.ca.cert, REDOUBT_PASSWORD=PASSWORD)
    assert request(first.http, "/readyz", tls=context).status == 200
    assert request(first.http, "/metrics", tls=context).status == 401
    lines = request(first.http, "/metrics", tls=context, login=f":{PASSWORD}").text.splitlines()
    series = [line.rsplit(" ", 1)[0] for line in lines if not line.startswith("#")]
    assert len(series) == len(set(series))
    samples = scrape(first, tls=context, login=f":{PASSWORD}")
    names = "redoubt_group_copy", "redoubt_sync_copies", "redoubt_sentinel_sync_voter", "redoubt_router_master_up"
    assert [value(samples, name) for name in names] == [1, 3, 1, 1]
    console = Api(first.http, tls=context).login(password=PASSWORD)
    console.wait("state", lambda state: str(first.data_port) in json.dumps(state))

    archive.wait_current()
    writer = wait_until(lambda: [it for it in machines if "Writing the archive" in it.log()], "one machine writes")
    assert len(writer) == 1
    writer[0].kill9()
    archive.wait_current()
    other = others(machines, writer[0])[0]

    def is_fresh():
        age = value(scrape(other, tls=context, login=f":{PASSWORD}"), "redoubt_backup_age_seconds")
        return age is not None and 0 <= age < 60
    wait_until(is_fresh, "the backup's age is a metric")
    assert "s old" in redoubt("doctor", other.address, "-a", PASSWORD, "--tls", "--cacert", certs.ca.cert).stdout
    assert first.config_path.read_text() == text


@pytest.mark.full
def test_router_buffers_do_not_count_as_data_and_doctor_finds_nothing(world):
    machines = plan(world)
    for machine in machines:
        machine.http = free_port()
        machine.args += ["--http-port", machine.http]
        machine.start()
    master = master_of(machines)
    wait_probe(master, "/readyz", "ok")
    assert probe(master, "/master") == "ok"
    before, client = int(master.info("memory")["used_memory"]), master.raw()
    client.send(encode("SET", "k", b"x" * (100 << 20))[:-100])
    metric, login = "redoubt_router_buffered_bytes", f":{PASSWORD}"
    wait_until(lambda: value(scrape(master, login=login), metric) > 99 << 20, "the router holds the request")
    assert int(master.info("memory")["used_memory"]) < before + (10 << 20)
    client.close()
    master.group("switchover")

    def is_healthy():
        report = redoubt("doctor", master.address, "-a", PASSWORD).stdout
        if "sync mode: 3 copies" not in report or any(grade in report for grade in ("BROKEN", "RISK", "advice")):
            raise OSError(report)
        return True
    wait_until(is_healthy, "doctor finds nothing", every=0.5)


@pytest.mark.full
@pytest.mark.root
def test_machines_find_their_own_addresses_and_return_at_new_ones(world):
    hosts = [world.network.host() for _ in range(5)]
    machines = [Machine(world, host=host) for host in hosts[:3]]
    for machine in machines:
        machine.peers = machines
        machine.start()
    assert {it["host"] for it in wait_whole(machines)["machines"]} == {host.ip for host in hosts[:3]}
    machines[0].cmd("SET", "k", "v")
    for machine in machines:
        machine.stop()
    for machine, host in zip(machines, [hosts[1], hosts[3], hosts[4]], strict=True):
        machine.host, machine.ip = host, host.ip
    for machine in machines:
        machine.start()
    assert {it["host"] for it in wait_whole(machines)["machines"]} == {machine.ip for machine in machines}
    assert [machine.cmd("GET", "k") for machine in machines] == ["v"] * 3


@pytest.mark.full
@pytest.mark.parametrize("kind, mode", [("redis", "async"), ("redoubt", "async"), ("redoubt", "sync")])
def test_a_sentinel_group_moves_in_under_load(world, kind, mode):
    lines = ["replication-mode sync"] if mode == "sync" else []
    old = world.group([kind] * 3, [kind] * 3, password=PASSWORD, down_after=3000, name="orders", data_lines=lines)
    old.wait_voting()
    machines = plan(world, "--name", "orders", "--open-sentinel")
    # Each machine takes the ports of the servers that it replaces.
    for machine, node, sentinel in zip(machines, old.data, old.sentinels, strict=True):
        machine.port, machine.sentinel_port = node.port, sentinel.port
    sentinels = Sentinel([(it.ip, it.port) for it in old.sentinels], socket_timeout=5, retry=Retry(NoBackoff(), 0))
    master = sentinels.master_for("orders", password=PASSWORD)
    jobs = Jobs(world, lambda _: master)

    def move(index):
        jobs.wait_progress()
        for server in (old.sentinels[index], old.data[index]):
            server.stop()
        machines[index].start()
        status = wait_whole([machine for machine in machines[::-1] if machine.process])
        assert status["mode"] == mode or index == 0
        jobs.wait_progress()

    move(2)
    assert machines[2].cmd("PING") == "PONG"
    assert "Nothing was changed" in machines[2].at(machines[2].port, "ACL", "SETUSER", "early")
    posing = Raw(machines[2].ip, machines[2].port)
    assert isinstance(posing.command("CLIENT", "SETNAME", "sentinel-1234-cmd"), RespError)
    move(1)
    assert "moving in" in machines[1].group("password", code=1, REDOUBT_NEW_PASSWORD="early")
    machines[1].group("switchover")
    for machine in machines[1:]:
        assert "Nothing was changed" in machine.at(machine.port, "ACL", "SETUSER", "early")
    move(0)
    wait_until(lambda: not machines[0].status()["moving_in"], "the move is over", SETTLE, 0.2)
    wait_until(lambda: wait_whole(machines)["mode"] == "sync", "the group is in sync mode", SETTLE, 0.2)
    done = jobs.finish(machines[0].client())
    # A client that uses Sentinel repeats a push whose reply it has lost.
    assert set(done) >= set(range(jobs.pushed))

    machines[0].group("password", "--overlap", 0, REDOUBT_NEW_PASSWORD="own")
    leader = master_of(machines)
    leader.kill9()
    assert others(machines, leader)[0].client(password="own").set("k", "v")
    leader.start()
    wait_whole(machines)


@pytest.mark.full
def test_up_runs_three_machines_and_resumes_them(world):
    up = Up(world, "up-password")
    assert "clients at" in up.up("--node")
    status = up.status()
    client = redis.Redis(port=status["machines"][1]["port"], password="up-password", socket_timeout=PATIENCE)
    assert client.incr("n") == 1
    assert "3 copies" in up.tool("group", "status", f"127.0.0.1:{status['machines'][0]['sentinel_port']}").stdout
    up.on_dir("kill", "master")
    up.until("another node is the master", lambda now: now["master"] not in (None, status["master"]))
    up.on_dir("start", status["master"])
    up.until("it has rejoined", lambda now: now["ready"])
    assert "3 copies" in up.on_dir("status").stdout
    up.on_dir("down")
    up.base = free_port()
    up.up()
    assert redis.Redis(port=up.status()["machines"][2]["port"], password="up-password").incr("n") == 2
