"""A log whose reader or file has stalled stops no server, and loses only its oldest lines."""

import contextlib
import os
import re
import signal

import pytest

from harness import PATIENCE, PRODUCT, wait_until
from node_support import plan, wait_whole

pytestmark = pytest.mark.redoubt_only


class Pipe:
    """A named pipe that is read only on request."""

    def __init__(self, path):
        os.mkfifo(path)
        self.path, self.fd, self.text = path, os.open(path, os.O_RDWR | os.O_NONBLOCK), ""

    def fill(self):
        with contextlib.suppress(BlockingIOError):
            while os.write(self.fd, b"\n"):
                pass

    def read(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                self.text += os.read(self.fd, 1 << 16).decode()
        return self.text


def start_into(process, pipe):
    """Starts it with the pipe as its standard output and error."""
    words = process.command
    process.command = lambda: ["sh", "-c", f'exec "$@" >{pipe.path} 2>&1', "-", *words()]
    return process.start(wait=False)


def stalled_server(world, output):
    pipe = Pipe(world.dir / "pipe")
    server = world.server(PRODUCT, *[f"logfile {pipe.path}"] * (output == "file"), start=False)
    start_into(server, pipe) if output == "stdout" else server.start(wait=False)
    server.wait_ready()
    pipe.fill()
    return server, pipe


@pytest.mark.parametrize("output", ["stdout", "file"])
def test_the_oldest_lines_are_dropped_and_counted(world, output):
    server, pipe = stalled_server(world, output)
    connection = server.raw()
    for number in range(300):
        assert connection.command("DEBUG", "LOG", f"line {number} {'x' * 10_000}") == b"OK"
    dropped = int(server.info("stats")["log_lines_dropped"])
    assert 150 < dropped < 250
    wait_until(lambda: "line 299 " in pipe.read(), "the newest line arrives")
    assert re.findall(r"# (\d+) log lines were dropped here", pipe.text) == [str(dropped)]


@pytest.mark.parametrize("number, last", [(signal.SIGTERM, "bye bye"), (signal.SIGSEGV, "BUG REPORT END")])
def test_the_last_lines_reach_a_reader_that_returns(world, number, last):
    server, pipe = stalled_server(world, "stdout")
    for _ in range(150):
        server.cmd("DEBUG", "LOG", "x" * 10_000)
    server.send_signal(number)
    wait_until(lambda: last in pipe.read(), "the last line arrives", every=0.001)
    server.process.wait(PATIENCE)


@pytest.mark.parametrize("number, code", [(signal.SIGTERM, 0), (signal.SIGSEGV, -signal.SIGSEGV)])
def test_a_server_ends_although_the_reader_never_returns(world, number, code):
    server, _ = stalled_server(world, "stdout")
    assert server.stop(number) == code


def test_a_group_serves_and_fails_over_while_no_log_is_read(world):
    machines = plan(world, "--backup-to", world.dir / "archive")
    pipes = [Pipe(machine.dir / "pipe") for machine in machines]
    for machine, pipe in zip(machines, pipes, strict=True):
        pipe.fill()
        start_into(machine, pipe)
    address = wait_whole(machines)["master"]
    machines.sort(key=lambda it: address != f"{it.ip}:{it.data_port}")
    assert machines[1].at(machines[1].port, "BGREWRITEAOF").startswith("Background")
    assert [it.at(it.port, "INCR", "n") for it in machines] == [1, 2, 3]
    machines[0].kill9()
    assert [it.at(it.port, "INCR", "n") for it in machines[1:]] == [4, 5]
