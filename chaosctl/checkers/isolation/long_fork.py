"""Long fork: two transactions see two independent writes in opposite orders.

    T1: write x = 1        T3: read x = 1, y = null
    T2: write y = 1        T4: read x = null, y = 1

Y. Sovran et al., "Transactional storage for geo-replicated systems" (2011): parallel snapshot isolation allows this,
snapshot isolation does not. As in Jepsen's test of that name, a read of a key tells whether it had been written.
"""

from collections.abc import Hashable
from itertools import product
from typing import ClassVar

from chaosctl.checkers.check import count_text, operation_evidence, value_text
from chaosctl.checkers.isolation.txns import InvalidHistory, Key, Txn, parts_text, txns_of
from chaosctl.checkers.sentences import who
from chaosctl.checkers.values import hashable
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, passed, untested, violated

UNWRITTEN = (None, ())
"""The value of a register, and of a list, that was never written."""


class LongFork:
    """No two transactions see two writes in opposite orders, as each key is written once.

    Parallel snapshot isolation does not promise this, but snapshot isolation does.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:txn", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        try:
            txns = txns_of(recording)
        except InvalidHistory as error:
            return untested(f"{error}.")
        written = [key for txn in txns for key in txn.written_keys()]
        if len(set(written)) < len(written):
            return untested("Some keys were written more than once. Check snapshot-isolation instead.")
        initial = {key: hashable(recording.info.initial_value(key)) for txn in txns for _f, key, _value in txn.parts}
        orders: dict[tuple[Key, Key], Txn] = {}  # The first transaction that saw one key's write without the other's.
        compared: set[tuple[frozenset[Key], frozenset[Key]]] = set()
        for txn in txns:
            seen, missed = _observed_keys(txn, initial)
            if not seen or not missed or (seen, missed) in compared:
                continue
            compared.add((seen, missed))
            for seen_key, missed_key in product(seen, missed):
                if opposite := orders.get((missed_key, seen_key)):
                    return _violation(opposite, txn, missed_key, seen_key)
                orders.setdefault((seen_key, missed_key), txn)
        if not compared:
            return too_few(recording, "Nothing was compared: no transaction saw one key written and another one not.")
        return passed(f"{count_text(len(compared), 'state')} compared: all fit one order of the writes.")


def _observed_keys(txn: Txn, initial: dict[Key, Hashable]) -> tuple[frozenset[Key], frozenset[Key]]:
    """Return the keys that a transaction read as written, and as unwritten. Reads of its own writes do not count."""
    seen: dict[Key, bool] = {}
    own = set()
    for f, key, value in txn.parts:
        if f != "r":
            own.add(key)
        elif key not in own:
            seen.setdefault(key, hashable(value) not in (*UNWRITTEN, initial[key]))
    return frozenset(key for key in seen if seen[key]), frozenset(key for key in seen if not seen[key])


def _violation(earlier: Txn, later: Txn, key: Key, other_key: Key) -> CheckResult:
    keys = f"{value_text(key)} and {value_text(other_key)}"
    evidence = [
        operation_evidence(txn.call.last, f"{who(txn.call)} read {parts_text(txn.parts)}") for txn in (earlier, later)
    ]
    return violated(f"Two transactions saw the writes of keys {keys} in opposite orders.", *evidence)
