"""A start in Redis's directory: a refusal or a kill changes none of its files, and what is left behind is named."""

import shutil
import string
import time

import pytest

from files import refused_start
from group_shapes import Group
from harness import PRODUCT, free_port, wait_until
from node_support import SETTLE, Machine, wait_whole
from test_advice import findings
from test_containers import Container
from test_node_from import address, follow, source, wait_note
from test_node_move_days import tool

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
STACK = """\
loadmodule /opt/redis-stack/lib/rediscompat.so
loadmodule /opt/redis-stack/lib/redisearch.so MAXSEARCHRESULTS 10000
loadmodule /opt/redis-stack/lib/redisgears.so v8-plugin-path /opt/redis-stack/lib/libredisgears_v8_plugin.so
loadmodule /usr/lib/valkey/libvalkey_bloom.so
search-timeout 500
search.reader-threads 2
cf-bucket-size 2
bf-error-rate 0.02
user app on >word ~* +@all -@search +@json -@bloom -ft.dropindex -tfunction|load
"""


def text(value):
    return bytes([len(value)]) + value


def module_id(name):
    letters = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
    return b"\x81" + (sum(letters.index(it) << 6 * (8 - at) for at, it in enumerate(name)) << 10).to_bytes(8, "big")


def keyless(name, *items):
    """A module's record outside the keys: a count, and that many strings."""
    return b"\xf7" + module_id(name) + bytes([2, 1, 2, len(items)]) + b"".join(b"\5" + text(it) for it in items) + b"\0"


def rdb(before=b"", after=b""):
    return b"REDIS0011" + before + b"\xfe\0\0" + text(b"k") + text(b"value") + after + b"\xff" + bytes(8)


TIME_SERIES = b"\7" + text(b"series") + module_id("TSDB-TYPE") + b"\0"
SET = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n"
TS_ADD = b"*4\r\n$6\r\nTS.ADD\r\n$1\r\nj\r\n$1\r\n*\r\n$1\r\n1\r\n"
HUGE = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$40000000\r\n" + b"x" * 40_000_000 + b"\r\n"


def aof(commands):
    return {
        "appendonlydir/appendonly.aof.manifest": b"file base.rdb seq 1 type b\nfile incr.aof seq 1 type i\n",
        "appendonlydir/base.rdb": rdb(), "appendonlydir/incr.aof": commands,
    }


