"""Render the result of `shrink` as text: the failure, what was removed or lowered, and the command to run it."""

from collections.abc import Iterator

from chaosctl.history.search_documents import ShrinkDocument
from chaosctl.text import printable, shell_argument

MAX_ENTRIES = 6


def render(document: ShrinkDocument) -> str:
    return "\n".join(_lines(document))


def _lines(document: ShrinkDocument) -> Iterator[str]:
    violated = ", ".join(document["violates"])
    confirmed = document["confirmed"]
    fails = "still fails" if confirmed is None or confirmed["failed"] else "seldom fails"
    yield f"{printable(document['experiment'])}, seed {document['seed']}: {fails} {violated}"
    yield f"  {printable(document['why'])}"
    stopped = ", stopped early: a smaller experiment may exist" if document["is_cut_short"] else ""
    yield f"  {document['runs']:,} runs, {document['wall_s']:.1f} s{stopped}"
    if confirmed:
        yield f"  The smaller experiment failed like this in {confirmed['failed']} of {confirmed['runs']} more runs."
    if document["removed"] or document["lowered"]:
        yield ""
    for list_name, entries in document["removed"].items():
        yield f"  {list_name}: {len(entries):,} removed"
        yield from (f"      {printable(entry)}" for entry in entries[:MAX_ENTRIES])
        if len(entries) > MAX_ENTRIES:
            yield f"      and {len(entries) - MAX_ENTRIES:,} more"
    for key, values in document["lowered"].items():
        yield f"  {key}: {printable(values['before'])} -> {printable(values['after'])}"
    option = "" if confirmed else "--simulate "
    yield f"\n  chaosctl run {option}{shell_argument(document['file'])}"
