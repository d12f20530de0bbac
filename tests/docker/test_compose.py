"""The examples, step by step as their READMEs and the tutorials have it, with a real Docker engine.

`cargo xtask e2e docker` starts this: DOCKER_HOST names the engine, REDOUBT_IMAGE the image, COMPOSE the tool.
"""

import json
import os
import random
import re
import shutil
import socket
import subprocess
import urllib.request
from pathlib import Path

import pytest

from engine import PATIENCE, ROOT, build_python_image, docker, free_port, ip_of, restart_engine, run, wait_until

IMAGE = os.environ["REDOUBT_IMAGE"]
COMPOSE = os.environ.get("COMPOSE", "docker-compose").split()
# `DOCKER_ROUNDS=10` is the long one; the same without containers has ten always (`test_ten_rounds_on_one_volume`).
ROUNDS = int(os.environ.get("DOCKER_ROUNDS", "3"))


class Stack:
    """One compose file that is up."""

    def __init__(self, folder, project, password=None):
        self.folder, self.project, self.password = folder, project, password

    def compose(self, *words):
        return run(*COMPOSE, "-p", self.project, *words, cwd=self.folder)

    def container(self, service):
        return self.compose("ps", "-q", service).split()[-1]

    def cli(self, container, *words, port=6379):
        login = ["-a", self.password, "--no-auth-warning"] if self.password and port == 6379 else []
        return docker("exec", container, "redis-cli", "-p", str(port), *login, *words, check=False).strip()

    def info(self, container, section="replication"):
        lines = self.cli(container, "info", section).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def sentinel(self, container, *words):
        return self.cli(container, "sentinel", *words, port=26379).splitlines()

    def master_of(self, sentinel, group):
        """The IP that a sentinel names."""
        reply = self.sentinel(sentinel, "get-master-addr-by-name", group)
        return reply[0] if len(reply) == 2 else None

    def fields(self, sentinel, *words):
        reply = self.sentinel(sentinel, *words)
        return dict(zip(reply[::2], reply[1::2]))

    def replicas(self, sentinel, group):
        """Name, address and flags of each replica that a sentinel knows."""
        found, words = [], self.sentinel(sentinel, "replicas", group)
        for at, word in enumerate(words):
            if word == "name" and at % 2 == 0:
                found.append({"name": words[at + 1]})
            elif at % 2 == 0 and found:
                found[-1][word] = words[at + 1]
        return found


def example(name, tmp_path, project, password=None):
    folder = tmp_path / name
    shutil.copytree(ROOT / "examples" / name, folder)
    file = folder / "docker-compose.yml"
    # Host ports of the example may be taken here; where they are announced, too.
    text, ports = file.read_text(), {}
    for old in re.findall(r'"(?:127\.0\.0\.1:)?(\d+):\d+"', text):
        ports[old] = str(free_port())
    text = re.sub(r'"(127\.0\.0\.1:)?(\d+):(\d+)"', lambda found: f'"{found[1] or ""}{ports[found[2]]}:{found[3]}"', text)
    text = re.sub(r"address 127\.0\.0\.1:(\d+)", lambda found: f"address 127.0.0.1:{ports[found[1]]}", text)
    file.write_text(text)
    stack = Stack(folder, project, password)
    stack.ports = {int(old): int(new) for old, new in ports.items()}
    return stack


SENTINELS = ["sentinel-1", "sentinel-2", "sentinel-3"]
NODES = ["redis-master", "redis-replica-1", "redis-replica-2"]


@pytest.fixture(params=["as Redis", "defaults"])
def tutorial(request, tmp_path):
    stack = example("compose-sentinel", tmp_path, f"tutorial{os.getpid()}", "masterpass")
    stack.as_redis = request.param == "as Redis"
    if stack.as_redis:
        # Nobody is told of the end: the sentinels have to find out.
        file = stack.folder / "docker-compose.yml"
        flags = "--shutdown-handover no --replication-mode async"
        file.write_text(file.read_text().replace("redis-server ", f"redis-server {flags} "))
    stack.compose("up", "-d")
    yield stack
    stack.compose("down", "-v")


def logs(container, mark=0):
    return docker("logs", container)[mark:]


