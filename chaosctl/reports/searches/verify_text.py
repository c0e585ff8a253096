"""The result of `chaosctl verify` as text: the steps of a violation, or else how far the search has looked.

    ✓ PASS  commit  (as expected)
      No violation within these bounds. But they allow no conflicting writes.
      Tested: two-phase-commit, 5,120 states, 2.1 s

      operations  timers  crashes  duplicates slow fsyncs  states
      1                2        1           0           0   3,870

Each row of the table has *finished bounds*: limits within which the search has checked every possible run.
A pass says nothing about larger runs, so its report also lists what the search did not vary or could not decide.

Beside the exhaustive search, `verify` may run random seeds, which we call the *swarm*. The report lists the seeds that
did not pass in the same way as `sweep`.
"""

from collections import defaultdict
from collections.abc import Iterator

from chaosctl.recording.files.search_documents import SweepDocument, VerifyDocument, Violation
from chaosctl.reports.searches import Headline, search_headline, sweep_text
from chaosctl.reports.sequence.counterexample import ending_words, input_words, with_duplicates_marked
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import (
    align_table,
    escape_controls,
    plural,
    printable,
    printable_json,
    shell_argument,
    wrap_words,
)

BOUNDS_HEADINGS = ("operations", "timers", "crashes", "duplicates", "slow fsyncs", "states")
"""One for each field of `FinishedBounds`, in their order."""

TABLE_ADVICE = "If these completed bounds are enough for you, make them the [verify] table of the file:"
LABEL_COLUMNS = 14


def render(document: VerifyDocument, symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    lines = [str(headline(document, symbols))]
    lines += [_wrapped("  ", sentence, width) for sentence in [*summary(document), f"Tested: {tested_line(document)}"]]
    if violation := document["counterexample"]:
        lines.append("")
        lines += [_wrapped(f"{number:>4}  ", text, width) for number, text in step_rows(violation)]
        lines += _command_lines(next_commands(violation))
    elif shows_bounds(document):
        lines += ["", *(f"  {row}" for row in align_table(bounds_table(document))), ""]
        lines += [_wrapped(f"  {label}".ljust(LABEL_COLUMNS), text, width) for label, text in coverage_rows(document)]
    if swarm := document["swarm"]:
        lines += ["", _wrapped("", swarm_line(swarm), width), *sweep_text.seed_lines(swarm, width)]
    if table := document.get("table"):
        lines += ["", _wrapped("", TABLE_ADVICE, width), "", *map(escape_controls, table.splitlines())]
    return "\n".join(lines)


def headline(document: VerifyDocument, symbols: Symbols) -> Headline:
    verdict, expected = document["verdict"], document["expected"]
    return search_headline(verdict, document["experiment"], expected, symbols, is_expected=document["as_expected"])


def summary(document: VerifyDocument) -> Iterator[str]:
    """Yield the sentences below the headline: the reason for the verdict, and what ended the search early."""
    yield printable(document["why"], limit=1000)
    if violation := document["counterexample"]:
        if violation["why"] != document["why"]:
            yield printable(violation["why"])
        count = len(violation["steps"])
        yield printable(
            f"A counterexample of {count} {plural(count, 'step')} violates {', '.join(violation['violates'])}."
        )
    elif document["is_memory_full"]:
        yield "The search reached the limit of --memory, so the bounds stopped growing."
    if document["is_interrupted"]:
        yield "Interrupted."


def tested_line(document: VerifyDocument) -> str:
    """Return the system under test, and the work of the whole search."""
    counts = {"state": document["states"]}
    if swarm := document["swarm"]:
        counts["seed"] = swarm["seeds"]
    work = ", ".join(f"{count:,} {plural(count, noun)}" for noun, count in counts.items())
    return f"{printable(document['system'])}, {work}, {document['wall_s']:.1f} s"


def step_rows(violation: Violation) -> Iterator[tuple[str, str]]:
    """Yield the number of each step, and a sentence such as "n2 receives vote from n1: term 2"."""
    changes = dict(enumerate(violation.get("changes", ()), 1))
    for number, (step, is_duplicate) in enumerate(with_duplicates_marked(violation["steps"]), 1):
        text = f"{step.node} {input_words(step)}"
        if is_duplicate:
            text += " again"
        fields = [f"{name} {printable_json(value)}" for name, value in step.fields.items() if name != "type"]
        if fields:
            text += f": {printable(', '.join(fields))}"
        if ending := ending_words(step):
            text += f"; then it {ending}"
        yield str(number), escape_controls(text)
        if changes.get(number):
            yield "", printable(f"so {changes[number]}")


def next_commands(violation: Violation) -> dict[str, str]:
    """Return the commands for the run of a violation, by their purpose."""
    run = shell_argument(violation["run"])
    return {"Diagram": f"chaosctl report {run}", "Reproduce": f"chaosctl replay {run}"}


def swarm_line(swarm: SweepDocument) -> str:
    """Return what the seeds have done beside the exhaustive search."""
    if not swarm["seeds"]:
        return "No randomized run has finished."
    counts = f"{swarm['failed']:,} of {swarm['seeds']:,} {plural(swarm['seeds'], 'seed')} of the swarm failed."
    return f"{counts} {sweep_text.faults_line(swarm)}"


def shows_bounds(document: VerifyDocument) -> bool:
    """Return whether the report shows finished bounds. After a failure it does not, because they would distract."""
    return bool(document["finished"]) and document["verdict"] != "fail"


def bounds_table(document: VerifyDocument) -> list[list[str]]:
    """Return the headings, and a row for each of the finished bounds."""
    rows = [list(BOUNDS_HEADINGS)]
    for bounds in document["finished"]:
        rows.append([f"{count:,}" for count in bounds.values()])
    return rows


def coverage_rows(document: VerifyDocument) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for what the finished bounds cover. If rows share a label, only the first shows it."""
    operation_count = max(row["operations"] for row in document["finished"])
    operations = document["script"][:operation_count]
    undecided: defaultdict[str, list[str]] = defaultdict(list)
    for check, why in document["undecided"].items():
        undecided[why].append(check)
    texts_by_label = {
        "operations": [f"{number}. {text}" for number, text in enumerate(operations, 1)],
        "checked": [", ".join(document["compared"]) or "nothing"],
        "invariants": [", ".join(document["invariants"])] if document["invariants"] else [],
        "not checked": [f"{why}: {', '.join(checks)}" for why, checks in undecided.items()],
        "assumptions": document["held_fixed"],
    }
    for label, texts in texts_by_label.items():
        for number, text in enumerate(texts):
            shown_label = label if number == 0 else ""
            yield shown_label, escape_controls(text)


def _command_lines(commands: dict[str, str]) -> list[str]:
    return ["", *(f"  {purpose}: {command}" for purpose, command in commands.items())] if commands else []


def _wrapped(prefix: str, text: str, width: int) -> str:
    return "\n".join(wrap_words(text, width, prefix, indent=" " * len(prefix)))
