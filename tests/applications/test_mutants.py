"""tests/mutants/mutation.py can test the oracle."""

import pytest

from tests.mutants.mutation import (
    MutationJob,
    first_detection,
    generate_judge_mutants,
)


@pytest.mark.conformance
def test_unit_tests_of_the_judge_run_on_the_changed_copy():
    mutant = next(each for each in generate_judge_mutants() if each.change.function == "TrialAnalysis._is_failure")
    assert first_detection(MutationJob(mutant, seeds=0, schedules=0))
