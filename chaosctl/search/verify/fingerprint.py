"""Tells whether two nodes are in the same state, by hashing every object that their code can reach.

That includes what a waiting coroutine holds: its variables, the iterators of its loops, and its open `with` blocks.
Two states that differ must never get one fingerprint, because the search would then skip runs. So an object whose
content we cannot see is an error. The other mistake is harmless: equal states with two fingerprints only cost time.

Variables of modules and classes belong to no node. `SharedVariables` notices when a pattern changes one.

To make a fingerprint, `_describe` flattens the objects into a list of plain values, called *words*, which we hash. For
example, `[1, "a"]` gives a tag for the type `list`, then 1, "a", and an end mark. `_rule_for` says what the *parts* of
each type are.
"""

import ctypes
import datetime as dt
import gc
import logging
import marshal
import re
import sys
import types
from collections import deque
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import Context, ContextVar
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from hashlib import blake2b
from io import IOBase
from itertools import count
from random import Random
from typing import Any

import msgspec

from chaosctl.node import causes
from chaosctl.node.calls import DirectBroker, RoleCalls
from chaosctl.node.clock import NodeClock
from chaosctl.node.dispatch import Dispatcher
from chaosctl.node.incarnation import Incarnation
from chaosctl.node.node import Node
from chaosctl.node.pattern import Pattern
from chaosctl.node.points import PointTracker
from chaosctl.node.reporter import EventReporter
from chaosctl.node.requests import DuplicateFilter
from chaosctl.node.stepper import Stepper
from chaosctl.node.store import NodeStore, RoleStore
from chaosctl.node.tables import Tables
from chaosctl.node.wire import encode
from chaosctl.search.verify.machine import Machine
from chaosctl.search.verify.scope import BoundedSystem, CannotVerify
from chaosctl.support.error_messages import user_files

PLAIN = frozenset({type(None), str, int, bytes, bool, float})

WITHOUT_OWN_STATE = (
    *(Machine, Stepper, Node, Incarnation, Dispatcher, RoleCalls, DirectBroker),  # `ModelMachine` lists their state.
    NodeClock,  # It never changes.
    *(PointTracker, EventReporter, logging.Logger),  # They serve only the logs.
)

KNOWN_BY_REPR = (
    *(Enum, range, slice, complex, bytearray, count, Decimal, dt.date, dt.timedelta, re.Pattern),
    *(msgspec.UnsetType, msgspec.json.Decoder, types.GenericAlias, types.UnionType, types.EllipsisType),
)

KNOWN_BY_IDENTITY = (type, types.CodeType, types.ModuleType, types.MethodDescriptorType)

WITH_UNORDERED_DICTS = (NodeStore, Tables, DuplicateFilter)
"""Classes whose dicts we sort, because no role can tell in which order their keys were added.

In any other dict, that order is a part of the state.
"""

LOG_VARIABLES = frozenset(value for value in vars(causes).values() if isinstance(value, ContextVar))
"""The context variables that only serve the logs, and so are left out of a fingerprint."""

IMMUTABLE_TYPE_FLAG = 1 << 8
"""Set in `__flags__` of the classes that are written in C, whose instances may have fields that Python cannot list."""

VALUE_BYTES = 16
"""The length of each half of a fingerprint. The first half hashes the values, and the second the order of all sets."""


class InvisibleState(CannotVerify):
    """A node holds an object whose content cannot be read."""

    def __init__(self, value: object) -> None:
        self._kind = f"{type(value).__module__}.{type(value).__qualname__}".removeprefix("builtins.")
        self._held = value
        self._place = ""

    def note_holder(self, holder: object) -> None:
        """Note an object that holds the unreadable value, even indirectly, so that the error can say where it is.

        This is called for each holder from the inside out. The first attribute or coroutine on the way names the place.
        """
        if self._place:
            return
        if isinstance(holder, types.CoroutineType) and holder.cr_frame is not None:
            self._place = f"{holder.cr_code.co_qualname} (line {holder.cr_frame.f_lineno})"
        for name, value in getattr(holder, "__dict__", {}).items():
            if value is self._held:
                self._place = f"{type(holder).__qualname__}.{name}"
        self._held = holder

    def __str__(self) -> str:
        return (
            f"{self._place} holds a {self._kind}, whose state the search cannot see. "
            "Keep that state in plain values, lists, dicts, sets or classes of your own."
        )


