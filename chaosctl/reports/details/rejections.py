"""Tells which nodes could not serve. Availability hides such nodes if their clients were served by other nodes.

    Some nodes could not serve requests: n2 rejected 45 of 45 operations, n3 2 of 50.
    Clients retried 46 operations on another node, which the latency includes.

A node *refuses* an operation here if it answers that it cannot serve now and has changed nothing. A correct "no", such
as the answer to a compare-and-set that expected the wrong value, does not count.
"""

from collections import Counter
from collections.abc import Iterator

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.recording.calls import Call
from chaosctl.recording.event_types.runner import ScenarioLearned
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import CANNOT_SERVE, NOT_SENT
from chaosctl.support.text import printable

NOTABLE_SHARE = 0.1
"""An HTTP status gets a hint if at least this share of the operations ended in it. An election fails fewer."""

MIN_NOTABLE_COUNT = 5


def rejections_note(recording: Recording) -> str:
    """Return how many operations each node refused, or "" if none did."""
    calls = _sent_calls(recording)
    offered = Counter(node for call in calls for node in call.nodes)
    refused = Counter(node for call in calls for node in call.last.refused_by)
    refused.update(call.node for call in calls if call.error == CANNOT_SERVE)
    if not refused:
        return ""
    (first, first_count), *others = refused.most_common()
    counts = [f"{first} rejected {first_count} of {offered[first]} operations"]
    counts += [f"{node} {count} of {offered[node]}" for node, count in others]
    subject = "Some nodes" if others else "One node"
    note = f"{subject} could not serve requests: {', '.join(counts)}."
    moved_count = sum(1 for call in calls if call.last.refused_by)
    if moved_count:
        note += f" Clients retried {count_text(moved_count, 'operation')} on another node, which the latency includes."
    return printable(note)


def undeclared_status_hints(recording: Recording) -> Iterator[str]:
    """Yield a hint to set `refused` if many operations ended in one HTTP status, such as the 503 of a standby.

    Only the user knows whether that status means that nothing was changed. If we assumed so, a write that took effect
    after all would count against the service.
    """
    if recording.info.load.client_kind != "failover":
        return
    calls = _sent_calls(recording)
    if scenarios := events_of(recording, ScenarioLearned):
        # The requests of a scenario have no table in the experiment file, so there is no place for `refused`.
        calls = [call for call in calls if call.invoked.f in scenarios[0].other_operations]
    sent = Counter(call.invoked.f for call in calls)
    # Leave out the operations that already count as refused, because the key would not help them. For example, a client
    # takes a failed read to another node whatever the status was.
    failed: Counter[tuple[int, str]] = Counter()
    for call in calls:
        if call.has_result or call.error == CANNOT_SERVE:
            continue
        if call.last.status:
            failed[call.last.status, call.invoked.f] += 1
    for (status, f), count in failed.most_common():
        if count >= max(MIN_NOTABLE_COUNT, NOTABLE_SHARE * sent[f]):
            names = ", ".join(sorted({call.invoked.f for call in calls if call.last.status == status}))
            yield printable(
                f"{count} of {sent[f]} {f} operations returned status {status}. If that always means that the node"
                f" is unavailable and has changed nothing, add refused = [{status}] to the request ({names})."
                " Clients then retry on another node."
            )
            return


def _sent_calls(recording: Recording) -> list[Call]:
    return [call for call in demand_of(recording).calls if call.error != NOT_SENT]
