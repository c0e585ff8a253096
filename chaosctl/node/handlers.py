"""Finds the message handlers of roles by their names and annotations, and rejects malformed ones.

A handler is an async method that is named after the type of its one argument:

    async def on_prepare(self, prepare: Prepare) -> None: ...

The roles of a node share one address, so only the type of a message decides which role gets it. That is why no two
roles may handle the same type.

The validation of an experiment uses this module to report a mistake before the run. Each node uses it to build the
table by which it dispatches messages.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple, get_type_hints

from chaosctl.node.messages import CONTROL_MESSAGES, Error, Init, InitOk, Message
from chaosctl.node.role import Role
from chaosctl.node.wire import (
    Envelope,
    envelope_decoder,
    tag_of,
)
from chaosctl.support.errors import BadInput

SPECIAL_HANDLERS = frozenset({"on_operator", "on_error"})
"""Methods that start with `on_`, but that the node calls by other rules.

`on_operator` takes a command and its arguments instead of a message. `on_error` may exist in several roles.
"""

RESERVED_MESSAGES = (Init, InitOk, Error, *CONTROL_MESSAGES)
"""Messages that the node itself understands."""


class HandlerMethod(NamedTuple):
    """The `on_<type>` method that handles a message class."""

    role: type[Role]
    name: str


class HandlerTable(NamedTuple):
    """The messages that a set of roles accepts."""

    decode: Callable[[bytes], Envelope]
    """Decodes a line whose message these roles, or the node itself, can handle."""
    tags: frozenset[str]
    """The `type` strings that `decode` knows."""
    handlers: Mapping[type[Message], HandlerMethod]


@lru_cache(maxsize=256)  # Reading annotations is slow, and a sweep starts thousands of equal nodes.
def handler_table(roles: tuple[type[Role], ...]) -> HandlerTable:
    """Collect the handlers of these roles. Raises BadInput if one is malformed, or if two handle the same type."""
    handlers: dict[type[Message], HandlerMethod] = {}
    for role in roles:
        for message_class, name in handler_names(role).items():
            if message_class in handlers:
                role_names = f"{handlers[message_class].role.__name__} and {role.__name__}"
                raise BadInput(f'the roles {role_names} both handle messages of type "{tag_of(message_class)}"')
            handlers[message_class] = HandlerMethod(role, name)

    message_classes: tuple[type[Message], ...] = (*handlers, *RESERVED_MESSAGES)
    return HandlerTable(
        decode=envelope_decoder(message_classes), tags=frozenset(map(tag_of, message_classes)), handlers=handlers
    )


def handler_names(role: type[Role]) -> dict[type[Message], str]:
    """Return the name of a role's handler for each message class. Raises BadInput if a handler is malformed."""
    names = sorted(name for name in dir(role) if name.startswith("on_") and name not in SPECIAL_HANDLERS)
    return {_message_class_of(role, name): name for name in names}


def _message_class_of(role: type[Role], name: str) -> type[Message]:
    """Return the message class that a role's handler takes. Raises BadInput if the handler is malformed."""
    qualified_name = f"{role.__module__}.{role.__qualname__}.{name}"
    function = getattr(role, name)
    if not inspect.iscoroutinefunction(function):
        raise BadInput(f"{qualified_name} must be an async method")

    parameters = list(inspect.signature(function).parameters)[1:]  # Without `self`.
    message_class: Any = get_type_hints(function).get(parameters[0]) if len(parameters) == 1 else None
    if not (isinstance(message_class, type) and issubclass(message_class, Message)):
        raise BadInput(f"{qualified_name} must take one message, annotated with its class")

    tag = tag_of(message_class)
    if name != f"on_{tag}":
        raise BadInput(f'{qualified_name} takes {message_class.__name__}, whose type is "{tag}": call it on_{tag}')
    if tag in map(tag_of, RESERVED_MESSAGES):
        raise BadInput(f'{qualified_name}: the type "{tag}" belongs to the node itself')
    return message_class
