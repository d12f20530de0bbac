"""`redoubt backup copy` from servers that allow only ordinary commands."""

import contextlib
import os
import re
import select
import socket
import subprocess
import threading
import types

import pytest

from backup_support import RECOVERY, address, contents
from group_shapes import Group
from harness import NEWER, PRODUCT, encode, fill_with_everything, free_port, library, redoubt_binary, wait_until
from node_support import ENVIRONMENT, PASSWORD
from test_cluster import build, cluster_client, members
from test_tls import certs, tls_lines  # noqa: F401

pytestmark = pytest.mark.redoubt_only
FULL = pytest.mark.full
NEEDS_NEWER = [FULL, pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")]
# A hosted server's user, who in addition cannot write.
HOSTED = "user reader on >hosted ~* +@read +@connection +info +cluster|nodes +function|list -psync -sync -config"


def command(source, target, *args):
    url = source if isinstance(source, str) else f"redis://reader@{address(source)}"
    return list(map(str, [redoubt_binary(), "backup", "copy", url, "--to", address(target), *args]))


def start(source, target, *args):
    variables = ENVIRONMENT | {"REDISCLI_SOURCE_AUTH": "hosted", "REDISCLI_AUTH": PASSWORD}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(command(source, target, *args), env=variables, text=True, **pipes)


def copy(source, target, *args, status=0, meanwhile=None):
    """`meanwhile` runs after the source has been read, while the tool asks whether to go on."""
    with start(source, target, *args) as process:
        output = ""
        while meanwhile and "Add:" not in output and (line := process.stdout.readline()):
            output += line
        if meanwhile:
            meanwhile()
        output += process.communicate("y\n", 2 * RECOVERY)[0]
    assert process.returncode == status, output
    return output


def fill_streams(client):
    for at in range(300):
        client.xadd("events", {"n": at})
    client.xgroup_create("events", "group", 0)
    client.xreadgroup("group", "worker", {"events": ">"}, count=7)
    client.xadd("emptied", {"n": 1}, maxlen=0, approximate=False)


def assert_equal(sources, targets, databases=(0,)):
    expected, found = contents(sources, databases), contents(targets, databases)
    assert expected.keys() == found.keys()
    for name, (value, expire_at, *pending) in expected.items():
        own_value, own_expire_at, *own_pending = found[name]
        assert (own_value, own_pending) == (value, pending) and abs(own_expire_at - expire_at) < 2000, name


@pytest.mark.parametrize(("kind", "shape"), [
    ("redis", "one"), pytest.param("redis-8.8", "three", marks=NEEDS_NEWER),
    pytest.param("valkey-9.1", "shards", marks=NEEDS_NEWER),
])
def test_every_type_is_copied_and_a_second_run_changes_nothing(world, kind, shape):
    source, target = world.server(kind, HOSTED), Group(world, shape).start().machines[0]
    fill_with_everything(source.client())
    fill_streams(source.client())
    source.cmd("SETRANGE", "larger than a reply", 20 << 20, "x")
    source.cmd("SETRANGE", "larger than a reply", 0, os.urandom(17 << 20))
    source.cmd("FUNCTION", "LOAD", library("lib", "f"))
    if kind != "redis":
        source.cmd("HEXPIRE", "hash:small", 100_000, "FIELDS", 1, "f1")
    changes = source.info("persistence")["rdb_changes_since_last_save"]

    output = copy(source, target)
    assert "Leave:   users, settings and cached scripts" in output and "Compared:" in output
    assert_equal([source], [target], (0, 3))
    assert target.cmd("FCALL", "f", 0) == "lib"
    assert kind == "redis" or target.cmd("HTTL", "hash:small", "FIELDS", 1, "f1")[0] > 99_000
    assert "Copied 0 keys" in copy(source, target)
    assert source.info("persistence")["rdb_changes_since_last_save"] == changes


@FULL
def test_a_cluster_is_copied_into_a_group(world):
    nodes, target = members(world, *["redis"] * 3, lines=[HOSTED]), Group(world, "one").start().machines[0]
    build(nodes, [])
    with cluster_client(*nodes) as client:
        fill_streams(client)
        for at in range(200):
            client.set(f"text{at}", at, ex=100_000 if at % 2 else None)
            client.rpush(f"list{at}", at), client.sadd(f"set{at}", at)
            client.hset(f"hash{at}", at, at), client.zadd(f"zset{at}", {at: at})
    copy(nodes[1], target)
    assert_equal(nodes, [target])


@pytest.mark.parametrize(("change", "remark"), [
    (("SET", "new", 1), "is new"), (("RPUSH", "jobs", "c"), "has changed"), (("DEL", "jobs"), "is gone"),
    (("EXPIRE", "jobs", 1000), "has changed"), (("XACK", "events", "group", "1-1"), "has changed"),
], ids=["new", "pushed", "deleted", "ttl", "acknowledged"])
def test_a_source_that_changes_fails_the_copy_until_it_is_replaced(world, change, remark):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("RPUSH", "jobs", "a", "b")
    source.cmd("XADD", "events", "1-1", "n", 1)
    source.cmd("XGROUP", "CREATE", "events", "group", 0)
    source.cmd("XREADGROUP", "GROUP", "group", "worker", "STREAMS", "events", ">")
    output = copy(source, target, status=1, meanwhile=lambda: source.cmd(*change))
    assert f'db 0 "{change[1]}" {remark}' in output and "--replace" in output
    again = copy(source, target, status=int(remark == "has changed"))
    assert remark == "is new" or "--replace" in again
    copy(source, target, "--replace")
    assert_equal([source], [target])


def test_expiry_is_no_change_and_nor_is_a_write_outside_the_selection(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("RPUSH", "queue:jobs", "old")
    source.cmd("SET", "queue:lock", 1, "PX", 3000)
    source.cmd("FUNCTION", "LOAD", library("lib", "f"))
    target.client(db=2).rpush("queue:jobs", "new")

    def meanwhile():
        source.cmd("SET", "cache:page", 1)
        source.client(db=1).set("queue:other", 1)
        wait_until(lambda: not source.cmd("EXISTS", "queue:lock"), "the key has expired")

    selection = "--db", 0, "--into-db", 2, "--match", "queue:*"
    assert "1 function library, because of" in copy(source, target, *selection, "--merge", meanwhile=meanwhile)
    copy(source, target, *selection, "--merge")
    assert target.client(db=2).lrange("queue:jobs", 0, -1) == ["new", "old"]
    assert not target.client(db=2).exists("queue:lock", "queue:other", "cache:page")


def test_a_merge_adds_each_job_once_although_the_source_changes(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("LPUSH", "jobs", "a", "same", "same")
    for server, worker in (source, "old"), (target, "new"):
        server.cmd("SADD", "_kombu.binding.celeryev", worker)
    output = copy(source, target, "--merge", status=1, meanwhile=lambda: source.cmd("LPUSH", "jobs", "late"))
    assert "the same command again" in output and "--replace" not in output
    assert target.cmd("RPOP", "jobs", 9) == ["a", "same", "same"]
    assert "--replace" not in copy(source, target, "--merge")
    assert target.cmd("RPOP", "jobs", 9) == ["late"]


@pytest.mark.parametrize("options", [[], ["--merge"]])
def test_a_copy_without_a_record_undoes_no_logout(world, options):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("MSET", *(word for at in range(4) for word in (f"session:{at}", at)))
    copy(source, target)
    assert_equal([source], [target])
    target.cmd("DEL", "session:0")
    source.cmd("SET", "session:late", 1)
    assert '"session:0" is missing' in copy(source, target, *options, status=1) and target.cmd("DBSIZE") == 3
    copy(source, target, "--match", "session:late")
    assert sorted(target.cmd("KEYS", "*")) == ["session:1", "session:2", "session:3", "session:late"]


@pytest.mark.parametrize("first", [[("--db", 0), ("--db", 1)], [("--match", "session:*"), ("--match", "rq:*")]])
def test_the_record_of_other_keys_and_many_new_ones_hide_no_earlier_copy(world, first):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("RPUSH", "rq:queue:default", "job")
    db = int(first[0][0] == "--db")
    for at in range(10):
        source.client(db=db).set(f"session:{at}", at, ex=1000)
    for selection in first:
        copy(source, target, *selection)
    target.client(db=db).delete(*(f"session:{at}" for at in range(9)))
    assert "shows an earlier run" in copy(source, target, "--merge", status=1)
    assert target.client(db=db).keys("session:*") == ["session:9"]


@pytest.mark.parametrize("rules", ["", "-mget"])
def test_many_small_keys_of_several_types_are_copied(world, rules):
    source, target = world.server("redis", f"{HOSTED} {rules}"), world.server(PRODUCT)
    pipeline = source.client().pipeline(transaction=False)
    for at in range(2000):
        pipeline.set(f"number:{at}", at, ex=1000).set(f"text:{at}", "\0" * (at % 200)).hset(f"hash:{at}", "f", at)
    pipeline.execute()
    copy(source, target)
    assert ("cmdstat_mget" in source.info("commandstats")) and target.cmd("DBSIZE") == 6000
    assert target.cmd("DEBUG", "DIGEST") == source.cmd("DEBUG", "DIGEST")
    changed = copy(source, target, "--replace", status=1, meanwhile=lambda: source.cmd("INCR", "number:7"))
    assert '"number:7" has changed' in changed


def test_a_repeated_copy_of_settings_revives_no_revoked_login(world):
    users = "user app on >one ~* +@all", "user other on >two ~* +@read"
    source, target = world.server("redis", f"{HOSTED} +acl|list +config|get", *users), world.server(PRODUCT)
    copy(source, target, "--with-settings")
    target.cmd("ACL", "SETUSER", "app", "resetpass", ">new")
    assert "keeps its users" in copy(source, target, "--with-settings")
    assert target.raw().command("AUTH", "app", "new") == b"OK"
    target.cmd("ACL", "DELUSER", "other")
    assert "deleted these since: other." in copy(source, target, "--with-settings", status=1)
    assert "other" not in target.cmd("ACL", "USERS")


def test_a_failed_copy_without_jobs_goes_on_and_undoes_no_logout(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("MSET", "session:0", 0, "session:1", 1, "session:2", 2)
    copy(source, target, status=1, meanwhile=lambda: source.cmd("SET", "session:late", 1))
    target.cmd("DEL", "session:0")
    assert "Left out 1 key" in copy(source, target)
    assert sorted(target.cmd("KEYS", "*")) == ["session:1", "session:2", "session:late"]


def test_a_refusal_writes_nothing(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT, "maxmemory 5mb")
    source.cmd("SETRANGE", "k", 10 << 20, "x")
    assert "has no room" in copy(source, world.server("redis", "maxmemory 5mb"), status=1)
    source.cmd("SET", "k", "x" * (10 << 20))
    assert "has no room" in copy(source, target, status=1)
    assert "both the source and the target" in copy(source, source, "--replace", status=1)
    output = copy(f"redis://reader:not-this@{address(source)}", target, status=1)
    assert "cannot reach the source" in output and "not-this" not in output
    source.cmd("ACL", "SETUSER", "reader", "-dump")
    assert 'DUMP "k" is refused' in copy(source, target, status=1)
    assert target.cmd("DBSIZE") == 0


@FULL
def test_functions_that_cannot_be_read_are_named_and_the_target_keeps_its_own(world):
    source, target = world.server("redis", f"{HOSTED} -function"), world.server(PRODUCT)
    target.cmd("FUNCTION", "LOAD", library("own", "f"))
    assert "Leave:   any functions: NOPERM" in copy(source, target, "--replace")
    assert target.cmd("FCALL", "f", 0) == "own"


@pytest.mark.parametrize("kind", [pytest.param("redis-8.8", marks=NEEDS_NEWER)])
def test_a_type_that_redoubt_lacks_is_refused_or_named(world, kind):
    source, target = world.server(kind, HOSTED), world.server(PRODUCT)
    source.cmd("VADD", "points", "VALUES", 2, 1, 1, "a")
    source.cmd("SET", "k", 1)
    assert '"points" (vectorset)' in copy(source, target, status=1) and target.cmd("DBSIZE") == 0
    assert '"points" (vectorset)' in copy(source, target, "--skip-unsupported") and target.cmd("DBSIZE") == 1


@FULL
def test_a_source_with_tls(world, certs):  # noqa: F811
    port = free_port()
    source, target = world.server("redis", HOSTED, *tls_lines(certs, port)), world.server(PRODUCT)
    source.cmd("SET", "k", 1)
    url = f"rediss://reader@{source.ip}:{port}"
    own = "--from-cert-file", certs.client.cert, "--from-key-file", certs.client.key
    assert "certificate" in copy(url, target, *own, "--from-ca-cert-file", certs.stranger.cert, status=1)
    copy(url, target, *own, "--from-ca-cert-file", certs.ca.cert)
    assert target.cmd("GET", "k") == "1"


@FULL
def test_a_killed_copy_can_be_run_again(world):
    count = 50_000
    source, target = world.server("redis", HOSTED), Group(world, "three").start().machines[0]
    source.cmd("DEBUG", "POPULATE", count)
    with contextlib.closing(target.raw()) as watcher, start(source, target, "--yes") as process:
        wait_until(lambda: watcher.command("DBSIZE") > 0, "the first keys have arrived", RECOVERY, 0.001)
        process.kill()
    assert target.cmd("DBSIZE") < count
    assert "Compared:" in copy(source, target) and target.cmd("DBSIZE") == count


class Provider:
    """Relays requests to a server one by one. `edit` turns a command's name and encoded reply into a reply."""

    def __init__(self, world, server, edit):
        self.server, self.edit, self.listener = server, edit, socket.create_server(("127.0.0.1", 0))
        self.url = f"redis://reader@127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()
        world.background(self)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=[self.listener.accept()[0]], daemon=True).start()

    def _relay(self, client):
        def message(file):
            if not (line := file.readline()):
                raise ConnectionError
            size = int(line[1:]) if line[:1] in b"$*" else -1
            if line.startswith(b"$") and size >= 0:
                return line + file.read(size + 2)
            return line + b"".join(message(file) for _ in range(size))

        inner = socket.create_connection((self.server.ip, self.server.port))
        with contextlib.suppress(OSError), client, inner:
            requests, replies = client.makefile("rb"), inner.makefile("rb")
            while request := message(requests):
                inner.sendall(request)
                client.sendall(self.edit(request.split(b"\r\n")[2], message(replies)))

    def close(self):
        self.listener.close()


@pytest.mark.parametrize("rules", ["", "-dbsize"])
def test_a_source_whose_info_has_no_keyspace_is_copied(world, rules):
    source, target = world.server("redis", f"{HOSTED} {rules}"), world.server(PRODUCT)
    for db in 0, 3:
        source.client(db=db).set("order", db)
    # The length of the reply stays.
    url = Provider(world, source, lambda _, reply: re.sub(rb"Keyspace|db\d:", lambda it: b"x" * len(it[0]), reply)).url
    assert "Copied 1 key." in copy(url, target, "--db", 3)
    copy(url, target, "--replace")
    assert_equal([source], [target], (0, 3))


def test_a_scan_that_hides_keys_fails_the_copy_before_anything_is_deleted(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    for server in source, target:
        server.cmd("SET", "order", 1)
    url = Provider(world, source, lambda name, reply: b"*2\r\n$1\r\n0\r\n*0\r\n" if name == b"SCAN" else reply).url
    assert "counts 1 key in database 0, but SCAN shows only 0" in copy(url, target, "--replace", status=1)
    assert "refuses SELECT" in copy(source, target, "--replace", "--db", 16, "--into-db", 0, status=1)
    assert target.cmd("DBSIZE") == 1


def test_a_target_that_loses_values_gets_no_jobs(world):
    source, target = world.server("redis", HOSTED), world.server("redis")
    source.cmd("HSET", "job:1", "data", 1), source.cmd("RPUSH", "jobs", 1)
    # An idle BullMQ worker deletes this counter, which is no loss.
    source.cmd("SET", "bull:mail:pc", 1)

    def lose(name, reply):
        if name == b"RESTORE":
            target.cmd("DEL", "job:1", "bull:mail:pc")
        return reply

    relay = types.SimpleNamespace(ip="127.0.0.1", port=Provider(world, target, lose).listener.getsockname()[1])
    output = copy(source, relay, status=1)
    assert "1 key differs" in output and '"job:1" is missing' in output and not target.cmd("EXISTS", "jobs")


def test_a_copy_leaves_the_replicas_alone(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("SET", "k", 1)
    with socket.create_server(("127.0.0.1", 0)) as silent, contextlib.closing(source.raw()) as link:
        link.command("REPLCONF", "listening-port", silent.getsockname()[1])
        link.send(encode("PSYNC", "?", -1))
        wait_until(lambda: "slave0" in source.info("replication"), "the replica is listed")
        copy(source, target)
        assert not select.select([silent], [], [], 0)[0]


@pytest.mark.parametrize("default", ["nopass", "resetpass >old"])
def test_users_and_settings_come_along_and_the_target_keeps_its_password(world, default):
    users = "user reader on >hosted ~* +@all", "user shop on >pw ~shop:* +get"
    source = world.server("redis", *users, "timeout 77", "maxmemory 50mb", "appendfsync no")
    source.cmd("ACL", "SETUSER", "default", *default.split())
    target = Group(world, "one").start().machines[0]
    before = target.cmd("CONFIG", "GET", "maxmemory"), target.cmd("CONFIG", "GET", "appendfsync")
    copy(source, target, "--with-settings")
    assert (target.cmd("CONFIG", "GET", "maxmemory"), target.cmd("CONFIG", "GET", "appendfsync")) == before
    assert target.cmd("CONFIG", "GET", "timeout")[1] == "77"
    assert target.at(target.port, "GET", "shop:1", login=["shop", "pw"]) is None
    logins = [str(target.at(target.port, "PING", login=[it])).split()[0] for it in (PASSWORD, "old", "any")]
    assert logins == ["PONG", "WRONGPASS" if default == "nopass" else "PONG", "WRONGPASS"]


def test_settings_that_cannot_be_read_stop_the_copy(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("SET", "k", 1)
    assert "cannot read the source's users" in copy(source, target, "--with-settings", status=1)
    assert target.cmd("DBSIZE") == 0


@FULL
def test_a_copied_password_ends_with_its_overlap(world):
    source, target = Group(world, "one").start(), Group(world, "shards").start()
    old, new = source.machines[0], target.machines[0]
    old.cmd("ACL", "SETUSER", "app", "on", ">old-secret", "+ping")
    source.run("password", "--of", "app", "--overlap", "40s", REDOUBT_NEW_PASSWORD="new-secret")
    assert "stays valid until" in copy(f"redis://:{PASSWORD}@{address(old)}", new, "--with-settings")
    assert new.cmd("ACL", "USERS") == ["app", "default"]
    wait_until(lambda: "WRONGPASS" in str(new.at(new.port, "PING", login=["app", "old-secret"])), "its end", RECOVERY)
    assert new.at(new.port, "PING", login=["app", "new-secret"]) == "PONG"


def test_a_key_that_appears_during_a_copy_is_not_brought_back_later(world):
    source, target = world.server("redis", HOSTED), world.server(PRODUCT)
    source.cmd("MSET", "session", "a", "other", "b")
    output = copy(source, target, "--merge", status=1, meanwhile=lambda: target.cmd("SET", "session", "a"))
    assert '"session" has appeared' in output
    target.cmd("DEL", "session")
    assert "0 keys." in copy(source, target, "--merge")
    assert target.client().mget("session", "other") == [None, "b"]
