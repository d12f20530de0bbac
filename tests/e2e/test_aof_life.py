"""The append-only file while it begins, and what a start makes of odd ones."""


import pytest

from files import folder, parts, persistence, refused_start, wait_persistence, wait_rewritten
from harness import PRODUCT, encode, same_data, wait_until


@pytest.mark.parametrize("count", [1, 3])
def test_a_file_that_begins_gets_the_write_that_is_under_way(world, count):
    master, replica = world.pair()
    master.cmd("SET", "a", 0)
    same_data(master, replica)
    replica.cmd("CLIENT", "PAUSE", 60_000, "WRITE")
    master.cmd("EVAL", f"for i = 1, {count} do redis.call('incr', 'a') redis.call('select', i) end", 0)
    wait_until(lambda: int(replica.info("replication")["slave_read_repl_offset"]) >= master.offset(), "it is read")
    replica.cmd("CONFIG", "SET", "appendonly", "yes")
    wait_persistence(replica, aof_rewrite_in_progress=0, aof_pending_rewrite=0)
    replica.cmd("CLIENT", "UNPAUSE")
    master.cmd("INCR", "a")
    same_data(master, replica)
    replica.cmd("DEBUG", "LOADAOF")
    assert replica.digest() == master.digest()


@pytest.mark.full
def test_a_library_of_a_file_may_take_its_time(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.stop()
    library = "#!lua name=slow\nfor i = 1, 3e8 do end redis.register_function('one', function() return 1 end)"
    with open(next(node.dir.glob("appendonlydir/*.incr.aof")), "wb") as file:
        file.write(encode("FUNCTION", "LOAD", library))
    node.start()
    node.cmd("DEBUG", "RELOAD")
    assert node.cmd("FCALL", "one", 0) == 1


def test_a_file_loads_with_a_name_that_clients_do_not_have(world):
    node = world.server(PRODUCT, "appendonly yes", 'rename-command DEL ""')
    node.cmd("SET", "a", 1, "PX", 1)
    wait_until(lambda: node.cmd("DBSIZE") == 0, "it has expired")
    node.restart()


@pytest.mark.full
def test_a_rewrite_from_before_is_not_the_first_base(world):
    """It has not cut the log, and an earlier process has left the file that would follow it."""
    node = world.server(PRODUCT, "rdb-key-save-delay 10000", "appendfsync always")
    node.cmd("DEBUG", "POPULATE", 100)
    (node.dir / "appendonlydir").mkdir()
    (node.dir / "appendonlydir" / "temp-appendonly.aof.incr").write_bytes(b"*2\r\n$4\r\nINCR\r\n$5\r\nstale\r\n")
    node.cmd("BGREWRITEAOF")
    wait_until(lambda: int(node.info("persistence")["current_save_keys_processed"]) > 0, "it is under way")
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    node.cmd("SET", "between", 1)
    node.wait_log("Background AOF rewrite finished successfully")
    node.write_config(["appendonly yes"])
    node.restart()
    assert node.cmd("MGET", "between", "stale") == ["1", None]


def test_a_shutdown_that_waits_for_the_first_base_leaves_its_rewrite_alone(world):
    node = world.server(PRODUCT, "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", 2000)
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    assert node.raw().command("SHUTDOWN") == "ERR Errors trying to SHUTDOWN. Check logs."
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_persistence(node, aof_rewrites=1, aof_rewrite_in_progress=0, aof_last_bgrewrite_status="ok")


def test_the_folder_stays_while_the_file_is_on(world):
    node = world.server(PRODUCT, "enable-protected-configs yes", "appendonly yes")
    assert "turn it off first" in node.raw().command("CONFIG", "SET", "dir", str(world.dir))
    assert node.cmd("CONFIG", "SET", "dir", str(node.dir)) == "OK"


def test_a_file_with_more_databases_is_refused(world):
    node = world.server(PRODUCT, "appendonly yes", "databases 32")
    node.client(db=20).set("a", 1)
    node.stop()
    node.write_config(["appendonly yes"])
    assert "database 20, but `databases` is 16" in refused_start(node)[-1]


def test_what_redis_wrote_behind_padding_is_no_torn_batch(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "ours", 1)
    node.kill9()
    with parts(node, "incr")[-1].open("ab") as part:
        part.write(encode("SET", "theirs", 1) + b"*3\r\n$3\r\nSET\r\n$6\r\nuser#")
    node.start()
    assert node.cmd("MGET", "ours", "theirs") == ["1", "1"]


def test_a_relative_folder_is_made_absolute(world):
    node = world.server(PRODUCT, "enable-protected-configs yes")
    (node.dir / "sub" / "sub").mkdir(parents=True)
    for step, folder in (("sub", "sub"), ("sub", "sub/sub"), ("..", "sub")):
        assert node.cmd("CONFIG", "SET", "dir", step) == "OK"
        assert node.cmd("CONFIG", "GET", "dir")[1] == str(node.dir / folder)
        (node.dir / folder / "dump.rdb").unlink(missing_ok=True)
        assert node.cmd("SAVE") == "OK" and (node.dir / folder / "dump.rdb").is_file()
    assert "No such file or directory" in node.raw().command("CONFIG", "SET", "dir", "none")


def test_a_refused_config_set_leaves_the_folder_alone(world):
    node = world.server(PRODUCT, "enable-protected-configs yes")
    assert "maxclients" in node.raw().command("CONFIG", "SET", "dir", str(world.dir), "appendonly", "yes", "maxclients", 4_000_000_000)
    assert node.cmd("SAVE") == "OK" and (node.dir / "dump.rdb").is_file() and not (world.dir / "dump.rdb").exists()


@pytest.mark.redoubt_only
def test_an_old_file_that_cannot_be_looked_at_is_not_passed_over(world):
    node = world.server(PRODUCT, "appendonly yes", start=False)
    (node.dir / "appendonly.aof").symlink_to("appendonly.aof")
    assert "Can't access appendonly.aof" in refused_start(node)[-1]


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_a_start_counts_what_has_come_since_the_base(world, kind):
    """For the next rewrite, and for save points."""
    node = world.server(kind, "appendonly yes", "auto-aof-rewrite-min-size 100kb")
    node.cmd("SET", "k", "v" * 70_000)
    node.kill9()
    node.start()
    fields = persistence(node)
    assert (fields["aof_base_size"], fields["rdb_changes_since_last_save"]) == (str(parts(node, "base")[0].stat().st_size), "1")
    node.cmd("SET", "k", "v" * 40_000)
    wait_rewritten(node, 1)
    node.cmd("CONFIG", "RESETSTAT")
    assert persistence(node)["aof_rewrites"] == "0"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_the_commands_of_a_file_are_in_no_statistics(world, kind):
    node = world.server(kind, "appendonly yes", "slowlog-log-slower-than 0")
    for _ in range(100):
        node.cmd("INCR", "n")
    node.stop()
    node.start()
    assert "cmdstat_incr" not in node.info("commandstats")
    assert "INCR" not in str(node.cmd("SLOWLOG", "GET", -1))
    assert node.cmd("GET", "n") == "100"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.full
def test_a_scheduled_save_does_not_run_yet(world, kind):
    node = world.server(kind, "appendonly yes")
    node.cmd("DEBUG", "POPULATE", 50)
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 100_000)
    client = node.raw()
    client.command("BGREWRITEAOF")
    assert [client.command("BGSAVE", "SCHEDULE") for _ in range(2)] == [b"Background saving scheduled"] * 2
    fields = persistence(node)
    assert (fields["rdb_bgsave_in_progress"], fields["rdb_current_bgsave_time_sec"]) == ("0", "-1")
    node.cmd("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until((node.dir / "dump.rdb").exists, "the save has followed the rewrite")


@pytest.mark.parametrize("command", ["BGSAVE", "BGREWRITEAOF"])
def test_a_rewrite_that_is_called_off_is_in_nobody_s_way(world, command):
    node = world.server(PRODUCT, "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", 50)
    client = node.raw()
    client.command("CONFIG", "SET", "appendonly", "yes")
    wait_until(lambda: persistence(node)["current_save_keys_total"] == "50", "the rewrite runs")
    client.send(encode("CONFIG", "SET", "appendonly", "no", "rdb-key-save-delay", 0) + encode(command))
    assert client.read() == b"OK" and client.read().startswith(b"Background")
    made = node.dir / "dump.rdb" if command == "BGSAVE" else folder(node) / "appendonly.aof.manifest"
    wait_until(made.exists, "it is carried out")


@pytest.mark.redoubt_only
@pytest.mark.full
def test_what_waits_for_the_disk_evicts_nothing(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", "auto-aof-rewrite-percentage 0", "maxmemory-policy allkeys-lru")
    node.cmd("DEBUG", "POPULATE", 10_000, "key", 1000)
    node.cmd("CONFIG", "SET", "maxmemory", int(node.info("memory")["used_memory"]) + (12 << 20))
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 1_500_000)
    node.cmd("EVAL", "for i = 1, 3000 do redis.call('set', KEYS[1], ARGV[1]) end", 1, "k", "v" * 10_000)
    assert node.cmd("DBSIZE") == 10_001
