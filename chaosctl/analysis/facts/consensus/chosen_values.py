"""Which values Paxos has chosen. A value is *chosen* once a quorum of acceptors has accepted it under one ballot.

No node knows that moment, so it is derived from the acceptors' events (L. Lamport, "Paxos Made Simple", section 2.2).
"""

from collections import defaultdict
from collections.abc import Hashable

from chaosctl.analysis.facts.consensus.membership import is_certain_quorum
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.faults.row import FaultRow
from chaosctl.recording.calls import successful_calls
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.event_types.consensus import Accepted, Ballot, Promised, Proposed
from chaosctl.recording.event_types.runner import Started
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.semantics import DataType
from chaosctl.support.grouping import first_of_each
from chaosctl.support.units import NS_PER_S

SINGLE_DECREE: DataType = "consensus"
"""The data type with only one slot. Every answer in it is the chosen value, or null if the node knows none."""


def is_single_decree(recording: Recording) -> bool:
    return recording.info.data_type == SINGLE_DECREE


def choosing_quorums(recording: Recording) -> list[list[Accepted]]:
    """Return the acceptances by which each ballot chose its value, lowest ballot first. Raises MalformedEventError."""
    if recording.info.quorum is None:
        return []
    tally = Tally(recording)
    for accepted in events_of(recording, Accepted):
        tally.add(accepted)
    return tally.quorums(recording.info.quorum)


def first_choices(recording: Recording) -> list[list[Accepted]]:
    """Return the first quorum of each value of single-decree Paxos, in order of time. Only a bug gives a second."""
    if not is_single_decree(recording):
        return []
    by_time = sorted(choosing_quorums(recording), key=lambda quorum: quorum[-1].time)
    return list(first_of_each(by_time, lambda quorum: hashable(quorum[0].value)).values())


def advice_for_open_decision(row: FaultRow) -> str:
    """Return how to aim a fault that has missed the decision at that decision, without a full stop."""
    if row.fault.when or row.fault.after:  # Its start may move with the proposals.
        return "To test an undecided value, give the fault a fixed time, and set workload.options.start to that time"
    return f'To test an undecided value, set workload.options.start = "{row.time / NS_PER_S:g}s"'


def settings_for_open_decision(row: FaultRow) -> tuple[str, ...]:
    """Return the arguments of `--set` that follow `advice_for_open_decision`, if a setting is enough."""
    if row.fault.when or row.fault.after:
        return ()
    return (f"workload.options.start={row.time / NS_PER_S:g}s",)


def was_chosen_before(recording: Recording, time_ns: int) -> bool:
    """Return whether single-decree Paxos had already answered a proposal, so that nothing was left to decide."""
    if not is_single_decree(recording):
        return False
    return any(call.ended_ns < time_ns for call in successful_calls(recording, "propose"))


def lacks_ballot_after_disk_loss(recording: Recording) -> bool:
    """Return whether a node of single-decree Paxos has lost fsynced data, and no ballot has run since it came back.

    Proposers and learners respond from memory, so only a new ballot shows whether the acceptors still have the value.
    """
    restarts_ns = [start.time for start in events_of(recording, Started) if start.wiped or start.lost_syncs]
    if not is_single_decree(recording) or not restarts_ns:
        return False
    try:
        events: list[Promised | Proposed] = events_of(recording, Promised, Proposed)
    except MalformedEventError:  # The checks report that.
        return True
    promisers: defaultdict[Ballot, set[str]] = defaultdict(set)
    proposed: set[Ballot] = set()
    for event in events:
        if event.time < restarts_ns[-1]:
            continue
        if isinstance(event, Promised):
            promisers[event.ballot].add(event.node)
        else:
            proposed.add(event.ballot)
    return not any(len(promisers[ballot]) >= (recording.info.votes_needed or 1) for ballot in proposed)


class Tally:
    """Collects acceptances by slot, value and ballot. An acceptor that repeats itself counts once."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._accepted: defaultdict[tuple[int, Hashable], dict[Ballot, dict[str, Accepted]]] = defaultdict(dict)
        """By slot and the JSON of the value, then by ballot, then by acceptor."""

    def add(self, event: Accepted) -> None:
        """Count an acceptance, unless the experiment did not make its node an acceptor."""
        if event.node in self._recording.info.hosts_of(event.role):
            ballots = self._accepted[event.slot, hashable(event.value)]
            by_acceptor = ballots.setdefault(event.ballot, {})
            by_acceptor.setdefault(event.node, event)

    def ballots_for(self, slot: int, value: object) -> list[list[Accepted]]:
        """Return the acceptances of a value, one list per ballot, lowest ballot first."""
        ballots = self._accepted[slot, hashable(value)]
        return [list(ballots[ballot].values()) for ballot in sorted(ballots)]

    def quorums(self, size: int) -> list[list[Accepted]]:
        """Return the acceptances of each proposal up to the one that completes its quorum, lowest ballot first."""
        quorums = []
        for ballots in self._accepted.values():
            for by_acceptor in ballots.values():
                acceptances = list(by_acceptor.values())
                for count in range(size, len(acceptances) + 1):
                    if is_certain_quorum(self._recording, {each.node for each in acceptances[:count]}, size):
                        quorums.append(acceptances[:count])
                        break
        return sorted(quorums, key=lambda quorum: quorum[0].ballot)
