"""The benchmarks that explore an application run."""

import pytest

from tests.tiny_benchmarks import assert_tiny_run_works


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("script", ["application", "search_time", "compose"])
def test_tiny_run_prints_rows_and_leaves_the_page_alone(script):
    assert_tiny_run_works(script)
