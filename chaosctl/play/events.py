"""What the events of a run add up to so far: lines for the timeline, values of the nodes, and who is in doubt.

The page asks for one picture after another. So each class here takes every event once, with `follow`, and keeps what
the next picture needs.
"""

from bisect import bisect_right
from collections import defaultdict, deque
from contextlib import suppress
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.transactions.transactions import branches_of
from chaosctl.node.event import LEADER_CONFIRMED, LEADER_SILENT, LOG_ENTRY
from chaosctl.node.messages import RUNNER
from chaosctl.play.items import Item, plain_item
from chaosctl.play.timeline import TimelineStep
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.files.recorder import Rows
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import EventRow
from chaosctl.reports.html.states import CellChange, Cells, transaction_of
from chaosctl.reports.sequence.threads import work_id
from chaosctl.reports.sequence.words import words_for
from chaosctl.runner.plan import Plan
from chaosctl.support.units import NS_PER_MS

IN_DOUBT_CHECK = "no-in-doubt-transactions"
"""By naming this check, a pattern declares that its participants wait for a decision after their event `prepared`."""

# These times are for a local network. They grow with the timeouts on a slow one.
USUAL_IN_DOUBT_NS = 100 * NS_PER_MS
"""Every participant is in doubt for a round trip, so the picture shows only a doubt that lasts longer than this."""
SAME_MOMENT_NS = 2 * NS_PER_MS
"""Nodes that take the same step within this time share a line of the timeline."""

MAX_LINES = 60


class FirstMoves(NamedTuple):
    """When the first fault began, and when the player first sent an operation. Each is None until that has happened."""

    fault_ns: int | None = None
    send_ns: int | None = None


class FollowedEvents:
    """What the events up to some time add up to. That time can only go forward."""

    def __init__(self, plan: Plan, info: RunInfo, first_moves: FirstMoves) -> None:
        self._first_moves = first_moves
        self.timeline = TimelineEvents(plan, info)
        self.cells = ReportedCells(info)
        self.in_doubt = InDoubtTracker(plan, info)
        self._nodes = info.nodes
        self._events: list[EventRow] = []
        self._followed_count = 0
        self._now_ns = 0
        self._names_before_faults: set[str] = set()

    def can_advance(self, rows: Rows, now_ns: int, first_moves: FirstMoves) -> bool:
        """Return False if the player has rewound, or if a new simulation has changed the past, which is rare."""
        count = self._followed_count
        has_same_past = rows.events is self._events or rows.events[:count] == self._events[:count]
        return has_same_past and now_ns >= self._now_ns and first_moves == self._first_moves

    def advance(self, rows: Rows, now_ns: int) -> None:
        """Follow the events up to `now_ns`.

        An event is *of interest* if the player may have caused it: no event of its name came before the first fault, or
        the player has already sent an operation.
        """
        end = bisect_right(rows.events, now_ns, key=attrgetter("time"))
        first_fault_ns, first_send_ns = self._first_moves
        for row in rows.events[self._followed_count : end]:
            if first_fault_ns is None or row.time < first_fault_ns:
                self._names_before_faults.add(row.event)
            if row.node not in self._nodes:
                continue
            is_unusual = row.event not in self._names_before_faults
            follows_player = first_send_ns is not None and row.time >= first_send_ns
            self.cells.follow(row)
            self.timeline.follow(row, is_of_interest=is_unusual or follows_player)
            self.in_doubt.follow(row)
        self._events = rows.events
        self._followed_count = end
        self._now_ns = now_ns


class _KeyStep(NamedTuple):
    """What one node has done, or several at the same moment."""

    time_ns: int
    nodes: tuple[str, ...]
    words: str
    work: str

    def as_step(self) -> TimelineStep:
        who = f"each of {', '.join(self.nodes)}" if len(self.nodes) > 1 else self.nodes[0]
        return TimelineStep(self.time_ns, f"{who} {self.words}", self.work)


