"""Load the experiment of each column, and say in which variants each error occurs."""

from collections.abc import Sequence
from dataclasses import replace

from chaosctl.experiment.library import find_experiment
from chaosctl.runner.planning import load_plan
from chaosctl.search.compare import Column
from chaosctl.search.compare.columns import ColumnSpec, variants_text
from chaosctl.search.compare.timers import overrides_for_equal_timers
from chaosctl.support.errors import BadInput, ChaosctlError, Diagnostic, naming_errors


def load_with_equal_timers(specs: Sequence[ColumnSpec], overrides: Sequence[str], *, simulate: bool) -> list[Column]:
    """Load the columns so that all have the same default timeouts.

    Default timeouts grow with the latency of an experiment's network. If they differ between columns, we load the
    columns a second time, with overrides that give them the longest of those timeouts.
    """
    columns = _load_columns(specs, overrides, simulate=simulate)
    timers = overrides_for_equal_timers([column.experiment for column in columns])
    if any(timers):
        specs = [replace(spec, overrides=spec.overrides + more) for spec, more in zip(specs, timers, strict=True)]
        columns = _load_columns(specs, overrides, simulate=simulate)
        for column, more in zip(columns, timers, strict=True):
            column.shared_timers = more
    return columns


def _load_columns(specs: Sequence[ColumnSpec], overrides: Sequence[str], *, simulate: bool) -> list[Column]:
    """Load the experiment of each column. Raises BadInput with the errors of all of them."""
    columns: list[Column] = []
    specs_by_error: dict[Diagnostic, list[ColumnSpec]] = {}  # Columns of one file repeat its errors.
    for spec in specs:
        column_overrides = (*overrides, *spec.overrides)
        try:
            plan = load_plan(find_experiment(spec.experiment), seed=0, overrides=column_overrides, simulate=simulate)
        except BadInput as error:
            for diagnostic in error.diagnostics:
                specs_by_error.setdefault(diagnostic, []).append(spec)
        except ChaosctlError:
            with naming_errors(variants_text([spec.label])):
                raise
        else:
            columns.append(Column(spec.label, column_overrides, plan.experiment))
    if specs_by_error:
        raise BadInput([_with_variants(error, failed, len(specs)) for error, failed in specs_by_error.items()])
    return columns


def _with_variants(error: Diagnostic, failed: Sequence[ColumnSpec], column_count: int) -> Diagnostic:
    """Return the error with the names of the variants in which it occurs, because the file may be valid by itself."""
    for override in failed[0].overrides:
        # The override comes from an option such as --vary, so the error must not name a --set that nobody typed.
        if error.file == f"--set {override}":
            error = replace(error, file="", path="", what=f"{error.path or override}: {error.what}")
            break
    is_everywhere = column_count > 1 and len(failed) == column_count
    return error.about("every variant" if is_everywhere else variants_text([spec.label for spec in failed]))
