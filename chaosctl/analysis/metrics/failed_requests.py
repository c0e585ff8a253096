"""Why operations failed: each one that `availability` counts against a system has exactly one reason.

    142  timer            request_timeout, 0.4 s, a default
     12  refused          "no leader is known here"
      6  client-timeout   workload.timeout, 5 s

The reasons are read from the history, and never guessed. An error names the timer that caused it, because the node
that gave up has put it there (`messages.TimerSetting`).

Error messages are untrusted, and may all differ. So messages that differ only in their numbers count as one reason, and
if that still leaves too many, the rare ones are merged.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Literal, NamedTuple

import msgspec

from chaosctl.analysis.facts.run.phases import ALL, PhaseName
from chaosctl.analysis.metrics.demand import Sample, Slice, calls_in, demand_of, share_in_time, total_weight
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import NOT_SENT
from chaosctl.recording.spans import Span, overlapping_spans
from chaosctl.support.text import shorten
from chaosctl.support.units import END_OF_TIME

CLIENT_TIMEOUT = "workload.timeout"

MAX_DISTINCT_ERRORS = 8
"""Errors beyond the most frequent ones are merged into one reason of each kind."""

MAX_TEXT_CHARS = 200

NUMBER = re.compile(r"(?<!status )(?<!\d)\d+")
"""Matches a number in an error message, as in the name of a key or a node.

An HTTP status does not match, because different statuses are different reasons.
"""

Kind = Literal[
    "timer",  # A timer of the pattern expired.
    "client-timeout",  # The client got no response in time.
    "no-connection",
    "connection-broken",
    "not-sent",
    "refused",  # An error said that the operation had no effect.
    "error",  # An error left the outcome indeterminate.
    "after-fault",  # The response came in time, but had to wait for the end of the fault.
]


class FailureReason(msgspec.Struct, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The operations that failed for the same reason."""

    kind: Kind
    operations: int
    share: float
    """The availability that they cost. In a closed loop, this is a fraction of the clients' time."""
    text: str = ""
    """Their most frequent error message, or why they were not sent."""
    has_other_texts: bool = False
    seconds: float | None = None
    """How long a node or the client waited before it gave up."""
    option: str = ""
    """What sets that time: an option of the pattern, or `workload.timeout`."""
    option_seconds: float | None = None
    """The value of that option in this run. `seconds` differs if, for example, a node waits twice as long."""
    is_default: bool = False
    """Whether the experiment file leaves that value to chaosctl."""


def failure_reasons(recording: Recording, phase: PhaseName, outside: Sequence[Span] = ()) -> list[FailureReason]:
    """Return the reasons in a phase, the most costly first. Their shares and its availability add up to 1.

    Like other counts, those of the whole run include the grace period, in which a failure costs no share.
    With `outside`, which has merged spans, the operations that were in flight during one of them are excluded.
    """
    selection = Slice(phase)
    demand = demand_of(recording)
    samples = demand.by_slice.get(selection, [])
    groups: defaultdict[_Key, list[Sample]] = defaultdict(list)
    for sample in demand.samples if phase == ALL else samples:
        if not sample.call.is_in_time and not overlapping_spans(outside, (sample.call.due_ns, sample.call.ended_ns)):
            groups[_key_of(sample.call, recording.info)].append(sample)

    due_weight = total_weight(samples) or 1
    end_ns = demand.phases.duration_ns if phase == ALL else END_OF_TIME
    reasons = []
    for key, group in _merge_rare(groups).items():
        share = total_weight(sample for sample in group if sample.time_ns < end_ns) / due_weight
        reasons.append(_reason(key, group, share, recording.info))
    if samples and (share := share_in_time(samples) - demand.availability(selection)[0]):
        reasons.append(FailureReason(kind="after-fault", operations=_count_served_after_fault(samples), share=share))
    return sorted(reasons, key=lambda reason: -reason.share)


def _count_served_after_fault(samples: Sequence[Sample]) -> int:
    """Return how many operations surely waited for the end of a fault. If none did, count all that may have."""
    censored = [sample for sample in samples if sample.is_censored and sample.age_ns and sample.call.is_in_time]
    waited = [sample for sample in censored if sample.has_waited]
    return len(calls_in(waited or censored))


class _Key(NamedTuple):
    """What the operations of one reason have in common."""

    kind: Kind
    wording: str = ""
    option: str = ""
    seconds: float | None = None


def _key_of(call: Call, info: RunInfo) -> _Key:
    if call.error == NOT_SENT:
        return _Key("not-sent", _text_of(call))
    # We test for a missing connection before we test for a timeout. A client that has no other node keeps trying to
    # connect until it times out, so both tests would match.
    if call.error == "connection-refused" or call.last.no_connection:
        return _Key("no-connection")
    if call.has_result or call.has_timed_out or call.error == "net-timeout":
        return _Key("client-timeout", option=CLIENT_TIMEOUT, seconds=info.timeout)
    if call.error == "connection-broken":
        return _Key("connection-broken")
    return _key_of_error(call, info)


def _key_of_error(call: Call, info: RunInfo) -> _Key:
    if info.subject_kind == "pattern" and (timer := call.last.timer):
        # A timer that no option sets may have a random length, so all such timers count as one reason.
        return _Key("timer", option=timer.option, seconds=timer.seconds if timer.option else None)
    kind: Kind = "refused" if call.outcome == "fail" else "error"
    return _Key(kind, wording=NUMBER.sub("0", _text_of(call)))


def _merge_rare(groups: dict[_Key, list[Sample]]) -> dict[_Key, list[Sample]]:
    """Merge the rare errors into one group for each kind, if there are too many different errors.

    An error keeps its own group if it is among the `MAX_DISTINCT_ERRORS` most costly, and has more than one sample.
    """
    errors = [key for key in groups if key.kind in ("refused", "error")]
    if len(errors) <= MAX_DISTINCT_ERRORS:
        return groups
    by_weight = sorted(errors, key=lambda key: -total_weight(groups[key]))
    rare = set(errors) - {key for key in by_weight[:MAX_DISTINCT_ERRORS] if len(groups[key]) > 1}
    merged: defaultdict[_Key, list[Sample]] = defaultdict(list)
    for key, samples in groups.items():
        merged[_Key(key.kind) if key in rare else key] += samples
    return merged


def _reason(key: _Key, samples: list[Sample], share: float, info: RunInfo) -> FailureReason:
    calls = calls_in(samples)
    reason = FailureReason(kind=key.kind, operations=len(calls), share=share)
    if key.kind in ("timer", "not-sent", "refused", "error"):
        texts = Counter(map(_text_of, calls))
        [(reason.text, _)] = texts.most_common(1)
        reason.has_other_texts = len(texts) > 1
    if key.option:
        reason.option = key.option
        reason.seconds = key.seconds
        reason.option_seconds = (
            info.timeout if key.kind == "client-timeout" else info.timing.durations_s.get(key.option)
        )
        reason.is_default = key.option in info.timing.default_times
    return reason


def _text_of(call: Call) -> str:
    """Return the message of an error, or its name if it has none."""
    name_and_text = call.last.error or []
    return next((shorten(str(part), MAX_TEXT_CHARS) for part in reversed(name_and_text) if part), "")
