"""Turns the experiment that the player has named into the file of a game.

The game keeps the original experiment, without its faults and its expected verdict. The load and the network are slowed
down so that the player can watch them, unless `--set` says otherwise.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from chaosctl.experiment import library
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.toml.overrides import apply_overrides
from chaosctl.experiment.toml.parsing import decode, parse, read_experiment_file
from chaosctl.experiment.values import TomlTable
from chaosctl.patterns import PATTERNS
from chaosctl.play.game_file import RATE, GameFile, paths_for_saving
from chaosctl.play.moves import MoveTables, script_entry
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import plan_of
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support import masking, progress
from chaosctl.support.errors import BadInput
from chaosctl.support.text import shell_argument
from chaosctl.support.units import NS_PER_S
from chaosctl.support.user_code import is_user_file

LATENCY = "10ms"
"""The latency of a simulated link. At the usual 1 ms, an election is over before anybody has seen it."""

SYNC = "5ms"
"""The time that a simulated disk takes to sync. At the usual 0 ms, nobody would see data that is not on disk yet."""

OPENING_WRITE_NS = NS_PER_S // 2
"""When the write of `Challenge.opening` is sent: halfway to the time at which the page opens."""

MAX_OPTION_VALUES = {"accounts": 6, "keys": 3}
"""Upper limits for these options in a built-in experiment, so that all of its data fits on the page."""

KEYS_OF_MOVES = ("name", "description", "duration", "faults", "wait_for_recovery")
"""The top-level keys that the game writes itself."""

DROPPED_KEYS = {
    "": ("swarm", "verify", "generated"),
    "workload": ("script", "stages", "partition_writes"),
    "expect": ("verdict", "violates"),
}
"""The keys that depend on the faults and times of the original file, by table. "" is the top level."""


class _Original(NamedTuple):
    """The experiment that the player has named. `experiment` has the overrides applied, and `text` has not."""

    source: Path
    stem: str
    text: str
    experiment: Experiment
    is_simulated: bool


def prepare_game(name: str, overrides: Sequence[str], *, on_processes: bool) -> tuple[GameFile, Plan]:
    """Return the file of a game, and its plan without moves. Raises BadInput if the experiment cannot be played."""
    original = _load_original(name, overrides, on_processes=on_processes)
    original_plan = plan_of(original.experiment, original.source, seed=None, simulate=original.is_simulated)
    folder = _folder_for_saving(original.source)
    path = next(path for path in paths_for_saving(folder, original.stem) if not path.exists())
    file = GameFile(path, original.stem, original.is_simulated, _document_of(original, original_plan, overrides))
    if file.is_simulated and not original_plan.experiment.network.regions:
        _slow_down_links(file)
    plan = file.plan_until(10 * NS_PER_S, MoveTables([]))
    file.opening = _opening_of(plan)

    # The game drops `expect.violates`, but the checks that it names must still run when the moves are judged.
    expect = original.experiment.expect
    if missing := [check for check in expect.violates if check not in plan.subject.check_names]:
        file.document.setdefault("expect", {})["checks"] = [*expect.checks, *missing]
    return file, plan


def _opening_of(plan: Plan) -> tuple[TomlTable, ...]:
    """Return the script entry of the write that the challenge wants finished before the player's first move."""
    pattern = plan.subject.pattern
    if not (pattern and pattern.challenge and pattern.challenge.opening in plan.workload.operations):
        return ()
    write = plan.workload.part(Probing).probe_write(pattern.challenge.opening, Random(0))
    if write is None:
        return ()
    node = write.node or plan.subject.serving_nodes[0]
    time_ns = OPENING_WRITE_NS * plan.subject.timeouts.factor
    return (script_entry(time_ns, node, write.f, plan.workload.part(Scripts).script_value(write.f, write.value)),)


def _load_original(name: str, overrides: Sequence[str], *, on_processes: bool) -> _Original:
    """Load the experiment. If `name` is only a pattern, use the settings that the pattern declares for games."""
    source, text, stem = _find(name)
    experiment = load(text, catalogue(), file=str(source), overrides=overrides)
    if isinstance(experiment, ApplicationExperiment):
        raise BadInput(
            f"{source}: an application cannot be played, because its bugs need a fault at one exact message. "
            f"To try them all, use: chaosctl explore {shell_argument(source)}"
        )
    if isinstance(experiment, ServiceExperiment) and experiment.release:
        raise BadInput(f"{source}: a release cannot be played, because its stages are its faults. Remove [release].")
    subject = subject_of(experiment)
    is_simulated = not (on_processes or subject.why_not_simulated(source))
    names_pattern = is_user_file(name) or (library.built_in_name(source) and name in PATTERNS)
    if names_pattern and subject.pattern and subject.pattern.game:
        text = _text_of_pattern(experiment.system.subject, subject.pattern.game, is_simulated=is_simulated)
        experiment = load(text, catalogue(), file=str(source), overrides=overrides)
    return _Original(source, stem, text, experiment, is_simulated)


