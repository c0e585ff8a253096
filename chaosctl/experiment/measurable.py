"""Finds thresholds that no run of an experiment can measure, so that `validate` refuses them.

A metric lists its `needs`: "workload:NAME", "event:NAME" or a key of `MISSING`. "|" separates alternatives.

A metric's *dimensions* are the keys by which a threshold can select one of its values: phase, side, f and node.
Each `_..._error` function checks one key of a threshold, and returns its error or "".
"""

from collections.abc import Collection, Iterator

from chaosctl.experiment.model import FaultTable, Threshold
from chaosctl.experiment.scope import Scope
from chaosctl.experiment.suggestions import listing, unknown
from chaosctl.node.vocabulary import event_names

SIDES = ("majority", "minority")

MISSING = {
    "fault": "there are no faults",
    "partition": "there is no partition",
    "leader": "this system reports no leader",
    "pattern": "only built-in patterns have it",
    "messages": "chaosctl does not see the messages between servers",
    "election-messages": "this system declares no election messages",
}
"""The explanation for each need that an experiment does not meet."""


def unmeasurable(scope: Scope, threshold: Threshold) -> Iterator[tuple[str, str]]:
    """Yield each key of a threshold that selects nothing, with the reason. The threshold's metric must exist."""
    dimensions = scope.catalogue.metrics()[threshold.metric]
    reasons = {
        "metric": _metric_error(scope, threshold.metric),
        "phase": _phase_error(scope, threshold, dimensions),
        "f": _operation_error(scope, threshold, dimensions),
        "side": _side_error(scope, threshold, dimensions),
        "type": _type_error(scope, threshold),
    }
    return ((key, reason) for key, reason in reasons.items() if reason)


def _metric_error(scope: Scope, metric: str) -> str:
    has_errors = any(scope.diagnostics.has_error_at(table) for table in ("system", "workload", "faults"))
    if scope.workload is None or has_errors:
        return ""
    for need in scope.catalogue.metric_needs(metric):
        if not any(_is_met(scope, alternative) for alternative in need.split("|")):
            return f"{metric} cannot be measured: {_why_unmet(scope, need)}."
    return ""


def _why_unmet(scope: Scope, need: str) -> str:
    alternatives = need.split("|")
    workloads = [name.removeprefix("workload:") for name in alternatives if name.startswith("workload:")]
    if workloads:
        return f'workload "{scope.workload}" does not show it. It works with {listing(workloads)}'
    return MISSING.get(need, "this system does not report it")


def _is_met(scope: Scope, need: str) -> bool:
    pattern = scope.pattern
    experiment = scope.experiment
    kind, _, name = need.partition(":")
    if kind == "event":  # A user's program may report any event, a server reports none.
        return name in event_names(pattern.all_role_classes()) if pattern else not experiment.system.has_services
    is_met_by_kind = {
        "workload": name == scope.workload,
        "fault": bool(experiment.faults),
        "partition": any(fault.kind == "partition" for fault in experiment.faults),
        "leader": pattern.leader_event is not None if pattern else scope.has_leader,
        "pattern": pattern is not None,
        "messages": not experiment.system.has_services,
        "election-messages": pattern is not None and bool(pattern.election_messages),
    }
    return is_met_by_kind[kind]


def _phase_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str:
    phase = threshold.phase
    faults = scope.experiment.faults
    if phase != "all" and "phase" not in dimensions:
        return f"{threshold.metric} has no phases. Remove this key."
    if scope.diagnostics.has_error_at("faults"):
        return ""
    if phase in ("faults", "after") and not faults:
        return 'there are no faults, so the only phase is "before".'
    if phase == "before" and any(_starts_at_once(fault) for fault in faults):
        return 'a fault starts at time 0, so there is no phase "before".'
    if phase in ("before", "after") and threshold.side in SIDES:
        return 'sides exist only during a partition. Use phase = "faults".'
    return ""


def _starts_at_once(fault: FaultTable) -> bool:
    return not (fault.at or fault.when or fault.after or fault.every)


def _operation_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str:
    f = threshold.f
    workload = scope.experiment.workload
    if f is not None and "f" not in dimensions:
        return f"{threshold.metric} has no values per operation. Remove this key."
    if f not in (scope.operations or ()) or scope.workload is None or scope.diagnostics.has_error_at("workload"):
        return ""
    if workload.script:
        return "" if any(step.f == f for step in workload.script) else f'the script has no "{f}".'
    is_sent = scope.catalogue.workload_sends(scope.workload, workload.options, str(f))
    return "" if is_sent else f'with these workload.options, "{f}" is not part of the load.'


def _side_error(scope: Scope, threshold: Threshold, dimensions: Collection[str]) -> str:
    side = threshold.side
    if side is None:
        return ""
    dimension = "side" if side in SIDES else "node"
    if dimension not in dimensions:
        return f"{threshold.metric} has no values per {dimension}. Remove this key."
    if dimension == "node":
        return _node_error(scope, side)
    if scope.diagnostics.has_error_at("faults") or any(map(_has_sides, scope.experiment.faults)):
        return ""
    if _is_met(scope, "partition"):
        return 'only partitions with `groups` or shape = "isolate" have sides. Name a node instead.'
    return "there is no partition, so there are no sides."


def _node_error(scope: Scope, name: str) -> str:
    if scope.nodes is None or name in scope.nodes:
        return ""
    return unknown("side or node", name, (*SIDES, *scope.nodes))


def _has_sides(fault: FaultTable) -> bool:
    return fault.kind == "partition" and getattr(fault, "shape", None) in (None, "isolate")


def _type_error(scope: Scope, threshold: Threshold) -> str:
    types = scope.catalogue.metric_types(threshold.metric)
    if threshold.type is None or threshold.type in types:
        return ""
    return unknown("type", threshold.type, types) if types else f"{threshold.metric} has no types. Remove this key."
