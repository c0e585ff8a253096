"""The benchmarks that explore an application run."""

import pytest

from tests.tiny_benchmarks import assert_tiny_run_works


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize(
    "script",
    [*(pytest.param(name, marks=pytest.mark.conformance) for name in ("application", "search_time")), "compose"],
)
def test_tiny_run_prints_rows_and_leaves_the_page_alone(script):
    assert_tiny_run_works(script)
