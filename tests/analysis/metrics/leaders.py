"""Builds runs in which leaders are elected and crash, for the metrics of failover and elections. Times are in ms."""

from typing import NamedTuple

from tests.analysis.metrics.run_builder import RunBuilder

CRASH_MS = 1000


class Election(NamedTuple):
    """A node became the leader of a term."""

    at_ms: int
    node: str
    term: int


SECOND_LEADER = Election(CRASH_MS + 700, "n2", term=2)


def with_leaders(*elections: Election, **info_fields) -> RunBuilder:
    """Return a run in which n1 leads term 1 from before time 0, and these elections follow."""
    run = RunBuilder(**info_fields).event(-50, "n1", "became_leader", term=1)
    for election in elections:
        run.event(election.at_ms, election.node, "became_leader", term=election.term)
    return run


def with_crash(run: RunBuilder, at_ms: int = CRASH_MS, node: str = "n1", until_ms: int = 3000) -> RunBuilder:
    """Add a crash to `run`: both the fault and the runner's report that it killed the node."""
    run.event(at_ms, node, "killed", role="runner", incarnation=0)
    run.recording.events[-1].fields = {"incarnation": 0}  # The runner names the process among the fields.
    run.recording.events.sort(key=lambda event: event.time)
    return run.fault(at_ms, until_ms, targets=[node])
