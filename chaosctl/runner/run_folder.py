"""Creates the folder of a run and writes its experiment, run.json, metrics and verdict.

The `Recorder` writes the logs. `history/folder.py` defines the layout and reads it back.
"""

import platform
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import trio

from chaosctl import __version__
from chaosctl.errors import OWN_ERROR, RunError, cannot_write, explained
from chaosctl.experiment.dump import dump
from chaosctl.experiment.service import mechanism
from chaosctl.history import folder
from chaosctl.history.measurements import RunMetrics
from chaosctl.history.recorder import Recorder
from chaosctl.runner.plan import Plan
from chaosctl.runner.source import source_digest
from chaosctl.runner.trust import trust
from chaosctl.text import printable
from chaosctl.verdict.decide import RunVerdict

MAX_STDERR_LINES = 5
"""Lines of a failed node's stderr that a run error quotes."""

MAX_STDERR_LINE_CHARS = 300


class Ending(msgspec.Struct):
    """How far a run got. It is updated in place, so it survives an error or an interrupt."""

    load_end_ns: int = 0
    """Run time at which the faults ended."""
    end_ns: int = 0
    """Run time at which the grace period ended."""
    problems: dict[str, dict[str, int]] = msgspec.field(default_factory=dict)
    """Counts by node and by kind of problem."""
    stderr: dict[str, str] = msgspec.field(default_factory=dict)
    """Output of simulated nodes. Real nodes write their own log files."""
    complete: bool = False
    interrupted: bool = False


class RunFolder:
    """A new folder below `results`. Raises RunError if it cannot be written.

    run.json exists from the start, marked incomplete, so even a killed run can be read.
    """

    def __init__(self, plan: Plan, results: Path, runtime: str, slowdown: float = 1.0) -> None:
        self._plan = plan
        self._runtime = runtime
        self._slowdown = slowdown
        self._tested_versions = {"system": plan.system_class.version()} if plan.system_class else {}
        if code := plan.experiment.code:
            self._tested_versions["your code"] = code.digest
            trust(code)
        self.is_simulated = runtime == "simulation"
        started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.path = folder.create(results, plan.experiment.name, plan.seed, started)
        try:
            (self.path / folder.EXPERIMENT).write_text(dump(plan.experiment), encoding="utf-8")
            for node in plan.nodes:
                Path(self.data_directory(node)).mkdir(parents=True)
        except OSError as error:
            raise cannot_write(self.path, error) from error
        self.write_ending(Ending())

    def data_directory(self, node: str) -> str:
        """Return an absolute path, because each node has its own working directory."""
        return str((self.path / "nodes" / node / "data").absolute())

    def write_ending(self, ending: Ending) -> None:
        """Write run.json and the stderr of simulated nodes."""
        info = self._plan.run_info(ending.load_end_ns, ending.end_ns, is_simulated=self.is_simulated)
        content = {
            "format": folder.FORMAT,
            "experiment": self._plan.experiment.name,
            "seed": self._plan.seed,
            "runtime": self._runtime,
            "slowdown": self._slowdown,
            "mechanism": mechanism(self._plan.experiment),
            "complete": ending.complete,
            "interrupted": ending.interrupted,
            "declared": msgspec.to_builtins(info),
            "problems": ending.problems,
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
        folder.write_json(self.path / folder.RUN, content)
        for node, text in ending.stderr.items():
            (self.path / "nodes" / node / "stderr.log").write_text(text, encoding="utf-8")

    def write_findings(self, metrics: RunMetrics, verdict: RunVerdict) -> None:
        """Write metrics.json and verdict.json."""
        folder.write_json(self.path / folder.METRICS, metrics.as_json())
        folder.write_json(self.path / folder.VERDICT, verdict)

    @contextmanager
    def saving_on_error(self, recorder: Recorder, ending: Ending) -> Iterator[None]:
        """Keep the partial run readable if the block fails, and raise a RunError that says where it is."""
        try:
            with explained(folder=self.path):
                yield
        except RunError as error:
            with suppress(RunError):  # If the disk is full, the first error already says so.
                recorder.close()
                self.write_ending(ending)
            tail = () if OWN_ERROR in str(error) else self._stderr_tail(ending)  # It would repeat that for each node.
            lines = [str(error), *tail, f"the incomplete run is in {self.path}"]
            raise RunError("\n".join(lines)) from error

    def _stderr_tail(self, ending: Ending) -> Iterator[str]:
        """Yield the last stderr lines of each node that exited on its own or did not answer init."""
        for node, problems in ending.problems.items():
            if problems.keys() & {"died", "no-init-ok"}:
                lines = folder.last_lines(self.path / "nodes" / node / "stderr.log")
                for line in lines[-MAX_STDERR_LINES:]:
                    yield f"{node}: {printable(line, MAX_STDERR_LINE_CHARS)}"
