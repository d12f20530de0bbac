"""Certificate chains, each presented to real Redis and to the product, by a client and by a server."""

import datetime
import socket
import ssl
import subprocess
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

import machine
from harness import PATIENCE, PRODUCT, World, free_port

PEM = serialization.Encoding.PEM
EXPIRED, FUTURE = {"days": (-9, -2)}, {"days": (2, 9)}


def having(*extensions, **options):
    return {"extensions": extensions, **options}


def usage(*wanted):
    names = ("digital_signature content_commitment key_encipherment data_encipherment key_agreement key_cert_sign "
             "crl_sign encipher_only decipher_only")
    return having(x509.KeyUsage(**{name: name in wanted for name in names.split()}))


def only(purpose):
    return having(x509.ExtendedKeyUsage([getattr(ExtendedKeyUsageOID, purpose)]))


def raw(oid, value, **options):
    return having(x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), value), **options)


def issue(issuer, name, ca, days=(-1, 30), extensions=(), critical=False, path_length=None, key=None, email=None):
    key = key or ec.generate_private_key(ec.SECP256R1())
    attributes = [(NameOID.COMMON_NAME, name), (NameOID.EMAIL_ADDRESS, email)]
    subject = x509.Name([x509.NameAttribute(*pair) for pair in attributes if pair[1]])
    start, end = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=day) for day in days)
    builder = x509.CertificateBuilder(
        issuer.subject if issuer else subject, subject, key.public_key(), x509.random_serial_number(), start, end,
    )
    if ca is not None:
        builder = builder.add_extension(x509.BasicConstraints(ca, path_length), True)
    for extension in extensions:
        builder = builder.add_extension(extension, critical)
    pem = builder.sign(issuer.key if issuer else key, hashes.SHA256()).public_bytes(PEM)
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return SimpleNamespace(subject=subject, key=key, pem=pem, private=private)


def version_1(folder, leaf, issuer):
    """The same key, certified without extensions. OpenSSL up to 3.1 makes that version 1."""
    (folder / "issuer").write_bytes(issuer.pem + issuer.private)
    request = x509.CertificateSigningRequestBuilder(leaf.subject).sign(leaf.key, hashes.SHA256()).public_bytes(PEM)
    words = [machine.tool("openssl"), "x509", "-req", "-CA", "issuer", "-set_serial", "1"]
    return subprocess.run(words, cwd=folder, input=request, capture_output=True, check=True).stdout


def write_files(folder, root=(), middle=(), leaf=(), trusted="root middle", sent="leaf", v1=False):
    """Writes `ca` with the trusted certificates, and `peer` with those that the peer sends and its key."""
    made = {"root": issue(None, **{"name": "root", "ca": True, **dict(root)})}
    made["middle"] = issue(made["root"], **{"name": "middle", "ca": True, **dict(middle)})
    made["new-root"] = issue(None, "root", True, key=made["root"].key)
    made["new-middle"] = issue(made["root"], "middle", True, key=made["middle"].key)
    made["other-root"] = issue(None, "root", True)
    for name, issuer in ("leaf", made["middle"]), ("self", None):
        made[name] = issue(issuer, **{"name": "leaf", "ca": False, **dict(leaf)})
    if v1:
        made["leaf"].pem = version_1(folder, made["leaf"], made["middle"])
    (folder / "ca").write_bytes(b"".join(made[name].pem for name in trusted.split()))
    (folder / "peer").write_bytes(b"".join(made[name].pem for name in sent.split()) + made[sent.split()[0]].private)
    (folder / "root").write_bytes(made["root"].pem)


