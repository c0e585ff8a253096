"""Keeps the results of a sweep as they arrive, so that an interrupted sweep of simulations can be resumed."""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.files.folder import safe_join
from chaosctl.search.seed_job import SeedResult
from chaosctl.search.swarm import fixed_keys_of
from chaosctl.search.sweep import SweepOptions
from chaosctl.support.error_messages import cannot_write
from chaosctl.support.source import source_digest
from chaosctl.support.text import safe_name


class SeedsLog:
    """The log of one sweep below `results_folder`. It raises RunError if writing fails.

    Each line has one `SeedResult`. The name of the file has a digest of the experiment, the options and chaosctl's
    code, so only the same command finds it again. The digest cannot cover the data and libraries that the user's code
    reads, which is why a sweep that has ended must `delete` its log.
    """

    def __init__(self, results_folder: Path, experiment: Experiment, options: SweepOptions) -> None:
        fixed_keys = fixed_keys_of(experiment) if options.is_exploration else None
        inputs = [source_digest(), fixed_keys, dump(experiment), options]
        digest = sha256(msgspec.json.encode(inputs)).hexdigest()[:16]
        self._path = safe_join(results_folder, safe_name(experiment.name), options.command, f"seeds-{digest}.jsonl")
        self.earlier_results = self._intact_results()
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def append(self, result: SeedResult) -> None:
        try:
            with self._path.open("ab") as file:
                # The line break comes first, because a sweep that was killed may have left half a line.
                file.write(b"\n" + msgspec.json.encode(result))
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def delete(self) -> None:
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def _intact_results(self) -> list[SeedResult]:
        try:
            lines = self._path.read_bytes().splitlines()
        except OSError:
            return []  # The log only saves time. If its path is unusable, writing reports that.
        # Keep one result per run, because two equal sweeps in parallel log each run twice.
        results = {}
        for line in lines:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                result = msgspec.json.decode(line, type=SeedResult)
                results[result.seed, result.schedule] = result
        return list(results.values())
