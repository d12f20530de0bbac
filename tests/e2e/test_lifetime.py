"""A group lives through operations and faults, and is checked after each (see docs/internals/testing.md)."""

import faulthandler
import os

import pytest

from harness import PRODUCT, RELEASE, RELEASES
from lifetime.life import SHAPES, Life
from lifetime.plan import ACTIONS, Step
from lifetime.runner import live, parse_plan, random_plan

pytestmark = pytest.mark.redoubt_only

AT_ONCE = "away=0:meanwhile=nothing"
QUICK_PLANS = {
    "one": f"found:tls=no, config, kill:{AT_ONCE}, add",
    "group": f"found:tls=yes, password:overlap=30d, replace:target=master:{AT_ONCE}, flush",
    "shards": f"found:tls=no:shards=1, acl, kill:target=master:{AT_ONCE}",
    "move": "found:tls=no, restart_source:empty=1, lose_source:restarts=1",
}


def listed(variable, default=""):
    return [word for word in os.environ.get(variable, default).split(",") if word]


@pytest.fixture(params=listed("LIFETIME_SHAPES") or list(SHAPES))
def shape(request):
    return request.param


@pytest.fixture(params=listed("LIFETIME_SEEDS", "1"))
def seed(request):
    return request.param


def live_long(world, shape, seed, first_kind, steps):
    # Every wait has its own limit, and a long life is no hang.
    faulthandler.cancel_dump_traceback_later()
    skipped = set(listed("LIFETIME_SKIP"))
    assert skipped <= ACTIONS.keys(), "LIFETIME_SKIP names an unknown action"
    life, plan = Life(world, shape, seed, first_kind, skipped), os.environ.get("LIFETIME_PLAN")
    live(life, parse_plan(plan) if plan else random_plan(life, int(os.environ.get("LIFETIME_STEPS", steps))))


@pytest.mark.root
def test_a_short_life(world, shape):
    live(Life(world, shape, "1"), parse_plan(QUICK_PLANS[shape]))


@pytest.mark.full
@pytest.mark.lives
@pytest.mark.root
def test_a_long_life(world, shape, seed):
    live_long(world, shape, seed, PRODUCT, steps=40)


@pytest.mark.full
@pytest.mark.upgrade
@pytest.mark.root
@pytest.mark.skipif(not RELEASES[RELEASE], reason="needs the release: cargo xtask test --full --only upgrade")
def test_an_upgraded_life(world, shape, seed):
    if shape == "move":
        pytest.skip("the last release does not survive the faults of a move")
    live_long(world, shape, seed, RELEASE, steps=15)


def test_a_printed_step_makes_the_same_choices_with_any_seed():
    def choices(step):
        return step.choose("away", range(1000)), step.whether("dead"), step.shuffled("order", list(range(9)))

    first = Step("kill", seed=1)
    assert choices(first) == choices(Step(str(first), seed=2)) != choices(Step("kill", seed=2))
