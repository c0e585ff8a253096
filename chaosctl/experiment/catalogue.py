"""The interface through which the loader looks up names without importing the packages that define them."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from chaosctl.experiment.model import FaultTable
from chaosctl.node.pattern import Pattern
from chaosctl.registry import OwnCode

SystemClass = type[Any]
"""A subclass of `systems.system.System`. That package is above this one, so the class cannot be imported here."""


@dataclass(frozen=True)
class Catalogue:
    """The names that an experiment may use, with functions that load their definitions on demand.

    `chaosctl.catalogue.catalogue()` returns the real one. Tests build smaller ones.
    """

    systems: tuple[str, ...]
    system: Callable[[str], SystemClass]
    """Loads a `System` subclass by its name, or from the path of a Python file."""
    patterns: tuple[str, ...]
    pattern: Callable[[str], Pattern]
    faults: tuple[str, ...]
    fault: Callable[[str], type[FaultTable]]
    workloads: tuple[str, ...]
    workload_options: Callable[[str], type[Any]]
    """Returns the msgspec struct of a workload's options."""
    workload_operations: Callable[[str], tuple[str, ...]]
    """Returns the names of a workload's operations, such as "read"."""
    checks: tuple[str, ...]
    check: Callable[[str], object]
    metrics: Callable[[], Mapping[str, tuple[str, ...]]]
    """Returns the dimensions of each metric, such as "phase", "side" and "f"."""
    metric_unit: Callable[[str], str]
    metric_needs: Callable[[str], tuple[str, ...]]
    """Returns the preconditions of a metric, in the notation of measurable.py."""
    metric_types: Callable[[str], tuple[str, ...]]
    """Returns the values that the `type` of a threshold may have for a metric."""
    workload_sends: Callable[[str, Mapping[str, Any], str], bool]
    """Given a workload, its options and an operation, returns whether clients send that operation."""
    activate: Callable[[OwnCode], None] = OwnCode.activate
    """Makes the user's files available to the functions above. It may refuse them with BadInput."""