def _find(name: str) -> tuple[Path, str, str]:
    """Return an experiment's path, its text, and a stem for the name of the saved file.

    If `name` is a Python file with a user's pattern, there is no experiment yet, so make up a minimal experiment.
    """
    if is_user_file(name):
        file = Path(name)
        return file.with_name(f"{file.stem}-played.toml"), dump_tables({"system": {"pattern": file.name}}), file.stem
    file = library.find_experiment(name)
    stem = file.parent.name if library.built_in_name(file) else file.stem
    return file, decode(read_experiment_file(file), str(file)), stem


def _text_of_pattern(pattern: str, settings: Sequence[str], *, is_simulated: bool) -> str:
    """Return the file of a game that names only its pattern."""
    if not is_simulated:  # The player cannot be the client, so the load must be on.
        settings = [setting for setting in settings if setting != "workload.rate=0"]
    document = {"system": {"pattern": pattern}, "seed": 1}
    apply_overrides(document, settings)
    return dump_tables(document)


def _folder_for_saving(source: Path) -> Path:
    """Return where the game of this experiment is saved. Raises BadInput if chaosctl cannot write there."""
    # Save beside the original, because an experiment names its programs by relative paths.
    folder = source.parent
    if library.built_in_name(source) or source.is_fifo():
        folder = Path()
    if not os.access(folder, os.W_OK):
        raise BadInput(
            f"{folder.resolve()}: chaosctl would save the game in this directory, but cannot write there. "
            "Make it writable, or copy the experiment to another directory and play there."
        )
    return folder


def _document_of(original: _Original, plan: Plan, overrides: Sequence[str]) -> TomlTable:
    """Return the part of the game's file that does not depend on the moves."""
    document: dict[str, Any] = parse(Diagnostics(str(original.source), original.text))
    if library.built_in_name(original.source):
        _fit_to_page(document)
    for name, keys in DROPPED_KEYS.items():
        table = document.get(name, {}) if name else document
        for key in keys:
            table.pop(key, None)
    document = {key: value for key, value in document.items() if key not in KEYS_OF_MOVES and value != {}}

    if rate := _rate_to_set(plan, is_simulated=original.is_simulated):
        document.setdefault("workload", {})["rate"] = rate
    apply_overrides(document, masking.mask(list(overrides)))
    if original.is_simulated and rate and hasattr(plan.workload.options, "canaries"):
        # The writes just before a fault go to canary keys, so a move would change what the player has already seen.
        apply_overrides(document, ["workload.options.canaries=0"])
    if taken := [key for key in KEYS_OF_MOVES if key in document]:
        raise BadInput(f"--set {taken[0]}: a game sets that itself. Change it in the file that the game saves.")
    document["seed"] = plan.seed
    return document


def _fit_to_page(document: dict[str, Any]) -> None:
    """Shrink the data of a built-in experiment, and remove its thresholds, which only illustrate its own faults."""
    document.get("expect", {}).pop("thresholds", None)
    for name in ("system", "workload"):
        options = document.get(name, {}).get("options", {})
        for key in MAX_OPTION_VALUES.keys() & options.keys():
            options[key] = min(options[key], MAX_OPTION_VALUES[key])


def _rate_to_set(plan: Plan, *, is_simulated: bool) -> float | None:
    """Return the operations per second of the game, or None if the load of the file stays as it is.

    The rate is usually RATE. But a file that sends no operations stays without them, a file that sets a rate keeps
    it on real processes, and a stepwise experiment keeps the rate that it would have had.
    """
    experiment = plan.experiment
    if experiment.workload.peak_rate == 0 and not experiment.workload.script:
        return None
    if experiment.workload.rate and not is_simulated:
        return None
    if experiment.rate and not experiment.is_timed:
        return experiment.rate
    return RATE


def _slow_down_links(file: GameFile) -> None:
    """Make LATENCY and SYNC the file's defaults, so that the player can watch messages and syncs.

    If the file's timeouts are too short for these delays, leave the file as it is, because the delays alone
    could then decide the verdict.
    """
    slower = file.document | {"network": {"latency": LATENCY} | file.document.get("network", {})}
    if "cpu" not in file.document:  # A file with processors measures capacity, which depends on the disk.
        slower["disk"] = {"sync": SYNC} | file.document.get("disk", {})
    with progress.warnings_to(lambda _text: None):
        info = file.plan_of_text(dump_tables(slower | {"expect": {}})).describe_run(0, 0, is_simulated=True)
    if not (info.timing.short_timeouts or info.timing.timeout_warning):
        file.document = slower
