"""Writes which broken variants and mutants the exhaustive search of `verify` finds.

Each search is blind: it gets the pattern's general experiment from tests/soak, and nothing that is aimed at the bug.
The correct pattern gets the same search for longer, and must not be blamed.
"""

import argparse
import math
import sys
import time
from pathlib import Path

from chaosctl.analysis.checks import CLASSES, load_check
from chaosctl.analysis.checks.check import Timing
from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.patterns import PATTERNS
from chaosctl.runner.plan import make_plan
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.verify import Verification
from chaosctl.search.verify.document import why_not_blamed
from tests.conftest import plan_of
from tests.mutants.hunt import PlantedBug, planted_bugs, soak_of

TABLE = Path(__file__).with_suffix(".md")
MAX_BYTES = 2 << 30
CORRECT_TIME_FACTOR = 3

HEAD = """# Which planted bugs the exhaustive search finds

`counterexamples.py` writes this page. It gave each broken variant and mutant {seconds:g} CPU seconds,
with default options, no script or faults of its own and no seeds of the swarm, and found **{found} of {total}**.
Of the others, {out_of_reach} were planted for a threshold, or for a check that needs true times or a finished run.
The rest may need more time, another option or workload, a lost disk, an operator or a long log.
`first_violation.py` finds all of them with aimed experiments.

| pattern | found | not found | not found, and their check cannot decide |
|---|---|---|---|
"""


def main() -> None:
    """Write the table. Exit with status 1 if a correct pattern has a counterexample that it claims to rule out."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seconds", type=float, default=5.0, help="CPU time for each bug (default %(default)s)")
    parser.add_argument("--workers", type=int, default=2, help="processes (default %(default)s)")
    arguments = parser.parse_args()

    bugs = planted_bugs()
    controls = [PlantedBug(pattern, "") for pattern in PATTERNS]
    jobs = [(bug, CORRECT_TIME_FACTOR * arguments.seconds) for bug in controls] + [
        (bug, arguments.seconds) for bug in bugs
    ]
    found = set()
    for (bug, _), violated in Pool(first_violation, workers=arguments.workers).run(jobs):
        assert not isinstance(violated, JobFailure), f"{bug}: {violated.reason}"
        print(bug, *violated, flush=True)
        if violated:
            found.add(bug)

    TABLE.write_text(_table(bugs, found, arguments.seconds), encoding="utf-8")
    if blamed := [bug.pattern for bug in controls if bug in found]:
        sys.exit(f"correct patterns were blamed: {', '.join(blamed)}")


def first_violation(job: tuple[PlantedBug, float]) -> list[str]:
    """Return the checks that the first counterexample violates, or none if the CPU time is over first."""
    bug, seconds = job
    end_s = time.process_time() + seconds

    def stop_when_done() -> None:
        if search.counterexample or time.process_time() > end_s:
            raise KeyboardInterrupt

    with bug.installed():
        search = Verification(make_plan(soak_of(bug.pattern, bug.overrides), 0))
        search.run(math.inf, MAX_BYTES, stop_when_done)
    found = search.counterexample
    return sorted(found.violated) if found and not why_not_blamed(search.scope, found) else []


def _table(bugs: list[PlantedBug], found: set[PlantedBug], seconds: float) -> str:
    out_of_reach = {
        bug for bug in bugs if bug not in found and not any(_can_decide(name, bug.pattern) for name in bug.checks)
    }
    columns = found & set(bugs), set(bugs) - found - out_of_reach, out_of_reach
    text = HEAD.format(seconds=seconds, found=len(columns[0]), total=len(bugs), out_of_reach=len(out_of_reach))
    for pattern in PATTERNS:
        cells = [", ".join(sorted(bug.name for bug in column if bug.pattern == pattern)) for column in columns]
        text += f"| {pattern} | {' | '.join(cells)} |\n"
    return text


def _can_decide(name: str, pattern: str) -> bool:
    info = plan_of(f'name = "x"\nsystem.pattern = "{pattern}"').describe_run(0, 0, is_simulated=True)
    is_check = name in CLASSES or name in LEVELS
    return is_check and load_check(name, info=info).timing not in (Timing.TRUE_TIMES, Timing.END_OF_RUN)


if __name__ == "__main__":
    main()
