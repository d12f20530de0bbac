"""`redoubt group verify` finds every difference between copies, and no other."""

import base64
import itertools
import random
import re
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from copies_support import assert_equal, fill, own, own_info, plant_wrong_value, rewrite
from harness import Raw, RespError, free_port, wait_until
from node_support import PASSWORD, SETTLE, found, master_of, plan, wait_whole

pytestmark = pytest.mark.redoubt_only


def with_one_changed_value(world, *args):
    """Without checksums, nothing but a comparison notices the change."""
    machines = found(world, "--rdbchecksum", "no", *args)
    master = master_of(machines)
    hit = next(machine for machine in machines if machine is not master)
    fill(master, "k")
    assert master.at(master.port, "HSET", "order", "state", "right") == 1
    assert_equal(master)
    hit.args += ["--http-port", free_port()]
    plant_wrong_value(hit)
    wait_whole(machines)
    assert own(hit, "HGET", "order", "state") == "wrong"
    return machines, master, hit


def metric(machine, name):
    login = {"Authorization": "Basic " + base64.b64encode(f"default:{PASSWORD}".encode()).decode()}
    request = urllib.request.Request(f"http://{machine.ip}:{machine.args[-1]}/metrics", headers=login)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as reply:
        return float(re.search(rf"^redoubt_group_{name} (.*)", reply.read().decode(), re.M)[1])


def wait_repaired(machines, hit):
    wait_until(lambda: own(hit, "HGET", "order", "state") == "right", "it has synced again", SETTLE)
    wait_whole(machines)
    assert b"wrong" in (hit.data / "set-aside/differing-1.rdb").read_bytes()
    wait_until(lambda: metric(hit, "differing_copies") == 0, "the metric is clear")
    assert_equal(hit)


def test_a_replica_with_one_changed_value_syncs_again(world):
    machines, master, hit = with_one_changed_value(world)
    assert re.findall(r":(\d+) .* 201 keys +DIFFERS", master.group("verify", code=1)) == [str(hit.port)]
    wait_repaired(machines, hit)


@pytest.mark.full
def test_a_differing_master_hands_over_but_stays_a_copy_while_writes_need_it(world):
    # A failover that nobody has asked for would repair the machine by a full sync.
    machines, master, hit = with_one_changed_value(world, "--down-after-milliseconds", 20000)
    master.group("switchover", "--to", hit.address)
    wait_whole(machines)
    master.group("set", "sync-min-copies", 3)
    assert "The master hands over" in master.group("verify", code=1)
    wait_until(lambda: hit.cmd("HGET", "order", "state") == "right", "clients read the majority's data", SETTLE)
    wait_until(lambda: master.status()["copies"] == 3, "all are copies", SETTLE, 0.2)
    for _ in range(3):
        assert master.group("verify", code=1).count("DIFFERS") == 1
    assert "differed from the master's" in master.group("status", code=1)
    wait_until(lambda: metric(hit, "differing_copies") == 1, "the metric shows it")
    assert not any((machine.data / "set-aside").exists() for machine in machines)
    master.group("set", "sync-min-copies", 2)
    wait_repaired(machines, hit)


def test_it_runs_by_itself_and_an_absent_machine_is_not_equal(world):
    machines = plan(world, "--verify-interval", 2)
    machines[0].args += ["--http-port", free_port()]
    for machine in machines:
        machine.start()
    wait_whole(machines)
    wait_until(lambda: metric(machines[0], "verified_timestamp_seconds") > 0, "a round has ended", SETTLE, 0.2)
    machines[2].stop()
    wait_until(lambda: machines[0].status()["state"] == "degraded", "the others serve", SETTLE, 0.2)
    assert "Only 2 of 3 copies could be compared" in machines[0].group("verify", code=1)


