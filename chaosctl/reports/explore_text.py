"""An exploration in plain text: the verdict and what was tried first, then failures, then a table by place.

Written from the exploration's JSON document (search/explore.py), so that both say the same.
"""

from collections.abc import Iterator, Mapping
from textwrap import fill
from typing import Any

from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import as_expected
from chaosctl.text import printable

CONVICTIONS_SHOWN, SITES_SHOWN, REASONS_SHOWN = 5, 10, 5


def render(document: Mapping[str, Any], symbols: Symbols, width: int = 100) -> str:
    """Return the text, lines about `width` long."""
    lines = [*verdict(document, symbols), *_convictions(document, width), *_rest(document, width), *_sites(document)]
    return "\n".join(lines)


def coverage(document: Mapping[str, Any]) -> str:
    """Return how many of the possible schedules were tried."""
    parts = []
    for kind, what in (("singles", "single faults"), ("pairs", "pairs of faults")):
        if document[kind]["total"]:
            parts.append(f"{document[kind]['tried']:,} of {document[kind]['total']:,} {what}")
    return " and ".join(parts) or "no faults"


def verdict(document: Mapping[str, Any], symbols: Symbols) -> Iterator[str]:
    """Yield the lines that come first: the verdict, what was tried, and what came of it."""
    without, failed = document["without_faults"], len(document["counterexamples"])
    word = _word(document)
    expected = as_expected(word) if document["exit_code"] == 0 else f"expected {document['expected']}"
    shown = "RUN ERROR" if word == "broken" else word.upper()
    yield f"{symbols.verdicts.get(word, '!')} {shown}  {printable(document['experiment'])}  ({expected})"
    if without["verdict"] != "pass":
        yield f"  Without any fault, the verdict is {without['verdict']}: {printable(without['why'])}"
        return
    counts = {
        "failed": failed,
        "passed": document["passed"],
        "did not start": document["missed"],
        "have no verdict": sum(reason["count"] for reason in document["unknown"]),
    }
    outcomes = ", ".join(f"{number:,} {what}" for what, number in counts.items() if number or what == "failed")
    yield f"  chaosctl tried {coverage(document)}: {outcomes}."
    if document["is_interrupted"]:
        yield "  Interrupted."
    yield f"  Tested: {printable(document['system'])}, simulation, seed {document['seed']}, {document['wall_s']:.1f} s"


def _word(document: Mapping[str, Any]) -> str:
    if document["died"]:
        return "broken"
    if document["counterexamples"] or document["without_faults"]["verdict"] == "fail":
        return "fail"
    return "pass" if document["passed"] and document["exit_code"] != 4 else "unknown"


def _convictions(document: Mapping[str, Any], width: int) -> Iterator[str]:
    found = document["counterexamples"]
    for each in found[:CONVICTIONS_SHOWN]:
        yield from ("", printable(each["faults"]))
        yield f"  {printable(each['why'], width - 2)}"
        yield f"  failed  {', '.join(each['violates'])}"
        if each["file"]:
            yield f"  next    chaosctl run --simulate {printable(each['file'])}"
    if len(found) > CONVICTIONS_SHOWN:
        yield from ("", f"{len(found) - CONVICTIONS_SHOWN:,} more failures: --json")


def _rest(document: Mapping[str, Any], width: int) -> Iterator[str]:
    if document["unknown"]:
        yield from ("", "no verdict")
    for reason in document["unknown"][:REASONS_SHOWN]:
        yield fill(
            printable(reason["why"]), width, initial_indent=f"  {reason['count']:>7,}  ", subsequent_indent=11 * " "
        )
    if document["died"]:
        yield from ("", f"schedules that ended their worker process: {len(document['died']):,}")
        yield from (f"  {printable(each, width - 2)}" for each in document["died"][:REASONS_SHOWN])


def _sites(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield a row for each place where a fault made the system fail, the worst first; the document has all places."""
    sites = sorted(
        (site for site in document["sites"] if site["counterexamples"]), key=lambda site: -site["counterexamples"]
    )
    if not sites:
        return
    width = max(18, *(len(site["site"]) for site in sites[:SITES_SHOWN]))
    yield from ("", f"{'place of the fault':<{width}}{'tried':>9}{'failed':>9}")
    for site in sites[:SITES_SHOWN]:
        yield f"{printable(site['site']):<{width}}{site['schedules']:>9,}{site['counterexamples']:>9,}"
    if len(sites) > SITES_SHOWN:
        yield f"{len(sites) - SITES_SHOWN:,} more places: --json"
