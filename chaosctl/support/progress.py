"""Lets slow work say what it is doing, without knowing whether or how that is displayed.

    with progress.step("Simulating"):
        progress.advance(lambda: "12 of 60 s")      # Shows "Simulating: 12 of 60 s".

No step is shown unless a command asks for it with `reported_to`.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache

from chaosctl.support.text import escape_controls

Display = Callable[[str], None]
"""Receives the text of the current step, or "" when there is none."""

_displays: list[Display] = [lambda _text: None]
"""Only the last one is used. All tasks share them, because a run is displayed by another task than its own."""

_step: ContextVar[str] = ContextVar("step", default="")
_warn: ContextVar[Callable[[str], None]] = ContextVar("warn", default=lambda text: print(text, file=sys.stderr))


@contextmanager
def reported_to(display: Display) -> Iterator[None]:
    """Send all steps to `display` until the block ends."""
    _displays.append(display)
    try:
        yield
    finally:
        _displays.pop()


@contextmanager
def headed_by(heading: str) -> Iterator[None]:
    """Show `heading` before the text of every step in the block."""
    display = _displays[-1]
    with reported_to(lambda text: display(f"{heading}  {text}" if text else "")):
        yield


@contextmanager
def step(text: str) -> Iterator[None]:
    """Show a text such as "Checking linearizable" during the block, which must not print. Steps may be nested."""
    token = _step.set(text)
    try:
        _displays[-1](text)
        yield
    finally:
        _step.reset(token)
        _displays[-1](_step.get())


def advance(position: Callable[[], str]) -> None:
    """Show how far the current step has come, such as "12 of 60 s". Outside of a step, do nothing."""
    if text := _step.get():
        _displays[-1](f"{text}: {position()}")


@contextmanager
def warnings_to(say: Callable[[str], None]) -> Iterator[None]:
    """Send the warnings inside the block to `say`, and not to stderr."""
    token = _warn.set(say)
    try:
        yield
    finally:
        _warn.reset(token)


@cache
def warn(text: str) -> None:
    """Tell the user once, however often a command loads its experiment."""
    _warn.get()(escape_controls(text))
