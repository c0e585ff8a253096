"""The data types that `chaosctl check --model` knows, such as a register or a queue, and which one a history has.

An entry of `DATA_TYPES` has what differs by type: how to recognise its histories, which checks apply, and which
initial values are valid. Messages for the user say "model" for a data type, as the option does.

A history of `enqueue` and `dequeue` is a "queue". But the names of operations are not always enough: "list-append" and
"rw-register" both have only `txn`. So a data type *fits* only if the values have its shape too (`shapes.py`).
"""

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from enum import Enum, auto
from itertools import chain
from pathlib import Path

from chaosctl.analysis.checks import QUEUE_CHECKS, SESSION_CHECKS
from chaosctl.analysis.checks.consistency.objects import fits_model
from chaosctl.analysis.checks.isolation.levels import LEVELS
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
from chaosctl.analysis.facts.data.micro_ops import READS, WRITES
from chaosctl.analysis.importing import shapes
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.recording.semantics import VERBS, Semantics, Verb
from chaosctl.recording.semantics import DataType as DeclaredType
from chaosctl.support.errors import BadInput

BANK_CHECKS = ("conservation", "response-matches-outcome", "no-overdraft")
ISOLATION_CHECKS = tuple(LEVELS)
MAX_SUGGESTED_TYPES = 3

CallsPredicate = Callable[[list[Call]], bool]


OTHER_NAMES: dict[str, Verb] = {"broadcast": "add", "increment": "add"}
"""The operations that other tools do not name after their verb."""


class KeyForm(Enum):
    """How the values of a data type name their object, if there are several objects."""

    NONE = auto()
    """There is one object, or the operations have a form of their own, as transactions do."""
    IN_PAIRS = auto()
    """Each value is [key, value]."""
    LOCK_NAMES = auto()
    """The whole value is the key."""


@dataclass(frozen=True, kw_only=True)
class DataType:
    """A data type that a history may exercise, and the checks that apply to it."""

    declared_as: DeclaredType
    """The data type in its `Semantics`. It is "none" if no workload can have this type, and only `model` knows it."""
    operations: AbstractSet[str]
    checks: tuple[str, ...]
    """The checks that --check may name."""
    default_checks: tuple[str, ...]
    fallback_check: str | None = None
    """A weaker check to add if the default does not pass: the system may promise less, or the search may give up."""
    model: type[Model] | None = None
    """How one object behaves if operations come one at a time."""
    keys: KeyForm = KeyForm.NONE
    fits: CallsPredicate | None = None
    """Whether the values of the calls have the right shape. By default, the model decides."""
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

    def new_model(self, *, has_keys: bool) -> Model | None:
        """Return the model for a history with or without keys, if the type has one."""
        if self.model is None:
            return None
        model = self.model()
        model.keyed = has_keys
        return model

    def accepts(self, calls: list[Call], *, has_keys: bool) -> bool:
        """Return whether the calls have the names and the values of this type."""
        if not {call.invoked.f for call in calls} <= self.operations:
            return False
        if self.fits is not None:
            return self.fits(calls)
        model = self.new_model(has_keys=has_keys)
        return model is None or fits_model(model, calls)

    def semantics(self, *, has_keys: bool) -> Semantics:
        """Return the declaration of a history of this type. An operation that it omits has its name as its verb."""
        verbs: dict[str, Verb] = {verb: verb for verb in VERBS[self.declared_as]}
        verbs |= {name: verb for name, verb in OTHER_NAMES.items() if name in self.operations}
        always_has_keys = self.is_transactional or self.declared_as == "log"
        return Semantics(self.declared_as, verbs, is_keyed=has_keys or always_has_keys)


def _object_type(
    declared_as: DeclaredType, model: type[Model], *other_checks: str, fallback_check: str | None = None
) -> DataType:
    """Return the type of an object that a model describes. Such an object is checked for linearizability."""
    return DataType(
        declared_as=declared_as,
        operations=model.operations,
        checks=("linearizable", *other_checks),
        default_checks=("linearizable",),
        fallback_check=fallback_check,
        model=model,
        keys=KeyForm.IN_PAIRS,
        # An object may start with any value that a read can return. The keys of a multi-register hold anything.
        accepts_initial=lambda value: model is MultiRegister or model().accepts("read", value),
    )


def _lock_type(model: type[Model], is_likely: CallsPredicate) -> DataType:
    """Return the type of a lock with owners. Any values fit it, because `with_owners` rewrites them."""
    return replace(
        _object_type("lock", model),
        keys=KeyForm.NONE,
        fits=lambda _calls: True,
        is_likely=is_likely,
        prepare=shapes.with_owners,
    )


def _is_list(value: object) -> bool:
    return isinstance(value, list)


RW_REGISTER = DataType(
    declared_as="rw-register",
    operations={"txn"},
    checks=(*ISOLATION_CHECKS, "long-fork"),
    default_checks=("strict-serializable",),
    fits=lambda calls: shapes.has_micro_operations(calls, (*READS, *WRITES)),
    accepts_initial=lambda _value: True,
)

