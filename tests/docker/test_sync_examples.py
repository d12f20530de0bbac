"""The examples lose no write, as their READMEs say."""

import contextlib
import json
import os
import urllib.request

import pytest

from engine import build_python_image, docker, ip_of, wait_until
from node_example import PASSWORDS, walk_through
from test_compose import NODES, REDIS_SERVICES, SENTINELS, example


@contextlib.contextmanager
def running(stack, monkeypatch, *overlays):
    monkeypatch.setenv("COMPOSE_FILE", ":".join(["docker-compose.yml", *overlays]))
    try:
        stack.compose("up", "-d")
        yield
    except AssertionError:
        print(stack.compose("logs", "--tail", "40"))
        raise
    finally:
        stack.compose("down", "-v")


def wait_master(stack, nodes):
    """Waits until one of these containers serves as master with all of them in sync."""
    def serves(node):
        fields = stack.info(node)
        seen = fields.get("role"), fields.get("sync_copies")
        return seen == ("master", str(len(nodes))) and fields["sync_state"] != "blocked"
    return wait_until(lambda: next(filter(serves, nodes), None), f"a master has {len(nodes)} copies")


def test_the_sentinel_example_in_sync_mode(tmp_path, monkeypatch):
    stack = example("compose-sentinel", tmp_path, f"sync{os.getpid()}", "masterpass")
    with running(stack, monkeypatch):
        for count, verb in enumerate(["kill", "stop"], 1):
            master = wait_master(stack, NODES)
            assert stack.cli(master, "incr", "counter") == str(count)
            docker(verb, master)
            successor = wait_master(stack, [node for node in NODES if node != master])
            assert stack.cli(successor, "get", "counter") == str(count)
            docker("start", master)
        # New sentinel containers have lost their files.
        wait_master(stack, NODES)
        docker("rm", "-f", "-v", *SENTINELS)
        stack.compose("up", "-d")
        voters = lambda: [stack.fields(one, "master", "mymaster").get("sync-voter") for one in SENTINELS]  # noqa: E731
        wait_until(lambda: voters() == ["1"] * 3, "the new sentinels are voters")
        assert stack.cli(wait_master(stack, NODES), "incr", "counter") == "3"
        report = docker("exec", "sentinel-1", "redoubt", "doctor", "-a", "masterpass", check=False)
        assert "sync mode: 3 copies" in report


@pytest.fixture(scope="module")
def python_image(tmp_path_factory):
    tag = f"redoubt-django-sync:{os.getpid()}"
    build_python_image(tmp_path_factory.mktemp("image"), tag)
    yield tag
    docker("image", "rm", "-f", tag, check=False)


@pytest.mark.parametrize("overlays", [[], ["router.yml"]], ids=["sentinels", "router"])
def test_the_django_example_loses_no_count(tmp_path, monkeypatch, python_image, overlays):
    stack = example("compose-django", tmp_path, f"syncdjango{os.getpid()}")
    file = stack.folder / "docker-compose.yml"
    built = "build: project\n    image: redoubt-django-example"
    file.write_text(file.read_text().replace(built, f"image: {python_image}"))

    def page(path):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{stack.ports[8000]}/{path}", timeout=40) as reply:
                return json.load(reply)
        except OSError:
            return None

    def master():
        return wait_master(stack, [stack.container(service) for service in REDIS_SERVICES[:2]])

    def visit(count):
        assert wait_until(lambda: page("counter"), "the site works")["count"] == count
        assert wait_until(lambda: page("cached"), "the cache works") == {"visits": count}
        assert wait_until(lambda: page("task"), "the worker works") == {"sum": 5}

    with running(stack, monkeypatch, *overlays):
        first = master()
        visit(1)
        docker("kill", first)
        if "router.yml" in overlays:
            assert page("task") == {"sum": 5}, "the router holds requests during the failover"
        visit(2)
        docker("start", first)
        assert master() != first
        stack.compose("down")
        stack.compose("up", "-d")
        assert stack.info(master())["sync_possible_loss_epoch"] == "0"
        visit(3)


def test_the_node_example(tmp_path, monkeypatch, python_image):
    stack = example("compose-node", tmp_path, f"node{os.getpid()}")
    file = stack.folder / "docker-compose.yml"
    built = "build: ../compose-django/project\n  image: redoubt-django-example"
    assert built in file.read_text()
    file.write_text(file.read_text().replace(built, f"image: {python_image}"))
    (stack.folder / ".env").write_text("".join(f"{name}={value}\n" for name, value in PASSWORDS.items()))
    stack.execute = lambda service, *words: docker("exec", stack.container(service), *words, check=False)
    stack.remove_volume = lambda name: docker("volume", "rm", f"{stack.project}_{name}")
    stack.ip = lambda service: ip_of(stack.container(service))
    stack.site = lambda: f"127.0.0.1:{stack.ports[8000]}"
    with running(stack, monkeypatch):
        walk_through(stack, wait_until)
