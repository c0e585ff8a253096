"""Render an exploration's document as text: the verdict and coverage, the failures, and a table by place.

A schedule is one fault, or a pair, that `explore` tried in a run of its own. A counterexample is a schedule that
failed. A site is where a fault hit: a named point in a node's code, or a type of message on one link.
"""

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
    lines = [str(headline(document, symbols))]
    lines += [f"  {sentence}" for sentence in summary(document)]
    lines.append(f"  {tested(document)}")
    lines += _counterexamples(document, width)
    lines += _without_verdict(document, width)
    lines += _sites(document)
    return "\n".join(lines)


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
        yield fill(printable(example["why"]), width, initial_indent="  ", subsequent_indent="  ")
        yield f"  failed  {', '.join(example['violates'])}"
        if example["file"]:
            command = rerun_command(example["file"], "--simulate")
            yield f"  next    {command}"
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
    """Yield a table of the sites where a fault caused a failure, the worst first."""
    sites = [site for site in document["sites"] if site["counterexamples"]]
    if not sites:
        return
    sites.sort(key=lambda site: site["counterexamples"], reverse=True)
    shown = sites[:MAX_SITES]

    heading = "place of the fault"
    width = max(len(heading), *(len(site["site"]) for site in shown))
    yield ""
    yield f"{heading:<{width}}{'tried':>9}{'failed':>9}"
    for site in shown:
        name = printable(site["site"]).ljust(width)
        yield f"{name}{site['schedules']:>9,}{site['counterexamples']:>9,}"
    if len(sites) > MAX_SITES:
        yield f"{len(sites) - MAX_SITES:,} more places: --json"