def fingerprint(roots: Iterable[object], shared_ids: Container[int] = ()) -> bytes:
    """Return a hash of all that these objects refer to, which is valid in this process. Raises InvisibleState.

    Objects normally count by their content. An object whose `id` is in `shared_ids` also counts by its identity, so
    that we can tell apart constants such as `IDLE, BUSY = object(), object()`.
    """
    words, visited = _describe(roots, shared_ids)
    layouts = [_layout_of(each) for each in visited if isinstance(each, set | frozenset)]
    return _hash(words) + _hash(layouts)


def _hash(words: list[Any]) -> bytes:
    # We use version 2 of marshal's format, because the output of later versions depends on reference counts.
    return blake2b(marshal.dumps(words, 2), digest_size=VALUE_BYTES).digest()


def _describe(roots: Iterable[object], shared_ids: Container[int]) -> tuple[list[object], list[object]]:
    """Walk all that `roots` refer to. Return the words to hash, and the mutable objects and frozensets on the way."""
    words: list[object] = []
    add = words.append
    numbers: dict[int, int] = {}
    visited = []  # Keeps temporary objects alive, so that no other one gets the same `id`.

    def walk(values: Iterable[object]) -> None:
        for value in values:
            kind: type = type(value)
            if kind in PLAIN:
                add(value)
                continue
            tag, parts_of, is_mutable = _rule_for(kind)
            if is_mutable:
                # For an object that we have met before, we add only its number. Two references to one list behave
                # differently from two equal lists, so they need different words.
                if id(value) in numbers:
                    add([numbers[id(value)]])
                    continue
                numbers[id(value)] = len(numbers)
                visited.append(value)
                if id(value) in shared_ids:
                    tag = (id(value),)
            elif kind is frozenset:
                visited.append(value)
            add(tag)
            if parts_of is not None:
                try:
                    walk(parts_of(value))
                except InvisibleState as error:
                    error.note_holder(value)
                    raise
        add(...)  # Marks the end, so that [[1], 2] differs from [[1, 2]].

    try:
        walk(roots)
    except RecursionError as error:
        raise CannotVerify("The state of a node is nested too deeply to compare it.") from error
    return words, visited


class SharedVariables:
    """The variables of the user's modules and classes, as they were when this object was made.

    All nodes of a search share them, and they outlast crashes and runs. If one changes, neither a pass nor a violation
    says anything about real processes.
    """

    def __init__(self, scope: BoundedSystem) -> None:
        role_classes = scope.pattern.role_classes(scope.settings.broken).values()
        role_modules = {role.__module__ for role in role_classes}
        self._modules = [
            module
            for name, module in list(sys.modules.items())
            if name in role_modules or getattr(module, "__dict__", {}).get("__file__") in user_files
        ]
        self._before = self._fingerprints()
        _, objects = _describe((value for name, value in self._variables() if name in self._before), ())
        self.objects_by_id = {id(each): each for each in objects}
        """The objects that these variables refer to, which are the `shared_ids` for `fingerprint`."""

    def require_unchanged(self) -> None:
        """Raise CannotVerify with the name of a variable that has changed."""
        for name, value in self._variables():
            # An iterator that we could not read has no fingerprint, but each use would change it. An open file is an
            # iterator too, and is allowed.
            if isinstance(value, Iterator) and not isinstance(value, IOBase) and name not in self._before:
                raise CannotVerify(f"{name} is an iterator that all nodes share. Keep it in an attribute of the role.")
        for name, now in self._fingerprints().items():
            if self._before.get(name) != now:
                raise CannotVerify(
                    f"The pattern changes {name}, which belongs to no node, so the search cannot see that state. "
                    "Keep it in an attribute of the role."
                )

    def _fingerprints(self) -> dict[str, bytes]:
        fingerprints = {}
        for name, value in self._variables():
            # Skip the values that we cannot read, such as an imported function in C. `StateSpace.audit` covers them.
            with suppress(CannotVerify):
                fingerprints[name] = fingerprint([value])
        return fingerprints

    def _variables(self) -> Iterator[tuple[str, object]]:
        for module in self._modules:
            owners: dict[str, Any] = {"": module}
            for value in vars(module).values():
                if isinstance(value, type) and value.__module__ == module.__name__ and not issubclass(value, Enum):
                    owners[f"{value.__name__}."] = value
            for prefix, owner in owners.items():
                for name, value in vars(owner).items():
                    if not name.startswith("__") and not isinstance(value, Pattern):
                        yield f"{prefix}{name} in {module.__file__}", value


