"""Machines' directories, group settings, console history and archives of the releases since 0.2.0."""

import json
import socketserver
import threading

import pytest

from backup_support import Archive
from harness import PRODUCT, RELEASE, ROOT, wait_until
from node_support import PASSWORD, Machine, group, master_of
from stored import FIXTURES, Node, contents, machines_at, pairs, releases_with, thaw
from sync_support import replication
from test_node import ACCEPTED, REFUSED, wait_logins
from test_up import Up
from web import Api

pytestmark = pytest.mark.redoubt_only


@pytest.fixture(params=releases_with("machines-stopped"))
def stored(request, world):
    return lambda name: thaw(world, FIXTURES / request.param / name)


def assert_kept(node, facts):
    assert contents(node) == facts["contents"]
    assert pairs(node.cmd("CONFIG", "GET", *facts["settings"])) == facts["settings"]
    assert node.cmd("ACL", "LIST") == facts["users"]


@pytest.mark.parametrize("name", ["machines-stopped", pytest.param("machines-killed", marks=pytest.mark.full)])
def test_machines_resume_with_their_data_settings_and_history(world, stored, name):
    [facts] = stored(name)
    machines = machines_at(world, facts["first_port"])
    recorded = json.loads((machines[0].data / "redoubt-console").read_text())["failovers"]
    switchover = next(it for it in reversed(recorded) if it["new_master"] == facts["new_master"])
    for _ in range(2):
        for machine in reversed(machines):
            machine.start()
        assert_kept(master_of(machines), facts)
        wait_logins(machines, ACCEPTED, "app", "secret")
        wait_logins(machines, REFUSED, "revoked", "secret")
        for machine in machines:
            copy = Node(world, machine.name, machine.data_port, ".", [], {}, PASSWORD)
            assert contents(copy) == facts["contents"]
            assert replication(copy)["sync_possible_loss_epoch"] == "0"
        console = Api(facts["first_port"] + 9).login(password=PASSWORD)
        assert console.wait("state")["history_problem"] is None
        assert switchover["started"] in [it["started"] for it in console.wait("failovers")]
        for machine in machines:
            assert machine.stop() == 0


@pytest.mark.parametrize("release", releases_with("machines-stopped"))
def test_a_stored_group_gets_the_default_timeout_unless_one_is_set(world, release):
    [facts] = thaw(world, FIXTURES / release / "machines-stopped")
    machines = machines_at(world, facts["first_port"])
    for timeouts, expected in ([], "500"), (["--down-after-milliseconds", 1000], "1000"):
        for machine in machines:
            machine.timeouts = timeouts
            machine.start()
        master = master_of(machines)
        shown = pairs(master.at(master.sentinel_port, "SENTINEL", "MASTER", "mymaster"))["down-after-milliseconds"]
        assert shown == expected
        for machine in machines:
            assert machine.stop() == 0


def test_a_running_machine_before_0_5_0_is_refused(world):
    card = json.loads((ROOT / "tests" / "cards" / RELEASE / "unfounded.card.json").read_text())
    del card["me"]["has_module_types"]
    reply = json.dumps(card).encode()

    class OlderMachine(socketserver.StreamRequestHandler):
        def handle(self):
            while header := self.rfile.readline():
                words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2) for _ in range(int(header[1:]))]
                plain = b"-NOAUTH Authentication required.\r\n" if b"PING\r\n" in words else b"+OK\r\n"
                self.wfile.write(b"$%d\r\n%s\r\n" % (len(reply), reply) if b"GROUP\r\n" in words else plain)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), OlderMachine) as older:
        older.daemon_threads = True
        threading.Thread(target=older.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{older.server_address[1]}"
        machine = Machine(world)
        machine.peers = [address]
        assert f"The machine at {address} runs a release older than 0.5.0" in machine.start().fails()
        assert "runs a release older than 0.5.0" in group("status", "--host", address, code=None)
        older.shutdown()


def test_group_settings(stored):
    facts, master, replica = stored("group-settings")
    for _ in range(2):
        assert_kept(master.restart(), facts)
    replica.start().wait_link_up()
    wait_until(lambda: replication(replica)["group_settings"] == "current", "the replica has checked its settings")
    assert_kept(replica, facts)


@pytest.mark.parametrize("name", ["plain", "encrypted"])
def test_an_archive_is_restored_and_continued(world, stored, name):
    facts, source = stored("archives")
    home, target = source.dir.parent, world.server(PRODUCT)
    archive = Archive(world, home / name, args=["--key-file", home / "key"] * (name == "encrypted"))

    def restored(*args, **options):
        archive.restore(target, "--replace", *args, **options)
        return contents(target)

    archive.run("verify")
    assert restored(until=facts["first_at"]) == facts["first"]
    assert restored("--before-flush") == facts["before_flush"]
    assert restored() == facts["contents"]
    archive.follow(source.start(), "--keep", "5000w")
    source.cmd("SET", "after the upgrade", 1)
    archive.wait_current()
    assert restored() == contents(source)
    assert restored("--before-flush") == facts["before_flush"]


@pytest.mark.full
def test_up_directory_with_machines(world, stored):
    [facts] = stored("up-with-machines")
    up = Up(world, facts["password"])
    up.on_dir("up", "--detach")
    machines = up.until("the group is ready", lambda status: status["ready"])["machines"]
    found = [contents(Node(world, "machine", it["port"], ".", [], {}, facts["password"])) for it in machines]
    assert found == [facts["contents"]] * 3


def test_a_pinned_database_0(stored):
    facts, node, router = stored("pinned-database")
    node.start()
    assert contents(router.start()) == facts["contents"]
