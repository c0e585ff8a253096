"""`chaosctl run`: run experiments, show progress, write results, exit by verdict."""

import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from chaosctl.cli.options import Recorded
from chaosctl.cli.output import print_json
from chaosctl.errors import ExitCode

if TYPE_CHECKING:
    from chaosctl.search.replay import Replay


def replay(
    run: Annotated[str, typer.Argument()],
    *,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    results: Recorded = Path("results"),
) -> None:
    """Repeat a recorded simulation and compare the results.

    RUN is a run folder, or an experiment name for its newest run. chaosctl shows the first difference, if any.

    Example: chaosctl replay raft-election/leader-crash
    """
    from chaosctl.history.folder import find_runs  # noqa: PLC0415 - `--help` reads no runs.
    from chaosctl.search.replay import replay as replay_run  # noqa: PLC0415

    folder = find_runs([run], results)[0]
    outcome = replay_run(folder)
    if as_json:
        first = vars(outcome.divergence) if outcome.divergence else None
        print_json({"folder": str(folder), "same": first is None, "first": first, "reasons": outcome.reasons})
    else:
        typer.echo(_told(folder, outcome))
    raise typer.Exit(ExitCode.REGRESSED if outcome.divergence else ExitCode.PASSED)


def _told(folder: Path, outcome: "Replay") -> str:
    from chaosctl.reports.symbols import symbols_for  # noqa: PLC0415
    from chaosctl.text import printable  # noqa: PLC0415

    signs, first = symbols_for(sys.stdout.encoding or "ascii").verdicts, outcome.divergence
    if first is None:
        return f"{signs['pass']} PASS  {printable(str(folder))}: the same result, byte for byte"
    width = max(60, shutil.get_terminal_size().columns) - 12
    return "\n".join(
        [
            f"{signs['fail']} FAIL  {printable(str(folder))}: differs first in {first.file}, line {first.line}",
            f"  recorded  {printable(first.recorded, width)}",
            f"  replayed  {printable(first.replayed, width)}",
            *(f"  why       {printable(reason)}" for reason in outcome.reasons),
        ]
    )
