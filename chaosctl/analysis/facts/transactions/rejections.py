"""Requests that a system refuses for good, although its own answers show the money or the goods.

A refusal counts as an answer, and a healthy system refuses for ever once an account is empty. But this is an outage:

    balance 500    withdraw 5, refused    withdraw 9, refused    ...    final balance 500

A refusal is *needless* if the reads before and after it both show enough in every account. A conflict with another
request can still explain one, and even several in a row. So only a long series counts that no success ends.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import FAULTS, Phases
from chaosctl.analysis.facts.transactions.account_entries import entry_of, ledger_entries
from chaosctl.analysis.facts.transactions.balances import Legs, RunningTotal, guarantees_of, legs_of, opening_balances
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.recording.semantics import DataTypeOrNone, Verb

DEBIT_BY_DATA_TYPE: dict[DataTypeOrNone, Verb] = {
    "account": "withdraw",
    "bank": "transfer",
    "order": "buy",
    "shop": "order",
}
"""The verb of each data type that takes money or goods from an account."""

MIN_REJECTIONS = 10
"""A shorter series may be chance.

If conflicts reject every second request at random, 10 in a row have a probability of 0.001. A shorter series is not
reported, even if it would never have ended.
"""

CHANCE_FACTOR = 2
"""A series must also be this many times as long as any that a success has ended while no fault was active.

If a series of n rejections has the probability p, one of 2n independent rejections has only p². The factor is a choice:
a higher one overlooks more stuck accounts, and a lower one blames more conflicts.
"""

ONLY_ACCOUNT = "the account"


class PersistentRejection(NamedTuple):
    """A series of needless refusals that lasted from the last success to the end of the workload."""

    calls: list[Call]
    node: str
    """The node that refused them; empty if the series is that of one account at all nodes."""
    account: str
    """The account that all of them were to draw on; empty if the series is that of one node."""

    @property
    def has_credits(self) -> bool:
        """Whether the requests were also to pay into an account, which a limit on its balance may forbid."""
        return any(change > 0 for _account, change in _legs(self.calls[0]))


@cached_per_recording
def persistent_rejections(recording: Recording) -> list[PersistentRejection]:
    """Return each series that has gone on after the last fault, the longest first."""
    verb = DEBIT_BY_DATA_TYPE.get(recording.info.data_type)
    debits = calls_of(recording, verb) if verb else []
    if sum(call.last.refused for call in debits) < MIN_REJECTIONS:
        return []

    accounts = _Accounts(recording, debits)
    # A node that never served the operation may be a follower, which leaves it to its leader.
    serving_nodes = {call.last.node for call in debits if call.outcome == "ok"}
    calls_by_scope: defaultdict[tuple[str, str], list[Call]] = defaultdict(list)
    for call in debits:
        if call.outcome == "ok" or (call.last.refused and accounts.allow(call)):
            for account, change in _legs(call):
                if change < 0:
                    calls_by_scope["", account].append(call)
            if call.last.node in serving_nodes:
                calls_by_scope[call.last.node, ""].append(call)

    phases = Phases.of(recording)
    lasting = [PersistentRejection(_lasting_series(calls, phases), *scope) for scope, calls in calls_by_scope.items()]
    return sorted((each for each in lasting if each.calls), key=lambda each: -len(each.calls))


def _lasting_series(calls: list[Call], phases: Phases) -> list[Call]:
    """Given successes and needless refusals, return those after the last success, unless they may be chance."""
    series: list[Call] = []
    longest_ended = 0
    for call in calls:
        if call.outcome == "ok":
            calm_count = sum(phases.phase_at(each.invoked.time) != FAULTS for each in series)
            longest_ended, series = max(longest_ended, calm_count), []
        else:
            series.append(call)
    count_after_faults = sum(call.invoked.time >= (phases.faults_end_ns or 0) for call in series)
    return series if count_after_faults >= max(MIN_REJECTIONS, CHANCE_FACTOR * longest_ended) else []


class _BalanceReading(NamedTuple):
    """An answer that showed a balance, between two rows of the history."""

    invoked_index: int
    answered_index: int
    balance: int


class _Accounts:
    """What clients know about the balances."""

    def __init__(self, recording: Recording, debits: list[Call]) -> None:
        self._limit = recording.info.facts.max_balance or inf
        self._readings: defaultdict[str, list[_BalanceReading]] = defaultdict(list)
        for account, reading in _readings_of(recording):
            self._readings[account].append(reading)
        for readings in self._readings.values():
            readings.sort(key=lambda reading: reading.answered_index)

        begun: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
        ended: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
        for call in debits:
            for account, change in _legs(call) if call.outcome != "fail" else ():
                begun[account].append((call.invoked.index, abs(change)))
                if call.completed:
                    ended[account].append((call.completed.index, abs(change)))
        self._begun = {account: RunningTotal(begun[account]) for account in self._readings}
        self._ended = {account: RunningTotal(ended[account]) for account in self._readings}

    def allow(self, call: Call) -> bool:
        """Return whether the balances certainly allowed a request."""
        legs = _legs(call) + guarantees_of(call)
        return all(self._allows(account, change, call) for account, change in legs if change < 0 or self._limit < inf)

    def _allows(self, account: str, change: int, call: Call) -> bool:
        readings = self._readings[account]
        earlier_count = bisect_left(readings, call.invoked.index, key=lambda reading: reading.answered_index)
        later = (readings[position] for position in range(earlier_count, len(readings)))
        after = next((reading for reading in later if reading.invoked_index > call.last.index), None)
        if not earlier_count or after is None:
            return False
        before = readings[earlier_count - 1]
        # Other requests may have moved this much since the earlier reading. The later one shows what came even later.
        moved = self._begun[account].before(call.last.index) - self._ended[account].before(before.invoked_index)
        if change < 0:
            return min(before.balance - moved, after.balance) + change >= 0
        return max(before.balance + moved, after.balance) + change <= self._limit


def _legs(call: Call) -> Legs:
    match call.verb:
        case "withdraw":
            return ((ONLY_ACCOUNT, entry_of(call).change),)
        case "order":
            return ((_item_account(call.invoked.value["item"]), -1),)
        case _:
            return legs_of(call)


def _item_account(item: int) -> str:
    return f"item {item}"


def _readings_of(recording: Recording) -> Iterator[tuple[str, _BalanceReading]]:
    """Yield each balance that is stated for the start, or that an answer showed."""
    opening = recording.info.facts.opening_balance
    declared = opening_balances(recording) if opening is None else {ONLY_ACCOUNT: opening}
    for account, balance in declared.items():
        yield account, _BalanceReading(BEFORE_FIRST_ROW, BEFORE_FIRST_ROW, balance)

    for call in calls_of(recording):
        match call.verb, call.result:
            case "audit", dict(balances):
                pass
            case _, {"balance": balance}:
                balances = {ONLY_ACCOUNT: balance}
            case "read_ledger", list() if opening is not None:
                balances = {ONLY_ACCOUNT: opening + sum(entry.change for entry in ledger_entries(call))}
            case "browse", {"item": item, "left": left}:
                balances = {_item_account(item): sum(left.values())}
            case _:
                continue
        for account, balance in balances.items():
            yield account, _BalanceReading(call.invoked.index, call.last.index, balance)
