"""The `kafka` check for append-only logs with committed offsets.

It is stricter than Maelstrom's (jepsen.tests.kafka), for which a message is lost only if no client ever saw it. Here
every node must return every acknowledged message in its final polls, and committed offsets are checked too.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, ClassVar

from chaosctl.checkers.check import operation_evidence, value_text
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import key_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import unsettled
from chaosctl.verdict.result import CheckResult, passed, violated

MAX_SHOWN_OFFSETS = 10

Finding = tuple[str, list[Call]]
"""The reason for a violation, and the calls that show it."""


class Kafka:
    """Each message keeps one offset. No poll skips a message, and no node loses one or forgets a committed offset.

    If a message was sent after another one was acknowledged, its offset must be higher.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:send", "ok:poll", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        logs = _Logs(calls_of(recording))
        counts = {"messages": len(logs.acknowledged), "polls": len(logs.polls)}
        for search in (
            logs.wrong_messages,
            logs.wrong_offsets,
            logs.skipped,
            logs.reordered,
            logs.lost,
            logs.forgotten,
        ):
            for why, calls in search():
                return violated(why, *(operation_evidence(call.last, _describe(call)) for call in calls), **counts)
        if why := logs.unread(recording):
            return unsettled(recording, why, **counts)
        return passed("Every message kept its offset, and every node returned it.", **counts)


