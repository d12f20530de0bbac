"""The Helm chart: its manifests on a real API server, and its containers through restarts at changing addresses."""

import base64
import contextlib
import itertools
import signal
import subprocess
import threading
import tomllib

import pytest
import redis
import yaml

from harness import PATIENCE, ROOT, redoubt_binary, wait_until
from kubernetes import CHART, ApiServer, Release, chart, helm, render

pytestmark = pytest.mark.redoubt_only

VARIANTS = {
    "group": "topology=sentinel",
    "open": "auth.enabled=false,service.type=NodePort,node.nodeSelector.disk=ssd,router.podLabels.team=a",
    "strict": "replicationMode=sync,antiAffinity.required=true,auth.existingSecret=own,node.storage.className=fast",
    "shards": "topology=cluster,replicationMode=sync,tls.enabled=true,tls.existingSecret=tls",
    "saved": "backup.to=s3://bucket/shop,backup.credentialsSecret=aws,backup.keySecret=key",
    "machines": "topology=node,backup.to=s3://bucket/shop,backup.keySecret=key,tls.enabled=true,tls.existingSecret=tls",
}


def test_lint():
    for values in VARIANTS.values():
        done = helm("lint", "--strict", *chart(values))
        assert done.returncode == 0, done.stdout
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == version


@pytest.mark.parametrize("values, error", [
    ("image.repository=", "set image.repository"),
    ("replicationMode=master", "replicationMode"),
    ("sentinel.count=2", "sentinel/count"),
    ("auth.pasword=x", "pasword"),
    ("auth.password=x,auth.existingSecret=y", "set only one"),
    ("tls.enabled=true", "needs tls.existingSecret"),
    ("backup.to=/backups", "backup.to must be"),
    ("topology=node,node.count=2", "must be 3 to 7"),
    ("topology=node,replicationMode=async", "begins in sync mode"),
    ("topology=node,backup.to=/backups", "backup.to must be"),
    ("topology=node,node.config.peers=a", "node.config.peers: the chart sets"),
    ("node.config.port=1", "node.config.port: the chart sets"),
])
def test_bad_values_are_named(values, error):
    done = helm("template", *chart(values))
    assert done.returncode != 0 and error in done.stderr, done.stderr


def test_directives_reach_the_container_as_written():
    items = render("node.config.maxmemory=4000000000,node.config.save=,node.config.dbfilename=$(POD_NAME): x")
    nodes, sentinels = (
        {entry["name"]: entry.get("value") for entry in item["spec"]["template"]["spec"]["containers"][0]["env"]}
        for item in items if item["kind"] == "StatefulSet"
    )
    given = [nodes[f"REDOUBT_{name}"] for name in ("MAXMEMORY", "SAVE", "APPENDONLY", "DBFILENAME")]
    assert given == ["4000000000", "", "yes", "$$(POD_NAME): x"]
    assert sentinels["REDOUBT_SENTINEL_FORGET_AFTER"] == "3600000"


def test_passwords_are_rendered_only_in_secrets():
    items = render("auth.password=hush1,node.config.tls-key-file-pass=hush2,sentinel.config.sentinel-auth-pass=hush3")
    assert "hush" not in yaml.safe_dump(items)
    secrets = {item["metadata"]["name"]: item["data"] for item in items if item["kind"] == "Secret"}
    found = {
        entry["name"]: base64.b64decode(secrets[source["name"]][source["key"]])
        for item in items if item["kind"] == "StatefulSet"
        for entry in item["spec"]["template"]["spec"]["containers"][0]["env"]
        if (source := entry.get("valueFrom", {}).get("secretKeyRef"))
    }
    assert (found["REDOUBT_TLS_KEY_FILE_PASS"], found["REDOUBT_SENTINEL_AUTH_PASS"]) == (b"hush2", b"hush3")


