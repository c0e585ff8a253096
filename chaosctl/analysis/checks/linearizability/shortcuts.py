"""Decides whether one object is linearizable, if possible without the expensive `search`.

A register has two shortcuts. `zones` decides every history in which no value is written twice. `possible_values` works
for any history, but can only find a violation: if it finds none, the search must still decide.
"""

from collections.abc import Sequence

from chaosctl.analysis.checks.linearizability.models import Model, Register
from chaosctl.analysis.checks.linearizability.plan import ObjectOperation
from chaosctl.analysis.checks.linearizability.possible_values import find_impossible_read
from chaosctl.analysis.checks.linearizability.search import LinearizationResult, search
from chaosctl.analysis.checks.linearizability.zones import decide_by_zones


def decide_linearizability(operations: Sequence[ObjectOperation], model: Model, budget: int) -> LinearizationResult:
    """Decide whether the operations are linearizable. `budget` limits the configurations of a search."""
    if isinstance(model, Register):
        result = decide_by_zones(operations, model.initial)
        if result is not None:
            return result

        read = find_impossible_read(operations, model.initial)
        if read is not None:
            return LinearizationResult(is_linearizable=False, configurations=0, impossible_read_row=read.return_row)
    return search(operations, model, budget)
