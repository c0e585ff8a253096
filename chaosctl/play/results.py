"""What the page says about a simulation of the whole game: its verdict, the challenge, and how a remedy compares."""

from collections.abc import Set
from pathlib import Path
from typing import NamedTuple

from chaosctl.analysis.history.calls import workload_calls
from chaosctl.analysis.history.files.stored_run import StoredExperiment, StoredRun
from chaosctl.node.challenge import Played
from chaosctl.play.data import Holding
from chaosctl.play.engine import Forecast
from chaosctl.play.game import options_of
from chaosctl.play.picture import exchange_words
from chaosctl.reports.summary.summary import Summary, summary_of
from chaosctl.reports.wording.formatting import format_measured, span_text
from chaosctl.runner.result import RunResult
from chaosctl.support.text import as_sentence, printable
from chaosctl.support.units import NS_PER_MS, NS_PER_S

HARMS = {
    "availability": "availability, whole game",
    "takeover-time": "time without a leader",
    "in-doubt-time": "longest time in doubt",
}
COSTS = {
    "latency-p50": "usual latency*",
    "messages-per-operation": "messages per operation*",
    "syncs-per-operation": "disk syncs per operation*",
}
"""The metrics of a comparison, with their labels. A cost comes from a run without faults, which would distort it."""
COSTS_NOTE = "* Under load, and without faults."

MAX_OWN_OPERATIONS = 4


class Result(NamedTuple):
    """A judged run, and what its nodes held at the time that the page shows."""

    run: RunResult
    holdings: dict[str, Holding]

    def summary(self) -> Summary:
        experiment = StoredExperiment(highlight=self.run.plan.experiment.highlight)
        return summary_of(StoredRun(Path(), {}, self.run.recording, self.run.verdict, self.run.metrics, experiment))


def forecast_of(result: Result, now_ns: int, end_ns: int) -> Forecast:
    summary, verdict = result.summary(), result.run.verdict.verdict
    is_explained = summary.consistency.result == "fail" or not summary.reasons
    why = summary.consistency.value if is_explained else summary.reasons[0]
    rows = summary.metrics if result.run.recording.info.is_scripted else [summary.downtime, *summary.metrics]
    metrics = "; ".join(f"{row.name}: {row.value}" for row in rows)
    has_harm = verdict == "fail" or not all(
        call.is_in_time and not call.last.refused_by for call in workload_calls(result.run.recording)
    )
    return Forecast(now_ns, end_ns, verdict, as_sentence(printable(why)), metrics, has_harm)


def is_challenge_met(result: Result, now_ns: int, end_ns: int) -> bool:
    """Return whether the run meets the challenge of its pattern with what has happened until now."""
    run = result.run
    pattern = run.plan.subject.pattern
    if not (pattern and pattern.challenge):
        return False
    has_ended = end_ns <= now_ns + NS_PER_MS  # Otherwise the metrics include what the page has not shown yet.
    measured = {name: run.metrics.find(name) for name in run.metrics if has_ended}
    played = Played(
        options_of(run.plan),
        [row for row in run.recording.operations if row.time <= now_ns],
        [row for row in run.recording.events if row.time <= now_ns],
        {name: each.value for name, each in measured.items() if each and each.value is not None},
    )
    return bool(pattern.challenge.is_met(played))


def column_of(result: Result, without_faults: Result, sent_ns: Set[int]) -> dict[str, str]:
    """Return one side of a comparison, by label. `sent_ns` has the times at which the player has sent operations."""
    summary, workload = result.summary(), result.run.plan.workload
    own = [call for call in workload_calls(result.run.recording) if call.invoked.time in sent_ns]
    column = {
        "verdict": summary.label,
        "why unknown": " ".join(summary.reasons[:1]) if summary.verdict == "unknown" else "",
        "consistency": summary.consistency.value,
        "downtime": "" if result.run.recording.info.is_scripted else summary.downtime.value,
        "your operations": "\n".join(
            f"{call.node}: {exchange_words(call, workload)}, in {span_text(call.elapsed_ns / NS_PER_S)}"
            for call in own[-MAX_OWN_OPERATIONS:]
        ),
        "data now": "\n".join(filter(None, (_data_text(*each) for each in sorted(result.holdings.items())))),
    }
    totals = [item.total for holding in result.holdings.values() for item in holding.items if item.total]
    if totals and (missing := totals[0][1] - sum(total for total, _due in totals)) and summary.verdict == "pass":
        column["data now"] += (
            f"\n({abs(missing)} {'missing' if missing > 0 else 'extra'} until all transfers have ended)"
        )
    for labels, metrics in ((HARMS, result.run.metrics), (COSTS, without_faults.run.metrics)):
        for name, label in labels.items():
            column[label] = format_measured(metrics.find(name), metrics[name].unit) if name in metrics else ""
    return column


def _data_text(node: str, holding: Holding) -> str:
    """Return the first table of a node, or else its first variable."""
    for item in sorted((each for each in holding.items if each.cells), key=lambda each: each.shape != "table")[:1]:
        cells = [f"{cell.key} {cell.text}{' (locked)' * cell.is_locked}".strip() for cell in item.cells]
        return f"{node} {item.name}: {item.count if item.shape == 'log' else ', '.join(cells)}"
    return ""
