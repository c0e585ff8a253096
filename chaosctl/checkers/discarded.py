"""The check `discarded-for-good`: data that a replica has given up does not come back.

A replica gives up data in two ways, and reports both:

- It stores a newer version of a key. It must not store the older one again.
- It discards writes, as an old primary does when it follows a new one. No later read may return them.
"""

from collections import defaultdict
from typing import ClassVar

import msgspec

from chaosctl.checkers.evidence import event_evidence, operation_evidence, value_text
from chaosctl.checkers.sentences import read_summary
from chaosctl.history.calls import calls_of
from chaosctl.history.event_types.storage import Discarded, Stored
from chaosctl.history.events import events_of, incarnation_of, json_key
from chaosctl.history.recording import Recording
from chaosctl.history.registers import KeyValue
from chaosctl.verdict.result import CheckResult, passed, violated


class DiscardedForGood:
    """What a replica has replaced or discarded does not come back.

    Replicas report their versions of each key (`stored`), and the writes that they discard (`discarded`).
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        violation = _find_revived_version(recording) or _find_revived_write(recording)
        return violation or passed("Nothing that a replica replaced or discarded came back.")


def _find_revived_version(recording: Recording) -> CheckResult | None:
    """Find a replica that stored a version of a key again after it had stored another one.

    A crash may lose the newest versions, and then an older one rightly comes back. So versions are compared only within
    one incarnation: the life of a node's process from one start to the next.
    """
    # Both are by node, incarnation and key.
    current: dict[tuple[str, int, str], bytes] = {}
    replaced: defaultdict[tuple[str, int, str], set[bytes]] = defaultdict(set)
    for event in events_of(recording, Stored):
        copy = (event.node, incarnation_of(event), str(event.key))
        version = json_key(event.version)
        if version in replaced[copy]:
            why = f"{event.node} returned to a version of key {event.key} that it had replaced."
            return violated(why, event_evidence(event, f"stored version {value_text(event.version)} again"))
        if copy in current and current[copy] != version:
            replaced[copy].add(current[copy])
        current[copy] = version
    return None


def _find_revived_write(recording: Recording) -> CheckResult | None:
    """Find a read that began after a write was discarded, and returned it."""
    for event in events_of(recording, Discarded):
        if not event.values:
            continue
        discarded = {_key_value(key, value) for key, value in event.values}
        # If the same write was also sent to another node, that node may rightly have applied it.
        discarded -= _writes_sent_to_others(recording, event.node)

        for read in calls_of(recording, "read"):  # A successful read has the result [key, value].
            if read.invoked.time > event.time and read.result and _key_value(*read.result) in discarded:
                return violated(
                    f"{event.node} had discarded a write, but {read_summary(read)}.",
                    event_evidence(event, "discarded it"),
                    operation_evidence(read.last, read_summary(read)),
                )
    return None


def _writes_sent_to_others(recording: Recording, node: str) -> set[KeyValue]:
    """Return the key and value of each write request that went to another node than this one."""
    writes = set()
    for row in recording.messages():
        if row.type == "write" and row.dest != node:
            body = msgspec.json.decode(row.body)
            writes.add(_key_value(body["key"], body["value"]))
    return writes


def _key_value(key: object, value: object) -> KeyValue:
    """Return a write in a form that fits in a set, also if its value is a list or an object."""
    return str(key), json_key(value)
