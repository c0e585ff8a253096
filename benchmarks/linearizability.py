"""Is the linearizability check as fast as Porcupine?

Both check the histories that Porcupine ships. Porcupine runs its own tests of them, unchanged, so it uses its own
parsers and models. We compare the CPU time of whole processes, including their start and the parsing. They take turns,
so that a busy machine slows both.

This needs Go, and a clone of https://github.com/anishathalye/porcupine in the folder that $PORCUPINE names.
"""

import os
import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from benchmarks.rows import Row, Size
from chaosctl.support.errors import ExitCode

ROUNDS = {Size.TINY: 1, Size.NORMAL: 3, Size.LONG: 9}


@dataclass(frozen=True)
class Histories:
    """Files in Porcupine's folder test_data, and its tests that check one of them each."""

    name: str
    glob: str
    tests_regex: str
    exit_code: ExitCode
    """What `chaosctl check` must say of them."""


HISTORIES = (
    Histories("Jepsen's logs of etcd", "jepsen/etcd_*.log", r"^TestEtcdJepsen\d+$", ExitCode.REGRESSED),
    Histories("c50-ok", "kv/c50-ok.txt", "^TestKv50ClientsOk$", ExitCode.PASSED),
    Histories("c50-bad", "kv/c50-bad.txt", "^TestKv50ClientsBad$", ExitCode.REGRESSED),
)


@dataclass(frozen=True)
class Porcupine:
    """A clone of Porcupine with its compiled tests."""

    clone: Path
    program: Path
    version: str


def measure(size: Size) -> Iterator[Row]:
    clone = os.environ.get("PORCUPINE")
    if not clone or not shutil.which("go"):
        yield Row("CPU against Porcupine", None, at_most=1, note="needs Go, and a clone of Porcupine in `$PORCUPINE`")
        return
    with tempfile.TemporaryDirectory() as folder:
        porcupine = _build(Path(clone).resolve(), Path(folder) / "porcupine.test")
        for histories in HISTORIES:
            yield _compare(porcupine, histories, ROUNDS[size])


def _build(clone: Path, program: Path) -> Porcupine:
    subprocess.run(["go", "test", "-c", "-o", program], cwd=clone, check=True)
    version = subprocess.check_output(["git", "describe", "--tags", "--always"], cwd=clone, text=True)
    return Porcupine(clone, program, version.strip())


def _compare(porcupine: Porcupine, histories: Histories, rounds: int) -> Row:
    # One log is empty because etcd did not start. Porcupine has no test for it.
    files = sorted(file for file in (porcupine.clone / "test_data").glob(histories.glob) if file.stat().st_size)
    tests = subprocess.check_output([porcupine.program, "-test.list", histories.tests_regex]).split()
    assert len(files) == len(tests) > 0, f"{histories.name}: {len(files)} files, but {len(tests)} tests of Porcupine"

    ours_s, theirs_s = [], []
    for _ in range(rounds):
        ours_s.append(_cpu_s([sys.executable, "-m", "chaosctl", "check", *files], porcupine.clone, histories.exit_code))
        theirs_s.append(_cpu_s([porcupine.program, "-test.run", histories.tests_regex], porcupine.clone, exit_code=0))
    ours, theirs = median(ours_s), median(theirs_s)
    note = f"chaosctl {ours:.2f} s, Porcupine {porcupine.version} {theirs:.2f} s"
    return Row(f"{histories.name}: CPU against Porcupine", ours / theirs, "times", at_most=1, note=note)


def _cpu_s(command: Sequence[str | Path], folder: Path, exit_code: int) -> float:
    """Run a command that must end with `exit_code`, and return the CPU time of all its threads."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, cwd=folder, stdout=subprocess.DEVNULL, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert done.returncode == exit_code, f"{command[0]} ended with {done.returncode}, expected {exit_code}"
    return (after.ru_utime - before.ru_utime) + (after.ru_stime - before.ru_stime)
