"""What the page says about the outcome of a game.

- The *forecast* is the verdict that the game would get if the player finished now.
- A *comparison* is a table with two columns: the game as played, and the same moves with a remedy.
- The *clients' card* shows the last answers to clients, and how they compare with the data of the nodes.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.chosen_values import first_choices
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.node.challenge import CardLine, Played, TablesByName
from chaosctl.play.data import SnapshotLog, tables_in
from chaosctl.play.engine import Forecast, ShownRun
from chaosctl.play.game import options_of
from chaosctl.play.limits import DataUnseenError, UnseenTables
from chaosctl.play.picture import exchange_words, recording_until, rows_between
from chaosctl.play.rationing import ROWS_TO_MEASURE, ROWS_TO_SCAN, Rationed
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.files.recorder import Rows
from chaosctl.recording.files.stored_run import StoredExperiment, StoredRun
from chaosctl.recording.files.verdict_document import Damage
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.details.failed_requests import failures_text
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.screen.answer import answer_of, brief_answer
from chaosctl.reports.screen.clients import clients_clause
from chaosctl.reports.screen.values import NOT_MEASURED, measured_text
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.record_ids import call_with_id
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import verdict_of
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.text import as_sentence, printable

MAX_ANSWERS = 3
MAX_CARD_LINES = 3

NOT_JUDGED_YET = "Lost writes may show only when you finish."
"""On real processes, a card without an anomaly must not look like a pass."""


class JudgedGame(NamedTuple):
    """A simulation of the whole game, in which all faults heal at `end_ns`."""

    run: RunResult
    rows: Rows
    snapshot_log: SnapshotLog
    end_ns: int

    def forecast(self, now_ns: int) -> Forecast:
        """Return the verdict, with the answer that the screen of the finished game would have."""
        has_failed = self.run.verdict.verdict == "fail"
        final_tables = tables_in(self.snapshot_log.at(sys.maxsize)) if has_failed else {}
        return forecast_of(self.run.plan, _stored(self.run), now_ns, self.end_ns, final_tables)

    def column(self, without_faults: RunResult) -> dict[str, str]:
        """Return this game's column of a comparison: the texts for its anomaly, its downtime and its cost.

        The cost consists of the metrics in `Pattern.cost_metrics`, and the usual latency. Faults distort
        latency, so it is taken from the run `without_faults`.
        """
        pattern = self.run.plan.subject.pattern
        assert pattern, "only a pattern is simulated"
        run, healthy = _stored(self.run), _stored(without_faults)
        costs = []
        for name, words in pattern.cost_metrics.items():
            measured = overall_value(run, name)
            if measured and measured.value:
                amount = measured_text(run, name, measured)
                costs.append(f"{words or name}: {amount}")
        if latency := overall_value(healthy, "latency-p50"):
            costs.append(f"fault-free latency: {measured_text(healthy, 'latency-p50', latency)}")
        return {"violation": _violations(run), "downtime": _downtime(run), "cost": printable("; ".join(costs))}


def forecast_of(plan: Plan, run: StoredRun, now_ns: int, end_ns: int, final_tables: TablesByName) -> Forecast:
    """Return the verdict of a judged run, with all the damage that the screen of that run lists."""
    assert run.verdict, "it is judged"
    verdict = run.verdict.verdict
    damage = _forbidden_damage(run)
    violation = brief_answer(run) if verdict == "fail" else ""
    answer = join_nonempty(" ", answer_of(run, names_all_damage=True), *_challenge_sentences(plan, run))
    return Forecast(now_ns, end_ns, verdict, answer, violation, final_tables, damage)


def damage_so_far(plan: Plan, info: RunInfo, rows: Rows, now_ns: int) -> Forecast | None:
    """Return what the rows of a game on real processes already show to be wrong, or None.

    The game is judged like a run that was interrupted now. That can prove a failure, but never a pass.
    """
    recording = recording_until(info, rows, now_ns)
    recording.complete = False
    recording.is_interrupted = True
    metrics = measure_all(recording, plan.experiment.shown_metrics)
    result = RunResult(None, plan, recording, metrics, verdict_of(plan, recording, metrics), interrupted=True)
    run = _stored(result)
    # A check may wait for the final reads, although the stale reads that it forbids can already be counted.
    forbidden: set[str] = set()
    for check in result.verdict.checks.values():
        if check.anomaly and check.result != "pass":
            forbidden.update(check.anomaly.counted_as)
    anomalies = [each for each in found_anomalies(run) if each.check or each.counted_as in forbidden]
    damage = tuple(each.damage for each in anomalies if each.damage)
    findings = [printable(each.text) for each in damage]
    if result.verdict.verdict == "fail":
        findings.append(brief_answer(run))
    if not findings:
        return None
    answer = as_sentence("; ".join(dict.fromkeys(findings)))
    return Forecast(now_ns, now_ns, "fail", answer, findings[0], {}, damage)


def _forbidden_damage(run: StoredRun) -> tuple[Damage, ...]:
    """Return the damage for which checks have failed, the gravest first."""
    return tuple(anomaly.damage for anomaly in found_anomalies(run) if anomaly.check and anomaly.damage)


def _violations(run: StoredRun) -> str:
    """Return why a run has not passed, with all of its damage, because the gravest may not be the challenge's."""
    if run.verdict and run.verdict.verdict == "pass":
        return "none"
    findings = [brief_answer(run), *(printable(damage.text) for damage in _forbidden_damage(run))]
    return "; ".join(dict.fromkeys(findings))


