"""`helm upgrade --reuse-values` renders the new templates with the last release's values, and no new defaults."""

import shutil

import pytest
import yaml

from harness import RELEASE
from kubernetes import CHART, chart, helm, render
from stored import FIXTURES

pytestmark = pytest.mark.redoubt_only


@pytest.mark.parametrize("values", [
    "topology=sentinel",
    "topology=cluster,replicationMode=sync,tls.enabled=true,tls.existingSecret=tls",
    "backup.to=s3://bucket/shop,backup.resources.requests.cpu=1,backup.resources.requests.memory=1Gi,rolloutGuard=true",
    "topology=node,replicationMode=sync,downAfterMs=1000",
])
def test_the_last_releases_values_give_the_same_manifests(tmp_path, values):
    copy = shutil.copytree(CHART, tmp_path / "redoubt")
    shutil.copy(FIXTURES / RELEASE / "chart" / "values.yaml", copy)
    done = helm("template", "redoubt", "--namespace=shop", copy, *chart(values, "auth.password=x")[1:])
    assert done.returncode == 0, done.stderr
    assert [item for item in yaml.safe_load_all(done.stdout) if item] == render(values, "auth.password=x")


@pytest.mark.parametrize("values, policy", [
    ("topology=sentinel", "always"), ("topology=cluster", "always"), ("node.config.appendfsync=everysec", "everysec"),
])
def test_data_nodes_fsync_every_write_unless_told_otherwise(values, policy):
    found = {(it["kind"], it["metadata"]["name"]): it for it in render(values, "auth.password=x")}
    nodes = found["StatefulSet", "redoubt-node"]
    variables = nodes["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "REDOUBT_APPENDFSYNC", "value": policy} in variables
