"""The experiment file of a game, which is written anew for each list of moves."""

import re
from collections.abc import Iterator
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.toml.overrides import parse_path
from chaosctl.experiment.values import TomlTable
from chaosctl.play.moves import MoveTables, time_text
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import plan_of
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput
from chaosctl.support.text import safe_name

RATE = 10
"""Operations per second. At this rate, the eye can follow them, and a simulation soon catches up after a move."""

KEYS_OF_LOAD = ("arrivals", "retries", "backoff", "burst", "regions")
"""The keys of `[workload]` that a file with a script cannot have."""


@dataclass
class GameFile:
    """The part of the file that does not depend on the moves, and where the file will be saved."""

    path: Path
    original_stem: str
    """What the file is named after: "raft" for raft-played.toml."""
    is_simulated: bool
    document: TomlTable
    opening: tuple[TomlTable, ...] = ()
    """The entries with which the script begins, in a game that has had no load (`Challenge.opening`)."""

    @property
    def has_thresholds(self) -> bool:
        return bool(self.document.get("expect", {}).get("thresholds"))

    def turn_load_on(self) -> None:
        workload = self.document.setdefault("workload", {})
        workload["rate"] = workload.get("rate") or RATE

    def copy(self) -> "GameFile":
        return replace(self, document=deepcopy(self.document))

    def plan_until(self, end_ns: int, tables: MoveTables) -> Plan:
        """Return the plan of the file with this `duration` and these tables."""
        return self.plan_of_text(self.text(end_ns, tables))

    def plan_of_text(self, text: str) -> Plan:
        return plan_of(load(text, catalogue(), file=str(self.path)), self.path, seed=None, simulate=self.is_simulated)

    def save(self, end_ns: int, tables: MoveTables) -> None:
        """Write the file under an unused name, which becomes its `path`. Raises RunError on failure."""
        folder = self.path.parent
        with converting_errors(folder=folder):
            for path in paths_for_saving(folder, self.original_stem):
                with suppress(FileExistsError), path.open("x", encoding="utf-8") as output:
                    self.path = path  # First, because the text names its file.
                    output.write(self.text(end_ns, tables))
                    return

    def text(self, end_ns: int, tables: MoveTables) -> str:
        """Return the text of the experiment file.

        Thresholds that cannot be measured with these moves are left out, and the file's `description` names them.
        """
        head = {"name": safe_name(self.path.stem), "description": "Played by hand.", "duration": time_text(end_ns)}
        document: dict[str, Any] = head | self.document | {"faults": tables.faults}
        if tables.script is not None:
            workload = {key: value for key, value in document.get("workload", {}).items() if key not in KEYS_OF_LOAD}
            document["workload"] = workload | {"rate": 0}
            has_had_load = workload.get("rate") != 0
            if script := tables.script if has_had_load else [*self.opening, *tables.script]:
                document["workload"]["script"] = script
        if unmeasurable := self._unmeasurable_thresholds(document):
            kept = [threshold for threshold in document["expect"]["thresholds"] if threshold not in unmeasurable]
            names = dict.fromkeys(each if isinstance(each, str) else each["metric"] for each in unmeasurable)
            document["expect"] = document["expect"] | {"thresholds": kept}
            document["description"] += f" The moves cannot measure a threshold on {', '.join(names)}."
        return dump_tables(document)

    def _unmeasurable_thresholds(self, document: dict[str, Any]) -> list[Any]:
        """Return the thresholds in `document` that the loader rejects.

        The loader accepted them in the original file, so they must depend on a fault that the player has not made.
        """
        refused = []
        try:
            if self.has_thresholds:
                load(dump_tables(document), catalogue(), file=str(self.path))
        except BadInput as error:
            for diagnostic in error.diagnostics:
                match parse_path(diagnostic.path):
                    case ("expect", "thresholds", int() as number, *_):
                        refused.append(document["expect"]["thresholds"][number])
        return refused


def paths_for_saving(folder: Path, original_stem: str) -> Iterator[Path]:
    """Yield raft-played.toml, raft-played-2.toml and so on, also if the original is itself a saved game."""
    stem = re.sub(r"-played(-\d+)?$", "", original_stem)
    yield folder / f"{stem}-played.toml"
    for number in count(2):
        yield folder / f"{stem}-played-{number}.toml"
