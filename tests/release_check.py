"""`make release-check`: the searches that take hours, and therefore run only before a release.

    python -m tests.release_check                # every step
    python -m tests.release_check soak/raft      # the steps whose names begin with this
    python -m tests.release_check --list         # each step with its command, which you can also run by hand

A step that has passed on the same code is left out (resume.py), so the check can be interrupted at any time.
"""

import argparse
import shlex
import subprocess
import sys
from pathlib import Path

from chaosctl.patterns import PATTERNS
from tests.environments.__main__ import PLACES
from tests.resume import is_due, record_pass

ROOT = Path(__file__).parents[1]
sys.path.insert(0, str(ROOT / "scripts"))

import write_application_findings  # noqa: E402 (needs the path above)
import write_findings  # noqa: E402

SOAK_SEEDS = 2000

Steps = dict[str, list[str]]
"""The arguments of Python for each step, by its name."""


def main() -> None:
    """Run the chosen steps, even after one has failed, and exit with status 1 unless all of them have passed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("prefix", nargs="?", default="")
    parser.add_argument("--list", action="store_true")
    options = parser.parse_args()

    steps = {name: arguments for name, arguments in all_steps().items() if name.startswith(options.prefix)}
    if not steps:
        parser.error(f'no step begins with "{options.prefix}". The steps are: {" ".join(all_steps())}')

    if options.list:
        for name, arguments in steps.items():
            print(f"{name:36} python {shlex.join(arguments)}")
    elif failed := run_steps(steps):
        sys.exit(f"{len(failed)} of {len(steps)} steps failed: {' '.join(failed)}")
    else:
        print(f"{len(steps)} of {len(steps)} steps passed")


def all_steps() -> Steps:
    steps = _soak_steps()
    steps["planted-bugs/explore"] = ["-m", "tests.mutants.first_violation", "--check", "--seeds=1000", "--seconds=20"]
    steps["planted-bugs/verify"] = ["-m", "tests.mutants.counterexamples"]
    # These two list the mutants that survive, for a person to read. They fail only if they cannot count.
    steps["mutation/patterns"] = ["-m", "tests.mutants.mutation"]
    steps["mutation/core"] = ["-m", "tests.mutants.core", "--count=50", "tests"]
    steps["databases"] = ["-m", "tests.services.backends.databases"]
    for name in write_findings.FINDINGS:
        steps[f"findings/{name}"] = ["scripts/write_findings.py", name]
    for name in write_application_findings.findings():
        steps[f"findings/{name}"] = ["scripts/write_application_findings.py", name]
    for name in PLACES:
        steps[f"environments/{name}"] = ["-m", "tests.environments", name]
    return steps


def run_steps(steps: Steps) -> list[str]:
    """Run the steps that have yet to pass, and return the names of those that fail."""
    failed = []
    for name, arguments in steps.items():
        if not is_due(name):
            print(f"== {name} has passed before", flush=True)
            continue
        print(f"== {name}: python {shlex.join(arguments)}", flush=True)
        if subprocess.call([sys.executable, *arguments], cwd=ROOT) == 0:
            record_pass(name)
        else:
            failed.append(name)
    return failed


def _soak_steps() -> Steps:
    """Return a step for each pattern, which must survive random faults and every single fault."""
    explore = ["-m", "chaosctl", "explore", "--seeds", str(SOAK_SEEDS)]
    steps = {}
    for pattern in PATTERNS:
        file = f"tests/soak/{pattern}.toml"
        if not (ROOT / file).exists():
            file = "tests/soak/any.toml"
        steps[f"soak/{pattern}"] = [*explore, f"--set=system.pattern={pattern}", file]
    automatic_failover = ["--set=system.pattern=primary-backup", "--set=system.options.failover=automatic"]
    steps["soak/primary-backup-automatic"] = [*explore, *automatic_failover, "tests/soak/any.toml"]
    return steps


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("Interrupted. The same command continues with the step that was running.")
