"""The data types that `chaosctl check --model` knows, and how to detect one from the operations of a history.

A history of `enqueue` and `dequeue` is a "queue". But the names of operations are not always enough: "list-append" and
"rw-register" both have only `txn`. So each entry of DATA_TYPES, at the end of this file, also tests the values.
The entry has all else that differs by type: its checks, its model, and the form of its initial value.

Messages for the user say "model" for a data type, as the option does.
"""

from collections.abc import Callable, Collection, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from chaosctl.analysis.checks import QUEUE_CHECKS, SESSION_CHECKS
from chaosctl.analysis.checks.consistency.objects import fits_model
from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.analysis.checks.isolation.txns import MICRO_OP_LENGTH, READS, WRITES
from chaosctl.analysis.checks.linearizability.models import (
    MODELS,
    KeyValue,
    Model,
    MultiRegister,
    Mutex,
    OwnerAwareMutex,
    ReentrantMutex,
    Register,
)
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import Operation
from chaosctl.support.errors import BadInput

MAX_SUGGESTED_TYPES = 3

BANK_CHECKS = ("conservation", "ack-truth", "no-overdraft")


CallsPredicate = Callable[[list[Call]], bool]


@dataclass(frozen=True, kw_only=True)
class DataType:
    """A data type that a history may exercise, and the checks that apply to it."""

    operations: AbstractSet[str]
    checks: tuple[str, ...]
    """The checks that --check may name."""
    default_checks: tuple[str, ...]
    fallback_check: str | None = None
    """A weaker check to add if the default does not pass: the system may promise less, or the search may give up."""
    model: type[Model] | None = None
    """How one object behaves if operations come one at a time."""
    fits: CallsPredicate = lambda _calls: True
    """Whether the values of the calls have the right shape."""
    is_likely: CallsPredicate = lambda _calls: True
    """Whether to assume this data type if it fits and the user names no model."""
    prepare: Callable[[Recording], Recording] = lambda recording: recording
    """Brings the values into the form that the model expects."""
    accepts_initial: Callable[[object], bool] = lambda _value: False
    """Whether --initial may give an object this value."""

    @property
    def is_transactional(self) -> bool:
        """Whether each operation is a transaction, which names its keys itself."""
        return self.operations == {"txn"}


def choose_data_type(path: Path, calls: list[Call], requested: str | None, checks: Sequence[str]) -> str:
    """Return the `requested` data type, or else the first one that fits the calls and supports `checks`.

    Raises BadInput if none fits, or the requested one does not.
    """
    operations = {call.invoked.f for call in calls}
    fitting_types = [
        name for name, data_type in DATA_TYPES.items() if operations <= data_type.operations and data_type.fits(calls)
    ]
    likely_types = [name for name in fitting_types if DATA_TYPES[name].is_likely(calls)]
    types_with_checks = [name for name in likely_types if set(checks) <= set(DATA_TYPES[name].checks)]
    best_guess = next(iter(types_with_checks + likely_types), None)

    name = requested or best_guess
    if name is None:
        raise BadInput(f"{path}: {_why_none_fits(operations)}")
    if name not in fitting_types:
        hint = f' Did you mean "{best_guess}"?' if best_guess else ""
        raise BadInput(f"{path}: {_why_it_does_not_fit(name, operations)}{hint}")
    for check in checks:
        _require_support(check, name)
    return name


def _require_support(check: str, type_name: str) -> None:
    """Raise BadInput unless a check applies to this data type."""
    supported = [name for name, data_type in DATA_TYPES.items() if check in data_type.checks]
    if type_name not in supported:
        what = "transactions on lists or registers" if "isolation" in DATA_TYPES[type_name].checks else type_name
        raise BadInput(f"--check: {check} does not support {what}. It supports: {', '.join(supported)}.")


def _why_it_does_not_fit(name: str, operations: set[str]) -> str:
    supported = DATA_TYPES[name].operations
    if unsupported := sorted(operations - supported):
        return f"model {name} does not support {', '.join(unsupported)}. Valid: {', '.join(sorted(supported))}."
    return f"the values of the history do not fit model {name}."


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
"""The values that a data type requires, for error messages."""


