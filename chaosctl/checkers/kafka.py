"""Logs as Kafka keeps them: each message has one offset, nothing is skipped, and what was committed is not forgotten.

Stricter than Maelstrom's check (jepsen.tests.kafka): there a message is lost only if no client ever saw it. Here every
node must show all messages in the end, and committed offsets are judged too.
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

MOST_SHOWN = 10
"""Of the offsets that a poll returned, so many are named."""

Finding = tuple[str, list[Call]]
"""What is wrong, and the calls that show it."""


class Kafka:
    """Each message keeps one offset. No poll skips a message, and no node loses one or forgets a committed offset.

    If a message was sent after another one was acknowledged, its offset must be higher.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:send", "ok:poll", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on all logs."""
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
                return violated(why, *(operation_evidence(call.last, _text(call)) for call in calls), **counts)
        if why := logs.unread(recording):
            return unsettled(recording, why, **counts)
        return passed("Every message kept its offset, and every node returned it.", **counts)


class _Logs:
    """What clients learned of the logs."""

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
            for key, offset, _message in _shown(call):
                self.known[key].setdefault(offset, call)

    def wrong_messages(self) -> Iterator[Finding]:
        """Find polls that return what nobody had sent to that log."""
        sent = {(call.invoked.value[0], key_of(call.invoked.value[1])): call for call in self.sends}
        for poll in self.polls:
            for key, offset, message in _shown(poll):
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
        at: dict[tuple[str, int], tuple[bytes, Any, Call]] = {}
        places: dict[tuple[str, bytes], tuple[int, Call]] = {}
        for call in (*self.acknowledged, *self.polls):
            for key, offset, message in _shown(call):
                identity = key_of(message)
                there, other, first = at.setdefault((key, offset), (identity, message, call))
                if there != identity:
                    both = f"{value_text(other)} and {value_text(message)}"
                    yield f"Two messages have offset {offset} in log {key}: {both}.", [first, call]
                place, first = places.setdefault((key, identity), (offset, call))
                if place != offset:
                    yield (
                        f"{value_text(message)} is twice in log {key}, at offsets {place} and {offset}.",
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
                    shown = ", ".join(map(str, offsets[:MOST_SHOWN]))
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
        """Find acknowledged messages that a node does not return in the end."""
        for node, polls in self._final(self.polls).items():
            shown = {(key, offset) for poll in polls for key, offset, _message in _shown(poll)}
            for send in self.acknowledged:
                key = send.invoked.value[0]
                if (key, send.result) in shown:
                    continue
                asked = [poll for poll in polls if poll.invoked.value.get(key, send.result + 1) <= send.result]
                if asked and not asked[-1].result.get(key):
                    what = f"{value_text(send.invoked.value[1])}, at offset {send.result} of log {key}"
                    yield f"{node} lost the acknowledged message {what}.", [send, asked[-1]]

    def forgotten(self) -> Iterator[Finding]:
        """Find committed offsets that nobody committed, and in the end those that a node does not know."""
        committed = {part for commit in self.commits for part in commit.invoked.value.items()}
        for listed in self.lists:
            for key, offset in listed.result.items():
                if (key, offset) not in committed:
                    yield f"Offset {offset} of log {key} counts as committed, but no client had committed it.", [listed]
        for node, lists in self._final(self.lists).items():
            for key in lists[-1].invoked.value:
                listed = lists[-1].result.get(key, -1)
                sure = [commit for commit in self.commits if commit.outcome == "ok" and key in commit.invoked.value]
                unsure = {commit.invoked.value.get(key) for commit in self.commits if commit.outcome != "ok"}
                last = max(sure, key=lambda commit: commit.invoked.value[key], default=None)
                if last is not None and listed < last.invoked.value[key] and listed not in unsure:
                    yield (
                        f"{node} forgot the committed offset {last.invoked.value[key]} of log {key}.",
                        [last, lists[-1]],
                    )

    def unread(self, recording: Recording) -> str:
        """Return which nodes have not shown all messages; empty if all have."""
        finals = self._final(self.polls)
        wanted = {(call.invoked.value[0], call.result) for call in self.acknowledged}
        behind = [
            node
            for node in sorted({row.node for row in recording.operations if row.final} or finals)
            if wanted - {(key, offset) for poll in finals.get(node, ()) for key, offset, _message in _shown(poll)}
        ]
        if not finals:
            return "Nothing was compared: no final poll was answered."
        return f"{', '.join(behind)} did not return all messages before the run ended." if behind else ""

    def _final(self, calls: list[Call]) -> dict[str, list[Call]]:
        """Return the final ones of some calls, by node. Histories of others mark none, and may name no nodes."""
        found: dict[str, list[Call]] = defaultdict(list)
        for call in calls:
            if call.invoked.final or (not self.marks_final and call.invoked.index > self.last_change):
                found[call.last.node or "The log"].append(call)
        return found


def _shown(call: Call) -> list[tuple[str, int, Any]]:
    """Return the key, offset and content of each message that an answered send or poll tells of."""
    if call.invoked.f == "send":
        return [(call.invoked.value[0], call.result, call.invoked.value[1])]
    return [(key, offset, message) for key, log in call.result.items() for offset, message in log]


def _text(call: Call) -> str:
    who, asked, answer = call.last.node or call.last.client or "the log", call.invoked.value, value_text(call.result)
    match call.invoked.f:
        case "send":
            return f"{who} received {value_text(asked[1])} for log {asked[0]}: offset {answer}"
        case "poll":
            return f"{who} answered the poll {value_text(asked)} with {answer}"
        case "commit_offsets":
            return f"{who} acknowledged the committed offsets {value_text(asked)}"
        case _:
            return f"{who} returned the committed offsets {answer}"
