"""Runs the Helm chart's manifests without a cluster: a real API server, and a stand-in for the kubelet and DNS."""

import base64
import contextlib
import http.client
import json
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
from pathlib import Path

import redis
import yaml
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import PATIENCE, ROOT, _die_with_parent, free_port, redoubt_binary, wait_until
from machine import tool
from network import sh
from test_tls import make

CHART = ROOT / "charts" / "redoubt"


def helm(*words, kubeconfig=os.devnull):
    """Never sees the user's own cluster or Helm settings."""
    environment = {"KUBECONFIG": str(kubeconfig), "HOME": str(Path(kubeconfig).parent)}
    return subprocess.run([tool("helm"), *words], capture_output=True, text=True, env=environment, timeout=300)


def chart(*values):
    return [CHART, *(f"--set={value}" for value in ("image.repository=redoubt", *values))]


def render(*values):
    done = helm("template", "redoubt", "--namespace=shop", *chart(*values))
    assert done.returncode == 0, done.stderr
    return [item for item in yaml.safe_load_all(done.stdout) if item]


def request(ip, port, path, tls, method="GET", body=None, headers=None):
    """Like the kubelet, it neither checks nor presents a certificate."""
    if tls:
        connection = http.client.HTTPSConnection(ip, port, timeout=PATIENCE, context=ssl._create_unverified_context())
    else:
        connection = http.client.HTTPConnection(ip, port, timeout=PATIENCE)
    with contextlib.closing(connection):
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


