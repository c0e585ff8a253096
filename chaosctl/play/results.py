"""What the page says about the outcome of a game.

- The *forecast* is the verdict that the game would get if the player finished now.
- A *comparison* is a table with two columns: the game as played, and the same moves with a remedy.
- The *clients' card* shows the last answers to clients, and how they compare with the data of the nodes.
"""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.facts.chosen_values import first_choices
from chaosctl.node.challenge import CardLine, Played
from chaosctl.play.data import SnapshotLog, tables_in
from chaosctl.play.engine import Forecast, ShownRun
from chaosctl.play.game import options_of
from chaosctl.play.picture import exchange_words, first_served_ns, rows_between
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.files.recorder import Rows
from chaosctl.recording.files.stored_run import StoredExperiment, StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.summary.summary import Summary, summary_of
from chaosctl.reports.wording.formatting import format_measured, span_text
from chaosctl.runner.result import RunResult
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.text import as_sentence, printable
from chaosctl.support.units import NS_PER_S

MAX_ANSWERS = 3
MAX_CARD_LINES = 3


class JudgedGame(NamedTuple):
    """A simulation of the whole game, in which all faults heal at `end_ns`."""

    run: RunResult
    rows: Rows
    snapshot_log: SnapshotLog
    end_ns: int

    def summary(self) -> Summary:
        experiment = StoredExperiment(highlight=self.run.plan.experiment.highlight)
        return summary_of(StoredRun(Path(), {}, self.run.recording, self.run.verdict, self.run.metrics, experiment))

    def forecast(self, now_ns: int) -> Forecast:
        """Return the verdict with one reason. A failure of consistency takes precedence over other reasons."""
        summary = self.summary()
        verdict = self.run.verdict.verdict
        if verdict == "unknown":  # The advice is about keys of a file, which a player cannot change.
            why = self.run.verdict.why_without_advice
        elif verdict == "fail" and summary.reasons and summary.consistency.result != "fail":
            why = summary.reasons[0]
        else:
            why = summary.consistency.value
        final_tables = tables_in(self.snapshot_log.at(sys.maxsize)) if verdict == "fail" else {}
        damage = tuple(anomaly.damage for anomaly in found_anomalies(summary.run) if anomaly.check and anomaly.damage)
        return Forecast(
            now_ns, self.end_ns, verdict, as_sentence(printable(why)), self._downtime(summary), final_tables, damage
        )

    def column(self, without_faults: RunResult) -> dict[str, str]:
        """Return this game's column of a comparison: the texts for its anomaly, its downtime and its cost.

        The cost consists of the metrics in `Pattern.cost_metrics`, and the usual latency. Faults distort
        latency, so it is taken from the run `without_faults`.
        """
        pattern = self.run.plan.subject.pattern
        assert pattern, "only a pattern is simulated"
        costs = []
        for name, words in pattern.cost_metrics.items():
            measured = self.run.metrics.find(name)
            if measured and measured.value:
                amount = format_measured(measured, self.run.metrics[name].unit)
                costs.append(f"{amount} {words}" if words else f"{name}: {amount}")
        if latency := without_faults.metrics.find("latency-p50"):
            costs.append(f"{format_measured(latency, without_faults.metrics['latency-p50'].unit)} fault-free latency")
        forecast = self.forecast(self.end_ns)
        anomaly = "none" if forecast.verdict == "pass" else forecast.why
        return {"violation": anomaly, "downtime": forecast.downtime, "cost": printable("; ".join(costs))}

    def _downtime(self, summary: Summary) -> str:
        if not self.run.recording.info.load.is_scripted:
            return summary.downtime.value
        # The player's few operations cannot show how long an outage is.
        calls = workload_calls(self.run.recording)
        unserved_count = sum(map(_is_unserved, calls))
        if unserved_count:
            return f"{unserved_count} of {len(calls)} requests failed"
        if not calls:
            return "no requests"
        return f"max latency {span_text(max(call.elapsed_ns for call in calls) / NS_PER_S)}"


class ClientCard(NamedTuple):
    """The clients' card.

    `answers` has the last operations with their answers. `lines` sums up how clients have fared, for example that a
    confirmed write is lost. `is_met` says whether the player has reached the goal in `Pattern.challenge`.
    """

    answers: list[CardLine]
    lines: list[CardLine]
    is_met: bool = False
    failed_requests: str = ""
    """A sentence that counts the failed requests, if `answers` is too short to show them all."""


def client_card(view: ShownRun, now_ns: int) -> ClientCard:
    """Return the card at this time. The challenge is judged from the same data, so it cannot contradict the card."""
    info = replace(view.info, load_end_ns=now_ns + 1, end_ns=now_ns + 1)
    calls = calls_of(Recording(info, rows_between(view.rows.operations, 0, now_ns)))
    answers = [
        CardLine(f"{call.node}: {exchange_words(call, view.plan.workload)}", _is_unserved(call))
        for call in calls[-MAX_ANSWERS:]
    ]
    lines: list[CardLine] = []
    failed_requests = ""
    ready_ns = first_served_ns(view.rows)
    unserved = [call for call in calls if _is_unserved(call) and call.ended_ns >= ready_ns]
    if unserved and len(calls) > MAX_ANSWERS:
        failed_requests = f"{len(unserved)} of {len(calls)} requests failed or timed out."
    pattern = view.plan.subject.pattern
    if not (pattern and view.snapshots):
        return ClientCard(answers, lines, failed_requests=failed_requests)

    played = _played(view, calls, now_ns)
    is_met = False
    try:
        with converting_errors():
            is_met = bool(pattern.challenge and pattern.challenge.is_met(played))
            if pattern.client_card:
                lines += [CardLine(printable(text), is_anomaly) for text, is_anomaly in pattern.client_card(played)]
    except ChaosctlError as bug:  # A bug in the pattern's challenge or card must not end the game.
        lines.append(CardLine(printable(f"cannot be shown: {bug}")))
    lines.sort(key=lambda line: not line.is_anomaly)  # Anomalies come first.
    room = MAX_CARD_LINES - 1 if failed_requests else MAX_CARD_LINES
    return ClientCard(answers, lines[:room], is_met, failed_requests)


def _played(view: ShownRun, calls: Sequence[Call], now_ns: int) -> Played:
    events = rows_between(view.rows.events, 0, now_ns)
    final_tables = view.forecast.final_tables if view.forecast else {}
    damage = view.forecast.damage if view.forecast else ()
    choices = [quorum[-1] for quorum in first_choices(Recording(view.info, events=events))]
    tables = tables_in(view.snapshots)
    return Played(now_ns, options_of(view.plan), calls, events, tables, final_tables, damage, choices)


def _is_unserved(call: Call) -> bool:
    return call.completed is not None and not call.is_in_time
