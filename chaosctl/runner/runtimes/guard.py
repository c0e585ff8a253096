"""Protects a simulation from calls whose results do not follow from the seed, and from endless loops.

One `time.time()` in a pattern would make a failure impossible to replay. So the standard library's clocks, random
functions, files, sockets and threads are patched during a simulation. They raise if a node's task or one of the
`DETERMINISTIC_PACKAGES` calls them, and work normally for other callers:

    chain.py:45: time.time gives another result in each run. Use self.now()

Patching cannot catch an earlier `from time import time`, `datetime.now()`, `pathlib`, `secrets`, a new
`random.Random()` or the order of a set. `sweep --check-determinism` finds those that make two runs differ.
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

from chaosctl.runner.runtimes.virtual_clock import VirtualClock
from chaosctl.support.error_messages import user_files

current_node: ContextVar[str | None] = ContextVar("current_node", default=None)
"""Name of the node that the current task belongs to, or None outside of nodes."""

DETERMINISTIC_PACKAGES = ("patterns.", "node.", "faults.", "runner.workloads.")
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


CHECK_INTERVAL_S = 1.0
"""CPU time between two checks."""

MAX_BUSY_S = 15.0
"""CPU time without a simulation step after which the run is ended."""


class NotInSimulationError(RuntimeError):
    """Simulated code made a call whose result does not follow from the seed."""


@contextmanager
def forbid_nondeterminism() -> Iterator[None]:
    """Make nondeterministic calls raise NotInSimulationError. Blocks in different threads may overlap."""
    token = object()
    with _LOCK:
        _ACTIVE_GUARDS.add(token)
    try:
        _install(_REPLACEMENTS)
        yield
    finally:
        with _LOCK:
            _ACTIVE_GUARDS.remove(token)
            if not _ACTIVE_GUARDS:
                _install(_ORIGINALS)


class BusyLoop(BaseException):
    """Interrupts a busy loop. It is a BaseException so that `except Exception` in a pattern cannot swallow it."""


@contextmanager
def stop_busy_loops(clock: VirtualClock, is_interrupted: Callable[[], bool]) -> Iterator[None]:
    """End the simulation if a node computes for `MAX_BUSY_S` without awaiting.

    Once `is_interrupted` returns True, as after Ctrl-C, the limit drops to one check. The watchdog uses a signal, so it
    does nothing outside of the main thread, or on Windows.

    trio cannot interrupt such a task, and the virtual clock never gets a turn to notice it. So a timer signal fires
    after every second of CPU time, and its handler checks whether the simulation has taken a step since the last
    signal.
    """
    if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "setitimer"):
        yield
        return

    interval_s = min(CHECK_INTERVAL_S, MAX_BUSY_S)
    last_position: tuple[int, int] | None = None
    stuck_s = 0.0

    def on_alarm(_signal: int, _frame: FrameType | None) -> None:
        nonlocal last_position, stuck_s
        position = (clock.now_ns, clock.steps)  # `steps` restarts at 0 when time advances, so we need both.
        stuck_s = stuck_s + interval_s if position == last_position else 0.0
        last_position = position

        limit_s = interval_s if is_interrupted() else MAX_BUSY_S
        node = current_node.get()  # The handler runs in the context of the interrupted task. None if that is no node.
        if stuck_s >= limit_s and node is not None:
            clock.end_by_limit(f"{node} computed for {stuck_s:g} s of CPU time and never waited")
            raise BusyLoop

    previous_handler = signal.signal(signal.SIGVTALRM, on_alarm)
    signal.setitimer(signal.ITIMER_VIRTUAL, interval_s, interval_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous_handler)


def _make_guarded(owner: Any, name: str, instead: str) -> Callable[..., Any]:
    """Return a version of `owner.name` that raises in simulated code, and suggests `instead`."""
    original = getattr(owner, name)
    title = f"{owner.__name__}.{name}".removeprefix("builtins.").removesuffix(".__init__")

    def guarded(*args: Any, **kwargs: Any) -> Any:
        caller = sys._getframe(1)
        caller_module = str(caller.f_globals.get("__name__", ""))
        if _is_user_frame(caller) or _must_be_deterministic(caller_module):
            place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
            raise NotInSimulationError(f"{place}: {title} gives another result in each run. Use {instead}")
        return original(*args, **kwargs)

    return guarded


def _is_user_frame(frame: FrameType) -> bool:
    """Return whether a frame is the user's code in this run, such as a workload, which runs outside of nodes."""
    return frame.f_code.co_filename in user_files and trio.lowlevel.in_trio_run()


def _must_be_deterministic(module: str) -> bool:
    """Return whether a call from this module, at this moment, could influence the run.

    Our deterministic packages are always guarded. Any other module, such as a library that a pattern uses, is guarded
    only while a node's task is running it.
    """
    top_level, _, rest = module.partition(".")
    if top_level == "chaosctl" and f"{rest}.".startswith(DETERMINISTIC_PACKAGES):
        return True
    return current_node.get() is not None and top_level not in TRUSTED_PACKAGES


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


_Patches = list[tuple[Any, dict[str, Callable[..., Any]]]]
"""Modules and classes, each with the functions to set on it by name."""


def _install(patches: _Patches) -> None:
    for owner, functions in patches:
        if isinstance(owner, ModuleType):
            vars(owner).update(functions)  # Twice as fast as setattr, and done for every run of a search.
        else:
            for name, function in functions.items():
                setattr(owner, name, function)


def _build_patches() -> tuple[_Patches, _Patches]:
    """Return the original functions and their guarded replacements, grouped by module or class."""
    originals: dict[Any, dict[str, Any]] = {}
    replacements: dict[Any, dict[str, Any]] = {}
    for owner, name, instead in _forbidden_calls():
        originals.setdefault(owner, {})[name] = vars(owner)[name]
        replacements.setdefault(owner, {})[name] = _make_guarded(owner, name, instead)
    return list(originals.items()), list(replacements.items())


_ORIGINALS, _REPLACEMENTS = _build_patches()

_LOCK = threading.Lock()

_ACTIVE_GUARDS: set[object] = set()
"""One token per open `forbid_nondeterminism` block. The last block to exit restores the original functions."""
