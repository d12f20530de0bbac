"""The Helm chart on a real kubelet, with the scheduler, kube-proxy and CoreDNS."""

import hashlib
import json
import re
import subprocess
import tarfile

import pytest
import yaml

from emulator import PRODUCTS, Client
from harness import ROOT
from manual import blocks

PAUSE = "#include <signal.h>\n#include <unistd.h>\nint main() { signal(SIGTERM, _exit); for (;;) pause(); }"
HELM = "redoubt /opt/chart --disable-openapi-validation"
STATUS = "kubectl exec redoubt-node-0 -- redoubt group status --dir /data --json"


def image_settings():
    """Those of the Dockerfile's last stage."""
    stage = dict(re.findall(r"^([A-Z]+) (.*)", (ROOT / "Dockerfile").read_text().rpartition("FROM ")[2], re.M))
    settings = {"Entrypoint": json.loads(stage["ENTRYPOINT"]), "Env": [stage["ENV"]], "User": stage["USER"]}
    return settings | {"WorkingDir": stage["WORKDIR"], "Volumes": {stage["VOLUME"]: {}}}


def pack_images(directory):
    """Writes what `docker save` would: Redoubt's image under two tags, and one that only waits."""
    subprocess.run(["cc", "-static", "-xc", "-", "-o", directory / "pause"], input=PAUSE, text=True, check=True)
    subprocess.run(["tar", "--create", "--file=pause.tar", "pause"], cwd=directory, check=True)
    images = [
        (PRODUCTS / "root.tar", image_settings(), ["localhost/redoubt:first", "localhost/redoubt:second"]),
        (directory / "pause.tar", {"Entrypoint": ["/pause"]}, ["localhost/pause:1"]),
    ]
    with tarfile.open(directory / "images.tar", "w") as archive:
        def add(name, value):
            (directory / name).write_text(json.dumps(value))
            archive.add(directory / name, name)
            return name

        manifest = []
        for layer, settings, tags in images:
            archive.add(layer, layer.name)
            files = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]}
            config = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": files}
            manifest.append({"Config": add(f"{layer.stem}.json", config), "RepoTags": tags, "Layers": [layer.name]})
        add("manifest.json", manifest)
    return directory / "images.tar"


def application(directory, has_shards):
    """A pod with the manual's sidecar."""
    sidecar, for_shards = blocks("docs/guide/kubernetes.md", "Connect applications")
    spec = yaml.safe_load(sidecar.body)
    spec["initContainers"][0] |= yaml.safe_load(for_shards.body) if has_shards else {}
    spec["initContainers"][0]["image"] = "localhost/redoubt:first"
    spec |= {"containers": [{"name": "app", "image": "localhost/pause:1"}], "automountServiceAccountToken": False}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}
    (directory / "app.json").write_text(json.dumps(pod))
    return directory / "app.json"


def wait_ok(guest, machines, copies):
    """Returns the status, once its only warning is that all of a shard's pods share the one node."""
    def holds(output):
        status = json.loads(output)
        codes = {finding["code"] for finding in status["findings"]}
        return (len(status["machines"]), status["copies"]) == (machines, copies) and codes <= {"zone"}
    return json.loads(guest.wait(f"sleep 3; {STATUS}", holds, 300))


@pytest.mark.parametrize("has_shards", [False, True], ids=["plain", "shards"])
def test_the_chart_serves_through_a_deleted_master_an_upgrade_and_growth(boot, directory, has_shards):
    files = {"images.tar": pack_images(directory), "app.json": application(directory, has_shards)}
    guest = boot(files | {"chart": ROOT / "charts/redoubt"})
    guest.run("/opt/inside/kubernetes.sh", 600)
    values = "topology=node,image.repository=localhost/redoubt,image.tag=first,auth.password=secret"
    guest.run(f"helm install {HELM} --set '{values}{',node.shards=1,node.spread={0}' * has_shards}'")
    guest.run("kubectl rollout status statefulset/redoubt-node", 300)
    guest.run("kubectl create --validate=false --filename=/opt/app.json; kubectl wait --for=condition=Ready pod/app")
    status = wait_ok(guest, 3, 3)

    service = "redoubt.default.svc.cluster.local"
    in_pod = "nsenter --net --target $(pgrep --oldest --full '[r]outer --bind')"
    # With two shards, these keys are on different ones.
    beside = [Client(guest, key, "127.0.0.1", prefix=in_pod) for key in ("sidecar-a", "sidecar-b")]
    clients = [*beside, Client(guest, "service", service)]
    guest.run("systemd-run --quiet --unit=watch --property=StandardOutput=file:/run/statuses /opt/inside/watch-pods.sh")

    def check():
        for client in clients:
            client.wait_progress()
            assert client.lost(service) == []
        assert [client.errors() for client in beside] == [[], []]

    master = next(it["host"] for it in status["machines"] if it["role"] == "master").partition(".")[0]
    guest.run(f"kubectl delete pod {master}; kubectl wait --for=create pod/{master}")
    guest.run(f"kubectl wait --for=condition=Ready --timeout=3m pod/{master}", 200)
    wait_ok(guest, 3, 3)
    check()

    count = 6 if has_shards else 4
    guest.run(f"helm upgrade {HELM} --reuse-values --set image.tag=second,node.count={count}")
    guest.run("kubectl rollout status statefulset/redoubt-node", 1500)
    images = "kubectl get pods --selector app.kubernetes.io/instance=redoubt --output 'jsonpath={..spec..image}'"
    assert guest.run(images).split() == ["localhost/redoubt:second"] * count
    if has_shards:
        wait_ok(guest, count, 3)
        guest.run("kubectl exec redoubt-node-0 -- redoubt group shards 2 --yes --dir /data --timeout 300", 360)
    wait_ok(guest, count, count)
    check()
    guest.run("kubectl exec redoubt-node-0 -- redoubt group verify --dir /data")

    said = guest.run("cat /run/statuses /var/log/pods/*/*/*.log | tr --delete '\\0'")
    print("\n".join(sorted({line for line in said.splitlines() if "DNS" in line})))
    assert "replica" in said and [line for line in said.splitlines() if "firewall" in line] == []
