"""Whom the nodes of a real program name as their leader, read from their answers to the `leader` request.

The request only says how to recognize the leader: two values are equal. It does not say what they hold on a follower.
With `success = { leader = "{name}" }`, these are two correct services:

          "leader"   "{name}"                 "leader"   "{name}"
    n1    n1         n1                 n1    n1         n1
    n2    n1         n2                 n2    null       n2

The name of a field proves nothing, so we learn from the answers. One value must identify each node, and the other must
identify *another* node in the answer of a follower. That also tells apart the two paths of `same`.
"""

from itertools import permutations
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import fault_periods
from chaosctl.recording.event_types.consensus import LeaderAnswer, LeaderSeen
from chaosctl.recording.events import events_of, node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.text import printable_json


class Naming(NamedTuple):
    """The keys of `LeaderAnswer.values` with the ID of the leader, and with that of the node which answers."""

    leader_key: str
    own_key: str


@cached_per_recording
def named_leaders(recording: Recording) -> dict[str, LeaderSeen | None]:
    """Return whom each answer names, by the ID of its event. Return nothing if followers do not name their leader."""
    answers = [answer for answer in events_of(recording, LeaderAnswer) if answer.time <= recording.info.end_ns]
    naming = find_naming(answers, _settled_answers(recording, answers))
    if naming is None:
        return {}
    nodes = _nodes_by_id(answers, naming.own_key)
    return {answer.id: _as_leader_seen(answer, naming.leader_key, nodes) for answer in answers}


def find_naming(answers: list[LeaderAnswer], settled: list[LeaderAnswer]) -> Naming | None:
    """Return how answers name the leader, or None if none of the `settled` ones names another node."""
    keys = dict.fromkeys(key for answer in answers for key in answer.values)
    for leader_key, own_key in permutations(keys, 2):
        nodes = _nodes_by_id(answers, own_key)
        if any(nodes.get(answer.values.get(leader_key), answer.node) != answer.node for answer in settled):
            return Naming(leader_key, own_key)
    return None


def _settled_answers(recording: Recording, answers: list[LeaderAnswer]) -> list[LeaderAnswer]:
    """Return the last answers before the first fault, and those at the end from nodes that never led.

    They show what a healthy follower says. A service may name a leader only during a failover, or only as a successor.
    """
    info = recording.info
    first_fault_ns = min((fault.start_ns for fault in fault_periods(recording, info.end_ns)), default=info.end_ns)
    leaders = {row.node for row in node_events(recording, info.leader_event or "")}
    at_first = {answer.node: answer for answer in answers if answer.time <= first_fault_ns}
    at_last = {answer.node: answer for answer in answers if answer.node not in leaders}
    return [*at_first.values(), *at_last.values()]


def _nodes_by_id(answers: list[LeaderAnswer], key: str) -> dict[str | None, str]:
    """Return the node of each value at `key`. Return nothing if two nodes share one, or a process changes its own."""
    nodes: dict[str | None, str] = {}
    ids: dict[tuple[str, int], str] = {}
    for answer in answers:
        if (own_id := answer.values.get(key)) is None:
            continue
        is_shared = nodes.setdefault(own_id, answer.node) != answer.node
        if is_shared or ids.setdefault((answer.node, answer.incarnation), own_id) != own_id:
            return {}
    return nodes


def _as_leader_seen(answer: LeaderAnswer, key: str, nodes: dict[str | None, str]) -> LeaderSeen | None:
    """Return None if the answer names nobody. A value that identifies no node is quoted."""
    if not (value := answer.values.get(key)):
        return None
    leader = nodes.get(value) or printable_json(value)
    return LeaderSeen(answer.name, answer.time, answer.node, answer.role, answer.incarnation, answer.id, 0, leader)