class ApiServer:
    """kube-apiserver and etcd on loopback. An older `version` is found beside the one on the PATH."""

    def __init__(self, world, version=None):
        self.programs = Path(tool("kube-apiserver")).parent
        if version:
            self.programs = self.programs.parents[1] / f"kubernetes-{version}" / "bin"
        self.dir, self.port, self.token, self.processes = world.dir, free_port(), os.urandom(16).hex(), []
        world.background(self)
        authority = make(self.dir, "ca")
        identity = make(self.dir, "api", authority, kind="rsa")
        (self.dir / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self._start(
            "etcd", f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}",
            f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
        )
        self._start(
            "kube-apiserver", f"--etcd-servers={clients}", "--bind-address=127.0.0.1", f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--token-auth-file=tokens",
            "--authorization-mode=RBAC", "--disable-admission-plugins=ServiceAccount",
            f"--tls-cert-file={identity.cert}", f"--tls-private-key-file={identity.key}",
            f"--service-account-key-file={identity.key}", f"--service-account-signing-key-file={identity.key}",
            "--service-account-issuer=https://127.0.0.1", "--service-cluster-ip-range=10.96.0.0/24",
        )
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": authority.cert}
        (self.dir / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }))
        wait_until(self._is_ready, "the API server is ready", 6 * PATIENCE, 0.5)

    def _start(self, name, *words):
        with open(self.dir / f"{name}.log", "wb") as log:
            self.processes.append(subprocess.Popen(
                [tool(self.programs / name if name.startswith("kube") else name), *words], cwd=self.dir, env={},
                stdout=log, stderr=log, preexec_fn=_die_with_parent,
            ))

    def start_controller(self):
        """The real StatefulSet controller, under its own service account as in a cluster."""
        self._start(
            "kube-controller-manager", "--kubeconfig=kubeconfig", "--controllers=statefulset", "--leader-elect=false",
            "--use-service-account-credentials", "--secure-port=0",
        )

    def _is_ready(self):
        assert all(process.poll() is None for process in self.processes), f"see the logs in {self.dir}"
        return request("127.0.0.1", self.port, "/readyz", True)[0] == 200

    def call(self, path, post=None, method=None, user=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        headers.update({"Impersonate-User": user} if user else {})
        method = method or ("POST" if post else "GET")
        status, text = request("127.0.0.1", self.port, path, True, method, post and json.dumps(post), headers)
        assert status < 300, text
        return json.loads(text)

    def helm(self, *words):
        return helm(*words, kubeconfig=self.dir / "kubeconfig")

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()


class Pod:
    """A rendered container as process 1 of its own namespaces, with its user, volumes and a read-only root."""

    def __init__(self, release, name):
        self.release, self.name = release, name
        self.dir = release.world.dir / name
        self.dir.mkdir()
        self.log = release.world.dir / f"{name}.log"
        self.process = self.host = self.spec = self.dns_name = None

    @property
    def container(self):
        return self.spec["containers"][0]

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def _environment_and_arguments(self):
        fields, values = {"metadata.name": self.name, "status.podIP": self.host.ip, "spec.nodeName": "host"}, {}

        def expand(text):
            return re.sub(r"\$\$|\$\((\w+)\)", lambda match: values[match[1]] if match[1] else "$", text)

        for entry in self.container["env"]:
            match entry:
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    values[entry["name"]] = "" if path.startswith("metadata.labels[") else fields[path]
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    values[entry["name"]] = self.release.secrets[name][key]
                case _:
                    values[entry["name"]] = expand(entry["value"])
        return values, [expand(word) for word in self.container["args"]]

    def _volume(self, name):
        path, group = self.dir / name, self.spec["securityContext"]["fsGroup"]
        volumes = [volume for volume in self.spec.get("volumes", []) if volume["name"] == name]
        if any("persistentVolumeClaim" in volume for volume in volumes):
            # A claim that the pod template names is shared by all pods.
            path = self.release.world.dir / name
        if not path.exists():
            (path / "lost+found").mkdir(0o700, parents=True)
            os.chown(path, 0, group)
            path.chmod(0o2775)
            for secret in (volume["secret"] for volume in volumes if "secret" in volume):
                for key, text in self.release.secrets[secret["secretName"]].items():
                    (path / key).write_text(text)
                    (path / key).chmod(secret["defaultMode"])
        return path

    def start(self):
        """Starts at a new IP address. Its name leads to the old one until `Release.update_dns`."""
        self.host = self.release.world.network.host()
        root, user = self.dir / "root", self.spec["securityContext"]
        # The binary under test is linked dynamically.
        mounts = [(path, path, "ro") for path in ("/lib", "/lib64", "/usr/lib", "/dev") if Path(path).exists()]
        mounts += [(self.release.etc, "/etc", "ro"), (Path(redoubt_binary()).parent, "/usr/local/bin", "ro")]
        for mount in self.container.get("volumeMounts", []):
            mounts.append((self._volume(mount["name"]), mount["mountPath"], "ro" if mount.get("readOnly") else "rw"))
        for target in ["/data", "/proc", *(target for _, target, _ in mounts)]:
            os.makedirs(f"{root}{target}", exist_ok=True)
        environment, arguments = self._environment_and_arguments()
        script = [
            *(["mount", "--bind", "-o", mode, source, f"{root}{target}"] for source, target, mode in mounts),
            ["mount", "-t", "proc", "proc", root / "proc"],
            ["exec", "unshare", f"--root={root}", "--wd=/data", f"--setuid={user['runAsUser']}",
             f"--setgid={user['runAsGroup']}", f"/usr/local/bin/{Path(redoubt_binary()).name}", "container",
             *arguments],
        ]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                ["ip", "netns", "exec", self.host.namespace, "unshare", "--mount", "--pid", "--fork", "--kill-child",
                 "sh", "-ec", "\n".join(shlex.join(map(str, line)) for line in script)],
                env={"PATH": os.environ["PATH"], **environment}, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )

    def execute(self, *words):
        """As `kubectl exec POD -- redoubt WORDS`. Returns the output."""
        pid = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()[0]
        user = self.spec["securityContext"]
        done = subprocess.run(
            [tool("nsenter"), "--target", pid, "--mount", "--net", "--pid", "--root", "--wd",
             f"--setuid={user['runAsUser']}", f"--setgid={user['runAsGroup']}",
             f"/usr/local/bin/{Path(redoubt_binary()).name}", *words],
            env=self._environment_and_arguments()[0], stdin=subprocess.DEVNULL, capture_output=True, text=True,
            timeout=3 * PATIENCE,
        )
        if done.returncode != 0:
            raise ChildProcessError(done.stdout + done.stderr)
        return done.stdout

    def send_signal(self, number):
        if self.process and self.process.poll() is None:
            for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(child), number)

    def stop(self, number=signal.SIGTERM):
        """Afterwards its address drops all packets."""
        self.send_signal(number)
        code = self.process.wait(self.spec.get("terminationGracePeriodSeconds", 30))
        assert code == 0 or number == signal.SIGKILL, self.tail()
        sh("ip", "link", "set", self.host.outer, "down")
        self.process = None

    def lose_volume(self):
        shutil.rmtree(self.dir / "data")

    def tail(self):
        return f"===== {self.name} {self.host.ip}\n{self.log.read_text(errors='replace')[-2500:]}"

    def probe(self, kind):
        assert self.process.poll() is None, self.tail()
        get = self.container[f"{kind}Probe"]["httpGet"]
        status, reason = request(self.host.ip, self.port(get["port"]), get["path"], get["scheme"] == "HTTPS")
        if status != 200:
            raise ConnectionError(reason)
        return True

    def wait_ready(self):
        for kind in ("startup", "readiness", "liveness"):
            wait_until(lambda: self.probe(kind), f"the {kind} probe of {self.name}", 3 * PATIENCE, 0.2)

    def client(self):
        return redis.Redis(
            self.host.ip, self.port("redis"), socket_timeout=3 * PATIENCE, socket_connect_timeout=2,
            decode_responses=True, protocol=2, retry=Retry(NoBackoff(), 0), **self.release.client_options,
        )

    def cmd(self, *words):
        with self.client() as client:
            return client.execute_command(*words)


