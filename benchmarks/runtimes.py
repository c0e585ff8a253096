"""Does the introductory experiment of each pattern give the same answers on real processes as in simulation?

Each runs once on processes, as `chaosctl run PATTERN` does, and with several seeds in simulation. The verdicts must be
equal. Downtime and availability must lie within the range of the seeds, with a margin for what a simulation leaves out:
a real node needs time to start, and about a millisecond for each message.
"""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.rows import Row, Size
from chaosctl.experiment.library import find_experiment
from chaosctl.patterns import PATTERNS
from chaosctl.runner.planning import load_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.slow_motion import run_slow_enough

SEEDS = {Size.TINY: 1, Size.NORMAL: 5, Size.LONG: 20}

MARGINS = {"downtime": 0.1, "availability": 0.05}
"""In seconds, and as a share."""


def measure(size: Size) -> Iterator[Row]:
    patterns = ["paxos"] if size is Size.TINY else list(PATTERNS)
    differences: dict[str, list[str]] = {"verdict": [], "downtime": [], "availability": []}
    for pattern in patterns:
        file = find_experiment(pattern)
        with TemporaryDirectory() as results:
            plan = load_plan(file, seed=None, overrides=[], simulate=False)
            real = run_slow_enough(plan, Path(results), needs_metrics=True)
        plans = [load_plan(file, seed=plan.seed + each, overrides=[], simulate=True) for each in range(SEEDS[size])]
        simulated = [run_in_simulation(each, None) for each in plans]

        if real.verdict.verdict != simulated[0].verdict.verdict:
            differences["verdict"].append(f"{pattern}: {real.verdict.verdict}")
        for metric in MARGINS:
            if difference := _difference(metric, real, simulated):
                differences[metric].append(f"{pattern}: {difference}")

    for answer, texts in differences.items():
        what = f"patterns with the {answer} of their simulation, of {len(patterns)}"
        yield Row(what, len(patterns) - len(texts), at_least=len(patterns), note="; ".join(texts))


def _difference(metric: str, real: RunResult, simulated: list[RunResult]) -> str:
    """Return how a value on processes differs from those in simulation, or "" if it does not."""
    values, expected = _values(metric, [real]), _values(metric, simulated)
    if not values and not expected:  # A script has no downtime.
        return ""
    if not values or not expected:
        return "measured in only one runtime"
    if min(expected) - MARGINS[metric] <= values[0] <= max(expected) + MARGINS[metric]:
        return ""
    return f"{values[0]:.2f}, simulated {min(expected):.2f} to {max(expected):.2f}"


def _values(metric: str, runs: list[RunResult]) -> list[float]:
    measured = [run.metrics.find(metric) for run in runs]
    return [each.value for each in measured if each and each.value is not None]
