"""Puts together the sequence diagram of a run.

An application's diagram follows one request (request.py). The diagram of a pattern, a user's node program or a service
shows nodes. For such a run, excerpt/ chooses the *excerpt* to show, whose entries then become arrows and notes. The
clients and the busiest nodes get a lifeline.

If a partition cuts the nodes in two, its second group is the *far side*. It stands on the right, behind a `Wall`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.requests.request_flow import CLIENT, first_request
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.findings.suspects import suspects_of_check
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import Started
from chaosctl.recording.files.stored_run import StoredRun, read_steps
from chaosctl.recording.files.verdict_document import CheckResult
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import EventRow, Operation
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.sequence import trace
from chaosctl.reports.sequence.arrows import Arrows
from chaosctl.reports.sequence.counterexample import CAPTION, CounterexampleDiagram
from chaosctl.reports.sequence.diagram import FAR_CLIENT, Diagram, Lifeline, Wall
from chaosctl.reports.sequence.excerpt.choose import excerpt_of_check, excerpt_of_first_fault, excerpt_of_threshold
from chaosctl.reports.sequence.excerpt.excerpt import Excerpt
from chaosctl.reports.sequence.named_values import with_named_values
from chaosctl.reports.sequence.notes import MAX_LOCAL_COMMIT_ENTRIES, Notes, commits_at_once
from chaosctl.reports.sequence.priorities import DrawnStep, Priorities
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.sequence.service import with_last_failure
from chaosctl.reports.sequence.steps import Note, Step, StepRank
from chaosctl.reports.sequence.threads import Action, Delivered, Emitted, Entry, TracedMessage
from chaosctl.reports.sequence.tracing import MAX_ENTRIES, entries_between
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME

MAX_NODES = 7


def diagram_of(run: StoredRun) -> Diagram | None:
    """Return the diagram of the first failed check or missed threshold, or else of the first fault.

    Return None if there is nothing to draw. It is built once, for the screen and the report.
    """
    known: tuple[StoredRun, Diagram | None] | None = run.recording.cache.get(Diagram)
    if known is None or known[0] is not run:  # `check` judges one recording twice.
        known = run.recording.cache[Diagram] = run, _build_diagram(run)
    return known[1]


def _build_diagram(run: StoredRun) -> Diagram | None:
    recording = run.recording
    failure = _first_failure(run)
    result = failure.result if failure else None
    try:
        if recording.info.setup.is_counterexample:
            diagram = _diagram_of_counterexample(run, result)
        elif flow := first_request(recording, result):
            diagram = diagram_of_request(flow)
        else:
            if failure and not failure.is_threshold:
                failure = _Failure(failure.name, with_last_failure(recording, failure.result))
            diagram = _diagram_of_nodes(recording, _excerpt_of(run, failure))
    except BadInput as error:  # A damaged log must not hide the verdict. The report lists it as a problem.
        recording.notes.append(str(error))
        return None
    if not diagram.lifelines or not diagram.steps:
        return None
    return _with_violation(diagram, failure, recording.info) if failure else diagram


def trace_of(run: StoredRun) -> Diagram | None:
    """Return the trace of a shrunk simulation that has failed a check (trace.py), and None for any other run."""
    recording, info = run.recording, run.recording.info
    is_shrunk = run.experiment.generated.is_shrunk and info.setup.is_simulated and not info.setup.is_counterexample
    if not is_shrunk or not failed_checks(run):
        return None
    try:
        entries = entries_between(recording, 0, END_OF_TIME, may_skip=False)
        if len(entries) >= MAX_ENTRIES:  # Shrinking has not got far, and the entries may end before the evidence.
            return None
        tracer = trace.TraceSteps(run, entries, _of_one_incident(run))
        drawn = []
        for entry in entries:
            drawn += _showing(entry, tracer.steps_of(entry))
    except BadInput:  # `diagram_of` reports the damaged log.
        return None
    names = [CLIENT, *info.nodes]
    steps = [step for _, step in _in_drawing_order(drawn, entries)]
    rows = trace.fitted(list(_on_lifelines(steps, names)))
    named = with_named_values(rows)
    return whole_diagram(recording, names, named, trace.CAPTION if named == rows else trace.CAPTION_WITH_NAMES)


def _of_one_incident(run: StoredRun) -> dict[str, CheckResult]:
    """Return the gravest failed check, and the others unless they name another incident of its kind.

    A broken rule of the protocol is often the bug itself, and the gravest check sees only its consequence.
    """
    checks = failed_checks(run)
    main = next(iter(checks.values())).incident
    kept = {}
    for name, check in checks.items():
        is_of_another = main and check.incident and check.incident.kind == main.kind and check.incident != main
        if not is_of_another:
            kept[name] = check
    return kept


class _Failure(NamedTuple):
    """A failed check or a missed threshold."""

    name: str
    result: CheckResult
    is_threshold: bool = False


def _first_failure(run: StoredRun) -> _Failure | None:
    """Return the first failed check, or else the first missed threshold if it has evidence."""
    if checks := failed_checks(run):
        name, check = next(iter(checks.items()))
        return _Failure(name, check)
    missed = next((threshold for threshold in run.thresholds if threshold.result == "fail"), None)
    if missed is None or not missed.evidence:
        return None
    result = CheckResult(missed.result, missed.evidence[0].text, missed.evidence)
    return _Failure(missed.metric, result, is_threshold=True)


def _excerpt_of(run: StoredRun, failure: _Failure | None) -> Excerpt:
    if failure is None:
        return excerpt_of_first_fault(run.recording)
    if failure.is_threshold:
        return excerpt_of_threshold(run.recording, failure.result)
    others = [check for name, check in failed_checks(run).items() if name != failure.name]
    return excerpt_of_check(run.recording, failure.result, suspects_of_check(run, failure.name), others)


def _with_violation(diagram: Diagram, failure: _Failure, info: RunInfo) -> Diagram:
    """Return the diagram with a last note that says what has failed."""
    result = failure.result
    times_ns = [step.time_ns for step in diagram.steps] + [piece.time_ns or 0 for piece in result.evidence]
    if result.overdue is not None:
        times_ns.append(result.overdue.until_ns or info.end_ns)
    text = printable(f"{failure.name}: {result.why}")
    violation = Note(time_ns=max(times_ns), text=text, kind="violation", rank=StepRank.ESSENTIAL)
    return replace(diagram, steps=[*diagram.steps, violation], decisive=[violation, *diagram.decisive])


def _diagram_of_counterexample(run: StoredRun, failed: CheckResult | None) -> Diagram:
    recording, info = run.recording, run.recording.info
    evidence = failed.evidence if failed else []
    steps = CounterexampleDiagram(recording, read_steps(run.folder, info.nodes), evidence).steps()
    names = [CLIENT, *info.nodes] if calls_of(recording) else info.nodes
    return whole_diagram(recording, names, list(_on_lifelines(steps, names)), CAPTION)


def whole_diagram(recording: Recording, names: Sequence[str], steps: Sequence[Step], caption: str) -> Diagram:
    """Return a diagram that leaves out none of these steps, with a lifeline for each name."""
    return Diagram(
        lifelines=[Lifeline(name, _roles_of(name, set(), recording.info)) for name in names],
        steps=steps,
        caption=caption,
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        is_whole=True,
    )


def _diagram_of_nodes(recording: Recording, excerpt: Excerpt) -> Diagram:
    partition = excerpt.scope.partition
    far_side = partition.row.groups[1] if partition else ()

    drawn = _in_drawing_order(_steps_of(recording, excerpt, far_side), excerpt.logs.entries)
    steps = [step for _, step in drawn]
    priorities = Priorities(recording, excerpt, drawn)
    lifelines = _lifelines(recording, steps, far_side)
    names = [lifeline.name for lifeline in lifelines]
    return Diagram(
        lifelines=lifelines,
        steps=list(_on_lifelines(steps, names)),
        caption=_caption(recording.info),
        causes=priorities.causes,
        decisive=priorities.decisive_steps(),
        groups=list(priorities.groups()),
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        wall=_wall(partition, names) if partition else None,
    )


def _wall(partition: FaultPeriod, names: Sequence[str]) -> Wall | None:
    """Return the wall between these lifelines, or None if one side has no lifeline."""
    far_side = partition.row.groups[1]
    near = list(takewhile(lambda name: name not in far_side, names))
    far = names[len(near) :]
    return Wall(len(near), partition) if near and far else None


def _caption(info: RunInfo) -> str:
    nodes = ", some nodes" if len(info.nodes) > MAX_NODES else ""
    messages = "most heartbeats, polls and all-to-all messages" if info.sees_messages else "most traffic between nodes"
    return f"Omitted: other operations{nodes}, and {messages}."


def _steps_of(recording: Recording, excerpt: Excerpt, far_side: Sequence[str]) -> Iterator[DrawnStep]:
    """Yield the arrows and notes in the order of the logs."""
    arrows = Arrows(recording, excerpt, far_side)
    notes = Notes(recording, excerpt)
    entries = excerpt.logs.entries
    unplaced = _steps_of_operations(recording, excerpt, arrows)
    for position, entry in enumerate(entries):
        match entry:
            case Operation() if entry.index in unplaced:
                yield unplaced.pop(entry.index)
            case TracedMessage() if (completion := arrows.completion_by(entry)) and completion.index in unplaced:
                yield unplaced.pop(completion.index)
            case TracedMessage() if entry.sender == entry.receiver:
                yield from _showing(entry, notes.of_local_message(entry))
            case TracedMessage():
                yield from _showing(entry, arrows.of_departure(entry))
            case Delivered():
                yield from _showing(entry, arrows.of_arrival(entry))
            case FaultRow():
                yield from _showing(entry, notes.of_fault(entry))
            case Emitted():
                following = entries[position + 1 : position + 1 + MAX_LOCAL_COMMIT_ENTRIES]
                if not commits_at_once(entry.row, following):
                    yield from _showing(entry, notes.of_event(entry))
    # If the excerpt was too long to read whole, its entries lack some operations. We draw those too.
    for index in sorted(unplaced):
        yield unplaced[index]


def _showing(entry: Entry, steps: Iterable[Step]) -> list[DrawnStep]:
    return [DrawnStep(entry, step) for step in steps]


def _steps_of_operations(recording: Recording, excerpt: Excerpt, arrows: Arrows) -> dict[int, DrawnStep]:
    """Return the steps of invocations and completions, by their index in the history."""
    steps = {}
    for call in excerpt.calls.values():
        steps[call.invoked.index] = DrawnStep(call.invoked, arrows.of_invocation(call))
        if call.completed:
            steps[call.completed.index] = DrawnStep(call.completed, arrows.of_completion(call.completed, call))
    # The request of an operation that we do not follow may still have caused a step that we show. The diagram then gets
    # the invocation of that operation, but not its completion.
    causing = {
        action.thread for action in excerpt.actions if isinstance(action, TracedMessage) and arrows.is_request(action)
    }
    for call in calls_of(recording):
        if call.invoked.index in causing:
            steps[call.invoked.index] = DrawnStep(call.invoked, arrows.of_invocation(call))
    return steps


def _in_drawing_order(drawn: Iterable[DrawnStep], entries: Sequence[Entry]) -> list[DrawnStep]:
    events = [entry.row for entry in entries if isinstance(entry, Emitted)]
    restarts = {(row.node, row.time): row for row in events if _is_restart(row)}
    return sorted(drawn, key=partial(_drawing_order, restarts))


def _is_restart(row: EventRow) -> bool:
    return row.role == RUNNER and row.event == Started.event_name() and bool(row.fields.get("incarnation"))


def _drawing_order(restarts: Mapping[tuple[str, int], EventRow], drawn: DrawnStep) -> tuple[int, int]:
    """Return a sort key that orders steps by time, and puts causes before their effects within one instant.

    First come the steps of the nodes, then a fault that those steps triggered, then the operations whose connections
    the fault broke, and last what a node does after a restart. `restarts` has those by their node and time.
    """
    entry, step = drawn
    if isinstance(entry, Action) and _follows(entry, restarts.get((entry.node, step.time_ns))):
        return step.time_ns, 3
    if isinstance(entry, Operation) and "connection-broken" in (entry.error or ()):
        return step.time_ns, 2
    if isinstance(entry, FaultRow) and entry.trigger:
        return step.time_ns, 1
    return step.time_ns, 0


def _follows(action: Action, restart: EventRow | None) -> bool:
    """Return whether the new process has done this, because the old one may have crashed in the same instant."""
    if restart is None:
        return False
    if isinstance(action, TracedMessage):
        return action.row.id > restart.after_message
    return action.row.incarnation == Started.from_row(restart).incarnation


# Lifelines.


def _lifelines(recording: Recording, steps: Sequence[Step], far_side: Sequence[str]) -> list[Lifeline]:
    """Return the clients and the busiest nodes, each side of a partition together."""
    info = recording.info
    weights: Counter[str] = Counter()
    for step in steps:
        weights.update(dict.fromkeys(step.lifelines, step.rank.weight))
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
    if held := [role for role in info.data_roles_of(node) if role != node]:
        return tuple(held)
    # Roles that every node has do not tell the nodes apart, so we show them only if nothing else does.
    special_roles = info.special_roles()
    if info.leader_event and not special_roles:
        return ()
    shown_roles = special_roles or info.shown_roles()
    roles = tuple(role for role in shown_roles if node in shown_roles[role])
    if roles and leaders.intersection(shown_roles[roles[0]]):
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
