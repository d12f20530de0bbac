"""Configuration as it is met in the wild: Debian's files as they are, renamed commands, `redoubt check-config`."""

import os
import re
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
import redis

from harness import PATIENCE, PRODUCT, Raw, RespError, encode, free_port, program, redoubt_binary, wait_until

DEBIAN = Path("/etc/redis")
needs_debian = pytest.mark.skipif(not os.access(DEBIAN / "redis.conf", os.R_OK), reason="needs to read Debian's redis.conf")


def debian_file(world, name, port):
    """Debian's file with folders and port of this test; nothing else is changed."""
    path = world.dir / name
    shutil.copyfile(DEBIAN / name, path)
    text = path.read_text()
    for old, new in [
        ("/run/redis/", f"{world.dir}/"),
        ("/run/sentinel/", f"{world.dir}/"),
        ("/var/log/redis/", f"{world.dir}/"),
        ("/var/lib/redis", str(world.dir)),
        ("\nport 6379", f"\nport {port}"),
        ("\nport 26379", f"\nport {port}"),
    ]:
        text = text.replace(old, new)
    path.write_text(text)
    return path


class Daemon:
    """A server that has gone into the background, found by its pid file."""

    def __init__(self, world, role, path, pidfile, port):
        words = program(PRODUCT, role) + [str(path)]
        done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE, cwd=world.dir)
        assert done.returncode == 0, done
        self.port = port
        world.background(self)
        self.pid = int(wait_until(lambda: pidfile.exists() and pidfile.read_text().strip(), "a pid file"))
        wait_until(lambda: self.call("PING") == b"PONG", f"{role} answers")

    def call(self, *args):
        connection = Raw("127.0.0.1", self.port)
        try:
            return connection.command(*args)
        finally:
            connection.close()

    def gone(self):
        try:
            return Path(f"/proc/{self.pid}/stat").read_text().split()[2] == "Z"
        except OSError:
            return True

    def close(self):
        if not self.gone():
            subprocess.run(["kill", "-9", str(self.pid)])


@needs_debian
def test_debians_redis_conf_starts_unchanged(world):
    port = free_port()
    path = debian_file(world, "redis.conf", port)
    server = Daemon(world, "server", path, world.dir / "redis-server.pid", port)
    assert server.call("SET", "k", "v") == b"OK"
    wait_until(lambda: "Ready to accept connections" in (world.dir / "redis-server.log").read_text(), "it is ready")
    log = (world.dir / "redis-server.log").read_text()
    # Everything stands at its default: there is nothing to be said about any directive.
    assert "accepted but have no effect" not in log
    assert server.call("CONFIG", "GET", "hz") == [b"hz", b"10"]
    assert server.call("CONFIG", "REWRITE") == b"OK"
    with pytest.raises((OSError, ConnectionError)):
        server.call("SHUTDOWN", "NOSAVE")
        raise ConnectionError
    wait_until(server.gone, "the server ends")
    # What it has rewritten starts again.
    again = Daemon(world, "server", path, world.dir / "redis-server.pid", port)
    assert again.call("CONFIG", "GET", "appendfsync") == [b"appendfsync", b"everysec"]


@needs_debian
def test_debians_sentinel_conf_starts_unchanged(world):
    port = free_port()
    path = debian_file(world, "sentinel.conf", port)
    sentinel = Daemon(world, "sentinel", path, world.dir / "redis-sentinel.pid", port)
    masters = sentinel.call("SENTINEL", "MASTERS")
    assert len(masters) == 1 and b"mymaster" in masters[0]
    log = world.dir / "redis-sentinel.log"
    wait_until(lambda: "+monitor master mymaster" in log.read_text(), "the sentinel logs its master")


def can_connect(ip, port):
    try:
        socket.create_connection((ip, port), timeout=PATIENCE).close()
        return True
    except ConnectionRefusedError:
        return False


