"""A renamed or removed test must not leave the core unnoticed."""

import pytest

import core_list


@pytest.mark.core
def test_the_core_lists_only_tests_that_anybody_can_run(pytestconfig):
    problems = pytestconfig.stash[core_list.PROBLEMS]
    assert not problems, "\n".join(problems)
