"""`redoubt node --shards`: founding, databases, resizing, repair, and the ways in."""

import socket
import subprocess

import pytest
import redis
from redis.cluster import RedisCluster

from harness import PATIENCE, Raw, RespError, free_port, redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD, SETTLE, Jobs, found, remarks
from shards_support import Shards
from test_standby_site import OWN_DB, Counter
from test_up import Up
from web import request

pytestmark = pytest.mark.redoubt_only

KEYS = {f"k{n}": str(n) for n in range(300)}
LIBRARY = "#!lua name=app\nredis.register_function('one', function() return 1 end)"


def tool(*words, code=0):
    done = subprocess.run(
        [redoubt_binary(), *map(str, words)],
        env={**ENVIRONMENT, "REDISCLI_AUTH": PASSWORD},
        text=True,
        timeout=2 * SETTLE,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    assert code is None or done.returncode == code, done.stdout
    return done.stdout


def contents(client):
    names = list(client.scan_iter(count=1000))
    return dict(zip(names, client.mget(names), strict=True))


def test_one_shard_has_whole_and_spread_databases_and_outlives_its_master(world):
    shards = Shards(world, 1, "--spread", 2).start()
    master, replica, _ = shards.members(1)
    queue, cache = shards.client(0, replica), shards.client(2, replica)
    assert queue.rpush("jobs", "a", "b") == 2 and cache.mset(KEYS)
    with pytest.raises(redis.ResponseError, match="same slot"):
        cache.rename("k1", "k2")
    assert (queue.keys(), cache.dbsize(), contents(cache)) == (["jobs"], len(KEYS), KEYS)
    assert {name: db["keys"] for name, db in cache.info("keyspace").items()} == {"db0": 1, "db2": len(KEYS)}
    with socket.create_connection((master.ip, master.bus_port), PATIENCE) as bus:
        bus.sendall(f"LOGIN default {PASSWORD}\n".encode())
        assert bus.recv(100) == b""
    assert "too few machines" in shards.group("shards", 2, "--yes", code=1)
    assert "always in sync mode" in str(master.at(master.data_port, "CONFIG", "SET", "replication-mode", "async"))
    master.kill9()
    assert cache.flushdb() and cache.dbsize() == 0
    assert queue.lmove("jobs", "work") == "a"


@pytest.mark.full
def test_clients_stay_connected_while_a_shard_is_drained_and_formed_again(world):
    shards = Shards(world, 2, "--spread", OWN_DB).start()
    master = shards.members(2)[0]
    link = Raw(master.ip, master.data_port)
    assert not isinstance(link.command("HELLO", 2, "AUTH", "default", PASSWORD, "ROUTER"), RespError)
    counters = [Counter(world, machine, f"count{n}") for n, machine in enumerate(shards.machines * 2)]
    for count in (1, 2, 1, 2, 1):
        shards.group("shards", count, "--yes")
    assert [it.error for it in counters] == [None] * len(counters)
    # A router would still take this connection for one to the first shard 2.
    assert link.socket.recv(1) == b""


@pytest.mark.full
def test_a_group_grows_and_shrinks_under_load(world):
    shards = Shards(world, 1, "--spread", "0,2").start()
    first = shards.machines[0]
    assert all(shards.client(db).mset(KEYS) for db in (0, 2, 3))
    assert first.at(first.port, "ACL", "SETUSER", "shop", "on", ">pw", "~*", "+@all") == "OK"
    assert shards.client().function_load(LIBRARY) == "app"
    jobs = Jobs(world, lambda _: shards.client(1, first))
    spares = [shards.add() for _ in range(3)]
    assert set(shards.members(None)) == set(spares) and shards.client(0, spares[0]).get("k1") == "1"

    plan = shards.group("shards", 2, code=1)
    assert "Form shard 2" in plan and "add --yes" in plan and first.status()["shards_wanted"] == 1
    assert "The group has 2 shards." in shards.group("shards", 2, "--yes")
    jobs.wait_progress()
    assert [{machine.zone for machine in shards.members(n)} for n in (1, 2)] == [{"z0", "z1", "z2"}] * 2
    with RedisCluster(first.ip, first.data_port, username="shop", password="pw", decode_responses=True) as cluster:
        assert {key: cluster.get(key) for key in KEYS} == KEYS
        assert {cluster.fcall("one", 1, key) for key in "abcd"} == {1}
    assert shards.group("verify").count("All 3 copies are equal.") == 2
    assert "master of shard 2" in shards.group("switchover", "--to", shards.members(2)[1].address)
    assert "Every machine has a new secret" in shards.group("password", REDOUBT_NEW_PASSWORD="better")
    shards.settle()
    assert spares[0].logins("better") == ["PONG"] * 3

    assert all(shards.client(2).set(f"large{n}", "x" * 100_000) for n in range(200))
    limit = max(shard["memory_used"] for shard in shards.settle()["shards"]) + 5_000_000
    assert shards.client().config_set("maxmemory", limit)
    wait_until(lambda: "too little memory" in shards.group("shards", 1, code=1), "the data is sampled", SETTLE, 0.5)
    assert shards.client(2).delete(*(f"large{n}" for n in range(200))) and shards.client().config_set(
        "maxmemory", "1gb"
    )
    shards.until("the limit is known", lambda now: all(shard["memory_limit"] > limit for shard in now["shards"]))
    assert "Spare machines: 3." in shards.group("shards", 1, "--yes")
    jobs.wait_progress()
    assert jobs.finish(shards.client(1)) == list(range(jobs.pushed))
    assert [contents(shards.client(db)) for db in (0, 2, 3)] == [KEYS] * 3


@pytest.mark.full
def test_spares_and_empty_machines_take_places_by_zone(world):
    shards, http = Shards(world, 1, "--replace-after", "10s").start(), free_port()
    members = shards.machines[:]
    assert shards.client().mset(KEYS)
    assert "no spare" in shards.group("remove", members[0].address, code=1)
    same = shards.add("z1")
    shards.args += ["--http-port", http]
    other = shards.add("z2")
    shards.settle()
    wait_until(lambda: request(http, "/readyz").status == 200, "the spare is ready", SETTLE)
    # A spare routes clients before its own data node has a sync record.
    wait_until(lambda: "BROKEN" not in tool("doctor", other.address, code=None), "doctor finds no fault", SETTLE)

    members[1].kill9()
    assert set(shards.members(1)) == {members[0], same, members[2]}
    shards.group("switchover", "--to", members[2].address)
    shards.group("remove", members[2].address)
    assert "was removed" in members[2].fails()
    assert set(shards.members(1)) == {members[0], same, other}
    same.kill9()
    (same.data / "redoubt-cluster").unlink()
    assert "is missing or empty" in same.start().fails(1)
    same.wipe()
    same.start()
    assert same in shards.members(1) and contents(shards.client()) == KEYS

    assert shards.client().config_set("maxmemory", "60mb")
    assert all(shards.client(5).set(f"large{n}", "x" * 100_000) for n in range(450))
    shards.until("it warns", lambda now: any(it["text"].startswith("Database 5 takes") for it in now["findings"]))


@pytest.mark.full
def test_only_the_operator_gives_up_a_shard(world):
    shards = Shards(world, 2).start()
    root, second = shards.members(1), shards.members(2)
    lost, kept = (shard["databases"][0] for shard in shards.settle()["shards"])
    assert shards.client(lost).set("k", 1)
    for machine in root:
        machine.kill9()
    assert "none of its machines answers" in shards.group("status", code=1)
    assert shards.client(kept).set("k", 2)
    assert "ALL KEYS of shard 1" in shards.group("accept-loss", code=1)
    shards.group("accept-loss", "--yes")
    assert [shards.client(db).get("k") for db in (lost, kept)] == [None, "2"]
    shards.group("shards", 1, "--yes")
    assert second[0].at(second[0].port, "ACL", "SETUSER", "shop") == "OK"

    for machine in second[:2]:
        machine.kill9()
    shards.until("the shard is blocked", lambda now: "accept-loss" in remarks(now))
    shards.group("accept-loss", "--yes")
    assert shards.client(kept).incr("k") == 3
    assert "no longer warns" in shards.group("confirm-loss")


@pytest.mark.full
def test_wrong_options_are_refused_with_their_cause(world):
    assert "needs 6 to 33 machines" in Shards(world, 2, count=3).machines[0].start().fails()
    shards = Shards(world, 1)
    odd, right = shards.machines[2], list(shards.machines[2].args)
    odd.args = [*right, "--spread", 0]
    for machine in shards.machines:
        machine.start()
    wait_until(
        lambda: "the options disagree: it has --shards 1 --spread 0" in shards.machines[0].log(), "it says why", SETTLE
    )
    odd.kill9()
    odd.args = right
    odd.start()
    shards.settle()

    router = Raw(odd.ip, odd.data_port)
    router.command("HELLO", 2, "ROUTER")
    refusal = router.command("ROUTER", "DATABASE", "SPREAD")
    assert isinstance(refusal, RespError) and "--spread none" in str(refusal)
    router.close()
    odd.kill9()
    odd.args = []
    assert "The group has --shards 1 --spread none" in odd.start().fails()


@pytest.mark.full
@pytest.mark.parametrize("way", ["copy", "restore"])
def test_a_group_moves_to_shards(world, way):
    old_archive, new_archive = world.dir / "old", world.dir / "new"
    old = found(world, "--backup-to", old_archive)
    clients = [redis.Redis(old[0].ip, old[0].port, db, PASSWORD) for db in range(3)]
    assert (
        all(client.mset(KEYS) for client in clients) and clients[0].swapdb(0, 1) and clients[0].function_load(LIBRARY)
    )
    assert old[0].at(old[0].port, "ACL", "SETUSER", "shop", "on", ">pw", "~*", "+@all") == "OK"
    with redis.Redis(old[0].ip, old[0].sentinel_port, password=PASSWORD) as sentinel:
        sentinel.sentinel_masters()
        report = tool("doctor", old[0].address, "--for-shards", code=1)
    assert "SWAPDB has been used" in report and "clients at 127.0.0.1 use it" in report

    def has_all(archive):
        return f"{3 * len(KEYS)} keys" in tool(
            "backup", "restore", archive, "--output", world.dir / f"{free_port()}.rdb", code=None
        )

    assert "founded without --shards" in old[0].group("shards", 2, code=1)
    clients[2].set("k0", "last")
    stopped = clients[0].time()[0] + 1
    shards = Shards(world, 2, "--spread", 2, "--backup-to", new_archive).start()
    restore = [
        "backup",
        "restore",
        old_archive,
        "--to",
        shards.machines[0].address,
        "--until",
        f"@{stopped}",
        "--with-settings",
        "--yes",
    ]
    if way == "copy":
        source = f"redis://:{PASSWORD}@{old[0].ip}:{old[0].port}"
        tool("backup", "copy", source, "--to", shards.machines[0].address, "--with-settings", "--yes")
    else:
        wait_until(lambda: "Restored" in tool(*restore, code=None), "the archive has the last write", SETTLE, 1)
    assert [contents(shards.client(db)) for db in range(3)] == [KEYS, KEYS, KEYS | {"k0": "last"}]
    assert shards.machines[1].at(shards.machines[1].port, "FCALL", "one", 0, login=["shop", "pw"]) == 1
    for machine in old:
        machine.kill9()
    old[0].args = ["--shards", 1, "--cluster-port", free_port()]
    assert "founded without --shards" in old[0].start().fails()

    shards.group("shards", 1, "--yes")
    wait_until(lambda: has_all(new_archive), "the new group is backed up", SETTLE, 1)


@pytest.mark.full
def test_shards_are_founded_from_a_file(world):
    source = world.dir / "appendonly.aof"
    commands = [["SELECT", "0"], ["SET", "a", "0"], ["SELECT", "1"], *(["SET", *pair] for pair in KEYS.items())]
    source.write_text(
        "".join(f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words) for words in commands)
    )
    shards = Shards(world, 2, "--spread", 1)
    shards.machines[4].args = [*shards.machines[4].args, "--from", source]
    shards.start()
    assert [contents(shards.client(db)) for db in (0, 1)] == [{"a": "0"}, KEYS]