def _why_none_fits(operations: set[str]) -> str:
    """Explain which values or operations the closest data types require."""
    operations_text = ", ".join(sorted(operations))
    if candidates := [name for name in EXPECTED_VALUES if operations <= DATA_TYPES[name].operations]:
        needs = "; ".join(f"{name} needs {EXPECTED_VALUES[name]}" for name in candidates)
        return f"no model fits the values of {operations_text}. Model {needs}."

    def distance(name: str) -> tuple[int, int]:
        """Sort the data type that shares the most operations first, and among equals the smallest."""
        own_operations = DATA_TYPES[name].operations
        return -len(operations & own_operations), len(own_operations)

    nearest_types = sorted(DATA_TYPES, key=distance)[:MAX_SUGGESTED_TYPES]
    nearest = "; ".join(f"{name} has {', '.join(sorted(DATA_TYPES[name].operations))}" for name in nearest_types)
    return f"no model has the operations {operations_text}. Nearest: {nearest}. Rename the operations in the file."


# The owners and tokens of a lock.

# Field names in chaosctl's histories and in those of Jepsen's Hazelcast tests.
OWNER_FIELDS = ("owner", "client")
TOKEN_FIELDS = ("token", "fence")


def _has_named_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_first_field(call, OWNER_FIELDS) is not None for call in calls)


def _with_owners(recording: Recording) -> Recording:
    """Return the history with each value as [owner, token], the form that `OwnerAwareMutex` expects.

    A call that names no owner gets the last one that its process names. If no call of the whole history names an
    owner, each process is its own owner. What remains unknown is None.

    Histories name the owner and the fencing token in the request or only in the answer, and under different field
    names. Here one process sends both operations:

        acquire    request null    answer {"client": "a", "fence": 7}    becomes ["a", 7]
        release    request null    answer null                           becomes ["a", null]
    """
    calls = calls_of(recording)
    named_calls = [call for call in calls if _first_field(call, OWNER_FIELDS) is not None]
    owners_by_process = {call.invoked.process: _first_field(call, OWNER_FIELDS) for call in named_calls}

    rows: list[Operation] = []
    for call in calls:
        process = call.invoked.process
        owner = _first_field(call, OWNER_FIELDS)
        if owner is None:
            owner = owners_by_process.get(process) if named_calls else process
        rows += [structs.replace(row, value=[owner, _fencing_token(call)]) for row in call.rows]
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _fencing_token(call: Call) -> int | None:
    """Return the token of an imported acquire, if it has one. Hazelcast's 0 stands for none."""
    token = _first_field(call, TOKEN_FIELDS)
    return token if call.invoked.f == "acquire" and type(token) is int and token != 0 else None


def _first_field(call: Call, names: tuple[str, ...]) -> Any:
    """Return the first of these fields from the call's result or argument. None if it is absent or empty."""
    for value in (call.result, call.invoked.value):
        if not isinstance(value, dict):
            continue
        contents = [value[name] for name in names if name in value]
        if contents and contents[0] not in (None, ""):
            return contents[0]
    return None


# Tests for the shape of values.


def _has_micro_operations(calls: list[Call], names: Collection[str]) -> bool:
    """Return whether all transactions consist of micro-operations with these names, such as ["r", key, value]."""

    def is_micro_operation(part: object) -> bool:
        return isinstance(part, list) and len(part) == MICRO_OP_LENGTH and part[0] in names

    transactions = [call.invoked.value for call in calls] + [call.result for call in calls if call.result]
    return all(isinstance(parts, list) and all(map(is_micro_operation, parts)) for parts in transactions)


def _is_bank(calls: list[Call]) -> bool:
    """Return whether reads answer all balances, by account."""
    return all(isinstance(call.result, dict) for call in calls if call.invoked.f == "read" and call.outcome == "ok")


def _reads_return_lists(calls: list[Call]) -> bool:
    """Return whether all reads and drains return lists."""
    return all(isinstance(call.result, list | None) for call in calls if call.invoked.f in ("read", "drain"))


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
    """Return whether this looks like Jepsen's long-fork test, which looks for readers that see writes in two orders.

    There, each transaction writes one new key or only reads, and at least one reads several keys.
    """
    if not fits_model(MultiRegister(), calls):
        return False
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


