"""Each seed of a sweep or a comparison that did not pass, with its recorded run or the command that repeats it."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from chaosctl.recording.files.folder import RUN_FILE, VERDICT_FILE, read_json, safe_join, validate_json
from chaosctl.recording.files.origin import file_argument, read_origin
from chaosctl.recording.files.run_order import runs_of
from chaosctl.recording.files.search_documents import (
    FAILED_SEEDS_FILE,
    ColumnSummary,
    CompareDocument,
    SeedGroup,
    SeedsByVerdict,
    SeedWithReason,
    SweepDocument,
)
from chaosctl.reports.searches.compare_screen import names_of
from chaosctl.reports.searches.sweep_screen import error_groups
from chaosctl.support.masking import mask
from chaosctl.support.text import path_argument, printable, shell_argument

MAX_REASON_LENGTH = 2000


class FailedSeed(NamedTuple):
    """One run. Its reason and its command are empty if the results do not have them."""

    seed: int
    why: str
    run: Path | None
    command: str


class FailedSeeds(NamedTuple):
    """The seeds of one variant, or of one cause, that have the same verdict."""

    verdict: str
    """Either "fail", "unknown" or "error"."""
    name: str
    seed_count: int
    seeds: Sequence[FailedSeed]
    """Fewer than `seed_count` if the comparison was stored without FAILED_SEEDS_FILE."""
    sweep_command: str = ""
    """Finds the missing seeds again."""


def seeds_of_sweep(document: SweepDocument, folder: Path) -> Iterator[FailedSeeds]:
    """Yield the groups of a sweep, whose runs are in RESULTS/EXPERIMENT."""
    groups: list[tuple[str, str, SeedGroup]] = [("fail", group["violates"], group) for group in document["groups"]]
    groups += [("error", group["cause"], group) for group in error_groups(document)]
    groups += [("unknown", group["cause"], group) for group in document["unknown"]]
    runs = _runs_of_sweep(document, folder, [group for _verdict, _name, group in groups]) if groups else {}
    for verdict, name, group in groups:
        seeds = []
        for seed in group["seeds"]:
            why = group["why"] if seed == group["seeds"][0] else ""
            command = _command(document["runtime"], seed, runs.get(seed), document.get("arguments", ()))
            seeds.append(FailedSeed(seed, printable(why, MAX_REASON_LENGTH), runs.get(seed), command))
        yield FailedSeeds(verdict, printable(name), group["count"], seeds)


def seeds_of_comparison(document: CompareDocument, folder: Path) -> Iterator[FailedSeeds]:
    """Yield the groups of the comparison in `folder`, variant by variant. Raises BadInput if a file is damaged."""
    file = safe_join(folder, FAILED_SEEDS_FILE)
    stored = validate_json(file, read_json(file), list[SeedsByVerdict]) if file.exists() else None
    for number, (name, column) in enumerate(zip(names_of(document), document["columns"], strict=True)):
        runs = runs_of_variant(folder, number)
        arguments = _arguments_of_variant(document, number, folder)
        by_verdict = _known_seeds(document, column, runs) if stored is None else stored[number]
        deaths = [SeedWithReason(seed=int(seed), why=why, claim=why) for seed, why in column["died"].items()]
        for verdict in ("fail", "error", "unknown"):
            known, count = by_verdict.get(verdict, []), column["verdicts"].get(verdict, 0)
            if verdict == "error":
                known, count = known + deaths, count + len(deaths)
            seeds = []
            for each in known:
                run = runs.get(each["seed"])
                command = _command(document["runtime"], each["seed"], run, arguments)
                seeds.append(FailedSeed(each["seed"], printable(each["why"], MAX_REASON_LENGTH), run, command))
            if count:
                yield FailedSeeds(verdict, name, count, seeds, _sweep_command(document, arguments))


def runs_of_variant(folder: Path, number: int) -> dict[int, Path]:
    """Return the recorded runs of a comparison's column by their seed. Those of simulations need `--html`."""
    experiments = [safe_join(folder, each.parent.name, each.name) for each in folder.glob(f"{number + 1}-*/*/")]
    return _by_seed([run for experiment in experiments for run in runs_of(experiment)])


