"""The check `monotone-states`: transactions and messages follow the state table of their pattern.

A state is an event's name, followed by its decision if it has one, and by "back" for a compensation: "prepared",
"decided abort", "committed back". For each state, the table lists every state that may come at any later time, not only
the next one. So an event that a crash loses cannot cause a violation.

For example, take the table {"prepared": ["committed", "aborted"], "committed": [], "aborted": []}. A node violates it
if it reports one transaction as prepared, aborted and then committed.

Compare the state tables in X/Open, "Distributed Transaction Processing: The XA Specification" (1991), chapter 6.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import ClassVar

from chaosctl.checkers.check import KEEP_DISK, event_evidence
from chaosctl.history.downtimes import nodes_with_disk_loss
from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.events import by_node, node_events
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import transfer_of
from chaosctl.verdict.advice import not_applicable, too_few
from chaosctl.verdict.result import CheckResult, passed, untested, violated


class MonotoneStates:
    """A transaction only moves forward: no confirm after a cancel, and one end.

    The pattern declares the order (`states`). An earlier state may return if a disk lost the later one.
    """

    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        if not recording.info.states:
            return not_applicable(recording, "The pattern does not declare an order of states.")
        histories = _histories(recording)
        if not histories:
            return too_few(recording, "No node reported the state of a transaction or message.")
        undecided = None
        for (node, subject), reports in histories.items():
            if step := _forbidden_step(reports, recording.info.states):
                first, then = (report.text for report in step)
                change = f"{first} twice" if first == then else f"{first}, and later as {then}"
                why = f"{node} reported {subject} as {change}."
                if node not in nodes_with_disk_loss(recording):
                    evidence = (event_evidence(report, f"reported {subject} as {report.text}") for report in step)
                    return violated(why, *evidence)
                undecided = untested(f"{why} But its disk may have lost the first. {KEEP_DISK}")
        return undecided or passed("No reported state went back.", histories=len(histories))


class _StateReport(RecordedEvent):
    """Any event that a state table names. It is about its `message` if it has one, or else about its `gid`."""

    gid: str = ""
    message: str = ""
    decision: str = ""

    @property
    def subject(self) -> str:
        return transfer_of(self.message or self.gid)

    @property
    def state(self) -> str:
        """The state as the table names it. The event `committed` about "c1-7/back" gives "committed back"."""
        _transfer, _, suffix = (self.message or self.gid).partition("/")
        return " ".join(word for word in (self.name, self.decision, suffix) if word)

    @property
    def text(self) -> str:
        """The state as reports show it."""
        return self.state.replace("committed back", "compensated").replace("_", " ")


def _histories(recording: Recording) -> dict[tuple[str, str], list[_StateReport]]:
    """Return the reports by (node, subject), in order. States outside the table, such as repairs, are skipped."""
    table = recording.info.states
    rows = node_events(recording, *(state.split()[0] for state in table))
    histories: dict[tuple[str, str], list[_StateReport]] = {}
    for node, reports in by_node(map(_StateReport.from_row, rows)).items():
        for report in reports:
            if report.subject and report.state in table:
                histories.setdefault((node, report.subject), []).append(report)
    return histories


def _forbidden_step(
    reports: list[_StateReport], table: Mapping[str, Sequence[str]]
) -> tuple[_StateReport, _StateReport] | None:
    """Return the first two reports of one role whose order the table does not allow."""
    seen: defaultdict[str, dict[str, _StateReport]] = defaultdict(dict)
    for later in reports:
        for state, earlier in seen[later.role].items():
            if later.state not in table[state]:
                return earlier, later
        seen[later.role].setdefault(later.state, later)
    return None
