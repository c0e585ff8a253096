"""The screen of `chaosctl explore` for a pattern or a service: the run that it has found, or else what it has tried.

    ✓ NO BUG FOUND  paxos  ·  paxos, 5 nodes, simulated
      7 of 7 runs passed. chaosctl chose their faults, and a longer search may still find a bug.

    ✓ 9 checks         no violation
      tried            3 runs with a single fault
                       3 runs with random faults
      not tried        the faults of your file as written
                       1,371 more single faults

Of a simulation, only the shrunk run is told, because the original has other numbers for the same failure.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.search_documents import SweepDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.screen.blocks import GateLine, NextCommand, NoteLine, Screen
from chaosctl.reports.screen.gate import injected_line, listed
from chaosctl.reports.screen.of_run import screen_of, subject_of
from chaosctl.reports.searches import sweep_screen
from chaosctl.reports.searches.search_screen import (
    counted,
    experiment_command,
    headline_of_search,
    kept_run,
    labelled,
    report_command,
)
from chaosctl.reports.searches.shrink_screen import shrunk_commands, shrunk_notes
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.support.text import printable

OWN_FAULTS = "the faults of your file as written"

LONGER_MINUTES = 10


def explore_screen(document: SweepDocument, folder: Path, *, show_all: bool = False) -> Screen:
    """Return the screen of an exploration. `show_all` adds what the seeds varied, and all that no run has reached."""
    screen = Screen(
        headline=headline_of_search(document, "NO BUG FOUND", "FOUND A BUG"),
        answer=printable(sweep_screen.trouble_answer(document, folder) or _passed_answer(document)),
        gate=[*sweep_screen.gate_of_runs(document), *_coverage_lines(document)],
        steps=sweep_screen.error_steps(document),
        notes=list(sweep_screen.notes_on_runs(document, show_all=show_all)),
        commands=[*sweep_screen.worst_command(document), *_longer_command(document), report_command(folder, "--all")],
    )
    if run := found_run(document, folder):
        screen = _with_finding(screen, document, run, folder, show_all=show_all)
    return replace(screen, notes=[*screen.notes, *_all_coverage(document)]) if show_all else screen


def found_run(document: SweepDocument, folder: Path) -> StoredRun | None:
    """Return the failed run that the screen tells, or None if there is none, or if a run error matters more."""
    if not document["groups"] or document["errors"] or document["died"]:
        return None
    return kept_run(folder, document.get("shrunk", document["groups"][0])["run"])


def _with_finding(search: Screen, document: SweepDocument, run: StoredRun, folder: Path, *, show_all: bool) -> Screen:
    found = f"The search took {counted(document['seeds'], 'run')}"
    notes = [
        NoteLine(
            "Found",
            f"{found}, and chose its own faults instead of yours." if document["skips_own_faults"] else f"{found}.",
        )
    ]
    if shrunk := document.get("shrunk"):
        notes += shrunk_notes(shrunk, show_all=show_all)
        commands = shrunk_commands(shrunk)
    else:
        options = ["--simulate"] if document["runtime"] == "simulation" else []
        notes += [NoteLine("Note", printable(text)) for text in document["groups"][0]["details"]]
        commands = [NextCommand("Repeat", printable(rerun_command(document["groups"][0]["file"], *options)))]
    # Beside a bug, it does not matter what else was not tested.
    notes += [note for note in search.notes if show_all or note.label not in ("Note", "Unknown")]
    of_run = screen_of(run)
    return replace(
        of_run,
        headline=search.headline._replace(subject=subject_of(run)),
        notes=[*notes, *of_run.notes],
        commands=[*commands, report_command(folder)],
    )


def _passed_answer(document: SweepDocument) -> str:
    runs = f"{document['passed']:,} of {counted(document['seeds'], 'run')} passed"
    if "progress" in document["passed_checks"]:
        runs += ": no check found wrong data, and the system recovered"
    if undecided := document["seeds"] - document["passed"]:
        return f"{runs}. None failed, but {undecided:,} had no verdict, and a longer search may still find a bug."
    return f"{runs}. chaosctl chose their faults, and a longer search may still find a bug."


def _longer_command(document: SweepDocument) -> Iterator[NextCommand]:
    """Yield a search with more time, if that has more to try."""
    has_more = document["untried_single_faults"] or document["choices"] or document["runtime"] != "simulation"
    if has_more and document["wall_s"] < LONGER_MINUTES * 60 / 2 and not document["is_interrupted"]:
        yield experiment_command("Longer", document, "explore", "--time", f"{LONGER_MINUTES}m")


def _coverage_lines(document: SweepDocument) -> list[GateLine]:
    tried = [f"{counted(count, 'run')} with {kind}" for kind, count in document["runs"].items()]
    single_faults = document["untried_single_faults"]
    thresholds = [each for each in document["thresholds"] if not each["is_tried"]]
    untried = [
        OWN_FAULTS if document["skips_own_faults"] else "",
        listed([sweep_screen.threshold_line(document, each).name for each in thresholds]),
        counted(single_faults, "more single fault") if single_faults else "",
        listed([name for name in document["untried"] if name not in document["faults"]]),
    ]
    return [
        *labelled("tried", tried),
        injected_line(list(document["faults"])),
        *labelled("not tried", untried),
    ]


def _all_coverage(document: SweepDocument) -> Iterator[NoteLine]:
    yield from (NoteLine("Coverage", printable(text)) for text in document["coverage"])
    for key, values in document["choices"].items():
        yield NoteLine("Varied", printable(f"{key} = {' or '.join(dict.fromkeys(map(toml_text, values)))}"))
    for kind, names in document["never_occurred"].items():
        if names:
            yield NoteLine("Untested", printable(f"These {kind} never occurred: {', '.join(names)}", limit=2000))
