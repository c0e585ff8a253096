"""Render the result of `chaosctl explore`, which tries a fault at each step of a simulated run.

    ✗ FAIL  two-phase-commit-explore  (expected pass)
      chaosctl tried 40 of 152 single faults: 8 failed, 32 passed.

    delay prepare n1->n2#1 (150ms)
      failed  progress

    place of the fault              tried  failed
    prepare n1->n2                      2       1
    n3/resource-manager.work:pre        1       1

A schedule is one fault, or a pair, that `explore` tried in a run of its own. A counterexample is a schedule that
failed. A site is where a fault hit: a type of message on one link, or a named point in a node's code. The text calls it
a place.
"""

from collections.abc import Iterator
from textwrap import fill

from chaosctl.analysis.history.files.search_documents import ExploreDocument
from chaosctl.reports.searches import Headline, search_headline
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import align_table, printable

# The text lists only this many of each. `--json` has them all.
MAX_COUNTEREXAMPLES = 5
MAX_SITES = 10
MAX_REASONS = 5


def render(document: ExploreDocument, symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    lines = [str(headline(document, symbols))]
    lines += [f"  {sentence}" for sentence in summary(document)]
    lines.append(f"  {tested_line(document)}")
    lines += _counterexample_lines(document, width)
    lines += _undecided_lines(document, width)
    lines += _site_table(document)
    return "\n".join(lines)


def headline(document: ExploreDocument, symbols: Symbols) -> Headline:
    verdict = _overall_verdict(document)
    is_expected = document["exit_code"] == ExitCode.PASSED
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
    yield f"chaosctl tried {_coverage_text(document)}: {outcomes}."
    if document["is_interrupted"]:
        yield "Interrupted."
    elif document["is_cut_short"] and not document["counterexamples"]:
        yield "No verdict: --limit or --time ended the search, and an untried fault may fail."


def tested_line(document: ExploreDocument) -> str:
    """Name the system under test and the seed."""
    return f"Tested: {printable(document['system'])}, simulation, seed {document['seed']}, {document['wall_s']:.1f} s"


def _coverage_text(document: ExploreDocument) -> str:
    kinds = {"single faults": document["singles"], "pairs of faults": document["pairs"]}
    parts = [f"{count['tried']:,} of {count['total']:,} {kind}" for kind, count in kinds.items() if count["total"]]
    return " and ".join(parts) or "no faults"


def _overall_verdict(document: ExploreDocument) -> str:
    """Return the verdict of the whole exploration, or "broken" if a schedule crashed the process that ran it.

    One failure is enough to fail. A pass needs a search that tried every schedule, because an untried one may fail.
    """
    if document["died"]:
        return "broken"
    if document["counterexamples"] or document["without_faults"]["verdict"] == "fail":
        return "fail"
    if document["is_cut_short"] or not document["passed"] or document["exit_code"] == ExitCode.UNKNOWN:
        return "unknown"
    return "pass"


def _counterexample_lines(document: ExploreDocument, width: int) -> Iterator[str]:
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


def _undecided_lines(document: ExploreDocument, width: int) -> Iterator[str]:
    if document["unknown"]:
        yield from ("", "no verdict")
    for reason in document["unknown"][:MAX_REASONS]:
        count = f"  {reason['count']:>7,}  "
        yield fill(printable(reason["why"]), width, initial_indent=count, subsequent_indent=" " * len(count))

    if document["died"]:
        yield from ("", f"schedules that ended their worker process: {len(document['died']):,}")
        yield from (f"  {printable(crash, width - 2)}" for crash in document["died"][:MAX_REASONS])


def _site_table(document: ExploreDocument) -> Iterator[str]:
    """Yield a table of the sites where a fault caused a failure, the worst first."""
    sites = [site for site in document["sites"] if site["counterexamples"]]
    if not sites:
        return
    sites.sort(key=lambda site: site["counterexamples"], reverse=True)
    rows = [(printable(site["site"]), f"{site['schedules']:,}", f"{site['counterexamples']:,}") for site in sites]
    yield from ("", *align_table([("place of the fault", "tried", "failed"), *rows[:MAX_SITES]]))
    if len(sites) > MAX_SITES:
        yield f"{len(sites) - MAX_SITES:,} more places: --json"
