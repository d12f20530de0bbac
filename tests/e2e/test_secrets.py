"""Who gets a group's secrets, how long a login lasts, and who can read a machine's files."""

import contextlib
import hashlib
import json
import socket
import stat
import subprocess
import threading

import pytest

from harness import Raw, RespError, free_port, redoubt_binary, text, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE, Machine, found, group, plan, wait_whole
from router_support import Router
from web import Console

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
STRANGERS = {
    "logger": lambda _: b"-ERR unknown command\r\n",
    "redis": lambda _: b"-NOAUTH Authentication required.\r\n",
    "agreeable": lambda _: b"+OK\r\n",
    "impostor": lambda data: b"+PROOF 1 00:00\r\n" if b"PROVE" in data else b"+OK\r\n",
}


class Stranger:
    """Takes the ports of a machine that has gone, and records what each is sent."""

    def __init__(self, world, ip, ports, answer):
        self.heard, self.answer = {port: [] for port in ports}, answer
        self.listeners = [socket.create_server((ip, port)) for port in ports]
        for listener in self.listeners:
            threading.Thread(target=self._accept, args=(listener,), daemon=True).start()
        world.background(self)

    def _accept(self, listener):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(listener.accept()[0],), daemon=True).start()

    def _serve(self, connection):
        with connection, contextlib.suppress(OSError):
            while data := connection.recv(1 << 16):
                self.heard[connection.getsockname()[1]].append(data)
                connection.sendall(self.answer(data))

    def wait_for_calls(self):
        goals = {port: len(heard) + 6 for port, heard in self.heard.items()}
        wait_until(lambda: all(len(self.heard[port]) >= goal for port, goal in goals.items()), "it is called", SETTLE)

    def knows(self, secrets):
        log = b"".join(data for heard in self.heard.values() for data in heard)
        return [it for it in secrets if it.encode() in log or hashlib.sha256(it.encode()).hexdigest().encode() in log]

    def close(self):
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()


def saved(machine):
    return json.loads((machine.data / "redoubt-machine").read_text())


def tool(*words):
    variables = {**ENVIRONMENT, "REDOUBT_PASSWORD": PASSWORD}
    words = [redoubt_binary(), *map(str, words)]
    return subprocess.run(words, env=variables, capture_output=True, text=True, timeout=2 * SETTLE)


@pytest.mark.parametrize("shape, kinds", [
    ([], ["redis"]),
    pytest.param([], STRANGERS, marks=FULL),
    pytest.param(["--shards", 1], STRANGERS, marks=FULL),
], ids=["quick", "group", "shards"])
def test_a_stranger_at_a_masters_address_learns_no_secret(world, shape, kinds):
    machines = found(world, *shape, "--user", "app on >app-secret ~* +@all")
    gone = next(it for it in machines if text(it.at(it.data_port, "ROLE")[0]) == "master")
    first, second = (it for it in machines if it is not gone)
    bus = [it["place"]["bus_port"] for it in saved(gone)["roster"]["machines"].values()
           if shape and it["data_port"] == gone.data_port]
    cluster = "--cluster", f"{first.ip}:{first.data_port}", "--spread", "none"
    layout = cluster if shape else ("--sentinel", first.address)
    router = Router(world, *layout, REDOUBT_ROUTER_PASSWORD=PASSWORD)
    clients = [Raw(it.ip, it.port, SETTLE) for it in (router, first, second)]
    assert all(it.command("AUTH", "app", "app-secret") == b"OK" and it.command("INCR", "n") for it in clients)

    routed = [it for it in gone.at(gone.data_port, "CLIENT", "LIST").splitlines() if " user=app " in it]
    assert [" fd=0 " in it for it in routed] == [True] * 3, "each client has a channel, and no socket"

    gone.kill9()
    stranger = Stranger(world, gone.ip, [gone.data_port, gone.sentinel_port, *bus], STRANGERS["redis"])
    for kind in kinds:
        stranger.answer = STRANGERS[kind]
        stranger.wait_for_calls()
        assert second.at(second.port, "SET", "k", kind) == "OK"
        for output in first.group("status", code=1), group("status", first.address, code=1, REDOUBT_PASSWORD=PASSWORD):
            assert "does not answer" in output
        assert "3 " in tool("doctor", first.address).stdout
    newcomer = Machine(world, *shape)
    newcomer.peers = machines
    wait_whole([first, second, newcomer.start()])
    assert [it.command("INCR", "n") for it in clients] == [4, 5, 6]
    secrets = [PASSWORD, "app-secret", *(saved(it)["secret"] for it in (first, second, newcomer))]
    assert stranger.knows(secrets) == []


