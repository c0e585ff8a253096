"""The *trace* of a shrunk run: its messages and events with all their fields, as a model checker would print them.

Other diagrams choose a few steps, and label each with a few words. But a bug may be in any step and in any field, such
as the log position of a candidate that must not get a vote. Shrinking has already removed what the failure does not
need, so a trace leaves out only these:

- What the evidence cannot depend on, because no chain of messages leads from it to the evidence: see `_CausalPast`.
- *Repeats*: steps that equal an earlier one, and that lead to nothing new. Of rounds that differ only in a counter, as
  the renewals of a lease do, the last one stays, because later steps rely on it.
- The messages of the *start-up*, which ends with the first fault or request. Its events show the state that it leaves.
- Heartbeats and polls, but for those that a step reacts to, and the last ones of a node before its evidence. With a
  prompt response they take one row if one of the two has no fields: "replicate view=3 (replicate_ok)".
- The work for other operations than those of the evidence, where the failure does not need it: see `_unneeded`.
- If more than MAX_ROWS remain, those farthest from the evidence, its causes and the faults. A fold counts them.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import groupby, pairwise, takewhile
from typing import Any

from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.analysis.facts.run.node_lifetimes import own_exits
from chaosctl.analysis.facts.transactions.balances import final_audits, opening_balances
from chaosctl.analysis.findings.suspects import suspects_of_check
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NO_REPLY_ERRORS, Operation
from chaosctl.reports.sequence.arrows import IGNORED
from chaosctl.reports.sequence.excerpt.excerpt import Excerpt
from chaosctl.reports.sequence.excerpt.followed import calls_behind_reads
from chaosctl.reports.sequence.excerpt.logs import ExcerptLogs
from chaosctl.reports.sequence.excerpt.scope import ExcerptScope, scope_of_failure, with_earlier_faults
from chaosctl.reports.sequence.excerpt.trail import Trail
from chaosctl.reports.sequence.notes import Notes, event_kind
from chaosctl.reports.sequence.row_choice import remoteness_of
from chaosctl.reports.sequence.sentences import instant_of
from chaosctl.reports.sequence.steps import Arrow, Note, Step, StepRank, join
from chaosctl.reports.sequence.threads import MIN_LATE_NS, Action, Delivered, Emitted, Entry, TracedMessage, threads_of
from chaosctl.reports.sequence.tracing import MIN_PERIODIC_ROUNDS
from chaosctl.reports.sequence.words import (
    ENVELOPE_FIELDS,
    full_event_words,
    full_message_words,
    request_words,
)
from chaosctl.reports.wording.formatting import time_text
from chaosctl.reports.wording.record_ids import call_with_id
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME, to_ns

MAX_ROWS = 80

CAPTION = '"!" marks evidence. `chaosctl report --transcript` has all other steps.'
CAPTION_WITH_NAMES = '"!" marks evidence, and $1 names a value. See `chaosctl report --transcript`.'


class TraceSteps:
    """Turns all `entries` of a shrunk run into steps. `checks` have failed, and the first is the one to explain."""

    def __init__(self, run: StoredRun, entries: Sequence[Entry], checks: dict[str, CheckResult]) -> None:
        recording = run.recording
        self._info = recording.info
        self._opening_balances = opening_balances(recording)
        self._calls = {call.last.index: call_with_id(recording, call) for call in calls_of(recording)}
        self._final_reads = {call.invoked.index for call in calls_of(recording) if call.invoked.final}
        self._actions = [entry for entry in entries if isinstance(entry, Action)]

        scopes = [scope_of_failure(recording, check, suspects_of_check(run, name)) for name, check in checks.items()]
        self._evidence = [scope.evidence for scope in scopes]
        self._cited_calls: set[int] = set().union(*(evidence.calls for evidence in self._evidence))
        self._cited = set(filter(self._is_cited, self._actions))
        self._causes = set(self._causes_of_evidence(recording, entries, scopes))
        self._threads = self._threads_to_follow(recording, scopes[0])
        self._notes = _notes_of_whole_run(recording, entries, scopes[0])
        self._audits = set(self._final_audits(recording))
        self._past: _CausalPast | None = None
        # If the check has waited in vain, a step is missing, and any other step may show what happened instead.
        if self._cited and not self._evidence[0].is_overdue:
            self._past = _CausalPast(self._cited | self._audits | self._causes, entries)
        self._responses = dict(_prompt_responses(self._actions))
        self._shown, self._repeated = self._choose_steps(run, entries)
        self._triggers = {action.row.cause for action in self._shown}
        self._overtaken = _overtaken(entries, self._shown)

    def _choose_steps(self, run: StoredRun, entries: Sequence[Entry]) -> tuple[set[Action], set[Action]]:
        """Return the actions that get a step, and those of them that stand for repeats without one."""
        unneeded = {*self._unneeded(), *self._messages_of_start_up(entries)}
        heartbeats: set[Action] = set()
        if self._past:
            unneeded.update(action for action in self._actions if not self._may_have_mattered(action, self._past))
            heartbeats = {each for each in self._actions if isinstance(each, TracedMessage) and each.is_periodic}
        turns = self._cited | {action for action in self._actions if action.name == self._info.leader_event}
        stand_ins = _stand_ins(entries, unneeded, turns)
        # Only now, so that later repeats of this work are no news either.
        unneeded.update(self._healthy_work(run.experiment.generated.healthy_load))
        news = {action for action, stand_in in stand_ins.items() if action is stand_in} - heartbeats - unneeded
        news |= _last_heartbeats(heartbeats, self._cited - self._audits, entries)
        shown = self._with_one_row_per_poll(_with_their_triggers(news, self._actions) - unneeded)
        shown |= self._causes | self._cited | self._audits
        return shown, {stand_in for action, stand_in in stand_ins.items() if action not in shown}

    def _with_one_row_per_poll(self, actions: set[Action]) -> set[Action]:
        """Drop, of each heartbeat or poll and its prompt response, one that has no fields. The other stands for it."""
        kept = actions - {request for request in self._responses if not _has_arguments(request)}
        responses = [response for request, response in self._responses.items() if request in kept]
        return kept - {response for response in responses if not _has_arguments(response)}

    def _may_have_mattered(self, action: Action, past: "_CausalPast") -> bool:
        """Return whether an action precedes the evidence, and if it is a message, whether its fate may have counted."""
        if not past.has(action.node, action.row.time):
            return False
        if isinstance(action, Emitted) or action.thread in self._threads or self._has_client(action):
            return True
        for copy in action.round.messages:  # A broadcast is shown whole.
            is_missed = copy.delivered_ns is None or copy.is_late
            if copy.sender == action.sender and (is_missed or past.has(copy.receiver, copy.delivered_ns or 0)):
                return True
        return False

    def _messages_of_start_up(self, entries: Sequence[Entry]) -> list[TracedMessage]:
        """Return the messages before the first fault or request, unless there is evidence in that time."""
        before = list(takewhile(_is_of_start_up, entries))
        if not self._cited or any(entry in self._cited for entry in before if isinstance(entry, Action)):
            return []
        return [entry for entry in before if isinstance(entry, TracedMessage)]

    def steps_of(self, entry: Entry) -> Iterator[Step]:
        match entry:
            case FaultRow():
                for note in self._notes.of_fault(entry):
                    yield note if note.rank == StepRank.ESSENTIAL else replace(note, rank=StepRank.STEP)
            case Operation():
                yield from self._of_missing_response(entry)
            case Emitted() if entry.row.role == RUNNER:
                yield from self._notes.of_event(entry)
            case Emitted() if entry in self._shown:
                yield self._of_event(entry)
            case TracedMessage() if entry in self._shown:
                if _has_arguments(entry) or not self._is_final_request(entry):  # Otherwise the response says all.
                    yield self._of_message(entry)
            case Delivered() if entry.message in self._shown:
                yield from self._of_arrival(entry)

    def _is_cited(self, action: Action) -> bool:
        if isinstance(action, Emitted):
            return any(action.row.id in evidence.event_ids for evidence in self._evidence)
        if self._has_client(action) and action.thread in self._cited_calls:
            return True
        return any(action.row.id in evidence.message_ids for evidence in self._evidence)

    def _causes_of_evidence(
        self, recording: Recording, entries: Sequence[Entry], scopes: Sequence[ExcerptScope]
    ) -> Iterator[Action]:
        for scope in scopes:
            yield from Trail(self._info, scope, ExcerptLogs(self._info, scope, entries)).causes
        deliveries = [entry for entry in entries if isinstance(entry, Delivered)]
        yield from _input_before_exit(recording, deliveries)
        yield from self._late_inputs(deliveries)

    def _late_inputs(self, deliveries: Sequence[Delivered]) -> Iterator[TracedMessage]:
        """Yield the late messages that a node got during a cited request. No handler records them as its causes."""
        cited = [call for call in self._calls.values() if call.invoked.index in self._cited_calls]
        for delivery in deliveries:
            message = delivery.message
            busy_nodes = [call.node for call in cited if call.invoked.time <= delivery.time_ns <= call.ended_ns]
            if message.is_late and not message.is_periodic and message.receiver in busy_nodes:
                yield message

    def _threads_to_follow(self, recording: Recording, scope: ExcerptScope) -> set[int]:
        """Return the operations of the evidence and of its causes, all of whose work is shown.

        Of the final reads with one result, the first is enough to show how the nodes come to it.
        """
        threads = {*self._cited_calls, *threads_of(self._causes), *calls_behind_reads(recording, scope)}
        final_results = []
        for call in self._calls.values():
            if call.invoked.final and call.invoked.index in threads:
                if call.result in final_results:
                    threads.remove(call.invoked.index)
                final_results.append(call.result)
        if not self._cited and scope.evidence.is_overdue:  # The system is stuck, and a failed request shows where.
            failed = [call.invoked.index for call in workload_calls(recording) if call.outcome != "ok"]
            threads.update(failed[-1:])
        return threads

    def _has_client(self, action: Action) -> bool:
        return isinstance(action, TracedMessage) and not {action.sender, action.receiver}.issubset(self._info.nodes)

    def _is_final_request(self, action: Action) -> bool:
        return action.thread in self._final_reads and action.node not in self._info.nodes

    def _unneeded(self) -> Iterator[Action]:
        """Yield the actions that cannot explain the failure. None belongs to an operation of the evidence."""
        reads_ns = [action.row.time for action in self._actions if action.thread in self._final_reads]
        end_ns = min(min(reads_ns, default=END_OF_TIME) - 1, max(evidence.seen_ns for evidence in self._evidence))
        for action in self._actions:
            is_of_unshrunk_load = action.thread is not None and not self._info.load.is_scripted
            if action.thread not in self._threads and (action.row.time > end_ns or is_of_unshrunk_load):
                yield action

    def _healthy_work(self, healthy_load_s: Sequence[float]) -> list[Action]:
        """Return what the nodes did during the healthy load (search/shrink/regression.py), if that is no evidence.

        If a final read of all data is evidence, the requests stay, because its response shows their effects.
        """
        if not healthy_load_s:
            return []
        healthy_ns = range(to_ns(min(healthy_load_s)), to_ns(max(healthy_load_s)))
        during = [
            each for each in self._actions if each.row.time in healthy_ns and each.thread not in self._final_reads
        ]
        if not (self._cited | self._causes).isdisjoint(during):
            return []
        work = [action for action in during if action.thread not in self._threads]
        if all(_has_arguments(read) for read in self._cited if self._is_final_request(read)):
            return work
        return [action for action in work if action.node in self._info.nodes]

    def _final_audits(self, recording: Recording) -> Iterator[Action]:
        """Yield the responses to all final audits if one is cited, because the wrong balance may be in any of them."""
        audits = {audit.call.invoked.index for audit in final_audits(recording)}
        if audits & self._cited_calls:
            for action in self._actions:
                if action.thread in audits and self._has_client(action) and action.node in self._info.nodes:
                    yield action

    def _rank_of(self, action: Action) -> StepRank:
        if action in self._cited or action in self._causes:
            return StepRank.ESSENTIAL
        if action.thread in self._threads and action.thread not in self._final_reads:
            return StepRank.TURN
        if self._has_client(action) or action.name == self._info.leader_event:
            return StepRank.CLUE
        return StepRank.STEP

    def _of_event(self, event: Emitted) -> Note:
        words = full_event_words(event.row, self._info)
        remark = " (repeats)" if event in self._repeated else ""
        return Note(
            time_ns=event.row.time,
            lifelines=(event.node,),
            text=words.text + remark,
            heading=words.heading,
            details=words.details + remark if words.details else "",
            kind=event_kind(event.row, self._info),
            is_evidence=event in self._cited,
            rank=self._rank_of(event),
        )

    def _of_message(self, message: TracedMessage) -> Arrow:
        sender, receiver = (end if end in self._info.nodes else CLIENT for end in (message.sender, message.receiver))
        client = ""
        if self._has_client(message):  # All clients share one lifeline, and their requests may overlap.
            client = message.sender if sender == CLIENT else message.receiver
        if client and message.thread in self._final_reads:  # It is none of the requests that a report counts.
            client = "final check"
        return Arrow(
            time_ns=message.row.time,
            senders=(sender,),
            receivers=(receiver,),
            label=full_message_words(message.name, self._fields_of(message)),
            client=client,
            arrived_ns=message.delivered_ns or 0,
            lost=frozenset([receiver] if message.lost_because else []),
            remark=self._remark_on(message),
            is_evidence=message in self._cited and sender != CLIENT,
            rank=self._rank_of(message),
        )

    def _remark_on(self, message: TracedMessage) -> str:
        remarks = []
        if message.is_late or message.arrives_after_response or message in self._overtaken:
            remarks.append(f"arrives {time_text(message.delivered_ns or 0)}")
        elif message.delivered_ns is None and not message.lost_because:
            remarks.append(IGNORED if message.is_ignored else "never arrives")
        elif (response := self._responses.get(message)) and not _has_arguments(response):
            remarks.append(printable(response.name))
        if message in self._repeated and not message.is_periodic:
            remarks.append("repeats")
        return ", ".join(remarks)

    @cached_property
    def _accounts_in_events(self) -> set[str]:
        """The accounts that the shown events name, such as those that a node has prepared to change."""
        accounts: set[str] = set()
        for event in self._shown:
            if isinstance(event, Emitted):
                accounts.update(*(value for value in event.fields.values() if isinstance(value, dict)))
        return accounts

    def _fields_of(self, message: TracedMessage) -> dict[str, Any]:
        """Return the fields to show. An audit has only the accounts that have changed, or that should have."""
        balances = message.fields.get("balances")
        if not self._opening_balances or not isinstance(balances, dict):
            return message.fields
        changed = {}
        for account, balance in balances.items():
            opening = self._opening_balances.get(account)
            if balance != opening or account in self._accounts_in_events:
                changed[account] = f"{opening}->{balance}"
        return {**message.fields, "balances": changed, "unchanged": len(balances) - len(changed)}

    def _of_arrival(self, delivery: Delivered) -> Iterator[Arrow]:
        """Yield a second arrow for a message that arrives again, or to whose late arrival a shown step reacts."""
        message = delivery.message
        if self._past and not self._past.has(message.receiver, delivery.time_ns):
            return
        is_out_of_order = message.is_late or message in self._overtaken
        if delivery.is_duplicate or (is_out_of_order and message.row.id in self._triggers):
            label = printable(f"{message.name} arrives again" if delivery.is_duplicate else f"{message.name} arrives")
            remark = f"sent at {time_text(message.row.time)}"
            yield replace(self._of_message(message), time_ns=delivery.time_ns, label=label, remark=remark)

    def _of_missing_response(self, row: Operation) -> Iterator[Note]:
        call = self._calls.get(row.index)
        if call is None or call.error not in NO_REPLY_ERRORS:
            return
        is_cited = call.invoked.index in self._cited_calls
        if is_cited or (self._info.load.is_scripted and not call.invoked.final):
            text = printable(f"{row.client} gets no response to {request_words(call)} ({call.error})")
            rank = StepRank.ESSENTIAL if is_cited else StepRank.CLUE
            yield Note(time_ns=row.time, lifelines=(CLIENT,), text=text, is_evidence=is_cited, rank=rank)


def fitted(steps: Sequence[Step]) -> list[Step]:
    """Join equal steps of several nodes, and fold all but the MAX_ROWS that are nearest to a turning point."""
    rows = join(steps)
    remoteness = remoteness_of(rows)

    keys = [row if isinstance(row, Arrow) else instant_of(row) for row in rows]  # The events of an instant count once.
    nearest_first = dict.fromkeys(keys[position] for position in sorted(range(len(rows)), key=remoteness.__getitem__))
    kept = set(list(nearest_first)[:MAX_ROWS])
    result: list[Step] = []
    for is_kept, positions in groupby(range(len(rows)), key=lambda position: keys[position] in kept):
        part = [rows[position] for position in positions]
        if is_kept or len(part) == 1:
            result += part
        else:
            result.append(Note(time_ns=part[0].time_ns, text=f"({len(part)} more steps)", kind="fold"))
    return result


def _notes_of_whole_run(recording: Recording, entries: Sequence[Entry], scope: ExcerptScope) -> Notes:
    whole = replace(with_earlier_faults(recording, scope), start_ns=0, end_ns=END_OF_TIME, shows_each_fault=True)
    return Notes(recording, Excerpt(whole, ExcerptLogs(recording.info, whole, entries), {}, set()))


def _input_before_exit(recording: Recording, deliveries: Sequence[Delivered]) -> Iterator[TracedMessage]:
    """Yield the last message to the first node that exited by itself, because an exit records no cause."""
    for exited in own_exits(recording)[:1]:
        for delivery in reversed(deliveries):
            if delivery.time_ns <= exited.time and delivery.message.receiver == exited.node:
                yield delivery.message
                return


class _CausalPast:
    """What happened before the evidence in Lamport's sense, so that it may have influenced the evidence.

    These are the earlier actions of its nodes, the messages that those nodes had received, and so on from there.
    """

    def __init__(self, evidence: set[Action], entries: Sequence[Entry]) -> None:
        self._until_ns: dict[str, int] = {}
        for action in evidence:
            self._extend(action)
        for entry in reversed(entries):
            if isinstance(entry, Delivered) and self.has(entry.message.receiver, entry.time_ns):
                self._extend(entry.message)

    def has(self, node: str, time_ns: int) -> bool:
        return time_ns <= self._until_ns.get(node, -END_OF_TIME)

    def _extend(self, action: Action) -> None:
        if not self.has(action.node, action.row.time):
            self._until_ns[action.node] = action.row.time


def _last_heartbeats(heartbeats: set[Action], evidence: set[Action], entries: Sequence[Entry]) -> set[Action]:
    """Return the last heartbeat of each type and link that a node sent or got before its last evidence.

    Even if no step reacts to it, it shows the state that the node relied on, such as a lease.
    """
    until_ns = {action.node: action.row.time for action in sorted(evidence, key=lambda each: each.row.time)}
    last_by_link: dict[Hashable, Action] = {}
    for entry in entries:
        match entry:
            case TracedMessage():
                message, node, time_ns = entry, entry.sender, entry.row.time
            case Delivered():
                message, node, time_ns = entry.message, entry.message.receiver, entry.time_ns
            case _:
                continue
        if message in heartbeats and time_ns <= until_ns.get(node, -END_OF_TIME):
            last_by_link[node, message.sender, message.receiver, message.name] = message
    return set(last_by_link.values())


def _is_of_start_up(entry: Entry) -> bool:
    is_fault = isinstance(entry, FaultRow) and entry.phase == "applied"
    return not is_fault and not isinstance(entry, Operation)


def _has_arguments(action: Action) -> bool:
    return not ENVELOPE_FIELDS.issuperset(action.fields)


# Repeats.


def _stand_ins(entries: Sequence[Entry], unneeded: set[Action], turns: set[Action]) -> dict[Action, Action]:
    """Map each needed action to the one that stands for it and its repeats, which may be itself.

    A heartbeat repeats the last one on its link, if they are equal and the sender has not crashed in between. Any other
    action repeats the first equal one since a fault last began or ended. If it has a counter, the last one before the
    next fault or `turn` stands for it.
    """
    counters = _counters([entry for entry in entries if isinstance(entry, Action)])
    counted_names = {name for name, _key in counters}
    fault_count = turn_count = 0
    restart_counts: Counter[str] = Counter()
    last_by_link: dict[Hashable, Action] = {}
    series: defaultdict[Hashable, list[Action]] = defaultdict(list)
    stand_ins: dict[Action, Action] = {}
    for entry in entries:
        if isinstance(entry, FaultRow) and entry.phase in ("applied", "healed"):
            fault_count += 1
            restart_counts.update(entry.targets if entry.is_crash_start else ())
        if not isinstance(entry, Action) or entry in unneeded:
            continue
        content = _content(entry, counters)
        if isinstance(entry, TracedMessage) and entry.is_periodic:
            link = entry.sender, restart_counts[entry.sender], entry.receiver, entry.name
            if link not in last_by_link or _content(last_by_link[link], counters) != content:
                last_by_link[link] = entry
            stand_ins[entry] = last_by_link[link]
        else:
            series[content, fault_count, turn_count if entry.name in counted_names else 0].append(entry)
        turn_count += entry in turns

    for actions in series.values():
        stand_in = actions[-1] if actions[0].name in counted_names else actions[0]
        stand_ins |= dict.fromkeys(actions, stand_in)
    return stand_ins


def _content(action: Action, counters: set[tuple[str, str]]) -> Hashable:
    """Return what an action shares with its repeats. A fraction is a time, such as the rest of a lease."""
    fields = []
    for key, value in action.fields.items():
        if key not in ENVELOPE_FIELDS and (action.name, key) not in counters and not isinstance(value, float):
            fields.append((key, repr(value)))
    fate = (action.receiver, bool(action.lost_because), action.is_late) if isinstance(action, TracedMessage) else ()
    return action.node, action.thread, action.name, fate, *fields


def _counters(actions: Sequence[Action]) -> set[tuple[str, str]]:
    """Return each type of routine action with its fields that change more often than not, as a sequence number does."""
    by_link = defaultdict(list)
    for action in actions:
        receiver = action.receiver if isinstance(action, TracedMessage) else ""
        if action.thread is None or action.row.timer:
            by_link[action.node, receiver, action.name].append(action)
    surplus_changes: Counter[tuple[str, str]] = Counter()
    for series in by_link.values():
        is_heartbeat = isinstance(series[0], TracedMessage) and series[0].is_periodic
        if len(series) < MIN_PERIODIC_ROUNDS and not is_heartbeat:
            continue
        for before, after in pairwise(series):
            for key, value in after.fields.items():
                has_counted = isinstance(value, int) and value != before.fields.get(key)
                has_counted &= after.row.time > before.row.time  # Otherwise these are the items of one step.
                surplus_changes[after.name, key] += 1 if has_counted else -1
    return set(+surplus_changes)


def _with_their_triggers(news: set[Action], actions: Sequence[Action]) -> set[Action]:
    """Add the message that each action directly reacts to, even if that message is a repeat."""
    messages = {action.row.id: action for action in actions if isinstance(action, TracedMessage)}
    causes = {action.row.cause for action in news if not action.row.timer}
    return news | {message for number, message in messages.items() if number in causes}


def _prompt_responses(actions: Sequence[Action]) -> Iterator[tuple[TracedMessage, TracedMessage]]:
    """Yield each heartbeat or poll whose response has arrived without a noticeable delay, and that response."""
    for response in actions:
        if isinstance(response, TracedMessage) and (request := response.request):
            round_trip_ns = (response.delivered_ns or END_OF_TIME) - request.row.time
            if request.is_periodic and round_trip_ns <= MIN_LATE_NS:
                yield request, response


def _overtaken(entries: Sequence[Entry], shown: set[Action]) -> set[TracedMessage]:
    """Return the messages that arrive after one which another node has sent to their receiver later."""
    newest_ns: dict[str, int] = {}
    overtaken = set()
    for entry in entries:
        if not isinstance(entry, Delivered) or entry.is_duplicate:
            continue
        message = entry.message
        if message not in shown or message.sender == message.receiver:
            continue
        if message.row.time < newest_ns.get(message.receiver, -END_OF_TIME):
            overtaken.add(message)
        else:
            newest_ns[message.receiver] = message.row.time
    return overtaken