def settled(stack, master_ip, replicas=2):
    """All sentinels name this master, know each other and that many replicas which are up."""
    def check():
        for sentinel in SENTINELS:
            known = stack.replicas(sentinel, "mymaster")
            up = [r for r in known if r.get("flags") == "slave" and r.get("master-link-status") == "ok"]
            others = stack.fields(sentinel, "master", "mymaster").get("num-other-sentinels")
            if stack.master_of(sentinel, "mymaster") != master_ip or others != "2":
                return False
            if len(known) != replicas or len(up) != replicas:
                return False
        return True
    wait_until(check, f"everybody agrees on {master_ip}")


def switched(stack, marks, old_ip):
    """The sequence of a failover in the logs; returns the new master's IP."""
    for sentinel in SENTINELS:
        wait_until(
            lambda: "+switch-master mymaster" in logs(sentinel, marks[sentinel])
            or stack.master_of(sentinel, "mymaster") != old_ip, f"{sentinel} has switched",
        )
    new_ip = wait_until(lambda: agreed(stack, old_ip), "all sentinels name the same new master")
    text = {sentinel: logs(sentinel, marks[sentinel]) for sentinel in SENTINELS}
    leaders = [s for s in SENTINELS if "+elected-leader master mymaster" in text[s]]
    assert leaders, text
    leader = text[leaders[-1]]
    wanted = [
        r"\+sdown master mymaster", r"\+odown master mymaster .* #quorum [23]/2", r"\+new-epoch \d+",
        r"\+try-failover", r"\+vote-for-leader \w{40} \d+", r"\w{40} voted for \w{40} \d+", r"\+elected-leader",
        r"\+failover-state-select-slave", r"\+selected-slave", r"\+failover-state-send-slaveof-noone",
        r"\+promoted-slave", r"\+failover-end", r"\+switch-master mymaster",
    ]
    place = 0
    for pattern in wanted:
        found = re.search(pattern, leader[place:])
        assert found, f"{pattern} is missing, or out of order:\n{leader}"
        place += found.start()
    for sentinel in SENTINELS:
        assert re.search(r"\+vote-for-leader|\+config-update-from", text[sentinel]), text[sentinel]
        assert re.search(rf"\+switch-master mymaster {re.escape(old_ip)} 6379 {re.escape(new_ip)} 6379", text[sentinel])
    return new_ip


def agreed(stack, old_ip):
    named = {stack.master_of(sentinel, "mymaster") for sentinel in SENTINELS}
    only = named.pop() if len(named) == 1 else None
    return only if only and only != old_ip else None


def test_the_sentinel_tutorial(tutorial):
    """stop, look, start; kill, look, start: the rotation of the tutorial."""
    stack = tutorial
    first = ip_of("redis-master")
    settled(stack, first)
    assert (stack.folder / "sentinel.conf").read_text() == (ROOT / "examples/compose-sentinel/sentinel.conf").read_text() \
        or "sentinel myid" in (stack.folder / "sentinel.conf").read_text()
    for sentinel in SENTINELS:
        assert "what follows the value is taken as a comment" in logs(sentinel)
        assert "slaves=2,sentinels=3" in stack.cli(sentinel, "info", "sentinel", port=26379)
    assert stack.cli("redis-master", "set", "key", "value") == "OK"
    wait_until(lambda: stack.cli("redis-replica-2", "get", "key") == "value", "it is replicated")
    wait_until(lambda: all(health(node) == "healthy" for node in NODES + SENTINELS), "all are healthy")

    # docker stop: found out as by Redis's sentinels, or a planned switch.
    if stack.as_redis:
        for sentinel in SENTINELS:
            stack.sentinel(sentinel, "set", "mymaster", "crash-grace", "0")
    marks = {sentinel: len(logs(sentinel)) for sentinel in SENTINELS}
    docker("stop", "redis-master")
    if stack.as_redis:
        second = switched(stack, marks, first)
    else:
        second = wait_until(lambda: agreed(stack, first), "all sentinels name the same new master")
        for sentinel in SENTINELS:
            said = logs(sentinel, marks[sentinel])
            assert f"+switch-master mymaster {first} 6379 {second} 6379" in said and "+odown" not in said, said
    new_master = next(node for node in NODES[1:] if ip_of(node) == second)
    assert stack.info(new_master)["role"] == "master"
    assert stack.cli(new_master, "get", "key") == "value"
    for sentinel in SENTINELS:
        assert all(not r["name"].startswith(":") and r["ip"] for r in stack.replicas(sentinel, "mymaster"))

    # docker start: the old master is a replica, and listed once.
    docker("start", "redis-master")
    wait_until(lambda: stack.info("redis-master").get("role") == "slave", "the old master is a replica")
    settled(stack, second)

    # docker kill, with the default rule; then the third one.
    for sentinel in SENTINELS:
        stack.sentinel(sentinel, "set", "mymaster", "crash-grace", "200")
    marks = {sentinel: len(logs(sentinel)) for sentinel in SENTINELS}
    docker("kill", new_master)
    if stack.as_redis:
        third = switched(stack, marks, second)
    else:
        third = wait_until(lambda: agreed(stack, second), "all sentinels name the same new master")
    docker("start", new_master)
    wait_until(lambda: stack.info(new_master).get("role") == "slave", "rotation")
    settled(stack, third)
    assert stack.cli(new_master, "get", "key") == "value"

    # A sentinel keeps its identity and what it has learnt.
    myid = stack.sentinel("sentinel-2", "myid")
    docker("restart", "sentinel-2")
    wait_until(lambda: stack.sentinel("sentinel-2", "myid") == myid, "it is the same sentinel")
    settled(stack, third)


