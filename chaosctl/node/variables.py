"""Records what the roles of a node show with `Role.variables`, for invariants and reports.

A *step* is what one task does until it waits or ends. After each, the node encodes its variables, and reports how they
differ from before. A list or dict that grows therefore costs the recording only its new items:

    {"edits": [{"path": ["view"], "value": 2}, {"path": ["log"], "value": ["write"], "is_at_end": true}]}

This event leaves the node *before* all other output of its step. Real processes have no common instant, but all their
lines pass through the runner. So the runner knows what a node has become before another node can react to it, and each
prefix of its log is a state that the system could have had (a consistent cut).
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any, TypeVar

import msgspec

from chaosctl.node.event import Event, fields_of
from chaosctl.node.host import Host
from chaosctl.node.role import Role
from chaosctl.node.shapes import Shape
from chaosctl.node.wire import encode, tag_of
from chaosctl.support.error_messages import place_of

MAX_VARIABLES_BYTES = 32 * 1024
"""The JSON of one node's variables. Beyond it, the node stops showing them.

A role may change any item of a list in place, so each step must look at all of them, and an invariant usually does too.
Without a limit, the time of a run would grow with the square of its log.
"""

EncodedVariables = dict[str, bytes]
"""Each variable as JSON. That is a copy, which the role cannot change afterwards."""


class Edit(msgspec.Struct, omit_defaults=True):
    """Sets or deletes what is at `path`. In a list, it may instead replace `removed` items by those in `value`."""

    path: Annotated[tuple[str | int, ...], msgspec.Meta(min_length=1)]
    """The name of a variable, and then keys and indexes within it."""
    value: Any = None
    is_deleted: bool = False
    start: int | None = None
    """The index of the first replaced item. An edit that only appends needs none."""
    removed: int = 0
    is_at_end: bool = False
    """Whether the list has no items after the replaced ones."""

    @property
    def replaces_items(self) -> bool:
        return self.is_at_end or self.start is not None


class VariablesChanged(Event):
    """What a step has done to the variables of its node."""

    edits: list[Edit] = []  # noqa: RUF012 - msgspec copies it.
    is_first: bool = False
    """Whether the node has just started, so that the edits set all its variables."""
    is_starting: bool = False
    """Whether the node has sent something during `Role.start`, which its earlier variables may not explain."""
    too_large: str = ""
    """The largest variable, if together they exceed MAX_VARIABLES_BYTES. This is the node's last such event."""


VARIABLES_CHANGED = tag_of(VariablesChanged)

Method = TypeVar("Method", bound=Callable[..., dict[str, Any]])
_UNRECORDED: set[object] = {Role.variables}


def only_in_play(variables: Method) -> Method:
    """Mark a `variables` that no invariant reads. Only a game then calls it, so that it costs other runs nothing."""
    _UNRECORDED.add(variables)
    return variables


def records_variables(role: type[Role]) -> bool:
    return role.variables not in _UNRECORDED


def encode_variables(roles: Iterable[Role]) -> EncodedVariables:
    """Return the variables of a node's roles. Raises TypeError, with the line of `variables`, if they are invalid."""
    encoded: EncodedVariables = {}
    for role in roles:
        method = type(role).variables
        variables: object = method(role)
        if not isinstance(variables, dict):
            raise TypeError(f"{place_of(method)}: variables() must return a dict, not {type(variables).__name__}")
        for name, value in variables.items():
            if isinstance(value, Shape):
                continue
            if not isinstance(name, str) or name in encoded:
                raise TypeError(f"{place_of(method)}: {name!r} must be a string that no other role of the node exposes")
            try:
                encoded[name] = encode(value)
            except (TypeError, ValueError, RecursionError) as error:
                why = "write str(key) in its dicts" if "str keys" in str(error) else error
                raise TypeError(f'{place_of(method)}: the variable "{name}" is not JSON-serializable: {why}') from None
    return encoded


class VariableRecorder:
    """Stands between a node and its host, and holds back the output of each step until the step has ended.

    `read` returns None while the roles are starting. `emit` takes the fields of an event, and calls `transmit`.
    """

    def __init__(
        self, host: Host, read: Callable[[], EncodedVariables | None], emit: Callable[[dict[str, Any]], None]
    ) -> None:
        self._host = host
        self._read = read
        self._emit = emit
        self._held: list[bytes] = []
        self._recorded: EncodedVariables | None = None
        self._has_reported_start = False
        self._is_too_large = False

    def transmit(self, line: bytes) -> None:
        self._held.append(line)

    def is_drained(self) -> bool:
        return not self._held and self._host.is_drained()

    async def crash(self, why: str) -> None:
        """Crash in the middle of a step. What the step has sent may arrive, so its variables must be known too."""
        self.end_step()
        await self._host.crash(why)

    def end_step(self) -> None:
        """Send how the variables have changed, and then the output of the step."""
        if not self._is_too_large and (change := self._change()):
            self._emit({name: value for name, value in fields_of(change).items() if value})
            self._held.insert(0, self._held.pop())
        self.release()

    def release(self) -> None:
        """Send the lines that are held back."""
        lines, self._held = self._held, []
        for line in lines:
            self._host.transmit(line)

    def _change(self) -> VariablesChanged | None:
        before, now = self._recorded, self._read()
        if now is None:
            if self._has_reported_start or not self._held:
                return None
            self._has_reported_start = True
            return VariablesChanged(is_starting=True)
        if now == before:
            return None
        self._recorded = now
        if sum(map(len, now.values())) > MAX_VARIABLES_BYTES:
            self._is_too_large = True
            return VariablesChanged(too_large=max(now, key=lambda name: len(now[name])))
        return VariablesChanged(list(_edits_of_variables(before or {}, now)), is_first=before is None)


def _edits_of_variables(before: EncodedVariables, now: EncodedVariables) -> Iterator[Edit]:
    decode = msgspec.json.decode
    yield from (Edit((name,), is_deleted=True) for name in before if name not in now)
    for name, new in now.items():
        old = before.get(name)
        if old is None:
            yield Edit((name,), decode(new))
        elif old.startswith(b"[") and new.startswith(old[:-1] + b","):  # A log has grown. Decode only its new items.
            yield Edit((name,), decode(b"[" + new[len(old) :]), is_at_end=True)
        elif new != old:
            yield from _edits((name,), decode(old), decode(new))


def _edits(path: tuple[str | int, ...], old: Any, new: Any) -> Iterator[Edit]:
    """Yield what turns one JSON value into another."""
    if isinstance(old, dict) and isinstance(new, dict):
        yield from (Edit((*path, key), is_deleted=True) for key in old if key not in new)
        for key, value in new.items():
            if key not in old:
                yield Edit((*path, key), value)
            elif value != old[key]:
                yield from _edits((*path, key), old[key], value)
    elif isinstance(old, list) and isinstance(new, list):
        start = _common_length(old, new)
        kept_end = _common_length(old[start:][::-1], new[start:][::-1])
        removed, added = old[start : len(old) - kept_end], new[start : len(new) - kept_end]
        if len(removed) == len(added) == 1:
            yield from _edits((*path, start), removed[0], added[0])
        elif removed or added:
            yield Edit(path, added, start=start, removed=len(removed), is_at_end=not kept_end)
    else:
        yield Edit(path, new)


def _common_length(old: list[Any], new: list[Any]) -> int:
    """Return how many items at the beginning are equal."""
    if new[: len(old)] == old:
        return len(old)
    return next((index for index, (was, now) in enumerate(zip(old, new, strict=False)) if was != now), len(new))
