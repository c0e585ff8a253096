"""The checks for isolation levels, from `read-uncommitted` to `strict-serializable`.

All work alike: infer the dependency graph, find the anomalies that the level forbids, and report the smallest example
of each.
"""

from collections.abc import Callable
from typing import Any, ClassVar

from chaosctl.checkers.check import count_text
from chaosctl.checkers.isolation.anomalies import LEVELS, Anomaly, Level
from chaosctl.checkers.isolation.cycles import cycles_of
from chaosctl.checkers.isolation.graph import IS_RW, Kind
from chaosctl.checkers.isolation.inference import Inference, link_conflicts, step_text
from chaosctl.checkers.isolation.list_append import ListAppend
from chaosctl.checkers.isolation.rw_register import RwRegister
from chaosctl.checkers.isolation.saturation import MAX_SATURATED_TXNS
from chaosctl.checkers.isolation.txns import InvalidHistory, Txn, kind_of, parts_text, txns_of
from chaosctl.checkers.sentences import who
from chaosctl.history.findings import Cycle, CycleStep
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, Verdict, passed, untested

MAX_EXPLAINED_ANOMALIES = 5

MAX_SHOWN_TXNS = 12

OUTCOME_NOTES = {"ok": "", "info": " (no answer)", "fail": " (failed)"}


class Isolation:
    """Base class of the checks. `level` is a key of LEVELS."""

    needs: ClassVar[tuple[str, ...]] = ("f:txn", "complete")
    level: ClassVar[str]

    def judge(self, recording: Recording) -> CheckResult:
        try:
            return self._judge(recording)
        except InvalidHistory as error:
            return untested(str(error))

    def _judge(self, recording: Recording) -> CheckResult:
        level = LEVELS[self.level]
        txns = txns_of(recording)
        inference = _infer(txns, level, recording.info.initial_value)
        if "G-SI" in level.forbids:
            link_conflicts(inference.graph)
        anomalies = [anomaly for anomaly in inference.anomalies if anomaly.name in level.forbids]
        anomalies += cycles_of(inference.graph, level)
        if anomalies:
            return _violation(inference, anomalies)
        committed = sum(txn.outcome == "ok" for txn in txns)
        edges = sum(map(len, inference.graph.out))
        if not inference.reads:
            return too_few(recording, "No transaction read a key that it had not written itself. Add such reads.")
        if not edges:
            return too_few(
                recording, "No transaction read a key that another one wrote, so nothing was compared. Use fewer keys."
            )
        if not inference.is_complete:
            return untested("Too many transactions overwrote values of the same key. Use more keys.")
        why = f"{count_text(inference.reads, 'read')} compared: no anomaly that {self.level} forbids."
        if not inference.is_saturated:
            why += f" Anomalies that follow from several reads are sought in {MAX_SATURATED_TXNS} transactions at most."
        return passed(why, transactions=committed, dependencies=edges)


class ReadUncommitted(Isolation):
    """No write cycle (G0): writes to several keys take effect in one order (PL-1).

    Transactions read only values that a transaction wrote.

    A transaction is a list of ["r", key, value] and ["append", key, element], or of ["r", ...] and ["w", key, value].
    Each element or value is written to a key only once. An indeterminate transaction counts if another one read a value
    of it. Lists show the order of all writes. Registers show only a part of it, so the check finds less.
    """

    level = "read-uncommitted"


class ReadCommitted(Isolation):
    """No reads of aborted (G1a) or intermediate values (G1b), and no circular information flow (G1c): PL-2."""

    level = "read-committed"


class RepeatableRead(Isolation):
    """Read committed, and no cycle of reads and writes of keys (G-single, G2-item, lost update): PL-2.99."""

    level = "repeatable-read"


class SnapshotIsolation(Isolation):
    """Every transaction reads one snapshot. Of two that write the same key at once, one fails.

    Write skew (G2-item) is allowed. Read skew (G-single), lost updates, G-nonadjacent, and transactions that miss their
    own writes (internal) are not.

    For up to 5,000 transactions on registers, the check infers more about the order of writes, as `serializable` does.
    """

    level = "snapshot-isolation"


class Serializable(Isolation):
    """All transactions fit one order, one after another: PL-3.

    For up to 5,000 transactions on registers, the check also uses this: no write can lie between a write and its read.
    """

    level = "serializable"


class StrongSessionReadUncommitted(Isolation):
    """Read uncommitted, and the writes of each session keep their order (G0-process)."""

    level = "strong-session-read-uncommitted"