@pytest.mark.parametrize("values", ["auth.enabled=false", VARIANTS["shards"]])
def test_the_backup_pod_has_its_secrets_and_valid_arguments(values):
    (item,) = [item for item in render(VARIANTS["saved"], values) if item["metadata"]["name"] == "redoubt-backup"]
    pod = item["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": "aws"}}] and "livenessProbe" not in container
    assert [entry["name"] for entry in container["env"] or []] == ["REDISCLI_AUTH"] * ("auth" not in values)
    assert {mount["name"] for mount in container["volumeMounts"]} == {volume["name"] for volume in pod["volumes"]}
    # A wrong argument before --help is an error. Nothing is contacted.
    words = [redoubt_binary(), "container", *container["args"], "--help"]
    done = subprocess.run(words, capture_output=True, text=True, env={})
    assert done.returncode == 0 and "redoubt backup follow" in done.stdout, done.stderr


@pytest.mark.full
def test_a_real_api_server_accepts_install_and_upgrade(world):
    api = ApiServer(world)
    restricted = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    api.call("/api/v1/namespaces", {"metadata": {"name": "shop", "labels": restricted}})

    def deploy(name, *values):
        return api.helm("upgrade", "--install", "--namespace=shop", name, *chart(VARIANTS[name], *values))

    for name in VARIANTS:
        done = deploy(name)
        assert done.returncode == 0 and "PodSecurity" not in done.stderr, done.stderr

    # The API server validates a pod more strictly than a StatefulSet's template.
    workloads = [
        item for kind in ("statefulsets", "deployments")
        for item in api.call(f"/apis/apps/v1/namespaces/shop/{kind}")["items"]
    ]
    assert len(workloads) == 16
    for item in workloads:
        pod = item["spec"]["template"]
        pod["metadata"]["name"] = item["metadata"]["name"]
        for claim in item["spec"].get("volumeClaimTemplates", []):
            volume = {"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": "claim"}}
            pod["spec"].setdefault("volumes", []).append(volume)
        api.call("/api/v1/namespaces/shop/pods", pod)
    selector = api.call("/api/v1/namespaces/shop/services/group-redoubt")["spec"]["selector"]
    selected = api.call("/api/v1/namespaces/shop/pods?labelSelector=" + ",".join(map("=".join, selector.items())))
    assert [pod["metadata"]["name"] for pod in selected["items"]] == ["group-redoubt-router"]

    secret = "/api/v1/namespaces/shop/secrets/shards-redoubt"
    password = api.call(secret)["data"]
    done = deploy("shards", "cluster.shards=4,image.tag=next")
    assert done.returncode == 0, done.stderr
    assert api.call(secret)["data"] == password
    for change in ("cluster.replicasPerShard=2", "topology=sentinel"):
        assert "which cannot change" in deploy("shards", change).stderr


class Application:
    """Appends numbers to lists through a router, and remembers which were acknowledged."""

    def __init__(self, release):
        self.release, self.acknowledged, self.stopping = release, [], threading.Event()
        self.thread = threading.Thread(target=self._write, daemon=True)
        self.thread.start()
        release.world.background(self)

    def entrances(self):
        return self.release["router"] or self.release["node"]

    def _write(self):
        client = None
        for number in itertools.count():
            if self.stopping.wait(0.02):
                return
            try:
                client = client or next(pod for pod in self.entrances() if pod.process).client()
                client.rpush(f"list-{number % 10}", number)
                self.acknowledged.append(number)
            except (redis.RedisError, StopIteration):
                client = None

    def wait_for_writes(self):
        """Until every list, and so every shard, has taken one."""
        seen = len(self.acknowledged)
        wait_until(lambda: len({n % 10 for n in self.acknowledged[seen:]}) == 10, "writes succeed", 3 * PATIENCE)

    def verify(self):
        def read():
            with self.entrances()[0].client() as client:
                return [int(item) for key in range(10) for item in client.lrange(f"list-{key}", 0, -1)]

        expected = set(self.acknowledged)
        stored = wait_until(read, "the lists can be read", 3 * PATIENCE, 0.2)
        assert expected - set(stored) == set() and len(stored) == len(set(stored))

    def close(self):
        self.stopping.set()
        self.thread.join(PATIENCE)


def masters(release):
    return [pod for pod in release["node"] if pod.cmd("ROLE")[0] == "master"]