def health(container):
    return json.loads(docker("inspect", container))[0]["State"]["Health"]["Status"]


# --- the second example


@pytest.fixture
def django(tmp_path):
    stack = example("compose-django", tmp_path, f"django{os.getpid()}")
    yield stack
    print(stack.compose("logs", "--no-color", "--tail", "200"))
    stack.compose("down", "-v")


REDIS_SERVICES = ["redis", "redis-replica", "redis-sentinel-1", "redis-sentinel-2", "redis-sentinel-3"]


def sentinel_ids(stack):
    """The IDs of the three sentinels, once all of them answer."""
    ids = {"".join(stack.sentinel(stack.container(service), "myid")) for service in REDIS_SERVICES[2:]}
    return ids if [len(myid) for myid in ids] == [40] * 3 else None


def test_the_example_needs_no_variable_of_ours(django):
    file = django.folder / "docker-compose.yml"
    file.write_text(re.sub(r"(?m)^ +REDOUBT_.*\n", "", file.read_text()))
    rounds = []
    for _ in range(2):
        django.compose("up", "-d", *REDIS_SERVICES)
        rounds.append(wait_until(lambda: sentinel_ids(django), "three sentinels answer"))
        django.compose("down")
    assert rounds[0] == rounds[1]


def test_one_volume_for_all_services(django):
    """Down and up again in random order: every node finds its own data (the Python services are left out)."""
    stack = django
    places, ids = {}, {}
    shuffle = random.Random(1).shuffle
    for number in range(ROUNDS):
        order = list(REDIS_SERVICES)
        shuffle(order)
        for service in order:
            stack.compose("up", "-d", "--no-deps", service)
        nodes = {service: stack.container(service) for service in REDIS_SERVICES}
        wait_until(lambda: stack.info(nodes["redis-replica"]).get("master_link_status") == "up", "the replica follows")
        for service in ("redis", "redis-replica"):
            place = stack.cli(nodes[service], "config", "get", "dir")
            assert places.setdefault(service, place) == place, (number, service)
        running = wait_until(lambda: sentinel_ids(stack), "three sentinels answer")
        assert ids.setdefault("sentinels", running) == running, number
        assert stack.cli(nodes["redis"], "get", "round") == (str(number - 1) if number else "")
        assert stack.cli(nodes["redis"], "set", "round", str(number)) == "OK"
        wait_until(
            lambda: all(
                stack.fields(nodes[s], "master", "redis").get("num-other-sentinels") == "2" for s in REDIS_SERVICES[2:]
            ), "the sentinels know each other",
        )
        # The tutorial's URLs name the host's ports, inside the network.
        for host, port in (("redis-sentinel-2", "26380"), ("redis-sentinel-3", "26381"), ("redis-sentinel-2", "26379")):
            assert docker("exec", nodes["redis"], "redis-cli", "-h", host, "-p", port, "ping").strip() == "PONG"
        if number == ROUNDS - 1 and "DOCKER_PID_FILE" in os.environ:
            restart_engine()
            # Either of them may be the master now.
            links = lambda: [stack.info(nodes[s]).get("master_link_status") for s in ("redis", "redis-replica")]
            wait_until(lambda: "up" in links(), "both are back")
            for service in ("redis", "redis-replica"):
                assert stack.cli(nodes[service], "config", "get", "dir") == places[service]
                assert stack.cli(nodes[service], "get", "round") == str(number)
        # Sentinels first: nobody must see the others go.
        stack.compose("stop", *REDIS_SERVICES[2:])
        stack.compose("stop", *REDIS_SERVICES[:2])
        stack.compose("down")
    assert len(set(places.values())) == 2


