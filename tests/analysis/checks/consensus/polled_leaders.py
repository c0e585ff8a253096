"""Builds the recording of a service whose nodes are polled for their leader."""

from tests.analysis.checks.recording_builder import END_MS, MS, RecordingBuilder

LEADS = f"became_leader term=0 within_ns={100 * MS}"


def polled(events, until_ms, kind="partition", nodes=3, until="failover", timeout_ms=4000):
    info = {"leader_event": "became_leader", "stepped_down_event": "stepped_down", "has_terms": False}
    if until_ms > END_MS:
        info["end_ns"] = (until_ms + 1000) * MS
    run = RecordingBuilder(
        f"@0 n1 {LEADS}; {events}", nodes, subject_kind="service", recovery_timeout_ns=timeout_ms * MS, **info
    )
    return run.fault(1000, until_ms, kind=kind, targets=["n1"], keys={"until": until})
