"""The data types that `chaosctl check --model` knows, and how to detect one from the operations of a history."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from chaosctl.checkers import QUEUE_CHECKS, SESSION_CHECKS
from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.anomalies import LEVELS
from chaosctl.checkers.isolation.txns import PART_LENGTH, READS, WRITES
from chaosctl.checkers.linearizable_models import (
    MODELS,
    KeyValue,
    Model,
    MultiRegister,
    Mutex,
    OwnerAwareMutex,
    ReentrantMutex,
    Register,
)
from chaosctl.checkers.locks import names_owners
from chaosctl.checkers.objects import accepts
from chaosctl.errors import BadInput
from chaosctl.history.calls import Call

MAX_SUGGESTED_MODELS = 3

BANK_CHECKS = ("conservation", "ack-truth", "no-overdraft")

LOCK_CHECKS = ("linearizable", "sequential")

TXN_MODELS = ("list-append", "rw-register", "long-fork")
"""Models that are checked for isolation levels."""

OBJECTS: dict[str, type[Model]] = {
    **MODELS,
    "owner-aware-mutex": OwnerAwareMutex,
    "reentrant-mutex": ReentrantMutex,
}
"""Sequential specifications by name. The two added mutexes expect a history prepared by `with_owners`."""

FALLBACK_CHECKS = {"set": "set-full", "counter": "counter-sums", "long-fork": "long-fork"}
"""A weaker check to add if the default does not pass: the system may promise less, or the search may give up."""

EXPECTED_VALUES = {
    **dict.fromkeys(("long-fork", "multi-register", "rw-register"), 'a list of ["r" or "w", key, value] as value'),
    "list-append": 'a list of ["r" or "append", key, value] as value',
    **dict.fromkeys(("register", "cas-register"), "cas [old, new]"),
    **dict.fromkeys(("set", "log", "broadcast"), "reads that return lists"),
    **dict.fromkeys(("queue", "drained-queue"), "drains that return lists"),
    "counter": "whole numbers",
    "kv": "text",
    "bank": "transfer {from, to, amount} and read {account: balance}",
    "kafka": "Maelstrom's form of keys, offsets and messages",
}
"""The values that a model requires, for error messages."""


class Signature(NamedTuple):
    """The types of an operation's argument and result, for `msgspec.convert`."""

    argument: type
    result: type = object


KAFKA_SIGNATURES = {
    "send": Signature(tuple[str, Any], int),
    "poll": Signature(dict[str, int], dict[str, list[tuple[int, Any]]]),
    "commit_offsets": Signature(dict[str, int]),
    "list_committed_offsets": Signature(list[str], dict[str, int]),
}
"""The operations on a Kafka-style log."""


def _always(_calls: list[Call]) -> bool:
    return True


@dataclass(frozen=True)
class HistoryKind:
    """A data type that a history may exercise, and the checks that apply to it."""

    operations: frozenset[str]
    fits: Callable[[list[Call]], bool]
    """Whether the values of the calls have the right shape."""
    checks: tuple[str, ...]
    default_checks: tuple[str, ...]
    is_likely: Callable[[list[Call]], bool] = _always
    """Whether to assume this kind if it fits and the user names no model."""


def choose_model(path: Path, calls: list[Call], requested: str, checks: Sequence[str]) -> str:
    """Return the `requested` model, or if that is empty the first one that fits the calls and supports `checks`.

    Raises BadInput if no model fits, or the requested one does not.
    """
    names = {call.invoked.f for call in calls}
    fitting = [name for name, kind in KINDS.items() if names <= kind.operations and kind.fits(calls)]
    likely = [name for name in fitting if KINDS[name].is_likely(calls)]
    suitable = [name for name in likely if set(checks) <= set(KINDS[name].checks)]
    if not requested and suitable:
        return suitable[0]

    if not requested and not likely:
        raise BadInput(f"{path}: {_why_none_fits(names)}")
    name = requested or likely[0]
    kind = KINDS[name]
    suggestions = suitable or likely
    hint = f' Did you mean "{suggestions[0]}"?' if suggestions else ""
    if unsupported := sorted(names - kind.operations):
        supported = ", ".join(sorted(kind.operations))
        raise BadInput(f"{path}: model {name} does not support {', '.join(unsupported)}. Valid: {supported}.{hint}")
    if name not in fitting:
        raise BadInput(f"{path}: the values of the history do not fit model {name}.{hint}")
    for check in checks:
        _require_support(check, name)
    return name


def _require_support(check: str, model: str) -> None:
    """Raise BadInput, with the models that a check supports, if this model is not one of them."""
    supported = [name for name, kind in KINDS.items() if check in kind.checks]
    if model not in supported:
        what = "transactions on lists or registers" if model in TXN_MODELS else model
        raise BadInput(f"--check: {check} does not support {what}. It supports: {', '.join(supported)}.")