# $s, $l, $t, $z, $h, $x, $p and $c are keys of a type, and $k of any.
# $m is a member, $n a count, $ms a TTL and $v a value.
LOAD = """
SET $s $v; SET $s $n PX $ms; APPEND $s $v; INCRBYFLOAT $s 0.1; SETRANGE $s 300000 $m; SETBIT $s $ms 1; GETEX $s PX $ms
GETDEL $s
SET $c $big EX 900; SET $c $big EX 900; PFADD $p $m $m; PFCOUNT $p; PFMERGE $p $p; BITOP XOR $s $s $s
RPUSH $l $v $m $n; LPUSH $l $many; LPOP $l $n; LMOVE $l $l LEFT RIGHT; LREM $l 0 $m; LTRIM $l 1 3000; BLPOP $l 0.001
SORT $t ALPHA STORE $l
SADD $t $m $n; SADD $t $many; SPOP $t $n; SINTERSTORE $t $t $t; SMOVE $t $t $m; SORT $t BY nosort STORE $l
ZADD $z $n $m -0 $m; ZADD $z $many; ZINCRBY $z 0.1 $m; ZPOPMIN $z $n; ZUNIONSTORE $z 3 $z $z $t
ZRANGESTORE $z $z 0 $n; GEOADD $z 13.$n 38.$n $m
HSET $h $m $v; HSET $h $many; HDEL $h $m; HINCRBYFLOAT $h $m 0.1; HPEXPIRE $h $ms FIELDS 2 $m $m
HGETEX $h PX $ms FIELDS 1 $m; HGETALL $h
HSETEX $h PX $ms FIELDS 1 $m $v; HPERSIST $h FIELDS 1 $m; HINCRBY $h $m 1
XADD $x * $m $v; XADD $x MAXLEN ~ 50 * $m $v; XTRIM $x MAXLEN $n; XGROUP CREATE $x g 0 MKSTREAM
XREADGROUP GROUP g $n COUNT 3 STREAMS $x >
XREADGROUP GROUP g $n STREAMS $x 0; XREADGROUP GROUP g $n NOACK STREAMS $x >; XAUTOCLAIM $x g $n 0 0 COUNT 3
XGROUP DELCONSUMER $x g $n; XGROUP SETID $x g 0
PEXPIRE $k $ms; PERSIST $k; UNLINK $k; RENAME $h $h; COPY $z $z REPLACE; MOVE $k 1; SWAPDB 0 1
EVAL redis.call('rpush',KEYS[1],math.random(),redis.call('time')[2]) 1 $l
"""
TEMPLATES = [line.strip() for line in re.split("[;\n]", LOAD.strip())]


def random_load(machine, seed, is_stopped, succeeded):
    rng = random.Random(seed)
    draws = {
        "m": lambda: rng.choice(["", "m"]) + str(rng.randrange(40)),
        "n": lambda: rng.randint(1, 5),
        "ms": lambda: rng.randint(1, 4000),
        "v": lambda: "v" * rng.choice([1, 70, 3000]),
        "big": lambda: "b" * 70_000,
        "c": lambda: f"c{rng.randrange(10_000)}",
        "k": lambda: f"{rng.choice('sltzhxp')}{rng.randrange(6)}",
        "many": lambda: " ".join(map(str, rng.sample(range(3000), 400))),
        **{kind: lambda kind=kind: f"{kind}{rng.randrange(6)}" for kind in "sltzhxp"},
    }
    connection = Raw(machine.ip, machine.port, SETTLE)
    assert connection.command("AUTH", PASSWORD) == b"OK"
    while not is_stopped.is_set():
        template = rng.choice(TEMPLATES)
        words = re.sub(r"\$([a-z]+)", lambda name: str(draws[name[1]]()), template).split()
        if not isinstance(connection.command(*words), RespError):
            succeeded.append(template)
    connection.close()


@pytest.mark.full
def test_it_finds_nothing_beside_a_random_load_with_eviction_and_failovers(world):
    machines = found(
        world, "--maxmemory", "24mb", "--maxmemory-policy", "volatile-lru", "--repl-backlog-size", "4mb", "--threads", 2
    )
    entry, is_stopped, succeeded, removed = machines[0], threading.Event(), [], {"evicted_keys": 0, "expired_keys": 0}
    assert (
        entry.at(entry.port, "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
        == "lib"
    )
    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(random_load, entry, seed, is_stopped, succeeded) for seed in range(4)]
        try:
            for master, stop in itertools.product(machines[1:], ["kill9", "stop"]):
                entry.group("switchover", "--to", master.address)
                goal = len(succeeded) + 5000
                while len(succeeded) < goal and not any(load.done() for load in loads):
                    wait_whole(machines)
                    # A slow replica may drop out of a round.
                    assert "DIFFERS" not in entry.group("verify", code=None)
                removed = {name: count + int(own_info(master, "stats")[name]) for name, count in removed.items()}
                rewrite(master)
                getattr(master, stop)()
                master.start()
                wait_whole(machines)
        finally:
            is_stopped.set()
        for load in loads:
            load.result()
    assert sum(machine.log().count("All 3 copies are equal") for machine in machines) >= 4
    wait_whole(machines)
    assert_equal(entry)
    assert set(succeeded) == set(TEMPLATES) and all(removed.values()), removed
