"""Finds the metrics whose definition has changed since a baseline was saved.

The saved values of such a metric say nothing about the new ones, so a comparison leaves it out, and names it.
A metric declares its `revision` (`analysis/metrics/metric.py`), and a baseline stores that of each of its metrics.
"""

from collections.abc import Iterable, Mapping

from chaosctl.analysis.facts.run.phases import ALL
from chaosctl.analysis.metrics import METRICS, load
from chaosctl.analysis.metrics.metric import FIRST_REVISION
from chaosctl.recording.files.search_documents import BaselineChange
from chaosctl.recording.recording import Recording


def revisions_of(metrics: Iterable[str]) -> dict[str, int]:
    """Return the current revision of each built-in metric among these."""
    return {name: load(name).revision for name in metrics if name in METRICS}


def redefined(metrics: Iterable[str], saved_revisions: Mapping[str, int], recording: Recording) -> list[str]:
    """Return those of a baseline's metrics that now measure something else in runs such as this one."""
    names = []
    for name, current in revisions_of(metrics).items():
        oldest = load(name).oldest_comparable_revision(recording)
        if not oldest <= saved_revisions.get(name, FIRST_REVISION) <= current:
            names.append(name)
    return names


def left_out(metric: str) -> BaselineChange:
    """Return the change that names a redefined metric. Any other change of a metric has a value before or now."""
    why = "not compared, because chaosctl has changed its definition"
    return BaselineChange(what=metric, phase=ALL, is_worse=False, seed=0, why=why)
