"""The entries of one account: the deposits and withdrawals that clients requested, and those that a ledger lists."""

from typing import NamedTuple

from chaosctl.recording.calls import Call
from chaosctl.recording.semantics import Verb

ENTRY_VERBS: tuple[Verb, ...] = ("deposit", "withdraw")


class AccountEntry(NamedTuple):
    """A deposit or a withdrawal."""

    number: int
    change: int
    """Negative for a withdrawal."""


def entry_of(call: Call) -> AccountEntry:
    """Return the entry that a deposit or a withdrawal asks for."""
    sign = 1 if call.verb == "deposit" else -1
    return AccountEntry(int(call.invoked.value["number"]), sign * amount_of(call))


def amount_of(call: Call) -> int:
    return int(call.invoked.value["amount"])


def ledger_entries(read: Call) -> list[AccountEntry]:
    """Return the entries that a successful read of the ledger lists, in order."""
    return [AccountEntry(int(number), int(change)) for number, change in read.result]
