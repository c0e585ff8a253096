"""Finds the messages, events and points that a pattern uses, so that the triggers of faults can be validated.

A trigger starts a fault when a node sends a message, emits an event, or reaches a point such as `store.sync("vote")`.
A trigger such as `when = { message = "prepear" }` would never fire, and should be an error before the run starts. But
patterns share message classes and do not list the ones they use. So this module works in two steps:

- `_reachable_objects` starts at the role classes and follows the global names in their code. The classes of messages
  and events are among the objects that it reaches.
- Points, and events without a class, are only strings in calls. `_reachable_calls` parses the source of the reached
  classes and functions to find those. It sees only literals, and misses names that the code computes.
"""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import lru_cache
from importlib.machinery import SourceFileLoader
from types import CodeType, FunctionType, ModuleType
from typing import TypeVar

from chaosctl.node.event import Event
from chaosctl.node.messages import Error, Message
from chaosctl.node.role import Role
from chaosctl.node.wire import tag_of
from chaosctl.support.error_messages import user_files

T = TypeVar("T")
Tagged = TypeVar("Tagged", Message, Event)

POINT_POSITIONS = {
    "sync": 0,
    "transaction": 0,
    "prepare": 0,
    "commit_prepared": 1,
    "rollback_prepared": 1,
    "publish": 3,
}
"""The storage methods, each with the position of its argument `point`.

If a call omits that argument, its point is named after the method.
"""


@lru_cache(maxsize=256)
def message_types(roles: tuple[type[Role], ...]) -> tuple[str, ...]:
    """Return the sorted types of the messages that these roles refer to, and "error"."""
    message_classes = _reachable_subclasses(roles, Message) | {Error}
    return tuple(sorted(map(tag_of, message_classes)))


@lru_cache(maxsize=256)
def event_names(roles: tuple[type[Role], ...]) -> tuple[str, ...]:
    """Return the sorted names of the events that these roles refer to by class, or emit by name."""
    event_classes = _reachable_subclasses(roles, Event) - {Event}
    events = set(map(tag_of, event_classes))
    for call in _reachable_calls(roles):
        match call:
            case ast.Call(func=ast.Attribute(attr="emit"), args=[event, *_]):  # self.emit("voted")
                events.update(_string_literals(event))
            case ast.Call(args=[ast.Attribute(attr="emit"), event, *_]):  # partial(self.emit, "voted")
                events.update(_string_literals(event))
    return tuple(sorted(events))


def captions(roles: tuple[type[Role], ...], base: type[Tagged]) -> dict[str, str]:
    """Return the captions of these roles' messages or events, by name. `base` is `Message` or `Event`.

    A caption is the text that diagrams show for a message or event. Classes without a caption are left out.
    """
    return {name: each.caption for name, each in classes_by_name(roles, base).items() if each.caption}


def classes_by_name(roles: tuple[type[Role], ...], base: type[Tagged]) -> dict[str, type[Tagged]]:
    """Return the classes of these roles' messages or events, sorted by name. `base` is `Message` or `Event`.

    If a class and its subclass have the same name, the result has the subclass.
    """
    # A subclass has a longer `__mro__`, so it comes after its base.
    classes = sorted(_reachable_subclasses(roles, base), key=lambda each: (tag_of(each), len(each.__mro__), str(each)))
    return {tag_of(each): each for each in classes}


def periodic_types(roles: tuple[type[Role], ...]) -> tuple[str, ...]:
    """Return the sorted types of the heartbeats and polls of these roles."""
    return tuple(sorted(tag_of(each) for each in _reachable_subclasses(roles, Message) if each.is_periodic))


def disk_points(*roles: type[Role]) -> tuple[str, ...]:
    """Return the sorted names of the points at which these roles write to a store, database or broker."""
    points: set[str] = set()
    for call in _reachable_calls(roles):
        match call.func:
            case ast.Attribute(value=ast.Name(id="self")):
                continue  # The role's own method, such as a proposer's `prepare`.
            case ast.Attribute(attr=method) if method in POINT_POSITIONS:
                points.update(_points_of(call, method))
    return tuple(sorted(points))