def settle(release):
    """Starts missing pods. In place of minReadySeconds, it then waits until all peers have seen them."""
    release.start()

    def knows_peers(pod):
        if pod in release["node"]:
            lines = pod.cmd("CLUSTER", "NODES").splitlines()
            return len(lines) == len(release["node"]) and all(
                " connected" in line and "fail" not in line and ".svc." in line for line in lines
            )
        peers = [peer for kind in ("REPLICAS", "SENTINELS") for peer in pod.cmd("SENTINEL", kind, "mymaster")]
        flags = [peer[peer.index("flags") + 1] for peer in peers]
        return flags == ["slave"] * (len(release["node"]) - 1) + ["sentinel"] * 2

    for pod in release["sentinel"] or release["node"]:
        wait_until(lambda: knows_peers(pod), f"{pod.name} sees exactly its peers", 3 * PATIENCE, 0.2)
    count = 1 if release["sentinel"] else len(release["node"]) // 2
    wait_until(lambda: len(masters(release)) == count, f"there are {count} masters", every=0.2)
    for pod in release["node"]:
        pod.wait_ready()


@pytest.mark.full
@pytest.mark.root
@pytest.mark.parametrize("topology, mode, security", [
    ("sentinel", "async", "tls"), ("sentinel", "sync", "open"), ("cluster", "async", "tls"),
    ("cluster", "sync", "password"),
])
def test_life_of_a_release(world, topology, mode, security):
    release = Release(
        world, f"topology={topology},replicationMode={mode},auth.enabled={str(security != 'open').lower()}",
        "node.config.repl-diskless-sync-delay=0", tls=security == "tls",
    )
    settle(release)
    assert {pod.cmd("INFO").get("replication_mode", "async") for pod in release["node"]} == {mode}
    application = Application(release)
    application.wait_for_writes()

    # A rolling upgrade. The three workloads roll at the same time, each from its last pod.
    release.upgrade("node.config.maxclients=777")
    for pods in itertools.zip_longest(*(reversed(release[name]) for name in ("sentinel", "node", "router"))):
        for pod in filter(None, pods):
            pod.stop()
        settle(release)
        application.wait_for_writes()
    assert {pod.cmd("INFO")["maxclients"] for pod in release["node"]} == {777}
    application.verify()

    # A master and a sentinel die with their volumes. Only sync mode promises to keep the writes in flight.
    victim = masters(release)[0]
    if mode == "async":
        application.close()
        wait_until(
            lambda: (role := victim.cmd("ROLE"))[2] and all(int(replica[2]) == role[1] for replica in role[2]),
            "its replicas have everything", every=0.2,
        )
    for pod in [victim, *release["sentinel"][:1]]:
        pod.stop(signal.SIGKILL)
        pod.lose_volume()
    settle(release)
    application.close()
    application.verify()
    assert victim not in masters(release)

    # Everything stops, and comes back at new addresses with a new password.
    for pod in release.pods.values():
        pod.send_signal(signal.SIGTERM)
    for pod in release.pods.values():
        pod.stop(0)
    if security != "open":
        release.secrets["redoubt"]["password"] = release.client_options["password"] = 'new "$(password)" #1'
    settle(release)
    application.verify()

    # Two more nodes: replicas in a group, a shard without slots in a cluster.
    release.upgrade("node.count=5,cluster.shards=4")
    settle(release)
    application.verify()


