"""Runs the steps of a life, and tells how to replay them if one fails."""

import random
import time

import lifetime.operations  # noqa: F401 (registers all actions)
from harness import PRODUCT
from lifetime.plan import ACTIONS, Step


def random_plan(life, count):
    """Each action is drawn when the one before has ended. A rolling upgrade or a move is completed in further steps."""
    rng = random.Random(f"{life.shape} {life.first_kind} {life.seed}")
    yield "found"
    for _ in range(count):
        names = life.possible_actions()
        yield rng.choices(names, [ACTIONS[name].weight(life) for name in names])[0]
    while life.older_machines():
        yield "upgrade"
    if life.fleet.source:
        yield "cutover"


def parse_plan(plan):
    texts = [text.strip() for text in plan.split(",")]
    return texts if texts[0].partition(":")[0] == "found" else ["found", *texts]


def run_step(life, step, number):
    assert step.name in ACTIONS, f"bad plan: {step.name} is none of {sorted(ACTIONS)}"
    assert ACTIONS[step.name].is_possible(life), f"bad plan: {step.name} is not possible in this group"
    ACTIONS[step.name].run(life, step)
    assert step.given.keys() <= step.chosen.keys(), f"bad plan: {step} has only the choices {list(step.chosen)}"
    life.check()
    # The newest moment is restored after the next step, whose fault may thus hit before the archive has it.
    backups = life.backups
    if len(backups.moments) > 1:
        backups.rehearse(backups.moments[-2])
    if number % 5 == 4 and len(backups.moments) > 2:
        backups.rehearse(life.rng.choice(backups.moments[:-2]))
        backups.archive.run("verify")


def live(life, texts):
    steps = []
    try:
        for number, text in enumerate(texts):
            began = time.monotonic()
            steps.append(Step(text, f"{life.seed} {number}"))
            print(f"{number:4}  {time.strftime('%H:%M:%S')} {steps[-1].name}")
            run_step(life, steps[-1], number)
            print(f"      ok in {time.monotonic() - began:.1f} s, {len(life.machines)} machines: {steps[-1]}")
        life.backups.rehearse(life.backups.moments[-1])
        life.backups.archive.run("verify")
        life.clients.assert_no_failure()
        life.check_private_files()
    except Exception as error:
        plan = ",".join(map(str, steps))
        variables = f"LIFETIME_SHAPES={life.shape} LIFETIME_SEEDS={life.seed} LIFETIME_PLAN='{plan}'"
        test = "test_a_long_life" if life.first_kind == PRODUCT else "test_an_upgraded_life"
        error.add_note(f"Replay: {variables} cargo xtask e2e {test}")
        raise
