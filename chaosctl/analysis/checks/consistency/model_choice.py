"""Chooses the model against which a consistency check compares a history, and sets the model's initial state.

If the user names no model, chaosctl infers it from the operations. Their names are not always enough, so the form of
the values counts too:

    add 1, read [1]    a set
    add 1, read 1      a counter

Each object can have its own initial value, so each gets a model of its own.
"""

from collections.abc import Hashable, Sequence

from chaosctl.analysis.checks.consistency.objects import Layout, ObjectKey, Objects, layout_of, registers_of
from chaosctl.analysis.checks.linearizability.models import MODELS, Model, MultiRegister
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.recording import RunInfo
from chaosctl.analysis.history.registers import is_key_value_pair

# Which model describes a history.


def infer_model(calls: Sequence[Call]) -> Model | None:
    """Return the first of MODELS that knows all operations and accepts their values, or None if no model does."""
    operation_names = {call.invoked.f for call in calls}
    for model_type in MODELS.values():
        model = model_type()
        if operation_names <= model.operations and fits_model(model, calls):
            return model
    return None


def fits_model(model: Model, calls: Sequence[Call]) -> bool:
    """Return whether all arguments and results have a form that the model accepts."""
    layout = layout_of(calls, model)
    return all(_call_fits(model, call, layout) for call in calls)


def _call_fits(model: Model, call: Call, layout: Layout) -> bool:
    """Return whether the model accepts the value of a call: the result of a read, or the argument of a write."""
    f = call.invoked.f
    # `objects_of` groups transactions by the registers in their arguments. It does so even for those that failed.
    if layout is Layout.TRANSACTIONS and not model.accepts("txn", call.invoked.value):
        return False

    if f not in model.result_operations:
        value = call.invoked.value
    elif call.outcome == "ok":
        value = call.result
    else:
        return True  # There is no result that could have the wrong form.

    if layout is Layout.KEYED:
        return is_key_value_pair(value) and model.accepts(f, value[1])
    return model.accepts(f, value)


# The state in which each object starts.


def initial_models(objects: Objects, model: Model, info: RunInfo) -> dict[ObjectKey, Model]:
    """Return a model for each object. It starts with the initial value that `info` declares, if there is one."""
    if not info.initial_by_key and info.initial is None:
        return dict.fromkeys(objects, model)
    if isinstance(model, MultiRegister):
        # The state of this model holds many registers. One state with all of them suits every object.
        return dict.fromkeys(objects, model.starting_with(_initial_registers(objects, info)))

    models = {}
    for key in objects:
        initial = info.initial_value(key)
        models[key] = model if initial is None else model.starting_with(initial)
    return models


def _initial_registers(objects: Objects, info: RunInfo) -> dict[Hashable, object]:
    """Return the initial value of every register that a transaction uses."""
    initial: dict[Hashable, object] = {}
    for transactions in objects.values():
        for transaction in transactions:
            for key in registers_of(transaction):
                initial[hashable(key)] = info.initial_value(key)
    return initial
