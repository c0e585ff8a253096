"""`chaosctl replay`: repeat a recorded simulation and verify that it produces the same bytes."""

from pathlib import Path
from typing import Annotated

import typer

from chaosctl.cli.options import RecordedResults
from chaosctl.cli.output import print_json, print_text, stdout_symbols, terminal_width
from chaosctl.recording.files.run_lookup import find_runs
from chaosctl.search.replay import Replay
from chaosctl.search.replay import replay as replay_run
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import printable


def replay(
    run: Annotated[str, typer.Argument()],
    *,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    results: RecordedResults = Path("results"),
) -> None:
    """Repeat a recorded simulation and compare the results.

    RUN is a run directory, or an experiment name for its newest run. chaosctl shows the first difference, if any.
    If the pattern is not deterministic, it also names the first random choice that differs.

    Example: chaosctl replay raft-election/leader-crash
    """
    folder = find_runs([run], results)[0]
    outcome = replay_run(folder)
    if as_json:
        divergence = vars(outcome.divergence) if outcome.divergence else None
        print_json({"folder": str(folder), "same": divergence is None, "first": divergence, "reasons": outcome.reasons})
    else:
        print_text(_render(folder, outcome))
    raise typer.Exit(ExitCode.REGRESSED if outcome.divergence else ExitCode.PASSED)


def _render(folder: Path, outcome: Replay) -> str:
    signs = stdout_symbols().verdicts
    divergence = outcome.divergence
    if divergence is None:
        return f"{signs['pass']} PASS  {printable(str(folder))}: the same result, byte for byte"
    location = f"{divergence.file}, line {divergence.line}"
    width = terminal_width() - len("  recorded  ")
    return "\n".join(
        [
            f"{signs['fail']} FAIL  {printable(str(folder))}: first differs in {location}",
            f"  recorded  {printable(divergence.recorded, width)}",
            f"  replayed  {printable(divergence.replayed, width)}",
            *(f"  why       {printable(reason)}" for reason in outcome.reasons),
        ]
    )
