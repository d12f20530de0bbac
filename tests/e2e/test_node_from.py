"""`redoubt node --from` and `redoubt group cutover`, as docs/guide/moving-in.md describes them."""

import threading
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import NEWER, encode, free_port, wait_until
from node_support import PASSWORD, SETTLE, Machine, master_of, plan, remarks, wait_whole
from programs import Aside
from test_router_libraries import finish, wait_rounds
from test_tls import certs  # noqa: F401
from web import request

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
HAS_NEWER = pytest.mark.skipif(not NEWER, reason="needs the newer servers of the full tier")
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


def source(world, *lines, kind="redis", password=PASSWORD):
    return world.server(kind, f'requirepass "{password or ""}"', *lines, password=password)


def address(server):
    return f"{server.ip}:{server.port}"


def wait_note(machine, words):
    def check():
        notes = remarks(machine.status())
        if words not in notes:
            raise OSError(notes)
        return notes
    return wait_until(check, f"the status says {words!r}", SETTLE, 0.2)


def single(world, origin, *args):
    return Machine(world, "--expect", 1, "--from", origin, *args)


def follow(world, origin, *args, count=3):
    machines = plan(world, "--from", origin, *args) if count == 3 else [single(world, origin, *args)]
    for machine in machines:
        machine.start()
    wait_note(machines[0], "Every machine has the data")
    return machines


class Counter:
    """Counts with a script on one connection, which must never see an error or a wrong number."""

    def __init__(self, machine):
        self.connection, self.count, self.error, self.stop = machine.raw(SETTLE), 0, None, threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()
        machine.world.background(self)
        self.wait_progress()

    def _run(self):
        script = "local n = redis.call('incr', KEYS[1]) redis.call('publish', 'counts', n) return n"
        try:
            while not self.stop.wait(0.005):
                assert self.connection.command("EVAL", script, 1, "count") == self.count + 1
                self.count += 1
        except (AssertionError, OSError) as error:
            self.error = error

    def wait_progress(self):
        goal = self.count + 10
        wait_until(lambda: self.count >= goal or self.error, "the counter goes on", SETTLE)
        assert not self.error

    def close(self):
        self.stop.set()
        self.thread.join(SETTLE)


@pytest.mark.parametrize("kind", ["redis", pytest.param("redoubt", marks=FULL)])
def test_a_cutover_brings_everything_along_and_no_client_notices(world, kind):
    old = source(world, "maxmemory-policy volatile-lru", "appendfsync no", kind=kind)
    old.cmd("FUNCTION", "LOAD", LIBRARY)
    direct = old.client(db=5, retry=Retry(NoBackoff(), 0))
    direct.set("early", "v", ex=10000)
    a, b, c = machines = follow(world, address(old))
    subscriber, waiter = b.raw(SETTLE), c.raw(SETTLE)
    subscriber.command("SUBSCRIBE", "counts")
    waiter.send(encode("BLPOP", "jobs", 0))
    counter = Counter(a)
    wait_note(a, f"directly, from {old.ip} (1)")
    assert (a.status()["moving_in"], a.status()["master"]) == (True, address(old))
    assert "maxmemory-policy" in a.group("cutover", code=1) and old.role_name() == "master"
    old.cmd("ACL", "SETUSER", "late", "on", ">word", "~*", "+get")

    assert "has saved its fence" in a.group("cutover", "--yes")
    counter.wait_progress()
    counter.close()
    assert [int(subscriber.read()[2]) for _ in range(counter.count)] == list(range(1, counter.count + 1))
    a.cmd("RPUSH", "jobs", "job")
    assert waiter.read() == [b"jobs", b"job"]
    assert wait_whole(machines)["mode"] == "sync" and "complete" in b.group("cutover")
    wait_note(a, "Remove its --from")
    with pytest.raises(redis.ReadOnlyError):
        direct.set("late", "v")

    master = master_of(machines)
    master.kill9()
    other = b if master is a else a
    assert other.cmd("FCALL", "one", 0, timeout=SETTLE) == 1 and other.client(db=5).ttl("early") > 0
    assert other.at(other.port, "GET", "count", login=["late", "word"]) == str(counter.count)
    settings = other.client().config_get("maxmemory-policy", "appendfsync")
    assert settings == {"maxmemory-policy": "volatile-lru", "appendfsync": "always"}


