"""Finds the messages that belong to a request, and the faults to try at each.

A message belongs to a request if its transaction carries the request's ID. Many carry none, such as an ack or a job
that names a row by its number. They count if every request causes them and the idle application does not.

A sample is the messages that were seen during one request without a fault. A point is a message that all samples of an
operation have, such as the second INSERT from the worker to the database. A candidate is a fault at a point. A program
is a service that runs the user's code, unlike a database or a broker.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import reduce
from operator import and_
from typing import Literal, NamedTuple

from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults.link_faults import Delay, Reset
from chaosctl.faults.node_faults import Crash
from chaosctl.network.labelled import LabelledMessage
from chaosctl.runner.plan import Plan
from chaosctl.runner.requests import CLIENTS, MessageKind, Requests
from chaosctl.runner.trials import RESTART_AFTER, Sample

FAULTS: dict[str, type[FaultTable]] = {"reset": Reset, "delay": Delay, "crash": Crash}
"""In the order in which they are tried. Crashes come last, because a restart also repairs a stuck program."""

OVERTAKE_S = 0.7
"""The shortest delay, in which pollers get a turn. A trial extends it until other requests have overtaken."""


class Point(NamedTuple):
    """The nth message of its kind in a request."""

    operation: str
    kind: MessageKind
    nth: int
    with_id: bool
    """Whether `nth` counts only the messages that carry the request's ID."""
    is_answer: bool
    commits: bool
    is_before_commit: bool
    """Nothing but the rest of its transaction lies between this message and the commit."""

    def __str__(self) -> str:
        return f"{self.kind} #{self.nth}" if self.nth > 1 else str(self.kind)


class Candidate(NamedTuple):
    """A fault at a point. `program` is the service whose code must cope with it."""

    point: Point
    program: str
    kind: Literal["reset", "delay", "crash"]
    target: str = ""
    delay_s: float = 0

    def __str__(self) -> str:
        fault = f"crash of {self.target}" if self.target else self.kind
        return f"{fault} at {self.point} [{self.point.operation}]"

    def table(self) -> TomlTable:
        """Return the `[[faults]]` table."""
        point = self.point
        when: TomlTable = {"from": point.kind.source, "to": point.kind.dest, "message": point.kind.label}
        if point.nth > 1:
            when["nth"] = point.nth
        if point.with_id:
            when["with_id"] = True
        table: TomlTable = {"request": point.operation, "kind": self.kind, "when": when}
        if self.target:
            table |= {"target": self.target, "restart_after": RESTART_AFTER}
        if self.delay_s:
            table["amount"] = duration_text(self.delay_s)
        return table

    def fault(self) -> FaultTable:
        return FAULTS[self.kind].model_validate(self.table() | {"name": str(self)})


def points_of(operation: str, samples: Sequence[Sample], requests: Requests) -> Iterator[Point]:
    """Yield the points that all samples have, in the order of the last one."""
    common = _common_kinds(samples, requests)
    common_with_id = _common_kinds([_with_own_id(sample) for sample in samples], requests)
    last_sample = samples[-1]
    own_messages = _with_own_id(last_sample)

    seen: Counter[MessageKind] = Counter()
    for message in last_sample:
        kind = requests.kind_of(message)
        # Require the ID where only it tells a request from background traffic, and where it is always present.
        with_id = kind in requests.idle or common_with_id[kind] == common[kind]
        if with_id and message not in own_messages:
            continue

        seen[kind] += 1
        in_every_sample = common_with_id[kind] if with_id else common[kind]
        if seen[kind] <= in_every_sample:
            yield Point(
                operation=operation,
                kind=kind,
                nth=seen[kind],
                with_id=with_id,
                is_answer=message.is_answer,
                commits=message.commits,
                is_before_commit=_is_before_commit(message, last_sample, requests),
            )


def candidates_at(points: Sequence[Point], plan: Plan) -> list[Candidate]:
    """Return all faults. Resets at commits come first: they are quick, and find most bugs."""

    def rank(candidate: Candidate) -> tuple[int, bool, bool]:
        kills_callee = candidate.target not in ("", candidate.program)  # Leaves dead connections in every pool.
        return list(FAULTS).index(candidate.kind), kills_callee, not candidate.point.commits

    return sorted((candidate for point in points for candidate in _candidates(point, plan)), key=rank)


def _common_kinds(samples: Sequence[Sample], requests: Requests) -> Counter[MessageKind]:
    """Return how many messages of each kind every sample has at least."""
    counts = [Counter(map(requests.kind_of, sample)) for sample in samples]
    return reduce(and_, counts)


def _candidates(point: Point, plan: Plan) -> Iterator[Candidate]:
    """Yield the resets, crashes and delays at a point. They test the caller if it is a program, else the callee."""
    services = plan.experiment.system.all_services()
    source, dest = point.kind.source, point.kind.dest
    caller_first = (dest, source) if point.is_answer else (source, dest)
    programs = [end for end in caller_first if end != CLIENTS and not services[end].kind]
    if not programs or services[programs[0]].stub:
        return
    program = programs[0]

    yield Candidate(point, program, "reset")

    if not point.is_before_commit:  # The crash at the commit undoes the same transaction, and restarts are slow.
        yield Candidate(point, program, "crash", target=program)
    confirms_work = point.is_answer and (point.commits or source in programs)
    if confirms_work and source != program and not services[source].stub:
        yield Candidate(point, program, "crash", target=source)

    if point.is_before_commit and point.is_answer:  # The delay of the next statement has the same effect.
        return
    # While one worker waits, its lease may expire and another one may get the same job.
    has_rival = len(plan.placement[program]) > 1 and not services[program].operations
    is_long = has_rival and source == program
    yield Candidate(point, program, "delay", delay_s=max(plan.settle, OVERTAKE_S) if is_long else OVERTAKE_S)


def _is_before_commit(message: LabelledMessage, sample: Sample, requests: Requests) -> bool:
    """Return whether the caller talks to nobody else until it commits the transaction of this message."""
    if message.commits or not message.connection:
        return False
    caller = message.dest if message.is_answer else message.source
    for later in sample[sample.index(message) + 1 :]:
        if later.source != caller or requests.is_background(later):
            continue
        if (later.connection, later.exchange) != (message.connection, message.exchange):
            return False
        if later.commits:
            return True
    return False


def _with_own_id(sample: Sample) -> list[LabelledMessage]:
    """Return the messages with the ID of the sampled request. Late work of older requests has other IDs."""
    newest_ns = max(message.request_ns or 0 for message in sample)
    return [message for message in sample if message.request_ns == newest_ns]