def seed_of(run: Path) -> int | None:
    """Return the seed of a run without reading its logs."""
    match read_json(safe_join(run, RUN_FILE)):
        case {"seed": int(seed)}:
            return seed
    return None


def _runs_of_sweep(document: SweepDocument, folder: Path, groups: Sequence[SeedGroup]) -> dict[int, Path]:
    """Return the recorded runs by their seed. A simulated sweep has only its worst, and those that groups name."""
    runs = runs_of(folder)
    names = [run.name for run in runs]
    newest = document.get("newest_run")
    unnamed = []
    if document["runtime"] != "simulation" and newest in names:
        unnamed = [run for run in runs[: names.index(newest) + 1] if read_origin(run) is None]
    named = {Path(group["run"]).name for group in (*groups, document["worst"]) if group}
    return _by_seed([*unnamed, *(run for run in runs if run.name in named)])


def _by_seed(runs: Sequence[Path]) -> dict[int, Path]:
    """Return the last run of each seed."""
    return {seed: run for run in runs if (seed := seed_of(run)) is not None}


def _known_seeds(document: CompareDocument, column: ColumnSummary, runs: Mapping[int, Path]) -> SeedsByVerdict:
    """Return the seeds that the document and the recorded runs prove to have each verdict."""
    recorded = {seed: _verdict_of(run) for seed, run in runs.items()}
    all_seeds = range(document["first_seed"], document["first_seed"] + document["seeds"])
    by_verdict = {}
    for verdict, first in column["why"].items():
        seeds = [seed for seed in sorted(recorded) if recorded[seed] == verdict]
        if column["verdicts"][verdict] == len(all_seeds) and not document["is_interrupted"]:
            seeds = list(all_seeds)
        others = [SeedWithReason(seed=seed, why="", claim="") for seed in seeds if seed != first["seed"]]
        by_verdict[verdict] = [first, *others]
    return by_verdict


def _verdict_of(run: Path) -> str | None:
    match read_json(safe_join(run, VERDICT_FILE)):
        case {"verdict": str(verdict)}:
            return verdict
    return None


def _arguments_of_variant(document: CompareDocument, number: int, folder: Path) -> list[str]:
    """Return the last arguments of a command that runs a variant, or none if its file is not known."""
    origin, first_file = read_origin(folder), file_argument(folder)
    if origin is None or first_file is None:
        return []
    # The origin has the settings, the other files, and the runtime. Each file has an equal share of the columns.
    files = [first_file, *origin.options[len(origin.overrides) : -1]]
    file = files[number * len(files) // len(document["columns"])]
    arguments = []
    for override in mask(document["columns"][number]["set"]):
        arguments += ["--set", override]
    return [*arguments, path_argument(file)]


def _command(runtime: str, seed: int, run: Path | None, arguments: Sequence[str]) -> str:
    """Return the command that repeats a simulation. No seed repeats the timing of processes, so we show their run."""
    if run and (runtime != "simulation" or not arguments):
        return _command_line("report", run)
    if not arguments:
        return ""
    options = ["--simulate"] if runtime == "simulation" else []
    return _command_line("run", *options, "--seed", seed, *arguments)


def _sweep_command(document: CompareDocument, arguments: Sequence[str]) -> str:
    if document["runtime"] != "simulation" or not arguments:
        return ""
    seeds = ["--first-seed", document["first_seed"], "--seeds", document["seeds"]]
    return _command_line("sweep", "--html", *seeds, *arguments)


def _command_line(*words: object) -> str:
    return " ".join(["chaosctl", *map(shell_argument, words)])