# --- clients on the host and in a container


def test_a_client_on_the_host_and_one_in_a_container(django):
    """Both ask the sentinels and write to the master, through two failovers, over published ports and the bridge."""
    from redis.sentinel import Sentinel

    stack = django
    stack.compose("up", "-d", *REDIS_SERVICES)
    nodes = {service: stack.container(service) for service in REDIS_SERVICES}
    published = {"redis": stack.ports[36379], "redis-replica": stack.ports[36380]}
    sentinels = [("127.0.0.1", stack.ports[port]) for port in (26379, 26380, 26381)]
    host = Sentinel(sentinels, socket_timeout=2, socket_connect_timeout=2, decode_responses=True)
    client = host.master_for("redis")

    def asked_inside(service):
        """What a client in another container is told by redis-sentinel-1."""
        words = ("redis-cli", "-h", "redis-sentinel-1", "sentinel", "get-master-addr-by-name", "redis")
        return docker("exec", nodes[service], *words[:3], "-p", "26379", *words[3:], check=False).split()

    def everybody_is_known():
        for sentinel, port in sentinels:
            told = Sentinel([(sentinel, port)], socket_timeout=2, decode_responses=True)
            known = {told.discover_master("redis")} | set(told.discover_slaves("redis"))
            if known != {("127.0.0.1", port) for port in published.values()}:
                return False
            peers = told.sentinels[0].sentinel_sentinels("redis")
            if {(peer["ip"], peer["port"]) for peer in peers} != set(sentinels) - {(sentinel, port)}:
                return False
        return True

    def quietly(act):
        """None while a switch goes on."""
        import redis
        try:
            return act()
        except redis.RedisError:
            return None

    wait_until(lambda: quietly(everybody_is_known), "the host is told the published ports")
    assert client.set("from the host", "before")
    for master, other in (("redis", "redis-replica"), ("redis-replica", "redis")):
        assert host.discover_master("redis") == ("127.0.0.1", published[master])
        client_inside = "redis-sentinel-3"
        ip, port = asked_inside(client_inside)
        assert (ip, port) == (ip_of(nodes[master]), "6379")
        assert docker("exec", nodes[client_inside], "redis-cli", "-h", ip, "set", "inside", master).strip() == "OK"
        # A replica that has just returned is not in the in-sync set yet, and so may not take over.
        wait_until(lambda: stack.info(nodes[master]).get("sync_copies") == "2", "the other one counts as a copy")
        with socket.create_connection(sentinels[1], 10) as listener:
            listener.sendall(b"*2\r\n$9\r\nSUBSCRIBE\r\n$14\r\n+switch-master\r\n")
            docker("kill", nodes[master])
            wait_until(lambda: quietly(lambda: client.set("from the host", master)), "the host writes again")
            assert host.discover_master("redis") == ("127.0.0.1", published[other])
            wait_until(lambda: asked_inside(client_inside) == [ip_of(nodes[other]), "6379"], "so does the container")
            new_ip, _ = asked_inside(client_inside)
            assert docker("exec", nodes[client_inside], "redis-cli", "-h", new_ip, "get", "from the host").strip() == master
            told = b""
            listener.settimeout(PATIENCE)
            wanted = f"redis 127.0.0.1 {published[master]} 127.0.0.1 {published[other]}".encode()
            while wanted not in told:
                more = listener.recv(4096)
                assert more, told
                told += more
        docker("start", nodes[master])
        wait_until(lambda: stack.info(nodes[master]).get("master_link_status") == "up", "the old master follows")
        wait_until(lambda: quietly(everybody_is_known), "everybody is known outside again")


# --- Django and Celery