def _challenge_sentences(plan: Plan, run: StoredRun) -> Iterator[str]:
    """Yield a sentence for each metric that the challenge is about, because its harm may fail no check."""
    pattern = plan.subject.pattern
    if not (pattern and pattern.challenge):
        return
    for name, words in pattern.challenge.metrics.items():
        measured = overall_value(run, name)
        if measured and measured.value:
            yield printable(f"{words[:1].upper()}{words[1:]}: {measured_text(run, name, measured)}.")


def _stored(result: RunResult) -> StoredRun:
    """Return a run that exists only in memory in the form that reports read."""
    experiment = StoredExperiment(highlight=result.plan.experiment.highlight)
    return StoredRun(Path(), {}, result.recording, result.verdict, result.metrics, experiment)


def _downtime(run: StoredRun) -> str:
    """Return the downtime. The player's few operations cannot measure one, so they are counted instead."""
    if run.recording.info.load.is_scripted:
        return clients_clause(run) or "no requests"
    return measured_text(run, "downtime", overall_value(run, "downtime")) or clients_clause(run) or NOT_MEASURED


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


class CardWriter:
    """Writes the clients' card for one frame after another."""

    def __init__(self) -> None:
        self._failures = Rationed[str](ROWS_TO_MEASURE)
        self._card = Rationed[ClientCard](ROWS_TO_SCAN)

    def card(self, view: ShownRun, now_ns: int, *, is_running: bool = False) -> ClientCard:
        """Return the card at this time. While time `is_running`, it may lag (rationing.py)."""
        failures = self._failures.at(view.rows, now_ns, partial(_failures, view, now_ns), is_running=is_running)
        write = partial(_client_card, view, now_ns, failures)
        return self._card.at(view.rows, now_ns, write, is_running=is_running, context=(view.forecast, failures))


def is_challenge_met(view: ShownRun, now_ns: int) -> bool:
    """Return whether the player has reached the goal. The card decides that, so the two always agree."""
    return _client_card(view, now_ns, failures="").is_met


def _failures(view: ShownRun, now_ns: int) -> str:
    recording = recording_until(view.info, view.rows, now_ns)
    return failures_text(demand_of(recording).calls) if len(calls_of(recording)) > MAX_ANSWERS else ""


def _client_card(view: ShownRun, now_ns: int, failures: str) -> ClientCard:
    recording = recording_until(view.info, view.rows, now_ns)
    calls = calls_of(recording)
    answers = [
        CardLine(
            f"{call.node}: {exchange_words(call_with_id(recording, call), view.plan.workload)}", _is_unserved(call)
        )
        for call in calls[-MAX_ANSWERS:]
    ]
    failed_requests = f"So far, {failures}." if failures else ""
    is_met, lines = _view_of_pattern(view, calls, now_ns)
    lines.sort(key=lambda line: not line.is_anomaly)  # Anomalies come first.
    if view.forecast:
        lines = _in_line_with(view.forecast, lines, "In the end" if view.info.setup.is_simulated else "Found")
    elif calls and not view.info.setup.is_simulated:
        lines.insert(0, CardLine(NOT_JUDGED_YET))
    room = MAX_CARD_LINES - 1 if failed_requests else MAX_CARD_LINES
    return ClientCard(answers, lines[:room], is_met, failed_requests)


def _view_of_pattern(view: ShownRun, calls: Sequence[Call], now_ns: int) -> tuple[bool, list[CardLine]]:
    """Return whether the pattern's challenge is met, and the lines of its card, as far as the game can tell."""
    is_met = False
    lines: list[CardLine] = []
    pattern = view.plan.subject.pattern
    if pattern is None or (view.info.setup.is_simulated and not view.snapshots):
        return is_met, lines
    played = _played(view, calls, now_ns)
    try:
        with converting_errors():
            with suppress(DataUnseenError):
                is_met = bool(pattern.challenge and pattern.challenge.is_met(played))
            with suppress(DataUnseenError):
                for text, is_anomaly in pattern.client_card(played) if pattern.client_card else ():
                    lines.append(CardLine(printable(text), is_anomaly))
    except ChaosctlError as bug:  # A bug in the pattern's challenge or card must not end the game.
        lines.append(CardLine(printable(f"cannot be shown: {bug}")))
    return is_met, lines


def _in_line_with(forecast: Forecast, lines: list[CardLine], when: str) -> list[CardLine]:
    """Return the lines of a card that is red exactly if the forecast is, and then names the same violation.

    The card tells the present, and some damage shows only when the faults heal.
    """
    if not forecast.violation:
        return [line._replace(is_anomaly=False) for line in lines]
    if any(line.is_anomaly and forecast.violation in line.text for line in lines):
        return lines
    in_the_end = CardLine(f"{when}: {forecast.violation}.", is_anomaly=True)
    return sorted([*lines[:1], in_the_end, *lines[1:]], key=lambda line: not line.is_anomaly)


def _played(view: ShownRun, calls: Sequence[Call], now_ns: int) -> Played:
    events = rows_between(view.rows.events, 0, now_ns)
    final_tables = view.forecast.final_tables if view.forecast else {}
    damage = view.forecast.damage if view.forecast else ()
    choices = [quorum[-1] for quorum in first_choices(Recording(view.info, events=events))]
    tables: TablesByName = tables_in(view.snapshots)
    if not view.info.setup.is_simulated:
        tables = final_tables = UnseenTables()
    return Played(now_ns, options_of(view.plan), calls, events, tables, final_tables, damage, choices)


def _is_unserved(call: Call) -> bool:
    return call.completed is not None and not call.is_in_time
