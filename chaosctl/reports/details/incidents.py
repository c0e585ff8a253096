"""Groups the failed checks of a run by the incident that they cite, so that a report tells each incident once.

One duplicate delivery fails five checks of the outbox, and each of them would list the same two commits.
"""

from typing import NamedTuple

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, ComparedData
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import printable


class CheckGroup(NamedTuple):
    """The most important check that has failed on an incident, and the names of the other ones."""

    name: str
    check: CheckResult
    others: list[str]

    @property
    def also_failed(self) -> str:
        """A printable sentence that names the other checks, or "" if there are none."""
        if not self.others:
            return ""
        return printable(f"The same incident also fails {', '.join(self.others)}.")


def check_groups(run: StoredRun) -> list[CheckGroup]:
    """Return a group for each incident, the most important first. Each failed check is in exactly one."""
    # A final read shows all damage of a run, so two checks that cite it need not mean the same.
    final_reads = {row.index for row in run.recording.operations if row.final}
    groups: list[CheckGroup] = []
    for name, check in failed_checks(run).items():
        for group in groups:
            if _is_same_incident(group.check, check, final_reads):
                group.others.append(name)
                break
        else:
            groups.append(CheckGroup(name, check, []))
    return groups


def comparison_table(run: StoredRun, symbols: Symbols) -> list[list[str]]:
    """Return the expected and the found data as printable cells with headings, or nothing if the incident has none."""
    comparison = data_comparison(run)
    if comparison is None:
        return []
    table = [[comparison.title, "start", "expected", "found", ""]]
    for row in comparison.rows:
        start = "" if row.start is None else str(row.start)
        mark = symbols.verdicts["fail"] if row.is_wrong else ""
        if row.difference:
            mark += f" {row.difference:+}"
        table.append([row.name, start, str(row.expected), str(row.found), mark])
    if all(row.start is None for row in comparison.rows):
        table = [[name, *cells] for name, _start, *cells in table]
    return [list(map(printable, cells)) for cells in table]


def data_comparison(run: StoredRun) -> ComparedData | None:
    """Return the expected and the found data of the incident that reports tell, if one of its checks has any."""
    checks = failed_checks(run)
    for group in check_groups(run)[:1]:
        for name in (group.name, *group.others):
            # The evidence of a contradiction already has the expected response, and the actual one.
            if checks[name].comparison and checks[name].contradiction is None:
                return checks[name].comparison
    return None


def _is_same_incident(first: CheckResult, second: CheckResult, final_reads: set[int]) -> bool:
    """Compare the IDs of two incidents of one kind. Otherwise, return whether the findings cite a common row."""
    if first.incident and second.incident and first.incident.kind == second.incident.kind:
        return first.incident == second.incident
    return bool((_cited_rows(first) & _cited_rows(second)) - final_reads)


def _cited_rows(check: CheckResult) -> set[int | str]:
    """Return the indexes of the operations, and the IDs of the events."""
    rows: set[int | str] = set()
    for evidence in check.evidence:
        rows.update(evidence.operations, evidence.events)
    return rows
