"""The commands with which the screen of a run ends. Advice appears only if following it can change the verdict."""

from chaosctl.analysis.findings.blame import blame_of
from chaosctl.analysis.findings.busy_machine import slowdown_advised
from chaosctl.recording.files.folder import EXPERIMENT_FILE
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import NextCommand
from chaosctl.reports.wording.commands import (
    decide_command,
    reproduce_command,
    rerun_command,
    run_argument,
    shrink_command,
)


def commands_of(run: StoredRun) -> list[NextCommand]:
    """Return at most three commands, of which the last one shows the whole report."""
    commands = [
        NextCommand("Decide", _decide_command(run)),
        NextCommand("Repeat", reproduce_command(run)),
        NextCommand("Shrink", shrink_command(run) if _has_unknown_cause(run) else ""),
        NextCommand("More", f"chaosctl report {run_argument(run)}"),
    ]
    return [command for command in commands if command.text]


def _decide_command(run: StoredRun) -> str:
    """Return the command that repeats an unknown run so that it gets a verdict, or "" if we know of none."""
    verdict = run.verdict
    if verdict is None or verdict.verdict is not Verdict.UNKNOWN or verdict.as_expected:
        return ""
    if verdict.disturbance and run.recording.complete and (factor := slowdown_advised(run.recording)):
        return rerun_command(run.folder / EXPERIMENT_FILE, "--slowdown", f"{factor:g}")
    if tried := run.deciding:
        return "" if tried.verdict is Verdict.UNKNOWN else decide_command(run, tried.seed, tried.settings)
    return decide_command(run, run.metadata.get("seed", 0), verdict.settings) if verdict.settings else ""


def _has_unknown_cause(run: StoredRun) -> bool:
    """Return whether a simulation has failed unexpectedly, and control runs have not found which fault did it."""
    setup = run.recording.info.setup
    if not (setup.is_simulated and reproduce_command(run)) or setup.is_counterexample:
        return False
    return bool(blame_of(run).suspects)
