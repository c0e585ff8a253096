"""The notes below the table of a design review: how to read it, what it rests on, and what would decide a `?`."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaosctl.experiment.suggestions import join_names
from chaosctl.reports.screen.blocks import DETAIL
from chaosctl.reports.searches.review_table import fails_only_sometimes
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.numbers import long_time_text, quantity_text
from chaosctl.search.review.document import ReviewCell, ReviewDocument, ReviewedDesign
from chaosctl.support.grouping import grouped
from chaosctl.support.text import plural
from chaosctl.support.units import MS_PER_S, S_PER_MINUTE

Note = tuple[str, str]
"""A label and its text."""


def review_notes(document: ReviewDocument) -> Iterator[Note]:
    designs = document["designs"]
    cells = [cell for design in designs for cell in design["cells"]]
    yield "Year", "In a year's downtime, 10 min for half of the users count as 5 min."
    if any(cell["rpo_s"] and cell["rpo_s"]["high"] != 0 for cell in cells):
        yield "Loss", '"writes lost" is the RPO: the span of time whose writes are gone.'
    if harmless := _harmless_faults(document):
        yield "Harmless", harmless
    if failures := _seeds_of_failures(cells, document["seeds"]):
        yield "Seeds", failures
    if first_commits := _first_commits(designs):
        yield "Orders", first_commits
    if differences := list(_load_differences(designs)):
        yield "Load", f"The designs run under different loads: {'; '.join(differences)}."
    yield from _shortcuts(cells)
    if (overlap_s := document["two_faults_s"]) >= S_PER_MINUTE:
        overlap = long_time_text(overlap_s, overlap_s)
        yield "Untested", f"Each fault ran alone, but two faults overlap for about {overlap} a year."
    yield from _reasons(designs, cells)
    for design in designs:
        yield from ((DETAIL, text) for text in _details(design))


def _harmless_faults(document: ReviewDocument) -> str:
    """Return the faults that have no column, with the longest outage that their runs could have missed."""
    names = [fault["name"] for fault in document["faults"] if fault["is_harmless"]]
    if len(names) in (0, len(document["faults"])):
        return ""
    longest_s = 0.0
    for design in document["designs"]:
        downtimes = [
            harm["seconds"] for cell in design["cells"] if cell["fault"] in names for harm in cell["harms"][:1]
        ]
        longest_s = max([longest_s, *(seconds["high"] or 0 for seconds in downtimes if seconds)])
    return f"Every design passes {join_names(names)}, with a downtime of {long_time_text(0, longest_s)}."


def _seeds_of_failures(cells: Sequence[ReviewCell], requested_seeds: int) -> str:
    """Return which seeds have failed. That all have is worth a sentence only if the user has asked for several."""
    sentences = []
    for cell in filter(fails_only_sometimes, cells):
        sentences.append(f"Under {cell['fault']}, {cell['design']} failed with {_failed_seeds(cell)}.")
    if requested_seeds > 1 and any(cell["failed_seeds"] == cell["seeds"] for cell in cells):
        sentences.append(f"Each {'other ' if sentences else ''}failure occurred with every seed.")
    return " ".join(sentences)


def _failed_seeds(cell: ReviewCell) -> str:
    """Return words such as "2 of 5 seeds (seeds 1 and 3)". An older review has recorded only the worst seed."""
    seeds = cell.get("failed_with_seeds", [cell["seed"]])
    names = f"{plural(len(seeds), 'seed')} {join_names(list(map(str, seeds)))}"
    if len(seeds) < cell["failed_seeds"]:
        names = f"such as {names}"
    return f"{cell['failed_seeds']} of {cell['seeds']} seeds ({names})"


def _first_commits(designs: Sequence[ReviewedDesign]) -> str:
    """Return which service commits an order first in which designs, because that choice can decide the ranking."""
    sentences = []
    for service, alike in grouped(designs, lambda design: design["commits_first"]).items():
        if service:
            names = join_names([design["name"] for design in alike])
            sentences.append(
                f"The {service} service commits each order first in the {plural(len(alike), 'design')} {names}."
            )
    return " ".join(sentences)


def _load_differences(designs: Sequence[ReviewedDesign]) -> Iterator[str]:
    """Yield words such as "workload.rate is 10 in a, 40 in b", because such rows cannot simply be compared."""
    for key in dict.fromkeys(key for design in designs for key in design["load"]):
        names_by_value = defaultdict(list)
        for design in designs:
            names_by_value[design["load"].get(key, "the default")].append(design["name"])
        if len(names_by_value) > 1:
            values = ", ".join(f"{value} in {join_names(names)}" for value, names in names_by_value.items())
            yield f"workload.{key} is {values}"


def _shortcuts(cells: Sequence[ReviewCell]) -> Iterator[Note]:
    """Yield what was not simulated."""
    if projected_s := [length for cell in cells if cell["skipped_s"] is None for length in cell["simulated_s"]]:
        source = f"faults of {_lengths_text(projected_s)} with shortened timers"
        yield "Projected", f"An older chaosctl estimated these times from {source}. Run the review again."
    if any(cell["skipped_s"] for cell in cells):
        yield "Method", "A fault runs until the system is steady. The rest is extrapolated."


def _lengths_text(lengths_s: Sequence[float]) -> str:
    ends = [long_time_text(length_s, length_s) for length_s in (min(lengths_s), max(lengths_s))]
    return " to ".join(dict.fromkeys(ends))


def _reasons(designs: Sequence[ReviewedDesign], cells: Sequence[ReviewCell]) -> Iterator[Note]:
    """Yield the cause of each `?` with its remedy, and why a threshold that belongs to no cell has not passed."""
    unknown = [cell for cell in cells if cell["verdict"] == "unknown"]
    for cause, alike in grouped(unknown, _cause_and_advice).items():
        by_design = grouped(alike, lambda cell: cell["design"])
        names = [f"{name} under {join_names([cell['fault'] for cell in own])}" for name, own in by_design.items()]
        yield "Unknown", f"There is no verdict for {', or for '.join(names)}. {cause}"
    for design in designs:
        for threshold in (*design["thresholds"], *design["year"]["thresholds"]):
            if threshold["result"] != "pass":
                label = "Unknown" if threshold["result"] == "unknown" else "Failed"
                yield label, f"{design['name']}: {threshold['why']}"


def _cause_and_advice(cell: ReviewCell) -> str:
    is_named = cell["option"] in cell["why"] + cell["advice"]
    return join_nonempty(" ", cell["why"], "" if is_named else f"The cause is {cell['option']}.", cell["advice"])


def _details(design: ReviewedDesign) -> Iterator[str]:
    if latency := design["write_latency"]:
        p50, p99 = (quantity_text(seconds * MS_PER_S, "ms") for seconds in (latency["p50_s"], latency["p99_s"]))
        where = f" in {latency['region']}" if latency["region"] else ""
        yield f"{design['name']} before faults: A write{where} takes {p50} at the median, and {p99} at p99."
    for cell in design["cells"]:
        sentences = [cell["why"]] if cell["verdict"] == "fail" else []
        if cell["operator_command"]:
            sentences.append(f"An operator gave the command {cell['operator_command']}.")
        if cell["seeds"] > 1:
            sentences.append(f"It ran with {cell['seeds']} seeds, of which {cell['failed_seeds'] or 'none'} failed.")
        if skipped_s := cell["skipped_s"]:
            simulated, skipped = _lengths_text(cell["simulated_s"]), long_time_text(skipped_s, skipped_s)
            sentences.append(f"The fault was simulated for {simulated}, and its last {skipped} were extrapolated.")
        if any(sentences):
            yield f"{cell['design']} under {cell['fault']}: {join_nonempty(' ', *sentences)}"
