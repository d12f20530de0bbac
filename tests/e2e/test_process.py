"""What the data server, the sentinel and the router do alike: SIGHUP, client certificates on /metrics, and systemd."""

import os
import signal
import socket
import ssl
import struct
import subprocess
from pathlib import Path

import pytest
from cryptography import x509

from harness import PATIENCE, PRODUCT, free_port, redoubt_binary, wait_until
from router_support import Router
from test_tls import certs, make, wrapped  # noqa: F401
from web import request

pytestmark = pytest.mark.redoubt_only
ROLES = ["server", "sentinel", "router"]


def start(world, role, settings):
    """A process of this role with an HTTP endpoint. The settings have the same names in all roles."""
    lines = [f"{name} {value}" for name, value in settings.items()]
    if role == "router":
        sentinel = world.sentinel(PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {world.server(PRODUCT).port} 1")
        words = [word for name, value in settings.items() for word in (f"--{name}", value)]
        process = Router(world, "--sentinel", f"127.0.0.1:{sentinel.port}", *words)
        process.wait_log("Routing to the master")
    else:
        http_port = free_port()
        process = getattr(world, role)(PRODUCT, *lines, f"http-port {http_port}", start=False)
        process.start(wait=False).wait_log("HTTP endpoint is listening")
        process.http_port = http_port
    process.tls_port = settings.get("tls-port")
    return process


def with_tls(ca, own, **more):
    files = {"tls-cert-file": own.cert, "tls-key-file": own.key, "tls-ca-cert-file": ca.cert}
    return {"tls-port": free_port(), **files, **{name.replace("_", "-"): value for name, value in more.items()}}


@pytest.mark.parametrize("role", ROLES)
def test_sighup_without_tls_changes_nothing(world, role):
    process = start(world, role, {})
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: process.cmd("PING"), "it answers")
    assert process.stop() == 0


@pytest.mark.parametrize("role", ROLES)
def test_sighup_reloads_the_certificates(world, certs, tmp_path, role):  # noqa: F811
    old = make(tmp_path, "own", certs.ca)
    process = start(world, role, with_tls(certs.ca, old, http_tls="yes"))

    def shown():
        with wrapped(process, certs) as secure:
            own = x509.load_der_x509_certificate(secure.getpeercert(True))
        of_http = ssl.get_server_certificate(("127.0.0.1", process.http_port))
        assert x509.load_pem_x509_certificate(of_http.encode()) == own
        return own

    with wrapped(process, certs) as earlier:
        new = make(tmp_path, "own", certs.ca)
        assert shown() == old.certificate
        process.send_signal(signal.SIGHUP)
        process.wait_log("reloaded the TLS certificates")
        assert shown() == new.certificate
        earlier.sendall(b"PING\r\n")
        assert earlier.recv(100) == b"+PONG\r\n"
    Path(new.key).write_text("half written")
    process.send_signal(signal.SIGHUP)
    process.wait_log("keeping the old certificates")
    assert shown() == new.certificate


@pytest.mark.parametrize("role", ROLES)
def test_metrics_need_a_client_certificate(world, certs, role):  # noqa: F811
    port = start(world, role, with_tls(certs.ca, certs.server, http_tls="yes")).http_port
    context = ssl.create_default_context(cafile=certs.ca.cert)
    assert [request(port, path, tls=context).status for path in ("/metrics", "/healthz")] == [403, 200]
    context.load_cert_chain(certs.client.cert, certs.client.key)
    assert request(port, "/metrics", tls=context).status == 200


@pytest.mark.parametrize("role", ROLES)
def test_plain_http_is_no_way_around_certificates(world, certs, role):  # noqa: F811
    port = start(world, role, with_tls(certs.ca, certs.server, port=0)).http_port
    assert [request(port, path).status for path in ("/metrics", "/healthz")] == [403, 200]


@pytest.mark.parametrize("role", ROLES)
def test_the_main_process_reports_to_systemd(world, role):
    port, conf, path = free_port(), world.dir / "own.conf", f"redoubt-notify-{os.getpid()}-{role}"
    conf.write_text(f"port {port}\nbind 127.0.0.1\ndaemonize yes\nsupervised auto\n")
    router = ["--bind", "127.0.0.1", "--port", str(port), "--sentinel", f"127.0.0.1:{free_port()}"]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        systemd.bind("\0" + path)
        systemd.settimeout(PATIENCE)
        words = [redoubt_binary(), role, *(router if role == "router" else [conf])]
        main = subprocess.Popen(words, cwd=world.dir, env={"NOTIFY_SOCKET": "@" + path}, stdout=subprocess.DEVNULL)
        try:
            text, [(_, _, credentials)], *_ = systemd.recvmsg(1000, 100)
            sender = struct.unpack("3i", credentials)[0]
            os.kill(sender, signal.SIGTERM)
            assert text.startswith(b"READY=1\n") and sender == main.pid
            assert main.wait(PATIENCE) == 0
            assert systemd.recv(1000) == b"STOPPING=1\n"
        finally:
            main.kill()


def test_the_log_has_no_control_characters(world):
    node = world.server(PRODUCT)
    node.cmd("EVAL", r"redis.log(redis.LOG_WARNING, 'a\27[2Jb\nc')", 0)
    node.wait_log(r"# a\?\[2Jb c")
