"""Long fork: two transactions see two independent writes in opposite orders.

Y. Sovran et al., "Transactional storage for geo-replicated systems" (2011): parallel snapshot isolation allows this,
snapshot isolation does not. As in Jepsen's test of that name, a read of a key tells whether it had been written.
"""

from typing import Any, ClassVar

from chaosctl.checkers.check import count_text, operation_evidence, value_text
from chaosctl.checkers.isolation.txns import NoTransactions, Txn, parts_text, txns_of
from chaosctl.checkers.objects import who
from chaosctl.checkers.values import hashable
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, passed, untested, violated

NOTHING = (None, ())
"""What a key shows that nobody has written."""


class LongFork:
    """No two transactions see two writes in opposite orders, as each key is written once.

    Parallel snapshot isolation does not promise this, but snapshot isolation does.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:txn", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict; unknown where no transaction saw one key written and another one not."""
        try:
            txns = txns_of(recording)
        except NoTransactions as why:
            return untested(f"{why}.")
        written = [key for txn in txns for key in {key for f, key, _value in txn.parts if f != "r"}]
        if len(set(written)) < len(written):
            return untested("Some keys were written more than once. Check snapshot-isolation instead.")
        first = {key: hashable(recording.declared.held_at_first(key)) for txn in txns for _f, key, _value in txn.parts}
        orders: dict[tuple[Any, Any], Txn] = {}
        """For two keys the first transaction that saw the one written and the other one not."""
        compared: set[tuple[frozenset[Any], frozenset[Any]]] = set()
        for txn in txns:
            seen, missed = _read(txn, first)
            if not seen or not missed or (seen, missed) in compared:
                continue
            compared.add((seen, missed))
            for one in seen:
                for other in missed:
                    if (before := orders.get((other, one))) is not None:
                        return _forked(before, txn, other, one)
                    orders.setdefault((one, other), txn)
        if not compared:
            return too_few(recording, "Nothing was compared: no transaction saw one key written and another one not.")
        return passed(f"{count_text(len(compared), 'state')} compared: all fit one order of the writes.")


def _read(txn: Txn, first: dict[Any, Any]) -> tuple[frozenset[Any], frozenset[Any]]:
    """Return which keys a transaction saw written, and which not; its own writes say nothing."""
    seen: dict[Any, bool] = {}
    own = set()
    for f, key, value in txn.parts:
        if f != "r":
            own.add(key)
        elif key not in own:
            seen.setdefault(key, hashable(value) not in (*NOTHING, first[key]))
    return frozenset(key for key in seen if seen[key]), frozenset(key for key in seen if not seen[key])


def _forked(one: Txn, other: Txn, first: Any, second: Any) -> CheckResult:
    """Return the conviction: `one` saw the first key written and not the second, and `other` the opposite."""
    keys = f"{value_text(first)} and {value_text(second)}"
    evidence = [
        operation_evidence(txn.call.last, f"{who(txn.call)} read {parts_text(txn.parts)}") for txn in (one, other)
    ]
    return violated(f"Two transactions saw the writes of keys {keys} in opposite orders.", *evidence)
