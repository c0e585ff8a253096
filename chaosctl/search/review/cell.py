"""Fills in a cell: for one seed as a job for a worker, and then for all the seeds that it needs."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.analysis.metrics.demand import Slice
from chaosctl.experiment.timeouts import TIMEOUTS_IN_A_ROW
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.search.review.document import DOWNTIME, Estimate, Harm, ReviewCell
from chaosctl.search.review.outcome import CellOutcome
from chaosctl.search.review.rulings import Ruling, failed_checks, ruling_on
from chaosctl.search.review.runs import run_of
from chaosctl.search.review.schedule import CellSchedule
from chaosctl.search.review.year import severity
from chaosctl.search.statistics import ValueRange

SEEDS_FOR_RANGE = 5
"""The median of all draws lies within the range of five with a probability of 94 %."""

SEEDS_FOR_TICK = 20
"""Twenty seeds miss a failure of every fourth one with a probability of 0.3 %, and five with one of 24 %."""


class FilledCell(NamedTuple):
    """The result of one seed. The cell does not name its file yet."""

    cell: ReviewCell
    experiment_toml: str = ""
    """The run behind the cell, or "" if there was none."""
    seeds_needed: int = 1
    """How many seeds the cell needs if none of them fails."""


def fill_cell(schedule: CellSchedule) -> FilledCell:
    """Simulate one seed of a cell. Raises RunError or BadInput if a run cannot be carried out."""
    outcome, ruling = run_of(schedule)
    cell = empty_cell(schedule, ruling)
    if outcome is None:
        return FilledCell(cell)
    schedule = outcome.schedule
    cell["failed_checks"] = failed_checks(outcome)
    for judged in outcome.verdict.thresholds:
        text, ruled = judged.text or judged.metric, ruling_on(judged, outcome)
        cell["thresholds"].append({"text": text, "metric": judged.metric, "result": ruled.result.value})
    cell["harms"] = [_harm_of(name, outcome) for name in outcome.harms]
    cell["failing_share"] = outcome.window.failing_share
    cell["is_partial_outage"] = outcome.window.keeps_failing_in_part() and not outcome.stays_down
    cell["bad_minutes"] = _estimate_of(outcome.bad_minutes)
    cell["lost_writes"] = _estimate_of(outcome.lost_writes)
    cell["rpo_s"] = _estimate_of(outcome.rpo_s) if outcome.rpo_s else None
    cell["loses_all_data"] = outcome.loses_all_data
    cell["permanent_damage"] = outcome.permanent_damage
    cell["operator_command"] = schedule.command.command if schedule.command else ""
    cell["simulated_s"] = [schedule.length_s]
    cell["skipped_s"] = schedule.skipped_s
    is_undecidable = bool(cell["option"] or outcome.gaps)  # Other seeds would end in the same way.
    return FilledCell(cell, schedule.experiment_toml(), 1 if is_undecidable else _seeds_needed(outcome))


def empty_cell(schedule: CellSchedule, ruling: Ruling) -> ReviewCell:
    """Return a cell without figures."""
    return {
        "design": schedule.design.name,
        "fault": schedule.fault.name,
        "verdict": ruling.result.value,
        "why": ruling.why,
        "option": ruling.option,
        "advice": (ruling.advice or "Try --cell with --full-length.") if ruling.result == Verdict.UNKNOWN else "",
        "seeds": 1,
        "failed_seeds": int(ruling.result == Verdict.FAIL),
        "failed_checks": [],
        "thresholds": [],
        "harms": [],
        "failing_share": 0.0,
        "is_partial_outage": False,
        "bad_minutes": None,
        "lost_writes": None,
        "rpo_s": None,
        "loses_all_data": False,
        "permanent_damage": "",
        "operator_command": "",
        "simulated_s": [],
        "skipped_s": 0.0,
        "seed": schedule.seed,
        "file": "",
        "command": "",
        "run": "",
    }


def _harm_of(name: str, outcome: CellOutcome) -> Harm:
    worst = outcome.harms[name]
    all_regions = outcome.schedule.design.regions
    regions = [each for each in all_regions if outcome.downtime(Slice(region=each)).high >= worst.low]
    if name != DOWNTIME or regions == all_regions:
        regions = []
    grows = worst.high >= outcome.schedule.fault.duration_s
    return {"name": name, "seconds": _estimate_of(worst), "regions": regions, "grows": grows}


def _estimate_of(value: ValueRange) -> Estimate:
    return {"low": round(value.low, 9), "high": None if math.isinf(value.high) else round(value.high, 9)}


# Several seeds.


def _seeds_needed(outcome: CellOutcome) -> int:
    """Another seed may draw a longer timeout, or a leader that the fault hits. An operator's delay is not drawn."""
    schedule, downtime = outcome.schedule, outcome.harms[DOWNTIME]
    timeout_s = schedule.timers.longest_timeout_s
    if math.isinf(downtime.high) or not (downtime.low or schedule.timers.subject.pattern.leader_event):
        return 1
    if downtime.high + timeout_s > schedule.design.downtime_limit_s > downtime.low:
        return SEEDS_FOR_TICK
    is_long = timeout_s > TIMEOUTS_IN_A_ROW * schedule.timeout_s
    has_ended_by_itself = downtime.low > schedule.timeout_s and not (schedule.command or outcome.stays_down)
    return SEEDS_FOR_RANGE if is_long and has_ended_by_itself else 1


def seeds_to_reach(of_seeds: Sequence[FilledCell]) -> int:
    """Return how many seeds a cell should have next. Once a seed has failed, it needs only a range."""
    needed = max(each.seeds_needed for each in of_seeds)
    if len(of_seeds) >= SEEDS_FOR_RANGE and not any(each.cell["failed_seeds"] for each in of_seeds):
        return needed
    return min(needed, SEEDS_FOR_RANGE)


def of_all_seeds(of_seeds: Sequence[FilledCell]) -> FilledCell:
    """Return the worst seed, with estimates that cover all seeds."""
    worst = max(of_seeds, key=lambda each: severity(each.cell))
    cells = [each.cell for each in of_seeds]
    cell = worst.cell.copy()
    cell["seeds"] = len(cells)
    cell["failed_with_seeds"] = [each["seed"] for each in cells if each["failed_seeds"]]
    cell["failed_seeds"] = len(cell["failed_with_seeds"])
    cell["simulated_s"] = sorted({length_s for each in cells for length_s in each["simulated_s"]})
    for key in ("bad_minutes", "lost_writes", "rpo_s"):
        cell[key] = _covering([each[key] for each in cells])
    cell["harms"] = []
    harms = [harm for each in cells for harm in each["harms"]]
    for harm in worst.cell["harms"]:
        seconds = _covering([each["seconds"] for each in harms if each["name"] == harm["name"]])
        cell["harms"].append({**harm, "seconds": seconds})
    return worst._replace(cell=cell)


def _covering(estimates: Sequence[Estimate | None]) -> Estimate | None:
    known = [each for each in estimates if each]
    if not known:
        return None
    highs = [each["high"] for each in known if each["high"] is not None]
    return {"low": min(each["low"] for each in known), "high": max(highs) if len(highs) == len(estimates) else None}
