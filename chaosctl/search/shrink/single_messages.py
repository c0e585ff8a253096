"""Replaces what chance did in a simulated run with one fault per message, and a script of the operations.

Random loss resists shrinking. Without one operation, the dice fall on other messages, and the failure is gone. So we
write down what the dice did, and make the network itself reliable and constant:

    [[faults]]
    kind = "loss"
    at = "512ms"
    match = { message = "put", from = "n1", to = "n3", nth = 1 }

Such faults do not depend on each other, and the shrinker can remove all that do not matter. Random duplicates and
delays get the same treatment. The new experiment only resembles the run, so its failure may vanish.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from itertools import product
from random import Random
from typing import Any, TypeVar

from chaosctl.experiment.fault_table import FaultTable, Match
from chaosctl.experiment.latency import typical_s
from chaosctl.experiment.model import Constant, Experiment, LinkRule, NetworkTable, ScriptStep, WorkloadTable, is_client
from chaosctl.experiment.values import Range
from chaosctl.faults.link_faults import Delay, Duplicate, LinkFault, Loss
from chaosctl.faults.network.effect import Effect
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import MessageRow
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.search.shrink.edits import start_of, starting_at, with_script
from chaosctl.support.units import NS_PER_S, to_ns

MAX_FAULTS = 400
"""A file may have 500 faults. We keep the last ones, because a shortened run ends soon after its failure."""

GENERATED_LOAD_KEYS = ("rate", "stages", "arrivals", "burst", "retries", "backoff", "partition_writes")
"""The keys of `[workload]` that a script replaces."""

_Rule = TypeVar("_Rule", NetworkTable, LinkRule)


def scripted_proposals(experiment: Experiment, recording: Recording) -> Iterator[Experiment]:
    """Yield copies of an experiment whose scripts repeat the operations of its recorded run."""
    plan = make_plan(experiment, experiment.seed or 0)
    # Faults and scripts end with `duration`, but the failure may need what happened in the grace period.
    # And a run that waited for its recovery may have shown that something is overdue, which needs as long a grace.
    end_s = recording.info.end_ns / NS_PER_S
    for change in ({}, {"duration": end_s}, {"grace": end_s}):
        proposal = experiment.model_copy(update=change)
        # An empty script would mean a generated load.
        if steps := script_of(plan, recording, proposal.duration):
            yield with_script(without_load(proposal), steps)
    # The bug may be in an attempt that a node has rejected. Such attempts also move the dice of the network.
    steps = [*script_of(plan, recording, experiment.duration), *_rejected_attempts(plan, recording)]
    if in_time := [step for step in steps if start_of(step) < experiment.duration]:
        yield with_script(without_load(experiment), sorted(in_time, key=start_of))


def _rejected_attempts(plan: Plan, recording: Recording) -> Iterator[ScriptStep]:
    """Yield a step for each node that rejected an operation, after which the client sent it to the next node."""
    for call in calls_of(recording):
        if call.invoked.final:
            continue
        sent_ns = call.invoked.time
        for node, rejected_ns in call.last.refused_by.items():
            yield starting_at(step_of(plan, call), max(0, sent_ns) / NS_PER_S).model_copy(update={"node": node})
            sent_ns = rejected_ns


def without_load(experiment: Experiment) -> Experiment:
    """Return the experiment without the keys of `[workload]` that a script replaces."""
    defaults = {key: WorkloadTable.model_fields[key].get_default() for key in GENERATED_LOAD_KEYS}
    return experiment.model_copy(update={"workload": experiment.workload.model_copy(update=defaults)})


def has_random_messages(experiment: Experiment) -> bool:
    """Return whether chance decides if or when some messages arrive."""
    rules: list[NetworkTable | LinkRule] = [experiment.network, *experiment.network.links]
    has_chance = any(0 < (share or 0) < 1 for rule in rules for share in (rule.loss, rule.duplicate))
    has_jitter = bool(experiment.network.jitter) or any(not isinstance(rule.latency, Constant | None) for rule in rules)
    return has_chance or has_jitter or any(map(_is_random, experiment.faults))


def with_constant_latency(experiment: Experiment) -> Experiment:
    """Return the experiment with the typical value of each latency of its network, in whole microseconds."""

    def constant(rule: _Rule) -> _Rule:
        if rule.latency is None or isinstance(rule.latency, Constant):
            return rule
        return rule.model_copy(update={"latency": Constant.model_construct(mean=round(typical_s(rule.latency), 6))})

    network = constant(experiment.network).model_copy(update={"jitter": None})
    if network.links:
        network = network.model_copy(update={"links": [constant(rule) for rule in network.links]})
    return experiment.model_copy(update={"network": network})


def with_single_messages(experiment: Experiment, recording: Recording) -> Experiment:
    """Return the experiment with a fault for each message that its recorded run has lost, delayed or duplicated."""
    sent: list[MessageRow] = []
    lost: set[int] = set()
    arrivals_ns: dict[int, list[int]] = defaultdict(list)
    for row in recording.messages():
        if row.status == "sent" and row.process != row.dest and row.time > 0:  # Nodes start before time 0.
            sent.append(row)
        elif row.status == "delivered":
            arrivals_ns[row.id].append(row.time)
        elif row.why == "loss":
            lost.add(row.id)

    # The fastest message sets the latency of the network, and all slower ones get a delay.
    latency_ns = min((time_ns - row.time for row in sent for time_ns in arrivals_ns[row.id]), default=0)
    faults: list[FaultTable] = []
    for row, at_s, match in _selectors(sent):
        if row.time >= to_ns(experiment.duration):
            break
        # If its message does not come, the fault must end. Otherwise many such faults would hit one later message.
        length_s = round(min(2 * (row.time / NS_PER_S - at_s), experiment.duration - at_s), 9)
        keys: dict[str, Any] = {"at": Range(at_s, at_s), "duration": Range(length_s, length_s), "match": match}
        if row.id in lost:
            faults.append(Loss(**keys))
        delay_s = (max(arrivals_ns[row.id], default=0) - row.time - latency_ns) / NS_PER_S
        if delay_s > 0:
            faults.append(Delay.model_construct(**keys, amount=Range(delay_s, delay_s)))
        if len(arrivals_ns[row.id]) > 1:
            faults.append(Duplicate(**keys))

    kept = [fault for fault in experiment.faults if not _is_replaced(fault)]
    latency = Constant.model_construct(mean=latency_ns / NS_PER_S)
    network = NetworkTable.model_construct(latency=latency, ordered=experiment.network.ordered)
    return experiment.model_copy(update={"network": network, "faults": [*kept, *faults[-MAX_FAULTS:]]})


def script_of(plan: Plan, recording: Recording, duration_s: float) -> list[ScriptStep]:
    """Return the operations that clients sent within this time, without the final reads, as steps of a script."""
    calls = [call for call in calls_of(recording) if not call.invoked.final]
    steps = [step_of(plan, call) for call in calls if 0 <= _last_sent_ns(call) < to_ns(duration_s)]
    return sorted(steps, key=lambda step: step.at or 0)


def step_of(plan: Plan, call: Call) -> ScriptStep:
    """Return the step of a script that repeats an operation."""
    value = plan.workload.part(Scripts).script_value(call.invoked.f, call.invoked.value)
    step = {"at": f"{max(0, _last_sent_ns(call))}ns", "node": call.node, "f": call.invoked.f, "value": value}
    return ScriptStep.model_validate(step)


def _last_sent_ns(call: Call) -> int:
    """A step of a script never moves, so it goes straight to the node that was asked last, at that time."""
    return max(call.last.refused_by.values(), default=call.invoked.time)


def _is_random(fault: FaultTable) -> bool:
    """Return whether chance decides what a fault does to a message."""
    if not isinstance(fault, LinkFault):
        return False
    effect, random = _effect_of(fault), Random(0)
    has_random_delay = effect.delay is not None and effect.delay(random) != effect.delay(random)
    return has_random_delay or any(0 < share < 1 for share in (effect.loss, effect.duplicate, effect.reorder))


def _is_replaced(fault: FaultTable) -> bool:
    """Return whether faults on single messages take its place. They repeat every delay, whatever has caused it.

    A fault that loses or duplicates all of its messages stays, because it is the shorter explanation.
    """
    if not isinstance(fault, LinkFault):
        return False
    effect = _effect_of(fault)
    return not (effect.cut or effect.change or 1 in (effect.loss, effect.duplicate))


def _effect_of(fault: LinkFault) -> Effect:
    effect = Effect(lambda _source, _dest, _message_type: True)
    fault.impose(effect)
    return effect


def _selectors(sent: list[MessageRow]) -> Iterator[tuple[MessageRow, float, Match]]:
    """Yield each message with the start in seconds and the `match` of a fault that hits only this message.

    The fault starts halfway between the message and the previous one of its kind. It then still finds its message if
    earlier operations are removed, or if the message comes a little sooner. It names no client, because another client
    may send the operation then.
    """
    times_ns: dict[tuple[str, str | None, str | None], list[int]] = defaultdict(list)
    for row in sent:
        source, dest = (None if is_client(end) else end for end in (row.process, row.dest))
        earlier_ns = times_ns[row.type, source, dest]
        simultaneous_from = bisect_left(earlier_ns, row.time)
        previous_ns = earlier_ns[simultaneous_from - 1] if simultaneous_from else 0
        nth = len(earlier_ns) - simultaneous_from + 1
        match = Match.model_validate({"message": row.type, "from": source, "to": dest, "nth": nth})
        yield row, _time_between(previous_ns, row.time), match
        # A selector without a sender or receiver matches this message too.
        for ends in product({source, None}, {dest, None}):
            times_ns[row.type, *ends].append(row.time)


def _time_between(earlier_ns: int, later_ns: int) -> float:
    """Return the middle in seconds, with the fewest digits that still fall between the two times."""
    middle_s = (earlier_ns + later_ns) / 2 / NS_PER_S
    rounded = (round(middle_s, digits) for digits in range(3, 10))
    return next((time_s for time_s in rounded if earlier_ns < to_ns(time_s) < later_ns), middle_s)
