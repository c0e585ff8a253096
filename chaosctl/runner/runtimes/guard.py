"""Protects a simulation from calls whose results do not follow from the seed.

One `time.time()` in a pattern would make a failure impossible to replay. So the standard library's clocks, random
functions, files, sockets and threads are patched during a simulation. They raise if a node's task or one of the
`DETERMINISTIC_PACKAGES` calls them, and work normally for other callers:

    chain.py:45: time.time is not deterministic. Use self.now()

Patching cannot catch an earlier `from time import time`, `datetime.now()`, `pathlib`, `secrets`, a new
`random.Random()` or the order of a set. `replay` finds those that make two runs differ.
"""

import builtins
import os
import random
import socket
import sys
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType, ModuleType
from typing import Any, NamedTuple

from chaosctl.support.error_messages import user_files

current_node: ContextVar[str | None] = ContextVar("current_node", default=None)
"""Name of the node that the current task belongs to, or None outside of nodes."""

DETERMINISTIC_PACKAGES = ("patterns.", "node.", "faults.", "runner.workloads.")
"""Packages of chaosctl that are guarded even outside of a node's tasks."""

TRUSTED_PACKAGES = (
    "trio",
    "msgspec",
    "importlib",
    "_frozen_importlib",
    "traceback",
    "linecache",
    "tokenize",
)
"""Packages that are not guarded even inside a node's tasks. Their calls do not influence the run."""


class ForbiddenCalls(NamedTuple):
    """Functions of the module or class `owner`, and what a pattern should use `instead`."""

    owner: Any
    names: str
    """Separated by spaces."""
    instead: str


FORBIDDEN_CALLS = (
    ForbiddenCalls(
        random,
        "random randint randrange uniform choice choices shuffle sample gauss getrandbits expovariate seed betavariate "
        "normalvariate triangular randbytes",
        "self.random, the node's own seeded generator",
    ),
    ForbiddenCalls(
        time,
        "time time_ns monotonic monotonic_ns perf_counter perf_counter_ns process_time process_time_ns",
        "self.now()",
    ),
    ForbiddenCalls(time, "sleep", "await self.sleep(seconds)"),
    ForbiddenCalls(os, "urandom", "self.random"),
    ForbiddenCalls(uuid, "uuid1 uuid4", "self.random.getrandbits(128)"),
    ForbiddenCalls(socket.socket, "__init__", "self.send and self.rpc"),
    ForbiddenCalls(builtins, "open", "self.store"),
    ForbiddenCalls(threading.Thread, "start", "self.spawn"),
)


class NotInSimulationError(RuntimeError):
    """Simulated code made a call whose result does not follow from the seed."""


class Guard:
    """A context manager in which forbidden calls raise NotInSimulationError.

    The patches affect the whole process, and simulations in different threads may overlap. So there is one `GUARD`,
    and only the last block that ends restores the original functions.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.threads: list[int] = []
        """The thread of each open block."""
        self._originals: _FunctionsByOwner = defaultdict(dict)
        self.replacements: _FunctionsByOwner = defaultdict(dict)
        for owner, names, instead in FORBIDDEN_CALLS:
            for name in names.split():
                self._originals[owner][name] = vars(owner)[name]
                self.replacements[owner][name] = _make_guarded(owner, name, instead)

    def __enter__(self) -> None:
        with self._lock:
            self.threads.append(threading.get_ident())
            _install(self.replacements)

    def __exit__(self, *_error: object) -> None:
        with self._lock:
            self.threads.remove(threading.get_ident())
            if not self.threads:
                _install(self._originals)


_FunctionsByOwner = dict[Any, dict[str, Callable[..., Any]]]
"""For each module or class, its functions by name."""


def _install(functions_by_owner: _FunctionsByOwner) -> None:
    for owner, functions in functions_by_owner.items():
        if isinstance(owner, ModuleType):
            vars(owner).update(functions)  # Twice as fast as setattr, and done for every run of a search.
        else:
            for name, function in functions.items():
                setattr(owner, name, function)


def _make_guarded(owner: Any, name: str, instead: str) -> Callable[..., Any]:
    """Return a version of `owner.name` that raises in simulated code, and suggests `instead`."""
    original = getattr(owner, name)
    title = f"{owner.__name__}.{name}".removeprefix("builtins.").removesuffix(".__init__")

    def guarded(*args: Any, **kwargs: Any) -> Any:
        caller = sys._getframe(1)
        caller_module = str(caller.f_globals.get("__name__", ""))
        if _is_user_frame(caller) or _must_be_deterministic(caller_module):
            place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
            raise NotInSimulationError(f"{place}: {title} is not deterministic. Use {instead}")
        return original(*args, **kwargs)

    return guarded


def _is_user_frame(frame: FrameType) -> bool:
    """Return whether a frame is the user's code in this run, such as a workload, which runs outside of nodes."""
    return frame.f_code.co_filename in user_files and threading.get_ident() in GUARD.threads


def _must_be_deterministic(module: str) -> bool:
    """Return whether a call from this module, at this moment, could influence the run.

    Our deterministic packages are always guarded. Any other module, such as a library that a pattern uses, is guarded
    only while a node's task is running it.
    """
    top_level, _, rest = module.partition(".")
    if top_level == "chaosctl" and f"{rest}.".startswith(DETERMINISTIC_PACKAGES):
        return True
    return current_node.get() is not None and top_level not in TRUSTED_PACKAGES


GUARD = Guard()
