"""What a workload declares about each of its operations, beyond its verb (`recording/semantics.py`)."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

CONDITION_FAILED = ("precondition-failed", "key-does-not-exist", "key-already-exists", "txn-conflict")
"""Errors that say that the data did not allow an operation."""

BUSINESS_REJECTION = (*CONDITION_FAILED, "abort")
"""Errors that also cover a business rule, such as insufficient funds."""


@dataclass(frozen=True, kw_only=True)
class OperationType:
    """How clients and the runner treat one operation. The defaults describe a write that must always succeed."""

    is_read_only: bool = False
    """Whether it changes nothing. If it gets no response, it then counts as failed and not as indeterminate."""
    refusals: tuple[str, ...] = ()
    """The errors with which a healthy system rejects it. Such a response counts as available."""
    is_ambiguous: bool = False
    """Whether no later read can identify its effect, as with adding 1 to a counter.

    Whenever such an operation is indeterminate, the checks must accept a wider range of results. So clients send these
    operations only one at a time to a node that has stopped responding.
    """
    is_exhaustible: bool = False
    """Whether a healthy system may reject it for ever, because money or stock is used up."""
    is_exclusive: bool = False
    """Whether it acts on something that only one client can hold, such as a lock.

    A healthy system may reject it for ever: the holder may be a client whose own response was lost. So a rejection
    does not indicate an outage, and a rejected final read is not retried.
    """
    is_held_back: bool = False
    """Whether `Workload.next` must not choose it while `AroundFaults.is_holding`, as with a release or a dequeue."""


READ = OperationType(is_read_only=True)
WRITE = OperationType()


class OperationTypes(dict[str, OperationType]):
    """The type of each operation by its name. An operation that is not listed has the defaults."""

    def __missing__(self, f: str) -> OperationType:
        return WRITE

    @property
    def exhaustible(self) -> set[str]:
        return {f for f, each in self.items() if each.is_exhaustible}

    @property
    def exclusive(self) -> set[str]:
        return {f for f, each in self.items() if each.is_exclusive}

    @property
    def held_back(self) -> set[str]:
        return {f for f, each in self.items() if each.is_held_back}

    def changed(self, names: Iterable[str], **fields: Any) -> "OperationTypes":
        """Return a copy in which these operations have these fields, because all runs share the table of a class."""
        return OperationTypes(self | {f: replace(self[f], **fields) for f in names})
