"""How a fingerprint, by which the search recognises a node's state, reads an object of each type.

Every object is taken apart until only plain values are left. For example, the parts of a dict are its keys and values,
and the parts of a coroutine are the instruction at which it waits and all that it holds.
"""

import datetime as dt
import gc
import logging
import re
import types
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextvars import Context, ContextVar
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum
from functools import cache, partial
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
from chaosctl.node.points import PointTracker
from chaosctl.node.reporter import EventReporter
from chaosctl.node.requests import DuplicateFilter
from chaosctl.node.stepper import Stepper
from chaosctl.node.store import NodeStore, RoleStore
from chaosctl.node.tables import Tables
from chaosctl.node.wire import encode
from chaosctl.search.verify.loop_turns import turn_counts
from chaosctl.search.verify.machine import Machine
from chaosctl.search.verify.scope import CannotVerify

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


_PartsOf = Callable[[Any], Iterable[object]]


@dataclass(frozen=True, slots=True)
class TypeRule:
    """How to read the instances of one type."""

    tag: object
    """Stands for the type in a fingerprint."""
    parts_of: _PartsOf | None
    """Lists the parts of an instance, or raises InvisibleState. None if only the type counts."""
    is_mutable: bool
    """Whether sharing counts: two references to one list behave differently from two equal lists."""


@cache
def rule_for(kind: type) -> TypeRule:  # noqa: PLR0911 - one for each family of types.
    tag = (id(kind),)  # A tuple, so that no plain value can look like a tag.
    if issubclass(kind, WITHOUT_OWN_STATE):
        return TypeRule(tag, parts_of=None, is_mutable=False)
    if issubclass(kind, KNOWN_BY_IDENTITY):
        return TypeRule(tag, lambda value: (id(value),), is_mutable=False)
    if issubclass(kind, KNOWN_BY_REPR) or kind.__module__ in ("typing", "operator"):
        return TypeRule(tag, lambda value: (repr(value),), is_mutable=kind in (bytearray, count))
    # A Struct with `dict=True` may have attributes besides its fields, so it counts as an ordinary instance.
    if issubclass(kind, msgspec.Struct) and not kind.__struct_config__.dict:
        return TypeRule(tag, msgspec.structs.astuple, is_mutable=not kind.__struct_config__.frozen)
    if kind in _PARTS_BY_TYPE:
        is_mutable = kind not in (tuple, frozenset, types.MethodType, types.BuiltinMethodType)
        return TypeRule(tag, _PARTS_BY_TYPE[kind], is_mutable)
    if issubclass(kind, WITH_UNORDERED_DICTS):
        return TypeRule(tag, lambda value: map(_in_key_order, vars(value).values()), is_mutable=True)
    if issubclass(kind, Awaitable) and kind.__module__ == "builtins":  # Such as one step of an async generator.
        return TypeRule(tag, gc.get_referents, is_mutable=True)
    if issubclass(kind, Iterator) and kind.__module__ in ("builtins", "collections", "_collections"):
        return TypeRule(tag, _iterator_parts, is_mutable=True)
    return TypeRule(tag, _instance_reader(kind), is_mutable=not issubclass(kind, tuple))


def _instance_reader(kind: type) -> _PartsOf:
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
    A loop without an iterator is known by the count of its turns.
    """
    if frame is None:
        return []
    turns = turn_counts(frame)
    if turns is None:
        raise InvisibleState(owner)
    variables = frame.f_locals
    held = [part for part in gc.get_referents(owner) if part is not frame and part is not variables]
    return [frame.f_lasti, " ".join(sorted(variables)), *turns, *held]


def _iterator_parts(iterator: Iterator[object]) -> list[object]:
    """List the position of an iterator, which it gives to pickle, and the collection that it goes through."""
    try:
        position = iterator.__reduce__()[1:]
    except RuntimeError:  # Its dict or set has changed in size, so its next step will raise this too.
        position = ()
    except TypeError as error:
        raise InvisibleState(iterator) from error
    return [position, *gc.get_referents(iterator)]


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
