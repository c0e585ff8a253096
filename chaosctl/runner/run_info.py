"""Extracts from a plan the facts that checks and metrics need, such as the nodes and the size of a quorum.

They are stored in run.json, so that a run can be checked again later.
"""

from msgspec.structs import asdict

from chaosctl.analysis.history.recording import RunInfo
from chaosctl.node import vocabulary
from chaosctl.node.event import Event
from chaosctl.node.messages import Message
from chaosctl.node.pattern import Options
from chaosctl.runner.plan import Plan, workload_kind
from chaosctl.support.units import to_ns


def describe_run(plan: Plan, load_end_ns: int, end_ns: int, *, is_simulated: bool) -> RunInfo:
    """Return the facts of a run whose faults ended at `load_end_ns`, and whose grace period ended at `end_ns`."""
    system = plan.experiment.system
    workload = plan.experiment.workload
    network = plan.experiment.network
    pattern = plan.pattern
    options = pattern.options(**plan.timeouts.node_options) if pattern else None
    election_quorum, decision_quorum = _quorum_sizes(plan, options)
    leader_event, stepped_down_event = plan.leader_events
    roles = tuple(pattern.role_classes(system.broken).values()) if pattern else ()
    return RunInfo(
        experiment=plan.experiment.name,
        nodes=plan.nodes,
        pattern=system.pattern or "",
        placement=plan.placement,
        options=asdict(options) if options else dict(system.options),
        workload=workload_kind(plan.experiment, pattern),
        workload_options=asdict(plan.workload.options),
        quorum=decision_quorum,
        leader_event=leader_event,
        stepped_down_event=stepped_down_event,
        timeout=workload.timeout,
        grace=plan.grace_s,
        settle_needed_ns=to_ns(plan.pattern_settle_s),
        load_end_ns=load_end_ns,
        end_ns=end_ns,
        server_nodes=tuple(system.servers()),
        tolerates_exits=system.on_exit == "restart",
        is_lossy=bool(network.loss) or any(link.loss for link in network.links),
        is_service=system.has_services,
        is_stepwise=plan.experiment.stepwise,
        promises=plan.experiment.expect.promises,
        election_messages=pattern.election_messages if pattern else (),
        message_captions=vocabulary.captions(roles, Message),
        event_captions=vocabulary.captions(roles, Event),
        periodic_messages=vocabulary.periodic_types(roles),
        election_quorum=election_quorum,
        members=_quorum_members(plan),
        lingers=options.minority_serving_s() if options else 0.0,
        is_closed_loop=workload.rate is None and not workload.script,
        is_scripted=bool(workload.script),
        states=dict(pattern.states) if pattern else {},
        is_simulated=is_simulated,
        recovery=plan.pattern_recovery_s,
        extra_recovery_s=plan.timeouts.extra_recovery_s,
        short_timeouts=plan.timeouts.too_short_options,
        timeout_advice=plan.timeouts.advice,
    )


def _quorum_sizes(plan: Plan, options: Options | None) -> tuple[int | None, int | None]:
    """Return the sizes of the election quorum and the decision quorum, if the pattern has them."""
    if plan.pattern is None or options is None or plan.pattern.quorum is None:
        return None, None
    usual_size = plan.pattern.quorum(len(_quorum_members(plan)))
    return options.quorums(usual_size)


def _quorum_members(plan: Plan) -> tuple[str, ...]:
    """Return the nodes that count towards a quorum."""
    role = plan.pattern.quorum_role if plan.pattern else None
    return plan.placement[role] if role else plan.nodes
