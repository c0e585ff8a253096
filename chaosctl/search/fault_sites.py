"""Fault schedules for `explore`: where a fault can be placed, and what it does there.

A fault site is one occurrence of a message, or of a point, which is like a failpoint in FreeBSD's fail(9) or etcd's
gofail. A schedule is the placed faults of one run, such as the loss of the first "prepare" from n1 to n2.

At a point, the node can crash and restart quickly, crash and restart late, or stall. A message can be dropped,
duplicated, delayed, or duplicated with a late copy. "Late" means after every timeout of the system.

`single_faults` lists all that a run offers. `with_schedule` translates a schedule into ordinary `[[faults]]`
tables, and `describe_schedule` into words.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple, get_args

from chaosctl.experiment.fault_table import FaultTable, Match, When
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.values import Range
from chaosctl.faults.link_faults import Delay, Duplicate, Loss
from chaosctl.faults.node_faults import Crash, Operator, Stall
from chaosctl.node.messages import RUNNER
from chaosctl.node.points import point_words
from chaosctl.recording.event_types.runner import PointReached, Ready
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import EventRow, MessageRow
from chaosctl.runner.plan import Plan
from chaosctl.runner.search_runs import record_in_memory
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.subjects.subject import Subject
from chaosctl.search.kept_thresholds import for_chosen_faults

PointAction = Literal["crash", "crash-late", "stall"]
MessageAction = Literal["drop", "duplicate", "delay", "duplicate-late"]

POINT_ACTIONS: tuple[PointAction, ...] = get_args(PointAction)
MESSAGE_ACTIONS: tuple[MessageAction, ...] = get_args(MessageAction)

ACTION_WORDS: dict[PointAction | MessageAction, str] = {
    "crash": "{node} crashes {step}",
    "crash-late": "{node} crashes {step}, and stays down past all timeouts",
    "stall": "{node} stalls {step}",
    "drop": "{step} is lost",
    "duplicate": "{step} is duplicated",
    "delay": "{step} is delayed",
    "duplicate-late": "{step} is delayed and duplicated",
}

MAX_OCCURRENCES = 3
"""Faults are placed only at the first few occurrences of each point and message, because later ones repeat them."""

LATE_FACTOR = 1.5
"""A late restart, stall or delay, as a multiple of the system's longest timeout."""

FAST_FACTOR = 0.2
"""A fast restart, as a multiple of the system's shortest timeout."""


class FaultSite(NamedTuple):
    """The `nth` time that `node` reaches the point `name`, or sends a message of that type to `dest`."""

    node: str
    name: str
    dest: str
    """Empty for a point. None would keep sites from being sorted."""
    nth: int

    @property
    def is_point(self) -> bool:
        return not self.dest

    @property
    def step(self) -> tuple[bool, str]:
        """The point or the type of message, whatever the nodes and the occurrence."""
        return self.is_point, self.name

    @property
    def location(self) -> str:
        """The point or the type of message on its link, whatever the occurrence."""
        return f"{self.node}/{self.name}" if self.is_point else f"{self.name} {self.node}->{self.dest}"

    def __str__(self) -> str:
        """Return `n1/voter.vote:pre#1` or `prepare n1->n2#1`."""
        return f"{self.location}#{self.nth}"


class PlacedFault(NamedTuple):
    """One fault at one site. Kept small: workers receive thousands."""

    site: FaultSite
    action: PointAction | MessageAction

    def __str__(self) -> str:
        """Return the fault in words, such as `n1 crashes after sending "vote" (occurrence 2)`."""
        site = self.site
        step = point_words(site.name) if site.is_point else f'"{site.name}" from {site.node} to {site.dest}'
        if site.nth > 1:
            step += f" (occurrence {site.nth})"
        return ACTION_WORDS[self.action].format(node=site.node, step=step)


Schedule = tuple[PlacedFault, ...]


class FaultDurations(NamedTuple):
    """Durations in seconds: `fast` is shorter than every timeout of the system, and `late` is longer."""

    fast: float
    late: float

    @classmethod
    def of(cls, experiment: Experiment) -> "FaultDurations":
        """Derive the durations from the pattern's timeouts, or from the client timeout if it has none."""
        lengths = subject_of(experiment).timeouts.seconds_by_option.values()
        timeouts = [length for length in lengths if length > 0] or [experiment.workload.timeout]
        return cls(round(FAST_FACTOR * min(timeouts), 6), round(LATE_FACTOR * max(timeouts), 6))


def single_faults(plan: Plan, max_occurrences: int = MAX_OCCURRENCES) -> list[PlacedFault]:
    """Simulate a plan, and return each fault at each of its sites, in time order."""
    recording = record_in_memory(plan, messages_wanted=True, report_points=True)
    return [fault for site in reached_sites(recording, max_occurrences) for fault in faults_at(site)]


