"""Render an exploration's document as text: the verdict and coverage, the failures, and a table by place."""

from collections.abc import Iterator, Mapping
from textwrap import fill
from typing import Any

from chaosctl.errors import ExitCode
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import as_expected
from chaosctl.text import printable

MAX_COUNTEREXAMPLES, MAX_SITES, MAX_REASONS = 5, 10, 5


def render(document: Mapping[str, Any], symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    lines = [
        *verdict(document, symbols),
        *_counterexamples(document, width),
        *_without_verdict(document, width),
        *_sites(document),
    ]
    return "\n".join(lines)


def coverage(document: Mapping[str, Any]) -> str:
    """Return how many of the possible schedules were tried."""
    parts = []
    for kind, what in (("singles", "single faults"), ("pairs", "pairs of faults")):
        if document[kind]["total"]:
            parts.append(f"{document[kind]['tried']:,} of {document[kind]['total']:,} {what}")
    return " and ".join(parts) or "no faults"


def verdict(document: Mapping[str, Any], symbols: Symbols) -> Iterator[str]:
    """Yield the opening lines: the verdict, the coverage, and the number of schedules with each outcome."""
    fault_free, failed = document["without_faults"], len(document["counterexamples"])
    word = _overall_verdict(document)
    expected = as_expected(word) if document["exit_code"] == ExitCode.PASSED else f"expected {document['expected']}"
    shown = "RUN ERROR" if word == "broken" else word.upper()
    yield f"{symbols.verdicts.get(word, '!')} {shown}  {printable(document['experiment'])}  ({expected})"
    if fault_free["verdict"] != "pass":
        yield f"  Without any fault, the verdict is {fault_free['verdict']}: {printable(fault_free['why'])}"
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


def _overall_verdict(document: Mapping[str, Any]) -> str:
    if document["died"]:
        return "broken"
    if document["counterexamples"] or document["without_faults"]["verdict"] == "fail":
        return "fail"
    return "pass" if document["passed"] and document["exit_code"] != ExitCode.UNKNOWN else "unknown"


def _counterexamples(document: Mapping[str, Any], width: int) -> Iterator[str]:
    examples = document["counterexamples"]
    for example in examples[:MAX_COUNTEREXAMPLES]:
        yield from ("", printable(example["faults"]))
        yield f"  {printable(example['why'], width - 2)}"
        yield f"  failed  {', '.join(example['violates'])}"
        if example["file"]:
            yield f"  next    chaosctl run --simulate {printable(example['file'])}"
    if len(examples) > MAX_COUNTEREXAMPLES:
        yield from ("", f"{len(examples) - MAX_COUNTEREXAMPLES:,} more failures: --json")


def _without_verdict(document: Mapping[str, Any], width: int) -> Iterator[str]:
    if document["unknown"]:
        yield from ("", "no verdict")
    for reason in document["unknown"][:MAX_REASONS]:
        yield fill(
            printable(reason["why"]), width, initial_indent=f"  {reason['count']:>7,}  ", subsequent_indent=11 * " "
        )
    if document["died"]:
        yield from ("", f"schedules that ended their worker process: {len(document['died']):,}")
        yield from (f"  {printable(crash, width - 2)}" for crash in document["died"][:MAX_REASONS])


def _sites(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield a table of the places where a fault caused a failure, the worst first."""
    sites = sorted(
        (site for site in document["sites"] if site["counterexamples"]), key=lambda site: -site["counterexamples"]
    )
    if not sites:
        return
    width = max(18, *(len(site["site"]) for site in sites[:MAX_SITES]))
    yield from ("", f"{'place of the fault':<{width}}{'tried':>9}{'failed':>9}")
    for site in sites[:MAX_SITES]:
        yield f"{printable(site['site']):<{width}}{site['schedules']:>9,}{site['counterexamples']:>9,}"
    if len(sites) > MAX_SITES:
        yield f"{len(sites) - MAX_SITES:,} more places: --json"
