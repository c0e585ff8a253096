"""The check `valid-transitions`: transactions and messages follow the state table of their pattern.

A state is an event's name, followed by its decision if it has one: "prepared", "decided abort". A *compensation* is a
transaction that undoes an earlier one, and its states end with "back": "committed back".

The pattern declares the table. For each state, the table lists every state that may come at any later time, and not
only the next state. So if a crash loses one event of a transaction, the remaining events still fit the table.

For example, take the table {"prepared": ["committed", "aborted"], "committed": [], "aborted": []}. A node violates it
if it reports one transaction as prepared, aborted and then committed.

Compare the state tables in X/Open, "Distributed Transaction Processing: The XA Specification" (1991), chapter 6.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from chaosctl.analysis.checks.check import KEEP_DISK_ADVICE, Check, Timing
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import Declared
from chaosctl.analysis.checks.transactions.damage import (
    about_transfer,
)
from chaosctl.analysis.checks.transactions.wording import TCC_STEPS, is_tcc
from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.transactions.transactions import transfer_id_of
from chaosctl.analysis.findings.advice import not_applicable, too_few_operations
from chaosctl.analysis.findings.result import CheckResult, passed, untested, violated
from chaosctl.recording.event_types import RecordedEvent
from chaosctl.recording.events import group_by_node, node_events
from chaosctl.recording.recording import Recording


class ValidTransitions(Check):
    """A transaction only moves forward: no confirm after a cancel, and only one terminal state.

    The pattern declares the order (`states`). An earlier state may reappear if a disk lost the later one.
    """

    violation = "a transaction made an illegal step"
    timing = Timing.NODE_ORDER
    needs = (Declared("order of states", lambda pattern: pattern.states),)

    def judge(self, recording: Recording) -> CheckResult:
        if not recording.info.vocabulary.states:
            return not_applicable(recording, "The pattern does not declare an order of states.")
        histories = _reports_by_subject(recording)
        if not histories:
            return too_few_operations(recording, "No node reported the state of a transaction or message.")

        inconclusive = None  # A finding that a lost disk can explain. It is the result only if no violation follows.
        for (node, subject), reports in histories.items():
            if transition := _find_forbidden_transition(reports, recording.info.vocabulary.states):
                why = f"{node} {_transition_text(recording, *transition)}."
                if node not in nodes_with_disk_loss(recording):
                    evidence = (event_evidence(report, _report_text(recording, report)) for report in transition)
                    return about_transfer(recording, violated(why, *evidence), subject)
                unproven = untested(why).with_detail("But its disk may have lost the first.")
                inconclusive = unproven.with_advice(KEEP_DISK_ADVICE)
        return inconclusive or passed("No reported state regressed.", histories=len(histories))


class _StateReport(RecordedEvent):
    """Any event that a state table names. It is about its `message` if it has one, or else about its `gid`."""

    gid: str = ""
    """The ID of a transaction, such as "c1-7", or "c1-7/back" for its compensation."""
    message: str = ""
    decision: str = ""

    @property
    def subject(self) -> str:
        """The transfer that the event is about."""
        return transfer_id_of(self.message or self.gid)

    @property
    def state(self) -> str:
        """The state as the table names it. The event `committed` about "c1-7/back" gives "committed back"."""
        _transfer, _, suffix = (self.message or self.gid).partition("/")
        return " ".join(word for word in (self.name, self.decision, suffix) if word)

    @property
    def text(self) -> str:
        """The state as reports show it."""
        return self.state.replace("committed back", "compensated").replace("_", " ")


def _reports_by_subject(recording: Recording) -> dict[tuple[str, str], list[_StateReport]]:
    """Return what each node reported about each transfer, in order. The keys are (node, ID of the transfer).

    A report is skipped if the table does not list its state, as for a transaction that repairs a transfer.
    """
    table = recording.info.vocabulary.states
    event_names = [state.split()[0] for state in table]
    rows = node_events(recording, *event_names)
    histories: dict[tuple[str, str], list[_StateReport]] = {}
    for node, reports in group_by_node(map(_StateReport.from_row, rows)).items():
        for report in reports:
            if report.subject and report.state in table:
                histories.setdefault((node, report.subject), []).append(report)
    return histories


def _find_forbidden_transition(
    reports: list[_StateReport], table: Mapping[str, Sequence[str]]
) -> tuple[_StateReport, _StateReport] | None:
    """Return the first two reports of one role whose order the table does not allow.

    A node may have several roles, such as coordinator and participant. Each goes through its own states, so we compare
    a report only with the first report of each earlier state of the same role.
    """
    first_reports: defaultdict[str, dict[str, _StateReport]] = defaultdict(dict)
    for later in reports:
        for state, earlier in first_reports[later.role].items():
            if later.state not in table[state]:
                return earlier, later
        first_reports[later.role].setdefault(later.state, later)
    return None


def _report_text(recording: Recording, report: _StateReport) -> str:
    if is_tcc(recording) and report.state in TCC_STEPS:
        return f"applied the {TCC_STEPS[report.state]} of {report.subject}"
    return f"reported {report.subject} as {report.text}"


def _transition_text(recording: Recording, earlier: _StateReport, later: _StateReport) -> str:
    if earlier.text == later.text:
        return f"{_report_text(recording, later)} twice"
    if is_tcc(recording) and {earlier.state, later.state} <= TCC_STEPS.keys():
        return f"{_report_text(recording, later)} after its {TCC_STEPS[earlier.state]}"
    return f"reported {earlier.subject} as {earlier.text}, and later as {later.text}"
