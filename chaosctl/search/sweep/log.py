"""Keeps the results of a sweep as they arrive, so that an interrupted sweep of simulations can be resumed."""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from chaosctl.analysis.history.files.folder import safe_join, write_text
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.recording.run_folder import source_digest
from chaosctl.search.seed_job import SeedResult
from chaosctl.search.swarm import fixed_keys_of
from chaosctl.search.sweep import SweepOptions
from chaosctl.support.error_messages import cannot_write
from chaosctl.support.text import safe_name

SEEDS_FILE = "seeds.jsonl"


class SeedsLog:
    """The log of one sweep below `results_folder`. It raises RunError if writing fails.

    Each line has one `SeedResult`, after a digest of everything else that it depends on: the experiment, chaosctl's
    code, and whether each seed draws its own faults. A sweep resumes only the lines with its own digest.
    A header would not do, because parallel sweeps of two variants append to the same file.
    """

    def __init__(self, results_folder: Path, experiment: Experiment, options: SweepOptions) -> None:
        self._path = safe_join(results_folder, safe_name(experiment.name), options.command, SEEDS_FILE)
        fixed_keys = fixed_keys_of(experiment) if options.is_exploration else None
        inputs = [source_digest(), fixed_keys, dump(experiment)]
        self._digest = sha256(msgspec.json.encode(inputs)).hexdigest()[:16]
        self.earlier_results = self._intact_results()

        # A sweep that was killed may have left half a line, which would spoil the next line that we append.
        # The rewrite drops such lines, and their seeds run again.
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise cannot_write(self._path, error) from error
        write_text(self._path, b"".join(map(self._line, self.earlier_results)).decode())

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
        # Keep one result per run, because two equal sweeps in parallel log each run twice.
        results = {}
        for line in lines:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                digest, result = msgspec.json.decode(line, type=tuple[str, SeedResult])
                if digest == self._digest:
                    results[result.seed, result.schedule] = result
        return list(results.values())

    def _line(self, result: SeedResult) -> bytes:
        return msgspec.json.encode([self._digest, result]) + b"\n"
