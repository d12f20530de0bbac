"""Users: their rules, files, and what becomes of connections; on one node, between nodes, and under a sentinel."""

import hashlib

import pytest
import redis

from harness import PRODUCT, RespError, free_port, wait_until


def allowed(node, name, *rules):
    assert node.cmd("ACL", "SETUSER", name, "reset", "on", ">pw", *rules) == "OK"
    connection = node.raw()
    assert connection.command("AUTH", name, "pw") == b"OK"
    return connection


def is_denied(reply):
    return isinstance(reply, RespError) and str(reply).startswith("NOPERM")


def is_closed(connection):
    try:
        connection.command("PING")
        return False
    except OSError:
        return True


def test_users_by_redis_py(world):
    node = world.server(PRODUCT)
    admin = node.client()
    assert admin.acl_setuser(
        "ann", enabled=True, passwords=["+secret"], categories=["+@read"], commands=["+set", "-get"],
        keys=["a:*"], channels=["news*"], selectors=[("+lpush", "~list:*")],
    )
    user = admin.acl_getuser("ann")
    assert "on" in user["flags"] and user["enabled"]
    assert user["passwords"] == [hashlib.sha256(b"secret").hexdigest()]
    assert "~a:*" in user["keys"] and "&news*" in user["channels"]
    assert admin.acl_users() == ["ann", "default"]
    assert any(line.startswith("user ann on ") for line in admin.acl_list())
    assert admin.acl_whoami() == "default"
    ann = node.client(username="ann", password="secret")
    assert ann.set("a:1", "x")
    with pytest.raises(redis.exceptions.NoPermissionError):
        ann.get("a:1")
    with pytest.raises(redis.exceptions.NoPermissionError):
        ann.set("b:1", "x")
    assert ann.lpush("list:1", "x") == 1
    with pytest.raises(redis.exceptions.NoPermissionError):
        ann.lpush("a:2", "x")
    reasons = [(entry["reason"], entry["object"]) for entry in admin.acl_log()]
    # The last key or channel that a selector did not allow is told, else the command.
    assert ("key", "b:1") in reasons and ("key", "a:2") in reasons
    assert admin.acl_log_reset()
    assert admin.acl_log() == []
    with pytest.raises(redis.exceptions.AuthenticationError):
        node.client(username="ann", password="wrong").ping()
    assert admin.acl_log()[0]["reason"] == "auth"
    # redis-py tries several times. 7.0 does not count.
    assert admin.info("stats").get("acl_access_denied_auth", 1) >= 1
    assert len(admin.acl_genpass()) == 64
    assert "get" in admin.acl_cat("read")
    assert admin.acl_deluser("ann") == 1
    with pytest.raises(redis.ConnectionError):
        ann.ping()
        ann.ping()


def test_transactions_are_judged_twice(world):
    node = world.server(PRODUCT)
    ann = allowed(node, "ann", "+@all", "~a*")
    assert ann.command("MULTI") == b"OK"
    assert ann.command("SET", "a", "1") == b"QUEUED"
    assert is_denied(ann.command("SET", "b", "1"))
    assert str(ann.command("EXEC")).startswith("EXECABORT")
    assert ann.command("MULTI") == b"OK"
    assert ann.command("SET", "a", "1") == b"QUEUED"
    assert ann.command("PING") == b"QUEUED"
    node.cmd("ACL", "SETUSER", "ann", "-set")
    replies = ann.command("EXEC")
    assert str(replies[0]) == (
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. "
        "This command is no longer allowed for the following reason: no permission to execute the command or subcommand"
    )
    assert replies[1] == b"PONG"
    log = node.client().acl_log()
    assert [(entry["context"], entry["object"]) for entry in log] == [("multi", "set"), ("multi", "b")]


def test_listeners_that_lose_their_channel_are_closed(world):
    node = world.server(PRODUCT)
    hears = allowed(node, "ann", "+@all", "&news*", "&x")
    hears.command("SUBSCRIBE", "news.a")
    matches = allowed(node, "ann", "+@all", "&news*", "&x")
    matches.command("PSUBSCRIBE", "news*")
    stays = allowed(node, "ann", "+@all", "&news*", "&x")
    stays.command("SUBSCRIBE", "x")
    silent = allowed(node, "ann", "+@all", "&news*", "&x")
    assert is_denied(silent.command("SUBSCRIBE", "other"))
    assert is_denied(silent.command("PSUBSCRIBE", "news.*"))
    assert is_denied(silent.command("PUBLISH", "other", "m"))
    node.cmd("ACL", "SETUSER", "ann", "resetchannels", "&x", "&other")
    wait_until(lambda: is_closed(hears) and is_closed(matches), "listeners are closed")
    assert not is_closed(stays) and not is_closed(silent)


