"""seeds.jsonl: the result of each seed of a sweep, appended as it arrives so that the sweep can be resumed.

The first line identifies the sweep by its experiment, a digest of the code, and the swarm flag. If any of them has
changed, the old results are discarded.
"""

from contextlib import suppress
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
        """Return earlier results and prepare the file for appending. Damaged lines go, so their seeds run again."""
        results = self._intact_results()
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            self._path.write_bytes(b"".join(map(_line, [self._header, *results])))
        except OSError as error:
            raise cannot_write(self._path, error) from error
        return results

    def append(self, result: Result) -> None:
        try:
            with self._path.open("ab") as file:
                file.write(_line(result))
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def _intact_results(self) -> list[Result]:
        try:
            lines = self._path.read_bytes().splitlines(keepends=True)
        except OSError:
            return []  # The log only saves time. If its path is unusable, writing reports that.
        if not lines or lines[0] != _line(self._header):
            return []
        results = []
        for line in lines[1:]:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                results.append(msgspec.json.decode(line, type=Result))
        return results


def _line(content: object) -> bytes:
    return msgspec.json.encode(content) + b"\n"
