"""Swarm testing: each seed draws its own faults from those of an experiment, and a value of each key in `[swarm]`.

Groce et al., "Swarm Testing" (ISSTA 2012): runs that leave some features out find what runs with all of them hide. Most
mistakes need few faults, but these must fit together. So a seed may keep two faults or half of them. They may begin one
soon after another and hit the same node. A repeated fault may begin again only after the system has recovered. A crash
or a stall may come between two steps of a node, and a fault of messages may affect one type of message, or one node,
completely.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from random import Random
from typing import Any

from chaosctl.catalogue import catalogue, load_pattern
from chaosctl.errors import BadInput
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, FaultTable, When, means_clients
from chaosctl.experiment.values import Range, toml_text
from chaosctl.faults.link_faults import Delay, LinkFault
from chaosctl.faults.node_faults import Operator
from chaosctl.node.points import EVERY_POINT
from chaosctl.node.seeds import stream
from chaosctl.node.vocabulary import message_types

KEPT = (0.15, 0.3, 0.5)
"""A seed keeps a fault with one of these probabilities, and at least one fault. Faults from the start always stay."""

ORDERED = 0.75
"""With this probability it keeps an operator's command: that is asked of the system, and harms nobody."""

LATEST = 0.8
"""A fault begins after this share of the workload at the latest, and no earlier than the file's first."""

TOGETHER, APART = 0.5, 0.05
"""With this probability a fault begins soon after the seed's first moment: so many seconds later on average."""

SAME_NODE = 0.5
"""With this probability all faults of a seed that hit a random node hit the same one."""

IN_TURN, RECOVERED = 0.5, 0.1
"""With this probability a repeated fault begins again after it has ended: so many seconds later on average."""

NEAR, WITHIN = 0.5, 20
"""With this probability a crash waits for one of the next so many points of its node: between a sync and an answer."""

NARROWED = 0.5
"""With this probability a fault of messages affects all of fewer messages."""

LATE = Range(0.01, 0.6)
"""So many seconds the latest of such messages are late: a few round trips, or more than most timeouts."""

STRETCHED = 4.0
"""Times are from 1/4 to 4 times as long: shorter and longer than the timeouts of the system."""

WEAKENED = 2.0
"""Other numbers are from 1/2 of what the file says to all of it, so that they hold."""


def swarmed(experiment: Experiment, seed: int) -> Experiment:
    """Return the experiment with the faults that this seed draws, without limits, which are for the file's own."""
    experiment = _chosen(experiment, seed) if experiment.swarm else experiment
    random = stream(seed, "swarm")
    kept = _kept(experiment.faults, random)
    names = {fault.name or fault.kind for fault in kept}
    times = _Times(experiment, random)
    nodes = experiment.system.node_names()
    node = random.choice(nodes) if random.random() < SAME_NODE else "random"
    types = _message_types(experiment)
    drawn = []
    for fault in kept:
        changes = _strength(fault, random)
        if fault.target == "random":
            changes["target"] = node
        if isinstance(fault, LinkFault) and not _is_setting(fault) and random.random() < NARROWED:
            changes |= _narrowed(fault, node, types, random)
        if fault.after is not None and fault.after not in names:
            changes |= {"after": None, "at": fault.at or Range(0.0, 0.0)}  # What it would follow is left out.
        if changes.get("after", fault.after) is None and (fault.at or "at" in changes):
            if fault.when is None:
                changes["at"] = times.draw()
                if fault.kind == "crash" and not experiment.system.is_yours and random.random() < NEAR:
                    changes["when"] = When(point=EVERY_POINT, nth=random.randint(1, WITHIN))
            elif fault.when.point == EVERY_POINT:
                changes |= {"at": times.draw(), "when": When(point=EVERY_POINT, nth=random.randint(1, WITHIN))}
        drawn.append(fault.model_copy(update=changes))
    expect = experiment.expect.model_copy(update={"thresholds": []})
    return experiment.model_copy(update={"faults": drawn, "expect": expect, "stepwise": False})


def _chosen(experiment: Experiment, seed: int) -> Experiment:
    """Return the experiment with one value for each key that [swarm] lists.

    Each value works alone, but perhaps not with those before it. Then its key keeps the value of the file.
    """
    random = stream(seed, "swarm-keys")
    choices = [f"{key}={toml_text(random.choice(values))}" for key, values in experiment.swarm.items()]
    text = dump(experiment.model_copy(update={"swarm": {}}))
    with suppress(BadInput):
        return loaded(text, tuple(choices))
    kept: tuple[str, ...] = ()
    for choice in choices:
        with suppress(BadInput):
            loaded(text, (*kept, choice))
            kept = (*kept, choice)
    return loaded(text, kept)


