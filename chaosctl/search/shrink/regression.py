"""Turns the smallest failing simulation into a regression test: a readable file that passes once the bug is fixed.

The smallest run is a poor test. It ends in the middle of its faults, and a correct system may reject its only
operation, so that the checks have nothing to compare. Both make the verdict `unknown`. We do not have the correct
system, so we give every system what it needs for a verdict:

    | faults and operations of the bug | time to recover | healthy load | grace |

The *healthy load* is a few operations that meet no fault, and give each check something to compare. Runs without any
fault show which operations that takes.
"""

from collections.abc import Iterator, Sequence
from itertools import chain, cycle, islice
from math import ceil

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.experiment.fault_table import fault_names
from chaosctl.experiment.model import Experiment, ScriptStep
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import Range
from chaosctl.node.seeds import random_stream
from chaosctl.recording.calls import calls_of
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.runner.plan import make_plan
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.search.kept_thresholds import forbids_damage
from chaosctl.search.shrink import edits
from chaosctl.search.shrink.reduction import SCRIPT_PATH, Reduction, value_at, with_value
from chaosctl.search.shrink.shrinker import Shrinker, SimulatedRun
from chaosctl.search.shrink.single_messages import step_of
from chaosctl.support.units import NS_PER_S

STEP_S = 0.1
"""The time between the operations of the healthy load, and the unit of the times that we choose."""

LOADS = 4
"""How many healthy loads we try. One may hide the failure, for example by overwriting the value that was lost."""

DRAWS = 300
"""How many operations we draw to choose from, so that the rare kinds are among them."""

HEALTHY_LOAD_PATH: KeyPath = ("generated", "healthy_load")

LENGTH_KEYS = ("duration", "restart_after", "amount")

Load = dict[str, list[ScriptStep]]
"""Operations by their name. They have no times yet."""


def make_regression_test(shrinker: Shrinker, work: float) -> bool:
    """Make `shrinker.best` a regression test, and return whether all that it needs for a verdict could be added.

    Each of the four parts may take this much `work`, so that none of them can starve the next.
    """
    has_recovery = has_load = False
    with shrinker.limited_to(work):
        has_recovery = _let_system_recover(shrinker)
    with shrinker.limited_to(work):
        _round_starts(shrinker)
    with shrinker.limited_to(work):
        _round_lengths(shrinker)
        # At the new times, the failure may need less.
        Reduction(shrinker.experiment, shrinker.adopt).remove_chunks(("faults",))
        Reduction(shrinker.experiment, shrinker.adopt).remove_chunks(SCRIPT_PATH)
    with shrinker.limited_to(work):
        _expect_pass(shrinker)
        has_load = not shrinker.experiment.workload.script or _add_healthy_load(shrinker)
    # A threshold was meant for the original load. Even a correct system may miss it with a few operations.
    return has_recovery and has_load and all(map(forbids_damage, shrinker.experiment.expect.thresholds))


def _expect_pass(shrinker: Shrinker) -> None:
    """Expect a pass, even if some of the faults have no effect. A correct system may never reach their triggers."""
    shrinker.adopt(shrinker.experiment.without_thresholds())
    experiment = shrinker.experiment
    expect = experiment.expect
    checks = list(dict.fromkeys([*expect.checks, *expect.violates]))  # Naming a check in `violates` also runs it.
    passing = expect.model_copy(update={"verdict": "pass", "violates": [], "checks": checks})
    experiment = with_value(experiment, ("generated", "drawn_faults"), bool(experiment.faults))
    shrinker.adopt(with_value(experiment, ("expect",), passing))


# The time to recover.


def _let_system_recover(shrinker: Shrinker) -> bool:
    """Let each fault end by itself, and restore the grace period. Return whether the run still fails then."""
    best = shrinker.best
    grace_s = shrinker.original.experiment.grace or 0
    default_s = subject_of(best.experiment).default_grace_s
    grace = None if grace_s <= default_s else float(ceil(grace_s))
    calm = with_value(_with_ending_faults(best), ("grace",), grace)
    if shrinker.adopt_first([_outlasting_entries(calm), calm]) or calm == best.experiment:
        return True

    # The final reads saw an anomaly that is gone after the grace period, so the script must send them in time.
    plan = make_plan(calm, calm.seed or 0)
    final_reads = [step_of(plan, call) for call in calls_of(best.recording) if call.invoked.final]
    if not (calm.workload.script and final_reads):
        return False
    if not shrinker.adopt(_outlasting_entries(edits.with_script(calm, [*calm.workload.script, *final_reads]))):
        return False
    Reduction(shrinker.experiment, shrinker.adopt).remove_chunks(SCRIPT_PATH)
    return True


