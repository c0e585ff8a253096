"""seeds.jsonl: the result of each seed of a sweep, appended as it arrives so that the sweep can be resumed.

The first line identifies the sweep by its experiment, a digest of the code, and the swarm flag. If any of them has
changed, the old results are discarded.
"""

from pathlib import Path

import msgspec

from chaosctl.errors import cannot_write
from chaosctl.history.folder import below, safe_name
from chaosctl.runner.source import source_digest
from chaosctl.search.trial import Result

SEEDS = "seeds.jsonl"


class SeedsLog:
    """The log of one sweep below `results`. Call `read` before `append`. Both raise RunError if writing fails."""

    def __init__(self, results: Path, experiment: str, text: str, *, swarm: bool) -> None:
        self.folder = below(results, safe_name(experiment), "sweep")
        self._path = below(self.folder, SEEDS)
        self._header = {"format": 1, "source": source_digest(), "swarm": swarm, "experiment": text}

    def read(self) -> list[Result]:
        """Return earlier results and prepare the file for appending. An incomplete last line is dropped."""
        try:
            lines = self._path.read_bytes().split(b"\n")[:-1]
        except FileNotFoundError:
            lines = []
        if not lines or _decode_or_none(lines[0]) != self._header:
            lines = [msgspec.json.encode(self._header)]
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            self._path.write_bytes(b"".join(line + b"\n" for line in lines))
        except OSError as error:
            raise cannot_write(self._path, error) from error
        return [msgspec.json.decode(line, type=Result) for line in lines[1:]]

    def append(self, result: Result) -> None:
        try:
            with self._path.open("ab") as file:
                file.write(msgspec.json.encode(result) + b"\n")
        except OSError as error:
            raise cannot_write(self._path, error) from error


def _decode_or_none(line: bytes) -> object:
    try:
        return msgspec.json.decode(line)
    except msgspec.DecodeError:
        return None
