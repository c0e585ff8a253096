"""An experiment and a seed give the same recording in every process, whatever its hash seed and earlier runs.

To compare Python versions too, tests/environments names another interpreter in CHAOSCTL_PYTHON.
"""

import hashlib
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from chaosctl.experiment.load import load_file
from chaosctl.experiment.pattern_model import PatternExperiment
from chaosctl.faults.row import encode_fault
from chaosctl.recording.files.recorder import Recorder
from chaosctl.runner.assembly import assemble
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.run import conduct
from chaosctl.runner.runtimes import watchdog
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated

TESTS = Path(__file__).parents[2]
LIBRARY = {  # As in conftest.py, which another version of Python can't import.
    f"{path.parent.name}/{path.stem}": path
    for folder in (TESTS.parent / "experiments", TESTS / "experiments")
    for path in sorted(folder.glob("*/*.toml"))
    if path.parent.name != "review"  # Only `compare` loads a design review.
}
SAMPLE_EXPERIMENTS = [  # Per pattern, one run with losses or crashes, and one with a pause or a partition.
    "raft-election/leader-crash",
    "raft-election/leader-pause",
    "paxos/all-crash",
    "paxos/minority-partition",
    "two-phase-commit/coordinator-crash",
    "two-phase-commit/partition",
]

SEED = 7
OTHER_PYTHON = os.environ.get("CHAOSCTL_PYTHON", "")


def digest(name: str, seed: int) -> str:
    """Run an experiment of the library, and return the hash of its recording."""
    experiment = load_file(LIBRARY[name], catalogue())
    assert experiment.system.pattern is not None
    plan = make_plan(experiment, seed)
    recorder = HashingRecorder()

    async def main(simulation: Simulation) -> None:
        await conduct(assemble(plan, simulation, recorder))

    run_simulated(seed, main, plan.subject.simulate_node)
    assert recorder.row_count > 20, f"{name}: nothing to compare"
    return recorder.hash.hexdigest()


class HashingRecorder(Recorder):
    """Hashes rows instead of keeping them."""

    def __init__(self) -> None:
        super().__init__(None, messages_wanted=True)
        self.hash = hashlib.sha256()
        self.row_count = 0
        self._encode = msgspec.json.Encoder(enc_hook=encode_fault).encode
        self.operation = self.event = self.message = self.fault = self.add_row  # type: ignore[method-assign, assignment]

    def add_row(self, row: object) -> None:
        self.row_count += 1
        self.hash.update(self._encode(row))


def digests_in_subprocess(names: list[str], seed: int, hash_seed: str, python: str = sys.executable) -> list[str]:
    """Return the digests that a new process computes, one after another."""
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    program = [python, __file__, str(seed), *names]
    result = subprocess.run(program, env=environment, capture_output=True, text=True, timeout=3600, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout.split()


@pytest.mark.conformance
def test_signals_do_not_affect_the_recording(monkeypatch: pytest.MonkeyPatch) -> None:
    without_signals = digest("multi-paxos/crash", SEED)
    monkeypatch.setattr(watchdog, "CHECK_INTERVAL_S", 0.001)  # The watchdog then signals hundreds of times.
    assert digest("multi-paxos/crash", SEED) == without_signals


@pytest.mark.conformance
def test_the_hash_seed_does_not_affect_the_recording() -> None:
    expected = [digest(name, SEED) for name in SAMPLE_EXPERIMENTS]
    assert digests_in_subprocess(SAMPLE_EXPERIMENTS, SEED, hash_seed="4294967295") == expected  # Ours is random.
    assert digest(SAMPLE_EXPERIMENTS[0], SEED + 1) != expected[0]


@pytest.mark.conformance
def test_earlier_runs_do_not_affect_the_recording() -> None:
    forwards = digests_in_subprocess(SAMPLE_EXPERIMENTS, SEED, hash_seed="0")
    backwards = digests_in_subprocess(SAMPLE_EXPERIMENTS[::-1], SEED, hash_seed="0")
    assert forwards == backwards[::-1]


@pytest.mark.thorough
@pytest.mark.skipif(not OTHER_PYTHON, reason="needs another Python: make release-check ONLY=environments/python")
def test_another_version_of_python_records_the_same_bytes() -> None:
    files = {name: load_file(path, catalogue()) for name, path in LIBRARY.items()}
    names = [
        name
        for name, file in files.items()
        if isinstance(file, PatternExperiment) and "simulation" in file.expect.runtimes
    ]
    digests = digests_in_subprocess(names, SEED, hash_seed="5", python=OTHER_PYTHON)
    assert dict(zip(names, digests, strict=True)) == {name: digest(name, SEED) for name in names}


if __name__ == "__main__":  # The program of `digests_in_subprocess`.
    for experiment_name in sys.argv[2:]:
        sys.stdout.write(f"{digest(experiment_name, int(sys.argv[1]))}\n")