def test_a_server_is_closed_to_the_outside_while_it_runs(world):
    server = world.server(PRODUCT, "bind * -::*")
    port, taken = server.port, free_port()
    client = server.client()
    blocker = socket.create_server(("127.0.0.3", taken))
    assert can_connect("127.0.0.2", port)
    for _ in range(2):
        assert server.cmd("CONFIG", "SET", "bind", "127.0.0.1") == "OK"
        wait_until(lambda: not can_connect("127.0.0.2", port), "others are refused")
        assert can_connect("127.0.0.1", port) and client.ping()
        assert server.cmd("CONFIG", "SET", "bind", "* -::*") == "OK"
        wait_until(lambda: can_connect("127.0.0.2", port), "others are served")
    # What can't be had changes nothing.
    refused = "Failed to bind to specified addresses|Unable to listen on this port"
    for words in (["bind", "192.0.2.1"], ["port", taken, "bind", "127.0.0.3"]):
        with pytest.raises(redis.ResponseError, match=refused):
            server.cmd("CONFIG", "SET", *words)
        assert can_connect("127.0.0.2", port) and server.client().ping()
    assert server.cmd("CONFIG", "GET", "bind") == ["bind", "* -::*"]
    assert server.cmd("CONFIG", "GET", "port") == ["port", str(port)]
    blocker.close()


def test_limits_of_requests_hold_from_the_next_byte_on(world):
    server = world.server(PRODUCT, *(["threads 2"] if PRODUCT == "redoubt" else []))
    others = [server.raw() for _ in range(4)]
    server.cmd("CONFIG", "SET", "proto-max-bulk-len", "1mb")
    for other in others[:2]:
        other.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048577\r\n")
        assert "invalid bulk length" in other.read()
    server.cmd("CONFIG", "SET", "client-query-buffer-limit", "1mb")
    for other in others[2:]:
        with pytest.raises(ConnectionError):
            other.send(b"*9\r\n" + (b"$524288\r\n" + b"x" * 524288 + b"\r\n") * 3)
            other.read()


@needs_debian
@pytest.mark.parametrize("name", ["redis.conf", "sentinel.conf"])
def test_check_config_finds_nothing_wrong_with_debians_files(world, name):
    path = debian_file(world, name, free_port())
    flags = ["--sentinel"] if name.startswith("sentinel") else []
    code, text = check_config(path, *flags)
    assert (code, text) == (0, f"{path}: no errors\n")


def check_config(*args):
    done = subprocess.run(
        [redoubt_binary(), "check-config", *map(str, args)], capture_output=True, text=True, timeout=PATIENCE,
    )
    return done.returncode, done.stdout + done.stderr


def test_check_config_tells_all_errors_at_once(world):
    part = world.dir / "part.conf"
    part.write_text("# fine\nhz many\n")
    path = world.dir / "bad.conf"
    path.write_text(
        f"port 99999\nmaxmemroy 1gb\ninclude {part}\nloadmodule /usr/lib/own.so\n\n"
        "user app on >secret ~* +gett\nrename-command NOSUCH x\nhz 20\n"
    )
    code, text = check_config(path)
    lines = text.splitlines()
    assert code == 1, text
    starts = [
        f"{path}:1: argument must be between 0 and 65535 inclusive",
        f"{path}:2: Bad directive or wrong number of arguments: 'maxmemroy 1gb' (did you mean 'maxmemory'?)",
        f"{path}:3: {part}:2: argument couldn't be parsed into an integer",
        f"{path}:4: Redoubt loads no modules",
        f"{path}:6: Error loading ACL rule '+gett'",
        f"{path}:7: No such command in rename-command",
        f"{path}: note: 'hz'",
        f"{path}: 6 errors",
    ]
    assert len(lines) == len(starts) and all(a.startswith(b) for a, b in zip(lines, starts)), text


