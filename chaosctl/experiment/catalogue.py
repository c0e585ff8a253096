"""The experiment file as a model: every table, every key, its type and default.

There are no unions: a fault's or a latency's model is found by its `kind` or `distribution` first, and validated
against that model alone, so that one misspelling hides no other mistake. Loading, and the place of each mistake in
the file, are load.py's and diagnostics.py's.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from chaosctl.experiment.model import FaultTable
from chaosctl.node.pattern import Pattern


@dataclass(frozen=True)
class Catalogue:
    """Names that a file may use, and how to load what stands behind one (only when a file uses it).

    `system` loads a description (systems/system.py) by its name, or from a file of the user. `workload_options`:
    workload name to its options struct; `workload_operations`: to its operation names (f);
    `metrics`: metric name to the dimensions that it has (phase, side, f); `metric_unit`: to its unit.
    """

    systems: tuple[str, ...]
    system: Callable[[str], Any]
    patterns: tuple[str, ...]
    pattern: Callable[[str], Pattern]
    faults: tuple[str, ...]
    fault: Callable[[str], type[FaultTable]]
    workloads: tuple[str, ...]
    workload_options: Callable[[str], type[Any]]
    workload_operations: Callable[[str], tuple[str, ...]]
    checks: tuple[str, ...]
    metrics: Callable[[], Mapping[str, tuple[str, ...]]]
    metric_unit: Callable[[str], str]
    metric_needs: Callable[[str], tuple[str, ...]]
    metric_types: Callable[[str], tuple[str, ...]]
    workload_sends: Callable[[str, Mapping[str, Any], str], bool]
    """Whether a workload with these options has an operation in its load."""
