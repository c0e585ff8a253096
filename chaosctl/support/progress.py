"""Lets slow work say what it is doing, without knowing whether or how that is displayed.

    with progress.step("Simulating"):
        progress.advance("12 of 60 s")      # Shows "Simulating: 12 of 60 s".

No step is shown unless a command asks for it with `reported_to`.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache

Display = Callable[[str], None]
"""Receives the text of the current step, or "" when there is none."""

_display: ContextVar[Display] = ContextVar("display", default=lambda _text: None)
_step: ContextVar[str] = ContextVar("step", default="")
_warn: ContextVar[Callable[[str], None]] = ContextVar("warn", default=lambda text: print(text, file=sys.stderr))


@contextmanager
def reported_to(display: Display) -> Iterator[None]:
    """Send the steps inside the block to `display`."""
    token = _display.set(display)
    try:
        yield
    finally:
        _display.reset(token)


@contextmanager
def step(text: str) -> Iterator[None]:
    """Show a text such as "Checking linearizable" during the block, which must not print. Steps may be nested."""
    display = _display.get()
    token = _step.set(text)
    try:
        display(text)
        yield
    finally:
        _step.reset(token)
        display(_step.get())


def advance(position: str) -> None:
    """Show how far the current step has come, such as "12 of 60 s". Outside of a step, do nothing."""
    if text := _step.get():
        display = _display.get()
        display(f"{text}: {position}")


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
    _warn.get()(text)
