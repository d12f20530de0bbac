"""examples/compose-node in network namespaces. tests/docker runs the same steps where there is a Docker engine."""

import functools
import runpy

import pytest

from compose_file import Stack
from harness import PATIENCE, ROOT, wait_until

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]


def test_django_and_celery_outlast_kill_stop_down_and_a_lost_volume(world):
    example = runpy.run_path(str(ROOT / "tests/docker/node_example.py"))
    stack = Stack(world, ROOT / "examples/compose-node/docker-compose.yml", **example["PASSWORDS"])
    example["walk_through"](stack, functools.partial(wait_until, timeout=4 * PATIENCE, every=0.3))
