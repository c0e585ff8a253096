"""The work per operation does not grow with the past of a run, in patterns, checks or metrics.

Function calls are counted, so the machine's speed does not matter. Each step of a generator counts as a call, but a
loop that calls nothing, such as `in` on a list, is not seen. The test with repeated faults counts lines instead.
"""

import cProfile
import sys
from collections import Counter
from dataclasses import replace

import pytest

from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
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


def calls_by_function(simulate, pattern: str, seconds: int) -> Counter[object]:
    with cProfile.Profile(subcalls=False) as profile:
        simulate(EXPERIMENT.format(pattern=pattern, seconds=seconds))
    calls: Counter[object] = Counter()
    for entry in profile.getstats():
        calls[entry.code] += entry.callcount
    return calls


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", PATTERNS)
def test_no_function_is_called_quadratically_often(pattern, simulate):
    short = calls_by_function(simulate, pattern, 1)
    long = calls_by_function(simulate, pattern, TIMES_AS_LONG)
    growing = [function for function, calls in long.items() if calls > max(MIN_CALLS, MAX_GROWTH * short[function])]
    assert not growing, "\n".join(f"{function}: {short[function]} -> {long[function]}" for function in growing)


WITH_REPEATED_FAULTS = """
name = "growth"
duration = "{seconds}s"
system = {{ pattern = "{pattern}", nodes = 3 }}
workload = {{ rate = 15 }}
faults = [
    {{ kind = "crash", target = "random", at = "1s", every = "1500ms", restart_after = "150ms" }},
    {{ kind = "partition", groups = [["minority"], ["rest"]], at = "1400ms", every = "1500ms", duration = "150ms" }},
    {{ kind = "delay", target = "random", amount = "10ms", at = "500ms", every = "500ms", duration = "50ms" }},
]
"""


def steps_by_line_of_analysis(simulate, pattern: str, seconds: int) -> Counter[tuple[str, int]]:
    """Return how often the metrics and the checks of a run with repeated faults execute each line."""
    run = simulate(WITH_REPEATED_FAULTS.format(pattern=pattern, seconds=seconds)).finished
    recording = replace(run.recording)  # The copy has an empty cache.
    steps: Counter[tuple[str, int]] = Counter()

    def count_line(frame, _event, _argument):
        steps[frame.f_code.co_filename, frame.f_lineno] += 1
        return count_line

    previous_tracer = sys.gettrace()
    sys.settrace(count_line)
    try:
        judge(recording, run.plan.experiment.expect, run.plan.subject.check_names, measure_all(recording))
    finally:
        sys.settrace(previous_tracer)
    return steps


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", PATTERNS)
def test_analysis_does_not_compare_each_operation_with_each_fault(pattern, simulate):
    """An hour has 360,000 operations and may have thousands of faults. Pairs of faults stay below MIN_CALLS here."""
    short = steps_by_line_of_analysis(simulate, pattern, 4)
    long = steps_by_line_of_analysis(simulate, pattern, 4 * TIMES_AS_LONG)
    growing = [line for line, steps in short.items() if long[line] > max(MIN_CALLS, MAX_GROWTH * steps)]
    if growing:  # The short run may not fill a bounded window. Twice the time is 4 times the work only if quadratic.
        longer = steps_by_line_of_analysis(simulate, pattern, 8 * TIMES_AS_LONG)
        growing = [line for line in growing if longer[line] > 3 * long[line]]
    assert not growing, "\n".join(f"{line}: {short[line]} -> {long[line]}" for line in growing)