@FULL
@pytest.mark.parametrize(
    "kind", ["redis", *(pytest.param(it, marks=HAS_NEWER) for it in ("redis-8.8", "valkey-9.1"))]
)
def test_celery_and_django_redis_move_under_load(world, kind):
    machines = follow(world, address(source(world, kind=kind)))

    def start(name, machine, *words):
        # On a loaded machine the pause can outlast redis-py's default timeout of 5 s.
        path = f"/3?socket_timeout={SETTLE}" if name == "django_redis" else "/1"
        url = f"redis://:{PASSWORD}@{address(machine)}"
        return Aside(["-m", *words], world, name, E2E_REDIS_URL=url, E2E_REDIS_PATH=path)

    workers = {"worker": start("worker", machines[0], "celery", "-A", "replay_work", "worker", "--concurrency", 2)}
    names = zip(("celery", "django_redis"), machines[1:], strict=True)
    programs = {name: start(name, machine, "replay_work", name) for name, machine in names}
    wait_rounds(programs, workers)
    machines[0].group("cutover", "--yes")
    wait_rounds(programs, workers)
    finish(world, programs, workers)


def begin_cutover(machine):
    """Makes this machine the first master, and does not wait."""
    assert machine.at(machine.sentinel_port, "SENTINEL", "GROUP", '{"Cutover":7}').startswith("{")


def wait_fence(old):
    connection = old.raw()
    wait_until(lambda: connection.command("ROLE")[0] == b"slave", "the source is fenced", SETTLE, 0.001)
    # Redis may send that reply before the machine's, but has sent both when it reads again.
    connection.command("ROLE")


@FULL
@pytest.mark.parametrize("victim, moment", [(1, "before"), (0, "fence"), (1, "fence"), (0, "promotion")])
def test_a_machine_that_dies_during_the_cutover_loses_no_write(world, victim, moment):
    old = source(world)
    machines = follow(world, address(old))
    counter = Counter(machines[2])
    if moment == "before":
        machines[victim].pause()
    begin_cutover(machines[0])
    if moment == "before":
        machines[2].wait_log("The cutover was aborted", timeout=SETTLE)
        counter.wait_progress()
        assert old.role_name() == "master"
    elif moment == "fence":
        wait_fence(old)
    else:
        machines[0].wait_log("MASTER MODE enabled", timeout=SETTLE, every=0.001)
    machines[victim].kill9()
    machines[victim].start()
    counter.wait_progress()
    machines[2].group("cutover", "--yes")
    wait_whole(machines)
    counter.wait_progress()
    assert old.role_name() == "slave"


@FULL
def test_a_source_that_returns_empty_after_the_fence_loses_no_write(world):
    old = source(world, "rename-command CONFIG ''")
    machines = follow(world, address(old))
    counter = Counter(machines[2])
    begin_cutover(machines[0])
    wait_fence(old)
    old.kill9()
    old.start()
    assert "cannot save the fence" in machines[0].group("cutover", "--yes")
    counter.wait_progress()
    wait_fence(old)
    assert old.cmd("DBSIZE") == 0
    # An operator may lift the fence, once every machine has seen it.
    time.sleep(3)
    old.cmd("REPLICAOF", "NO", "ONE")
    wait_note(machines[0], "accepts writes again")
    time.sleep(2)
    assert old.role_name() == "master"


@FULL
def test_one_machine_moves_in_with_another_login_and_the_way_back_keeps_later_writes(world):
    old, http = source(world, password="old/word"), free_port()
    old.cmd("SET", "before", 1)
    origin = f"redis://:old%2Fword@{address(old)}"
    [machine] = follow(world, origin, "--http-port", http, count=1)
    machine.stop()
    wait_note(machine.start(), "Every machine has the data")
    wait_until(lambda: request(http, "/readyz").status == 200, "a load balancer may send clients")
    machine.group("cutover", "--yes")
    assert machine.at(machine.port, "SET", "after", 2, login=["old/word"]) == "OK"
    assert "old/word" not in machine.log() and "old%2F" not in machine.log()

    old.kill9()
    assert old.start().role_name() == "slave"
    assert "fenced by a cutover" in single(world, origin).start().fails()
    machine.stop()
    wait_whole([machine.start()])

    old.cmd("CONFIG", "SET", "masterauth", PASSWORD)
    old.cmd("REPLICAOF", machine.ip, machine.data_port)
    old.wait_link_up(SETTLE)
    machine.cmd("SET", "moved-back", "yes")
    wait_until(lambda: old.cmd("GET", "moved-back"), "the last write has arrived")
    machine.stop()
    old.cmd("REPLICAOF", "NO", "ONE")
    old.cmd("CONFIG", "REWRITE")
    assert [old.cmd("INCR", key) for key in ("before", "after")] == [2, 3]


