"""The `chaosctl run` commands that reports suggest. They write to the results folder that the user chose."""

from pathlib import Path

from chaosctl.text import shell_argument

DEFAULT_RESULTS = Path("results")


def run_command(file: str | Path, *options: str, results: Path) -> str:
    """Return a shell command that runs an experiment, and records the run below `results`."""
    arguments = list(options)
    if results != DEFAULT_RESULTS:
        arguments += ["--results", str(results)]
    arguments.append(str(file))
    return "chaosctl run " + " ".join(map(shell_argument, arguments))


def rerun_command(file: str | Path, *options: str) -> str:
    """Return the command for an experiment that chaosctl wrote, which is always RESULTS/NAME/FOLDER/FILE."""
    return run_command(file, *options, results=Path(file).parent.parent.parent)
