"""The check `majority-available`: a healthy majority must keep working while a fault lasts.

The check `progress` does not cover this, because it looks at the system only after all faults have ended.

    n1 is away   |──────────────────────────────────────|
    n2 and n3    |──── recovery_timeout ────|  by now they must have a leader

Nodes are *healthy* if no fault touches them or the links between them. A node is *away* if it is stopped, or wholly cut
off from the healthy majority. `facts/consensus/majorities.py` has the details.

The check has two halves. `majority_leaderless.py` demands that the majority has a leader, and `majority_unavailable.py`
that it answers the operations of clients.

If the runner repeats a fault after a rest, only the repetition can fail the check. `first_tries` names the faults that
do not count for this reason.
"""

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.liveness.majority_leaderless import judge_election, longest_leaderless_first_try_ns
from chaosctl.analysis.checks.liveness.majority_unavailable import judge_store, single_points_of_failure
from chaosctl.analysis.checks.needs import CompleteRun, RealPrograms
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.findings.advice import not_applicable
from chaosctl.analysis.findings.liveness import as_suspected
from chaosctl.analysis.findings.result import CheckResult, Rank, most_severe, passed
from chaosctl.recording.event_types.runner import PastNetwork
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording


class MajorityAvailable(Check):
    """During a fault, a healthy majority has a leader within `recovery_timeout`, and a store stays available.

    A service gets this check if three or more of its nodes are peers, unless it promises `no-failover`.

    Nodes are healthy if no fault affects them, their links to each other, or another service. A leader that is only
    slow, stalled or partially partitioned requires no failover. Nor is a leader required while a node can start
    elections but cannot receive messages.

    A store fails if losing any one of its nodes makes it unavailable for `recovery_timeout`. If it depends on just one
    node, such as a fixed primary, it passes, and the report names that single point of failure.

    An `adaptive` step in which the majority is unavailable is retried after a fault-free period, and only the second
    attempt counts.
    """

    violation = "a healthy majority was unavailable"
    rank = Rank.PROGRESS
    timing = Timing.TRUE_TIMES
    needs = (RealPrograms(),)

    def judge(self, recording: Recording) -> CheckResult:
        if not recording.info.service.peers:
            return not_applicable(recording, "This check needs a service with three or more peers that fail over.")
        if finding := most_severe([*judge_election(recording), judge_store(recording)]):
            # `PastNetwork` says that a node's connections did not go through chaosctl's network as expected. Then we
            # cannot be sure which links the faults have hit, and so whether the majority was healthy.
            is_unsure = events_of(recording, PastNetwork)
            return as_suspected(finding, "But the faults may have affected other links too.") if is_unsure else finding
        # A complete run is not among the `needs`, because a violation counts even if the run was interrupted later.
        if unknown := CompleteRun().unmet_in(recording):
            return unknown
        why = (
            " ".join(single_points_of_failure(recording)) or "No healthy majority was unavailable for recovery_timeout."
        )
        result = passed(why, faults=len(Phases.of(recording).faults))
        return replace(result, leaderless_ns=longest_leaderless_first_try_ns(recording))
