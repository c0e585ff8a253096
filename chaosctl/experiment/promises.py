"""The weaker guarantees that a service can declare in `expect.promise`, and the checks that follow from them.

By default, a service must return current data, keep it through crashes, and deliver each message once. A promise
relaxes one of these demands. With `promise = "eventual"`, a key-value store may return old values for a while, so it
gets the check "eventual-reads" in place of "linearizable".

The promises "no-fsync" and "no-durability" change no checks. They remove some default faults (default_plan.py).
"""

from collections.abc import Collection
from typing import NamedTuple


class Promise(NamedTuple):
    """The behaviour that a promise allows, and the workloads to which it applies."""

    allows: str
    workloads: tuple[str, ...] | None = None
    """None if it applies to every workload."""


PROMISES = {
    "eventual": Promise("reads may be stale for a while", ("key-value", "g-counter", "g-set")),
    "cache": Promise("keys may vanish at any time", ("key-value",)),
    "at-least-once": Promise("messages may come twice", ("queue",)),
    "no-fsync": Promise("a power cut may lose data"),
    "no-durability": Promise("a crash may lose data"),
}


def promises_for(workload: str) -> list[str]:
    """Return the names of the promises that fit a workload."""
    return [name for name, promise in PROMISES.items() if promise.workloads is None or workload in promise.workloads]


def promised_checks(workload: str, promises: Collection[str]) -> tuple[str, ...] | None:
    """Return the checks for a service with these promises, or None if the workload's default checks apply.

    The default check of "key-value" is strict, so a promise replaces it by a weaker one. The default checks of counters
    and queues already allow stale reads and duplicates. So there the absence of the promise adds a stricter check.
    """
    match workload:
        case "key-value" if "eventual" in promises:
            return ("eventual-reads",)
        case "key-value" if "cache" in promises:
            return ("cache-reads",)
        case "g-counter" if "eventual" not in promises:
            return ("counter-sums", "counter-current")
        case "queue" if "at-least-once" not in promises:
            return ("total-queue", "single-delivery")
        case _:
            return None
