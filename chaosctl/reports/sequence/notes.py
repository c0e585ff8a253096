"""Turns the faults and events of an excerpt into notes.

a crash, pause or stall    a note on its nodes where it begins, and one where it ends
another fault              a note across all lifelines where it begins, and one where it ends
an event                   a note on its node, if it is evidence, changes the leader, or has a caption (words.py)
a change of variables      a note on its node

The excerpt is the part of the run that the diagram shows (excerpt/). Each note gets a `StepRank`, which decides
whether it keeps its row if room is short.
"""

import dataclasses
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from chaosctl.analysis.facts.run.node_lifetimes import own_exits, released_nodes, releases_of
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.run.shutdowns import overdue_shutdowns
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import EventRow
from chaosctl.reports.sequence.excerpt.excerpt import Excerpt
from chaosctl.reports.sequence.steps import Note, NoteKind, StepRank
from chaosctl.reports.sequence.threads import Emitted, Entry, TracedMessage, work_id
from chaosctl.reports.sequence.words import circumstances_of, event_words, words_for
from chaosctl.reports.wording.fault_text import describe_failed_start, describe_fault
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

MAX_LOCAL_COMMIT_NS = NS_PER_MS // 2
"""A transaction that commits this soon after it was prepared or decided is *local*: it has asked no other node."""
MAX_LOCAL_COMMIT_ENTRIES = 4
"""How many of the following entries of the logs are searched for the commit of a local transaction."""


class Notes:
    """Draws what happens to nodes, and what they report."""

    def __init__(self, recording: Recording, excerpt: Excerpt) -> None:
        self._recording = recording
        self._info = recording.info
        self._excerpt = excerpt
        self._faults = {fault.row.occurrence: fault for fault in Phases.of(recording).faults}
        self._released_nodes = released_nodes(recording)
        self._own_exits = {(event.node, event.time): event for event in own_exits(recording)}
        self._late_kills = {(shutdown.node, shutdown.killed_ns) for shutdown in overdue_shutdowns(recording)}
        self._by_chaosctl = " (by chaosctl: end of experiment)" if recording.complete else " (by chaosctl)"
        self._event_counts = Counter(event.name for event in excerpt.logs.events)

    def of_fault(self, row: FaultRow) -> Iterator[Note]:
        """Yield the note for the `row` at which a fault was applied or healed, if it has one."""
        excerpt = self._excerpt
        fault = self._faults.get(row.occurrence)
        if fault is None or row.phase not in ("applied", "healed"):
            return
        if row.phase == "healed" and fault.row.stall_ns:
            row = replace(row, time=fault.release_ns, is_cut_short=False)
        # The faults that the excerpt is about are shown even if they began before it, and others only within it.
        until_ns = max(excerpt.scope.end_ns, excerpt.scope.evidence.last_ns)
        is_of_excerpt = fault in excerpt.scope.faults and row.time <= until_ns
        if not is_of_excerpt and not excerpt.spans(row.time):
            return

        rank = StepRank.ESSENTIAL if is_of_excerpt else StepRank.TURN
        if row.phase == "applied":
            yield self._start_note(row, fault, rank)
        elif note := self._end_note(row, fault, rank):
            yield from self._at_real_restarts(note, row)

    def of_event(self, event: Emitted) -> Iterator[Note]:
        """Yield the note of an event, if it is shown. Of the runner's, those are unexpected exits and late kills."""
        row = event.row
        if row.role == RUNNER:
            if row.event == "exited" and (row.node, row.time) in self._own_exits and self._excerpt.spans(row.time):
                text = self._own_exits[row.node, row.time].own_exit_phrase
                yield Note(time_ns=row.time, lifelines=(row.node,), text=text, kind="fault", rank=StepRank.ESSENTIAL)
            elif row.event == "killed" and (row.node, row.time) in self._late_kills and self._excerpt.spans(row.time):
                yield Note(time_ns=row.time, lifelines=(row.node,), text="killed", kind="fault", rank=StepRank.TURN)
        elif (rank := self._event_rank(event)) is not None:
            is_evidence = row.id in self._excerpt.scope.evidence.event_ids
            note = event_note(row, self._info)
            text = f"{note.text} (again)" if self._repeats_cited_event(event) else note.text
            yield dataclasses.replace(note, text=text, is_evidence=is_evidence, rank=rank)

    def of_local_message(self, message: TracedMessage) -> Iterator[Note]:
        """Yield a note for a message between two roles of one node, which gets no arrow, if a check cites it."""
        trail = self._excerpt.trail
        if trail is None or len(message.round.messages) > 1:  # The arrow of the other copies stands for this one too.
            return
        if message in [*self._excerpt.logs.cited_actions, *trail.violated_rules]:
            words = words_for(message.name, message.fields, self._info.vocabulary.message_captions.get(message.name))
            yield Note(time_ns=message.row.time, lifelines=(message.sender,), text=f"to itself: {words}")

    def _repeats_cited_event(self, event: Emitted) -> bool:
        """Return whether the check cites this event, and an equal earlier one of its node."""
        cited = self._excerpt.logs.cited_actions
        earlier = cited[: cited.index(event)] if event in cited else []
        return any((each.node, each.name, each.fields) == (event.node, event.name, event.fields) for each in earlier)

    def _start_note(self, row: FaultRow, fault: FaultPeriod, rank: StepRank) -> Note:
        style = row.fault.lifeline_notes
        if style and self._hits_only_nodes(fault):
            words = "SIGTERM" if row.fault.is_graceful_shutdown() else style.start_words
            text = printable(words + circumstances_of(row, self._recording))
            return Note(time_ns=row.time, lifelines=tuple(fault.row.targets), text=text, kind=style.sign, rank=rank)

        if row.fault.targets_certain_messages(fault.row) and not self._excerpt.scope.shows_each_fault:
            # The note gets the lowest rank, because the arrows of the targeted messages already show the fault.
            rank = StepRank.REPEAT
        if fault.commands.has_only_failed_starts:
            return Note(time_ns=row.time, text=describe_failed_start(row), rank=rank)
        return Note(time_ns=row.time, text=describe_fault(row, self._info.nodes), kind="fault", rank=rank)

    def _end_note(self, row: FaultRow, fault: FaultPeriod, rank: StepRank) -> Note | None:
        if fault.was_killed or fault.commands.lacks_start_or_end:
            return None
        by_whom = self._by_chaosctl if row.is_cut_short else ""
        style = row.fault.lifeline_notes
        if style and self._hits_only_nodes(fault):
            # A pause with `head_start` lets its nodes resume early, and isolates them until the fault ends.
            text = "has resumed; isolation ends" if fault.row.resume_ns < row.time else style.end_words
            text += by_whom
            nodes = self._released_nodes.get(row.occurrence, tuple(fault.row.targets))
            return Note(time_ns=row.time, lifelines=nodes, text=text, kind="recovery", rank=rank) if nodes else None

        # Three kinds of fault get no note at their end: one whose arrows already show it, one that takes no time, and
        # a user's command without a target, of which we do not know what it disturbs.
        if row.fault.targets_certain_messages(fault.row) or row.fault.is_instant or not row.fault.target_kinds():
            return None
        subject = row.fault.noun_phrase()
        others = [each for each in self._faults.values() if each is not fault and each.row.kind == row.kind]
        if any(each.start_ns <= row.time < each.end_ns for each in others):
            subject += f" that began at {time_text(fault.start_ns)}"
        text = printable(f"{subject[0].upper()}{subject[1:]} {row.fault.end_verb}{by_whom}")
        return Note(time_ns=row.time, text=text, kind="recovery", rank=rank)

    def _at_real_restarts(self, note: Note, healed: FaultRow) -> Iterator[Note]:
        """Yield the note on the end of a fault. After SIGTERM, each node restarts only once it has exited."""
        if not (note.lifelines and healed.fault.is_graceful_shutdown()):
            yield note
            return
        for time_ns, nodes in sorted(releases_of(self._recording, healed).items()):
            yield dataclasses.replace(note, time_ns=time_ns, lifelines=nodes)

    def _hits_only_nodes(self, fault: FaultPeriod) -> bool:
        return set(fault.row.targets).issubset(self._info.nodes)

    def _event_rank(self, event: Emitted) -> StepRank | None:
        """Return the rank of a node's event, or None if it is not shown."""
        row, excerpt = event.row, self._excerpt
        if row.id in excerpt.scope.evidence.event_ids:
            return StepRank.ESSENTIAL
        if excerpt.trail and event in [*excerpt.trail.violated_rules, *excerpt.trail.unlabelled_events]:
            return StepRank.CLUE
        if event not in excerpt.actions or row.event not in excerpt.logs.notable_event_names:
            return None
        if event_kind(row, self._info) != "event" or event in excerpt.logs.milestone_events:
            return StepRank.TURN
        if row.fields.get("leader") == row.node:  # The note would say "n4 follows n4".
            return None
        is_rare = self._event_counts[event.name] <= len(self._info.nodes)  # About once per node, or less.
        return StepRank.CLUE if is_rare else StepRank.STEP


