"""The verdict of `verify`, with all that a reader needs to know how far it holds.

`verify` runs up to two searches side by side, and this module merges their results into one verdict:

- The *exhaustive search* tries every run within some *bounds*, such as two operations and one crash. It reports a bug
  as a *counterexample*, which is a short list of steps. Bounds are *finished* once all their runs showed no violation.
- The *swarm* simulates random runs, one for each seed. It reports a bug as a failed seed.

Either search can make the verdict "fail". A "pass" requires that the experiment's file names bounds in `[verify]`, and
that the exhaustive search finishes them. Everything else is "unknown".
"""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, cast

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Timing, timing_of
from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.history.files.folder import SCHEMA_VERSION
from chaosctl.analysis.history.files.search_documents import FinishedBounds, VerifyDocument, Violation
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.experiment.toml.dump import as_written, dump_tables
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedResult
from chaosctl.search.sweep import as_document, keep_failures
from chaosctl.search.verify import Finished, Verification
from chaosctl.search.verify.counterexample import JudgedRun, gap_in, write_run
from chaosctl.search.verify.invariants import WHAT_INVARIANTS_MISS, changes_by_step
from chaosctl.search.verify.scope import BoundedSystem, ClientRequest
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import plural

WHY_LEFT_OUT = {Timing.TRUE_TIMES: "needs true times", Timing.END_OF_RUN: "needs a run that has come to rest"}

WHY_IN_PART = "needs final reads to find what was lost, so only the other reads were compared"

WHY_NOT_REPEATED = (
    "A violation did not happen again with the same steps, so the pattern is not deterministic. "
    "To find the cause, simulate it, and use `chaosctl replay` on that run."
)


class _Conclusion(NamedTuple):
    """A verdict with what supports it."""

    verdict: Verdict
    why: str
    exit_code: ExitCode
    violation: Violation | None = None
    table: str = ""
    """For an unknown verdict, the `[verify]` table that would give a pass."""

    @classmethod
    def unknown(cls, why: str, expected: Verdict, violation: Violation | None = None, table: str = "") -> "_Conclusion":
        return cls(Verdict.UNKNOWN, why, exit_code_for(Verdict.UNKNOWN, expected), violation, table)

    def with_swarm_failure(self, failure: SeedResult) -> "_Conclusion":
        """Return this conclusion of the exhaustive search, merged with a failed run of the swarm.

        If both searches have found a bug, the counterexample is preferred, because its few steps are easier to read.
        But a file may expect a certain violation. If only the swarm has found that violation, the swarm is preferred.
        """
        has_counterexample = self.verdict is Verdict.FAIL
        is_as_expected = self.exit_code is ExitCode.PASSED
        if has_counterexample and is_as_expected:
            return self
        if has_counterexample and not failure.as_expected:
            return self
        why = f"Seed {failure.seed} of the swarm violates {', '.join(failure.violated)}."
        exit_code = ExitCode.PASSED if failure.as_expected else ExitCode.REGRESSED
        return _Conclusion(Verdict.FAIL, why, exit_code, self.violation)


def conclude(search: Verification, results: Path) -> VerifyDocument:
    """Return the merged result of both searches, and write their failed runs below `results`."""
    scope = search.scope
    experiment = scope.plan.experiment
    expected = Verdict(experiment.expect.verdict)
    finished = _reported_bounds(search)
    compared = _compared_checks(search, finished)

    counterexample = search.counterexample
    swarm = None
    swarm_failure = None
    if search.seeds:
        swarm_failure = search.seeds.failure
        search.seeds.sweep.is_interrupted = search.is_interrupted
        swarm = as_document(search.seeds.sweep, keep_failures(search.seeds.sweep, results))

    # A counterexample proves no bug if it needs a fault that the pattern does not claim to tolerate. Beside a failure
    # of the swarm it is dropped, because a reader would take it for the explanation of that failure.
    if swarm_failure and counterexample and why_not_blamed(scope, counterexample):
        counterexample = None

    if counterexample is None:
        conclusion = _without_counterexample(search, finished, compared, expected)
        invariants = [name for name in compared if name in scope.pattern.invariants_by_name]
    else:
        conclusion = _record_counterexample(scope, counterexample, results, expected)
        invariants = []
    if swarm_failure:
        conclusion = conclusion.with_swarm_failure(swarm_failure)

    return VerifyDocument(
        schema=SCHEMA_VERSION,
        experiment=experiment.name,
        system=experiment.system.text(),
        verdict=conclusion.verdict.value,
        why=conclusion.why,
        expected=expected.value,
        as_expected=conclusion.exit_code is ExitCode.PASSED,
        exit_code=int(ExitCode.INTERRUPTED if search.is_interrupted else conclusion.exit_code),
        is_interrupted=search.is_interrupted,
        is_memory_full=search.is_memory_full,
        counterexample=conclusion.violation,
        finished=[_as_row(each) for each in finished],
        table=conclusion.table,
        script=[_request_text(request) for request in scope.requests.values()],
        states=search.state_count,
        swarm=swarm,
        compared=[name for name in compared if name not in scope.pattern.invariants_by_name],
        invariants=invariants,
        undecided=_undecided_checks(search, compared, counterexample),
        held_fixed=list(_held_fixed(search)),
        wall_s=search.wall_s,
    )