def is_tolerated(fault: PlacedFault, subject: Subject) -> bool:
    """Return whether the subject claims to survive a fault. A failure under any other one would be no bug."""
    site, action = fault
    if site.is_point:
        needed = {"stall" if action == "stall" else "crash-minority"}
    elif site.node in subject.nodes and site.dest in subject.nodes:
        needed = {"drop": {"loss"}, "duplicate-late": {"duplicate", "delay"}}.get(action, {action})
    else:  # Any system must cope with a client whose messages are lost or late.
        needed = {"duplicate-request"} if site.dest in subject.nodes and action not in ("drop", "delay") else set()
    return needed <= subject.tolerates


def faults_at(site: FaultSite) -> list[PlacedFault]:
    """Return every single fault at a site."""
    actions = POINT_ACTIONS if site.is_point else MESSAGE_ACTIONS
    return [PlacedFault(site, action) for action in actions]


def with_schedule(experiment: Experiment, schedule: Sequence[PlacedFault], durations: FaultDurations) -> Experiment:
    """Return the experiment with its faults replaced by a schedule. Operator commands stay."""
    tables = [table for fault in schedule for table in _fault_tables(fault, durations)]
    faults = [*operator_commands(experiment), *tables]
    description = f"Found by explore: {describe_schedule(schedule)}."
    return for_chosen_faults(experiment).model_copy(update={"faults": faults, "description": description})


def operator_commands(experiment: Experiment) -> list[FaultTable]:
    """Return the operator commands, such as one that promotes a standby.

    A file lists them under `[[faults]]`. But they ask the system to do something, as the workload does, so every
    schedule keeps them.
    """
    return [fault for fault in experiment.faults if isinstance(fault, Operator)]


def describe_schedule(schedule: Sequence[PlacedFault]) -> str:
    return ", then ".join(map(str, schedule)) or "no fault at all"


def _fault_tables(fault: PlacedFault, durations: FaultDurations) -> tuple[FaultTable, ...]:
    """Translate a placed fault into `[[faults]]` tables. A late duplicate needs two: a delay and a duplicate."""
    site = fault.site
    fast, late = Range(durations.fast, durations.fast), Range(durations.late, durations.late)
    tables: dict[str, tuple[FaultTable, ...]]
    if not site.is_point:
        message = Match(message=site.name, source=site.node, dest=site.dest, nth=site.nth)
        tables = {
            "drop": (Loss(match=message),),
            "duplicate": (Duplicate(match=message),),
            "delay": (Delay(match=message, amount=late),),
            "duplicate-late": (Delay(match=message, amount=late), Duplicate(match=message)),
        }
    else:
        point = When(failpoint=f"{site.node}/{site.name}", nth=site.nth)
        tables = {
            "crash": (Crash(when=point, restart_after=fast),),
            "crash-late": (Crash(when=point, restart_after=late),),
            "stall": (Stall(when=point, duration=late),),
        }
    return tables[fault.action]


# The sites that a run reached.


def reached_sites(recording: Recording, max_occurrences: int) -> list[FaultSite]:
    """Return the first `max_occurrences` of each point and message of a run without faults, in time order.

    Faults can be active only from time 0 until `load_end_ns`. Other sites are left out.
    """
    end_ns = recording.info.load_end_ns
    reached = (*_point_sites(list(recording.events)), *_message_sites(recording.messages()))
    counts_by_location: Counter[str] = Counter()
    sites = []
    for time_ns, site in sorted(reached, key=lambda entry: entry[0]):
        if 0 <= time_ns < end_ns and counts_by_location[site.location] < max_occurrences:
            counts_by_location[site.location] += 1
            sites.append(site)
    return sites


def _point_sites(events: Sequence[EventRow]) -> Iterator[tuple[int, FaultSite]]:
    """Yield the times and points that were reached after every node had been ready for the first time."""
    last_start = max((i for i, event in enumerate(events) if _is_first_start(event)), default=-1)
    counts: Counter[tuple[str, str]] = Counter()
    for event in events[last_start + 1 :]:
        if event.event == PointReached.event_name() and event.role == RUNNER and event.time >= 0:
            reached = PointReached.from_row(event)
            counts[reached.node, reached.point] += 1
            yield reached.time, FaultSite(reached.node, reached.point, dest="", nth=counts[reached.node, reached.point])


def _is_first_start(event: EventRow) -> bool:
    """Return whether a node reports that it is ready, and has not been restarted."""
    return event.event == Ready.event_name() and event.role == RUNNER and Ready.from_row(event).incarnation == 0


def _message_sites(rows: Iterator[MessageRow]) -> Iterator[tuple[int, FaultSite]]:
    """Yield the times and messages sent from time 0 on. A node's messages to itself cross no link, and are skipped."""
    counts: Counter[tuple[str, str, str]] = Counter()
    for row in rows:
        if row.status == "sent" and row.time >= 0 and row.process != row.dest:
            counts[row.process, row.dest, row.type] += 1
            nth = counts[row.process, row.dest, row.type]
            yield row.time, FaultSite(row.process, row.type, row.dest, nth)