def test_check_config_of_a_sentinel(world):
    path = world.dir / "s.conf"
    path.write_text("sentinel monitor m 127.0.0.1 6379 0\nsentinel monitor n 127.0.0.1 6379 1\nsentinel quorum n x\n")
    code, text = check_config(path, "--sentinel")
    assert code == 1
    assert f"{path}:1: Quorum must be 1 or greater." in text and f"{path}:3: " in text
    assert f"{path}:2: " not in text and text.endswith(": 2 errors\n")
    code, text = check_config(path)
    assert code == 1 and text.count("sentinel directive while not in sentinel mode") == 3
    assert check_config(world.dir / "none")[0] == 2
    assert check_config()[0] == 2


LONG = "p" * 64


def renaming_server(world, kind, name, *lines):
    return world.server(
        kind, f"rename-command SET {LONG}", 'rename-command GET ""', "rename-command CONFIG cfg",
        "rename-command EXPIRE xp", "user bob on nopass ~* +get +set", *lines, name=name,
    )


def try_renamed(node):
    """What a node with renamed commands says; compared between both servers."""
    connection = node.raw()
    said = []

    def say(*args):
        reply = connection.command(*args)
        said.append((args, str(reply) if isinstance(reply, RespError) else reply))

    for words in [
        (LONG, "a", "1"), ("SET", "a", "1"), ("GET", "a"), ("XP", "a", "100"), ("PERSIST", "a"), ("CFG",), ("CFG", "foo"),
        ("XP",), ("CFG", "SET", "nosuch", "1"), ("COMMAND", "GETKEYS", LONG, "a", "1"), ("COMMAND", "GETKEYS", "SET", "a", "1"),
        ("EVAL", "return redis.pcall('set','x','1')", "0"), ("EVAL", f"return redis.call('{LONG}','x','1')", "0"),
        ("ACL", "SETUSER", "al", "+cfg"), ("ACL", "SETUSER", "al", "on", "nopass", "~*", "+get", "+config|get"),
        ("ACL", "GETUSER", "al"), ("ACL", "DRYRUN", "bob", "set", "a", "1"), ("ACL", "DRYRUN", "bob", LONG, "a", "1"),
        ("AUTH", "al", ""), ("CFG", "GET", "maxclients"), ("XP", "a", "1"), ("AUTH", "default", "x"),
    ]:
        say(*words)
    info = connection.command("COMMAND", "INFO", "get", "set", LONG, "cfg", "config|get", "cfg|get")
    said.append([row and row[0] for row in info])
    stats = connection.command("INFO", "commandstats").decode()
    said.append(sorted(line.split(":")[0] for line in stats.splitlines() if "cmdstat_" in line and "acl" not in line))
    names = set(connection.command("COMMAND", "LIST"))
    said.append([name in names for name in (b"get", b"set", LONG.encode(), b"config", b"cfg", b"expire")])
    docs = connection.command("COMMAND", "DOCS", "set", LONG)
    said.append(docs[::2])
    return said


def test_renamed_commands_as_in_redis(world):
    ours = try_renamed(renaming_server(world, PRODUCT, "ours"))
    real = try_renamed(renaming_server(world, "redis", "real"))
    for mine, theirs in zip(ours, real):
        # 7.2 names the user and the command in another order of words.
        if "NOPERM" in str(theirs) or "no permissions" in str(theirs):
            assert "permissions" in str(mine) and "cfg" not in str(mine)
            continue
        if "script" in str(theirs):
            assert "Unknown Redis command called from script" in str(mine), mine
            continue
        if isinstance(theirs, tuple) and theirs[0][1:2] == ("GETUSER",):
            # 7.2 shows one flag more, and the rules in the order in which they were given.
            assert mine[1][4] == theirs[1][4] == b"commands"
            assert sorted(mine[1][5].split()) == sorted(theirs[1][5].split()) == [b"+config|get", b"+get", b"-@all"]
            continue
        assert mine == theirs
    assert len(ours) == len(real)


