"""Build the `chaosctl run` commands that reports suggest, quoted so that the user can paste them into a shell.

    chaosctl run --simulate results/two-phase-commit-no-retry/shrink/seed-1.toml

If the user chose another results folder than the default, the command has `--results`, so that the new run goes there
too.
"""

from pathlib import Path

from chaosctl.support.text import shell_argument

DEFAULT_RESULTS = Path("results")


def run_command(file: str | Path, *options: str, results: Path) -> str:
    """Return a shell command that runs an experiment, and records the run below `results`."""
    arguments = list(options)
    if results != DEFAULT_RESULTS:
        arguments += ["--results", str(results)]
    arguments.append(str(file))
    return "chaosctl run " + " ".join(map(shell_argument, arguments))


def rerun_command(file: str | Path, *options: str) -> str:
    """Return the command that runs an experiment file which chaosctl wrote, such as the result of `shrink`.

    Such a file is always at RESULTS/EXPERIMENT/FOLDER/FILE, so its path tells which results folder the user chose.
    """
    return run_command(file, *options, results=Path(file).parent.parent.parent)
