"""The chart's topology node with shards."""

import json
import signal

import pytest

from harness import PATIENCE, wait_until
from kubernetes import Release, chart, helm
from test_helm import Application

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]


@pytest.mark.parametrize(
    "values, error",
    [
        ("topology=node,node.shards=2", "must be 6 to 33"),
        ("topology=node,node.spread={0}", "needs node.shards"),
        ("node.shards=1", "needs the topology node"),
    ],
)
def test_bad_values_are_named(values, error):
    done = helm("template", *chart(values))
    assert done.returncode != 0 and error in done.stderr, done.stderr


def test_the_password_of_a_source_stays_out_of_the_statefulset():
    done = helm("template", *chart("topology=node,node.config.from=redis://:hush@old:6379"))
    assert done.returncode == 0 and "REDOUBT_FROM" in done.stdout and "hush" not in done.stdout, done.stderr


@pytest.mark.root
def test_pods_with_names_and_tls_grow_to_two_shards_and_restart(world):
    release = Release(world, "topology=node,node.shards=1,node.spread={0},downAfterMs=5000", tls=True)
    release.start()
    application = Application(release)
    application.wait_for_writes()
    release.upgrade("node.count=6")
    release.start()
    first = release["node"][0]
    assert "the zone or host host" in first.execute("group", "status", "--dir", "/data")
    first.execute("group", "shards", "2", "--yes", "--dir", "/data")
    for pod in release["node"][1:3]:
        pod.stop()
        release.start()
        application.wait_for_writes()
    release["node"][3].stop(signal.SIGKILL)
    release["node"][3].lose_volume()
    release.start()
    wait_until(lambda: first.execute("group", "status", "--dir", "/data"), "the group is ok", 3 * PATIENCE, 0.5)
    application.close()
    first.execute("group", "shards", "1", "--yes", "--dir", "/data")
    for pod in release["node"][3:]:
        machines = json.loads(first.execute("group", "status", "--json", "--dir", "/data"))["machines"]
        first.execute("group", "remove", next(it["id"] for it in machines if pod.name in str(it)), "--dir", "/data")
    release.upgrade("node.count=3")
    wait_until(lambda: "3 copies on 3" in first.execute("group", "status", "--dir", "/data"), "it is ok", 3 * PATIENCE)
    application.verify()