@pytest.mark.parametrize("shape", [[], pytest.param(["--shards", 1], marks=FULL)], ids=["group", "shards"])
def test_a_stranger_in_an_outdated_list_of_addresses_learns_no_secret(world, shape):
    machines = found(world, *shape)
    wait_until(lambda: all(saved(it)["roster"].get("needs_proofs") for it in machines), "proofs are required")
    gone = machines[0]
    gone.kill9()
    stranger = Stranger(world, gone.ip, [gone.data_port, gone.sentinel_port], STRANGERS["redis"])
    listed = [it.address for it in machines]
    assert "does not answer" in group("status", code=1, REDOUBT_PASSWORD=PASSWORD, REDOUBT_PEERS=",".join(listed))
    assert "no machine of the group" in tool("doctor", *listed).stdout
    Console(world, *listed).login(password=PASSWORD).wait("state")
    nodes = ",".join(f"{it.ip}:{it.data_port}" for it in machines)
    layout = ("--cluster", nodes, "--spread", "none") if shape else ("--sentinel", ",".join(listed))
    router = Router(world, *layout, REDOUBT_ROUTER_PASSWORD=PASSWORD)
    client = Raw(router.ip, router.port, SETTLE)
    assert client.command("AUTH", PASSWORD) == b"OK" and client.command("INCR", "n") == 1
    mistyped = PASSWORD[:-1] + "#"
    assert "refuses the login" in group("status", code=1, REDOUBT_PASSWORD=mistyped, REDOUBT_PEERS=",".join(listed))
    assert stranger.knows([PASSWORD, mistyped]) == []


def test_a_redis_at_the_only_address_gets_no_password_from_group_or_an_empty_machine(world):
    """It has the same password, so that a login would succeed, and count."""
    server = world.server("redis", f"requirepass {PASSWORD}", password=PASSWORD)
    sentinel = world.sentinel("redis", f"requirepass {PASSWORD}", password=PASSWORD)
    watchers = [it.raw() for it in (server, sentinel)]
    for watcher in watchers:
        assert watcher.command("AUTH", PASSWORD) == b"OK"

    def logins():
        lines = [text(it.command("INFO", "commandstats")).split() for it in watchers]
        return [[line for line in own if "_auth:" in line] for own in lines]

    before = logins()
    for peer, words in (server, "not a Sentinel port"), (sentinel, "not one of `redoubt node`"):
        assert words in group("status", f"{peer.ip}:{peer.port}", code=1, REDOUBT_PASSWORD=PASSWORD)
    machine = Machine(world)
    machine.peers = [machine, f"{server.ip}:{server.port}", f"127.0.0.1:{free_port()}"]
    machine.start()
    wait_until(lambda: "not a Sentinel port" in machine.log(), "the machine has called")
    assert logins() == before and before[0]
    assert not any(it.command("ACL", "LOG") for it in watchers)


def is_closed(connection):
    with contextlib.suppress(OSError):
        reply = connection.command("PING")
        return isinstance(reply, RespError) and "WRONGPASS" in reply
    return True


def log_in(machine, port, *login):
    connection = machine.connect(port)
    assert connection.command("AUTH", *login) == b"OK"
    return connection


@pytest.mark.parametrize("shape, overlap", [([], 0), pytest.param(["--shards", 1], 3, marks=FULL)])
def test_connections_of_an_old_password_end_with_the_overlap(world, shape, overlap):
    machines = found(world, *shape, "--user", "app on >app-secret ~* +@all")
    ports = [(it, port) for it in machines for port in (it.port, it.data_port, it.sentinel_port)]
    old, others = [log_in(*it, PASSWORD) for it in ports], [log_in(*it, "app", "app-secret") for it in ports]
    machines[0].group("password", "--overlap", overlap, REDOUBT_NEW_PASSWORD="better")
    new = [log_in(*it, "better") for it in ports]
    if overlap:
        wait_until(lambda: all(map(is_closed, old)), "the overlap has ended", SETTLE)
    assert all(map(is_closed, old))
    assert not any(map(is_closed, others + new))


def test_a_password_that_a_restart_has_not_changed_fails_the_status(world):
    [machine] = plan(world, "--expect", 1, count=1)

    def codes():
        status = wait_until(lambda: (it := machine.status())["copies"] and it, "it serves", SETTLE)
        return {it["code"] for it in status["findings"] + status["notices"]} & {"ignored-password", "options"}

    machine.start()
    assert codes() == set()
    # Until the group has stored its users, a restart does change the password.
    machine.wait_log("has changed the group: acl setuser default")
    machine.password = "better"
    machine.restart()
    wait_until(lambda: codes() == {"ignored-password"}, "the status fails")
    assert "redoubt group password" in machine.group("status", code=1)
    machine.group("password", "--overlap", 0, REDOUBT_NEW_PASSWORD="better")
    wait_until(lambda: codes() == set(), "the remedy has worked")
    # The machine's password was the group's, so nobody takes it for a new one.
    assert machine.at(machine.port, "ACL", "SETUSER", "default", "resetpass", ">third") == "OK"
    machine.restart()
    wait_until(lambda: codes() == {"options"}, "it is only a note")


