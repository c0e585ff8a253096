"""Turns a user's check or metric, which is a plain class without a base, into a `Check` or a `Metric`.

mypy has never seen such a class. So its declarations are validated here, once, and all other code trusts their types.
"""

from inspect import get_annotations
from typing import Any

import msgspec

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Rank
from chaosctl.analysis.metrics.metric import Metric, Observed
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording
from chaosctl.support.errors import BadInput
from chaosctl.support.registry import load_user_class


class UserCheck(Check):
    """The check in a file of the user. Raises BadInput if it declares something with a wrong type."""

    def __init__(self, file: str) -> None:
        self._own = load_user_class(file, "judge", ["needs"])()
        if not _are_needs(self._own.needs, "unmet_in"):
            raise BadInput(f'{file}: `needs` must be a tuple such as (Succeeded("read"), CompleteRun()), or ().')
        vars(self).update(_declarations(file, self._own, Check))

    def judge(self, recording: Recording) -> CheckResult:
        result: CheckResult = self._own.judge(recording)
        return result


class UserMetric(Metric):
    """The metric in a file of the user. Raises BadInput if it declares something with a wrong type."""

    def __init__(self, file: str) -> None:
        self._own = load_user_class(file, "measure", ["unit", "better", "dimensions"])()
        vars(self).update(_declarations(file, self._own, Metric))
        if not _are_needs(self.needs, "why_unmet"):
            raise BadInput(f"{file}: `needs` must be a tuple of the needs in chaosctl.analysis.metrics.needs, or ().")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        values: list[MeasuredValue] = self._own.measure(observed)
        return values


def _declarations(file: str, own: object, base: type) -> dict[str, Any]:
    """Return those attributes of `base` that the user's object has, each with the type that `base` gives it."""
    declared = {}
    for name, expected in get_annotations(base).items():
        if hasattr(own, name):
            try:
                declared[name] = _converted(name, getattr(own, name), expected)
            except msgspec.ValidationError as error:
                raise BadInput(f"{file}: `{name}` is wrong: {error}.") from error
    return declared


def _converted(name: str, value: object, expected: Any) -> object:
    if name == "needs":
        return value  # msgspec knows no protocols, so `_are_needs` tests them.
    if expected in (Timing, Rank):  # msgspec would take the number of a member, and not the member.
        if isinstance(value, expected):
            return value
        members = ", ".join(f"{expected.__name__}.{member.name}" for member in expected)
        raise msgspec.ValidationError(f"it must be one of {members}")
    if name == "anomaly" and value is not None:
        if not isinstance(value, Anomaly):
            raise msgspec.ValidationError('it must be a chaosctl.Anomaly, such as Anomaly("seat sold twice")')
        value = msgspec.structs.asdict(value)  # A wrong field would make verdict.json unreadable.
    return msgspec.convert(value, expected)


def _are_needs(needs: object, method: str) -> bool:
    """Return whether these are needs. A class without its parentheses has the method too, but cannot be asked."""
    if not isinstance(needs, tuple | list):
        return False
    return all(hasattr(need, method) and not isinstance(need, type) for need in needs)
