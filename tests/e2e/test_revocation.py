"""A revoked user keeps nothing: no machine's secret, no password hash from a file, and no replay session."""

import hashlib
import json
import os
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from backup_support import Archive
from harness import PATIENCE, PRODUCT, Raw, encode, redoubt_binary, same_data, wait_until
from node_support import PASSWORD, SETTLE, Machine, found, group, master_of, wait_whole
from sync_support import others
from test_group_settings import ON, SHOP, follower
from test_node import ACCEPTED, REFUSED, wait_logins
from test_router_replay import Site

pytestmark = pytest.mark.redoubt_only


def own_login(machine):
    saved = json.loads((machine.data / "redoubt-machine").read_text())
    return f"__member-{saved['id']:016x}", saved["secret"]


def connect(machine, port, *login):
    connection = Raw(machine.ip, port, SETTLE)
    assert connection.command("AUTH", *login) == b"OK"
    return connection


def change_password(machines, new="renewed"):
    output = machines[0].group("password", "--overlap", 0, REDOUBT_NEW_PASSWORD=new)
    for machine in machines:
        machine.password = new
    return output


def public_files_with(directory, *secrets):
    """The files that other users can read, and that hold one of the secrets or its hash."""
    words = [word.encode() for it in secrets for word in (it, hashlib.sha256(it.encode()).hexdigest())]
    public = [path for path in directory.rglob("*") if path.is_file() and path.stat().st_mode & 0o044]
    assert public
    return [path for path in public if any(word in path.read_bytes() for word in words)]


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def test_no_client_reads_a_secret_and_a_new_password_renews_them(world):
    machines = found(world, "--slowlog-log-slower-than", 0, "--slowlog-max-len", 10_000, "--loglevel", "debug")
    master, old = master_of(machines), [own_login(machine) for machine in machines]
    master.cmd(*SHOP)
    for port, *words in [
        (master.sentinel_port, "DELUSER", "shop"),
        (master.sentinel_port, "SETUSER", "shop", "off"),
        (master.port, "SETUSER", old[0][0], "off"),
        (master.data_port, "DELUSER", "shop", old[0][0]),
    ]:
        assert master.at(port, "ACL", *words).startswith("ERR Nothing was changed")
    wait_logins(machines, ACCEPTED, "shop", "shop-secret")
    held = [connect(it, port, *old[0]) for it in machines for port in (it.port, it.data_port, it.sentinel_port)]
    monitor = connect(master, master.data_port, PASSWORD)
    assert monitor.command("MONITOR") == b"OK"

    places = [(master, master.data_port), *((it, it.port) for it in machines)]
    writers, count = [connect(*place, "shop", "shop-secret") for place in places], 0
    with ThreadPoolExecutor() as pool:
        change = pool.submit(change_password, machines)
        while not change.done():
            count += 1
            assert writers[count % 4].command("INCR", "n") == count
    assert "Every machine has a new secret" in change.result()
    assert [machine.logins(*login) for machine in machines for login in old] == [REFUSED] * 9
    assert all(connection.read_all()[:1] in (b"", b"-") for connection in held)
    assert master_of(machines) is master
    assert master.info("server")["settings_unsaved"] == "0"

    monitor.send(encode("QUIT"))
    seen = [monitor.read_all()]
    for machine in machines:
        for line in ("CONFIG GET *", "CONFIG GET PRIMARYauth", "SLOWLOG GET -1", "ACL LOG", "INFO everything"):
            seen += [machine.at(port, *line.split()) for port in (machine.port, machine.data_port)]
        for line in ("CONFIG GET *", "MASTER mymaster", "HISTORY mymaster", 'GROUP "Status"'):
            seen.append(machine.at(machine.sentinel_port, "SENTINEL", *line.split()))
    renamed = master.client(port=master.data_port).pipeline().config_set("masteruser", "x").config_get("masterauth")
    assert renamed.execute() == [True, {"masterauth": ""}]
    secrets = [secret for _, secret in old + [own_login(machine) for machine in machines]]
    seen = repr(seen + [machine.log() for machine in machines])
    assert "sentinel-pass" in seen and not [secret for secret in secrets if secret in seen]

    # The routers, sentinels and replicas all need their new logins for this.
    master.kill9()
    assert [machine.cmd("GET", "n") for machine in others(machines, master)] == [str(count)] * 2
    for machine in others(machines, master):
        machine.kill9()
    for machine in machines:
        assert [it for it in machine.data.rglob("*") if it.suffix != ".tmp" and it.stat().st_mode & 0o077] == []


@pytest.mark.full
def test_a_user_who_may_replicate_cannot_make_the_machines_log_in_elsewhere(world):
    machines = found(world)
    master = master_of(machines)
    rights = "+psync +replconf +ping +replicaof +publish &*".split()
    master.cmd("ACL", "SETUSER", "copy", "on", ">pw", *rights)
    outside = world.server("redis", f"replicaof {master.ip} {master.data_port}", "masteruser copy", "masterauth pw")
    master.cmd("SET", "k", "v")
    outside.wait_link_up()
    wait_until(lambda: outside.cmd("GET", "k") == "v", "it replicates")
    assert f"port={outside.port}," not in master.cmd("INFO", "replication")
    for words in [
        ("REPLICAOF", outside.ip, outside.port),
        ("REPLCONF", "capa", "eof", "listening-port", outside.port),
        ("REPLCONF", "moved", "group", "a" * 40, outside.ip, outside.port),
        ("REPLCONF", "calling", "{}"),
        ("PUBLISH", "__sentinel__:hello", "x"),
    ]:
        assert master.at(master.data_port, *words, login=["copy", "pw"]).startswith("NOPERM"), words
    assert "errorstat_WRONGPASS" not in outside.info("errorstats")


