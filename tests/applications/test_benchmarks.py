"""The benchmarks that explore an application run."""

import pytest

from tests import test_benchmarks


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize(
    "script",
    [*(pytest.param(name, marks=pytest.mark.conformance) for name in ("application", "search_time")), "compose"],
)
def test_tiny_run_prints_rows_and_leaves_the_page_alone(script):
    test_benchmarks.test_tiny_run_prints_rows_and_leaves_the_page_alone(script)