# The data types.


def _object_type(model: type[Model], *other_checks: str, fallback_check: str | None = None) -> DataType:
    return DataType(
        operations=model.operations,
        checks=("linearizable", *other_checks),
        default_checks=("linearizable",),
        fallback_check=fallback_check,
        model=model,
        fits=lambda calls: fits_model(model(), calls),
        accepts_initial=lambda value: model is MultiRegister or model().accepts("read", value),
    )


def _lock_type(model: type[Model], is_likely: CallsPredicate) -> DataType:
    """Any values fit a lock with owners, because `_with_owners` rewrites them."""
    return replace(_object_type(model), fits=lambda _calls: True, is_likely=is_likely, prepare=_with_owners)


def _is_list(value: object) -> bool:
    return isinstance(value, list)


ISOLATION_CHECKS = ("isolation", *LEVELS)

RW_REGISTER = DataType(
    operations={"txn"},
    checks=(*ISOLATION_CHECKS, "long-fork"),
    default_checks=("strict-serializable",),
    fits=lambda calls: _has_micro_operations(calls, (*READS, *WRITES)),
    accepts_initial=lambda _value: True,
)

DATA_TYPES = {
    "long-fork": replace(RW_REGISTER, fits=_is_long_fork, fallback_check="long-fork"),
    "owner-aware-mutex": _lock_type(OwnerAwareMutex, is_likely=_has_named_owners),
    # We never assume that a lock is reentrant. If it is not, an owner that acquires it twice has found a bug.
    "reentrant-mutex": _lock_type(ReentrantMutex, is_likely=lambda _calls: False),
    "register": _object_type(Register, *SESSION_CHECKS),
    "cas-register": _object_type(Register, *SESSION_CHECKS),
    "multi-register": _object_type(MultiRegister),
    "kv": _object_type(KeyValue, *SESSION_CHECKS),
    "mutex": _object_type(Mutex),
    "queue": replace(_object_type(MODELS["queue"], *QUEUE_CHECKS), default_checks=("linearizable", "total-queue")),
    "set": _object_type(MODELS["set"], "set-full", fallback_check="set-full"),
    "counter": _object_type(MODELS["counter"], "counter-sums", fallback_check="counter-sums"),
    "log": _object_type(MODELS["log"]),
    "drained-queue": DataType(
        operations=MODELS["queue"].operations | {"drain"},
        checks=QUEUE_CHECKS,
        default_checks=("total-queue",),
        fits=_reads_return_lists,
        accepts_initial=_is_list,
    ),
    "list-append": DataType(
        operations={"txn"},
        checks=ISOLATION_CHECKS,
        default_checks=("strict-serializable",),
        fits=lambda calls: _has_micro_operations(calls, (*READS, "append")),
        accepts_initial=_is_list,
    ),
    "rw-register": RW_REGISTER,
    "broadcast": DataType(
        operations={"broadcast", "read"},
        checks=("set-full",),
        default_checks=("set-full",),
        fits=_reads_return_lists,
        accepts_initial=_is_list,
    ),
    "unique-ids": DataType(operations={"generate"}, checks=("unique-ids",), default_checks=("unique-ids",)),
    "echo": DataType(operations={"echo"}, checks=("echo",), default_checks=("echo",)),
    "kafka": DataType(operations=set(KAFKA_SIGNATURES), checks=("kafka",), default_checks=("kafka",), fits=_is_kafka),
    "bank": DataType(
        operations={"transfer", "read"},
        checks=BANK_CHECKS,
        default_checks=("conservation", "no-overdraft"),
        fits=_is_bank,
        accepts_initial=lambda value: type(value) is int,  # Not isinstance, which would accept true.
    ),
}
"""The choices of --model. Order matters: detection picks the first that fits."""

HISTORY_CHECKS = tuple(dict.fromkeys(check for data_type in DATA_TYPES.values() for check in data_type.checks))