def test_a_deleted_user_is_gone_at_once(world):
    node = world.server(PRODUCT)
    ann = allowed(node, "ann", "+@all", "~*")
    own = allowed(node, "own", "+@all", "~*")
    blocked = allowed(node, "ann", "+@all", "~*")
    blocked.send(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nq\r\n$1\r\n0\r\n")
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "a client is blocked")
    assert own.command("ACL", "DELUSER", "ann", "own", "nobody") == 2
    assert is_closed(own)
    wait_until(lambda: is_closed(ann), "the connection is closed")
    wait_until(lambda: node.info("clients")["blocked_clients"] == "0", "the blocked one as well")
    assert node.cmd("RPUSH", "q", "x") == 1


@pytest.mark.redoubt_only  # 7.2 judges again; the 7.0 that stands for Redis here does not.
def test_a_wait_that_ends_is_judged_again(world):
    node = world.server(PRODUCT)
    ann = allowed(node, "ann", "+@all", "~*")
    ann.send(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nq\r\n$1\r\n0\r\n")
    wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "a client is blocked")
    node.cmd("ACL", "SETUSER", "ann", "resetkeys")
    node.cmd("RPUSH", "q", "x")
    assert str(ann.read()) == "NOPERM No permissions to access a key"
    assert node.cmd("LLEN", "q") == 1


def test_client_list_and_kill_by_user(world):
    node = world.server(PRODUCT)
    ann = allowed(node, "ann", "+@all")
    assert b"user=ann" in ann.command("CLIENT", "INFO")
    assert node.cmd("CLIENT", "KILL", "USER", "ann") == 1
    assert is_closed(ann)


def test_requirepass_is_the_password_of_default(world):
    node = world.server(PRODUCT, "requirepass one", password="one")
    stranger = node.raw()
    fresh = redis.Redis(port=node.port, decode_responses=True)
    world.clients.append(fresh)
    with pytest.raises(redis.exceptions.AuthenticationError):
        fresh.ping()
    assert stranger.command("AUTH", "default", "one") == b"OK"
    assert stranger.command("CONFIG", "SET", "requirepass", "two") == b"OK"
    digest = hashlib.sha256(b"two").hexdigest()
    assert f"#{digest}".encode() in stranger.command("ACL", "LIST")[0]
    assert str(stranger.command("AUTH", "one")).startswith("WRONGPASS")
    assert stranger.command("AUTH", "two") == b"OK"
    assert isinstance(stranger.command("HELLO", "3", "AUTH", "default", "two"), (dict, list))
    assert stranger.command("CONFIG", "SET", "requirepass", "") == b"OK"
    assert fresh.ping()


def test_an_acl_file_is_loaded_saved_and_all_or_nothing(world):
    node = world.server(PRODUCT, start=False)
    path = node.dir / "users.acl"
    path.write_text("user default on nopass ~* &* +@all\nuser ann on >pw ~a* +@read (~b* +set)\n\nuser bob off\n")
    node.config_path.write_text(node.config_text() + f"aclfile {path}\n")
    node.start()
    assert node.cmd("ACL", "USERS") == ["ann", "bob", "default"]
    before = node.cmd("ACL", "LIST")
    ann = node.raw()
    assert ann.command("AUTH", "ann", "pw") == b"OK"
    path.write_text("user ann on nopass +@all\nuser carol on bogus\nfoo\n")
    with pytest.raises(redis.ResponseError) as error:
        node.cmd("ACL", "LOAD")
    assert f"{path}:2: Syntax error." in str(error.value) and f"{path}:3 should start with user keyword" in str(error.value)
    assert node.cmd("ACL", "LIST") == before
    assert node.cmd("ACL", "SETUSER", "dora", "on", ">x", "+get", "%R~k*") == "OK"
    assert node.cmd("ACL", "SAVE") == "OK"
    saved = path.read_text().splitlines()
    assert saved == node.cmd("ACL", "LIST")
    assert node.cmd("ACL", "LOAD") == "OK"
    assert node.cmd("ACL", "LIST") == saved
    path.write_text("user bob on nopass +@all\n")
    assert node.cmd("ACL", "LOAD") == "OK"
    assert node.cmd("ACL", "USERS") == ["bob", "default"]
    wait_until(lambda: is_closed(ann), "a user who is gone is closed")
    assert node.cmd("CONFIG", "REWRITE") == "OK"
    assert "\nuser " not in node.config_text()
    node.restart()
    assert node.cmd("ACL", "USERS") == ["bob", "default"]


