"""The part of a workload that covers the messages beyond `Workload.request` and `Workload.outcome`."""

from chaosctl.analysis.facts.visibility.accesses import DECODED_DATA_TYPES
from chaosctl.recording.record_versions import VersionedValue
from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Part


class Messaging(Part):
    """By default, nodes need no greeting, requests have no version, and the declaration says what a missing key is."""

    is_over_http = False
    """The runner sets this if operations become HTTP requests, so that a proxy may repeat a delete."""

    def greeting(self, node: str) -> Body | None:
        """Return a message body, without msg_id, that a node must respond to after each start, before any operation."""
        return None

    def version_sent_by(self, invocation: Invocation) -> VersionedValue | None:
        """Return the read whose version a write of a record sends, if it sends one."""
        return None

    def outcome_of_missing_key(self, invocation: Invocation) -> Outcome | None:
        """Return the result of a read that got `key-does-not-exist`, or None to treat that as an error.

        A declared register, set or counter then reads as null. Otherwise a store could hide a loss behind this error.
        """
        semantics = self.workload.semantics
        if semantics is None or semantics.data_type not in DECODED_DATA_TYPES:
            return None
        if semantics.verbs.get(invocation.f) != "read":
            return None
        if not semantics.is_keyed:
            return Outcome("ok")
        match invocation.value:
            case [key, _]:
                return Outcome("ok", [key, None])
        return None
