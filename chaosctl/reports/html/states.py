"""The table beside a sequence diagram: what each node holds at each row, as raftscope shows it.

         status   promised   accepted
    n1   running  2.n3       1.n2, value 7

No file has the memory of a node. A cell has what the node last reported in an event, so it may lag behind the node.
A node reports a write when it is on disk, and such a cell survives a crash. All others are cleared.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Set
from heapq import merge
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.history.files.seen_events import SeenEvents
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import EventRow, MessageRow
from chaosctl.node.messages import RUNNER
from chaosctl.reports.sequence.words import words_for
from chaosctl.reports.transcript import body_of
from chaosctl.support.text import printable

MAX_CELL_CHARS = 40
MAX_LOG_TERMS = 8
"""The newest terms of a Raft log that a cell knows."""

DISK, MEMORY = True, False

LAST_EVENT = "last event"
"""The only column of a system whose events set no other."""


class Rule(NamedTuple):
    """An event with the field `marker` sets a column to `text`, which has the form of a caption."""

    event: str
    marker: str
    column: str
    text: str
    is_on_disk: bool


# In the order of the columns. Patterns share the names of events, and `marker` tells their meanings apart.
RULES = (
    # Elections and Raft.
    Rule("became_candidate", "term", "term", "{term}", DISK),
    Rule("voted", "term", "term", "{term}", DISK),
    Rule("became_leader", "term", "term", "{term}", MEMORY),
    Rule("leader_seen", "term", "term", "{term}", MEMORY),
    Rule("stepped_down", "term", "term", "", MEMORY),  # It may have entered a newer one, and does not say which.
    Rule("became_leader", "epoch", "epoch", "{epoch}", MEMORY),
    Rule("stepped_down", "epoch", "epoch", "", MEMORY),
    Rule("obeyed", "epoch", "epoch", "{epoch}", DISK),
    Rule("voted", "candidate", "last vote", "{candidate} in {term}", DISK),
    Rule("granted", "candidate", "last grant", "{candidate} in {term}", DISK),
    Rule("leader_seen", "leader", "last leader", "{leader}", MEMORY),
    Rule("obeyed", "leader", "last leader", "{leader}", DISK),
    Rule("appended", "before", "log", "", DISK),
    Rule("committed", "index", "commit", "{index}", MEMORY),
    Rule("written", "token", "last token", "{token} of {holder}", DISK),
    # Paxos.
    Rule("promised", "ballot", "promised", "{ballot}", DISK),
    Rule("accepted", "slot", "promised", "{ballot}", DISK),
    Rule("accepted", "slot", "accepted", "{ballot}: {value}", DISK),
    Rule("chosen_seen", "ballot", "learned", "{value}", MEMORY),
    Rule("learned", "ballot", "learned", "{value}", MEMORY),
    # Transactions. Each has cells of its own.
    Rule("began", "gid", "decision", "none yet", MEMORY),
    Rule("decided", "gid", "decision", "{decision}", DISK),
    Rule("presumed", "gid", "decision", "presumes {decision}", MEMORY),
    Rule("prepared", "gid", "own part", "prepared", DISK),
    Rule("voted_no", "gid", "own part", "voted no", MEMORY),
    Rule("read_only", "gid", "own part", "read only", MEMORY),
    Rule("refused", "gid", "own part", "refused", DISK),
    Rule("committed", "gid", "own part", "committed", DISK),
    Rule("aborted", "gid", "own part", "aborted", DISK),
    Rule("empty_rollback", "gid", "own part", "nothing to undo", DISK),
    Rule("damaged", "gid", "own part", "damaged", DISK),
    Rule("repaired", "gid", "own part", "repaired", DISK),
    Rule("message_stored", "message", "message", "stored", DISK),
    Rule("parked", "message", "message", "parked", DISK),
    Rule("dead_lettered", "message", "message", "given up", DISK),
    Rule("message_done", "message", "message", "done", DISK),
)

PATTERN_RULES = {
    # A value of Multi-Paxos is a whole command. Its slot says more.
    "multi-paxos": (
        Rule("became_leader", "term", "last led term", "{term}", MEMORY),
        Rule("promised", "ballot", "promised", "{ballot}", DISK),
        Rule("accepted", "slot", "last accepted", "slot {slot}, {ballot}", DISK),
        Rule("applied", "index", "applied", "slot {index}", MEMORY),
    ),
    "split-brain": (
        Rule("promised", "ballot", "promised", "{ballot}", DISK),
        Rule("accepted", "ballot", "last saved", "{value} entries, term {ballot}", DISK),
        Rule("discarded", "term", "last saved", "", DISK),
    ),
}
"""The patterns whose events mean something else than in RULES."""

RAFT_TERM_MESSAGES = frozenset({"request_vote", "vote", "heartbeat", "heartbeat_ack", "append_entries", "appended"})
"""A Raft node enters a term without an event, but these messages have the term of their sender."""

TRANSACTION_FIELDS = ("gid", "message")
COMPENSATION = "/back"
"""Ends the ID of a compensation. It counts as a part of the transaction that it undoes."""


class Column(msgspec.Struct):
    """A column of the table. One that `is_of_transaction` has other cells for each transaction."""

    name: str
    is_of_transaction: bool


class Change(NamedTuple):
    """A cell gets a text, or a Raft log: its `last` index, and the index at which each of its `terms` starts."""

    time_ns: int
    node: str
    column: str
    transaction: str
    value: str | dict[str, Any]


class States(msgspec.Struct):
    """The columns of the table, and the changes of its cells in order of time. Texts are printable, but not escaped."""

    columns: list[Column]
    changes: list[Change]


NO_STATES = States([], [])


def states_at(recording: Recording, times_ns: Set[int], nodes: Set[str], transactions: Set[str]) -> States:
    """Return enough changes to fill the table at each of these times, and 1 ns later. Raises BadInput for a bad log."""
    rules = PATTERN_RULES.get(recording.info.pattern, RULES)
    upcoming = deque(sorted({time_ns + later for time_ns in times_ns for later in (0, 1)}))
    cells = _Cells(recording, rules, transactions)
    changes: list[Change] = []
    unseen: dict[tuple[str, str, str], Change] = {}  # Only the last change of a cell before a row can be seen.
    for change in cells.changes(nodes, until_ns=max(upcoming, default=0)):
        while upcoming and upcoming[0] < change.time_ns:
            upcoming.popleft()
            changes += unseen.values()
            unseen.clear()
        unseen[change[1:4]] = change
    changes += unseen.values()

    is_of_transaction = {change.column: bool(change.transaction) for change in changes if change.value}
    names = [name for name in dict.fromkeys(rule.column for rule in rules) if name in is_of_transaction]
    if "last vote" in names:  # The vote and the status say more in the same room.
        names = [name for name in names if name != "last leader"]
    names = names or [name for name in is_of_transaction if name == LAST_EVENT]
    columns = [Column(name, is_of_transaction[name]) for name in names]
    return States(columns, [change for change in changes if change.column in names])


def transaction_of(gid: object) -> str:
    """Return the printable ID of the transaction that an ID in a message or an event belongs to."""
    return printable(str(gid).removesuffix(COMPENSATION), MAX_CELL_CHARS)


class _Cells:
    """Follows the logs of a run, and remembers each cell."""

    def __init__(self, recording: Recording, rules: tuple[Rule, ...], transactions: Set[str]) -> None:
        self._recording = recording
        self._transactions = transactions
        self._is_raft = recording.info.pattern.startswith("raft")
        self._rules: defaultdict[str, list[Rule]] = defaultdict(list)
        for rule in rules:
            self._rules[rule.event].append(rule)
        # By node, and then by column and transaction: the value, and whether it is on disk.
        self._cells: defaultdict[str, dict[tuple[str, str], tuple[Any, bool]]] = defaultdict(dict)

    def changes(self, nodes: Set[str], until_ns: int) -> Iterator[Change]:
        recording, seen = self._recording, SeenEvents()
        messages = recording.messages() if self._is_raft else ()
        rows: Iterator[EventRow | MessageRow] = merge(recording.events, messages, key=attrgetter("time"))
        for row in rows:
            if row.time > until_ns:
                return
            if isinstance(row, MessageRow):
                if row.type in RAFT_TERM_MESSAGES and row.process in nodes:
                    yield from self._set(row.time, row.process, ("term", ""), str(body_of(row).get("term")), MEMORY)
            elif row.node in nodes and row.role == RUNNER:
                yield from self._of_runner(row)
            elif row.node in nodes and (not row.id or seen.mark_seen(row.id)):
                yield from self._of_event(row)

    def _of_runner(self, row: EventRow) -> Iterator[Change]:
        lost_disk = row.event == "started" and (row.fields.get("wiped") or row.fields.get("lost_syncs"))
        if lost_disk or row.event in ("killed", "exited"):
            cells = self._cells[row.node]
            for key in [key for key, (_, is_on_disk) in cells.items() if lost_disk or not is_on_disk]:
                del cells[key]
                # Rows of the instant of a crash still show what the node had.
                yield Change(row.time + (not lost_disk), printable(row.node), *key, "")

    def _of_event(self, row: EventRow) -> Iterator[Change]:
        fields, info = row.fields, self._recording.info
        if row.event in info.event_captions or not info.pattern:
            text = words_for(row.event, fields, info.event_captions.get(row.event))
            yield from self._set(row.time, row.node, (LAST_EVENT, ""), text, MEMORY)
        # The events of other programs may have the same names, and mean something else.
        for rule in self._rules.get(row.event, ()) if info.pattern else ():
            if rule.marker not in fields:
                continue
            value: Any = self._log_after(row) if rule.column == "log" else words_for("", fields, rule.text)
            transaction = transaction_of(fields[rule.marker]) if rule.marker in TRANSACTION_FIELDS else ""
            if str(fields.get("gid")).endswith(COMPENSATION) and row.event == "committed":
                value = "compensated"
            if not transaction or transaction in self._transactions:
                yield from self._set(row.time, row.node, (rule.column, transaction), value, rule.is_on_disk)

    def _log_after(self, appended: EventRow) -> dict[str, Any] | str:
        """Return a node's log with a new entry, which replaces all entries from its index on."""
        index, term = appended.fields.get("index"), appended.fields.get("term")
        if not isinstance(index, int) or not isinstance(term, int):
            return ""
        log, _ = self._cells[appended.node].get(("log", ""), ("", DISK))
        terms = [(start, old_term) for start, old_term in (log["terms"] if log else ()) if start < index]
        if not terms or terms[-1][1] != term:
            terms.append((index, term))
        return {"last": index, "terms": terms[-MAX_LOG_TERMS:]}

    def _set(self, time_ns: int, node: str, key: tuple[str, str], value: Any, is_on_disk: bool) -> Iterator[Change]:  # noqa: FBT001
        old, was_on_disk = self._cells[node].get(key, ("", MEMORY))
        if self._is_raft and key[0] == "term" and value and (len(value), value) < (len(old), old):
            return  # A vote that waited for the disk is reported after a newer term. Terms only grow.
        self._cells[node][key] = value, is_on_disk or (was_on_disk and value == old)
        if value != old:
            text = printable(value, MAX_CELL_CHARS) if isinstance(value, str) else value
            yield Change(time_ns, printable(node), *key, text)