@pytest.mark.parametrize("kinds", [(PRODUCT, PRODUCT), ("redis", PRODUCT), (PRODUCT, "redis"), ("redis", "redis")], ids=str)
def test_renames_reach_replicas_under_their_names(world, kinds):
    """A command goes to replicas as it was sent: one that knows no such name stops following."""
    master = renaming_server(world, kinds[0], "master")
    same = renaming_server(world, kinds[1], "same", f"replicaof 127.0.0.1 {master.port}")
    plain = world.server(kinds[1], f"replicaof 127.0.0.1 {master.port}", name="plain")
    for replica in (same, plain):
        wait_until(lambda: "master_link_status:up" in replica.cmd("INFO", "replication"), "the link is up")
    assert master.cmd(LONG, "a", "1") == "OK"
    # This one is rewritten by the master, into a command under its own name.
    assert master.cmd("PSETEX", "p", "100000", "2") == "OK"
    assert master.cmd("INCR", "n") == 1
    wait_until(lambda: same.cmd("EXISTS", "a", "n") == 2, "the replica with the same names has the key")
    if kinds[1] == "redis":
        # Redis skips the command and goes on.
        wait_until(lambda: plain.cmd("EXISTS", "p", "n") == 2, "the plain replica goes on")
    else:
        plain.wait_log("unknown command")
        assert plain.cmd("EXISTS", "p", "n") == 0
    assert plain.cmd("EXISTS", "a") == 0


@pytest.mark.parametrize("lines, code", [
    (["rename-command NOSUCH x"], 1), (["rename-command GET SET"], 1), (['rename-command GET ""', "rename-command GET x"], 1),
    (["rename-command GET x", "rename-command SET X"], 1),
], ids=str)
def test_wrong_renames_as_in_redis(world, lines, code):
    path = world.dir / "r.conf"
    path.write_text("\n".join(lines) + "\nport 0\n")
    runs = {}
    for kind in (PRODUCT, "redis"):
        done = subprocess.run(
            program(kind, "server") + [str(path)], capture_output=True, text=True, timeout=PATIENCE, cwd=world.dir,
        )
        runs[kind] = (done.returncode, [line for line in done.stderr.splitlines() if line and "***" not in line])
    assert runs[PRODUCT] == runs["redis"] and runs[PRODUCT][0] == code


def test_io_threads_set_the_threads(world):
    node = world.server(PRODUCT, "io-threads 3", "hz 20", "dynamic-hz no", name="node")
    node.wait_log("io-threads 3 is applied as threads 3")
    lines = [line for line in node.log().splitlines() if "have no effect" in line]
    assert len(lines) == 1 and "here: hz, dynamic-hz" in lines[0]
    threads = lambda: [p.read_text().strip() for p in Path(f"/proc/{node.pid}/task").glob("*/comm")]
    # A thread gives itself its name once it runs.
    wait_until(lambda: threads().count("worker") == 3, "three threads named worker")


def test_the_out_of_memory_score_follows_the_role(world):
    node = world.server(PRODUCT, "oom-score-adj yes", "oom-score-adj-values 7 20 30")
    score = lambda pid: int(Path(f"/proc/{pid}/oom_score_adj").read_text())
    before = score("self")
    wait_until(lambda: score(node.pid) == before + 7, "a master's score")
    node.cmd("REPLICAOF", "127.0.0.1", "1")
    wait_until(lambda: score(node.pid) == before + 20, "a replica's score")
    node.cmd("CONFIG", "SET", "oom-score-adj", "no")
    assert score(node.pid) == before


def allowed_cpus(node):
    """The CPUs that the threads of each name may use."""
    found = {}
    for task in Path(f"/proc/{node.pid}/task").iterdir():
        status = dict(line.split(":\t", 1) for line in (task / "status").read_text().splitlines())
        found.setdefault(status["Name"], set()).add(status["Cpus_allowed_list"])
    return found