class TimelineEvents:
    """The events for the timeline: those that the report shows too, and *key steps*, which the pattern explains."""

    def __init__(self, plan: Plan, info: RunInfo) -> None:
        self.fact_events: list[EventRow] = []
        """The input of the report's `facts_about_nodes`."""
        self._info = info
        self._same_moment_ns = SAME_MOMENT_NS * plan.subject.timeouts.factor
        self._fact_event_names = {
            info.leader_event,
            info.stepped_down_event,
            LEADER_SILENT,
            LEADER_CONFIRMED,
            *info.vocabulary.milestones,
        }
        self._key_steps: deque[_KeyStep] = deque(maxlen=MAX_LINES)
        self._entry_terms: dict[tuple[str, str], object] = {}  # By node and index.

    def key_steps(self) -> list[TimelineStep]:
        return [step.as_step() for step in self._key_steps]

    def follow(self, row: EventRow, *, is_of_interest: bool) -> None:
        """Take the next event. Most are too frequent for the timeline, and get a line only if they are of interest."""
        if LOG_ENTRY in self._info.vocabulary.event_cells.get(row.event, {}).values():
            self._follow_entry(row)

        transaction_or_task = work_id(self._info, row.fields)
        # Key events of a single transaction or task would flood the timeline.
        is_always_shown = row.event in self._info.vocabulary.key_events and not transaction_or_task
        caption = self._info.vocabulary.explanation_of(row) or self._info.vocabulary.event_captions.get(row.event)
        if row.role == RUNNER or (row.event in self._fact_event_names and not transaction_or_task):
            self.fact_events.append(row)
        elif caption and (is_of_interest or is_always_shown):
            self._add_key_step(row, words_for(row.event, row.fields, caption))

    def _follow_entry(self, row: EventRow) -> None:
        """Add a line to the timeline if this event overwrites a log entry with an entry of another term."""
        index = str(row.fields.get("index"))
        term = row.fields.get("term")
        old_term = self._entry_terms.get((row.node, index), term)
        self._entry_terms[row.node, index] = term
        if old_term != term:
            self._add_key_step(row, f"overwrites its entry {index} of term {old_term} with that of term {term}")

    def _add_key_step(self, row: EventRow, words: str) -> None:
        """Add a line to the timeline, or add the node to a line with the same words at almost the same time."""
        work = work_id(self._info, row.fields)
        for position, step in enumerate(self._key_steps):
            if (step.words, step.work) == (words, work) and row.time - step.time_ns < self._same_moment_ns:
                self._key_steps[position] = step._replace(nodes=tuple(sorted({*step.nodes, row.node})))
                return
        self._key_steps.append(_KeyStep(row.time, (row.node,), words, work))


class ReportedCells:
    """The values that each node last reported in events, as in the report's table of states.

    Each transaction has its own cells, but a node shows those of only one transaction.
    """

    def __init__(self, info: RunInfo) -> None:
        self._cells = Cells(info)
        self._filled_columns: set[str] = set()
        # The text of each column, by node and transaction. The transaction is "" for cells about the node itself.
        self._texts: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
        self._shown_transaction: dict[str, str] = {}

    def follow(self, row: EventRow) -> None:
        for change in self._cells.changes_by(row):
            self._texts[row.node, change.transaction][change.column] = _cell_text(change)
            if change.value:
                self._filled_columns.add(change.column)
            if change.value and change.transaction:
                self._shown_transaction[row.node] = change.transaction

    def items_of(self, node: str, in_doubt: "LongInDoubt | None") -> list[Item]:
        """Return the node's cells, with the transaction about which it is in doubt, or else with its latest one."""
        transaction = transaction_of(in_doubt.gid) if in_doubt else self._shown_transaction.get(node)
        cells = dict(self._texts[node, ""])
        if transaction:
            for name, text in self._texts[node, transaction].items():
                if text:
                    cells[name] = f"{transaction}: {text}"
        columns = self._cells.columns_to_show(self._filled_columns)
        return [plain_item(column, cells[column]) for column in columns if cells.get(column)]


class LongInDoubt(NamedTuple):
    """A transaction that a node has prepared, and for whose decision it has waited unusually long."""

    gid: str
    waited_ns: int


class InDoubtTracker:
    """Keeps the events of the transactions about which a node may be in doubt."""

    def __init__(self, plan: Plan, info: RunInfo) -> None:
        self._info = info
        self._can_be_in_doubt = IN_DOUBT_CHECK in plan.subject.check_names
        self._usual_ns = USUAL_IN_DOUBT_NS * plan.subject.timeouts.factor
        self._events: list[EventRow] = []

    def follow(self, row: EventRow) -> None:
        if self._can_be_in_doubt and work_id(self._info, row.fields):
            self._events.append(row)

    def longest_by_node(self, now_ns: int) -> dict[str, LongInDoubt]:
        prepares = []
        with suppress(MalformedEventError):  # The checks report it.
            branches = branches_of(Recording(self._info, events=self._events))
            prepares = [branch.last_event for branch in branches if branch.is_in_doubt]
        # Forget all other transactions, so that the work for a picture does not grow with the game.
        open_gids = {prepare.gid for prepare in prepares}
        self._events = [row for row in self._events if row.fields.get("gid") in open_gids]

        longest = {}
        for prepare in sorted(prepares, key=attrgetter("time"), reverse=True):  # The oldest comes last, and stays.
            if now_ns - prepare.time > self._usual_ns:
                longest[prepare.node] = LongInDoubt(prepare.gid, now_ns - prepare.time)
        return longest


def _cell_text(change: CellChange) -> str:
    if isinstance(change.value, str):
        return change.value
    # Any other value is a Raft log, such as {"last": 9, "terms": [(1, 1), (6, 2)]}.
    _index, term = change.value["terms"][-1]
    return f"up to entry {change.value['last']} of term {term}"
