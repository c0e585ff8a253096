"""seeds.jsonl: the result of each seed of a sweep, appended as it arrives so that the sweep can be resumed.

A sweep runs one experiment with many seeds. The first line of the file has everything else that the results depend on:
the experiment, a digest of chaosctl's code, and whether each seed draws its own faults (`swarm`). If any of these has
changed, the old results are discarded. Each further line is one `SeedResult`.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from chaosctl.error_messages import cannot_write
from chaosctl.history.folder import safe_join, safe_name
from chaosctl.runner.source import source_digest
from chaosctl.search.seed_job import SeedResult

SEEDS_FILE = "seeds.jsonl"

FORMAT_VERSION = 1


class SeedsLog:
    """The log of one sweep below `results`. Call `resume` before `append`. Both raise RunError if writing fails."""

    def __init__(self, results: Path, experiment_name: str, experiment_toml: str, *, swarm: bool) -> None:
        self.folder = safe_join(results, safe_name(experiment_name), "sweep")
        self._path = safe_join(self.folder, SEEDS_FILE)
        self._header = {
            "format": FORMAT_VERSION,
            "source": source_digest(),
            "swarm": swarm,
            "experiment": experiment_toml,
        }

    def resume(self) -> list[SeedResult]:
        """Return the results of an earlier sweep, and rewrite the file with only those.

        A sweep that was killed may have left half a line, which would spoil the next line that we append. The rewrite
        drops such lines, and their seeds run again.
        """
        results = self._intact_results()
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            self._path.write_bytes(b"".join(map(_json_line, [self._header, *results])))
        except OSError as error:
            raise cannot_write(self._path, error) from error
        return results

    def append(self, result: SeedResult) -> None:
        try:
            with self._path.open("ab") as file:
                file.write(_json_line(result))
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def _intact_results(self) -> list[SeedResult]:
        try:
            lines = self._path.read_bytes().splitlines(keepends=True)
        except OSError:
            return []  # The log only saves time. If its path is unusable, writing reports that.
        if not lines or lines[0] != _json_line(self._header):
            return []
        results = []
        for line in lines[1:]:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                results.append(msgspec.json.decode(line, type=SeedResult))
        return results


def _json_line(content: object) -> bytes:
    return msgspec.json.encode(content) + b"\n"