def _reported_bounds(search: Verification) -> list[Finished]:
    """Return the finished bounds that a reader can rely on."""
    if search.doubt:
        return []
    finished = sorted(search.finished.values())
    # Bounds show nothing if none of the pattern's checks had anything to compare within them. Listing such bounds
    # would make the search look more thorough than it was.
    meaningful = [each for each in finished if each.compared & search.scope.own_checks]
    return meaningful or finished


def _compared_checks(search: Verification, finished: list[Finished]) -> list[str]:
    """Return the checks that had something to compare within these bounds."""
    compared = []
    for name in search.judge.checks:
        if name in search.judge.message_readers:
            continue  # The exhaustive search has no message log, so it could not judge the runs that need the log.
        if any(name in each.compared for each in finished):
            compared.append(name)
    return compared


def _without_counterexample(
    search: Verification, finished: list[Finished], compared: list[str], expected: Verdict
) -> _Conclusion:
    """Return a pass, or why it is not enough that the search has found nothing."""
    scope = search.scope
    doubt = _why_seeds_are_in_doubt(search) or _why_search_is_in_doubt(search)
    if doubt:
        return _Conclusion.unknown(doubt, expected)

    passing = _best_passing_bounds(scope, finished, compared)
    if why := _why_no_pass(search, passing, compared):
        table = _as_table(scope, passing) if passing else ""
        return _Conclusion.unknown(_with_search_extent(why, search, passing), expected, table=table)

    assert passing is not None, "a pass has bounds"
    why = "No violation within these bounds."
    if left_out := _left_out(scope, passing):
        why += f" But they allow {' and '.join(left_out)}."
    return _Conclusion(Verdict.PASS, why, exit_code_for(Verdict.PASS, expected))


def _record_counterexample(scope: BoundedSystem, found: JudgedRun, results: Path, expected: Verdict) -> _Conclusion:
    """Repeat a counterexample into a folder below `results`, and return what it proves."""
    folder, run_verdict = write_run(scope, found.seed, found.steps, results)
    why = run_verdict.why
    if lost := gap_in(scope, found):  # Its steps alone would look as if the order had been ignored.
        why += f' The link from {lost.sender} to {lost.node} kept its order, but lost a message "{lost.name}".'
    violation = Violation(violates=sorted(found.violated), why=why, steps=found.steps, run=str(folder))
    if scope.info.vocabulary.nodes_with_variables:
        violation["changes"] = changes_by_step(scope, found.seed, found.steps)

    if run_verdict.verdict is not Verdict.FAIL:
        return _Conclusion.unknown(WHY_NOT_REPEATED, expected, violation)
    if doubt := why_not_blamed(scope, found):
        return _Conclusion.unknown(doubt, expected, violation)
    return _Conclusion(Verdict.FAIL, why, ExitCode(run_verdict.exit_code), violation)


def _undecided_checks(search: Verification, compared: list[str], found: JudgedRun | None) -> dict[str, str]:
    """Return the checks that the search has judged only in part, or not at all, each with the reason."""
    undecided = {}
    for name in search.scope.plan.subject.check_names:
        if found and name in found.violated:
            continue
        if name not in compared:
            undecided[name] = _why_undecided(search, name)
        elif _compares_final_reads(search, name):
            undecided[name] = WHY_IN_PART
    return undecided


def _as_row(finished: Finished) -> FinishedBounds:
    row = {"operations": finished.operations, **finished.bounds._asdict(), "states": finished.states}
    return cast("FinishedBounds", row)