def test_users_in_the_configuration_file(world):
    node = world.server(PRODUCT, "user ann on >pw ~a:* (+get ~b:*) +@write", "user bob")
    assert "The user 'bob' is disabled" in node.log()
    node.cmd("ACL", "SETUSER", "carol", "on", "nopass", "+ping")
    # 7.0 shows the flag only of those for whom it was set, which a restart does for all.
    users = lambda: [line.replace(" sanitize-payload", "") for line in node.cmd("ACL", "LIST")]
    before = users()
    assert node.cmd("CONFIG", "REWRITE") == "OK"
    assert node.config_text().count("\nuser ") == 4
    assert ">pw" not in node.config_text()
    node.restart()
    assert users() == before


@pytest.mark.parametrize("line, complaint", [
    ("user ann bogus", "Error in user declaration 'user': Syntax error"),
    ("user ann on bogus", "Error in user declaration 'ann': Syntax error"),
    ("user ann +nosuch", "Error loading ACL rule '+nosuch' for the user named 'ann': Unknown command or category name in ACL"),
    ("user ann on\nuser ann off", "Duplicate user found. A user can only be defined once in config files"),
    ("aclfile /nonexistent/users.acl", "Error loading ACLs, opening file '/nonexistent/users.acl': No such file or directory"),
    ("user ann on\naclfile /nonexistent/users.acl", "please define either an ACL file or declare users directly in your redis.conf"),
])
def test_a_start_with_wrong_users_fails(world, line, complaint):
    node = world.server(PRODUCT, line, start=False)
    node.start(wait=False)
    wait_until(lambda: node.process.poll() is not None, "the server ends")
    assert node.process.returncode == 1
    node.process = None
    assert complaint in node.log()


def test_passwords_are_not_shown(world):
    node = world.server(PRODUCT, "slowlog-log-slower-than 0")
    watcher = node.raw()
    assert watcher.command("MONITOR") == b"OK"
    node.cmd("ACL", "SETUSER", "ann", "on", ">topsecret", "+@all")
    ann = node.raw()
    ann.command("AUTH", "ann", "topsecret")
    ann.command("AUTH", "ann", "topsecret-but-wrong")
    ann.command("HELLO", "2", "AUTH", "ann", "topsecret")
    ann.command("ECHO", "the end")
    seen = b""
    while b"the end" not in seen:
        seen += watcher.read() + b"\n"
    assert b"topsecret" not in seen
    slow = str(node.cmd("SLOWLOG", "GET", "-1"))
    assert "topsecret" not in slow and "(redacted)" in slow
    assert "topsecret" not in node.log()
    assert "topsecret" not in str(node.cmd("ACL", "LOG"))


@pytest.mark.parametrize("master_kind, replica_kind", [(PRODUCT, "redis"), ("redis", PRODUCT), (PRODUCT, PRODUCT)])
def test_replication_as_a_user_of_its_own(world, master_kind, replica_kind):
    users = ["user default on >pw ~* &* +@all", "user replicator on >reppw +psync +replconf +ping"]
    master = world.server(master_kind, *users, name="master", password="pw")
    replica = world.server(
        replica_kind, f"replicaof 127.0.0.1 {master.port}", "masteruser replicator", "masterauth reppw",
        # What comes from the master is not judged by the replica's own users.
        "user default on nopass ~nothing +@all -set", name="replica",
    )
    replica.wait_link_up()
    assert master.cmd("SET", "a", "1") == "OK"
    wait_until(lambda: replica.info("keyspace").get("db0", "").startswith("keys=1"), "the write arrives")
    with pytest.raises(redis.ResponseError):
        replica.cmd("GET", "a")
    assert master.cmd("ACL", "SETUSER", "replicator", "-psync") == "OK"
    assert master.cmd("CLIENT", "KILL", "USER", "replicator") == 1
    wait_until(lambda: replica.info("replication")["master_link_status"] == "down", "without the right no link")
    assert master.cmd("ACL", "SETUSER", "replicator", "+psync") == "OK"
    replica.wait_link_up()


