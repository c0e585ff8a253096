"""Run the two experiments of this directory, and say what each one shows.

`make demo` calls it. Its own arguments, such as `--simulate`, go to `chaosctl run`.
"""

import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHAOSCTL = Path(sys.executable).with_name("chaosctl")
PASS, FAIL = 0, 1
"""Exit codes of `chaosctl run`."""

INTRODUCTION = """\
One bank account, replicated across five nodes. Clients withdraw and deposit
money through all nodes. For 1.5 s, a partition separates two nodes from three."""

CONCLUSION = """
The line quorum = "majority" in the experiment file prevents the loss.
In return, two nodes were unavailable during the partition.
Next page: docs/tutorial.md"""


def main() -> None:
    """Show the loss, and then its prevention."""
    print(INTRODUCTION)
    run('Run 1: both sides accept writes (quorum = "none")', "no-quorum.toml", FAIL)
    run('Run 2: only a majority accepts writes (quorum = "majority")', "majority-quorum.toml", PASS)
    print(CONCLUSION)


def run(title: str, name: str, expected_code: int) -> None:
    """Show the screen of one run, and exit if the run ends differently than the demo says."""
    print(f"\n{title}\n", flush=True)
    code = subprocess.run([CHAOSCTL, "run", *sys.argv[1:], name_from_here(HERE / name)], check=False).returncode
    if code != expected_code:
        sys.exit(f"\nThe demo stops, because this run exited with {code} instead of {expected_code}.")


def name_from_here(path: Path) -> Path:
    """Return a path as one would type it in the working directory."""
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path


if __name__ == "__main__":
    main()
