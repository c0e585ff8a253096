"""Which steps does a system not get, and why? A report lists them under "Not tried".

Most functions here return a dict from what is left out to the reason, such as:

    {"power-cut": 'the file says promise = "no-fsync"', "partition": "there is only one node"}

A key is the name of a step in `default_plan.py`, a kind of fault, or a key of a fault such as `burst`. The plan drops
every step that matches. A *promise* is a word in `expect.promise`, with which a service guarantees less than usual.
"""

from collections.abc import Collection

from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults import FAULTS
from chaosctl.faults.node_faults import Crash
from chaosctl.services.experiment.connections import failover_peers, has_peers, transport_of
from chaosctl.services.experiment.model import NO_WORKLOAD, ServiceExperiment, ServiceSystem
from chaosctl.services.experiment.step import is_clean_stop

ONLY_BETWEEN_SERVICES = "the default faults hit only links between services"

_NEEDS_STREAMS = 'it needs network = "streams"'
_LEAVE_OUT = "the file says leave_out = true"

_EXCLUDED_BY_PROMISE = {"no-fsync": ("power-cut", "hold-syncs"), "no-durability": ("crash", "power-cut", "hold-syncs")}


def left_out_of_plan(experiment: ServiceExperiment, *, elects: bool) -> dict[str, str]:
    """Return the reason for each step that does not suit the system or its promises."""
    system = experiment.system
    promises = experiment.expect.promises
    reasons: dict[str, str] = {}
    for promise, steps in _EXCLUDED_BY_PROMISE.items():
        if promise in promises:
            # This may replace the reasons of "no-fsync", whose steps "no-durability" excludes too.
            reasons = dict.fromkeys(steps, f'the file says promise = "{promise}"')
    if system.is_single_service and len(system.node_names()) == 1:
        reasons = dict.fromkeys(("reset", "delay", "partition", "half-open"), "there is only one node") | reasons
    if not system.is_single_service:
        reasons |= _of_application(experiment)
    if transport_of(experiment) == "packets":
        reasons.setdefault("half-open", _NEEDS_STREAMS)

    has_election = elects and len(system.leader_candidates()) > 1
    if has_election and "no-failover" in promises:
        reasons["takeover"] = 'the file says promise = "no-failover"'
    elif has_election:
        if not failover_peers(experiment):
            reasons["miss-election"] = "it needs three nodes that elect among themselves"
        if system.compose:
            reasons["stall-leader-disk"] = "chaosctl cannot hold the syncs of a container"
    if not elects and system.is_single_service and len(system.node_names()) > 1 and not system.tested_server:
        reasons["takeover"] = "without a `leader` request, chaosctl cannot wait for a new leader"
    if experiment.workload.kind == NO_WORKLOAD:
        reasons = _of_election(system, reasons)
    return reasons | _of_actions(system, reasons)


def missing_kinds(experiment: ServiceExperiment, left_out: Collection[str]) -> list[str]:
    """Return the kinds of fault that an experiment lacks, except those that `left_out` explains."""
    tried = {fault.kind for fault in experiment.faults}
    if any(isinstance(fault, Crash) and fault.disk == POWER_CUT for fault in experiment.faults):
        tried.add("power-cut")
    unlisted = {"stall", "disconnect"}  # They apply only to patterns.
    unlisted |= {"command", "operator"}  # They run what the user declares.
    unlisted.add("disk")  # It is listed below, in parts, because the plan's disk faults only hold syncs.
    if not experiment.has_labels:  # Then chaosctl sees no single request that it could answer with an error.
        unlisted.add("status")
    kinds = [kind for kind in (*FAULTS, "power-cut") if kind not in {*tried, *left_out, *unlisted}]
    kinds += ["slow disks", "disk errors", "damaged files"]
    if not any(map(is_clean_stop, experiment.faults)):
        kinds.append("SIGTERM")
    return kinds