def _as_table(scope: BoundedSystem, finished: Finished) -> str:
    """Return the TOML that names these bounds, with the other keys that the file has in `[verify]`."""
    bounds = finished.bounds
    if not _may_duplicate_between_nodes(scope):
        # This search has duplicated only the requests of clients, if anything. Duplicates in `[verify]` would apply to
        # the messages of nodes too, so the table would claim more than was searched.
        bounds = bounds._replace(duplicates=0)
    return dump_tables({"verify": as_written(scope.table) | {"operations": finished.operations, **bounds._asdict()}})


def _best_passing_bounds(scope: BoundedSystem, finished: list[Finished], compared: list[str]) -> Finished | None:
    """Return the best finished bounds that would pass if the file named them, or None if there are no such bounds.

    Bounds would pass if they exercise one of the pattern's own checks, and every check that is expected to fail. The
    best bounds leave out the fewest usual causes of bugs, and then have the most operations.
    """
    must_fail = set(scope.plan.experiment.expect.violates)
    passing = []
    for bounds in finished:
        checks = bounds.compared.intersection(compared)
        if checks & scope.own_checks and must_fail <= checks:
            passing.append(bounds)
    return min(passing, key=lambda each: (len(_left_out(scope, each)), -each.operations), default=None)


def _left_out(scope: BoundedSystem, finished: Finished) -> list[str]:
    """Return which of the two usual causes of bugs these bounds do not allow."""
    left_out = []
    if not finished.bounds.crashes:
        left_out.append("no crash")
    if not scope.has_conflict(finished.operations):
        left_out.append("no two writes that conflict")
    return left_out


def _why_seeds_are_in_doubt(search: Verification) -> str:
    """Return why a seed without a verdict may have met a bug, or "". A seed that tested nothing does not count."""
    if search.seeds is None:
        return ""
    sweep = search.seeds.sweep
    if suspected := sweep.suspected_seeds:
        return f"Seed {min(suspected)} of the swarm may have found a bug, but its run could not prove that."
    if not_run := [*sweep.job_failures, *(result.seed for result in sweep.with_verdict(RUN_ERROR_VERDICT))]:
        return search.doubt or f"Seed {min(not_run)} of the swarm ended with an error, which may be a bug."
    return ""


def _why_search_is_in_doubt(search: Verification) -> str:
    """Return why the exhaustive search cannot say that its states had no bug, or ""."""
    if search.doubt:
        return search.doubt
    if search.judge.misfits:
        name, why = next(iter(search.judge.misfits.items()))
        return f"{name}: {why}"
    if search.suspected:
        suspected = ", ".join(sorted(search.suspected))
        cause = _what_ended(search)
        return f"The search found a run that seems to violate {suspected}, but ended before it could repeat it. {cause}"
    return ""


def _why_no_pass(search: Verification, passing: Finished | None, compared: list[str]) -> str:
    """Return why a search that has found no bug still does not pass, or "" if it passes."""
    scope = search.scope
    undecided = [name for name in scope.plan.experiment.expect.violates if name not in compared]
    if why := _why_unfinished(search):
        return why
    if scope.own_checks.isdisjoint(search.judge.checks):
        return (
            "Each check of the pattern needs true times or a run that has come to rest, so no bounds can give a pass. "
            "Use `chaosctl explore`."
        )
    if undecided:
        return f"{undecided[0]} should fail, but it {_why_undecided(search, undecided[0])}."
    if passing is None:
        advice = "Allow more time or more timers, or use `chaosctl explore`."
        return f"No check of the pattern compared anything within the finished bounds, so they show nothing. {advice}"
    if not scope.has_named_bounds:
        return "That is no pass, because the file names no bounds, and a longer search may still find a bug."
    return ""


def _why_unfinished(search: Verification) -> str:
    """Return which bounds the search should have finished and did not, or "" if it got far enough."""
    scope = search.scope
    if not search.finished:
        return f"The search did not finish even the smallest bounds. {_what_ended(search)}"
    if scope.has_named_bounds and not any(each.bounds == scope.limits for each in search.finished.values()):
        return f"The search did not finish the bounds in [verify]. {_what_ended(search)}"
    return ""


def _with_search_extent(why: str, search: Verification, passing: Finished | None) -> str:
    """Return the reason `why`, together with how much was searched and what the best bounds have left out."""
    if search.finished:
        best = passing or max(search.finished.values())
        if left_out := _left_out(search.scope, best):
            why += f" The best bounds that it has finished allow {' and '.join(left_out)}."

    work = f"{search.state_count:,} {plural(search.state_count, 'state')}"
    if search.seeds:
        seed_count = len(search.seeds.sweep.results)
        work += f" and {seed_count:,} {plural(seed_count, 'seed')}"
    return f"No bug was found in {work}. {why}"


