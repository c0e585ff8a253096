"""The work per operation does not grow with the past of a run, in patterns, checks or metrics.

Function calls are counted, so the machine's speed does not matter. Each step of a generator counts as a call, but a
loop that calls nothing, such as `in` on a list, is not seen.
"""

import cProfile
from collections import Counter

import pytest

from chaosctl.patterns import PATTERNS

EXPERIMENT = """
name = "growth"
duration = "{seconds}s"
system = {{ pattern = "{pattern}", nodes = 3 }}
workload = {{ rate = 100 }}
"""

TIMES_AS_LONG = 6
MAX_GROWTH = 18
"""Linear work grows 6 times, quadratic work 36 times."""
MIN_CALLS = 10_000
"""Rarer functions can grow by chance, or from zero: an index of the run is built only if a request was refused."""

ALWAYS_TESTED = ("outbox",)
"""It also covers the database, and the checks and metrics of transfers."""
CASES = [pytest.param(name, marks=() if name in ALWAYS_TESTED else pytest.mark.conformance) for name in PATTERNS]


def calls_by_function(simulate, pattern: str, seconds: int) -> Counter[object]:
    with cProfile.Profile(subcalls=False) as profile:
        simulate(EXPERIMENT.format(pattern=pattern, seconds=seconds))
    calls: Counter[object] = Counter()
    for entry in profile.getstats():
        calls[entry.code] += entry.callcount
    return calls


@pytest.mark.parametrize("pattern", CASES)
def test_no_function_is_called_quadratically_often(pattern, simulate):
    short = calls_by_function(simulate, pattern, 1)
    long = calls_by_function(simulate, pattern, TIMES_AS_LONG)
    growing = [function for function, calls in long.items() if calls > max(MIN_CALLS, MAX_GROWTH * short[function])]
    assert not growing, "\n".join(f"{function}: {short[function]} -> {long[function]}" for function in growing)
