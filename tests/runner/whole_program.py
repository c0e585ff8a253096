"""Runs the chaosctl CLI as a subprocess, and writes experiments for `misbehaving.py`."""

import json
import os
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.files.verdict_document import VerdictDocument
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.leftovers import MARK_VARIABLE

NODE_PROGRAM = Path(__file__).with_name("misbehaving.py")


PARALLEL_RUNS = 4
"""Can exceed the number of cores, because runs mostly wait."""

ALWAYS_SERVES = {
    *("correct", "forward", "leave-child", "long-line", "malformed", "nest", "wrong"),
    *("burst", "flood", "unknown-dest"),
}
"""Behaviours that serve every request."""

ALWAYS_ANSWERS = ALWAYS_SERVES | {"answer-nothing", "answer-wrong-type"}
"""Behaviours that answer every request, if only with nonsense."""

LONG_TIMEOUT = "30s"
SHORT_TIMEOUT = "1s"
"""For runs in which requests get no answer. The others take a millisecond."""
SHORT_RECOVERY_TIMEOUT = "2s"


def echo_experiment(
    behaviour: str,
    *arguments: str,
    nodes: int = 2,
    command: list[str] | None = None,
    on_exit: str | None = None,
    duration: str = "300ms",
    grace: str = "100ms",
    recovery_timeout: str | None = None,
    more: str = "",
) -> str:
    """Return the TOML of an echo experiment on `misbehaving.py`, followed by the TOML in `more`."""
    command = command or [sys.executable, "-S", str(NODE_PROGRAM), behaviour, *arguments]
    exit_policy = f'on_exit = "{on_exit}"' if on_exit else ""
    # A long timeout costs nothing if every request is answered. `more` may add a fault that prevents this.
    timeout = LONG_TIMEOUT if behaviour in ALWAYS_ANSWERS and not more else SHORT_TIMEOUT
    if recovery_timeout is None:
        recovery_timeout = LONG_TIMEOUT if behaviour in ALWAYS_SERVES else SHORT_RECOVERY_TIMEOUT
    return f"""\
name = "{behaviour}"
duration = "{duration}"
grace = "{grace}"
recovery_timeout = "{recovery_timeout}"
seed = 1
[system]
nodes = {nodes}
command = {json.dumps(command)}
{exit_policy}
[workload]
kind = "echo"
clients = 4
rate = 100
timeout = "{timeout}"
[expect]
checks = ["echo"]
{more}
"""


@dataclass
class Program:
    """The CLI in its own folder. Every process that it starts has `mark` in its environment."""

    folder: Path
    mark: str = field(default_factory=lambda: uuid.uuid4().hex)

    def write(self, text: str, name: str = "it.toml") -> str:
        """Write an experiment file, and return its name."""
        (self.folder / name).write_text(text, encoding="utf-8")
        return name

    def start(self, *arguments: str, **environment: str) -> subprocess.Popen[str]:
        """Start `chaosctl ARGUMENTS`, its output piped."""
        return subprocess.Popen(
            [sys.executable, "-m", "chaosctl", *arguments],
            cwd=self.folder,
            env=os.environ | {MARK_VARIABLE: self.mark} | environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run `chaosctl ARGUMENTS` to completion, and kill it if it hangs."""
        process = self.start(*arguments, **environment)
        try:
            output, stderr = process.communicate(timeout=HANG_TIMEOUT_S)
        finally:
            process.kill()
        return subprocess.CompletedProcess(arguments, process.returncode, output, stderr)

    def verdict_of(self, command: str, *arguments: str) -> VerdictDocument:
        """Run `chaosctl run` or `chaosctl test`, and return the verdict."""
        result = self.run(command, "--json", *arguments)
        assert result.stdout, result.stderr
        return read_run(self.folder / json.loads(result.stdout)["folder"]).verdict

    def run_all(self, files: list[Path]) -> dict[Path, VerdictDocument]:
        """Run experiments in parallel, and return their verdicts."""
        with ThreadPoolExecutor(PARALLEL_RUNS) as pool:
            return dict(zip(files, pool.map(lambda file: self.verdict_of("run", str(file)), files), strict=True))

    def newest(self) -> Path:
        """Return the folder of the newest run."""
        return max((self.folder / "results").glob("*/*Z-*"), key=lambda path: path.stat().st_mtime_ns)
