"""What shrink found, in plain text: that it still fails and how, what went, and the file that is left."""

from collections.abc import Iterator, Mapping
from typing import Any

from chaosctl.text import printable

ENTRIES_SHOWN = 6


def render(document: Mapping[str, Any]) -> str:
    """Return the text."""
    return "\n".join(_lines(document))


def _lines(document: Mapping[str, Any]) -> Iterator[str]:
    violated = ", ".join(document["violates"])
    confirmed = document["confirmed"]
    fails = "still fails" if confirmed is None or confirmed["failed"] else "seldom fails"
    yield f"{printable(document['experiment'])}, seed {document['seed']}: {fails} {violated}"
    yield f"  {printable(document['why'])}"
    cut = ", stopped early: a smaller experiment may exist" if document["is_cut_short"] else ""
    yield f"  {document['runs']:,} runs, {document['wall_s']:.1f} s{cut}"
    if confirmed:
        yield f"  The smaller experiment failed like this in {confirmed['failed']} of {confirmed['runs']} more runs."
    if document["removed"] or document["lowered"]:
        yield ""
    for what, entries in document["removed"].items():
        yield f"  {what}: {len(entries):,} removed"
        yield from (f"      {printable(entry)}" for entry in entries[:ENTRIES_SHOWN])
        if len(entries) > ENTRIES_SHOWN:
            yield f"      and {len(entries) - ENTRIES_SHOWN:,} more"
    for place, values in document["lowered"].items():
        yield f"  {place}: {printable(values['before'])} -> {printable(values['after'])}"
    option = "" if confirmed else "--simulate "
    yield f"\n  chaosctl run {option}{printable(document['file'])}"
