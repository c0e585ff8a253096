"""Tests whether fingerprints can tell states apart on this Python, before a search relies on them.

The language does not promise that we can see all that a waiting coroutine holds, and a new version may hide more of it.
So we step through small functions whose states differ only in what the interpreter keeps for them.
"""

import platform
import types
from collections.abc import Collection, Generator, Iterator
from typing import Any

from chaosctl.search.verify.fingerprint import fingerprint
from chaosctl.search.verify.scope import CannotVerify

_COLLECTIONS = ((0, 0, 0), [0, 0, 0], "aaa", b"aaa", range(3), {0, 1, 2}, dict.fromkeys("abc"))


def why_python_is_unfit() -> str:
    """Return why an exhaustive search could skip runs on this Python, or "". Call it within `counting_turns`."""
    for probe in (_loop, _nested_loop, _variable, _operand, _delegation, _expression):
        if not all(_has_distinct_states(probe(items)) for items in _COLLECTIONS):
            return (
                f"On {platform.python_implementation()} {platform.python_version()}, chaosctl cannot tell all states "
                "of a waiting coroutine apart, so an exhaustive search could miss a bug. Your pattern is not the "
                "cause. Use another Python, such as CPython 3.14."
            )
    return ""


def _has_distinct_states(coroutine: Any) -> bool:
    try:
        fingerprints = list(_fingerprint_at_each_wait(coroutine))
    except CannotVerify:
        return False
    return len(set(fingerprints)) == len(fingerprints)


def _fingerprint_at_each_wait(coroutine: Any) -> Iterator[bytes]:
    while True:
        try:
            coroutine.send(None)
        except StopIteration:
            return
        yield fingerprint([coroutine])


# The probes. None is ever in the same state twice. They clear their loop variable, which would reveal the turn.


@types.coroutine
def _wait() -> Generator[None, None, Any]:
    yield


async def _loop(items: Collection[object]) -> None:
    for _ in items:
        _ = None
        await _wait()


async def _nested_loop(items: Collection[object]) -> None:
    for _ in items:
        for _ in items:
            _ = None
            await _wait()


async def _variable(items: Collection[object]) -> None:
    count = len(items)
    while count := count - 1:
        await _wait()


async def _operand(items: Collection[object]) -> None:
    rest: Any = list(items)
    while rest:
        # During the wait, only the stack has the list.
        rest = (rest[1:], rest := None, await _wait())[0]


def _delegation(items: Collection[object]) -> Iterator[object]:
    yield from items


def _expression(items: Collection[object]) -> Iterator[object]:
    return (None for _ in items)
