"""`chaosctl preflight`: start the services of a file and try each operation, without load, faults or a verdict."""

from functools import partial
from typing import Annotated

import typer

from chaosctl.cli.options import ExperimentName, Overrides
from chaosctl.cli.output import print_json, print_notice, print_text, terminal_width
from chaosctl.cli.progress import interruptible, showing_progress
from chaosctl.cli.watching import show_run
from chaosctl.experiment.library import find_experiment
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import load_plan
from chaosctl.services.deployment.preflight_only import PreflightResult, ShownCall, run_preflight
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.text import escape_controls, printable, shell_argument

MIN_LINE_CHARS = 160
"""Enough for a short request and the start of its response, also if a narrow terminal must then wrap the line."""


def preflight(
    experiment: ExperimentName,
    *,
    overrides: Overrides = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the requests or the error as a JSON object.")] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show what nodes write to stderr.")] = False,
) -> None:
    """Start your service, try each operation, and show what it sent and got.

    EXPERIMENT is a file, or the name of a built-in experiment. No load or fault follows, so there is no verdict, and
    nothing is saved. A mistake in the file gets the error and the exit code that `run` would give.

    Example: chaosctl preflight notes.toml
    """
    overrides = overrides or []
    try:
        with interruptible(), showing_progress():
            plan = load_plan(find_experiment(experiment), seed=None, overrides=overrides, simulate=None)
            has_preflight = plan.subject.kind == "service"
            result = PreflightResult([], error=None)
            if has_preflight:
                result = run_preflight(plan, partial(show_run, verbose=verbose, quiet=False), print_notice)
    except ChaosctlError as error:
        if as_json:
            _print_document(experiment, [], error, has_run=False)
        raise

    if as_json:
        _print_document(experiment, result.examples, result.error, has_run=has_preflight)
    else:
        _print_examples(result.examples)
    if result.error:
        raise result.error
    if not as_json:
        print_text(f"{escape_controls(experiment)}: {_conclusion(plan)}")
        print_text(f"To get a verdict: {_run_command(experiment, overrides)}")


def _print_document(file: str, examples: list[ShownCall], error: ChaosctlError | None, *, has_run: bool) -> None:
    requests = [example._asdict() for example in examples]
    print_json({"file": file, "ran": has_run, "requests": requests, "error": str(error) if error else None})


def _print_examples(examples: list[ShownCall]) -> None:
    if not examples:
        return
    key_width = max(len(example.key) for example in examples)
    line_chars = max(MIN_LINE_CHARS, terminal_width())
    for key, summary in examples:
        print_text(printable(f"{key:<{key_width}}  {summary}", line_chars))
    print_text("")


def _conclusion(plan: Plan) -> str:
    if plan.subject.kind == "service":
        return "the preflight found no mistake in the file. No fault was injected."
    return "the file is valid. Nothing was started, because only a service has requests for a preflight to try."


def _run_command(experiment: str, overrides: list[str]) -> str:
    options = [f"--set {shell_argument(override)}" for override in overrides]
    return " ".join(["chaosctl run", shell_argument(experiment), *options])
