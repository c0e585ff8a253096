"""Creates the folder of a run and writes its experiment, run.json, metrics and verdict.

The `Recorder` writes the logs. `history/folder.py` defines the layout.
"""

import platform
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal

import msgspec
import trio

from chaosctl import __version__
from chaosctl.error_messages import cannot_write, converting_errors
from chaosctl.errors import USER_ERROR_PREFIX, RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.service import transport_of
from chaosctl.history import folder
from chaosctl.history.event_types.runner import Died, NoInitOk
from chaosctl.history.findings import VerdictDocument
from chaosctl.history.measurements import RunMetrics
from chaosctl.history.recorder import Recorder
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunStatus
from chaosctl.runner.source import source_digest
from chaosctl.runner.trust import trust
from chaosctl.text import printable

MAX_STDERR_LINES = 5
"""Lines of a failed node's stderr that a run error quotes."""

MAX_STDERR_LINE_CHARS = 300


class RunFolder:
    """A new folder below `results`. Raises RunError if it cannot be written.

    run.json exists from the start, marked incomplete, so even a killed run can be read.
    """

    def __init__(
        self, plan: Plan, results: Path, runtime: Literal["processes", "simulation"], slowdown: float = 1.0
    ) -> None:
        self._plan = plan
        self._runtime = runtime
        self._slowdown = slowdown
        self._tested_versions = {"system": plan.system_class.version()} if plan.system_class else {}
        if code := plan.experiment.code:
            self._tested_versions["your code"] = code.digest
            trust(code)
        self.is_simulated = runtime == "simulation"

        started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.path = folder.create_run_folder(results, plan.experiment.name, plan.seed, started)
        try:
            (self.path / folder.EXPERIMENT_FILE).write_text(dump(plan.experiment), encoding="utf-8")
            for node in plan.nodes:
                Path(self.data_directory(node)).mkdir(parents=True)
        except OSError as error:
            raise cannot_write(self.path, error) from error
        self.write_status(RunStatus())

    def data_directory(self, node: str) -> str:
        """Return an absolute path, because each node has its own working directory."""
        return str((self.path / "nodes" / node / "data").absolute())

    def write_status(self, status: RunStatus) -> None:
        """Write run.json and the stderr of simulated nodes."""
        info = self._plan.run_info(status.load_end_ns, status.end_ns, is_simulated=self.is_simulated)
        content = {
            "format": folder.FORMAT_VERSION,
            "experiment": self._plan.experiment.name,
            "seed": self._plan.seed,
            "runtime": self._runtime,
            "slowdown": self._slowdown,
            "mechanism": transport_of(self._plan.experiment),
            "complete": status.complete,
            "interrupted": status.interrupted,
            "declared": msgspec.to_builtins(info),
            "problems": status.problems,
            "versions": {
                "chaosctl": __version__,
                "source": source_digest(),
                "python": platform.python_version(),
                "trio": trio.__version__,
                **self._tested_versions,
            },
            "machine": {
                "system": platform.system(),
                "machine": platform.machine(),
                "implementation": sys.implementation.name,
            },
        }
        folder.write_json(self.path / folder.RUN_FILE, content)
        for node, text in status.stderr.items():
            self._stderr_log(node).write_text(text, encoding="utf-8")

    def write_findings(self, metrics: RunMetrics, verdict: VerdictDocument) -> None:
        """Write metrics.json and verdict.json."""
        folder.write_json(self.path / folder.METRICS_FILE, metrics.as_json())
        folder.write_json(self.path / folder.VERDICT_FILE, verdict)

    @contextmanager
    def saving_on_error(self, recorder: Recorder, status: RunStatus) -> Iterator[None]:
        """Keep the partial run readable if the block fails, and raise a RunError that says where it is."""
        try:
            with converting_errors(folder=self.path):
                yield
        except RunError as error:
            with suppress(RunError):  # If the disk is full, the first error already says so.
                recorder.close()
                self.write_status(status)
            lines = [str(error)]
            if USER_ERROR_PREFIX not in str(error):  # Each node's stderr would only repeat that error.
                lines += self._stderr_tail(status)
            lines.append(f"the incomplete run is in {self.path}")
            raise RunError("\n".join(lines)) from error

    def _stderr_tail(self, status: RunStatus) -> Iterator[str]:
        """Yield the last stderr lines of each node that exited on its own or did not answer init."""
        for node, problems in status.problems.items():
            if problems.keys() & {Died.event_name(), NoInitOk.event_name()}:
                lines = folder.read_log_tail(self._stderr_log(node))
                for line in lines[-MAX_STDERR_LINES:]:
                    yield f"{node}: {printable(line, MAX_STDERR_LINE_CHARS)}"

    def _stderr_log(self, node: str) -> Path:
        return self.path / "nodes" / node / "stderr.log"
