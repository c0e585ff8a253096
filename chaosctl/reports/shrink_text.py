"""Render the result of `shrink` as text: the failure, what was removed or lowered, and the command to run it."""

from collections.abc import Iterator

from chaosctl.history.search_documents import ShrinkDocument
from chaosctl.reports.commands import rerun_command
from chaosctl.text import printable

MAX_ENTRIES = 6


def render(document: ShrinkDocument) -> str:
    """Return the report as paragraphs, without a final newline."""
    is_simulated = document["confirmed"] is None  # Only the result of a real system needs confirming.
    options = ["--simulate"] if is_simulated else []

    lines = list(_failure(document))
    if reductions := list(_reductions(document)):
        lines += ["", *reductions]
    lines += ["", f"  {rerun_command(document['file'], *options)}"]
    return "\n".join(lines)


def _failure(document: ShrinkDocument) -> Iterator[str]:
    """Say how the smallest experiment fails, and how many runs it took to find it."""
    violated = ", ".join(document["violates"])
    confirmed = document["confirmed"]
    fails = "still fails" if confirmed is None or confirmed["failed"] else "seldom fails"
    yield f"{printable(document['experiment'])}, seed {document['seed']}: {fails} {violated}"
    yield f"  {printable(document['why'])}"
    stopped = ", stopped early: a smaller experiment may exist" if document["is_cut_short"] else ""
    yield f"  {document['runs']:,} runs, {document['wall_s']:.1f} s{stopped}"
    if confirmed:
        yield f"  The smaller experiment failed like this in {confirmed['failed']} of {confirmed['runs']} more runs."


def _reductions(document: ShrinkDocument) -> Iterator[str]:
    """List the entries that were removed from the experiment, and the values that were lowered."""
    for list_name, entries in document["removed"].items():
        yield f"  {list_name}: {len(entries):,} removed"
        yield from (f"      {printable(entry)}" for entry in entries[:MAX_ENTRIES])
        if len(entries) > MAX_ENTRIES:
            yield f"      and {len(entries) - MAX_ENTRIES:,} more"
    for key, values in document["lowered"].items():
        yield f"  {key}: {printable(values['before'])} -> {printable(values['after'])}"