BOTH, NEITHER, CLIENT, SERVER = (True, True), (False, False), (True, False), (False, True)
SENT, SELF = {"trusted": "root", "sent": "leaf middle"}, {"trusted": "self", "sent": "self"}
IN_DOMAIN = having(x509.NameConstraints([x509.DNSName("good.test"), x509.RFC822Name("good.test")], None))
ANYWHERE = {
    "plain": ({}, BOTH), "expired": (EXPIRED, NEITHER), "future": (FUTURE, NEITHER),
    "serverAuth": (only("SERVER_AUTH"), SERVER), "clientAuth": (only("CLIENT_AUTH"), CLIENT),
    "anyUsage": (only("ANY_EXTENDED_KEY_USAGE"), NEITHER),
    "unknown": (raw("1.2.3.4", b"\5\0"), BOTH), "unknown-critical": (raw("1.2.3.4", b"\5\0", critical=True), NEITHER),
}
ISSUERS = ANYWHERE | {
    "no-ca": ({"ca": False}, NEITHER), "no-constraints": ({"ca": None}, NEITHER),
    "keyCertSign": (usage("key_cert_sign"), BOTH), "no-keyCertSign": (usage("digital_signature"), NEITHER),
}
LEAVES = ANYWHERE | {
    "digitalSignature": (usage("digital_signature"), BOTH),
    "ns-server": (raw("2.16.840.1.113730.1.1", b"\3\2\6\x40"), SERVER),
    "ns-client": (raw("2.16.840.1.113730.1.1", b"\3\2\7\x80"), CLIENT),
    # OpenSSL does not serve with such an EC key, so only the client's side is tried.
    "keyEncipherment": (usage("key_encipherment"), (False,)), "keyAgreement": (usage("key_agreement"), (True,)),
}
PLACES = [
    ("root", "root", {}, ISSUERS), ("trusted-middle", "middle", {}, ISSUERS), ("sent-middle", "middle", SENT, ISSUERS),
    ("root-of-v1", "root", {"v1": True}, ISSUERS), ("middle-of-v1", "middle", {"v1": True}, ISSUERS),
    ("leaf", "leaf", {}, LEAVES), ("self-signed", "leaf", SELF, LEAVES),
]
CASES = {
    f"{place}-{name}": ({which: change, **layout}, expected)
    for place, which, layout, changes in PLACES for name, (change, expected) in changes.items()
} | {
    "no-middle": ({"trusted": "root"}, NEITHER),
    "only-leaf": ({"trusted": "leaf"}, NEITHER),
    "other-root": ({"trusted": "other-root middle", "sent": "leaf middle root"}, NEITHER),
    "other-root-of-v1": ({"trusted": "other-root middle", "v1": True}, NEITHER),
    "named-like-issuer": ({"leaf": {"name": "middle"}}, NEITHER),
    "root-from-1960s": ({"root": {"days": (-23000, 30)}}, BOTH),
    "root-by-usage": ({"root": {"ca": None, **usage("key_cert_sign")}}, BOTH),
    "middle-by-usage": ({"middle": {"ca": None, **usage("key_cert_sign")}}, NEITHER),
    "path-too-long": ({"root": {"path_length": 0}}, NEITHER),
    "path-fits": ({"root": {"path_length": 1}, "middle": {"path_length": 0}}, BOTH),
    "renewed-root": ({"root": EXPIRED, "trusted": "root new-root middle"}, BOTH),
    "renewed-middle": ({"middle": EXPIRED, "trusted": "root middle new-middle"}, BOTH),
    "renewal-only-sent": ({"middle": EXPIRED, "sent": "leaf new-middle"}, NEITHER),
    "renewal-only-trusted": ({"middle": EXPIRED, "trusted": "root new-middle", "sent": "leaf middle"}, BOTH),
    "other-key-id": ({
        "middle": having(x509.SubjectKeyIdentifier(b"a")),
        "leaf": having(x509.AuthorityKeyIdentifier(b"b", None, None)),
    }, NEITHER),
    "name-inside": ({"root": IN_DOMAIN, "leaf": {"name": "a.good.test", "email": "a@good.test"}}, BOTH),
    "name-outside": ({"root": IN_DOMAIN, "leaf": {"name": "a.notgood.test"}}, NEITHER),
    "name-of-v1-outside": ({"root": IN_DOMAIN, "leaf": {"name": "a.bad.test"}, "v1": True}, NEITHER),
    "email-outside": ({"root": IN_DOMAIN, "leaf": {"email": "a@bad.test"}}, NEITHER),
    "san-outside": ({"root": IN_DOMAIN, "leaf": having(x509.SubjectAlternativeName([x509.DNSName("b.t")]))}, NEITHER),
}


