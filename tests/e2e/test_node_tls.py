"""Turning TLS on without a stop, logins by certificate, and the log of who has changed the group."""

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from backup_support import Archive
from group_shapes import Group
from harness import PRODUCT, encode, wait_until
from node_support import PASSWORD, SETTLE, found, master_of, remarks
from test_tls import certs, client, make, tls_server, wrapped  # noqa: F401

pytestmark = pytest.mark.redoubt_only
SHAPES = ["three", pytest.param("shards", marks=pytest.mark.full)]


def files(certs):  # noqa: F811
    own = certs.server
    return ["--tls-cert-file", own.cert, "--tls-key-file", own.key, "--tls-ca-cert-file", certs.ca.cert]


def secure(machine, certs, shown=None, **options):  # noqa: F811
    own = {"ssl_certfile": shown.cert, "ssl_keyfile": shown.key, "password": None} if shown else {}
    return machine.client(ssl=True, ssl_ca_certs=certs.ca.cert, retry=Retry(NoBackoff(), 0), **own, **options)


@pytest.mark.parametrize("shape", SHAPES)
def test_tls_is_turned_on_one_machine_at_a_time(world, certs, shape):  # noqa: F811
    archive = Archive(world)
    group = Group(world, shape, "--backup-to", archive.location).start()
    machines, count = group.machines, 0

    def restart_each(extra, connect):
        nonlocal count
        for at, machine in enumerate(machines):
            other = connect(machines[at - 1])
            machine.stop()
            count += 1
            assert other.incr("count") == count
            machine.args = plain_args[at] + files(certs) + extra
            machine.start()
            group.settle()
            yield machine

    plain_args = [list(machine.args) for machine in machines]
    for machine in restart_each(["--tls-optional", "yes"], lambda it: it.client()):
        assert secure(machine, certs).get("count") == machine.client().get("count") == str(count)
        if machine is not machines[-1]:
            assert "do not use TLS between them yet" in remarks(machine.status())
    wait_until(lambda: all("new connections between them use it" in it.log() for it in machines), "all use TLS", SETTLE)
    assert "without TLS are still accepted" in remarks(machines[0].status())
    for machine in restart_each([], lambda it: secure(it, certs)):
        with pytest.raises(redis.RedisError):
            machine.client(retry=Retry(NoBackoff(), 0)).ping()
    assert "TLS" not in remarks(machines[0].status())
    assert len(archive.list()["spans"]) == 1


def test_mistakes_in_turning_tls_on_are_named(world, certs):  # noqa: F811
    machine = Group(world, "three").start().members()[1]
    machine.stop()
    machine.args += [*files(certs)[:-1], certs.stranger.cert, "--tls-optional", "yes"]
    assert "fails the check that other machines make" in machine.start().fails(1)
    machine.args[-3:] = [certs.ca.cert]
    machine.start()
    wait_until(lambda: "restart this machine with `tls-optional yes`" in remarks(machine.status()), "advice", SETTLE)


def test_a_certificate_selects_its_user_on_a_server(world, certs):  # noqa: F811
    node = tls_server(world, certs, PRODUCT, "tls-auth-clients-user CN", "user client on ~* +@all",
                      "user second off +@all", "requirepass secret", password="secret")
    assert client(node, certs, password=None).acl_whoami() == "client"
    assert client(node, certs, password=None).set("large", "x" * 100_000)
    assert client(node, certs, username="default").acl_whoami() == "default"
    for login in ({}, {"username": "client", "password": "\0certificate"}):
        with pytest.raises(redis.AuthenticationError):
            client(node, certs, "second", **({"password": None} | login)).ping()
    assert ("tls-cert", "second") in [(it["reason"], it["username"]) for it in node.client().acl_log()]
    node.cmd("CONFIG", "SET", "tls-auth-clients-user", "off")
    with pytest.raises(redis.AuthenticationError):
        client(node, certs, password=None).ping()


@pytest.mark.parametrize("shape", SHAPES)
def test_a_certificate_selects_its_user_on_every_machine(world, certs, shape):  # noqa: F811
    by_name = ["--tls-auth-clients", "optional", "--tls-auth-clients-user", "CN"]
    group = Group(world, shape, *files(certs), *by_name).start()
    admin = secure(group.machines[0], certs)
    admin.execute_command("ACL", "SETUSER", "client", "on", "~app:*", "&*", "+@all", "-@dangerous")
    clients = [secure(it, certs, certs.client, protocol=2 + at % 2, single_connection_client=True)
               for at, it in enumerate(group.machines)]
    assert [(it.acl_whoami(), it.incr("app:count")) for it in clients] == [("client", count) for count in (1, 2, 3)]
    assert secure(group.machines[1], certs, certs.client).set("app:large", "x" * 100_000)
    with pytest.raises(redis.exceptions.NoPermissionError):
        clients[1].get("other")

    standing = next(it for it in group.machines[0].status()["machines"] if it["role"] == "replica")
    group.run("switchover", "--to", standing["id"])
    assert [it.incr("app:count") for it in clients] == [4, 5, 6]

    machine = group.machines[2]
    member = make(certs.folder, f"__member-{standing['id']}", certs.ca)
    for shown, port in ((it, port) for it in (certs.second, member) for port in (machine.port, machine.data_port)):
        with pytest.raises(redis.AuthenticationError):
            secure(machine, certs, shown, port=port).ping()
    machine.tls_port = machine.port
    with wrapped(machine, certs, "second") as stranger, stranger.makefile("rb") as replies:
        for words in (("ROUTER", "CERTIFICATE", "client"), ("AUTH", "client", "\0certificate"), ("AUTH", PASSWORD)):
            stranger.sendall(encode(*words))
        assert [replies.readline()[:4] for _ in range(3)][1:] == [b"-WRO", b"+OK\r"]

    with pytest.raises(redis.ResponseError, match="each (machine's options|node)"):
        admin.config_set("tls-auth-clients-user", "off")
    admin.execute_command("ACL", "SETUSER", "client", "off")
    with pytest.raises(redis.AuthenticationError):
        secure(machine, certs, certs.client).ping()


def test_the_log_names_who_has_changed_users_and_settings(world):
    machines = found(world)
    master = master_of(machines)
    replica = next(it for it in machines if it is not master)
    master.cmd("ACL", "SETUSER", "alice", "on", ">her-secret", "+@all")
    login = ["alice", "her-secret"]
    assert replica.at(replica.port, "CONFIG", "SET", "slowlog-max-len", 7, login=login) == "OK"
    assert replica.at(replica.data_port, "ACL", "SETUSER", "bob", ">his-secret", login=login) == "OK"
    master.wait_log("has changed the group: CONFIG SET slowlog-max-len 7")
    replica.wait_log(r"has changed the group: ACL SETUSER bob \(hidden\)")
    for machine, words in ((master, "ACL SETUSER alice on (hidden) +@all"), (master, "CONFIG SET"), (replica, "bob")):
        line = next(line for line in machine.log().splitlines() if words in line)
        assert f"User {'default' if 'alice on' in words else 'alice'} at 127.0.0.1:" in line
    assert not any(secret in it.log() for it in machines for secret in ("her-secret", "his-secret"))
