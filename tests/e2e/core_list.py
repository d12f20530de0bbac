"""Gives the `core` marker to the tests that core.txt lists."""

from pathlib import Path

import pytest

HERE = Path(__file__).parent
PROBLEMS = pytest.StashKey[list[str]]()


def mark(config, items):
    """Also notes what is wrong with the list, as far as the collected files show it."""
    lines = (HERE / "core.txt").read_text().splitlines()
    entries = {line for line in lines if line and not line.startswith("#")}
    unused, problems = set(entries), []
    for item in items:
        names = {f"{item.path.name}::{name}" for name in (item.name, item.originalname)}
        if names & entries and not item.get_closest_marker("full"):
            item.add_marker("core")
            unused -= names
        if item.get_closest_marker("core") and item.get_closest_marker("root"):
            problems.append(f"{item.nodeid} is in the core, but needs root")
    collected = {item.path.name for item in items}
    for entry in sorted(unused):
        file = entry.partition("::")[0]
        if file in collected or not (HERE / file).exists():
            problems.append(f"core.txt lists {entry}, which is no test of the quick tier")
    config.stash[PROBLEMS] = problems