def tls_node(world, kind, own, ca):
    port = free_port()
    lines = f"tls-port {port}", f"tls-cert-file {own}", f"tls-key-file {own}", f"tls-ca-cert-file {ca}"
    node = world.server(kind, *lines, "tls-replication yes")
    node.tls_port = port
    return node


@pytest.fixture(scope="module")
def nodes():
    world, own = World("tls-matrix"), issue(None, "own", False)
    path = world.dir / "own"
    path.write_bytes(own.pem + own.private)
    yield [tls_node(world, kind, path, path) for kind in ("redis", PRODUCT)]
    world.close(keep=False)


def context(protocol, peer, ca):
    made = ssl.SSLContext(protocol)
    made.check_hostname = False
    made.verify_mode = ssl.CERT_REQUIRED if ca else ssl.CERT_NONE
    if ca:
        made.load_verify_locations(ca)
    made.load_cert_chain(peer)
    return made


def admits_client(node, peer, ca=None):
    tls = context(ssl.PROTOCOL_TLS_CLIENT, peer, ca)
    try:
        with tls.wrap_socket(socket.create_connection((node.ip, node.tls_port), PATIENCE)) as connection:
            connection.sendall(b"PING\r\n")
            return connection.recv(100) == b"+PONG\r\n"
    except (ssl.SSLError, ConnectionError):
        return False


def admits_server(node, peer, ca=None):
    tls = context(ssl.PROTOCOL_TLS_SERVER, peer, ca)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE)
        node.cmd("REPLICAOF", *listener.getsockname())
        plain = listener.accept()[0]
        plain.settimeout(PATIENCE)
        try:
            with tls.wrap_socket(plain, server_side=True) as connection:
                return b"PING" in connection.recv(100)
        except (ssl.SSLError, ConnectionError):
            return False
        finally:
            node.cmd("REPLICAOF", "NO", "ONE")


@pytest.mark.parametrize("case", CASES)
def test_the_same_peers_are_admitted(nodes, tmp_path, case):
    layout, expected = CASES[case]
    write_files(tmp_path, **layout)
    for node in nodes:
        node.cmd("CONFIG", "SET", "tls-ca-cert-file", tmp_path / "ca")
        sides = (admits_client, admits_server)[:len(expected)]
        assert tuple(admits(node, tmp_path / "peer") for admits in sides) == expected, (node.kind, node.log()[-1500:])


@pytest.mark.redoubt_only
@pytest.mark.parametrize("v1", [False, True], ids=["v3", "v1"])
@pytest.mark.parametrize("case", ISSUERS)
def test_a_lone_intermediate_is_a_trust_anchor(nodes, tmp_path, case, v1):
    change, expected = ISSUERS[case]
    write_files(tmp_path, middle=change, trusted="middle", v1=v1)
    nodes[1].cmd("CONFIG", "SET", "tls-ca-cert-file", tmp_path / "ca")
    assert tuple(admits(nodes[1], tmp_path / "peer") for admits in (admits_client, admits_server)) == expected


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_the_own_chain_is_completed_from_the_ca_file(world, tmp_path, kind):
    write_files(tmp_path, middle=EXPIRED, trusted="root middle new-middle")
    node = tls_node(world, kind, tmp_path / "peer", tmp_path / "ca")
    assert admits_client(node, tmp_path / "peer", ca=tmp_path / "root")
    assert admits_server(node, tmp_path / "peer", ca=tmp_path / "root")