class _Logs:
    """The calls of a history by type, with one method for each kind of violation."""

    def __init__(self, calls: list[Call]) -> None:
        self.sends = [call for call in calls if call.invoked.f == "send"]
        self.acknowledged = [call for call in self.sends if call.outcome == "ok"]
        self.polls = [call for call in calls if call.invoked.f == "poll" and call.outcome == "ok"]
        self.commits = [call for call in calls if call.invoked.f == "commit_offsets" and call.outcome != "fail"]
        self.lists = [call for call in calls if call.invoked.f == "list_committed_offsets" and call.outcome == "ok"]
        self.marks_final = any(call.invoked.final for call in calls)
        self.last_change = max((call.last.index for call in (*self.sends, *self.commits)), default=0)
        self.known: dict[str, dict[int, Call]] = defaultdict(dict)
        """By key and offset, the first call that showed a message there."""
        for call in sorted((*self.acknowledged, *self.polls), key=lambda call: call.last.index):
            for key, offset, _message in _entries(call):
                self.known[key].setdefault(offset, call)

    def wrong_messages(self) -> Iterator[Finding]:
        """Find polled messages that were never sent to that log, or whose send failed."""
        sent = {(call.invoked.value[0], key_of(call.invoked.value[1])): call for call in self.sends}
        for poll in self.polls:
            for key, offset, message in _entries(poll):
                send = sent.get((key, key_of(message)))
                if send is None or send.invoked.index > poll.last.index:
                    yield (
                        f"Log {key} has {value_text(message)} at offset {offset}, but no client had sent it there.",
                        [poll],
                    )
                elif send.outcome == "fail":
                    yield (
                        f"Log {key} has {value_text(message)}, but {send.last.node or 'the log'} had refused it.",
                        [send, poll],
                    )

    def wrong_offsets(self) -> Iterator[Finding]:
        """Find two messages at one offset, and one message at two."""
        by_offset: dict[tuple[str, int], tuple[bytes, Any, Call]] = {}
        by_message: dict[tuple[str, bytes], tuple[int, Call]] = {}
        for call in (*self.acknowledged, *self.polls):
            for key, offset, message in _entries(call):
                identity = key_of(message)
                other_identity, other, first = by_offset.setdefault((key, offset), (identity, message, call))
                if other_identity != identity:
                    both = f"{value_text(other)} and {value_text(message)}"
                    yield f"Two messages have offset {offset} in log {key}: {both}.", [first, call]
                first_offset, first = by_message.setdefault((key, identity), (offset, call))
                if first_offset != offset:
                    yield (
                        f"{value_text(message)} is twice in log {key}, at offsets {first_offset} and {offset}.",
                        [first, call],
                    )

    def skipped(self) -> Iterator[Finding]:
        """Find polls that are out of order, or leave out a message before the last that they return."""
        in_order = {key: sorted(offsets) for key, offsets in self.known.items()}
        for poll in self.polls:
            for key, log in poll.result.items():
                offsets = [offset for offset, _message in log]
                start = poll.invoked.value.get(key, 0)
                if offsets != sorted(set(offsets)) or (offsets and offsets[0] < start):
                    shown = ", ".join(map(str, offsets[:MAX_SHOWN_OFFSETS]))
                    yield f"A poll of log {key} from offset {start} returned offset {shown}.", [poll]
                elif offsets:
                    known, returned = in_order[key], set(offsets)
                    for offset in known[bisect_left(known, start) : bisect_left(known, offsets[-1])]:
                        if offset not in returned:
                            why = f"A poll from offset {start} skipped offset {offset} of log {key}."
                            yield why, [self.known[key][offset], poll]

    def reordered(self) -> Iterator[Finding]:
        """Find a message whose offset is lower than that of one that was acknowledged before it was sent."""
        for key in self.known:
            sends = [call for call in self.acknowledged if call.invoked.value[0] == key]
            by_end = sorted(sends, key=lambda call: call.last.index, reverse=True)
            highest: Call | None = None
            for send in sends:
                while by_end and by_end[-1].last.index < send.invoked.index:
                    ended = by_end.pop()
                    highest = ended if highest is None or ended.result > highest.result else highest
                if highest is not None and highest.result > send.result:
                    yield f"Log {key} has a new message at offset {send.result}, before older ones.", [highest, send]

    def lost(self) -> Iterator[Finding]:
        """Find acknowledged messages that are missing from a node's final polls."""
        for node, polls in self._final_by_node(self.polls).items():
            shown = {(key, offset) for poll in polls for key, offset, _message in _entries(poll)}
            for send in self.acknowledged:
                key = send.invoked.value[0]
                if (key, send.result) in shown:
                    continue
                asked = [poll for poll in polls if poll.invoked.value.get(key, send.result + 1) <= send.result]
                if asked and not asked[-1].result.get(key):
                    what = f"{value_text(send.invoked.value[1])}, at offset {send.result} of log {key}"
                    yield f"{node} lost the acknowledged message {what}.", [send, asked[-1]]

    def forgotten(self) -> Iterator[Finding]:
        """Find listed offsets that no client committed, and commits that a node's final list lacks."""
        committed = {part for commit in self.commits for part in commit.invoked.value.items()}
        for listed in self.lists:
            for key, offset in listed.result.items():
                if (key, offset) not in committed:
                    yield f"Offset {offset} of log {key} counts as committed, but no client had committed it.", [listed]
        for node, lists in self._final_by_node(self.lists).items():
            for key in lists[-1].invoked.value:
                listed = lists[-1].result.get(key, -1)
                acknowledged = [
                    commit for commit in self.commits if commit.outcome == "ok" and key in commit.invoked.value
                ]
                indeterminate = {commit.invoked.value.get(key) for commit in self.commits if commit.outcome != "ok"}
                last = max(acknowledged, key=lambda commit: commit.invoked.value[key], default=None)
                if last is not None and listed < last.invoked.value[key] and listed not in indeterminate:
                    yield (
                        f"{node} forgot the committed offset {last.invoked.value[key]} of log {key}.",
                        [last, lists[-1]],
                    )

    def unread(self, recording: Recording) -> str:
        """Return why the final polls are incomplete, or "" if every node returned every message."""
        finals = self._final_by_node(self.polls)
        wanted = {(call.invoked.value[0], call.result) for call in self.acknowledged}
        behind = [
            node
            for node in sorted({row.node for row in recording.operations if row.final} or finals)
            if wanted - {(key, offset) for poll in finals.get(node, ()) for key, offset, _message in _entries(poll)}
        ]
        if not finals:
            return "Nothing was compared: no final poll was answered."
        return f"{', '.join(behind)} did not return all messages before the run ended." if behind else ""

    def _final_by_node(self, calls: list[Call]) -> dict[str, list[Call]]:
        """Group final reads by node. In an imported history, they are the reads after the last send or commit."""
        by_node: dict[str, list[Call]] = defaultdict(list)
        for call in calls:
            if call.invoked.final or (not self.marks_final and call.invoked.index > self.last_change):
                by_node[call.last.node or "The log"].append(call)
        return by_node


def _entries(call: Call) -> list[tuple[str, int, Any]]:
    """Return (key, offset, message) for each message of a successful send or poll."""
    if call.invoked.f == "send":
        return [(call.invoked.value[0], call.result, call.invoked.value[1])]
    return [(key, offset, message) for key, log in call.result.items() for offset, message in log]


def _describe(call: Call) -> str:
    node, asked, answer = call.last.node or call.last.client or "the log", call.invoked.value, value_text(call.result)
    match call.invoked.f:
        case "send":
            return f"{node} received {value_text(asked[1])} for log {asked[0]}: offset {answer}"
        case "poll":
            return f"{node} answered the poll {value_text(asked)} with {answer}"
        case "commit_offsets":
            return f"{node} acknowledged the committed offsets {value_text(asked)}"
        case _:
            return f"{node} returned the committed offsets {answer}"