def put(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def visible_to_redis(folder):
    found = {str(it.relative_to(folder)): it for it in folder.rglob("*") if it.is_file() and it.suffix != ".covers"}
    return {name: it.read_bytes() for name, it in found.items() if name.startswith(("dump.rdb", "appendonly"))}


@pytest.mark.parametrize(("files", "cause", "origin"), [
    ({"dump.rdb": rdb(after=TIME_SERIES)}, "TSDB-TYPE", None),
    (aof(SET + TS_ADD), "does not load", None),
    *(pytest.param(*it, marks=FULL) for it in [
        ({"dump.rdb": rdb()[:15]}, "does not load", "dump.rdb"),
        ({"appendonly.aof": SET + TS_ADD}, "does not load", None),
        (aof(SET + b"garbage\r\n" + SET), "does not load", "appendonlydir"),
        ({"dump.rdb": rdb()} | aof(HUGE), "too little memory", "."),
        (aof(HUGE), "too little memory", "appendonlydir/appendonly.aof.manifest"),
    ]),
])
def test_a_refusal_leaves_the_files_of_redis_as_they_were(world, files, cause, origin):
    machine = Machine(world, "--expect", 1, "--maxmemory", "30mb")
    machine.args += ["--from", machine.data / origin] if origin else ["--adopt"]
    put(machine.data, files)
    assert cause in machine.start().fails().splitlines()[-1]
    assert visible_to_redis(machine.data) == files
    assert not any((machine.data / it).exists() for it in ("redoubt-import", "redoubt-before-node"))

    # The operator mends the data in Redis, and tries again.
    for name in files:
        (machine.data / name).unlink()
    put(machine.data, {"dump.rdb": rdb()})
    machine.args = ["--expect", 1, "--adopt"]
    wait_whole([machine.start()])
    assert machine.cmd("GET", "k") == "value"
    assert f"files are now in {machine.data}/redoubt-before-node" in machine.log()
    assert visible_to_redis(machine.data / "redoubt-before-node") == {"dump.rdb": rdb()}


@FULL
@pytest.mark.parametrize("files", [{"dump.rdb": rdb(after=TIME_SERIES)}, aof(TS_ADD)], ids=["rdb", "aof"])
def test_no_shard_is_founded_on_a_file_that_does_not_load(world, files):
    machine = Group(world, "shards").machines[0]
    machine.args += ["--from", world.dir / "redis"]
    put(world.dir / "redis", files)
    assert "does not load" in machine.start().fails().splitlines()[-1]


@FULL
def test_a_disk_without_room_for_the_copy_is_refused(world):
    machine = Machine(world, "--expect", 1, "--adopt")
    machine.data, files = world.disk("tmpfs", 8).dir, aof(SET * 150_000)
    put(machine.data, files)
    assert "the disk has only" in machine.start().fails().splitlines()[-1]
    assert visible_to_redis(machine.data) == files


@FULL
@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_a_kill_at_any_step_leaves_the_data_to_redis_or_to_the_group(world, appendonly):
    old = source(world, f"appendonly {appendonly}")
    old.cmd("DEBUG", "POPULATE", 2000)
    old.cmd("BGREWRITEAOF" if appendonly == "yes" else "SAVE")
    wait_until(lambda: old.info("persistence")["aof_rewrite_in_progress"] == "0", "the AOF is rewritten")
    old.stop()
    machine = Machine(world, "--expect", 1, "--adopt", "--appendonly", appendonly, "--key-load-delay", 500)
    files = visible_to_redis(old.dir)
    put(machine.data, files)
    steps = [
        lambda: (machine.data / "redoubt-machine").exists(), lambda: (machine.data / "redoubt-import").exists(),
        lambda: machine.connect(machine.data_port).close() is None,
    ]
    for has_reached in steps:
        machine.start()
        wait_until(has_reached, "the start has come that far", SETTLE, 0.002)
        machine.kill9()
        assert visible_to_redis(machine.data) == files
    wait_whole([machine.start()])
    machine.stop()

    # As after a kill between the two renames that follow the founding, and a run of Redis.
    name = "appendonlydir" if appendonly == "yes" else "dump.rdb"
    (machine.data / "redoubt-import").mkdir()
    shutil.move(machine.data / name, machine.data / "redoubt-import")
    time.sleep(0.05)
    put(machine.data, files)
    assert "has changed since an interrupted start" in machine.start().fails(1)
    for path in files:
        (machine.data / path).unlink()
    shutil.rmtree(machine.data / "appendonlydir", ignore_errors=True)
    wait_whole([machine.start()])
    assert machine.cmd("DBSIZE") == 2000 and visible_to_redis(machine.data / "redoubt-before-node") == files


@pytest.mark.parametrize("files", [{"dump.rdb": rdb(after=TIME_SERIES)}, {"appendonly.aof": SET + TS_ADD}], ids=list)
def test_a_container_that_refuses_the_data_leaves_it_in_place(world, files):
    folder, port = world.dir / "volume", free_port()
    put(folder, files)
    words = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--appendonly", "yes"]
    container = Container(world.dir, "refused", words, port, cwd=folder).start(wait=False)
    assert container.process.wait(SETTLE) == 1 and "not supported" in container.log()
    assert visible_to_redis(folder) == files


@pytest.mark.parametrize(("data", "named"), [
    (rdb(keyless("ft_index0", b"products")), "search indexes"),
    *(pytest.param(*it, marks=FULL) for it in [
        (rdb(after=keyless("Vk-Search", b"products")), "search indexes"),
        (rdb(keyless("mymodule1", b"x")), "module type 'mymodule1'"),
        (rdb(keyless("ft_index0") + keyless("GearsType"), keyless("scdtype00") + keyless("mymodule1")), None),
    ]),
], ids=["redis", "valkey", "unknown", "unused"])
def test_a_stock_configuration_starts_and_what_modules_stored_is_named(world, data, named):
    machine = Machine(world, "--expect", 1, "--adopt")
    put(machine.data, {"dump.rdb": data, "redis.conf": STACK.encode()})
    machine.file = [machine.data / "redis.conf"]
    if named:
        assert "drop-module-data yes" in machine.start().fails()
        machine.args += ["--drop-module-data", "yes"]
    wait_whole([machine.start()])
    assert machine.at(machine.port, "GET", "k", login=["app", "word"]) == "value"
    assert "6 lines for modules are ignored" in machine.log()
    assert machine.at(machine.port, "CONFIG", "GET", "bf-error-rate") == ["bf-error-rate", "0.02"]
    assert "another group" not in machine.group("status")
    notes = [it for it in findings(machine.status()) if it["code"] == "left-behind"]
    assert [(it["level"], named in it["text"]) for it in notes] == [("note", True)] * bool(named)
    assert ("Only the keys are loaded" in machine.log()) == bool(named)
    original = machine.data / "redoubt-before-node" / "dump.rdb"
    code, output = tool("backup", "restore", original, "--output", world.dir / "out.rdb")
    assert (code != 0, "--drop-module-data" in output) == (bool(named), bool(named))
    assert tool("backup", "restore", original, "--output", world.dir / "keys.rdb", "--drop-module-data")[0] == 0


def test_a_separate_server_drops_search_indexes_only_when_told(world):
    node = world.server(PRODUCT, start=False)
    put(node.dir, {"dump.rdb": rdb(keyless("ft_index0", b"products"))})
    assert "search indexes" in refused_start(node)[-1]
    node.args = ["--drop-module-data", "yes"]
    assert node.start().cmd("GET", "k") == "value"


@pytest.mark.parametrize("has_taken_over", [False, True])
def test_adopt_refuses_a_volume_on_which_another_node_may_have_newer_data(world, has_taken_over):
    machine = Machine(world, "--expect", 1, "--adopt")
    (machine.data / "node-1").mkdir(parents=True)
    master = world.server(PRODUCT, f"dir {machine.data}", "save 60 1")
    follows = f"replicaof {master.ip} {master.port}"
    replica = world.server(PRODUCT, f"dir {machine.data / 'node-1'}", "save 60 1", follows)
    master.cmd("SET", "k", "old")
    assert master.cmd("WAIT", 1, 0) == 1
    master.stop()
    if has_taken_over:
        replica.cmd("REPLICAOF", "NO", "ONE")
        replica.cmd("SET", "k", "new")
    replica.stop()
    if has_taken_over:
        assert f"add --dir {machine.data / 'node-1'}" in machine.start().fails(1)
        machine.data /= "node-1"
    wait_whole([machine.start()])
    assert machine.cmd("GET", "k") == ("new" if has_taken_over else "old")


@FULL
def test_shards_take_the_newest_file_of_a_directory_and_name_what_is_left(world):
    group = Group(world, "shards")
    holder = group.machines[0]
    holder.args += ["--from", world.dir / "redis", "--drop-module-data", "yes"]
    base = {"appendonlydir/base.rdb": rdb(keyless("ft_index0", b"products"))}
    put(world.dir / "redis", {"dump.rdb": rdb()} | aof(SET) | base)
    group.start()
    assert wait_until(lambda: holder.cmd("GET", "k"), "the file is loaded", SETTLE, 0.2) == "value"
    wait_note(holder, "search indexes")


@FULL
def test_a_refused_login_of_its_own_is_no_call_of_another_group(world):
    """`redoubt group --dir` can be early enough for that."""
    machine = Machine(world, "--expect", 1, "--adopt")
    own = wait_whole([machine.start()])["machines"][0]["id"]

    def try_login(machine_id):
        assert "WRONGPASS" in machine.at(machine.sentinel_port, "PING", login=[f"__member-{machine_id}", "wrong"])
        return machine.group("status")

    assert not any("another group" in try_login(own) for _ in range(10))
    wait_until(lambda: "another group" in try_login("0" * 16), "the call is noticed")


@FULL
def test_users_with_the_categories_of_modules_come_along(world):
    old = source(world, STACK.splitlines()[-1], kind=PRODUCT)
    [machine] = follow(world, address(old), count=1)
    machine.group("cutover", "--yes")
    assert machine.at(machine.port, "SET", "k", 1, login=["app", "word"]) == "OK"


def test_a_printed_command_quotes_a_directory_with_a_blank(world):
    folder = world.dir / "my data"
    code, output = tool("status", "--dir", folder)
    assert code == 1 and "up --dir '" in output and "my data'` starts one" in output
