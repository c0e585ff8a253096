"""The isolation levels as checks: each forbids some anomalies, and says which of them a history has."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, ClassVar

from chaosctl.checkers.check import count_text
from chaosctl.checkers.isolation.graph import (
    ANTI,
    IS_ANTI,
    LEVELS,
    SUFFIXES,
    WRITES,
    Anomaly,
    Edge,
    Graph,
    Inference,
    Kind,
    Level,
    Order,
    View,
    Ways,
    is_lost_update,
    link_conflicts,
    step_text,
)
from chaosctl.checkers.isolation.list_append import ListAppend
from chaosctl.checkers.isolation.rw_register import MOST_TXNS as MOST_SATURATED
from chaosctl.checkers.isolation.rw_register import RwRegister
from chaosctl.checkers.isolation.txns import NEVER, NoTransactions, Txn, kind_of, parts_text, txns_of
from chaosctl.checkers.objects import who
from chaosctl.history.findings import Cycle, CycleStep
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, Verdict, passed, untested

# Cycles of dependencies: which kinds a graph has, the worst first, and of each component the shortest that is found.
#
# Adya's cycles by what is in them: ww alone is G0, with wr G1c, with one rw G-single, with several of which no two are
# neighbours G-nonadjacent, and else G2-item. A component that has a worse cycle is not searched for others, and where a
# kind was found none of it is looked for with an order of time. Whether a kind of cycle exists is decided in linear
# time (components); the shortest is looked for within a budget.


PATIENCE = 1_000_000
"""Edges that are looked at for the shortest cycles of a kind; of a component the first one is told at any cost."""

MOST_COMPONENTS = 100
"""So many components of one kind are searched; the smallest first."""

SHORTEST = 2


@dataclass(frozen=True)
class _Search:
    """A kind of cycle: which edges may be in it, one of which must be, and whether rw edges must be apart."""

    name: str
    kinds: tuple[Kind, ...]
    needed: tuple[Kind, ...]
    apart: bool = False


def cycles_of(graph: Graph, level: Level) -> list[Anomaly]:
    """Return the cycles that a level forbids: of each component with any the worst, and that as short as was found."""
    searches = [search for search in _searches(level.order) if search.name in level.forbids]
    widest = searches[-1]
    suspects = View(graph, range(len(graph.txns)), widest.kinds, level.order, apart=widest.apart).components()
    found: dict[str, list[Anomaly]] = {}
    told: set[int] = set()
    for order in Order:
        for search in _searches(order):
            is_implied = search.name in found or search.name not in level.forbids
            if suspects and order <= level.order and not is_implied:
                cycles = list(_found_by(graph, search, order, {node for nodes in suspects for node in nodes}, told))
                found |= {search.name: cycles} if cycles else {}
    return [anomaly for cycles in found.values() for anomaly in cycles]


def _searches(order: Order) -> list[_Search]:
    writes, anti = WRITES[order], ANTI[order]
    reads = (*writes, Kind.WR)
    return [
        _Search("G0", writes, writes),
        _Search("G1c", reads, (Kind.WR,)),
        _Search("G-single", (*reads, *anti), anti, apart=True),
        _Search("G-SI", (*reads, *anti, Kind.CONFLICT), (Kind.CONFLICT,), apart=True),
        _Search("G2-item", (*reads, *anti), anti),
    ]


def _found_by(graph: Graph, search: _Search, order: Order, suspects: set[int], told: set[int]) -> Iterator[Anomaly]:
    components = View(graph, suspects, search.kinds, order, apart=search.apart).components()
    new = [nodes for nodes in components if told.isdisjoint(nodes)]
    patience = PATIENCE // max(1, min(len(new), MOST_COMPONENTS))
    for nodes in new[:MOST_COMPONENTS]:
        cycle = _single(graph, search, order, nodes, patience) if search.apart else None
        cycle = cycle or _shortest(graph, search, order, nodes, patience)
        if cycle is not None:
            yield Anomaly(
                _name(cycle) + SUFFIXES[order],
                tuple(edge.before for edge in cycle),
                edges=tuple(cycle),
                is_lost_update=is_lost_update(graph, cycle),
            )
    for nodes in new:
        told.update(nodes)


def _single(graph: Graph, search: _Search, order: Order, nodes: list[int], patience: int) -> list[Edge] | None:
    """Return a shortest cycle with one rw edge; None where none was found in the budget."""
    rest = [kind for kind in search.kinds if not IS_ANTI[kind]]
    return _round(View(graph, nodes, rest, order), search, patience, at_any_cost=False)


def _shortest(graph: Graph, search: _Search, order: Order, nodes: list[int], patience: int) -> list[Edge] | None:
    view = View(graph, nodes, search.kinds, order, apart=search.apart)
    return _round(view, search, patience, at_any_cost=True)


def _round(view: View, search: _Search, patience: int, *, at_any_cost: bool) -> list[Edge] | None:
    """Return the shortest cycle that is found through an edge of a needed kind and back by the view."""
    ways, best = Ways(view), None
    for before, after, kind in view.edges(search.needed):
        if ways.visited > patience and (best is not None or not at_any_cost):
            break
        most = NEVER if best is None else len(best) - 2
        steps = ways.shortest(after, before, after_anti=IS_ANTI[kind], most=most)
        if steps is not None:
            best = [Edge(before, after, kind)]
            for node, by in steps:
                best.append(Edge(best[-1].after, node, by))
            if len(best) == SHORTEST:
                break
    return best


def _name(cycle: list[Edge]) -> str:
    kinds = [edge.kind for edge in cycle]
    if Kind.CONFLICT in kinds:
        return "G-SI"
    anti = [IS_ANTI[kind] for kind in kinds]
    if not any(anti):
        return "G1c" if Kind.WR in kinds else "G0"
    if sum(anti) == 1:
        return "G-single"
    neighbours = any(one and following for one, following in zip(anti, [*anti[1:], anti[0]], strict=True))
    return "G2-item" if neighbours else "G-nonadjacent"


MOST_TOLD = 5
"""So many kinds of anomalies are told with their transactions; all are counted."""

MOST_TXNS = 12
"""So many transactions of one anomaly are named."""


class Isolation:
    """What all levels have in common: they are judged by transactions that append to lists or write registers."""

    needs: ClassVar[tuple[str, ...]] = ("f:txn", "complete")
    level: ClassVar[str]

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict; unknown where nothing was read that another transaction had anything to do with."""
        try:
            return self._judge(recording)
        except NoTransactions as why:
            return untested(str(why))

    def _judge(self, recording: Recording) -> CheckResult:
        level = LEVELS[self.level]
        txns = txns_of(recording)
        inference = infer(txns, level, recording.declared.held_at_first)
        if "G-SI" in level.forbids:
            link_conflicts(inference.graph)
        anomalies = [each for each in inference.anomalies if each.name in level.forbids]
        anomalies += cycles_of(inference.graph, level)
        if anomalies:
            return _convict(inference, anomalies)
        oks = sum(txn.outcome == "ok" for txn in txns)
        edges = sum(map(len, inference.graph.out))
        if not inference.reads:
            return too_few(recording, "No transaction read a key that it had not written itself. Add such reads.")
        if not edges:
            return too_few(
                recording, "No transaction read a key that another one wrote, so nothing was compared. Use fewer keys."
            )
        if not inference.is_whole:
            return untested("Too many transactions overwrote values of the same key. Use more keys.")
        why = f"{count_text(inference.reads, 'read')} compared: no anomaly that {self.level} forbids."
        if not inference.is_saturated:
            why += f" Anomalies that follow from several reads are sought in {MOST_SATURATED} transactions at most."
        return passed(why, transactions=oks, dependencies=edges)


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


