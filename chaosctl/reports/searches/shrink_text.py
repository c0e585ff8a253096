"""Render the result of shrinking, which makes a failing experiment as small as it can while it still fails.

The report of the smallest simulation follows this text, so a few lines are enough:

    Shrunk to 1 fault and 2 operations (plus any final reads), from 39 faults and 50 operations, in 84 runs.
    This file fails until the bug is fixed, so you can keep it as a regression test:
      chaosctl run --simulate results/tcc-accepts-late-try/shrink/seed-1.toml

A real system may not repeat its result, so it has no such report. The text then gives the evidence, and says how many
of several more runs have failed.
"""

from collections.abc import Iterator

from chaosctl.recording.files.search_documents import RunSize, ShrinkDocument
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.support.text import plural, printable, shell_argument

MAX_ENTRIES = 6
"""How many of the removed entries of each list are shown."""


def render(document: ShrinkDocument, *, show_changes: bool = False) -> str:
    """Return the text, without a final newline. `show_changes` lists how the file differs from the original."""
    lines = list(_simulation_lines(document) if "run" in document else _real_system_lines(document))
    if show_changes and (changes := list(_change_lines(document))):
        lines += ["", *changes]
    return "\n".join(lines)


def _simulation_lines(document: ShrinkDocument) -> Iterator[str]:
    runs = f"{document['runs']:,} {plural(document['runs'], 'run')}"
    before, after = document["before"], document["after"]
    if after["faults"] < before["faults"] and after["operations"] > before["operations"]:
        yield f"Removed faults in {runs}. The file has {_size_text(after)}, and the original had {_size_text(before)}."
    elif after["faults"] < before["faults"] or after["operations"] < before["operations"]:
        yield f"Shrunk to {_size_text(after)} (plus any final reads), from {_size_text(before)}, in {runs}."
    else:
        yield f"Found nothing smaller in {runs}. The file has {_size_text(after)} (plus any final reads)."
    if document["is_cut_short"]:
        yield "Shrinking stopped early, so this is only the smallest run so far. This command takes more time:"
        yield f"  chaosctl shrink {printable(shell_argument(document['file']))}"
    if document["is_regression_test"]:
        yield "This file fails until the bug is fixed, so you can keep it as a regression test:"
    else:
        yield "This file repeats the failure. It is no regression test, because a correct system may not pass it:"
    yield "  " + rerun_command(document["file"], "--simulate")


def _size_text(size: RunSize) -> str:
    faults, operations = size["faults"], size["operations"]
    return f"{faults:,} {plural(faults, 'fault')} and {operations:,} {plural(operations, 'operation')}"


def _real_system_lines(document: ShrinkDocument) -> Iterator[str]:
    yield from _failure_lines(document)
    for title, entries in (("remaining faults", document["faults"]), ("evidence", document["evidence"])):
        if entries:
            yield from ("", f"  {title}:", *(f"      {printable(entry)}" for entry in entries))
    yield from ("", f"  {rerun_command(document['file'])}")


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


def _change_lines(document: ShrinkDocument) -> Iterator[str]:
    """List the entries that were removed from the experiment, and the values that were lowered."""
    for list_name, entries in document["removed"].items():
        yield f"  {list_name}: {len(entries):,} removed or changed"
        yield from (f"      {printable(entry)}" for entry in entries[:MAX_ENTRIES])
        if len(entries) > MAX_ENTRIES:
            yield f"      and {len(entries) - MAX_ENTRIES:,} more"
    for key, values in document["lowered"].items():
        yield f"  {printable(key)}: {printable(values['before'])} -> {printable(values['after'])}"