def _what_ended(search: Verification) -> str:
    if search.is_interrupted:
        return "It was interrupted."
    limit = "--memory" if search.is_memory_full else "--time"
    return f"Raise {limit}, or use fewer nodes or operations."


def why_not_blamed(scope: BoundedSystem, found: JudgedRun) -> str:
    """Return why a counterexample may be outside of what the pattern promises, or "" if it is within that."""
    if fault := scope.untolerated_fault(found.steps):
        return (
            f"A run violates {', '.join(sorted(found.violated))}, but its messages and timers may be late, and the "
            f'pattern does not claim to tolerate "{fault}". If it should, add that to `Pattern.tolerates`.'
        )
    return ""


def _compares_final_reads(search: Verification, name: str) -> bool:
    return getattr(search.judge.checks[name], "compares_final_reads", False)


def _why_undecided(search: Verification, name: str) -> str:
    if name not in search.judge.checks:
        return WHY_LEFT_OUT[timing_of(load_check(name))]
    if name in search.judge.message_readers:
        return "needs the message log, which only random runs have"
    return "had nothing to compare"


def _held_fixed(search: Verification) -> Iterator[str]:
    """Yield a sentence for each thing that the search did not vary."""
    scope = search.scope
    if search.model.draws_numbers:
        yield "Only one value of each random draw was tried, so a bug that needs another may be missed."
    if search.model.reads_clock:
        yield "A node's clock moved only when one of its timers fired. Clocks that drift or jump were not tried."
    yield "Stalls were not tried, so no handler was interrupted at a send, or at the start of a transaction."
    if scope.pattern.invariants:
        yield WHAT_INVARIANTS_MISS
    if scope.table.lost:
        yield f"These messages never arrived, because verify.lost names them: {', '.join(scope.table.lost)}."
    if not scope.has_named_bounds and "crash-all" not in scope.pattern.tolerates:
        yield f'At most {scope.limits.crashes} of the nodes crashed, because `Pattern.tolerates` lacks "crash-all".'
    if scope.requests and "duplicate-request" not in scope.pattern.tolerates:
        yield 'Each request of a client arrived once, because `Pattern.tolerates` lacks "duplicate-request".'
    if scope.has_ordered_links:
        yield from _held_fixed_by_order(scope)
    elif not _may_duplicate_between_nodes(scope):
        yield 'No node received two equal messages from another, because `Pattern.tolerates` lacks "duplicate".'
    else:
        yield "A message that equals an earlier one counted as a duplicate, even if its node had sent both."
    starts = [start for state in search.model.unstarted.values() for start in state.reactions.values()]
    if any(start.after.is_syncing for start in starts):
        yield "No sync during a node's first start was slow or cut off by a crash."
    yield "Handlers of one node that were ready at the same moment ran in only one order."
    yield "Sets of strings were tried in only one order, because PYTHONHASHSEED fixes that order for each process."
    yield "If a client got several answers to one request, it took the first."
    yield "No disk lost what it had synced, and no operator stepped in."
    if scope.plan.experiment.faults or scope.plan.experiment.expect.thresholds:
        yield "The faults and thresholds of the file did not apply within these bounds, as the search chose each step."


def _held_fixed_by_order(scope: BoundedSystem) -> Iterator[str]:
    yield "Reordering was not tried, because the links keep their order (network.ordered)."
    if not scope.may_lose:
        yield 'A link skipped messages only after a crash, because `Pattern.tolerates` lacks "loss" and "partition".'
    if not _may_duplicate_between_nodes(scope):
        yield 'No message of a node arrived twice, because `Pattern.tolerates` lacks "duplicate".'
    yield "Each resend or repeated answer was a new message, so its timer or duplicate counted towards the bounds."


def _may_duplicate_between_nodes(scope: BoundedSystem) -> bool:
    any_node = scope.nodes[0]  # The same rule holds for all nodes. Only clients have a rule of their own.
    return scope.may_duplicate(any_node)


def _request_text(request: ClientRequest) -> str:
    value = "" if request.invocation.value is None else f" {value_text(request.invocation.value)}"
    return f"{request.invocation.f}{value} at {request.node}"