def test_threads_keep_to_their_cpus(world):
    cpus = sorted(os.sched_getaffinity(0))
    first, last = str(cpus[0]), str(cpus[-1])
    node = world.server(
        PRODUCT, f"server_cpulist {first}", f"bio_cpulist {last}", f"bgsave_cpulist {last}", "appendonly yes",
    )
    workers = lambda: [p.read_text().strip() for p in Path(f"/proc/{node.pid}/task").glob("*/comm")].count("worker")
    # One worker for one CPU. SAVE starts its standby.
    wait_until(lambda: workers() == 1, "there is one worker")
    assert node.cmd("SAVE") == "OK"
    # A thread takes its name and its CPUs once it runs.
    for cpu, names in ((first, ("worker", "cron", "link")), (last, ("aof", "free", "snapshot"))):
        for name in names:
            wait_until(lambda: allowed_cpus(node).get(name) == {cpu}, f"{name} runs on CPU {cpu}")
    wait_until(lambda: workers() == 2 and allowed_cpus(node)["worker"] == {first}, "the standby has the server's CPU")
    assert node.cmd("BGREWRITEAOF")
    wait_until(lambda: allowed_cpus(node)["snapshot"] == {first}, "a rewrite has the CPUs of the server, as it has no own")


def test_huge_pages_are_left_to_those_who_want_them(world):
    """Only the buffer of the append-only file asks for one."""
    modes = Path("/sys/kernel/mm/transparent_hugepage/enabled")
    if not modes.exists() or "[never]" in modes.read_text():
        pytest.skip("this kernel gives no huge pages")

    def eligible(*lines):
        """For each mapping that may get some: whether it has asked."""
        mappings = Path(f"/proc/{world.server(PRODUCT, *lines).pid}/smaps").read_text()
        return ["hg" in flags.split() for flags in re.findall(r"THPeligible:\s+1\n(?:.*\n)*?VmFlags:(.*)", mappings)]

    assert eligible() == []
    if "[always]" in modes.read_text():
        assert eligible("disable-thp no")
    else:
        assert eligible("appendonly yes") == [True]


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
@pytest.mark.root
def test_listening_sockets_are_marked(world, kind):
    node = world.server(kind, "socket-mark-id 4711")
    shown = subprocess.run(["ss", "-tlne", f"sport = :{node.port}"], capture_output=True, text=True, check=True)
    assert f"fwmark:{4711:#x}" in shown.stdout


def test_new_connections_come_in_by_and_by(world):
    """All that waited are served, and no more than so many in one turn of the loop."""
    node = world.server(PRODUCT, "max-new-connections-per-cycle 1", "threads 1")
    turns = lambda: int(node.info("stats")["eventloop_cycles"])
    before = turns()
    node.pause()
    clients = [socket.create_connection(("127.0.0.1", node.port), PATIENCE) for _ in range(200)]
    for client in clients:
        client.sendall(b"PING\r\n")
    node.resume()
    assert [client.recv(100) for client in clients] == [b"+PONG\r\n"] * 200
    assert turns() - before >= 200
    for client in clients:
        client.close()


@pytest.mark.parametrize("role", ["server", "sentinel"])
@pytest.mark.parametrize("kind", ["redis", PRODUCT])
@pytest.mark.root
def test_the_system_log(world, kind, role):
    """What `syslog(3)` sends, caught in a /dev of the server's own."""
    devices = world.dir / "dev"
    devices.mkdir()
    daemon = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    daemon.bind(str(devices / "log"))
    daemon.settimeout(PATIENCE)
    port = free_port()
    config = world.dir / "conf"
    config.write_text(
        f"port {port}\ndir {world.dir}\nlogfile {world.dir}/log\n"
        "syslog-enabled yes\nsyslog-ident store\nsyslog-facility local3\n"
    )
    (devices / "urandom").touch()
    mounts = 'mount --bind /dev/urandom "$0/urandom" && mount --rbind "$0" /dev && exec "$@"'
    words = ["unshare", "--mount", "sh", "-c", mounts, str(devices)]
    process = subprocess.Popen(words + program(kind, role) + [str(config)])
    try:
        lines = []
        while not lines or f"Running mode={'standalone' if role == 'server' else 'sentinel'}" not in lines[-1]:
            lines.append(daemon.recv(4096).decode())
    finally:
        process.kill()
        process.wait(PATIENCE)
    # Facility 19, LOG_NOTICE.
    form = rf"<157>[A-Z][a-z][a-z] [ \d]\d \d\d:\d\d:\d\d store\[{process.pid}\]: Running mode=\w+, port={port}"
    assert re.match(form, lines[-1]), lines


