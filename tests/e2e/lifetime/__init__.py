"""The life of a group: random operations and faults on real machines (see docs/internals/testing.md).

| Module         | Job                                                         |
|----------------|-------------------------------------------------------------|
| `plan`         | Steps, their choices and their text; the table of actions   |
| `fleet`        | The machines and the operator's tools                       |
| `clients`      | The load, which checks every reply                          |
| `backups`      | Recorded moments, and their restores                        |
| `life`         | What the group must hold, and the checks after each step    |
| `changes`      | Actions on users, settings and data                         |
| `faults`       | Actions that break machines                                 |
| `operations`   | Actions that change the machines on purpose                 |
| `moves`        | Actions of a group that moves in from Redis                 |
| `runner`       | The loop over the steps                                     |
"""

import pytest

for name in "backups", "life", "changes", "faults", "operations", "moves":
    pytest.register_assert_rewrite(f"lifetime.{name}")
