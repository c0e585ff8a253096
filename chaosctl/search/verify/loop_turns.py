"""Counts the turns of loops, on a Python that keeps the position of a loop in no object.

A node that waits in the first turn of `for timeout in (1, 1)` will retry, and one in the second turn will give up. Up
to Python 3.14, a fingerprint tells them apart by the loop's iterator. Since 3.15, a `for` or `yield from` over a
sequence has no iterator, but only a bare index, which nothing can read.

So we let `sys.monitoring` report each turn, and keep the count among the variables of the frame, as a debugger may
(PEP 667). After a `break` or an exception, the count stays until the loop starts again. That can give equal states two
fingerprints, which only costs time.
"""

import dis
import inspect
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType, FrameType
from typing import Any, NamedTuple

HAS_HIDDEN_POSITIONS = sys.version_info >= (3, 15)

TOOL_ID = 4
"""Our slot in `sys.monitoring`. Those of debuggers, coverage tools and profilers are 0 to 2."""
TOOL_NAME = "chaosctl verify"

_CAN_WAIT = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR

_monitoring: Any = getattr(sys, "monitoring", None)  # Python 3.11 has none.


class _Loops(NamedTuple):
    """The loops of a function. Each dict maps the offset of an instruction to the variable with its loop's count."""

    code: CodeType
    """Kept alive, so that no other code gets its `id`."""
    turns: dict[int, str]
    starts_and_ends: dict[int, str]


_loops_by_code_id: dict[int, _Loops] = {}  # Not by the code itself, which is slow to hash.


@contextmanager
def counting_turns() -> Iterator[None]:
    """Count the turns in all coroutines and generators, if this Python needs that and our slot is free."""
    if not HAS_HIDDEN_POSITIONS or _monitoring.get_tool(TOOL_ID):
        yield
        return
    events = _monitoring.events
    _monitoring.use_tool_id(TOOL_ID, TOOL_NAME)
    try:
        _monitoring.register_callback(TOOL_ID, events.PY_START, _on_first_use)
        _monitoring.register_callback(TOOL_ID, events.PY_RESUME, _on_first_use)
        _monitoring.register_callback(TOOL_ID, events.INSTRUCTION, _on_instruction)
        _monitoring.set_events(TOOL_ID, events.PY_START | events.PY_RESUME)
        _monitoring.restart_events()  # An earlier search has disabled them, one by one.
        yield
    finally:
        _monitoring.free_tool_id(TOOL_ID)
        _loops_by_code_id.clear()


def turn_counts(frame: FrameType) -> list[int] | None:
    """Return how many turns each loop of a waiting frame has begun, or None if they were not counted.

    The list is empty on a Python whose iterators tell that.
    """
    if not HAS_HIDDEN_POSITIONS:
        return []
    variables = _loops_of(frame.f_code).turns.values()
    is_counted = _monitoring.get_tool(TOOL_ID) == TOOL_NAME
    if variables and not is_counted:
        return None
    return [frame.f_locals.get(variable, 0) for variable in variables]


def _on_first_use(code: CodeType, _offset: int) -> object:
    if code.co_flags & _CAN_WAIT and _loops_of(code).turns:
        _monitoring.set_local_events(TOOL_ID, code, _monitoring.events.INSTRUCTION)
    return _monitoring.DISABLE


def _on_instruction(code: CodeType, offset: int) -> object:
    loops = _loops_of(code)
    if variable := loops.turns.get(offset):
        variables = sys._getframe(1).f_locals
        variables[variable] = variables.get(variable, 0) + 1
    elif variable := loops.starts_and_ends.get(offset):
        sys._getframe(1).f_locals.pop(variable, None)
    else:
        return _monitoring.DISABLE
    return None


def _loops_of(code: CodeType) -> _Loops:
    if id(code) not in _loops_by_code_id:
        _loops_by_code_id[id(code)] = _find_loops(code)
    return _loops_by_code_id[id(code)]


def _find_loops(code: CodeType) -> _Loops:
    """Find each `for`, which is GET_ITER and then FOR_ITER, and each `yield from`, which is GET_ITER and then SEND."""
    loops = _Loops(code, {}, {})
    start = None
    for instruction in dis.get_instructions(code):
        name = instruction.opname
        if name == "GET_ITER":
            start = instruction.offset
        elif name == "RETURN_GENERATOR":  # A generator expression starts its loop only once, before it has a frame.
            start = None
        elif name == "FOR_ITER" or (name == "SEND" and start is not None):
            variable = f"<turns at {instruction.offset}>"
            loops.turns[instruction.offset] = variable
            # An exhausted FOR_ITER skips the two bytes of the END_FOR to which it jumps.
            end = instruction.argval + 2 if name == "FOR_ITER" else instruction.argval
            loops.starts_and_ends[end] = variable
            if start is not None:
                loops.starts_and_ends[start] = variable
            start = None
    return loops
