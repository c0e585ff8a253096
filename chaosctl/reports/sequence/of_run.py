"""Puts together the sequence diagram of a run.

An application's diagram follows one request (request.py). The diagram of a pattern, a user's node program or a service
shows nodes. For such a run, excerpt.py chooses the *excerpt* to show, whose entries then become arrows and notes. The
clients and the busiest nodes get a lifeline.

If a partition cuts the nodes in two, its second group is the *far side*. It stands on the right, behind a `Wall`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.files.stored_run import StoredRun, read_steps
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import Phases
from chaosctl.analysis.history.recording import Recording, RunInfo
from chaosctl.analysis.history.records import Operation
from chaosctl.analysis.history.request_flow import CLIENT, first_request
from chaosctl.faults.row import FaultRow
from chaosctl.reports.details.harms import failed_checks
from chaosctl.reports.sequence.arrows import FAR_CLIENT, Arrows
from chaosctl.reports.sequence.counterexample import CAPTION, CounterexampleDiagram
from chaosctl.reports.sequence.diagram import Diagram, Lifeline, Wall
from chaosctl.reports.sequence.excerpt import Excerpt, choose_excerpt, excerpt_of_operations
from chaosctl.reports.sequence.key_steps import key_steps_of
from chaosctl.reports.sequence.notes import MAX_LOCAL_COMMIT_ENTRIES, Notes, commits_at_once
from chaosctl.reports.sequence.priorities import Priorities
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.sequence.service import failure_to_draw, lost_operations
from chaosctl.reports.sequence.steps import Note, Step, StepRank
from chaosctl.reports.sequence.threads import Delivered, Emitted, Entry, TracedMessage
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable

MAX_NODES = 7


def diagram_of(run: StoredRun) -> Diagram | None:
    """Return the diagram of the first failed check or missed threshold, or else of the first fault.

    Return None if there is nothing to draw.
    """
    checks = failed_checks(run)
    failures = checks or _missed_thresholds(run)
    name, failed = next(iter(failures.items()), ("", None))
    try:
        if run.recording.info.setup.is_counterexample:
            diagram = _diagram_of_counterexample(run, failed)
        elif flow := first_request(run.recording, failed):
            diagram = diagram_of_request(flow)
        elif failed and not checks:
            diagram = _diagram_of_nodes(run.recording, excerpt_of_operations(run.recording, failed))
        else:
            if failed:
                name, failed = failure_to_draw(run, name, failed)
            excerpt = replace(choose_excerpt(run.recording, failed), lost_writes=lost_operations(run))
            diagram = _diagram_of_nodes(run.recording, excerpt)
    except BadInput as error:  # A damaged log must not hide the verdict. The report lists it as a problem.
        run.recording.notes.append(str(error))
        return None
    if not diagram.lifelines or not diagram.steps:
        return None
    if failed is None:
        return diagram

    times_ns = [step.time_ns for step in diagram.steps] + [piece.time_ns or 0 for piece in failed.evidence]
    if failed.overdue is not None:
        times_ns.append(failed.overdue.until_ns or run.recording.info.end_ns)
    text = printable(f"{name}: {failed.why}")
    violation = Note(time_ns=max(times_ns), text=text, kind="violation", rank=StepRank.ESSENTIAL)
    return replace(diagram, steps=[*diagram.steps, violation])


def _missed_thresholds(run: StoredRun) -> dict[str, CheckResult]:
    """Return the first missed threshold in the form of a failed check, if operations explain it."""
    thresholds = run.verdict.thresholds if run.verdict else []
    missed = next((threshold for threshold in thresholds if threshold.result == "fail"), None)
    if missed is None or not missed.evidence:
        return {}
    return {missed.metric: CheckResult(missed.result, missed.evidence[0].text, missed.evidence)}


def _diagram_of_counterexample(run: StoredRun, failed: CheckResult | None) -> Diagram:
    recording, info = run.recording, run.recording.info
    evidence = failed.evidence if failed else []
    steps = CounterexampleDiagram(recording, read_steps(run.folder, info.nodes), evidence).steps()
    names = [CLIENT, *info.nodes] if calls_of(recording) else info.nodes
    return Diagram(
        lifelines=[Lifeline(name, _roles_of(name, set(), info)) for name in names],
        steps=list(_on_lifelines(steps, names)),
        caption=CAPTION,
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        is_whole=True,
    )


def _diagram_of_nodes(recording: Recording, excerpt: Excerpt) -> Diagram:
    partition = excerpt.partition
    far_side = partition.row.groups[1] if partition else ()

    drawn = sorted(_steps_of(recording, excerpt, far_side), key=_drawing_order)
    steps = [step for _, step in drawn]
    priorities = Priorities(recording, excerpt, drawn)
    lifelines = _lifelines(recording, steps, far_side)
    names = [lifeline.name for lifeline in lifelines]
    nodes = [name for name in names if name in recording.info.nodes]
    wall = None
    first_far_position = next((position for position, name in enumerate(names) if name in far_side), 0)
    if partition and first_far_position > 0:  # A wall needs lifelines on both sides.
        wall = Wall(first_far_position, partition)
    return Diagram(
        lifelines=lifelines,
        steps=list(_on_lifelines(steps, names)),
        caption=_caption(recording.info),
        causes=priorities.causes,
        parts=list(priorities.parts()),
        key_steps=list(_on_lifelines(list(key_steps_of(recording, excerpt)), nodes)),
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        wall=wall,
    )


def _caption(info: RunInfo) -> str:
    nodes = ", some nodes" if len(info.nodes) > MAX_NODES else ""
    messages = "most heartbeats, polls and all-to-all messages" if info.sees_messages else "most traffic between nodes"
    return f"Left out: other operations{nodes}, and {messages}."


def _operations_to_draw(recording: Recording, excerpt: Excerpt, arrows: Arrows) -> dict[int, tuple[Operation, Call]]:
    """Return the invocations and completions that need a step, each with its call, by their index."""
    rows = {}
    for call in excerpt.calls.values():
        for row in call.rows:
            rows[row.index] = row, call
    # The request of an operation that we do not follow may still have caused a step that we show. The diagram then gets
    # the invocation of that operation, but not its completion.
    causing = {
        action.thread for action in excerpt.actions if isinstance(action, TracedMessage) and arrows.is_request(action)
    }
    for call in calls_of(recording):
        if call.invoked.index in causing:
            rows[call.invoked.index] = call.invoked, call
    return rows


def _steps_of(recording: Recording, excerpt: Excerpt, far_side: Sequence[str]) -> Iterator[tuple[Entry, Step]]:
    """Yield the arrows and notes in order of time, each with the entry that it shows."""
    arrows = Arrows(recording, excerpt, far_side)
    notes = Notes(recording, excerpt)
    undrawn = _operations_to_draw(recording, excerpt, arrows)
    for position, entry in enumerate(excerpt.entries):
        steps: Iterable[Step] = ()
        match entry:
            case Operation() if entry.index in undrawn:
                steps = [arrows.of_operation(*undrawn.pop(entry.index))]
            case TracedMessage() if (row := arrows.answer_before_crash(entry)) and row.index in undrawn:
                # Draw the answer where it was sent. At its arrival, it would seem to come from a node that is down.
                yield row, replace(arrows.of_operation(*undrawn.pop(row.index)), time_ns=entry.row.time)
            case TracedMessage():
                steps = arrows.of_departure(entry)
            case Delivered():
                steps = arrows.of_arrival(entry)
            case FaultRow():
                steps = notes.of_fault(entry)
            case Emitted():
                following = excerpt.entries[position + 1 : position + 1 + MAX_LOCAL_COMMIT_ENTRIES]
                steps = () if commits_at_once(entry.row, following) else notes.of_event(entry)
        yield from ((entry, step) for step in steps)
    # If the excerpt was too long to read whole, its entries lack some operations. We draw those too.
    for _, (row, call) in sorted(undrawn.items()):
        yield row, arrows.of_operation(row, call)


def _drawing_order(drawn: tuple[Entry, Step]) -> tuple[int, int]:
    """Return a sort key that orders steps by time, and puts causes before their effects within one instant.

    First come the steps of the nodes, then a fault that those steps triggered, and then the operations whose
    connections the fault broke.
    """
    entry, step = drawn
    if isinstance(entry, Operation) and "connection-broken" in (entry.error or ()):
        return step.time_ns, 2
    if isinstance(entry, FaultRow) and entry.trigger:
        return step.time_ns, 1
    return step.time_ns, 0


# Lifelines.


def _lifelines(recording: Recording, steps: Sequence[Step], far_side: Sequence[str]) -> list[Lifeline]:
    """Return the clients and the busiest nodes, each side of a partition together."""
    info = recording.info
    weights: Counter[str] = Counter()
    for step in steps:  # One step outweighs many of the next lower rank.
        weights.update(dict.fromkeys(step.lifelines, 100 ** (StepRank.REPEAT - step.rank)))
    names = [name for name in dict.fromkeys([*info.nodes, *weights]) if name not in (CLIENT, FAR_CLIENT)]
    if len(names) > MAX_NODES:
        busiest = sorted(names, key=lambda name: -weights[name])[:MAX_NODES]
        names = [name for name in names if name in busiest]
    names.sort(key=lambda name: name in far_side)

    start_ns = steps[0].time_ns if steps else 0
    leaders = {term.node for term in terms_of(recording) if term.start_ns < start_ns <= term.end_ns}
    lifelines = [Lifeline(name, _roles_of(name, leaders, info)) for name in names]
    if CLIENT in weights:
        lifelines.insert(0, Lifeline(CLIENT))
    if FAR_CLIENT in weights:
        lifelines.append(Lifeline(FAR_CLIENT))
    return lifelines


def _roles_of(node: str, leaders: set[str], info: RunInfo) -> tuple[str, ...]:
    """Return the words below a node's name, such as "leader" or "acceptor". `leaders` lead when the diagram begins."""
    if node in leaders:
        return ("leader",)
    # Roles that every node has do not tell the nodes apart, so we show them only if there are no others.
    special_roles = [role for role, nodes in info.placement.items() if len(nodes) < len(info.nodes)]
    shown_roles = special_roles or list(info.placement)
    roles = tuple(role for role in shown_roles if node in info.placement[role])
    if special_roles and roles and leaders.intersection(info.placement[roles[0]]):
        return ("standby",)  # It shares a special role with the leader, and so can replace it.
    # In a system with leaders, we name only the first role of each other node.
    return roles[:1] if info.leader_event else roles


def _on_lifelines(steps: Sequence[Step], names: Sequence[str]) -> Iterator[Step]:
    """Leave out what concerns only nodes without a lifeline."""
    for step in steps:
        shown = tuple(name for name in step.lifelines if name in names)
        if shown == step.lifelines:
            yield step
        elif shown and isinstance(step, Note):
            yield replace(step, lifelines=shown)
