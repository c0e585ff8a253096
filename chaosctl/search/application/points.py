"""Finds the messages that belong to a request, and the faults to try at each.

A message belongs to a request if its transaction carries the request's ID. Many carry none, such as an ack or a job
that names a row by its number. They count if every request causes them and the idle application does not.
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
"""A delay that gives other requests the time to overtake."""


class Point(NamedTuple):
    """The nth message of its kind in a request."""

    operation: str
    kind: MessageKind
    nth: int
    with_id: bool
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

    def in_all(lists: Sequence[Sample]) -> Counter[MessageKind]:
        return reduce(and_, (Counter(map(requests.kind_of, messages)) for messages in lists))

    with_ids = [_with_own_id(sample) for sample in samples]
    always, always_with_id = in_all(samples), in_all(with_ids)
    seen: Counter[MessageKind] = Counter()
    for message in samples[-1]:
        kind = requests.kind_of(message)
        with_id = kind in requests.idle or always_with_id[kind] == always[kind]
        if with_id and message not in with_ids[-1]:
            continue
        seen[kind] += 1
        if seen[kind] <= (always_with_id if with_id else always)[kind]:
            is_before_commit = _is_before_commit(message, samples[-1], requests)
            yield Point(operation, kind, seen[kind], with_id, message.is_answer, message.commits, is_before_commit)


def candidates_at(points: Sequence[Point], plan: Plan) -> list[Candidate]:
    """Return all faults. Resets at commits come first: they are quick, and find most bugs."""

    def rank(candidate: Candidate) -> tuple[int, bool, bool]:
        kills_callee = candidate.target not in ("", candidate.program)  # Leaves dead connections in every pool.
        return list(FAULTS).index(candidate.kind), kills_callee, not candidate.point.commits

    return sorted((candidate for point in points for candidate in _candidates(point, plan)), key=rank)


def _candidates(point: Point, plan: Plan) -> Iterator[Candidate]:
    services, (source, dest, _) = plan.experiment.system.all_services(), point.kind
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
    newest_ns = max(message.request_ns or 0 for message in sample)
    return [message for message in sample if message.request_ns == newest_ns]