def _with_ending_faults(run: SimulatedRun) -> Experiment:
    """Return the experiment in which each fault that was ended by the end of the run has that length as its own."""
    experiment = run.experiment
    periods = {period.row.name: period for period in Phases.of(run.recording).faults}
    faults = []
    for name, fault in zip(fault_names(experiment.faults), experiment.faults, strict=True):
        period = periods.get(name)
        if period is None or fault.every or period.end_ns < run.recording.info.load_end_ns or period.row.stall_ns:
            faults.append(fault)
            continue
        length_s = max(1, period.end_ns - period.start_ns) / NS_PER_S
        faults.append(edits.lasting(fault, length_s))
    return edits.with_faults(experiment, faults)


def _outlasting_entries(experiment: Experiment) -> Experiment:
    """Return the experiment with a round duration, which is longer than before, and holds its whole script."""
    return with_value(experiment, ("duration",), _next_step_s(max(experiment.duration, *edits.start_times(experiment))))


def _next_step_s(time_s: float) -> float:
    return round(STEP_S * (ceil(time_s / STEP_S) + 1), 1)


# Round times.


def _round_starts(shrinker: Shrinker) -> None:
    """Give the time of each entry as few digits as possible."""
    for index in range(1, len(edits.start_times(shrinker.experiment))):
        _round_start(shrinker, index)


def _round_lengths(shrinker: Shrinker) -> None:
    """Give the length of each fault, and of the run, as few digits as possible."""
    for number in range(len(shrinker.experiment.faults)):
        for key in LENGTH_KEYS:
            _round_length(shrinker, ("faults", number, key))
    experiment = shrinker.experiment
    rounder_s = sorted(edits.rounder_times(experiment.duration), reverse=True)
    shrinker.adopt_first(with_value(experiment, ("duration",), duration_s) for duration_s in rounder_s)


def _round_start(shrinker: Shrinker, index: int) -> None:
    """Round one of the `start_times`. Later entries may have to move with it, or may have to stay."""
    experiment = shrinker.experiment
    times_s = edits.start_times(experiment)
    if index >= len(times_s):
        return
    earlier_s, time_s = times_s[index - 1 : index + 1]
    later_s = min(times_s[index + 1 :], default=experiment.duration)
    for rounder_s in edits.rounder_times(time_s):
        if rounder_s <= earlier_s:
            continue
        if rounder_s < later_s and shrinker.adopt(edits.moved(experiment, time_s, rounder_s, is_alone=True)):
            return
        if shrinker.adopt(edits.moved(experiment, time_s, rounder_s)):
            return


def _round_length(shrinker: Shrinker, path: KeyPath) -> None:
    experiment = shrinker.experiment
    length = value_at(experiment, path)
    if isinstance(length, Range) and length.low == length.high:
        lengths = [Range(time_s, time_s) for time_s in edits.rounder_times(length.low)]
        shrinker.adopt_first(with_value(experiment, path, rounder) for rounder in lengths)


# The healthy load.


def _add_healthy_load(shrinker: Shrinker) -> bool:
    """Add a healthy load that does not hide the failure, and return whether there is one."""
    experiment = shrinker.experiment
    recovery_s = subject_of(experiment).default_grace_s
    for load in _loads(experiment):
        steps = _shortest(shrinker, load, recovery_s)
        if steps and shrinker.adopt_first(_placements(experiment, steps, recovery_s)):
            return True
    return False


def _placements(experiment: Experiment, steps: list[ScriptStep], recovery_s: float) -> Iterator[Experiment]:
    """Yield the experiment with these steps after its faults, and then before them, where they overwrite nothing."""
    script = experiment.workload.script
    start_s = _next_step_s(experiment.duration + recovery_s)
    longer = _with_only(experiment, steps, start_s)
    # A single operation may have stayed only because a script cannot be empty. But a trigger would wait for the next.
    if len(script) == 1 and not any(fault.when for fault in experiment.faults):
        yield longer
    longer = with_value(longer, HEALTHY_LOAD_PATH, [start_s, ceil(longer.duration + recovery_s)])
    yield edits.with_script(longer, [*script, *longer.workload.script])

    opening = _with_only(experiment, steps, _next_step_s(recovery_s))
    later = edits.moved(experiment, 0, ceil(opening.duration))
    later = with_value(later, HEALTHY_LOAD_PATH, [_next_step_s(recovery_s), opening.duration])
    yield edits.with_script(later, [*opening.workload.script, *later.workload.script])