@lru_cache(maxsize=64)
def loaded(text: str, overrides: tuple[str, ...] = ()) -> Experiment:
    """Return an experiment from its text. A search needs the same ones again for each seed."""
    return load(text, catalogue(), overrides=overrides)


def _is_setting(fault: FaultTable) -> bool:
    """Return whether a fault holds from the start."""
    return fault.at is None and fault.after is None and fault.when is None


def _kept(faults: Sequence[FaultTable], random: Random) -> list[FaultTable]:
    """Return the faults that a seed keeps, in the order of the file."""
    share = random.choice(KEPT)
    others = [fault for fault in faults if not _is_setting(fault)]
    drawn = [fault for fault in others if random.random() < (ORDERED if isinstance(fault, Operator) else share)]
    if others and not drawn:
        drawn = [random.choice(others)]
    return [fault for fault in faults if _is_setting(fault) or fault in drawn]


class _Times:
    """When the faults of one seed begin."""

    def __init__(self, experiment: Experiment, random: Random) -> None:
        own = (fault.at.low for fault in experiment.faults if fault.at and fault.after is None)
        first = min(own, default=0.0)
        self._begins = Range(first, max(first, LATEST * experiment.duration))
        self._random = random
        self._moment = self._begins.draw(random)

    def draw(self) -> Range:
        """Return a time: soon after the seed's moment, or any."""
        at = self._begins.draw(self._random)
        soon = self._moment + self._random.expovariate(1 / APART)
        if self._random.random() < TOGETHER and soon <= self._begins.high:
            at = soon
        return Range(at, at)


def _strength(fault: FaultTable, random: Random) -> dict[str, Any]:
    """Return a fault's times and numbers, drawn anew."""
    changes: dict[str, Any] = {}
    for name in type(fault).model_fields:
        value = getattr(fault, name)
        if isinstance(value, Range) and name != "at":
            length = value.draw(random) * STRETCHED ** random.uniform(-1, 1)
            changes[name] = Range(length, length)
        elif isinstance(value, float):
            changes[name] = value * WEAKENED ** random.uniform(-1, 0)
    length = fault.model_copy(update=changes).length()
    if fault.every is not None and length is not None and random.random() < IN_TURN:
        every = length.low + random.expovariate(1 / RECOVERED)
        changes["every"] = Range(every, every)
    return changes


def _narrowed(fault: LinkFault, node: str, types: Sequence[str], random: Random) -> dict[str, Any]:
    """Return what makes a fault affect all messages of one type, all from or to one node, or both."""
    if fault.match is not None or fault.message is not None or fault.target is not None:
        return {}
    changes: dict[str, Any] = {}
    of_clients = any(means_clients(word) for word in (fault.source, fault.dest) if isinstance(word, str))
    by_type, by_node = random.choice(((True, False), (False, True), (True, True)))
    if by_type and types and not of_clients:
        changes["message"] = random.choice(types)
    free = [end for end in ("dest", "source") if getattr(fault, end) in (None, "all")]  # The others the file names.
    if by_node and free:
        changes[free[0] if len(free) == 1 or random.random() < 0.5 else free[1]] = node
    if hasattr(fault, "probability"):
        changes["probability"] = 1.0
    is_timed = isinstance(fault, Delay) and (fault.latency is not None or fault.amount is not None)
    if is_timed and not of_clients:  # A client gives up after its timeout, and nodes may ignore what comes later.
        late = LATE.low * (LATE.high / LATE.low) ** random.random()
        changes |= {"latency": None, "amount": Range(0.0, late)}
    return changes


def _message_types(experiment: Experiment) -> list[str]:
    """Return the types of messages that only nodes send; none where the nodes are the user's."""
    if experiment.system.pattern is None:
        return []
    pattern = load_pattern(experiment.system.pattern)
    operations = [name for kind in pattern.workloads for name in catalogue().workload_operations(kind)]
    requests = {name.replace("-", "_") for name in operations}
    of_clients = {"error", *requests, *(f"{name}_ok" for name in requests)}
    return [name for name in message_types(tuple(pattern.roles.values())) if name not in of_clients]
