"""Two transactions that write the same key: lost updates, and the rule of snapshot isolation that prevents them.

    T1: read x = 0, write x = 1
    T2: read x = 0, write x = 2

Whichever commits second overwrites a value that it never saw, so the other's update is lost. Here the reads show it
directly, because both replaced the same version (`lost_updates`). A lost update can also show as a cycle of two
transactions in the dependency graph (`is_lost_update`).

Snapshot isolation lets only one of two concurrent writers commit (Adya's G-SIa). `link_conflicts` adds the edges that
follow from this rule. All three functions apply to lists and registers alike.
"""

from collections.abc import Hashable, Iterator

from chaosctl.analysis.checks.isolation.anomalies import Anomaly
from chaosctl.analysis.checks.isolation.graph import Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.inference import quote
from chaosctl.analysis.checks.isolation.txns import Key, TxnNumber

Updaters = dict[tuple[Key, Hashable], list[TxnNumber]]
"""By key and version, the transactions that read this version and replaced it."""


def lost_updates(updaters: Updaters) -> Iterator[Anomaly]:
    """Yield an anomaly for each version that several transactions replaced."""
    for (key, version), txns in updaters.items():
        if len(txns) > 1:
            line = f"{len(txns)} transactions read key {quote(key)} as {quote(version)}, and each then wrote it"
            yield Anomaly("lost-update", txns=tuple(txns), lines=(line,))


def is_lost_update(graph: Graph, cycle: list[Edge]) -> bool:
    """Return whether a cycle has two transactions, of which one updated a key without seeing the other's write."""
    missed_write_kinds = (EdgeKind.RW, EdgeKind.CONFLICT)
    if len(cycle) != 2 or any(edge.kind not in (EdgeKind.WW, *missed_write_kinds) for edge in cycle):
        return False
    missed_writes = [edge for edge in cycle if edge.kind in missed_write_kinds]
    return any(_updated_without_seeing(graph, updater=edge.before, other=edge.after) for edge in missed_writes)


def _updated_without_seeing(graph: Graph, updater: TxnNumber, other: TxnNumber) -> bool:
    """Return whether `updater` read and then wrote a key that `other` wrote too, and read no write of `other`."""
    has_read_from_other = updater in graph.successors(other, EdgeKind.WR)
    if has_read_from_other:
        return False

    is_read_first: dict[Key, bool] = {}
    for f, key, _value in graph.txns[updater].micro_ops:
        is_read_first.setdefault(key, f == "r")
    shared_keys = graph.txns[updater].written_keys() & graph.txns[other].written_keys()
    return any(is_read_first[key] for key in shared_keys)


def link_conflicts(graph: Graph) -> None:
    """Add a CONFLICT edge wherever a transaction missed a write of another (rw), and both wrote the same key.

    Under snapshot isolation the two cannot have overlapped. The reader missed the other's write, so it cannot be the
    later one. It must have ended before the other began.
    """
    written_keys = [txn.written_keys() for txn in graph.txns]
    for reader, keys_of_reader in enumerate(written_keys):
        for writer in graph.successors(reader, EdgeKind.RW):
            if not keys_of_reader.isdisjoint(written_keys[writer]):
                graph.link(reader, writer, EdgeKind.CONFLICT)