def _why_none_fits(names: set[str]) -> str:
    """Explain which values or operations the closest models require."""
    operations = ", ".join(sorted(names))
    if candidates := [name for name in EXPECTED_VALUES if names <= KINDS[name].operations]:
        needs = "; ".join(f"{name} needs {EXPECTED_VALUES[name]}" for name in candidates)
        return f"no model fits the values of {operations}. Model {needs}."
    # The most shared operations first, and among equals the smallest model.
    ranked = sorted(KINDS, key=lambda name: (-len(names & KINDS[name].operations), len(KINDS[name].operations)))
    nearest = [f"{name} has {', '.join(sorted(KINDS[name].operations))}" for name in ranked[:MAX_SUGGESTED_MODELS]]
    return (
        f"no model has the operations {operations}. Nearest: {'; '.join(nearest)}. Rename the operations in the file."
    )


def _object_kind(name: str, model: type[Model]) -> HistoryKind:
    """Return the kind of history for a sequential specification."""
    checks = ["linearizable", "sequential"]
    if issubclass(model, Register | KeyValue):
        checks += SESSION_CHECKS
    elif name in FALLBACK_CHECKS:
        checks.append(FALLBACK_CHECKS[name])
    elif name == "queue":
        checks += QUEUE_CHECKS
    default_checks = ("linearizable", "total-queue") if name == "queue" else ("linearizable",)
    return HistoryKind(model.operations, lambda calls: accepts(model(), calls), tuple(checks), default_checks)


def _has_micro_operations(calls: list[Call], names: Collection[str]) -> bool:
    """Return whether all transactions are lists of [name, key, value] with these names."""

    def is_micro_operation(part: object) -> bool:
        return isinstance(part, list) and len(part) == PART_LENGTH and part[0] in names

    transactions = [value for call in calls for value in (call.invoked.value, call.result or [])]
    return all(isinstance(parts, list) and all(map(is_micro_operation, parts)) for parts in transactions)


def _is_bank(calls: list[Call]) -> bool:
    """Return whether reads answer all balances, by account."""
    return all(isinstance(call.result, dict) for call in calls if call.invoked.f == "read" and call.outcome == "ok")


def _are_lists(calls: list[Call]) -> bool:
    """Return whether all reads and drains return lists."""
    return all(isinstance(call.result, list | None) for call in calls if call.invoked.f in ("read", "drain"))


def _is_kafka(calls: list[Call]) -> bool:
    """Return whether the values are keys, offsets and messages."""
    try:
        for call in calls:
            signature = KAFKA_SIGNATURES[call.invoked.f]
            msgspec.convert(call.invoked.value, signature.argument)
            if call.outcome == "ok":
                msgspec.convert(call.result, signature.result)
    except msgspec.ValidationError:
        return False
    return True


def _is_long_fork(calls: list[Call]) -> bool:
    """Return whether each transaction writes one new key or only reads, and at least one reads several keys."""
    written_keys = []
    longest_read = 0
    for call in calls:
        parts = call.invoked.value  # Each is [operation, key, value].
        if parts and all(part[0] in READS for part in parts):
            longest_read = max(longest_read, len(parts))
        elif len(parts) == 1:
            written_keys.append(value_text(parts[0][1]))
        else:
            return False
    return longest_read > 1 and len(set(written_keys)) == len(written_keys)


KINDS = {
    "long-fork": HistoryKind(
        frozenset({"txn"}),
        lambda calls: accepts(MultiRegister(), calls) and _is_long_fork(calls),
        (*LEVELS, "long-fork"),
        ("strict-serializable",),
    ),
    "owner-aware-mutex": HistoryKind(Mutex.operations, _always, LOCK_CHECKS, ("linearizable",), names_owners),
    "reentrant-mutex": HistoryKind(Mutex.operations, _always, LOCK_CHECKS, ("linearizable",), lambda _calls: False),
    **{name: _object_kind(name, kind) for name, kind in MODELS.items()},
    "drained-queue": HistoryKind(MODELS["queue"].operations | {"drain"}, _are_lists, QUEUE_CHECKS, ("total-queue",)),
    "list-append": HistoryKind(
        frozenset({"txn"}),
        lambda calls: _has_micro_operations(calls, (*READS, "append")),
        tuple(LEVELS),
        ("strict-serializable",),
    ),
    "rw-register": HistoryKind(
        frozenset({"txn"}),
        lambda calls: _has_micro_operations(calls, (*READS, *WRITES)),
        (*LEVELS, "long-fork"),
        ("strict-serializable",),
    ),
    "broadcast": HistoryKind(frozenset({"broadcast", "read"}), _are_lists, ("set-full",), ("set-full",)),
    "unique-ids": HistoryKind(frozenset({"generate"}), _always, ("unique-ids",), ("unique-ids",)),
    "echo": HistoryKind(frozenset({"echo"}), _always, ("echo",), ("echo",)),
    "kafka": HistoryKind(frozenset(KAFKA_SIGNATURES), _is_kafka, ("kafka",), ("kafka",)),
    "bank": HistoryKind(frozenset({"transfer", "read"}), _is_bank, BANK_CHECKS, ("conservation", "no-overdraft")),
}
"""The choices of --model. Order matters: detection picks the first that fits."""

CHECKS = tuple(dict.fromkeys(check for kind in KINDS.values() for check in kind.checks))