class StrongSessionReadCommitted(Isolation):
    """Read committed, in an order that respects each session (G1c-process)."""

    level = "strong-session-read-committed"


class StrongSessionSnapshotIsolation(Isolation):
    """Snapshot isolation, and a session sees its own writes and earlier reads (G-single-process)."""

    level = "strong-session-snapshot-isolation"


class StrongSessionSerializable(Isolation):
    """Serializable, in an order that respects each session (G2-item-process)."""

    level = "strong-session-serializable"


class StrongSnapshotIsolation(Isolation):
    """Snapshot isolation, and every transaction sees all that ended before it (G-single-realtime)."""

    level = "strong-snapshot-isolation"


class StrictSerializable(Isolation):
    """Serializable, in an order that respects real time (G2-item-realtime): PL-SS."""

    level = "strict-serializable"


def _infer(txns: list[Txn], level: Level, initial: Callable[[Any], Any]) -> Inference:
    """Infer dependencies. `initial` returns a key's value before the history. Raises InvalidHistory."""
    if kind_of(txns) == "list-append":
        return ListAppend(txns, initial, level)
    return RwRegister(txns, initial, level)


def _violation(inference: Inference, anomalies: list[Anomaly]) -> CheckResult:
    """Report the smallest example of each anomaly, and attach the most severe cycle for the drawing."""
    by_name: dict[str, list[Anomaly]] = {}
    for anomaly in anomalies:
        by_name.setdefault(anomaly.name, []).append(anomaly)
    examples = [min(group, key=lambda anomaly: (len(anomaly.txns), anomaly.txns)) for group in by_name.values()]
    examples.sort(key=lambda anomaly: anomaly.severity)

    worst, *others = examples
    evidence = _evidence(inference, worst)
    for anomaly in examples[1:MAX_EXPLAINED_ANOMALIES]:
        evidence += [Evidence(f"{anomaly.name}: {anomaly.meaning}"), *_evidence(inference, anomaly)]
    why = f"{worst.name}: {worst.meaning}."
    if others:
        why += f" Also: {', '.join(anomaly.name for anomaly in others)}."
    counts = {name: len(group) for name, group in by_name.items()}
    drawn = next((anomaly for anomaly in examples if anomaly.edges), None)
    cycle = None if drawn is None else _cycle(inference, drawn)
    return CheckResult(Verdict.FAIL, why, evidence, counts, cycle=cycle)


def _evidence(inference: Inference, anomaly: Anomaly) -> list[Evidence]:
    """Describe an anomaly: its transactions, and the reason for each edge."""
    names = _names(anomaly)
    calls = {number: inference.txns[number].call for number in dict.fromkeys(anomaly.txns)}
    lines = []
    for number, call in list(calls.items())[:MAX_SHOWN_TXNS]:
        text = f"{names[f'T{number}']} is {who(call)}: {parts_text(call.last.value)}{OUTCOME_NOTES[call.outcome]}"
        lines.append(Evidence(text, operations=(call.invoked.index,), time_ns=call.invoked.time))
    lines += [Evidence(line.format_map(names)) for line in anomaly.lines]
    for edge in anomaly.edges[:MAX_SHOWN_TXNS]:
        a = names[f"T{edge.before}"]
        b = names[f"T{edge.after}"]
        lines.append(Evidence(f"{a} < {b} ({_edge_label(edge.kind)}): {step_text(inference, edge).format(a=a, b=b)}"))
    return lines


def _cycle(inference: Inference, anomaly: Anomaly) -> Cycle:
    names = _names(anomaly)
    steps = []
    for edge in anomaly.edges:
        a = names[f"T{edge.before}"]
        b = names[f"T{edge.after}"]
        before = inference.txns[edge.before]
        after = inference.txns[edge.after]
        why = step_text(inference, edge).format(a=a, b=b)
        steps.append(CycleStep(before=before.begun, after=after.begun, kind=_edge_label(edge.kind), why=why))
    return Cycle(name=anomaly.name, meaning=anomaly.meaning, steps=steps)


def _names(anomaly: Anomaly) -> dict[str, str]:
    """Map the placeholders in an anomaly's explanations to T1, T2 and so on."""
    return {f"T{number}": f"T{place}" for place, number in enumerate(dict.fromkeys(anomaly.txns), 1)}


def _edge_label(kind: Kind) -> str:
    """Return ww, wr, rw or time."""
    if kind is Kind.ORDER:
        return "time"
    if kind is Kind.CONFLICT or IS_RW[kind]:
        return "rw"
    return "wr" if kind is Kind.WR else "ww"
