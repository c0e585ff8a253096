"""Migrates a baseline of an older format as it is read, so that no other code knows that format.

A baseline has its own format number, because users commit it beside an experiment, apart from any results.
Each step gets parsed JSON that nothing has validated yet.
"""

from collections.abc import Callable
from typing import Any

import msgspec

BASELINE_FORMAT = 3
"""The format of new baselines. It rises with each change of their shape, and the old one then gets a step below."""

_SHED_AFTER_S = 3
"""In format 2, the load of a stepwise run stopped this long after a fault, if a node had not yet restarted."""

_HARMLESS_ERROR = 0.1
"""A downtime that is at most this much too short stays within the default tolerance of a real baseline."""


def migrate_baseline(content: dict[str, Any]) -> dict[str, Any]:
    """Return a baseline of any of `READABLE_FORMATS` in the current one. May raise msgspec.ValidationError."""
    for number in range(content["format"], BASELINE_FORMAT):
        content = _STEPS[number](content) | {"format": number + 1}
    return content


def _add_revisions(content: dict[str, Any]) -> dict[str, Any]:
    """From format 2, whose metrics all had their first definition.

    Revision 2 of downtime only keeps the load up during a slow restart. Without one, the saved values hold for it too.
    """
    revision = 1 if _may_have_shed_load(msgspec.convert(content, _Format2)) else 2
    return content | {"revisions": {"downtime": revision, "recovery-after-fault": revision}}


class _Loss2(msgspec.Struct):
    value: float
    upper_bound: float = 0
    """Only a downtime has one."""


class _Run2(msgspec.Struct):
    losses: list[_Loss2]


class _Format2(msgspec.Struct):
    """What its migration reads of a real baseline. A simulated one has neither field."""

    conditions: dict[str, Any] = {}
    runs: list[_Run2] = []


def _may_have_shed_load(baseline: _Format2) -> bool:
    """Return whether a long outage may have gone on while no request tested it, which leaves its bounds far apart."""
    if not baseline.conditions.get("wait_for_recovery"):
        return False
    for run in baseline.runs:
        if any(loss.upper_bound > max(_SHED_AFTER_S, loss.value * (1 + _HARMLESS_ERROR)) for loss in run.losses):
            return True
    return False


_STEPS: dict[int, Callable[[dict[str, Any]], dict[str, Any]]] = {2: _add_revisions}
"""By the format that a step reads."""

READABLE_FORMATS = range(min(_STEPS), BASELINE_FORMAT + 1)
