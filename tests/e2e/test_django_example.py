"""The Django example's thread that listens to the sentinels, in a process that forks as Celery does."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness import PRODUCT
from wire import PATIENCE

pytestmark = pytest.mark.redoubt_only
PROJECT = Path(__file__).resolve().parents[2] / "examples/compose-django/project/project"
FORK_DURING_AN_IMPORT = """
import os, signal, socket, sys, threading, time
from follow_master import follow_master

importing = threading.Event()

def pause_inside_the_idna_codec(event, arguments):
    if event == "import" and arguments[0] == "stringprep":
        importing.set()
        time.sleep(0.5)

sys.addaudithook(pause_inside_the_idna_codec)
address = "127.0.0.1", int(sys.argv[1])
follow_master("mymaster", [address])
importing.wait()
if os.fork():
    os.wait()
else:
    signal.alarm(10)
    socket.create_connection(address)
    print("connected", flush=True)
os._exit(0)
"""


def test_a_child_that_is_forked_while_the_thread_connects_can_connect(world):
    words = [sys.executable, "-B", "-c", FORK_DURING_AN_IMPORT, str(world.server(PRODUCT).port)]
    environment = os.environ | {"PYTHONPATH": str(PROJECT)}
    done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=PATIENCE)
    assert done.stdout == "connected\n", done.stderr