# How each type is read.


_PartsOf = Callable[[Any], Iterable[object]]


@cache
def _rule_for(kind: type) -> tuple[object, _PartsOf | None, bool]:  # noqa: PLR0911 - one for each family of types.
    """Return the tag of a type, a function that lists the parts of an instance, and whether instances are mutable."""
    tag = (id(kind),)  # A tuple, so that no plain value can look like a tag.
    if issubclass(kind, WITHOUT_OWN_STATE):
        return tag, None, False
    if issubclass(kind, KNOWN_BY_IDENTITY):
        return tag, lambda value: (id(value),), False
    if issubclass(kind, KNOWN_BY_REPR) or kind.__module__ in ("typing", "operator"):
        return tag, lambda value: (repr(value),), kind in (bytearray, count)
    # A Struct with `dict=True` may have attributes besides its fields, so it counts as an ordinary instance.
    if issubclass(kind, msgspec.Struct) and not kind.__struct_config__.dict:
        return tag, msgspec.structs.astuple, not kind.__struct_config__.frozen
    if kind in _PARTS_BY_TYPE:
        return tag, _PARTS_BY_TYPE[kind], kind not in (tuple, frozenset, types.MethodType, types.BuiltinMethodType)
    if issubclass(kind, WITH_UNORDERED_DICTS):
        return tag, lambda value: map(_in_key_order, vars(value).values()), True
    if issubclass(kind, Awaitable) and kind.__module__ == "builtins":  # Such as one step of an async generator.
        return tag, gc.get_referents, True
    if issubclass(kind, Iterator) and kind.__module__ in ("builtins", "collections", "_collections"):
        return tag, _iterator_parts, True
    return tag, _instance_rule(kind), not issubclass(kind, tuple)


def _instance_rule(kind: type) -> _PartsOf:
    """Return a function that lists the attributes of an instance, and the content of its built-in base class."""
    known_base = next((base for base in kind.__mro__ if base in _PARTS_BY_TYPE), None)
    # A base class in C whose instances are larger than a bare `object` keeps data where Python cannot list it.
    has_hidden_fields = any(
        base.__flags__ & IMMUTABLE_TYPE_FLAG and base.__basicsize__ > object.__basicsize__ for base in kind.__mro__
    )
    slots = []
    for base in kind.__mro__:
        for name, member in vars(base).items():
            if isinstance(member, types.MemberDescriptorType) and not name.startswith("__"):
                slots.append(name)

    def parts(value: object) -> list[object]:
        if has_hidden_fields and known_base is None:
            raise InvisibleState(value)
        attributes = getattr(value, "__dict__", {})
        found = [" ".join(attributes), *attributes.values()]
        for name in slots:
            found.append(getattr(value, name, ...))  # `...` stands for a slot that is not set.
        if known_base is not None:
            found += _PARTS_BY_TYPE[known_base](value)
        return found

    return parts


def _frame_parts(owner: object, frame: types.FrameType | None) -> list[object]:
    """List where a coroutine or generator waits, and what it holds.

    It holds more than its variables: its stack has the iterators of its loops. The garbage collector lists both.
    """
    if frame is None:
        return []
    variables = frame.f_locals
    held = [part for part in gc.get_referents(owner) if part is not frame and part is not variables]
    return [frame.f_lasti, " ".join(sorted(variables)), *held]


def _iterator_parts(iterator: Iterator[object]) -> list[object]:
    """List the position of an iterator, which it gives to pickle, and the collection that it goes through."""
    try:
        position = iterator.__reduce__()[1:]
    except RuntimeError:  # Its dict or set has changed in size, so its next step will raise this too.
        position = ()
    except TypeError as error:
        raise InvisibleState(iterator) from error
    return [position, *gc.get_referents(iterator)]


