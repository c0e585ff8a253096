"""Finds the messages, events and points that a pattern uses, so that the triggers of faults can be validated.

Patterns share message classes and do not list the ones they use. So this module starts at the role classes, follows the
global names in their code, and inspects the classes and functions that it reaches.
"""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import lru_cache
from importlib.machinery import SourceFileLoader
from types import CodeType, FunctionType, ModuleType

from chaosctl.errors import own_files
from chaosctl.events import Event
from chaosctl.node.messages import Error, Message
from chaosctl.node.role import Role
from chaosctl.node.wire import tag_of

POINT_CALLS = {
    "sync": "sync",
    "transaction": "transaction",
    "prepare": "prepare",
    "commit_prepared": "commit-prepared",
    "rollback_prepared": "rollback-prepared",
    "publish": "publish",
}
"""Storage methods that have named points, and the default name of each point."""


@lru_cache(maxsize=256)
def message_types(roles: tuple[type[Role], ...]) -> tuple[str, ...]:
    """Return the sorted types of the messages that these roles refer to, and "error"."""
    kinds = {item for item in _reachable(roles) if isinstance(item, type) and issubclass(item, Message)}
    return tuple(sorted(tag_of(kind) for kind in kinds | {Error}))


@lru_cache(maxsize=256)
def event_names(roles: tuple[type[Role], ...]) -> tuple[str, ...]:
    """Return the sorted names of the events that these roles refer to by class, or emit by name."""
    kinds = {item for item in _reachable(roles) if isinstance(item, type) and issubclass(item, Event)}
    events = {tag_of(kind) for kind in kinds - {Event}}
    for call in _calls(roles):
        match call:
            case ast.Call(func=ast.Attribute(attr="emit"), args=[event, *_]):  # self.emit("voted")
                events.update(_strings(event))
            case ast.Call(args=[ast.Attribute(attr="emit"), event, *_]):  # partial(self.emit, "voted")
                events.update(_strings(event))
    return tuple(sorted(events))


def disk_points(*roles: type[Role]) -> tuple[str, ...]:
    """Return the sorted names of the points at which these roles write to a store, database or broker."""
    points: set[str] = set()
    for call in _calls(roles):
        match call.func:
            case ast.Attribute(value=ast.Name(id="self")):
                continue  # The role's own method, such as a proposer's `prepare`.
            case ast.Attribute(attr="sync" | "transaction") if call.args:
                points.update(_strings(call.args[0]))
            case ast.Attribute(attr=method) if method in POINT_CALLS:
                points.add(POINT_CALLS[method])
    return tuple(sorted(points))


def _calls(roles: tuple[type[Role], ...]) -> Iterator[ast.Call]:
    """Return all calls in the source of these roles and of what they use."""
    for item in _reachable(roles):
        if isinstance(item, type | FunctionType):
            yield from _calls_of(sys.modules[item.__module__]).get(item.__qualname__, ())


@lru_cache(maxsize=256)
def _calls_of(module: ModuleType) -> dict[str, list[ast.Call]]:
    """Return the calls in each class and function of a module."""
    loader = module.__loader__  # On another machine, only the loader has the user's files.
    source = loader.get_source(module.__name__) if isinstance(loader, SourceFileLoader) else None
    body = ast.parse(source or inspect.getsource(module)).body
    return {
        definition.name: [node for node in ast.walk(definition) if isinstance(node, ast.Call)]
        for definition in body
        if isinstance(definition, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
    }


def _strings(value: ast.expr) -> Iterator[str]:
    """Yield the value of a string literal, or both values of `"a" if x else "b"`."""
    branches = [value.body, value.orelse] if isinstance(value, ast.IfExp) else [value]
    for branch in branches:
        if isinstance(branch, ast.Constant) and isinstance(branch.value, str):
            yield branch.value


def _reachable(roles: tuple[type[Role], ...]) -> list[object]:
    """Return the roles and all that they refer to, transitively, except libraries and `chaosctl.node`."""
    packages = {role.__module__.partition(".")[0] for role in roles} | {"chaosctl"}
    seen: dict[int, object] = {}
    stack: list[object] = list(roles)
    while stack:
        item = stack.pop()
        module = str(getattr(item, "__module__", ""))
        is_own = getattr(sys.modules.get(module), "__file__", None) in own_files
        is_library = not is_own and module.partition(".")[0] not in packages
        if id(item) in seen or is_library or module.startswith("chaosctl.node."):
            continue
        seen[id(item)] = item
        stack += _references(item)
    return list(seen.values())


def _references(item: object) -> Iterator[object]:
    """Yield the bases and members of a class, or the globals and annotations of a function."""
    if isinstance(item, type):
        yield from item.__mro__[1:]
        for member in vars(item).values():
            yield getattr(member, "fget", getattr(member, "__func__", member))  # Unwraps properties and class methods.
    elif isinstance(item, FunctionType):
        names = set(_names_in(item.__code__))
        for value in (item.__globals__.get(name) for name in names):
            if isinstance(value, ModuleType):  # A reference such as `messages.Place`.
                yield from (getattr(value, name) for name in names if hasattr(value, name))
            else:
                yield value
        yield from item.__annotations__.values()


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
