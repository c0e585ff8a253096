"""Many seeds of one experiment: what fails, how often, and what the absence of failures proves."""

from pathlib import Path
from typing import Any

import msgspec

from chaosctl.errors import cannot_write
from chaosctl.history.folder import below, safe_name
from chaosctl.runner.run import source_digest
from chaosctl.search.trial import Result

SEEDS = "seeds.jsonl"


class SeedsLog:
    """The results of one sweep below `results`, read at first and then added to; raises RunError where it can't be."""

    def __init__(self, results: Path, experiment: str, text: str, *, swarm: bool) -> None:
        self.folder = below(results, safe_name(experiment), "sweep")
        self._path = below(self.folder, SEEDS)
        self._head = {"format": 1, "source": source_digest(), "swarm": swarm, "experiment": text}

    def read(self) -> list[Result]:
        """Return the results of earlier sittings; a last line that was cut short is forgotten, its seed runs again."""
        try:
            lines = self._path.read_bytes().split(b"\n")[:-1]
        except FileNotFoundError:
            lines = []
        if not lines or _decoded(lines[0]) != self._head:
            lines = [msgspec.json.encode(self._head)]
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            self._path.write_bytes(b"".join(line + b"\n" for line in lines))
        except OSError as error:
            raise cannot_write(self._path, error) from error
        return [msgspec.json.decode(line, type=Result) for line in lines[1:]]

    def append(self, result: Result) -> None:
        """Write one result."""
        try:
            with self._path.open("ab") as file:
                file.write(msgspec.json.encode(result) + b"\n")
        except OSError as error:
            raise cannot_write(self._path, error) from error


def _decoded(line: bytes) -> Any:
    try:
        return msgspec.json.decode(line)
    except msgspec.DecodeError:
        return None
