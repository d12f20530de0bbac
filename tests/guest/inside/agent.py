"""Runs the host's scripts. Requests and replies are lines of JSON on a serial port. It begins with an empty reply."""

import json
import subprocess
import tempfile
import time
from pathlib import Path

PORT = Path("/dev/virtio-ports/agent")
ENVIRONMENT = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "REDOUBT_PASSWORD": "secret",
    "KUBECONFIG": "/etc/kubernetes/admin.conf", "SYSTEMD_PAGER": "",
}


def run(script, seconds):
    # A pipe would stay open for as long as anything that the script leaves running.
    with tempfile.TemporaryFile(dir="/run") as output:
        words = ["timeout", "--kill-after=5", str(seconds), "bash", "-ec", script]
        status = subprocess.call(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=ENVIRONMENT)
        output.seek(0)
        return {"status": status, "output": output.read().decode(errors="replace")}


def main():
    while not PORT.exists():
        time.sleep(0.1)
    port, reply, received = PORT.open("r+b", buffering=0), {}, b""
    while True:
        unsent = json.dumps(reply | {"time": time.time()}).encode() + b"\n"
        while unsent:
            unsent = unsent[port.write(unsent):]
        while b"\n" not in received:
            received += port.read(1 << 16)
        request, _, received = received.partition(b"\n")
        reply = run(**json.loads(request))


main()