@pytest.mark.parametrize("role", ["server", "sentinel"])
@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_the_process_title(world, kind, role):
    """What monitoring looks for in the list of processes."""
    start = world.server if role == "server" else world.sentinel
    node = start(kind)
    shown = lambda: Path(f"/proc/{node.pid}/cmdline").read_bytes().rstrip(b"\0").decode()
    name = program(kind, role)[0]
    assert shown() == f"{name} 127.0.0.1:{node.port}" + (" [sentinel]" if role == "sentinel" else "")
    if role == "server":
        node.cmd("CONFIG", "SET", "proc-title-template", "{port} of {title}")
        assert shown() == f"{node.port} of {name}"
        other = world.server(kind, "set-proc-title no")
        assert Path(f"/proc/{other.pid}/cmdline").read_bytes().split(b"\0")[1] == str(other.config_path).encode()


def test_include_patterns_are_those_of_a_shell(world):
    folder = world.dir / "parts" / "a"
    folder.mkdir(parents=True)
    (folder / "one.conf").write_text("maxclients 77\n")
    (folder / ".old.conf").write_text("nonsense\n")
    node = world.server(PRODUCT, f"include {world.dir}/parts/*/*.conf")
    assert node.cmd("CONFIG", "GET", "maxclients")[1] == "77"


@pytest.mark.redoubt_only
def test_a_rewritten_file_can_be_read(world):
    node = world.server(PRODUCT)
    node.cmd("ACL", "SETUSER", "o'b", "~it's", '&a"b', "~grüße", "(~a +get)")
    users = node.cmd("ACL", "LIST")
    node.cmd("CONFIG", "REWRITE")
    node.restart()
    assert node.cmd("ACL", "LIST") == users
    (world.dir / "users.conf").write_text("user app on\n")
    node = world.server(PRODUCT, f"include {world.dir}/users.conf")
    assert "would not start" in str(node.raw().command("CONFIG", "REWRITE"))
    node.restart()


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_names_and_comments_need_not_be_utf_8(world, kind):
    files = {"appendfilename": "aof", "dbfilename": "rdb", "logfile": "log", "pidfile": "pid", "aclfile": "acl",
             "cluster-config-file": "nodes", "unixsocket": "socket", "include": "conf"}
    lines = [rf'{directive} "caf\xe9.{end}"' for directive, end in files.items()]
    node = world.server(kind, *lines, "appendonly yes", "cluster-enabled yes", f"cluster-port {free_port()}",
                        "enable-protected-configs yes", start=False)

    def file(end):
        return node.dir / os.fsdecode(b"caf\xe9." + end.encode())

    file("aof").write_bytes(encode("SET", "a", "1"))
    file("acl").write_text("user app on\n")
    file("conf").write_text("timeout 77\n")
    file("dir").mkdir()
    node.config_path.write_bytes(node.config_path.read_bytes() + b"# caf\xe9\n")
    node.start()
    assert node.cmd("DBSIZE") == 1 and node.cmd("CONFIG", "GET", "timeout")[1] == "77"
    for command in ("SAVE", "ACL SAVE", "CONFIG REWRITE"):
        node.cmd(*command.split())
    assert all(file(end).exists() for end in ("rdb", "log", "pid", "nodes", "socket"))
    assert "user default" in file("acl").read_text() and b"# caf\xe9\n" in node.config_path.read_bytes()
    node.cmd("CONFIG", "SET", "appendonly", "no")
    assert node.cmd("CONFIG", "SET", "dir", bytes(file("dir"))) == "OK"
