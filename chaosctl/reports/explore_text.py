"""Render an exploration's document as text: the verdict and coverage, the failures, and a table by place."""

from collections.abc import Iterator
from textwrap import fill

from chaosctl.errors import ExitCode
from chaosctl.history.search_documents import ExploreDocument
from chaosctl.reports.commands import rerun_command
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import Headline, search_headline
from chaosctl.text import printable

MAX_COUNTEREXAMPLES, MAX_SITES, MAX_REASONS = 5, 10, 5


def render(document: ExploreDocument, symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    return "\n".join(
        [
            str(headline(document, symbols)),
            *(f"  {line}" for line in [*summary(document), tested(document)]),
            *_counterexamples(document, width),
            *_without_verdict(document, width),
            *_sites(document),
        ]
    )


def headline(document: ExploreDocument, symbols: Symbols) -> Headline:
    verdict, is_expected = _overall_verdict(document), document["exit_code"] == ExitCode.PASSED
    return search_headline(verdict, document["experiment"], document["expected"], symbols, is_expected=is_expected)


def summary(document: ExploreDocument) -> Iterator[str]:
    """Yield the sentences below the headline: the coverage, and the number of schedules with each outcome."""
    fault_free = document["without_faults"]
    if fault_free["verdict"] != "pass":
        yield f"Without any fault, the verdict is {fault_free['verdict']}: {printable(fault_free['why'])}"
        return
    counts = {
        "failed": len(document["counterexamples"]),
        "passed": document["passed"],
        "did not start": document["missed"],
        "have no verdict": sum(reason["count"] for reason in document["unknown"]),
    }
    outcomes = ", ".join(f"{count:,} {outcome}" for outcome, count in counts.items() if count or outcome == "failed")
    yield f"chaosctl tried {_coverage(document)}: {outcomes}."
    if document["is_interrupted"]:
        yield "Interrupted."
    elif document["is_cut_short"] and not document["counterexamples"]:
        yield "No verdict: --limit or --time ended the search, and an untried fault may fail."


def tested(document: ExploreDocument) -> str:
    """Name the system under test and the seed."""
    return f"Tested: {printable(document['system'])}, simulation, seed {document['seed']}, {document['wall_s']:.1f} s"


def _coverage(document: ExploreDocument) -> str:
    kinds = {"single faults": document["singles"], "pairs of faults": document["pairs"]}
    parts = [f"{count['tried']:,} of {count['total']:,} {kind}" for kind, count in kinds.items() if count["total"]]
    return " and ".join(parts) or "no faults"


def _overall_verdict(document: ExploreDocument) -> str:
    if document["died"]:
        return "broken"
    if document["counterexamples"] or document["without_faults"]["verdict"] == "fail":
        return "fail"
    if document["is_cut_short"] or not document["passed"] or document["exit_code"] == ExitCode.UNKNOWN:
        return "unknown"
    return "pass"


def _counterexamples(document: ExploreDocument, width: int) -> Iterator[str]:
    examples = document["counterexamples"]
    for example in examples[:MAX_COUNTEREXAMPLES]:
        yield from ("", printable(example["faults"]))
        yield f"  {printable(example['why'], width - 2)}"
        yield f"  failed  {', '.join(example['violates'])}"
        if example["file"]:
            yield f"  next    {rerun_command(example['file'], '--simulate')}"
    if len(examples) > MAX_COUNTEREXAMPLES:
        yield from ("", f"{len(examples) - MAX_COUNTEREXAMPLES:,} more failures: --json")


def _without_verdict(document: ExploreDocument, width: int) -> Iterator[str]:
    if document["unknown"]:
        yield from ("", "no verdict")
    for reason in document["unknown"][:MAX_REASONS]:
        yield fill(
            printable(reason["why"]), width, initial_indent=f"  {reason['count']:>7,}  ", subsequent_indent=11 * " "
        )
    if document["died"]:
        yield from ("", f"schedules that ended their worker process: {len(document['died']):,}")
        yield from (f"  {printable(crash, width - 2)}" for crash in document["died"][:MAX_REASONS])


def _sites(document: ExploreDocument) -> Iterator[str]:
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
