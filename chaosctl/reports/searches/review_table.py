"""The table of a design review, which every format draws: a row for each design, and a column for each fault.

The first line of a row has the downtime of the worst region, and ends with the bad minutes of a year. A further line
appears for each other harm that lasts, and for whatever else has failed, so that every cross has its reason beside it.
"""

import math
from collections.abc import Mapping, Sequence

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import Matrix, MatrixLine, MatrixRow
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.numbers import long_time_text, value_text
from chaosctl.search.review.document import LOSS_TIME, Estimate, Harm, ReviewCell, ReviewDocument, ReviewedDesign
from chaosctl.support.text import printable
from chaosctl.support.units import S_PER_MINUTE

DOWNTIME = "downtime"
LOST_WRITES = "lost-writes"
UNKNOWN = "?"

STORE_LABELS = {"in-doubt-time": "in doubt", "lock-hold-time": "rows locked", "convergence-time": "stale"}
TRANSACTION_LABELS = {**STORE_LABELS, "convergence-time": "partial commit"}
"""Any other harm has the name of its metric."""


def review_table(document: ReviewDocument, pages: Mapping[str, str]) -> Matrix | None:
    """Return the table without the harmless faults, or None if all are. `pages` has the link for each run folder."""
    shown = [number for number, fault in enumerate(document["faults"]) if not fault["is_harmless"]]
    if not shown:
        return None
    headings = []
    for number in shown:
        fault = document["faults"][number]
        how_often = f"{fault['per_year']:g} × {long_time_text(fault['duration_s'], fault['duration_s'])}"
        headings.append((printable(fault["name"]), how_often))
    rows = [_row(design, [design["cells"][number] for number in shown], pages) for design in document["designs"]]
    return Matrix(headings, rows)


def _row(design: ReviewedDesign, cells: Sequence[ReviewCell], pages: Mapping[str, str]) -> MatrixRow:
    year = design["year"]
    downtime = MatrixLine("down", list(map(_downtime, cells)), _sum_text(year["bad_minutes"], unit_s=S_PER_MINUTE))
    losses = MatrixLine("writes lost", list(map(_lost_writes, cells)), _count_text(year["lost_writes"]))
    others = [MatrixLine("partly down", list(map(_partial_outage, cells)))]
    labels = TRANSACTION_LABELS if design["has_transactions"] else STORE_LABELS
    for name in dict.fromkeys(harm["name"] for cell in cells for harm in cell["harms"]):
        if name not in (DOWNTIME, LOSS_TIME):
            times = [_lasting_harm(cell, name) for cell in cells]
            total = _sum_text(year["harms_s"].get(name), unit_s=1)
            others.append(MatrixLine(labels.get(name, printable(name)), times, total))
    others.append(MatrixLine("fails", list(map(_other_failures, cells))))
    return MatrixRow(
        printable(design["name"]),
        [Verdict(cell["verdict"]) for cell in cells],
        [downtime, losses, *(line for line in others if any(line.cells))],
        [pages.get(cell["run"], "") for cell in cells],
    )


# Cells.


def _downtime(cell: ReviewCell) -> str:
    """Return the downtime, or "" if no outage was seen and no request has failed."""
    if lasting := _lasting_harm(cell, DOWNTIME):
        return "" if lasting == UNKNOWN and cell["verdict"] == "unknown" else lasting  # Its sign says that.
    harm = _harm(cell, DOWNTIME)
    if harm is None or harm["seconds"] is None:
        return ""
    was_noticed = harm["seconds"]["low"] or cell["bad_minutes"] != Estimate(low=0, high=0)
    return _time_text(harm["seconds"]) if was_noticed else ""


def _lasting_harm(cell: ReviewCell, name: str) -> str:
    """Return for how long a harm lasts and where, or "" if it is known to be short and within the budget."""
    harm = _harm(cell, name)
    if harm is None:
        return ""
    seconds = harm["seconds"]
    if seconds is None:
        return UNKNOWN
    is_within_budget = all(each["result"] == "pass" for each in cell["thresholds"] if each["metric"] == name)
    if is_within_budget and not harm["grows"] and seconds["high"] is not None:
        return ""
    return join_nonempty(" ", printable(", ".join(harm["regions"])), _time_text(seconds))


def _partial_outage(cell: ReviewCell) -> str:
    return f"{value_text(cell['failing_share'], 'share')} fail" if cell["is_partial_outage"] else ""


def _lost_writes(cell: ReviewCell) -> str:
    """Return for how long writes are lost, which does not depend on the rate. A short loss has its count instead."""
    count, harm = cell["lost_writes"], _harm(cell, LOSS_TIME)
    if count is None:
        return UNKNOWN if cell["harms"] else ""
    if not count["low"] and not count["high"]:
        return ""
    if harm and harm["grows"] and harm["seconds"]:
        return f"for {_time_text(harm['seconds'])}"
    return _count_text(count)


def _other_failures(cell: ReviewCell) -> str:
    """Return the first failed check or threshold that no other line explains. Lost writes break several checks."""
    explained = {LOST_WRITES, *(harm["name"] for harm in cell["harms"])}
    missed = [each["metric"] for each in cell["thresholds"] if each["result"] == "fail"]
    names = [metric for metric in missed if metric not in explained]
    if _lost_writes(cell) in ("", UNKNOWN):
        names = [*cell["failed_checks"], *names]
    return printable(names[0]) if names else ""


def _harm(cell: ReviewCell, name: str) -> Harm | None:
    return next((harm for harm in cell["harms"] if harm["name"] == name), None)


# Numbers.


def _time_text(seconds: Estimate) -> str:
    return long_time_text(seconds["low"], seconds["high"])


def _sum_text(total: Estimate | None, unit_s: int) -> str:
    """Return the time of a year, which stays in minutes so that the rows can be compared at a glance."""
    if total is None:
        return UNKNOWN
    low, high = total["low"], total["high"]
    return long_time_text(low * unit_s, None if high is None else high * unit_s, has_hours=False)


def _count_text(count: Estimate) -> str:
    """Return a count with one digit, because seeds differ by a third."""
    low, high = count["low"], count["high"]
    if high is None:
        step = 10 ** math.floor(math.log10(max(low, 1)))
        return f"≥ {low // step * step:,.0f}"
    rounded = float(f"{(low + high) / 2:.1g}")
    return f"~{rounded:,.10g}" if rounded else "0"
