"""A node never counts with wrong data, and one damaged file of a machine needs no operator."""

import re
import shutil

import pytest

from copies_support import assert_equal, fill, own, rewrite, wait_aof
from files import check_aof, folder, refused_start, wait_aof_complete
from files import rewrite as rewrite_server
from harness import PRODUCT, free_port, wait_until
from node_support import SETTLE, found, master_of, plan, wait_whole

pytestmark = pytest.mark.redoubt_only

IDENTITY = "redoubt-machine"
BASE = "appendonlydir/appendonly.aof.*.base.rdb"
VOTES = "redoubt-sentinel/redoubt-votes"


def corrupt(data, _):
    """Changes a digit if there is one, so that a text still parses."""
    digit = re.compile(rb"\d\D").search(data, len(data) // 2)
    at = digit.start() if digit else len(data) // 2
    return data[:at] + bytes(byte ^ 1 for byte in data[at : at + 1]) + data[at + 1 :]


# Each gets the file's contents and those of an earlier life. None removes it.
DAMAGES = {
    "remove": lambda data, old: None,
    "empty": lambda data, old: b"",
    "cut": lambda data, old: data[: len(data) // 2],
    "cut_at_line": lambda data, old: data[: data.rfind(b"\n", 0, len(data) * 2 // 3) + 1],
    "corrupt": corrupt,
    "roll_back": lambda data, old: old,
}


def files_of(machine):
    paths = [path for pattern in ("*", "appendonlydir/*", "redoubt-sentinel/*") for path in machine.data.glob(pattern)]
    kept = [
        path for path in paths if path.is_file() and path.suffix not in (".bak", ".tmp") and "temp-" not in path.name
    ]
    return {re.sub(r"\d+", "*", str(path.relative_to(machine.data))): path for path in kept}


def first_answer(machine, *words, **options):
    """Each sentinel that reconfigures a former master kills its clients, and one may do so after it counts again."""
    return wait_until(lambda: [machine.at(machine.data_port, *words, **options)], "a connection stays open")[0]


def damage_each(world, role, damage, names=None):
    machines = plan(world, "--appendfsync", "always")
    for machine in machines:
        machine.args += ["--http-port", free_port()]
        machine.start()
    wait_whole(machines)
    hit, other = machines[2], machines[0]
    fill(other, "first")
    rewrite(hit)
    assert (own(hit, "SAVE"), other.at(other.port, "INCR", "n")) == ("OK", 1)
    hit.stop()
    earlier = {name: path.read_bytes() for name, path in files_of(hit).items()}
    assert {IDENTITY, BASE, VOTES, "dump.rdb", "redoubt-sync", "redoubt-settings"} <= set(earlier)
    hit.start()
    for turn, name in enumerate(names or sorted(earlier), 1):
        print(name)
        wait_whole(machines)
        master = hit if role == "master" else other
        other.group("switchover", "--to", master.address)
        wait_whole(machines)
        fill(other, name)
        assert other.at(other.port, "ACL", "SETUSER", "app", "reset", "on", f">secret{turn}", "+ping") == "OK"
        rewrite(hit)
        assert other.at(other.port, "INCR", "n") == turn + 1
        hit.kill9()
        path = files_of(hit)[name]
        intact = path.read_bytes()
        damaged = DAMAGES[damage](intact, earlier[name])
        path.unlink() if damaged is None else path.write_bytes(damaged)
        hit.start()
        if name == IDENTITY:
            assert hit.process.wait(SETTLE) != 0
            assert re.search("empty( the)? directory", hit.log().splitlines()[-1])
            hit.end()
            path.write_bytes(intact)
            hit.start()
        wait_whole(machines)
        assert first_answer(hit, "DBSIZE") == 200 * (turn + 1) + 1
        assert first_answer(hit, "GET", "n") == str(turn + 1)
        assert first_answer(hit, "PING", login=["app", f"secret{turn}"]) == "PONG"
        assert_equal(other)
    assert all("+possible-loss" not in machine.log() for machine in machines)
    assert len(list(hit.data.glob("set-aside/*"))) <= 2
    return hit


@pytest.mark.full
@pytest.mark.parametrize("role", ["replica", "master"])
@pytest.mark.parametrize("damage", DAMAGES)
def test_every_file_with_every_damage(world, role, damage):
    damage_each(world, role, damage)


@pytest.mark.parametrize(
    "role, damage, name",
    [
        ("master", "roll_back", BASE),
        ("replica", "corrupt", VOTES),
    ],
)
def test_a_damaged_file_is_set_aside(world, role, damage, name):
    hit = damage_each(world, role, damage, [name])
    assert list(hit.data.glob("set-aside/damaged-1/" + name.split("/")[1]))
    assert "set-aside/damaged-1" in hit.group("status")


@pytest.mark.full
@pytest.mark.parametrize("name, cause", [(BASE, "is empty"), (VOTES, "Cannot read")])
def test_without_a_master_it_stops_and_keeps_its_files(world, name, cause):
    machines = found(world)
    master = master_of(machines)
    hit = next(machine for machine in machines if machine is not master)
    fill(hit, "k")
    wait_aof(hit)
    for machine in sorted(machines, key=lambda machine: machine is not hit):
        machine.stop()
    files_of(hit)[name].write_bytes(b"")
    last = hit.start().fails(1).splitlines()[-1]
    assert cause in last and "Start the other machines" in last
    assert not (hit.data / "set-aside").exists()
    for machine in machines:
        machine.start()
    wait_whole(machines)
    assert own(hit, "DBSIZE") == 200


@pytest.mark.full
def test_a_former_master_forgets_the_offset_of_an_rdb_that_fails_to_load(world):
    machines = found(world, "--appendonly", "no")
    hit = master_of(machines)
    fill(hit, "k")
    assert own(hit, "SAVE") == "OK"
    hit.kill9()
    (hit.data / "dump.rdb").write_bytes((hit.data / "dump.rdb").read_bytes()[:-500])
    hit.start()
    wait_whole(machines)
    assert own(hit, "DBSIZE") == 200


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_server_refuses_parts_of_different_times(world, preamble):
    node = world.server(PRODUCT, "appendonly yes", f"aof-use-rdb-preamble {preamble}")
    older = next(folder(node).glob("*.base.*")).read_bytes()
    node.cmd("SET", "in-base", 1)
    rewrite_server(node)
    node.cmd("SET", "later", 1)
    node.stop()
    [base] = folder(node).glob("*.base.*")
    intact = base.read_bytes()
    for contents in (older, b""):
        base.write_bytes(contents)
        assert "Restore a good copy" in refused_start(node)[-1]
        assert check_aof(folder(node) / "appendonly.aof.manifest")[0] == 1
    base.write_bytes(intact)
    assert node.start().cmd("DBSIZE") == 2


def test_a_replica_whose_base_was_replaced_by_hand_syncs_in_full(world):
    master = world.server(PRODUCT)
    master.cmd("SAVE")
    master.cmd("SET", "in-base", 1)
    replica = world.server(PRODUCT, "appendonly yes", f"replicaof {master.ip} {master.port}")
    wait_until(lambda: replica.cmd("DBSIZE") == 1, "it has synced")
    wait_aof_complete(replica)
    master.cmd("SET", "later", 1)
    wait_until(lambda: replica.cmd("DBSIZE") == 2, "it has both keys")
    replica.stop()
    shutil.copy(master.dir / "dump.rdb", max(folder(replica).glob("*.base.rdb")))
    replica.start()
    wait_until(lambda: replica.cmd("DBSIZE") == 2, "it has both keys again")
    assert master.info("stats")["sync_full"] == "2"
