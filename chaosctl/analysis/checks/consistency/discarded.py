"""The check `no-resurrected-versions`: data that a replica has given up does not come back.

A replica gives up data in two ways, and reports both:

- It stores a newer version of a key. It must not store the older one again.
- It discards writes, as an old primary does when it follows a new one. No later read may return them.
"""

from collections import defaultdict
from collections.abc import Hashable
from typing import NamedTuple

import msgspec

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.consistency.replicas import read_summary
from chaosctl.analysis.checks.evidence import event_evidence, operation_evidence, value_text
from chaosctl.analysis.checks.needs import Reportable, Sent
from chaosctl.analysis.facts.data.registers import KeyValue, stored_name
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.analysis.facts.visibility.accesses import accesses_of
from chaosctl.analysis.findings.damage import at_least_one
from chaosctl.analysis.findings.result import CheckResult, passed, violated
from chaosctl.recording.event_types.storage import Discarded, Stored
from chaosctl.recording.events import events_of, incarnation_of
from chaosctl.recording.recording import Recording


class NoResurrectedVersions(Check):
    """A version that a replica has overwritten or discarded never reappears.

    Replicas report their versions of each key (`stored`), and the writes that they discard (`discarded`).
    """

    violation = "an overwritten version came back"
    timing = Timing.GLOBAL_ORDER
    needs = (Sent(), Reportable("stored", "discarded"))

    def judge(self, recording: Recording) -> CheckResult:
        violation = _find_revived_version(recording) or _find_revived_write(recording)
        return violation or passed("No overwritten or discarded version reappeared.")


class _StoredKey(NamedTuple):
    """A key on one node, from one start of its process to the next.

    A crash may lose the newest versions, and then an older one rightly comes back. So a restart begins a new history.
    """

    node: str
    incarnation: int
    key: str


def _find_revived_version(recording: Recording) -> CheckResult | None:
    """Find a replica that stored a version of a key again after it had stored another one."""
    current: dict[_StoredKey, Hashable] = {}
    replaced: defaultdict[_StoredKey, set[Hashable]] = defaultdict(set)
    for event in events_of(recording, Stored):
        stored_key = _StoredKey(event.node, incarnation_of(event), stored_name(event.key))
        version = hashable(event.version)
        if version in replaced[stored_key]:
            why = f"{event.node} reverted to a version of key {event.key} that it had overwritten."
            finding = violated(why, event_evidence(event, f"stored version {value_text(event.version)} again"))
            return at_least_one(finding, "overwritten version", "stored again")
        if stored_key in current and current[stored_key] != version:
            replaced[stored_key].add(current[stored_key])
        current[stored_key] = version
    return None


def _find_revived_write(recording: Recording) -> CheckResult | None:
    """Find a read that began after a write was discarded, and returned it."""
    reads = accesses_of(recording)[1]
    for event in events_of(recording, Discarded):
        if not event.values:
            continue
        discarded = {_hashable_write(key, value) for key, value in event.values}
        later_reads = [read for read in reads if read.call.invoked.time > event.time]
        suspects = [read for read in later_reads if _hashable_write(read.key, read.answer) in discarded]
        if not suspects:  # A search has to repeat its run to get the messages.
            continue

        # If the same write was also sent to another node, that node may rightly have applied it.
        sent_to_others = _writes_sent_to_others(recording, event.node)
        for read in suspects:
            if _hashable_write(read.key, read.answer) not in sent_to_others:
                finding = violated(
                    f"{event.node} had discarded a write, but {read_summary(read)}.",
                    event_evidence(event, "discarded it"),
                    operation_evidence(read.call.last, read_summary(read)),
                )
                return at_least_one(finding, "discarded write", "read again")
    return None


def _writes_sent_to_others(recording: Recording, node: str) -> set[KeyValue]:
    """Return the key and value of each write request that went to another node than this one."""
    writes = set()
    for row in recording.messages():
        if row.type == "write" and row.dest != node:
            body = msgspec.json.decode(row.body)
            writes.add(_hashable_write(body["key"], body["value"]))
    return writes


def _hashable_write(key: object, value: object) -> KeyValue:
    return stored_name(key), hashable(value)
