"""Protects a simulation from nondeterministic calls and from busy loops.

`guarded` patches the standard library's clocks, random functions, files, sockets and threads. They raise if a node's
task or one of the `DETERMINISTIC_PACKAGES` calls them, and work normally for other callers. Patching cannot catch an
earlier `from time import time`, `datetime.now()` or the order of a set; tests/test_pattern_lint.py covers those.

`watched` is a watchdog for a node that loops without awaiting, which trio cannot interrupt.
"""

import builtins
import os
import random
import signal
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType, ModuleType
from typing import Any, NamedTuple

import trio

from chaosctl.errors import own_files
from chaosctl.runtimes.virtual_clock import VirtualClock

inside_node: ContextVar[str] = ContextVar("inside_node", default="")
"""Name of the node that the current task belongs to, or "" outside of nodes."""

DETERMINISTIC_PACKAGES = ("patterns", "node", "network", "faults", "workloads")
"""Packages of chaosctl that are guarded even outside of a node's tasks."""

TRUSTED_PACKAGES = (
    "trio",
    "outcome",
    "msgspec",
    "importlib",
    "_frozen_importlib",
    "traceback",
    "linecache",
    "tokenize",
)
"""Packages that are not guarded even inside a node's tasks. Their calls do not influence the run."""

RANDOM_FUNCTIONS = (
    "random randint randrange uniform choice choices shuffle sample gauss getrandbits expovariate seed betavariate "
    "normalvariate triangular randbytes"
)
CLOCK_FUNCTIONS = "time time_ns monotonic monotonic_ns perf_counter perf_counter_ns process_time process_time_ns"

WATCH_S = 1.0
"""CPU time between two checks of the watchdog."""
BUSY_S = 15.0
"""CPU time without a simulation step after which the watchdog ends the run."""


class NotInSimulationError(RuntimeError):
    """Simulated code made a call whose result does not follow from the seed."""


class BusyLoop(BaseException):
    """Interrupts a busy loop. It is a BaseException so that `except Exception` in a pattern cannot swallow it."""


@contextmanager
def guarded() -> Iterator[None]:
    """Make nondeterministic calls raise NotInSimulationError. Blocks in different threads may overlap."""
    token = object()
    with _LOCK:
        _ACTIVE_GUARDS.add(token)
    try:
        _install(_GUARDED)
        yield
    finally:
        with _LOCK:
            _ACTIVE_GUARDS.remove(token)
            if not _ACTIVE_GUARDS:
                _install(_ORIGINALS)


@contextmanager
def watched(clock: VirtualClock, is_interrupted: Callable[[], bool]) -> Iterator[None]:
    """End the simulation if a node computes for `BUSY_S` without awaiting.

    Once `is_interrupted` returns True, as after Ctrl-C, the limit drops to `WATCH_S`. The watchdog uses a signal, so it
    does nothing outside of the main thread, or on Windows.
    """
    if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "setitimer"):
        yield
        return
    last_progress = (-1, -1)
    stuck_s = 0.0
    busy_s = BUSY_S
    every_s = min(WATCH_S, busy_s)

    def on_alarm(_signal: int, _frame: FrameType | None) -> None:
        nonlocal last_progress, stuck_s
        progress = (clock.now_ns, clock.steps)
        stuck_s = stuck_s + every_s if progress == last_progress else 0.0
        last_progress = progress
        limit_s = every_s if is_interrupted() else busy_s
        if stuck_s >= limit_s and inside_node.get():
            clock.end_by_limit(f"{inside_node.get()} computed for {stuck_s:g} s of CPU time and never waited")
            raise BusyLoop

    before = signal.signal(signal.SIGVTALRM, on_alarm)
    signal.setitimer(signal.ITIMER_VIRTUAL, every_s, every_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def _wrap(owner: Any, name: str, instead: str) -> Callable[..., Any]:
    """Return a version of `owner.name` that raises in simulated code, and suggests `instead`."""
    original = getattr(owner, name)
    title = f"{owner.__name__}.{name}".removeprefix("builtins.").removesuffix(".__init__")

    def refusing(*args: Any, **kwargs: Any) -> Any:
        caller = sys._getframe(1)
        if _is_own_function(caller) or _is_refused(str(caller.f_globals.get("__name__", ""))):
            place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
            raise NotInSimulationError(f"{place}: {title} gives another result in each run. Use {instead}")
        return original(*args, **kwargs)

    return refusing


def _is_own_function(frame: FrameType) -> bool:
    """Return whether a frame is the user's code in this run, such as a workload, which runs outside of nodes."""
    return frame.f_code.co_filename in own_files and trio.lowlevel.in_trio_run()


def _is_refused(module: str) -> bool:
    top, _, rest = module.partition(".")
    if top == "chaosctl" and rest.partition(".")[0] in DETERMINISTIC_PACKAGES:
        return True
    return bool(inside_node.get()) and top not in TRUSTED_PACKAGES


class _ForbiddenCall(NamedTuple):
    """A function of the module or class `owner`, and what a pattern should use `instead`."""

    owner: object
    name: str
    instead: str


def _forbidden_calls() -> Iterator[_ForbiddenCall]:
    for name in RANDOM_FUNCTIONS.split():
        yield _ForbiddenCall(random, name, "self.random, the node's own seeded generator")
    for name in CLOCK_FUNCTIONS.split():
        yield _ForbiddenCall(time, name, "self.now()")
    yield _ForbiddenCall(time, "sleep", "await self.sleep(seconds)")
    yield _ForbiddenCall(os, "urandom", "self.random")
    yield _ForbiddenCall(uuid, "uuid1", "self.random.getrandbits(128)")
    yield _ForbiddenCall(uuid, "uuid4", "self.random.getrandbits(128)")
    yield _ForbiddenCall(socket.socket, "__init__", "self.send and self.rpc")
    yield _ForbiddenCall(builtins, "open", "self.store")
    yield _ForbiddenCall(threading.Thread, "start", "self.spawn")


_Functions = list[tuple[Any, dict[str, Callable[..., Any]]]]
"""Modules and classes, each with the functions to set on it by name."""


def _install(patches: _Functions) -> None:
    for owner, functions in patches:
        if isinstance(owner, ModuleType):
            vars(owner).update(functions)  # Twice as fast as setattr, and done for every run of a search.
        else:
            for name, function in functions.items():
                setattr(owner, name, function)


def _build_patches() -> tuple[_Functions, _Functions]:
    """Return the original functions and their guarded replacements, grouped by module or class."""
    originals: dict[Any, dict[str, Any]] = {}
    refusing: dict[Any, dict[str, Any]] = {}
    for owner, name, instead in _forbidden_calls():
        originals.setdefault(owner, {})[name] = vars(owner)[name]
        refusing.setdefault(owner, {})[name] = _wrap(owner, name, instead)
    return list(originals.items()), list(refusing.items())


_ORIGINALS, _GUARDED = _build_patches()

_LOCK = threading.Lock()

_ACTIVE_GUARDS: set[object] = set()
"""One token per open `guarded` block. The last block to exit restores the original functions."""