DATA_TYPES = {
    "long-fork": replace(RW_REGISTER, fits=shapes.is_long_fork, fallback_check="long-fork"),
    "owner-aware-mutex": _lock_type(OwnerAwareMutex, is_likely=shapes.has_named_owners),
    # We never assume that a lock is reentrant, because that would hide the bug of a plain lock that is granted twice.
    "reentrant-mutex": _lock_type(ReentrantMutex, is_likely=lambda _calls: False),
    "register": _object_type("register", Register, *SESSION_CHECKS),
    "cas-register": _object_type("register", Register, *SESSION_CHECKS),
    "multi-register": replace(_object_type("rw-register", MultiRegister), keys=KeyForm.NONE),
    "kv": _object_type("none", KeyValue, *SESSION_CHECKS),
    "mutex": replace(_object_type("lock", Mutex), keys=KeyForm.LOCK_NAMES),
    "queue": replace(
        _object_type("queue", MODELS["queue"], *QUEUE_CHECKS), default_checks=("linearizable", "total-queue")
    ),
    "set": _object_type("set", MODELS["set"], "set-full", fallback_check="set-full"),
    "counter": replace(
        _object_type("counter", MODELS["counter"], "counter-bounds", fallback_check="counter-bounds"),
        prepare=shapes.with_amounts,
    ),
    "log": _object_type("none", MODELS["log"]),
    "drained-queue": DataType(
        declared_as="queue",
        operations=MODELS["queue"].operations | {"drain"},
        checks=QUEUE_CHECKS,
        default_checks=("total-queue",),
        fits=shapes.reads_return_lists,
        accepts_initial=_is_list,
    ),
    "list-append": DataType(
        declared_as="list-append",
        operations={"txn"},
        checks=ISOLATION_CHECKS,
        default_checks=("strict-serializable",),
        fits=lambda calls: shapes.has_micro_operations(calls, (*READS, "append")),
        accepts_initial=_is_list,
    ),
    "rw-register": RW_REGISTER,
    "broadcast": DataType(
        declared_as="set",
        operations={"broadcast", "read"},
        checks=("set-full",),
        default_checks=("set-full",),
        fits=shapes.reads_return_lists,
        accepts_initial=_is_list,
    ),
    "unique-ids": DataType(
        declared_as="unique-ids", operations={"generate"}, checks=("unique-ids",), default_checks=("unique-ids",)
    ),
    "echo": DataType(declared_as="echo", operations={"echo"}, checks=("echo",), default_checks=("echo",)),
    "kafka": DataType(
        declared_as="log",
        operations=set(shapes.KAFKA_SIGNATURES),
        checks=("kafka",),
        default_checks=("kafka",),
        fits=shapes.is_kafka,
    ),
    "bank": DataType(
        declared_as="bank",
        operations={"transfer", "read"},
        checks=BANK_CHECKS,
        default_checks=("conservation", "no-overdraft"),
        fits=shapes.is_bank,
        accepts_initial=lambda value: type(value) is int,  # Not isinstance, which would accept true.
    ),
}
"""The choices of --model. Order matters: detection picks the first that fits."""

HISTORY_CHECKS = tuple(dict.fromkeys(chain.from_iterable(data_type.checks for data_type in DATA_TYPES.values())))


# Choosing the data type of a history, or explaining why none fits.


EXPECTED_VALUES = {
    **dict.fromkeys(("long-fork", "multi-register", "rw-register"), 'a list of ["r" or "w", key, value] as value'),
    "list-append": 'a list of ["r" or "append", key, value] as value',
    **dict.fromkeys(("register", "cas-register"), "cas [old new], or with keys [key [old new]] or [key old new]"),
    **dict.fromkeys(("set", "log", "broadcast"), "reads that return lists"),
    **dict.fromkeys(("queue", "drained-queue"), "drains that return lists"),
    "counter": "integers",
    "kv": "text",
    "bank": "transfer {from, to, amount} and read {account: balance}",
    "kafka": "Maelstrom's form of keys, offsets and messages",
}
"""The values that a data type requires, for error messages."""


def choose_data_type(
    path: Path, calls: list[Call], requested: str | None, checks: Sequence[str], *, has_keys: bool
) -> str:
    """Return the `requested` data type, or else the first one that fits the calls and supports `checks`.

    Raises BadInput if no data type fits, if the requested type does not fit, or if the history has only reads and could
    be of several types.
    """
    operations = {call.invoked.f for call in calls}
    # Each of three lists narrows the one before. The user may request any type that fits, but we guess only a likely
    # one (never a reentrant mutex), and prefer one that has the requested checks.
    fitting_types = []
    likely_types = []
    for type_name, data_type in DATA_TYPES.items():
        if data_type.accepts(calls, has_keys=has_keys):
            fitting_types.append(type_name)
            if data_type.is_likely(calls):
                likely_types.append(type_name)
    types_with_checks = [name for name in likely_types if set(checks) <= set(DATA_TYPES[name].checks)]
    best_guess = None
    if types_with_checks:
        best_guess = types_with_checks[0]
    elif likely_types:  # This type lacks a requested check. `_require_support` below tells the user which.
        best_guess = likely_types[0]

    reads_collections = operations == {"read"} and any(isinstance(call.result, dict | list) for call in calls)
    if requested is None and reads_collections and len(types_with_checks) > 1:
        # A read of a list or a map may come from a set or a bank, but also from a register, which can hold any value.
        # Only the updates would tell these types apart.
        raise BadInput(f"{path}: the history has only reads. Choose with --model: {', '.join(types_with_checks)}.")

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
        what = "transactions on lists or registers" if "serializable" in DATA_TYPES[type_name].checks else type_name
        raise BadInput(f"--check: {check} does not support {what}. It supports: {', '.join(supported)}.")


def _why_it_does_not_fit(name: str, operations: set[str]) -> str:
    supported = DATA_TYPES[name].operations
    if unsupported := sorted(operations - supported):
        return f"model {name} does not support {', '.join(unsupported)}. Valid: {', '.join(sorted(supported))}."
    needs = f", which needs {EXPECTED_VALUES[name]}" if name in EXPECTED_VALUES else ""
    return f"the values of the history do not fit model {name}{needs}."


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
