"""Prints how much CPU time it takes to detect each broken variant and mutant.

This shows whether a change has made chaosctl worse at finding bugs. hunt.py runs two searches for each bug. The aimed
one uses the experiment that was written for the bug. The blind one uses the pattern's general experiment in tests/soak
under random faults, until --seeds or --seconds is reached. That experiment has no thresholds, so a blind search cannot
find a bug that only a metric shows.
"""

import argparse
import json
import statistics
import sys
from dataclasses import asdict
from typing import Any

from chaosctl.search.pool.local import JobFailure, Pool
from tests.mutants.hunt import HuntJob, HuntResult, PlantedBug, SearchLimit, SearchResult, hunt, planted_bugs
from tests.resume import is_due, record_pass

Results = dict[PlantedBug, HuntResult]


def main() -> None:
    """Hunt every bug and print the results. With --check, exit with status 1 if an aimed search misses its bug."""
    arguments = _parse_arguments()
    limit = SearchLimit(arguments.seeds, arguments.seconds)
    bugs = [bug for bug in planted_bugs() if arguments.only in str(bug) and is_due(f"{bug.kind} {bug}")]

    results = _hunt_all(bugs, limit, arguments.workers)

    if arguments.json:
        print(json.dumps(_json_document(results, limit), indent=1))
    else:
        _print_table(results)
        print()
        for kind in ("variant", "mutant"):
            _print_summary(kind, [result for bug, result in results.items() if bug.kind == kind], limit)
    if arguments.check and not all(result.aimed and result.aimed.violated for result in results.values()):
        sys.exit(1)


def _hunt_all(bugs: list[PlantedBug], limit: SearchLimit, workers: int) -> Results:
    """Hunt in worker processes, with a progress count on stderr. The results are in the order of `bugs`."""
    results: Results = {}
    for job, result in Pool(hunt, workers=workers).run(HuntJob(bug, limit) for bug in bugs):
        assert not isinstance(result, JobFailure), f"{job.bug}: {result.reason}"
        results[job.bug] = result
        if result.aimed and result.aimed.violated:
            record_pass(f"{job.bug.kind} {job.bug}")
        print(f"\r{len(results)} of {len(bugs)}", end="", file=sys.stderr, flush=True)
    print(file=sys.stderr)
    return {bug: results[bug] for bug in bugs}


def _print_table(results: Results) -> None:
    print(f"{'variant (v) or mutant (m)':<46} {'must be detected by':<36} {'aimed: runs, s':>14}  blind: seeds, s, by")
    for bug, result in results.items():
        name = f"{bug.kind[0]} {bug}"
        expected_checks = ", ".join(bug.checks)
        aimed = _format_cost(result.aimed, "runs")
        blind = _format_cost(result.blind, "seeds")
        failed_checks = ", ".join(result.blind.violated) if result.blind else ""
        print(f"{name:<46} {expected_checks:<36} {aimed:>14}  {blind:>18}  {failed_checks}".rstrip())


def _format_cost(search: SearchResult | None, unit: str) -> str:
    if search is None:
        return "nothing to try"
    if not search.violated:
        return f"none of {search.seeds} {unit}"
    return f"{search.seeds} {search.cpu_s:8.3f}"


def _print_summary(kind: str, results: list[HuntResult], limit: SearchLimit) -> None:
    """Print the totals of all variants, or of all mutants."""
    aimed = [result.aimed for result in results if result.aimed is not None]
    blind = [result.blind for result in results if result.blind is not None]
    if not aimed or not blind:
        return

    aimed_hits = [search for search in aimed if search.violated]
    aimed_s = sum(search.cpu_s for search in aimed)
    print(f"{len(aimed_hits)} of {len(results)} {kind}s detected aimed, {aimed_s:.1f} s in all")

    blind_hits = [search for search in blind if search.violated]
    blind_s = sum(search.cpu_s for search in blind)
    budget = f"{limit.seeds} seeds and {limit.seconds:g} s each"
    print(f"{len(blind_hits)} of {len(blind)} {kind}s detected blind within {budget}, {blind_s:.0f} s in all")

    if blind_hits:
        seeds = statistics.median(search.seeds for search in blind_hits)
        cpu_s = statistics.median(search.cpu_s for search in blind_hits)
        print(f"  of those found the median took {seeds:g} seeds, {cpu_s:.2f} s")


def _json_document(results: Results, limit: SearchLimit) -> dict[str, Any]:
    rows = [
        {"pattern": bug.pattern, "name": bug.name, "kind": bug.kind, "checks": bug.checks, **asdict(result)}
        for bug, result in results.items()
    ]
    return {"bound": asdict(limit), "subjects": rows}


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seeds", type=int, default=200, help="blind: so many seeds at most (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=3.0, help="blind: so many CPU seconds (default %(default)s)")
    parser.add_argument("--only", default="", help="those whose name, PATTERN.NAME, has this in it")
    parser.add_argument("--workers", type=int, default=2, help="processes (default %(default)s)")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument("--check", action="store_true", help="exit 1 where an aimed schedule misses its bug")
    return parser.parse_args()


if __name__ == "__main__":
    main()
