"""client.py HOST PORT KEY: pushes 1, 2, 3 and so on to a list, each number once.

It reports each outcome on the second serial port, which leads to a file of the host and so outlives a power cut.
"""

import itertools
import os
import socket
import sys
import time

host, port, key = sys.argv[1:]
journal = os.open("/dev/ttyS1", os.O_WRONLY | os.O_NOCTTY)


def ask(stream, line):
    stream.write(f"{line}\r\n".encode())
    stream.flush()
    reply = stream.readline().decode().strip()
    if not reply.startswith(("+", ":")):
        raise OSError(reply or "closed")


stream = None
for number in itertools.count(1):
    try:
        if not stream:
            connection = socket.create_connection((host, port), timeout=2)
            connection.settimeout(30)
            stream = connection.makefile("rwb")
            ask(stream, "AUTH secret")
        ask(stream, f"RPUSH {key} {number}")
        outcome = "ok"
    except OSError as error:
        stream, outcome = None, str(error)
    os.write(journal, f"{key} {number} {time.time():.2f} {outcome}\n".encode())
    time.sleep(0.2)