def event_note(row: EventRow, info: RunInfo) -> Note:
    """Return the note of a node's event."""
    text, kind, transaction = event_words(row, info), event_kind(row, info), work_id(info, row.fields)
    return Note(time_ns=row.time, lifelines=(row.node,), text=text, kind=kind, topic=row.event, transaction=transaction)


def event_kind(row: EventRow, info: RunInfo) -> NoteKind:
    """Return whether an event begins a leader's term, ends one, or is any other."""
    if row.event == info.stepped_down_event:
        return "steps-down"
    return "leads" if row.event == info.leader_event else "event"


def is_notable(row: EventRow, info: RunInfo) -> bool:
    """Return whether a diagram of all steps shows this event of a node."""
    has_words = row.event in info.vocabulary.event_captions or row.event in info.vocabulary.milestones
    return has_words or event_kind(row, info) != "event"


def commits_at_once(row: EventRow, following: Sequence[Entry]) -> bool:
    """Return whether an event prepares or decides a transaction that the same node commits at once.

    Such an event needs no note, because the note of the commit tells the reader enough.
    """
    if row.event not in ("decided", "prepared"):
        return False
    commits = [entry.row for entry in following if isinstance(entry, Emitted) and entry.row.event == "committed"]
    for commit in commits:
        is_same_transaction = commit.node == row.node and commit.fields.get("gid") == row.fields.get("gid")
        if is_same_transaction and commit.time - row.time < MAX_LOCAL_COMMIT_NS:
            return True
    return False
