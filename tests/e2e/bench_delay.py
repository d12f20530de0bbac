"""Delays every loopback packet by the given seconds, until the input ends. It needs its own network namespace.

Packets pass through a TAP device and this process, because not every kernel has netem.
"""

import collections
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

TUNSETIFF, IFF_TAP_NO_PI = 0x400454CA, 0x1002
ADDRESS = bytes([2] * 6)


def run(line):
    subprocess.run(line.split(), check=True)


def redirect(source, direction, target):
    run(f"tc qdisc add dev {source} clsact")
    every_packet = "protocol ip u32 match u32 0 0"
    run(f"tc filter add dev {source} {direction} {every_packet} action mirred {direction} redirect dev {target}")


def relay(tap, seconds):
    held = collections.deque()
    while True:
        timeout = max(0, held[0][0] - time.monotonic()) if held else None
        ready, _, _ = select.select([tap, sys.stdin], [], [], timeout)
        if sys.stdin in ready:
            return
        if ready:
            held.append((time.monotonic() + seconds, ADDRESS + os.read(tap, 1 << 17)[len(ADDRESS):]))
        while held and held[0][0] <= time.monotonic():
            os.write(tap, held.popleft()[1])


def main():
    assert "REDOUBT_BENCH_OWN_NETWORK" in os.environ, f"this would slow down all of {socket.gethostname()}"
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH", b"delay", IFF_TAP_NO_PI))
    run(f"ip link set delay address {ADDRESS.hex(':')} mtu 65000 txqueuelen 20000 up")
    run("ip link set lo mtu 65000")
    for name in ("route_localnet", "accept_local"):
        Path("/proc/sys/net/ipv4/conf/all", name).write_text("1")
    redirect("delay", "ingress", "lo")
    try:
        redirect("lo", "egress", "delay")
        print("ready", flush=True)
        relay(tap, float(sys.argv[1]))
    finally:
        run("tc qdisc del dev lo clsact")


if __name__ == "__main__":
    main()