def test_django_and_celery(django, tmp_path):
    """The three pages of the example before, during and after a switch."""
    stack = django
    tag = f"redoubt-django:{os.getpid()}"
    image = tmp_path / "image"
    image.mkdir()
    build_python_image(image, tag)
    file = stack.folder / "docker-compose.yml"
    text = file.read_text()
    assert "    build: project\n    image: redoubt-django-example\n" in text
    file.write_text(text.replace("    build: project\n    image: redoubt-django-example\n", f"    image: {tag}\n"))
    try:
        stack.compose("up", "-d")
        web = stack.ports[8000]

        def page(path):
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{web}/{path}", timeout=40) as reply:
                    return json.load(reply)
            except OSError:
                return None

        wait_until(lambda: page("counter"), "the site works")
        first = page("counter")
        assert page("cached")["visits"] >= 1
        assert page("task") == {"sum": 5}
        wait_until(
            lambda: stack.fields(stack.container("redis-sentinel-1"), "master", "redis").get("num-slaves") == "1",
            "the replica is known",
        )
        docker("stop", stack.container("redis"))
        after = wait_until(lambda: other(page("counter"), first["master"]), "the site counts on at the new master")
        assert after["count"] > first["count"], (first, after)
        wait_until(lambda: page("cached"), "the cache works")
        wait_until(lambda: page("task") == {"sum": 5}, "the worker works")
        docker("start", stack.container("redis"))
        wait_until(lambda: stack.info(stack.container("redis")).get("role") == "slave", "the old master is a replica")
        assert page("task") == {"sum": 5}
    except AssertionError:
        print(stack.compose("logs", "--tail", "40"))
        raise
    finally:
        stack.compose("down", "-v")
        docker("image", "rm", "-f", tag, check=False)


def other(counted, master):
    return counted if counted and counted["master"] != master else None


# --- the image


def test_protected_mode_in_a_network(tmp_path):
    """Without a password, and without ALLOW_EMPTY_PASSWORD, the refusal names both."""
    name = f"redoubt-alone-{os.getpid()}"
    docker("run", "-d", "--name", name, IMAGE)
    try:
        address = wait_until(lambda: ip_of(name), "it has an address")
        wait_until(lambda: "Ready to accept" in logs(name), "it runs")
        said = docker("run", "--rm", IMAGE, "redis-cli", "-h", address, "ping", check=False)
        assert "REDIS_PASSWORD" in said and "ALLOW_EMPTY_PASSWORD=yes" in said, said
        assert "ALLOW_EMPTY_PASSWORD=yes" in logs(name)
        assert json.loads(docker("inspect", IMAGE))[0]["Config"]["User"] == "999:999"
    finally:
        docker("rm", "-f", "-v", name)


@pytest.fixture
def old_volume(tmp_path):
    """Files of user 999 with mode 0600, in a folder of that user."""
    data = tmp_path / "data"
    data.mkdir()
    port = free_port()
    server = shutil.which("redis-server")
    assert server, "redis-server is not installed"
    old = subprocess.Popen([server, "--port", str(port), "--dir", str(data)], stdout=subprocess.DEVNULL)
    cli = ["redis-cli", "-p", str(port)]
    try:
        wait_until(lambda: run(*cli, "ping", check=False).strip() == "PONG", "the old server answers")
        run(*cli, "set", "old", "data")
        run(*cli, "save")
    finally:
        old.terminate()
        old.wait(PATIENCE)
    os.chmod(data / "dump.rdb", 0o600)
    for path in (data, data / "dump.rdb"):
        os.chown(path, 999, 999)
    # The folder of a test run is root's alone.
    volume = f"old{os.getpid()}_redis-data"
    docker("volume", "create", volume)
    run("cp", "-a", f"{data}/.", json.loads(docker("volume", "inspect", volume))[0]["Mountpoint"])
    yield volume
    docker("volume", "rm", "-f", volume, check=False)


def test_a_volume_of_the_common_image_opens(old_volume):
    name = f"redoubt-volume-{os.getpid()}"
    try:
        docker("run", "-d", "--name", name, "-e", "REDIS_PASSWORD=x", "-v", f"{old_volume}:/data", IMAGE)
        wait_until(
            lambda: docker("exec", name, "redis-cli", "-a", "x", "--no-auth-warning", "get", "old", check=False).strip()
            == "data", "the old data is there",
        )
    finally:
        docker("rm", "-f", name, check=False)


def test_the_manuals_compose_file_adopts_that_volume(old_volume, tmp_path):
    block = re.search(r"```yaml\n(.*?)```", (ROOT / "docs/guide/moving-in.md").read_text(), re.S)[1]
    (tmp_path / "docker-compose.yml").write_text(block.replace("image: redoubt", f"image: {IMAGE}"))
    stack = Stack(tmp_path, old_volume.split("_")[0], "secret")
    for start in ("1", "2"):
        try:
            stack.compose("up", "-d")
            wait_until(lambda: stack.cli(stack.container("redis"), "get", "old") == "data", "the old data is there")
            assert stack.cli(stack.container("redis"), "incr", "starts") == start
        finally:
            stack.compose("down")