@FULL
def test_a_replaced_machines_login_serves_only_to_rejoin(world):
    first, second, absent = machines = found(world)
    login = [f"__member-{saved(absent)['id']:016x}", saved(absent)["secret"]]
    assert first.at(first.data_port, "DBSIZE", login=login) == 0
    absent.stop()
    newcomer = Machine(world)
    newcomer.peers = machines
    wait_whole([first, second, newcomer.start()])
    for machine in first, second, newcomer:
        assert "WRONGPASS" in machine.at(machine.data_port, "DBSIZE", login=login)
        for words in ["SENTINEL", "MASTERS"], ["SENTINEL", "GROUP", '"Status"']:
            assert "NOPERM" in machine.at(machine.sentinel_port, *words, login=login)
    wait_whole([first, second, newcomer, absent.start()])
    assert first.at(first.data_port, "DBSIZE", login=login) == 0


def test_only_its_owner_can_read_a_machines_directory(world):
    [machine] = plan(world, "--expect", 1, "--backup-to", world.dir / "archive", count=1)

    def open_paths(paths):
        return [it.name for it in paths if stat.S_IMODE(it.stat().st_mode) & 0o077]

    machine.data.mkdir(mode=0o755)
    machine.start()
    wait_until(lambda: machine.at(machine.port, "SET", "k", 1) == "OK", "it serves", SETTLE)
    assert machine.at(machine.port, "SAVE") == "OK"
    wait_until(lambda: list(world.dir.glob("archive/index/*")), "there is a backup", SETTLE)
    assert machine.stop() == 0
    assert open_paths([machine.data, *machine.data.rglob("*")]) == []
    assert open_paths([world.dir / "archive/index"]) == ["index"], "other users may list the archive"

    # As an earlier release has left it, with another program's file.
    (machine.data / "notes.txt").touch()
    for path in machine.data, *machine.data.iterdir():
        path.chmod(0o755)
    machine.start()
    wait_until(lambda: machine.at(machine.port, "GET", "k") == "1", "it serves", SETTLE)
    assert machine.stop() == 0
    assert open_paths([machine.data, *machine.data.iterdir()]) == ["data", "notes.txt"]


@pytest.mark.root
@pytest.mark.parametrize("lines, is_protected", [([], True), (["protected-mode no"], False)])
def test_an_open_sentinel_takes_changes_only_with_the_datas_password(world, lines, is_protected):
    host = world.network.host()
    monitor = "sentinel monitor mymaster 127.0.0.1 1 1"
    sentinel = world.sentinel("redoubt", host=host, start=False)
    sentinel.config_path.write_text("\n".join([f"port {sentinel.port}", monitor, *lines, ""]))
    remote = sentinel.start().raw()
    assert remote.command("SENTINEL", "SET", "mymaster", "auth-pass", PASSWORD) == b"OK"
    changes = [
        ["SENTINEL", "SET", "mymaster", "quorum", 2], ["SENTINEL", "RESET", "none"], ["SENTINEL", "CONFIG", "GET", "*"],
        ["SENTINEL", "MONITOR", "other", "127.0.0.1", 2, 1], ["SENTINEL", "REMOVE", "other"], ["ACL", "SETUSER", "x"],
        ["CLIENT", "KILL", "ID", 999],
    ]
    vote = ["SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", 1, 0, "*"]
    lookups = [["SENTINEL", "MASTERS"], vote, ["ROLE"], ["INFO"]]

    def refused(commands):
        return [isinstance(reply := remote.command(*it), RespError) and reply.split()[0] for it in commands]

    assert not any(refused(lookups))
    if is_protected:
        assert remote.command("AUTH", "default", "guess") == b"OK"
        assert set(refused([*changes, ["SENTINEL", "FAILOVER", "mymaster"], ["SHUTDOWN"]])) == {"DENIED"}
        local = ["ip", "netns", "exec", host.namespace, redoubt_binary(), "cli", "-p", str(sentinel.port)]
        assert subprocess.check_output([*local, "sentinel", "set", "mymaster", "quorum", "1"]) == b"OK\n"
        assert remote.command("AUTH", PASSWORD) == b"OK"
    assert not any(refused(changes))
