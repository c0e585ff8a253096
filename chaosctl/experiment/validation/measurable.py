"""Finds thresholds that no run of an experiment can measure, so that `validate` refuses them.

A threshold names a metric, and may narrow it down:

    { metric = "availability", phase = "faults", side = "minority", min = "50%" }

The experiment must meet the metric's needs (metric_needs.py), and each further key must select something. The keys by
which a metric can be narrowed down are its *dimensions*. The example is useless without a partition: no node is on a
minority side.

The *phases* of a run are the times `before` the first fault, during the `faults`, and `after` them. The key `f` names
an operation such as "read", as in Jepsen's histories.

Each `_error` function returns the message for one key, or None. It also returns None if the answer depends on a table
that already has an error, because a second message would only mislead.
"""

from collections.abc import Collection

from chaosctl.experiment.model import SIDES, FaultTable, Threshold
from chaosctl.experiment.suggestions import join_names, unknown_name_text
from chaosctl.experiment.validation.metric_needs import Feature, MetricNeed
from chaosctl.experiment.validation.scope import Scope
from chaosctl.node.vocabulary import event_names

WHY_MISSING = {
    Feature.FAULT: "there are no faults",
    Feature.PARTITION: "there is no partition",
    Feature.LEADER: "this system reports no leader",
    Feature.PATTERN: "only patterns have it",
    Feature.MESSAGES: "chaosctl does not see the messages between servers",
    Feature.ELECTION_MESSAGES: "this system declares no election messages",
}


def threshold_errors(scope: Scope, threshold: Threshold) -> dict[str, str]:
    """Return the error of each key of a threshold that selects nothing. The threshold's metric must exist."""
    dimensions = scope.catalogue.dimensions_by_metric()[threshold.metric]
    errors = {
        "metric": _metric_error(scope, threshold.metric),
        "phase": _phase_error(scope, threshold, dimensions),
        "f": _operation_error(scope, threshold, dimensions),
        "side": _side_error(scope, threshold, dimensions),
        "type": _type_error(scope, threshold),
    }
    return {key: error for key, error in errors.items() if error is not None}


# Whether the experiment can show the metric at all.


def _metric_error(scope: Scope, metric: str) -> str | None:
    has_errors = any(scope.diagnostics.has_error_at(table) for table in ("system", "workload", "faults"))
    if scope.workload is None or has_errors:
        return None
    for need in scope.catalogue.metric_needs(metric):
        if reason := _why_unmet(scope, need):
            return f"{metric} cannot be measured: {reason}."
    return None


def _why_unmet(scope: Scope, need: MetricNeed) -> str | None:
    """Return why the experiment does not meet one need of a metric, or None if it does."""
    if isinstance(need, Feature):
        return None if _has_feature(scope, need) else WHY_MISSING[need]
    if scope.workload in need.workloads or any(_can_report(scope, event) for event in need.events):
        return None
    if need.workloads:
        return f'workload "{scope.workload}" does not show it. It works with {join_names(need.workloads)}'
    return "this system does not report it"


def _has_feature(scope: Scope, feature: Feature) -> bool:
    pattern = scope.pattern
    experiment = scope.experiment
    match feature:
        case Feature.FAULT:
            return bool(experiment.faults)
        case Feature.PARTITION:
            return any(fault.kind == "partition" for fault in experiment.faults)
        case Feature.LEADER:
            return pattern.leader_event is not None if pattern else scope.can_ask_service_for_leader
        case Feature.PATTERN:
            return pattern is not None
        case Feature.MESSAGES:
            return not experiment.system.has_services
        case Feature.ELECTION_MESSAGES:
            return pattern is not None and bool(pattern.election_messages)


def _can_report(scope: Scope, event: str) -> bool:
    """Return whether the nodes of this system could report an event."""
    if scope.pattern:
        return event in event_names(scope.pattern.all_role_classes())
    return not scope.experiment.system.has_services  # A user's node may report any event; a service reports none.


# Whether the other keys select one of the metric's values.


def _phase_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str | None:
    phase = threshold.phase
    faults = scope.experiment.faults
    if phase != "all" and "phase" not in dimensions:
        return f"{threshold.metric} has no phases. Remove this key."
    if scope.diagnostics.has_error_at("faults"):
        return None
    if phase in ("faults", "after") and not faults:
        return 'there are no faults, so the only phase is "before".'
    if phase == "before" and any(_starts_at_once(fault) for fault in faults):
        return 'a fault starts at time 0, so there is no phase "before".'
    if phase in ("before", "after") and threshold.side in SIDES:
        return 'sides exist only during a partition. Use phase = "faults".'
    return None


def _starts_at_once(fault: FaultTable) -> bool:
    is_due_at_zero = fault.at is None or fault.at.high == 0
    return is_due_at_zero and not (fault.when or fault.after or fault.every)


def _operation_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str | None:
    operation = threshold.f
    workload = scope.experiment.workload
    if operation is None:
        return None
    if "f" not in dimensions:
        return f"{threshold.metric} has no values per operation. Remove this key."

    is_known = scope.operations is not None and operation in scope.operations
    if not is_known or scope.workload is None or scope.diagnostics.has_error_at("workload"):
        return None  # Another check reports these.
    if workload.script:
        if not any(step.f == operation for step in workload.script):
            return f'the script has no "{operation}".'
    elif not scope.catalogue.workload_sends(scope.workload, workload.options, operation):
        return f'with these workload.options, "{operation}" is not part of the load.'
    return None


def _side_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str | None:
    """Check the key `side`, which names either a side of a partition or a single node."""
    side = threshold.side
    if side is None:
        return None
    dimension = "side" if side in SIDES else "node"
    if dimension not in dimensions:
        return f"{threshold.metric} has no values per {dimension}. Remove this key."
    if dimension == "node":
        return _node_error(scope, side)
    if scope.diagnostics.has_error_at("faults") or any(map(_has_sides, scope.experiment.faults)):
        return None
    if _has_feature(scope, Feature.PARTITION):
        return 'only partitions with `groups` or shape = "isolate" have sides. Name a node instead.'
    return "there is no partition, so there are no sides."


def _node_error(scope: Scope, name: str) -> str | None:
    if scope.nodes is None or name in scope.nodes:
        return None
    return unknown_name_text("side or node", name, (*SIDES, *scope.nodes))


def _has_sides(fault: FaultTable) -> bool:
    """Return whether a fault splits the nodes into a majority and a minority. A shape such as a ring does not."""
    return fault.kind == "partition" and getattr(fault, "shape", None) in (None, "isolate")


def _type_error(scope: Scope, threshold: Threshold) -> str | None:
    types = scope.catalogue.metric_types(threshold.metric)
    if threshold.type is None or threshold.type in types:
        return None
    if not types:
        return f"{threshold.metric} has no types. Remove this key."
    return unknown_name_text("type", threshold.type, types)
