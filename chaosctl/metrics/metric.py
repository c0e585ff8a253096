"""What a metric is: a number with a unit and a direction, by phase, side and operation where that makes sense."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar, Protocol

from chaosctl.history.calls import Call, load_of
from chaosctl.history.events import events_of, runner_events
from chaosctl.history.leadership import LeaderTerm, terms_of
from chaosctl.history.phases import ALL, Phases
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.history.registers import SeenRead, Written, reads_of, writes_of


class Observed:
    """What metrics are measured from."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.phases = Phases.of(recording)
        self.timeout_ns = round(recording.declared.timeout * 1e9)

    @cached_property
    def calls(self) -> list[Call]:
        """Operations of the load, in order of invocation; final reads and audits are none of it."""
        return load_of(self.recording)

    @cached_property
    def register_reads(self) -> list[SeenRead]:
        """What reads of a key-value store saw; empty for other workloads."""
        return reads_of(self.recording)

    @cached_property
    def reads_by_slice(self) -> dict[tuple[str, str], list[SeenRead]]:
        """The same reads by (phase, side), for every slice that has some, in order of its name."""
        found: defaultdict[tuple[str, str], list[SeenRead]] = defaultdict(list)
        for read in self.register_reads:
            phase, side = self.phases.phase(read.begun_ns), self.phases.side(read.node, read.begun_ns)
            for key in {(when, where) for when in (ALL, phase) for where in ("", side or "")}:
                found[key].append(read)
        return dict(sorted(found.items()))

    @cached_property
    def register_writes(self) -> dict[bytes, list[Written]]:
        """Writes of a key-value store by key; empty for other workloads."""
        return writes_of(self.recording)

    @cached_property
    def terms(self) -> list[LeaderTerm]:
        """Who believed to lead, from when to when; empty where the pattern has no leader."""
        return terms_of(self.recording)

    @cached_property
    def messages_by_phase(self) -> Counter[str]:
        """How many messages nodes sent to nodes (to themselves too) from time 0 to the end of grace, by phase.

        "seen" counts the rows of the log: 0 where no messages were recorded.
        """
        return self._messages[0]

    @cached_property
    def messages_by_type(self) -> Counter[str]:
        """How many of the same messages there were of each type, over all phases."""
        return self._messages[1]

    @cached_property
    def _messages(self) -> tuple[Counter[str], Counter[str]]:
        """Return both counts, from one reading of the log."""
        counts, types = Counter[str](), Counter[str]()
        nodes, end_ns, phase = frozenset(self.recording.declared.nodes), self.phases.end_ns, self.phases.phase
        for row in self.recording.messages():
            counts["seen"] += 1
            if row.fate == "sent" and row.process in nodes and row.dest in nodes and 0 <= row.time < end_ns:
                counts[ALL] += 1
                counts[phase(row.time)] += 1
                types[row.type] += 1
        return counts, types

    def runner_events(self, name: str) -> list[Event]:
        """Return the events of this name that the runner itself recorded."""
        return runner_events(self.recording, name)

    def events(self, *names: str) -> list[Event]:
        """Return what nodes emitted under these names, each event once."""
        return events_of(self.recording, *names)


@dataclass(frozen=True)
class Value:
    """One number of a metric: which slice it is of, how many samples it rests on; None where there was no sample."""

    value: float | None
    samples: int
    phase: str = "all"
    side: str = ""
    f: str = ""
    node: str = ""
    extra: dict[str, Any] = field(default_factory=dict)


class Metric(Protocol):
    """A metric, named in the registry; its docstring is what `chaosctl list` says of it.

    `better` is "higher", "lower" or "" (a count that is neither); `dimensions` those of phase, side, f, node it has.
    """

    unit: ClassVar[str]
    better: ClassVar[str]
    dimensions: ClassVar[tuple[str, ...]]

    def measure(self, observed: Observed) -> list[Value]:
        """Return the metric's values; none where the run has nothing of the kind."""
