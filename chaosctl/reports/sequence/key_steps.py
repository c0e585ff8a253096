"""Picks the steps of an excerpt that its pattern calls key steps, and labels them with the pattern's explanations.

A *key step* is a message or an event that a pattern explains in a few words, such as "Try: reserve what this
transaction needs". The outline of a run (reports/timeline/outline.py) tells these steps between the facts of the
timeline. An *action* is a message or an event, and its *thread* is the operation that caused it (threads.py).
"""

from collections.abc import Iterator
from dataclasses import replace

from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.reports.sequence.arrows import Arrows
from chaosctl.reports.sequence.excerpt.excerpt import Excerpt
from chaosctl.reports.sequence.steps import Note, Step
from chaosctl.reports.sequence.threads import Action, Delivered, Emitted, Thread, TracedMessage, work_id
from chaosctl.reports.sequence.words import words_for


def key_steps_of(recording: Recording, excerpt: Excerpt) -> Iterator[Step]:
    """Yield the key steps in order. An answer to a client is a note on its sender, because clients get no lifeline."""
    info = recording.info
    arrows = Arrows(recording, excerpt, far_side=())
    told = _told_actions(info, excerpt)
    for entry in excerpt.logs.entries:
        action = entry.message if isinstance(entry, Delivered) else entry
        if not isinstance(action, Action) or action not in told:
            continue
        text = _explanation(info, action)
        note = Note(time_ns=action.row.time, text=text, transaction=work_id(info, action.fields))
        if isinstance(action, Emitted):
            yield replace(note, lifelines=(action.row.node,), topic=action.row.event)
        elif action.receiver in info.nodes:
            drawn = arrows.of_arrival(entry) if isinstance(entry, Delivered) else arrows.of_departure(action)
            yield from (replace(arrow, label=text) for arrow in drawn)
        elif entry is action and not action.lost_because:
            yield replace(note, lifelines=(action.sender,), topic=action.row.type)


def _told_actions(info: RunInfo, excerpt: Excerpt) -> set[Action]:
    """Return the actions of the excerpt that the pattern explains.

    If they belong to transactions, we keep only the most relevant transaction, and the background that names no other.
    A reader would mistake the mixed steps of two transactions for one transaction.
    """
    explained = []
    for entry in excerpt.logs.entries:
        if isinstance(entry, Action) and entry in excerpt.actions and _explanation(info, entry):
            explained.append(entry)

    transactions = {action.thread for action in explained if work_id(info, action.fields)}
    for candidate in _by_relevance(info, excerpt, explained):
        if candidate.thread in transactions:
            return _of_thread(info, explained, candidate.thread)
    return set(explained)


def _of_thread(info: RunInfo, actions: list[Action], thread: Thread) -> set[Action]:
    """Return the actions of a thread, and those of the background that name no other transaction than it does."""
    own = {action for action in actions if action.thread == thread}
    own_ids = {work_id(info, action.fields) for action in own}
    background = [action for action in actions if action.thread is None]
    return own.union(action for action in background if work_id(info, action.fields) in ("", *own_ids))


def _by_relevance(info: RunInfo, excerpt: Excerpt, explained: list[Action]) -> Iterator[Action]:
    """Yield actions, beginning with those whose transaction the reader most wants to see."""
    yield from excerpt.logs.cited_actions
    yield from excerpt.logs.fault_targets
    messages = [action for action in explained if isinstance(action, TracedMessage)]
    yield from (message for message in messages if message.lost_because)
    yield from (message for message in messages if message.faults)

    others = [*excerpt.logs.milestone_events, *explained]
    # Refused transactions come last, because a refusal that happened by chance would hide how the protocol works. In a
    # script, a refusal is intended, so the order stays.
    if not info.load.is_scripted:
        refused = {thread for thread, call in excerpt.calls.items() if call.outcome == "fail" and call.has_result}
        others.sort(key=lambda action: action.thread in refused)
    yield from others


def _explanation(info: RunInfo, action: Action) -> str:
    if isinstance(action, Emitted):
        return words_for("", action.fields, info.vocabulary.explanation_of(action.row))
    return words_for("", action.fields, info.vocabulary.key_messages.get(action.name, ""))