class Release:
    """The pods of one installation of the chart."""

    def __init__(self, world, *values, tls=False):
        self.world, self.values, self.pods, self.secrets, self.client_options = world, list(values), {}, {}, {}
        self.etc = world.dir / "etc"
        self.etc.mkdir()
        (self.etc / "nsswitch.conf").write_text("hosts: files\n")
        if tls:
            authority = make(world.dir, "ca")
            own = make(world.dir, "pods", authority)
            files = {"ca.crt": authority.cert, "tls.crt": own.cert, "tls.key": own.key}
            self.secrets["certificates"] = {key: Path(path).read_text() for key, path in files.items()}
            self.values.append("tls.enabled=true,tls.existingSecret=certificates,tls.authClients=true")
            self.client_options = dict(
                ssl=True, ssl_ca_certs=authority.cert, ssl_certfile=own.cert, ssl_keyfile=own.key,
                ssl_check_hostname=False,
            )
        world.background(self)
        self.upgrade()

    def upgrade(self, *values):
        """Renders the chart. Each pod takes the new template at its next start."""
        self.values += values
        items = render(*self.values)
        published = [
            item["metadata"]["name"] for item in items
            if item["kind"] == "Service" and item["spec"].get("publishNotReadyAddresses")
        ]
        for item in items:
            name, spec = item["metadata"]["name"], item.get("spec", {})
            if item["kind"] == "Secret" and name not in self.secrets:
                self.secrets[name] = {key: base64.b64decode(value).decode() for key, value in item["data"].items()}
                self.client_options["password"] = self.secrets[name]["password"]
            for pod_name in (f"{name}-{ordinal}" for ordinal in range(spec.get("replicas", 0))):
                pod = self.pods[pod_name] = self.pods.get(pod_name) or Pod(self, pod_name)
                pod.spec = spec["template"]["spec"]
                if spec.get("serviceName") in published:
                    pod.dns_name = f"{pod_name}.{spec['serviceName']}.shop.svc.cluster.local"

    def __getitem__(self, component):
        return [pod for pod in self.pods.values() if pod.container["name"] == component]

    def update_dns(self):
        lines = [f"{pod.host.ip} {pod.dns_name}\n" for pod in self.pods.values() if pod.process and pod.dns_name]
        (self.etc / "hosts.new").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        (self.etc / "hosts.new").replace(self.etc / "hosts")

    def start(self):
        """Starts all missing pods at once, and waits until every pod is ready."""
        for pod in self.pods.values():
            if not pod.process:
                pod.start()
        self.update_dns()
        for pod in self.pods.values():
            pod.wait_ready()

    def close(self):
        for pod in self.pods.values():
            if pod.process:
                # pytest shows this only for a failed test.
                print(pod.tail())
                pod.stop(signal.SIGKILL)
