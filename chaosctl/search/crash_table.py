"""Answers "what if it crashes here?" with one simulation for each step of a pattern's `Walkthrough`.

A row has the operation's outcome and no verdict. If a crash aborts the only operation, the verdict is unknown, although
the protocol has done what it should.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.facts.transactions.transactions import branches_of
from chaosctl.experiment.load import load
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.values import toml_assignments
from chaosctl.node.event import Event
from chaosctl.node.walkthrough import CrashStep, Walkthrough
from chaosctl.node.wire import tag_of
from chaosctl.recording.calls import calls_of
from chaosctl.recording.recording import Recording
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import record_in_memory
from chaosctl.search.crash_rows import CrashRow, CrashTable

SEED = 1
DURATION = "4s"

CLIENT_WORDS = {"ok": "success", "fail": "failure", "info": "no response"}


def crash_table(pattern_name: str, walkthrough: Walkthrough) -> CrashTable:
    """Simulate a crash at each step. This takes about half a second in all."""
    script = [dict(entry) for entry in walkthrough.script]
    rows = []
    for step in walkthrough.steps:
        document: dict[str, Any] = {
            "duration": DURATION,
            "system": {"pattern": pattern_name},
            "workload": {"script": script},
            "faults": [{"kind": "crash", "when": dict(step.when), "restart_after": walkthrough.restart_after}],
        }
        experiment = load("\n".join(toml_assignments(document)), catalogue())
        recording = record_in_memory(make_plan(experiment, SEED), messages_wanted=True)
        rows.append(_row(step, walkthrough, recording))
    return CrashTable(walkthrough.introduction, script, walkthrough.restart_after, rows)


class _Reaction(NamedTuple):
    """An event at a node, or a message to it, with the pattern's words for it."""

    time_ns: int
    node: str
    template: str
    fields: Mapping[str, Any]


def _row(step: CrashStep, walkthrough: Walkthrough, recording: Recording) -> CrashRow:
    phases = {row.phase: row for row in recording.faults}
    assert "applied" in phases, f"the operation never reaches {step.when}"
    (node,) = phases["applied"].targets
    crash_ns = phases["applied"].time
    restart_ns = phases["healed"].time

    calls = calls_of(recording)
    final_reads = [call.result for call in calls if call.invoked.final and call.outcome == "ok"]
    waiting = sorted(set(_nodes_in_doubt(recording, restart_ns)) - {node})
    reactions = sorted(_reactions(recording, walkthrough, crash_ns), key=lambda reaction: reaction.time_ns)
    return CrashRow(
        actor=step.actor,
        node=node,
        after=step.after,
        before=step.before,
        when=dict(step.when),
        client=CLIENT_WORDS[calls[0].outcome],
        outcome=walkthrough.outcome(final_reads),
        blocked=walkthrough.blocked.format(nodes=join_names(waiting)) if waiting else "",
        while_down=_clauses(each for each in reactions if each.time_ns < restart_ns),
        after_restart=_clauses(each for each in reactions if each.time_ns >= restart_ns),
    )


def _nodes_in_doubt(recording: Recording, time_ns: int) -> Iterator[str]:
    for branch in branches_of(recording):
        for prepare, outcome in branch.in_doubt_periods():
            is_resolved = outcome is not None and outcome.time < time_ns
            if prepare.time < time_ns and not is_resolved:
                yield branch.node


def _reactions(recording: Recording, walkthrough: Walkthrough, crash_ns: int) -> Iterator[_Reaction]:
    """Yield what followed the crash. Messages come first, because they cause events at the instant of their arrival."""
    event_words = {}
    message_words = {}
    for kind, words in walkthrough.reactions.items():
        if issubclass(kind, Event):
            event_words[tag_of(kind)] = words
        else:
            message_words[tag_of(kind)] = words

    sent = {}
    for row in recording.messages():
        if row.status == "sent" and row.type in message_words and row.time > crash_ns:
            sent[row.id] = row
        elif row.status == "delivered" and row.id in sent:
            message = sent[row.id]
            yield _Reaction(row.time, message.dest, message_words[message.type], msgspec.json.decode(message.body))
    for event in recording.events:
        if event.event in event_words and event.time > crash_ns:
            yield _Reaction(event.time, event.node, event_words[event.event], event.fields)


def _clauses(reactions: Iterable[_Reaction]) -> list[str]:
    """Return the words for the reactions in order. Those that differ only in their node share one clause."""
    nodes_by_text: dict[str, set[str]] = {}
    for reaction in reactions:
        text = reaction.template.format_map({**reaction.fields, "nodes": "{nodes}"})
        nodes_by_text.setdefault(text, set()).add(reaction.node)
    return [text.replace("{nodes}", join_names(sorted(nodes))) for text, nodes in nodes_by_text.items()]
