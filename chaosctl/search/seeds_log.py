"""seeds.jsonl: the result of each seed of a sweep, appended as it arrives so that the sweep can be resumed.

A sweep runs one experiment with many seeds. Each line has one `SeedResult`, after a digest of everything else that it
depends on: the experiment, chaosctl's code, and whether each seed draws its own faults (`swarm`). A sweep resumes only
the lines with its own digest. A header would not do, because parallel sweeps of two variants append to the same file.
"""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from chaosctl.analysis.history.files.folder import safe_join, safe_name, write_text
from chaosctl.runner.recording.source import source_digest
from chaosctl.search.seed_job import SeedResult
from chaosctl.support.error_messages import cannot_write

SEEDS_FILE = "seeds.jsonl"


class SeedsLog:
    """The log of one sweep below `results`. Call `resume` before `append`. Both raise RunError if writing fails."""

    def __init__(self, results: Path, experiment_name: str, experiment_toml: str, *, swarm: bool) -> None:
        self.folder = safe_join(results, safe_name(experiment_name), "sweep")
        self._path = safe_join(self.folder, SEEDS_FILE)
        self._digest = sha256(msgspec.json.encode([source_digest(), swarm, experiment_toml])).hexdigest()[:16]

    def resume(self) -> list[SeedResult]:
        """Return the results of an earlier sweep, and rewrite the file with only those.

        A sweep that was killed may have left half a line, which would spoil the next line that we append. The rewrite
        drops such lines, and their seeds run again.
        """
        results = self._intact_results()
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise cannot_write(self._path, error) from error
        write_text(self._path, b"".join(map(self._line, results)).decode())
        return results

    def append(self, result: SeedResult) -> None:
        try:
            with self._path.open("ab") as file:
                file.write(self._line(result))
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def _intact_results(self) -> list[SeedResult]:
        try:
            lines = self._path.read_bytes().splitlines(keepends=True)
        except OSError:
            return []  # The log only saves time. If its path is unusable, writing reports that.
        results = {}  # By seed: two equal sweeps in parallel both log each one.
        for line in lines:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                digest, result = msgspec.json.decode(line, type=tuple[str, SeedResult])
                if digest == self._digest:
                    results[result.seed] = result
        return list(results.values())

    def _line(self, result: SeedResult) -> bytes:
        return msgspec.json.encode([self._digest, result]) + b"\n"