@pytest.mark.full
def test_an_absent_machine_is_let_in_after_two_renewals_and_then_renews(world):
    machines = found(world)
    *present, away = machines
    old = [own_login(machine) for machine in machines]
    away.stop()
    wait_until(lambda: present[0].status()["state"] == "degraded", "the others serve", SETTLE, 0.2)
    for password in ("second", "third"):
        assert "keeps its old secret until it returns" in change_password(present, password)
    wait_logins(present, REFUSED, *old[0])
    # It knows neither their secrets nor their addresses, so they have to call it.
    for machine in present:
        machine.stop()
    for machine in present:
        machine.sentinel_port = Machine(world).sentinel_port
    away.peers = [away]
    for machine in machines:
        machine.start()
    wait_whole(machines)
    for login in old:
        wait_logins(machines, REFUSED, *login)


@pytest.mark.full
def test_the_end_of_an_overlap_renews_again_and_the_backup_goes_on(world):
    archive = Archive(world)
    machines = found(world, "--backup-to", archive.location)
    archive.wait_current()
    machines[0].group("password", "--overlap", "10s", REDOUBT_NEW_PASSWORD="second")

    def has_renewed_twice(machine):
        renewal = json.loads((machine.data / "redoubt-machine").read_text())["renewal"]
        return len(renewal["former"]) == 2 and renewal["phase"] == "Idle"
    wait_until(lambda: all(map(has_renewed_twice, machines)), "the second renewal", SETTLE, 0.2)
    archive.wait_current()


@pytest.mark.full
@pytest.mark.root
@pytest.mark.parametrize("restarts_first", [True, False])
def test_a_group_without_a_password_gets_one(world, restarts_first):
    machines = [Machine(world, host=world.network.host(), password=None) for _ in range(3)]
    first = machines[0]
    for machine in machines:
        machine.peers, machine.variables = machines, {"ALLOW_EMPTY_PASSWORD": "yes"}
    wait_whole([machine.start() for machine in machines])
    first.cmd("SET", "k", "v")
    if not restarts_first:
        group("password", "--host", first.address, REDOUBT_NEW_PASSWORD=PASSWORD)
    for machine in machines:
        machine.stop()
        machine.password, machine.variables = PASSWORD, {}
        machine.start()
        wait_whole(machines)
    if restarts_first:
        first.wait_log("redoubt group password")
        assert "redoubt group password" in first.group("status")
        for port in (first.port, first.data_port):
            assert first.at(port, "GET", "k", login=[]).startswith("NOAUTH")
            assert first.at(port, "GET", "k", login=["default", "any"]).startswith("DENIED")
        assert first.at(first.sentinel_port, "SENTINEL", "GROUP", '"Status"', login=[]).startswith("NOPERM")
        change_password(machines, PASSWORD)
    wait_logins(machines, ["NOAUTH"] * 3)
    assert [machine.cmd("GET", "k") for machine in machines] == ["v"] * 3


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_no_copy_of_the_data_shows_a_hash_to_other_local_users(world, diskless):
    lines = "rdbcompression no", "appendonly yes", "appendfsync always"
    master = world.server(PRODUCT, ON, f"repl-diskless-sync {diskless}", "repl-diskless-sync-delay 0", *lines)
    master.cmd(*SHOP)
    replicas = [follower(world, master, *lines, kind=kind) for kind in (PRODUCT, "redis")]
    replicas.append(follower(world, master, ON, *lines))
    fetch = [redoubt_binary(), "cli", "-p", str(master.port), "--rdb", master.dir / "fetched.rdb"]
    subprocess.run(fetch, check=True, capture_output=True, timeout=PATIENCE)
    master.client().pipeline().set("a", 1).execute_command("ACL", "SETUSER", "second").set("b", 2).execute()
    master.cmd("ACL", "SETUSER", "third")
    master.cmd("SET", "c", 3)
    master.cmd("SAVE")
    same_data(master, *replicas)
    for node in (*replicas, master):
        node.kill9()
        assert public_files_with(node.dir, "shop-secret") == []


def test_a_configuration_that_is_rewritten_in_place_becomes_private(world):
    node = world.server(PRODUCT)
    # A directory in the place of the temporary file prevents the rename, as a mount does.
    node.config_path.with_name(f"{node.config_path.name}.{node.pid}.tmp").mkdir()
    before = node.config_path.stat()
    node.cmd(*SHOP)
    node.cmd("CONFIG", "REWRITE")
    after = node.config_path.stat()
    assert (after.st_ino, stat.S_IMODE(before.st_mode), stat.S_IMODE(after.st_mode)) == (before.st_ino, 0o644, 0o600)


def test_a_user_with_all_replay_sessions_yields_them_and_loses_no_request(world):
    site = Site(world, lines=["replay-max-sessions 4", "user first on >pw ~* +@all"])

    def sessions():
        return {node.info("replication").get("replay_sessions") for node in site.group.data}
    first = [site.connect("AUTH first pw") for _ in range(4)]
    for connection in first:
        connection.send(encode("BLPOP", "jobs", 0))
    site.master.wait_blocked(4)
    second = [site.connect() for _ in range(2)]
    assert site.router.metric("unprotected_writes_total") == 0
    site.connect()
    assert site.router.metric("unprotected_writes_total") == 1
    assert second[0].command("RPUSH", "jobs", *"abcd") == 4
    assert sorted(connection.read()[1] for connection in first) == [b"a", b"b", b"c", b"d"]
    assert [connection.command("INCR", "n") for connection in first + second] == [1, 2, 3, 4, 5, 6]
    wait_until(lambda: sessions() == {"4"}, "all nodes keep to the limit")
    site.master.cmd("ACL", "DELUSER", "first")
    wait_until(lambda: sessions() == {"2"}, "the deleted user's sessions are closed")