def nodes_of_last_power_cut(experiment: ServiceExperiment) -> list[str]:
    """Return the nodes whose power is cut after the final reads.

    A service with the promise "no-fsync" may lose recent writes, so the default plan spares it the usual power cuts.
    But it must still be able to start after a power cut. We test that at the very end, when no check sees the loss.
    The promise "no-power-safety" waives even that start. Only the default plan has this test, and not a run with the
    user's own faults, with drawn faults, or with crash points.
    """
    promises = experiment.expect.promises
    system = experiment.system
    is_planned = any(fault.adaptive for fault in experiment.faults)
    is_search = experiment.generated.drawn_faults or experiment.has_file_point
    if "no-fsync" not in promises or "no-power-safety" in promises or not is_planned or is_search:
        return []
    if why_no_crash_points(experiment):  # Then chaosctl has no disks, or the program keeps nothing on them.
        return []
    nodes: list[str] = []
    for name in watched_services(system):
        nodes += system.replicas()[name]
    return nodes


def watched_services(system: ServiceSystem) -> list[str]:
    """Return the services whose crash points `explore` tries: the user's programs, or the server that is tested."""
    names = []
    for name, service in system.services.items():
        if service.once or service.stub or service.leave_out or service.container:
            continue
        if service.start or service is system.tested_server:
            names.append(name)
    return names


def why_no_crash_points(experiment: ServiceExperiment) -> str:
    """Return why `explore` cannot crash this system at the steps of its file handling, or "" if it can."""
    if "no-durability" in experiment.expect.promises:
        return 'the file says promise = "no-durability"'
    if experiment.has_own_requests or not watched_services(experiment.system):
        return "chaosctl sees only the files of a service that it starts outside a container"
    return ""


def own_clusters(experiment: ServiceExperiment) -> list[str]:
    """Return the user's programs whose replicas talk to each other, such as a primary and its standby."""
    if experiment.has_own_requests:
        return []
    names = []
    for name, service in experiment.system.services.items():
        if service.stub or service.leave_out or service.container:
            continue
        if service.start and has_peers(experiment.system, name):
            names.append(name)
    return names


def action_label(system: ServiceSystem, service: str, name: str) -> str:
    """Return how an action appears in the names of steps: "compact", or "compact-of-db" among several services."""
    return name if len(system.services) == 1 else f"{name}-of-{service}"


def _of_application(experiment: ServiceExperiment) -> dict[str, str]:
    reasons = {}
    for name, service in experiment.system.services.items():
        if service.leave_out:
            reasons[f"faults of {name}"] = _LEAVE_OUT
        elif has_peers(experiment.system, name) and name not in own_clusters(experiment):
            reasons[f"faults between the replicas of {name}"] = ONLY_BETWEEN_SERVICES
    if transport_of(experiment) == "packets":
        reasons["burst"] = _NEEDS_STREAMS
    return reasons


def _of_election(system: ServiceSystem, left_out: dict[str, str]) -> dict[str, str]:
    """Return `left_out`, adjusted for a system that has no clients and only elects a leader.

    The only data of such a service are its terms. Even if a node forgets its term in a crash, the majority remembers
    it. So a forgetful service still gets single crashes, and is spared only the steps that restart several nodes.
    """
    if len(system.services) > 1:
        return left_out | {"burst": "there are no clients"}
    reasons = dict(left_out)
    why_forgetful = reasons.pop("crash", "")
    texts = [system.environment, *(table.templates() for table in system.services.values())]
    if system.has_terms and "{data}" not in str(texts):
        why_forgetful = "the nodes get no {data} folder in which to keep their terms"
    if why_forgetful:
        reasons |= dict.fromkeys(("restart-in-partition", "miss-election", "crash-all", "power-cut"), why_forgetful)
        reasons |= {f"stop-{node}": why_forgetful for node in system.node_names()}
    return reasons


def _of_actions(system: ServiceSystem, left_out: dict[str, str]) -> dict[str, str]:
    """Return the steps of the actions that the plan must not do, each with the reason."""
    if not any(service.actions for service in system.services.values()):
        return {"operator": "the file declares no `actions`"}
    reasons: dict[str, str] = {}
    for name, service in system.services.items():
        for action_name, action in service.actions.items():
            why = left_out.get("crash") if action.start else None  # An upgrade restarts the node.
            if service.stub:
                why = "the file says stub = true"
            elif action.leave_out or service.leave_out:
                why = _LEAVE_OUT
            if why:
                label = action_label(system, name, action_name)
                reasons |= dict.fromkeys((f"action-{label}", f"crash-after-{label}"), why)
    return reasons