def infer(txns: list[Txn], level: Level, initial: Callable[[Any], Any] = lambda _key: None) -> Inference:
    """Return what can be said of the order of transactions; raises NoTransactions where nothing can.

    `initial` says what a key holds before the first of them.
    """
    if kind_of(txns) == "list-append":
        return ListAppend(txns, initial, keeps_updates="lost-update" in level.forbids)
    is_serial = "G2-item" in level.forbids or (False if "G-nonadjacent" in level.forbids else None)
    return RwRegister(txns, initial, level.order, writes_only="G-single" not in level.forbids, is_serial=is_serial)


def _convict(inference: Inference, anomalies: list[Anomaly]) -> CheckResult:
    """Return the conviction: of each kind the one with the fewest transactions in words, and the worst cycle drawn."""
    by_name: dict[str, list[Anomaly]] = {}
    for anomaly in anomalies:
        by_name.setdefault(anomaly.name, []).append(anomaly)
    told = [min(of, key=lambda each: (len(each.txns), each.txns)) for of in by_name.values()]
    told.sort(key=lambda each: each.severity)
    evidence = [line for anomaly in told[:MOST_TOLD] for line in _told(inference, anomaly)]
    others = ", ".join(anomaly.name for anomaly in told[1:])
    why = f"{told[0].name}: {told[0].meaning}" + (f". Also: {others}" if others else "") + "."
    counts = {name: len(of) for name, of in by_name.items()}
    drawn = next((anomaly for anomaly in told if anomaly.edges), None)
    cycle = None if drawn is None else _cycle(inference, drawn)
    return CheckResult(Verdict.FAIL, why, evidence, counts, cycle=cycle)


def _told(inference: Inference, anomaly: Anomaly) -> list[Evidence]:
    """Return an anomaly in words: what it is, its transactions, and why each came before the next."""
    names = _names(anomaly)
    calls = {number: inference.txns[number].call for number in dict.fromkeys(anomaly.txns)}
    lines = [Evidence(f"{anomaly.name}: {anomaly.meaning}")]
    for number, call in list(calls.items())[:MOST_TXNS]:
        answered = "" if call.outcome == "ok" else " (no answer)" if call.outcome == "info" else " (failed)"
        text = f"{names[f'T{number}']} is {who(call)}: {parts_text(call.last.value)}{answered}"
        lines.append(Evidence(text, operations=(call.invoked.index,), time_ns=call.invoked.time))
    lines += [Evidence(line.format_map(names)) for line in anomaly.lines]
    for edge in anomaly.edges[:MOST_TXNS]:
        a, b = names[f"T{edge.before}"], names[f"T{edge.after}"]
        lines.append(Evidence(f"{a} < {b} ({edge_word(edge.kind)}): {step_text(inference, edge).format(a=a, b=b)}"))
    return lines


def _cycle(inference: Inference, anomaly: Anomaly) -> Cycle:
    names = _names(anomaly)
    steps = []
    for edge in anomaly.edges:
        a, b = names[f"T{edge.before}"], names[f"T{edge.after}"]
        operations = [inference.txns[number].call.invoked.index for number in (edge.before, edge.after)]
        why = step_text(inference, edge).format(a=a, b=b)
        steps.append(CycleStep(before=operations[0], after=operations[1], kind=edge_word(edge.kind), why=why))
    return Cycle(name=anomaly.name, meaning=anomaly.meaning, steps=steps)


def _names(anomaly: Anomaly) -> dict[str, str]:
    return {f"T{number}": f"T{place}" for place, number in enumerate(dict.fromkeys(anomaly.txns), 1)}


def edge_word(kind: Kind) -> str:
    """Return the field's word for a kind of edge."""
    return {Kind.ORDER: "time", Kind.CONFLICT: "rw"}.get(kind, kind.name[:2].lower())
