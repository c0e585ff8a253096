"""Checks that nodes answer their clients at all, in the right form, and only after their disk has the change.

n1 answers every write of a run without faults, but no read    fails `well-formed-responses` (see `ignored_requests`)
n1 answers a read in a form that the workload does not know    fails `well-formed-responses`
n1 answers a write, and syncs it to its disk afterwards        fails `fsync-before-ack`
"""

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, event_evidence, timed_evidence
from chaosctl.analysis.checks.liveness.ignored_requests import (
    delivered_requests,
    ignored_without_faults,
    report_ignored_requests,
)
from chaosctl.analysis.checks.needs import Reportable, Sent
from chaosctl.analysis.findings.advice import too_few_operations
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Evidence, passed, violated
from chaosctl.recording.event_types.runner import MalformedAnswer, MalformedLine, NeverAsked, Problem, UnfinishedLine
from chaosctl.recording.event_types.storage import AnsweredEarly
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording

MIN_IGNORED_REQUESTS = 3
"""`Answers` fails only if one node has ignored at least this many requests.

The number is a choice that forgives a stray loss, so a node that ignores one or two requests passes.
"""


class WellFormedResponses(Check):
    """Every node sends a well-formed response to each request that it receives.

    chaosctl always checks this for your own nodes.

    Requests around the time of a fault are exempt, because the node may be waiting for a peer.
    """

    violation = "a response was malformed or missing"
    anomaly = Anomaly("ignored request", is_outage=True)
    timing = Timing.END_OF_RUN  # An open request may still get its answer.
    needs = (Sent(),)

    def judge(self, recording: Recording) -> CheckResult:
        if malformed := events_of(recording, MalformedAnswer):
            evidence = (timed_evidence(f"{event.node}: {event.why}", event.time) for event in malformed[:MAX_EXAMPLES])
            return violated(f"{malformed[0].node} sent a malformed response: {malformed[0].why}.", *evidence)

        requests = delivered_requests(recording)
        if not requests:
            return too_few_operations(recording, "Nothing to check: no node received a request.")
        ignored = ignored_without_faults(recording, requests)
        if len(ignored) < MIN_IGNORED_REQUESTS:
            why = f"No node ignored {MIN_IGNORED_REQUESTS} or more requests except around faults or message loss."
            return passed(why, requests=len(requests))
        if unusable_output := _find_unusable_output(recording, ignored[0].node):
            return unusable_output
        return report_ignored_requests(recording, ignored, although="no fault explains it")


class FsyncBeforeAck(Check):
    """A node responds to a request only after it has fsynced everything that the request changed.

    Otherwise, a crash could undo what the node has acknowledged. The nodes report this themselves, even without a
    crash.
    """

    violation = "a node responded before its fsync"
    timing = Timing.NO_ORDER
    needs = (Sent(), Reportable("answered_early"))

    def judge(self, recording: Recording) -> CheckResult:
        if early := events_of(recording, AnsweredEarly):
            why = f'{early[0].node} responded with "{early[0].answer}" before its changes were durable.'
            advice = (
                "Fsync first, or set `is_replicated = True` on the role if a quorum already has the change on disk."
            )
            evidence = (event_evidence(event, "responded before fsync") for event in early[:MAX_EXAMPLES])
            return violated(why, *evidence, answers=len(early)).with_advice(advice)
        return passed("No node reported responding before fsync.")


def _find_unusable_output(recording: Recording, node: str) -> CheckResult | None:
    """Explain a node's silence by answers that it wrote, but that could not reach a client."""
    for malformed in events_of(recording, MalformedLine):
        if malformed.node == node and malformed.line.startswith("{"):  # Other lines are stray logging.
            return violated(f"{node} sent an unparsable line: {malformed.why}", line_evidence(malformed))
    for unfinished in events_of(recording, UnfinishedLine):
        if unfinished.node == node and unfinished.line.startswith("{"):
            why = f"{node} wrote its responses without the newline that ends a message."
            return violated(why, line_evidence(unfinished))
    for unmatched in events_of(recording, NeverAsked):
        if unmatched.node == node:
            why = f"{node} sent responses whose in_reply_to is not the msg_id of a request."
            return violated(why, line_evidence(unmatched))
    return None


def line_evidence(problem: Problem) -> Evidence:
    return timed_evidence(f"{problem.node} wrote {problem.line}", problem.time)
