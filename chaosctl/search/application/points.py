"""Find the messages that belong to a request, and the faults to try at each.

chaosctl first sends a few requests without a fault. The messages seen during one of them are a sample. A message that
all samples of an operation have is a point, such as the second INSERT from the worker to the database. A fault at a
point is a candidate for a trial.

A message belongs to a request if its transaction carries the request's ID. Many carry none, such as an ack or a job
that names a row by its number. They count if every request causes them and the idle application does not.

A *program* is a service that runs the user's code, unlike a database or a broker. Faults are chosen to test programs.
At each point there may be a reset of the connection, a crash of either end, and a delay. A fault is left out if the
same fault at a neighbouring point has the same effect, because every trial takes time.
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
from chaosctl.runner.requests import CLIENTS_NAME, MessageKind, TrialClient
from chaosctl.runner.trial_recovery import RESTART_AFTER
from chaosctl.runner.trials import Sample

FAULT_KINDS: dict[str, type[FaultTable]] = {"reset": Reset, "delay": Delay, "crash": Crash}
"""In the order in which they are tried. Crashes come last, because a restart also repairs a stuck program."""

MIN_DELAY_S = 0.7
"""The shortest delay. It gives workers that poll for jobs the time to act while the message is held.

A trial also sends other requests meanwhile, and holds the message longer if they need that to overtake it.
"""


class Point(NamedTuple):
    """The nth message of its kind in a request."""

    operation: str
    kind: MessageKind
    nth: int
    with_id: bool
    """Whether `nth` counts only the messages that carry the request's ID."""
    is_answer: bool
    commits: bool
    """Whether the message asks for a lasting change, or confirms one."""
    is_before_commit: bool
    """Nothing but the rest of its transaction lies between this message and the commit."""

    def __str__(self) -> str:
        return f"{self.kind} #{self.nth}" if self.nth > 1 else str(self.kind)


class Candidate(NamedTuple):
    """A fault at a point."""

    point: Point
    program: str
    """The service that must cope with the fault. It runs the user's code, unlike a database or a broker."""
    kind: Literal["reset", "delay", "crash"]
    target: str | None = None
    """The service that a crash kills."""
    delay_s: float | None = None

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
        return FAULT_KINDS[self.kind].model_validate(self.table() | {"name": str(self)})


def points_of(operation: str, samples: Sequence[Sample], requests: TrialClient) -> Iterator[Point]:
    """Yield the points that all samples have, in the order of the last one."""
    common_counts = _common_kinds(samples, requests)
    common_counts_with_id = _common_kinds([_with_own_id(sample) for sample in samples], requests)
    newest_sample = samples[-1]
    own_messages = _with_own_id(newest_sample)

    seen_counts: Counter[MessageKind] = Counter()
    for message in newest_sample:
        kind = requests.kind_of(message)
        # The trigger requires the request's ID in two cases. If the idle application sends this kind too, only the ID
        # tells our message from the others. If this kind always carries the ID, requiring it loses no point.
        with_id = kind in requests.idle or common_counts_with_id[kind] == common_counts[kind]
        if with_id and message not in own_messages:
            continue

        seen_counts[kind] += 1
        in_every_sample = common_counts_with_id[kind] if with_id else common_counts[kind]
        if seen_counts[kind] <= in_every_sample:
            yield Point(
                operation=operation,
                kind=kind,
                nth=seen_counts[kind],
                with_id=with_id,
                is_answer=message.is_answer,
                commits=message.commits,
                is_before_commit=_is_before_commit(message, newest_sample, requests),
            )


def candidates_at(points: Sequence[Point], plan: Plan) -> list[Candidate]:
    """Return all faults. Resets at commits come first: they are quick, and find most bugs."""

    def rank(candidate: Candidate) -> tuple[int, bool, bool]:
        # A crash of the called service comes last, because it leaves dead connections in the pools of all its callers.
        kills_callee = candidate.target not in (None, candidate.program)
        return list(FAULT_KINDS).index(candidate.kind), kills_callee, not candidate.point.commits

    candidates = [candidate for point in points for candidate in _candidates(point, plan)]
    return sorted(candidates, key=rank)


def _common_kinds(samples: Sequence[Sample], requests: TrialClient) -> Counter[MessageKind]:
    """Return how many messages of each kind every sample has at least."""
    counts = [Counter(map(requests.kind_of, sample)) for sample in samples]
    return reduce(and_, counts)  # For counters, `&` keeps the smaller count of each key.


def _candidates(point: Point, plan: Plan) -> Iterator[Candidate]:
    """Yield the resets, crashes and delays at a point."""
    program = _program_under_test(point, plan)
    if program is None:
        return

    yield Candidate(point, program, "reset")

    # A crash anywhere inside a transaction rolls the whole transaction back. Restarts are slow, so we crash the program
    # only at the commit.
    if not point.is_before_commit:
        yield Candidate(point, program, "crash", target=program)
    if _callee_confirms_work(point, program, plan):
        yield Candidate(point, program, "crash", target=point.kind.source)

    # Inside a transaction, a late answer holds the caller up just as a delay of its next statement does.
    if not (point.is_before_commit and point.is_answer):
        yield Candidate(point, program, "delay", delay_s=_delay_s(point, program, plan))


def _program_under_test(point: Point, plan: Plan) -> str | None:
    """Return the caller of a message if that is a program, or else the callee. Return None if neither is to be tested.

    A stub is a program that stands in for an outside API. Its own calls get no faults.
    """
    source, dest = point.kind.source, point.kind.dest
    caller_and_callee = (dest, source) if point.is_answer else (source, dest)
    for service in caller_and_callee:
        if _is_program(service, plan):
            return None if _is_stub(service, plan) else service
    return None


def _callee_confirms_work(point: Point, program: str, plan: Plan) -> bool:
    """Return whether another service tells `program` here that it has done some work.

    If that service crashes now, the work is done, but the program does not learn of it. For a database or a broker,
    only the answer to a commit counts. Another program may have done lasting work before any of its answers.
    """
    callee = point.kind.source
    if not point.is_answer or callee == program:
        return False
    return (point.commits or _is_program(callee, plan)) and not _is_stub(callee, plan)


def _delay_s(point: Point, program: str, plan: Plan) -> float:
    """Return how long to delay a message.

    A background worker with several replicas gets a long delay. While one replica waits, its lease on a job may expire,
    and another replica may take the same job. The delay is `plan.settle`, the time that a run allows for late work.
    """
    serves_clients = bool(plan.experiment.system.all_services()[program].operations)
    is_replicated_worker = len(plan.placement[program]) > 1 and not serves_clients
    if is_replicated_worker and point.kind.source == program:
        return max(plan.settle, MIN_DELAY_S)
    return MIN_DELAY_S


def _is_program(service: str, plan: Plan) -> bool:
    """Return whether a service runs the user's code. Databases and brokers have a `kind`, such as "postgresql"."""
    return service != CLIENTS_NAME and not plan.experiment.system.all_services()[service].kind


def _is_stub(service: str, plan: Plan) -> bool:
    return plan.experiment.system.all_services()[service].stub


def _is_before_commit(message: LabelledMessage, sample: Sample, requests: TrialClient) -> bool:
    """Return whether the caller talks to nobody else until it commits the transaction of this message."""
    if message.commits or not message.connection:  # Messages of clients have no connection number.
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
    # `request_ns` is when the request that a message belongs to was sent. The sampled request is the newest one.
    newest_ns = max(message.request_ns or 0 for message in sample)
    return [message for message in sample if message.request_ns == newest_ns]