@pytest.mark.full
@pytest.mark.root
@pytest.mark.parametrize("security", ["tls", "open"])
def test_life_of_one_stateful_set(world, security):
    mount, volume = "backup.extraVolumeMounts[0]", "backup.extraVolumes[0]"
    release = Release(
        world, f"topology=node,auth.enabled={str(security != 'open').lower()},downAfterMs=5000,backup.to=/archive",
        f"{mount}.name=archive,{mount}.mountPath=/archive",
        f"{volume}.name=archive,{volume}.persistentVolumeClaim.claimName=archive", tls=security == "tls",
    )
    assert list(release.pods) == [f"redoubt-node-{ordinal}" for ordinal in range(3)]
    release.start()
    assert release["node"][0].cmd("INFO")["replication_mode"] == "sync"
    application = Application(release)
    application.wait_for_writes()

    release.upgrade("node.config.maxclients=777")
    for pod in reversed(release["node"]):
        pod.stop()
        release.start()
        application.wait_for_writes()
    assert release["node"][0].cmd("INFO")["maxclients"] == 777
    wait_until(lambda: pod.cmd("INFO").get("backup_age_seconds", -1) >= 0, "a backup runs", 3 * PATIENCE, 0.5)

    release["node"][0].stop(signal.SIGKILL)
    release["node"][0].lose_volume()
    release.start()
    application.wait_for_writes()
    application.close()
    application.verify()

    for pod in release.pods.values():
        pod.send_signal(signal.SIGTERM)
    for pod in release.pods.values():
        pod.stop(0)
    release.start()
    release.upgrade("node.count=4")
    release.start()
    application.verify()
    first, last = release["node"][0], release["node"][3]
    assert last.cmd("INFO")["sync_copies"] == 4

    # The manual's commands.
    first.execute("group", "remove", last.dns_name, "--dir", "/data")
    assert last.process.wait(PATIENCE) == 78
    wait_until(lambda: 0 <= first.cmd("INFO").get("backup_age_seconds", -1) < 9, "a recent backup", 3 * PATIENCE, 0.5)
    first.cmd("FLUSHALL")
    tls = ["--tls", "--cacert=/tls/ca.crt", "--cert=/tls/tls.crt", "--key=/tls/tls.key"] * (security == "tls")
    restore = ["backup", "restore", "/archive", "--to", "localhost:26379", "--before-flush", "--yes", *tls]
    wait_until(lambda: first.execute(*restore), "the flush is in the archive, and undone", 3 * PATIENCE, 1)
    application.verify()


@pytest.mark.root
def test_a_node_without_sentinels_waits_and_can_be_stopped(world):
    pod = Release(world)["node"][0]
    pod.start()
    wait_until(lambda: "waiting for a majority of the sentinels" in pod.tail(), "it says why it waits")
    with pytest.raises(redis.ConnectionError):
        pod.cmd("PING")
    pod.stop()


@pytest.mark.full
@pytest.mark.root
def test_a_group_survives_stale_dns_and_the_loss_of_all_sentinel_volumes(world):
    release = Release(world, "router.count=1,node.config.repl-diskless-sync-delay=0")
    settle(release)
    first = release["node"][0]
    first.stop()
    first.start()
    first.wait_ready()
    settle(release)
    [master] = masters(release)
    assert master is not first and master.cmd("SET", "greeting", "hello")

    # New sentinels are configured with the first node, which is now a replica.
    for pod in release["sentinel"]:
        pod.stop()
        pod.lose_volume()
    settle(release)
    assert masters(release) == [master] and master.cmd("GET", "greeting") == "hello"
    for pod in release["sentinel"]:
        assert pod.cmd("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[0] == master.dns_name


@pytest.mark.full
@pytest.mark.root
def test_a_shard_that_lost_all_volumes_waits_for_the_operator(world):
    release = Release(world, "topology=cluster,router.count=1,node.config.repl-diskless-sync-delay=0")
    settle(release)
    lost, others = release["node"][:2], release["node"][2:]
    former = next(pod for pod in lost if pod in masters(release)).cmd("CLUSTER", "MYID")
    for pod in lost:
        pod.send_signal(signal.SIGSTOP)
    for pod in lost:
        pod.stop(signal.SIGKILL)
        pod.lose_volume()
        pod.start()
    release.update_dns()
    wait_until(lambda: any(f"take over the slots of {former}" in pod.log.read_text() for pod in lost), "it says so")
    wait_until(lambda: "cluster_state:fail" in others[0].cmd("CLUSTER", "INFO"), "the slots are not served")
    for pod in others:
        # One node may have told the next already.
        with contextlib.suppress(redis.ResponseError):
            pod.cmd("CLUSTER", "FORGET", former)
    settle(release)