def _loads(experiment: Experiment) -> Iterator[Load]:
    """Yield loads that send one operation of each name to each node, unless the workload chooses its node."""
    by_name = _new_operations(experiment)
    nodes = subject_of(experiment).serving_nodes
    names = list(by_name)
    for attempt in range(LOADS):
        load: Load = {}
        for name in names:
            pairs = zip(nodes, islice(cycle(by_name[name]), attempt, None), strict=False)
            load[name] = [step.model_copy(update={"node": step.node or node}) for node, step in pairs]
        yield load
        names = names[1:] + names[:1]  # The name that comes last is the likeliest to stay.


def _new_operations(experiment: Experiment) -> Load:
    """Draw operations from the workload. Checks tell writes apart by their values, so we avoid those of the script."""
    seed = experiment.seed or 0
    plan, random = make_plan(experiment, seed), random_stream(seed, "healthy-load")
    by_name: Load = {}
    for client in range(DRAWS):
        if invocation := plan.workload.next(client, random):
            value = plan.workload.part(Scripts).script_value(invocation.f, invocation.value)
            step = ScriptStep(node=invocation.node or "", f=invocation.f, value=value)
            by_name.setdefault(invocation.f, []).insert(0, step)

    in_script = [(step.f, step.value) for step in experiment.workload.script]
    for name, steps in by_name.items():
        by_name[name] = [step for step in steps if (name, step.value) not in in_script] or steps
    return by_name


def _shortest(shrinker: Shrinker, load: Load, start_s: float) -> list[ScriptStep]:
    """Return the part of a load with which the checks have as much to compare as with all of it.

    The result is empty if even the whole load leaves a run without faults `unknown`.
    """
    healthy = with_value(edits.with_faults(shrinker.experiment, []), ("generated", "drawn_faults"), value=False)

    def conclusive_run(part: Load) -> SimulatedRun | None:
        run = shrinker.simulate(_with_only(healthy, _steps_of(part), start_s)) if part else None
        return None if run is None or run.verdict.verdict == Verdict.UNKNOWN else run

    whole = conclusive_run(load)
    if whole is None:
        return []

    def is_enough(part: Load) -> bool:
        # If the bug needs no fault, its failure hides the unknown checks from the verdict.
        run = conclusive_run(part)
        return run is not None and _unknown_checks(run) <= _unknown_checks(whole)

    # Another node may be the leader after the faults. So an operation that some node rejects must go to all of them,
    # and we try to do without such operations first.
    rejected = _rejected_names(whole)
    for name in sorted(load, key=lambda name: name not in rejected):
        others = {other: steps for other, steps in load.items() if other != name}
        if is_enough(others):
            load = others
    for index in range(len(subject_of(healthy).serving_nodes)):
        single = {name: steps if name in rejected else [steps[index]] for name, steps in load.items()}
        if single == load or is_enough(single):
            return _steps_of(single)
    return _steps_of(load)


def _rejected_names(run: SimulatedRun) -> set[str]:
    return {call.invoked.f for call in calls_of(run.recording) if call.outcome != "ok" and not call.invoked.final}


def _unknown_checks(run: SimulatedRun) -> set[str]:
    return {name for name, check in run.verdict.checks.items() if check.result == Verdict.UNKNOWN}


def _steps_of(load: Load) -> list[ScriptStep]:
    return list(chain.from_iterable(load.values()))


def _with_only(experiment: Experiment, steps: Sequence[ScriptStep], start_s: float) -> Experiment:
    """Return the experiment with a script that sends these steps one by one. It ends after the last one."""
    timed = [edits.starting_at(step, start_s + number * STEP_S) for number, step in enumerate(steps)]
    longer = with_value(experiment, ("duration",), round(start_s + len(steps) * STEP_S, edits.NS_DIGITS))
    return edits.with_script(longer, timed)