# What a node must allow a sentinel.
WATCHER = (
    "resetchannels &__sentinel__:hello +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info "
    "+client|setname +client|kill"
)


@pytest.mark.parametrize("sentinel_kind", ["redis", PRODUCT])
def test_a_sentinel_as_a_user_of_its_own(world, sentinel_kind):
    # Scripts come later; a sentinel that may not kill them goes on.
    users = ["user default on >pw ~* &* +@all", f"user watcher on >watchpw {WATCHER}"]
    users.append("user replicator on >reppw +psync +replconf +ping")
    link = ["masteruser replicator", "masterauth reppw"]
    master = world.server(PRODUCT, *users, *link, name="master", password="pw")
    replica = world.server(
        PRODUCT, *users, *link, f"replicaof 127.0.0.1 {master.port}", name="replica", password="pw",
    )
    replica.wait_link_up()
    sentinel = world.sentinel(
        sentinel_kind, f"sentinel monitor mymaster 127.0.0.1 {master.port} 1",
        "sentinel down-after-milliseconds mymaster 3000",
        "sentinel auth-user mymaster watcher", "sentinel auth-pass mymaster watchpw",
    )
    wait_until(lambda: sentinel.master_state()["flags"] == "master", "the sentinel may watch the master")
    wait_until(lambda: sentinel.master_state()["num-slaves"] == "1", "the sentinel sees the replica")
    sentinel.wait_linked()
    master.kill9()
    wait_until(lambda: sentinel.master_addr() == ("127.0.0.1", replica.port), "a failover", timeout=30)
    replica.wait_role("master")


def test_users_of_a_sentinel(world):
    data = world.server(PRODUCT)
    sentinel = world.sentinel(
        PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {data.port} 1",
        "user ann on >pw +@all -sentinel +sentinel|masters allchannels",
    )
    assert sentinel.cmd("ACL", "USERS") == ["ann", "default"]
    ann = sentinel.raw()
    assert ann.command("AUTH", "ann", "pw") == b"OK"
    assert ann.command("ACL", "WHOAMI") == b"ann"
    assert len(ann.command("SENTINEL", "MASTERS")) == 1
    assert is_denied(ann.command("SENTINEL", "MASTER", "mymaster"))
    with pytest.raises(redis.ResponseError):
        sentinel.cmd("ACL", "SETUSER", "bob", "+get")
    assert sentinel.cmd("ACL", "DELUSER", "ann") == 1
    wait_until(lambda: is_closed(ann), "the connection is closed")


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_a_sentinel_keeps_users_in_its_file(world, kind):
    # No master runs, because what a sentinel learns from one changes the file.
    monitor = f"sentinel monitor mymaster 127.0.0.1 {free_port()} 2"
    sentinel = world.sentinel(kind, monitor, "# Ann watches.", "user ann on >pw +ping", "user eve on nopass +ping")
    assert sentinel.cmd("ACL", "SETUSER", "bob", "on", ">pw", "+sentinel|masters") == "OK"
    assert sentinel.cmd("ACL", "SETUSER", "ann", "+role") == "OK"
    assert sentinel.cmd("ACL", "DELUSER", "eve") == 1
    assert sentinel.cmd("SENTINEL", "FLUSHCONFIG") == "OK"
    before, text = sentinel.cmd("ACL", "LIST"), sentinel.config_text()
    assert len(before) == 3 and "eve" not in text and "# Ann watches." in text
    # A second time, so that nothing is added again.
    assert sentinel.cmd("SENTINEL", "FLUSHCONFIG") == "OK"
    assert sentinel.config_text() == text
    sentinel.restart()
    # Redis spells a default out after a restart only, and lists commands in the order of a hash table.
    plain = [sorted(sorted(set(line.split()) - {"sanitize-payload"}) for line in lines) for lines in (before, sentinel.cmd("ACL", "LIST"))]
    assert plain[0] == plain[1]
