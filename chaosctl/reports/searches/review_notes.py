"""The notes below the table of a design review: how to read it, what it rests on, and what would decide a `?`."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaosctl.experiment.suggestions import join_names
from chaosctl.reports.screen.blocks import DETAIL
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.numbers import long_time_text, value_text
from chaosctl.search.review.document import ReviewCell, ReviewDocument, ReviewedDesign
from chaosctl.support.grouping import grouped
from chaosctl.support.units import MS_PER_S, S_PER_MINUTE

Note = tuple[str, str]
"""A label and its text."""


def review_notes(document: ReviewDocument) -> Iterator[Note]:
    designs = document["designs"]
    cells = [cell for design in designs for cell in design["cells"]]
    yield "Times", _legend(cells)
    if harmless := _harmless_faults(document):
        yield "Harmless", harmless
    if first_commits := _first_commits(designs):
        yield "Orders", f"commit first {first_commits}"
    if differences := list(_load_differences(designs)):
        yield "Load", f"differs between the designs: {'; '.join(differences)}"
    yield from _shortcuts(cells)
    if (overlap_s := document["two_faults_s"]) >= S_PER_MINUTE:
        yield "Omitted", f"two faults at once, about {long_time_text(overlap_s, overlap_s)} a year"
    yield from _reasons(designs, cells)
    for design in designs:
        yield from ((DETAIL, text) for text in _details(design))


def _legend(cells: Sequence[ReviewCell]) -> str:
    has_rpo = any(cell["rpo_s"] and cell["rpo_s"]["high"] != 0 for cell in cells)
    rpo = "writes lost: the RPO" if has_rpo else ""
    return join_nonempty("; ", "downtime of the worst region", "per year: bad minutes of all users", rpo)


def _harmless_faults(document: ReviewDocument) -> str:
    """Return the faults that have no column, with the longest outage that their runs could have missed."""
    names = [fault["name"] for fault in document["faults"] if fault["is_harmless"]]
    if len(names) in (0, len(document["faults"])):
        return ""
    bounds_s = [0.0]
    for design in document["designs"]:
        downtimes = [
            harm["seconds"] for cell in design["cells"] if cell["fault"] in names for harm in cell["harms"][:1]
        ]
        bounds_s += [seconds["high"] or 0 for seconds in downtimes if seconds]
    return f"{join_names(names)}, for every design: down {long_time_text(0, max(bounds_s))}"


def _first_commits(designs: Sequence[ReviewedDesign]) -> str:
    """Return words such as "at stock in message and outbox", because that choice can decide the ranking."""
    names_by_service = defaultdict(list)
    for design in designs:
        if design["commits_first"]:
            names_by_service[design["commits_first"]].append(design["name"])
    return ", and ".join(f"at {service} in {join_names(names)}" for service, names in names_by_service.items())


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
        faults = f"simulated faults of {_lengths_text(projected_s)}"
        yield "Projected", f"from {faults} with shortened timers, by an older chaosctl. Run the review again."
    if simulated_s := [length for cell in cells if cell["skipped_s"] for length in cell["simulated_s"]]:
        yield "Skipped", f"the steady rest of a fault, after its first {_lengths_text(simulated_s)}"


def _lengths_text(lengths_s: Sequence[float]) -> str:
    ends = [long_time_text(length_s, length_s) for length_s in (min(lengths_s), max(lengths_s))]
    return " to ".join(dict.fromkeys(ends))


def _reasons(designs: Sequence[ReviewedDesign], cells: Sequence[ReviewCell]) -> Iterator[Note]:
    """Yield the cause of each `?` with its remedy, and why a threshold that belongs to no cell has not passed."""
    unknown = [cell for cell in cells if cell["verdict"] == "unknown"]
    for doubt, alike in grouped(unknown, _doubt).items():
        by_design = grouped(alike, lambda cell: cell["design"])
        names = [f"{name} under {join_names([cell['fault'] for cell in own])}" for name, own in by_design.items()]
        yield "Unknown", f"{'; '.join(names)}: {doubt}"
    for design in designs:
        for threshold in (*design["thresholds"], *design["year"]["thresholds"]):
            if threshold["result"] != "pass":
                label = "Unknown" if threshold["result"] == "unknown" else "Failed"
                yield label, f"{design['name']}: {threshold['why']}"


def _doubt(cell: ReviewCell) -> str:
    is_named = cell["option"] in cell["why"] + cell["advice"]
    return join_nonempty(" ", cell["why"], "" if is_named else f"The cause is {cell['option']}.", cell["advice"])


def _details(design: ReviewedDesign) -> Iterator[str]:
    if latency := design["write_latency"]:
        p50, p99 = (value_text(seconds * MS_PER_S, "ms") for seconds in (latency["p50_s"], latency["p99_s"]))
        where = f" in {latency['region']}" if latency["region"] else ""
        yield f"{design['name']} before faults: A write{where} takes {p50} at the median, and {p99} at p99."
    for cell in design["cells"]:
        sentences = [cell["why"]] if cell["verdict"] == "fail" else []
        if cell["operator_command"]:
            sentences.append(f"An operator gave the command {cell['operator_command']}.")
        if skipped_s := cell["skipped_s"]:
            sentences.append(f"Its last {long_time_text(skipped_s, skipped_s)} were skipped.")
        if any(sentences):
            yield f"{cell['design']} under {cell['fault']}: {join_nonempty(' ', *sentences)}"
