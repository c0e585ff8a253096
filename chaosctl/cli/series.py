"""`chaosctl run --time`: shows the progress of the runs of `services/series.py`, and sums them up.

    ✓ PASS  kvd-majority  (as expected)
      5 of 5 runs passed in 9 min 58 s: the file as it is, and 4 with drawn steps.
      Tested: 121 drawn steps (38 crash, 35 partition, 27 partition + crash, 12 pause, 9 delay), seed 7
      Next: chaosctl report kvd-majority

After a failure, the report of the failed run takes the place of this summary.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from textwrap import fill

from chaosctl.cli.output import stdout_symbols, terminal_width
from chaosctl.cli.progress import searching
from chaosctl.reports.searches import search_headline
from chaosctl.reports.searches.sweep_text import MAX_REASONS
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.search.sweep import MAX_UNKNOWN_SHARE
from chaosctl.services.series import Series, is_promise
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import plural, printable, shell_argument


def run_series(series: Series, run: Callable[[Plan], RunResult], say: Callable[[str], None]) -> None:
    """Make the runs of a series, and `say` when each begins and ends. Ctrl-C keeps the results so far."""
    name = series.first_plan.experiment.name
    try:
        with searching():
            while plan := series.next_plan():
                label = f"{name}: run {len(series.sweep.results) + 1}"
                what = f"drawn steps, seed {plan.seed}" if series.sweep.results else "the file as it is"
                say(f"{label} begins after {_time_text(series.used_s)} of {_time_text(series.time_s)}: {what}")
                result = series.add(run(plan))
                say(f"{label} ended after {_time_text(result.wall_s)}: {result.verdict}")
    except KeyboardInterrupt:
        if not series.sweep.results:
            raise
        series.sweep.is_interrupted = True


def summary_of(series: Series, folder: Path) -> str:
    """Return the verdict of a series without a failed run, and its reasons. `folder` has the run to look at next."""
    sweep = series.sweep
    expected = sweep.experiment.expect.verdict
    verdict = "unknown" if sweep.unknown_reasons() or sweep.is_interrupted else "pass"
    is_expected = sweep.exit_code == ExitCode.PASSED
    headline = search_headline(verdict, sweep.experiment.name, expected, stdout_symbols(), is_expected=is_expected)
    if sweep.is_interrupted:
        headline = headline._replace(expectation="(interrupted)")
    sentences = [
        fill(
            printable(sentence), terminal_width(), initial_indent="  ", subsequent_indent="    ", break_on_hyphens=False
        )
        for sentence in _sentences(series)
    ]
    return "\n".join([str(headline), *sentences, f"  Next: chaosctl report {shell_argument(folder)}"])


def _sentences(series: Series) -> Iterator[str]:
    sweep = series.sweep
    total = len(sweep.results)
    passed = f"{len(sweep.with_verdict('pass'))} of {total} {plural(total, 'run')} passed"
    yield f"{passed} in {_time_text(series.used_s)}: the file as it is, and {total - 1} with drawn steps."
    if sweep.suspected_seeds:
        yield "No verdict, because a run may have found a bug."
    elif sweep.unknown_reasons() and not sweep.is_interrupted:
        yield f"No verdict, because more than {MAX_UNKNOWN_SHARE:.0%} of the runs are unknown."
    unknown = [(number, result) for number, result in enumerate(sweep.results, 1) if result.verdict == "unknown"]
    for number, result in sorted(unknown, key=lambda each: not each[1].is_suspected)[:MAX_REASONS]:
        yield f"Run {number} is unknown: {result.why}"

    count = series.step_counts.total()
    kinds = ", ".join(f"{count} {kind}" for kind, count in series.step_counts.most_common())
    yield f"Tested: {count} drawn {plural(count, 'step')}{kinds and f' ({kinds})'}, seed {series.first_plan.seed}"
    faults_by_reason = defaultdict(list)
    for fault, why in series.not_tried.items():
        faults_by_reason[why].append(fault)
    for why, faults in faults_by_reason.items():
        yield f"Not tried: {', '.join(faults)} ({why.removesuffix('.')})."
    if dropped := dict.fromkeys(each.metric for each in sweep.experiment.expect.thresholds if not is_promise(each)):
        yield f"Not checked with drawn steps: the thresholds on {', '.join(dropped)}, which suit only your faults."


def _time_text(seconds: float) -> str:
    """Return "45 s", "10 min" or "2 min 5 s"."""
    minutes, rest = divmod(round(seconds), 60)
    return f"{rest} s" if not minutes else f"{minutes} min {rest} s" if rest else f"{minutes} min"