@pytest.mark.full
def test_up_starts_shards(world):
    up = Up(world, "up-password")
    assert "ready: shards" in up.up("--node", "--shards", 2, "--spread", 1, "--router", "--router-port", free_port())
    assert up.tool("cli", "-p", up.status()["router"]["port"], "-n", 1, "mset", "a", 1, "b", 2).stdout == "OK\n"
    up.on_dir("down")
    up.on_dir("up", "--detach")
    assert up.tool("cli", "-p", up.status()["machines"][5]["port"], "-n", 1, "mget", "a", "b").stdout == "1\n2\n"


def test_shards_form_without_a_password(world):
    shards = Shards(world, 1)
    for machine in shards.machines:
        machine.password = None
    master, replica, _ = shards.start().members(1)
    client = shards.client(0, replica)
    assert client.incr("n") == 1
    master.kill9()
    assert client.incr("n") == 2


@pytest.mark.full
@pytest.mark.parametrize("spread", ["none", 0])
def test_a_worker_starts_while_another_shard_is_blocked(world, spread):
    shards = Shards(world, 2, "--spread", spread, "--sync-min-copies", 2).start()
    databases = {shard["number"]: shard["databases"] for shard in shards.settle()["shards"]}
    # The shard that a new connection asks first.
    blocked, healthy = (2, 1) if 0 in databases[2] else (1, 2)
    (_, successor, _), entrance = shards.members(blocked), shards.members(healthy)[0]
    queue = shards.client(databases[healthy][0], entrance)
    subscriber = Raw(entrance.ip, entrance.port)
    for words in ["AUTH", PASSWORD], ["SELECT", databases[healthy][0]], ["SUBSCRIBE", "news"]:
        assert not isinstance(subscriber.command(*words), RespError)
    shards.group("switchover", "--to", successor.address)
    for machine in shards.members(blocked)[:2]:
        machine.stop()
    shards.until("the shard is blocked", lambda now: now["state"] == "blocked")

    assert queue.info()["loading"] == 0
    script = queue.script_load("return redis.call('incr', 'n')")
    assert (queue.script_exists(script), queue.evalsha(script, 0)) == ([True], 1)
    queue.publish("news", "still here")
    assert subscriber.read()[2] == b"still here"