@FULL
@pytest.mark.parametrize("encrypted", ["source", "group"])
def test_only_one_side_uses_tls(world, certs, encrypted):  # noqa: F811
    files = {"tls-cert-file": certs.server.cert, "tls-key-file": certs.server.key, "tls-ca-cert-file": certs.ca.cert}
    if encrypted == "source":
        port = free_port()
        old = source(world, f"tls-port {port}", "tls-auth-clients no", *(f"{k} {v}" for k, v in files.items()))
        [machine] = follow(world, f"rediss://{old.ip}:{port}", "--from-ca-cert-file", certs.ca.cert, count=1)
        client = machine.client()
    else:
        old = source(world, password=None)
        [machine] = follow(world, address(old), *(f"--{k}={v}" for k, v in files.items()), count=1)
        client = machine.client(username="default", ssl=True, ssl_ca_certs=certs.ca.cert, ssl_check_hostname=False)
        wait_note(machine, "needs no password")
    assert client.incr("n") == 1
    machine.group("cutover", "--yes")
    assert (client.incr("n"), old.cmd("GET", "n")) == (2, "1")


@FULL
def test_an_unfit_source_is_refused_and_left_alone(world):
    large, watched, wide = source(world), source(world), source(world, "databases 32")
    large.cmd("SETRANGE", "k", 40 << 20, "x")
    wide.client(db=20).set("k", "v")
    world.sentinel("redis", f"sentinel monitor m {watched.ip} {watched.port} 1", f"sentinel auth-pass m {PASSWORD}")
    wait_until(lambda: watched.cmd("PUBSUB", "CHANNELS"), "the sentinel watches")
    sources = {
        "too little memory": large, "Move a Sentinel group in": watched, "--databases 21": wide,
        "Wrong password": source(world, password="other"), "node of a cluster": source(
            world, "cluster-enabled yes", f"cluster-port {free_port()}"
        ), "--from FILE": source(world, "rename-command PSYNC ''"),
    }
    machines = {cause: single(world, address(old), "--maxmemory", "30mb").start() for cause, old in sources.items()}
    for cause, machine in machines.items():
        assert cause in machine.fails() and sources[cause].info("stats")["sync_full"] == "0"

    machines = plan(world, "--from", address(large))
    machines[0].args = ["--from", address(source(world))]
    for machine in machines:
        machine.start()
    wait_until(lambda: any("different sources" in it.log() for it in machines), "a machine refuses", SETTLE)
    assert large.info("stats")["sync_full"] == "0"


@FULL
@HAS_NEWER
def test_a_type_that_we_lack_is_refused_live_and_in_a_file(world):
    old = source(world, kind="redis-8.8")
    old.cmd("VADD", "points", "VALUES", 2, 1, 1, "a")
    old.cmd("SAVE")
    for machine in [single(world, origin).start() for origin in (address(old), old.dir / "dump.rdb")]:
        assert "points" in machine.fails()


def contents(path):
    return {it.name: it.read_bytes() for it in (path.iterdir() if path.is_dir() else [path])}


@pytest.mark.parametrize("kind, name", [
    ("redis", "dump.rdb"), *(pytest.param(kind, "appendonlydir", marks=FULL) for kind in ("redis", "redoubt")),
])
def test_a_group_is_founded_from_a_file_on_one_machine(world, kind, name):
    old = source(world, "appendonly yes", kind=kind)
    old.cmd("FUNCTION", "LOAD", LIBRARY)
    old.client(db=3).set("n", 1)
    old.cmd("SAVE")
    old.stop()
    before, machines = contents(old.dir / name), plan(world, "--from", name)
    holder = machines[1]
    (old.dir / name).rename(holder.dir / name)
    wait_whole([machine.start() for machine in machines])
    assert holder.client(db=3).incr("n") == 2 and contents(holder.dir / name) == before
    holder.kill9()
    holder.wipe()
    holder.start()
    wait_whole([holder, machines[0], machines[2]])
    assert holder.client(db=3).get("n") == "2" and holder.cmd("FCALL", "one", 0) == 1


@FULL
def test_a_bad_file_founds_nothing_and_one_in_the_directory_is_kept(world):
    old = source(world)
    old.cmd("SET", "k", "x" * ((40 << 20) + 1))
    old.cmd("SAVE")
    dump, machine = (old.dir / "dump.rdb").read_bytes(), single(world, "dump.rdb", "--maxmemory", "30mb")
    assert "no such file" in machine.start().fails()
    for data, cause in [(b"", "neither"), (dump[:200], "does not load"), (dump, "too little memory")]:
        (machine.dir / "dump.rdb").write_bytes(data)
        assert cause in machine.start().fails().splitlines()[-1]
    (machine.data / "dump.rdb").write_bytes(dump)
    machine.args = ["--expect", 1]
    assert "--from" in machine.start().fails().splitlines()[-1]
    machine.args += ["--from", machine.data / "dump.rdb"]
    wait_whole([machine.start()])
    assert machine.cmd("APPEND", "k", "y") == (40 << 20) + 2
    machine.stop()
    wait_whole([machine.start()])
    assert machine.cmd("GETRANGE", "k", -2, -1) == "xy"
    assert (machine.data / "redoubt-before-node" / "dump.rdb").read_bytes() == dump