class _SetObject(ctypes.Structure):
    """CPython's `PySetObject`. Each slot of its `table` has two words: the address of an element, and its hash."""

    _fields_ = (
        ("header", ctypes.c_char * object.__basicsize__),
        ("fill", ctypes.c_ssize_t),
        ("used", ctypes.c_ssize_t),
        ("mask", ctypes.c_ssize_t),
        ("table", ctypes.POINTER(ctypes.c_ssize_t)),
        ("hash", ctypes.c_ssize_t),
        ("finger", ctypes.c_ssize_t),
    )


def _layout_of(members: AbstractSet[object]) -> list[int]:
    """Return where a set keeps its elements, which decides their order now and after each later change.

    Equal sets can iterate in different orders. For example, 0 and 8 hash to the same slot, so their order depends on
    which was added first. Even after one of them is removed, the other stays in the slot that it got. Python has no way
    to ask for the slots, so we read the set's memory.
    """
    inside = _SetObject.from_address(id(members))
    slot_count = inside.mask + 1
    is_power_of_two = slot_count & (slot_count - 1) == 0
    if inside.used != len(members) or not is_power_of_two:  # This Python has another `PySetObject`.
        raise InvisibleState(members)
    addresses = inside.table[0 : 2 * slot_count : 2] if inside.fill else []  # `fill` counts the slots ever used.
    # A slot is False if it is empty, True if its element was removed, and otherwise the element's rank, from 2.
    ranks = {id(member): rank for rank, member in enumerate(sorted(members, key=repr), 2)}
    slots = [ranks.get(address, bool(address)) for address in addresses]
    return [inside.finger, *slots]  # `finger` is the slot at which `pop` begins to look.


def _cached_function_parts(function: Any) -> list[object]:
    """Return the identity of a cached function, or raise InvisibleState if it is a local function or a bound method.

    The cache of such a function belongs to the state of a node, and Python cannot list its entries.
    """
    if "<locals>" in getattr(function, "__qualname__", "<locals>") or hasattr(function.__wrapped__, "__self__"):
        raise InvisibleState(function)
    return [id(function)]


def _context_parts(context: Context) -> list[object]:
    variables = sorted((variable for variable in context if variable not in LOG_VARIABLES), key=id)
    return [(id(variable), context[variable]) for variable in variables]


_PARTS_BY_TYPE: dict[type, _PartsOf] = {
    **dict.fromkeys((tuple, list), iter),
    **dict.fromkeys((set, frozenset), partial(sorted, key=repr)),
    **dict.fromkeys((types.CellType, type({}.keys()), type({}.values()), type({}.items())), gc.get_referents),
    **dict.fromkeys((types.MappingProxyType, types.SimpleNamespace), gc.get_referents),
    str: lambda text: (str.__repr__(text),),
    int: lambda number: (int.__repr__(number),),
    dict: lambda mapping: (*mapping, *mapping.values()),
    deque: lambda queue: (queue.maxlen, *queue),
    msgspec.Raw: lambda raw: (bytes(raw),),
    BaseException: lambda error: error.args,
    Random: lambda random: (hash(random.getstate()),),
    Context: _context_parts,
    type(cache(int)): _cached_function_parts,  # The class of cached functions has no public name.
    RoleStore: lambda store: [value for value in vars(store).values() if type(value) is str],  # Identifies its role.
    partial: lambda call: (call.func, call.args, call.keywords),
    types.FunctionType: lambda function: (
        id(function.__code__),
        function.__closure__,
        function.__defaults__,
        function.__kwdefaults__,
        function.__dict__ or None,
    ),
    types.MethodType: lambda method: (method.__func__, method.__self__),
    types.BuiltinMethodType: lambda method: (method.__name__, method.__self__),
    types.CoroutineType: lambda coroutine: _frame_parts(coroutine, coroutine.cr_frame),
    types.GeneratorType: lambda generator: _frame_parts(generator, generator.gi_frame),
    types.AsyncGeneratorType: lambda generator: _frame_parts(generator, generator.ag_frame),
    types.TracebackType: lambda _traceback: (),
}


def _in_key_order(value: object) -> object:
    """Return a dict as sorted JSON, without the empty dicts that a lookup leaves in it, and anything else as it is."""
    if not isinstance(value, dict):
        return value
    return encode({key: item for key, item in value.items() if item != {}})
