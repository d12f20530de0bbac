"""Counts the instructions of a pipelined SET and GET on one server, with valgrind and strace.

Run it with `pytest -s`. A figure is the difference between a short run and a long one, without the start and the end.
"""

import re
import socket
import subprocess

import pytest

from harness import encode, free_port, redoubt_binary, wait_until

PIPELINE, KEYS = 32, 3200
SHORT, LONG = 100, 6100
REPLIES = {"SET": b"+OK\r\n", "GET": b"$3\r\nabc\r\n"}
# PR_GET_AUXV would give the server the address of a vDSO that valgrind has unmapped.
WITHOUT_PRCTL = ["strace", "-fqo", "/dev/null", "--seccomp-bpf", "--trace=prctl", "--inject=prctl:error=EINVAL"]


def send(connection, command, pipelines):
    value = ["abc"] * (command == "SET")
    requests = [encode(command, f"key:{number}", *value) for number in range(KEYS)]
    expected, replies = REPLIES[command] * PIPELINE, connection.makefile("rb")
    for start in range(0, pipelines * PIPELINE, PIPELINE):
        connection.sendall(b"".join(requests[start % KEYS:][:PIPELINE]))
        assert replies.read(len(expected)) == expected


def instructions(directory, command, aof, pipelines):
    directory.mkdir()
    port, counts = free_port(), directory / "counts"
    valgrind = [*WITHOUT_PRCTL, "valgrind", "-q", "--tool=callgrind", f"--callgrind-out-file={counts}"]
    options = ["--port", str(port), "--save", "", "--appendonly", aof, "--threads", "1", "--logfile", "log"]
    with subprocess.Popen([*valgrind, redoubt_binary(), "server", *options], cwd=directory) as server:
        try:
            wait_until(lambda: "Ready to accept" in "".join(it.read_text() for it in directory.glob("log")), "ready")
            with socket.create_connection(("127.0.0.1", port)) as connection:
                send(connection, "SET", KEYS // PIPELINE)
                send(connection, command, pipelines)
                connection.sendall(encode("SHUTDOWN", "NOSAVE"))
                assert server.wait(60) == 0
        finally:
            server.terminate()
    return int(re.search(r"^totals: (\d+)", counts.read_text(), re.M)[1])


@pytest.mark.parametrize(("command", "aof"), [("GET", "no"), ("SET", "no"), ("SET", "yes")])
def test_instructions(world, command, aof):
    short, long = (instructions(world.dir / str(count), command, aof, count) for count in (SHORT, LONG))
    print(f"\n{command}, appendonly {aof}: {(long - short) / (LONG - SHORT) / PIPELINE:.0f} instructions")
