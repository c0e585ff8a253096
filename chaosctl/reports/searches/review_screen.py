"""The screen of a design review: which designs meet the budget, the table, and what the table rests on.

✗ FAIL  store  ·  2 designs, 2 faults, simulated, 1 seed
  No design meets downtime < 5s under every fault.

                leader-crash  link-cut       per year
                4 × 30 min    6 × 10 min
  cold          ✗ 15 min      ✗ west 10 min    90 min
    writes lost   for 5 min                   ~10,000
  raft          ✓ 0.2–0.9 s   ✗ west 10 min    30 min
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.experiment.suggestions import join_names
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import DETAIL, Headline, NextCommand, NoteLine, Screen
from chaosctl.reports.searches.compare_screen import HEADLINES
from chaosctl.reports.searches.review_table import review_table
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.numbers import long_time_text
from chaosctl.search.review.document import ReviewCell, ReviewDocument
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import escape_controls, printable


def review_screen(
    document: ReviewDocument, *, show_all: bool = False, pages: Mapping[str, str] | None = None
) -> Screen:
    """Return the screen. With `show_all`, it has the command of every cell. `pages` has a link for each run folder."""
    cells = [cell for design in document["designs"] for cell in design["cells"]]
    return Screen(
        headline=_headline(document),
        answer=printable(_answer(document)),
        matrix=review_table(document, pages or {}),
        notes=[NoteLine(label, printable(text)) for label, text in _notes(document, cells)],
        commands=_commands(cells, show_all=show_all),
    )


def _headline(document: ReviewDocument) -> Headline:
    sizes = (count_text(len(document["designs"]), "design"), count_text(len(document["faults"]), "fault"))
    subject = (*sizes, "simulated", count_text(document["seeds"], "seed"))
    result, label = HEADLINES[ExitCode(document["exit_code"])]
    return Headline(result, "PASS" if result is Verdict.PASS else label, printable(document["name"]), subject)


def _answer(document: ReviewDocument) -> str:
    budget = join_names(document["budget"]) if document["budget"] else "the checks"
    passed = [design["name"] for design in document["designs"] if design["verdict"] == "pass"]
    unknown = [design["name"] for design in document["designs"] if design["verdict"] == "unknown"]
    if passed:
        doubt = f"For {join_names(unknown)}, that is unknown." if unknown else ""
        return join_nonempty(" ", f"{_meet(passed)} {budget} under every fault.", doubt)
    if unknown:
        others = "No other design does." if len(unknown) < len(document["designs"]) else ""
        return join_nonempty(" ", f"It is unknown whether {_meet(unknown)} {budget} under every fault.", others)
    return f"No design meets {budget} under every fault."


def _meet(names: Sequence[str]) -> str:
    return f"{join_names(names)} {'meets' if len(names) == 1 else 'meet'}"


def _notes(document: ReviewDocument, cells: Sequence[ReviewCell]) -> Iterator[tuple[str, str]]:
    harmless = [fault["name"] for fault in document["faults"] if fault["is_harmless"]]
    if len(harmless) < len(document["faults"]):
        yield "Times", "downtime of the worst region; per year: bad minutes of all users"
    if harmless:
        yield "Harmless", f"{join_names(harmless)}, for every design"
    if first_commits := _first_commits(document):
        yield "Orders", f"commit first {first_commits}"
    if lengths_s := [length for cell in cells if cell["skipped_s"] for length in cell["simulated_s"]]:
        yield "Projected", f"from simulated faults of {long_time_text(min(lengths_s), max(lengths_s))}"
    overlap = long_time_text(document["two_faults_s"], document["two_faults_s"])
    yield "Omitted", f"two faults at once, about {overlap} a year"

    unknown = [cell for cell in cells if cell["verdict"] == "unknown"]
    for cell in cells:
        if cell["why"]:
            yield "Unknown" if cell in unknown[:1] else DETAIL, f"{_name(cell)}: {cell['why']}"
        if cell["operator_command"]:
            yield DETAIL, f"{_name(cell)}: An operator gave the command {cell['operator_command']}."


def _first_commits(document: ReviewDocument) -> str:
    """Return words such as "at stock in message and outbox", because that choice can decide the ranking."""
    names_by_service = defaultdict(list)
    for design in document["designs"]:
        if design["commits_first"]:
            names_by_service[design["commits_first"]].append(design["name"])
    return ", and ".join(f"at {service} in {join_names(names)}" for service, names in names_by_service.items())


def _commands(cells: Sequence[ReviewCell], *, show_all: bool) -> list[NextCommand]:
    """Return the command of the first cell that has not passed, or with `show_all`, those of all cells."""
    runnable = [cell for cell in cells if cell["command"]]
    if not show_all:
        runnable = sorted(runnable, key=lambda cell: cell["verdict"] == "pass")[:1]
    return [NextCommand("Cell", escape_controls(cell["command"])) for cell in runnable]


def _name(cell: ReviewCell) -> str:
    return f"{cell['design']} under {cell['fault']}"