# Reading the source.


def _reachable_calls(roles: tuple[type[Role], ...]) -> Iterator[ast.Call]:
    """Yield all calls in the source of these roles and of what they use."""
    for item in _reachable_objects(roles):
        if isinstance(item, type | FunctionType):
            yield from _calls_by_definition(sys.modules[item.__module__]).get(item.__qualname__, ())


@lru_cache(maxsize=256)
def _calls_by_definition(module: ModuleType) -> dict[str, list[ast.Call]]:
    """Return the calls in each class and function of a module."""
    # When a run is sent to another machine, the user's files are not on that machine's disk, where `inspect` looks for
    # the source. So we ask the module's loader first.
    loader = module.__loader__
    source = loader.get_source(module.__name__) if isinstance(loader, SourceFileLoader) else None
    body = ast.parse(source or inspect.getsource(module)).body
    calls = {}
    for definition in body:
        if isinstance(definition, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            calls[definition.name] = [node for node in ast.walk(definition) if isinstance(node, ast.Call)]
    return calls


def _points_of(call: ast.Call, method: str) -> list[str]:
    """Return the names that a call of a storage method may give its `point`: by keyword, by position or by default."""
    for keyword in call.keywords:
        if keyword.arg == "point":
            return list(_string_literals(keyword.value))
    position = POINT_POSITIONS[method]
    if position < len(call.args):
        return list(_string_literals(call.args[position]))
    return [method.replace("_", "-")]


def _string_literals(value: ast.expr) -> Iterator[str]:
    """Yield the value of a string literal, or both values of `"a" if x else "b"`."""
    branches = [value.body, value.orelse] if isinstance(value, ast.IfExp) else [value]
    for branch in branches:
        if isinstance(branch, ast.Constant) and isinstance(branch.value, str):
            yield branch.value


# Following references from the roles.


def _reachable_subclasses(roles: tuple[type[Role], ...], base: type[T]) -> set[type[T]]:
    return {item for item in _reachable_objects(roles) if isinstance(item, type) and issubclass(item, base)}


@lru_cache(maxsize=256)
def _reachable_objects(roles: tuple[type[Role], ...]) -> list[object]:
    """Return the roles and all that they refer to, transitively, except libraries and `chaosctl.node`."""
    packages = {role.__module__.partition(".")[0] for role in roles} | {"chaosctl"}
    seen: dict[int, object] = {}  # By `id`, because some of the objects cannot be hashed.
    stack: list[object] = list(roles)
    while stack:
        item = stack.pop()
        if id(item) in seen or not _is_pattern_code(item, packages):
            continue
        seen[id(item)] = item
        stack += _references(item)
    return list(seen.values())


def _is_pattern_code(item: object, packages: set[str]) -> bool:
    """Return whether an object is defined in one of these packages, or in a file of the user.

    `chaosctl.node` does not count. Every role refers to it, but its own messages and syncs are not the pattern's.
    """
    module = str(getattr(item, "__module__", ""))
    if module.startswith("chaosctl.node."):
        return False
    is_users_file = getattr(sys.modules.get(module), "__file__", None) in user_files
    return is_users_file or module.partition(".")[0] in packages


def _references(item: object) -> Iterator[object]:
    """Yield the bases and members of a class, or the globals and annotations of a function."""
    if isinstance(item, type):
        yield from item.__mro__[1:]
        for member in vars(item).values():
            function = getattr(member, "__func__", member)  # Unwraps a class method.
            yield getattr(member, "fget", function)  # Unwraps a property.
    elif isinstance(item, FunctionType):
        names = set(_names_in(item.__code__))
        for value in (item.__globals__.get(name) for name in names):
            if isinstance(value, ModuleType):
                # For `messages.Place`, compiled code lists "messages" and "Place" as two unrelated names. So we try
                # each name of the function as an attribute of the module.
                yield from (getattr(value, name) for name in names if hasattr(value, name))
            else:
                yield value
        yield from item.__annotations__.values()


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the global and attribute names that compiled code uses, including those of its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
