"""Rollouts of the Helm chart under the real StatefulSet controller. The test plays the kubelet."""

import datetime
import re
import time

import pytest

from harness import PATIENCE, wait_until
from kubernetes import ApiServer, chart

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
PODS = "/api/v1/namespaces/shop/pods"
SET = "/apis/apps/v1/namespaces/shop/statefulsets/redoubt-node"
POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
# A pod that became ready now is not available during the test, and one that did so long ago is.
MIN_READY = 3600


class Site:
    def __init__(self, world, version):
        self.api = ApiServer(world, version)
        self.api.call("/api/v1/namespaces", {"metadata": {"name": "shop"}})
        self.api.start_controller()

    def helm(self, *words):
        done = self.api.helm("--namespace=shop", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def deploy(self, *values):
        return self.helm("upgrade", "--install", "redoubt", *chart(f"minReadySeconds={MIN_READY}", *values))

    def pods(self):
        items = self.api.call(f"{PODS}?labelSelector=app.kubernetes.io/component=node")["items"]
        return {int(pod["metadata"]["name"].rpartition("-")[2]): pod for pod in items}

    def tags(self):
        return [pod["spec"]["containers"][0]["image"].partition(":")[2] for _, pod in sorted(self.pods().items())]

    def wait_tags(self, *tags):
        wait_until(lambda: self.tags() == list(tags), f"the pods have the images {tags}", 4 * PATIENCE, 0.2)

    def report(self, ordinal, is_ready=True, seconds=2 * MIN_READY):
        since = datetime.datetime.now(datetime.UTC) - datetime.timedelta(seconds=seconds)
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": f"{since:%FT%TZ}"}
        status = {"status": {"phase": "Running", "conditions": [condition]}}
        self.api.call(f"{PODS}/redoubt-node-{ordinal}/status", status, "PATCH")

    def wait_available(self, count):
        wait_until(lambda: self.api.call(SET)["status"]["availableReplicas"] == count, f"{count} are available")

    def install(self, *values):
        self.deploy("image.tag=old", *values)
        self.wait_tags("old", "old", "old")
        for ordinal in range(3):
            self.report(ordinal)
        self.wait_available(3)

    def refuses(self, ordinal):
        """Why the controller could not delete this pod now, if it could not."""
        try:
            account = "system:serviceaccount:kube-system:statefulset-controller"
            self.api.call(f"{PODS}/redoubt-node-{ordinal}?dryRun=All", method="DELETE", user=account)
        except AssertionError as error:
            return str(error)

    def wait_refusal(self, ordinal, *tags):
        """The controller has tried to delete this pod, and has been refused."""
        def has_tried():
            # Not the events: Kubernetes drops most of them once an object has had 25.
            log = (self.api.dir / "kube-controller-manager.log").read_text()
            return re.search(rf"redoubt-node-{ordinal}\W+is forbidden: ValidatingAdmissionPolicy", log)
        wait_until(lambda: has_tried() or self.tags() != list(tags), "the controller acts", 2 * PATIENCE, 0.2)
        assert self.tags() == list(tags)

    def wait_guard(self):
        """With pod 0 down. The API server loads new policies within seconds."""
        self.report(0, is_ready=False)
        self.wait_available(2)
        wait_until(lambda: "waiting" in (self.refuses(2) or ""), "the policies are in force", every=0.2)


@pytest.mark.parametrize("version, topology", [("1.30.3", "sentinel"), ("1.33.4", "node"), (None, "node")])
def test_a_rollout_never_stops_a_second_pod(world, version, topology):
    site, values = Site(world, version), "topology=node" if topology == "node" else "rolloutGuard=true"
    site.install(values)
    site.wait_guard()
    site.deploy(values, "image.tag=new")
    site.wait_refusal(2, "old", "old", "old")

    # An operator replaces the broken pod, and the rollout goes on when that is available.
    site.api.call(f"{PODS}/redoubt-node-0", method="DELETE")
    site.wait_tags("new", "old", "old")
    site.report(0, seconds=0)
    wait_until(lambda: "minReadySeconds" in (site.refuses(2) or ""), "only the pause is left")
    assert site.tags() == ["new", "old", "old"]
    site.report(0)
    site.wait_tags("new", "old", "new")

    # Meanwhile another pod begins to terminate, as in a drain.
    site.api.call(f"{PODS}/redoubt-node-0", {"metadata": {"finalizers": ["test/kubelet"]}}, "PATCH")
    site.api.call(f"{PODS}/redoubt-node-0", method="DELETE")
    wait_until(lambda: site.refuses(1), "it is noticed")
    site.report(2)
    site.wait_refusal(1, "new", "old", "new")
    site.api.call(f"{PODS}/redoubt-node-0", {"metadata": {"finalizers": None}}, "PATCH")
    wait_until(lambda: site.pods().get(0, {}).get("status", {}).get("phase") == "Pending", "it is recreated")
    assert site.tags() == ["new", "old", "new"]
    site.report(0)
    site.wait_tags("new", "new", "new")

    # A rollout whose first pod fails is replaced by another.
    site.report(1)
    site.wait_available(3)
    site.deploy(values, "image.tag=bad")
    site.wait_tags("new", "new", "bad")
    site.deploy(values, "image.tag=fixed")
    for ordinal in 2, 1, 0:
        site.wait_tags(*["new"] * ordinal, *["fixed"] * (3 - ordinal))
        site.report(ordinal)

    # The guard holds for a release that is installed again, and lets it shrink to nothing.
    site.helm("uninstall", "redoubt")
    site.api.call(PODS, method="DELETE")
    site.install(values)
    site.wait_guard()
    site.report(0)
    site.api.call(SET, {"spec": {"replicas": 0}}, "PATCH")
    site.wait_tags()


def test_a_copy_of_the_set_that_froze_before_any_pod_was_ready_blocks_no_rollout(world):
    """That happens when the API server notices an uninstall only after the next install has created the set."""
    site, log = Site(world, "1.33.4"), world.dir / "kube-apiserver.log"
    site.deploy("topology=node", "image.tag=old")
    wait_until(lambda: "informer started for apps/v1, Kind=StatefulSet" in log.read_text(), "the set is watched")
    site.api.call(POLICIES, method="DELETE")
    # The API server compiles its policies every second, and does not say when it stops watching.
    time.sleep(3)
    site.install("topology=node")
    site.wait_guard()
    site.report(0)
    site.deploy("topology=node", "image.tag=new")
    site.wait_tags("old", "old", "new")


def test_without_the_guard_it_does_and_an_upgrade_needs_no_new_rights(world):
    site = Site(world, None)
    site.install()
    site.report(0, is_ready=False)
    site.wait_available(2)
    assert "set rolloutGuard=true" in site.deploy("image.tag=new")
    site.wait_tags("old", "old", "new")
    policies = site.api.call(POLICIES)
    assert (policies["kind"], policies.get("items", [])) == ("ValidatingAdmissionPolicyList", [])
    site.deploy("image.tag=new", "rolloutGuard=true")
    assert "rolloutGuard" not in site.deploy("image.tag=new")
    wait_until(lambda: site.refuses(1), "the policies are in force", every=0.2)
