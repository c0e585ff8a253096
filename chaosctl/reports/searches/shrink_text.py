"""Render the result of `chaosctl shrink`, which makes a failing experiment as small as it can while it still fails.

    two-phase-commit-no-retry, seed 1: still fails nothing-in-doubt
      nothing-in-doubt: n2 was still in doubt about n1-1-1 at the end, after 1.148 s.
      19 runs, 1.0 s

      system.nodes: 3 -> 2
      duration: 1.2s -> 225ms

      chaosctl run --simulate results/two-phase-commit-no-retry/shrink/seed-1.toml

A simulation always repeats its result, but real processes may not. So `shrink` runs the smallest experiment of a real
system several more times. The document's `confirmed` counts how many of these runs failed, and is None for a
simulation.
"""

from collections.abc import Iterator

from chaosctl.analysis.history.files.search_documents import ShrinkDocument
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.support.text import printable

MAX_ENTRIES = 6
"""How many of the removed entries of each list are shown."""


def render(document: ShrinkDocument) -> str:
    """Return the report as paragraphs, without a final newline."""
    is_simulated = document["confirmed"] is None
    options = ["--simulate"] if is_simulated else []

    lines = list(_failure_lines(document))
    if reductions := list(_reduction_lines(document)):
        lines += ["", *reductions]
    for title, entries in (("remaining faults", document["faults"]), ("evidence", document["evidence"])):
        if entries:
            lines += ["", f"  {title}:", *(f"      {printable(entry)}" for entry in entries)]
    lines += ["", f"  {rerun_command(document['file'], *options)}"]
    return "\n".join(lines)


def _failure_lines(document: ShrinkDocument) -> Iterator[str]:
    """Say how the smallest experiment fails, and how many runs it took to find it."""
    violated = ", ".join(document["violates"])
    confirmed = document["confirmed"]
    if confirmed and confirmed["runs"] == 0:  # Ctrl-C came before the first repetition had ended.
        confirmed = None
    # If none of the repetitions failed, the experiment has still failed once, during the search.
    failed_again = confirmed is None or confirmed["failed"] > 0
    fails = "still fails" if failed_again else "rarely fails"
    yield f"{printable(document['experiment'])}, seed {document['seed']}: {fails} {violated}"
    yield f"  {printable(document['why'])}"
    stopped = ", stopped early: a smaller experiment may exist" if document["is_cut_short"] else ""
    yield f"  {document['runs']:,} runs, {document['wall_s']:.1f} s{stopped}"
    if confirmed:
        yield f"  The smaller experiment failed like this in {confirmed['failed']} of {confirmed['runs']} more runs."


def _reduction_lines(document: ShrinkDocument) -> Iterator[str]:
    """List the entries that were removed from the experiment, and the values that were lowered."""
    for list_name, entries in document["removed"].items():
        yield f"  {list_name}: {len(entries):,} removed"
        yield from (f"      {printable(entry)}" for entry in entries[:MAX_ENTRIES])
        if len(entries) > MAX_ENTRIES:
            yield f"      and {len(entries) - MAX_ENTRIES:,} more"
    for key, values in document["lowered"].items():
        yield f"  {key}: {printable(values['before'])} -> {printable(values['after'])}"
