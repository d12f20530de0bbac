"""Steps and the table of actions. A plan is text, such as `found:tls=yes,kill:target=master:away=5,add`."""

import random
from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class Action:
    run: Callable
    weight: Callable
    is_possible: Callable


ACTIONS = {}
# Before the cutover of a move, and at all other times.
MOVE, GROUP = ANY_PHASE = ("move", "group")


def action(weight, when=lambda life: True, phases=(GROUP,)):
    """Registers a function of the life and the step. `weight` is a number, or like `when` a function of the life."""
    def is_possible(life):
        return (MOVE if life.fleet.source else GROUP) in phases and when(life)

    def register(run):
        ACTIONS[run.__name__] = Action(run, weight if callable(weight) else lambda life: weight, is_possible)
        return run
    return register


class Step:
    """One action. It takes each choice from its text or else from its seed, and prints as text that has them all."""

    def __init__(self, text, seed):
        self.name, *choices = text.split(":")
        self.given, self.chosen, self.seed = dict(choice.split("=") for choice in choices), {}, seed
        self.is_repeated = False

    def choose(self, name, options):
        """One of the options. Asking for a name again gives the same answer."""
        if name in self.given:
            by_text = {str(option): option for option in options}
            assert self.given[name] in by_text, f"bad plan: `{name}` of {self} must be one of {list(by_text)}"
            self.chosen[name] = by_text[self.given[name]]
        return self.chosen.setdefault(name, random.Random(f"{self.seed} {name}").choice(options))

    def whether(self, name, one_in=2):
        return self.choose(name, ["yes"] + ["no"] * (one_in - 1)) == "yes"

    def shuffled(self, name, items):
        """For things that have no name in a plan, such as machines."""
        return random.Random(self.choose(name, range(100))).sample(items, len(items))

    def __str__(self):
        return ":".join([self.name, *(f"{name}={value}" for name, value in (self.given | self.chosen).items())])
