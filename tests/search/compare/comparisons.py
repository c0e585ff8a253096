"""Builds comparisons from made-up results, without running anything."""

from chaosctl.recording.files.search_documents import LabelPart
from chaosctl.search.compare import Column, ColumnResult, Comparison
from tests.conftest import SHORT_PAXOS, plan_of


def short_experiment():
    return plan_of(SHORT_PAXOS, 0).experiment


def make_result(seed, verdict="pass", expected="pass", **metrics):
    """Return the result of one run. `lost_writes__all` sets the metric "lost-writes/all"."""
    named = {name.replace("__", "/").replace("_", "-"): value for name, value in metrics.items()}
    return ColumnResult(
        seed=seed, verdict=verdict, as_expected=verdict == expected, why=f"said {verdict}", metrics=named
    )


def label(value, key=""):
    return (LabelPart(key=key, value=value),)


def comparison_of(*columns):
    """Return a comparison of columns, each a list of results."""
    filled_columns = []
    for number, results in enumerate(columns):
        column = Column(label(f"column-{number}"), (), short_experiment())
        column.results = {result.seed: result for result in results}
        filled_columns.append(column)

    seeds = range(max(len(results) for results in columns))
    return Comparison(filled_columns, seeds, "simulation")
