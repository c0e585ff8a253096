"""Runs the chaosctl CLI as a subprocess, and writes experiments for `misbehaving.py`."""

import json
import os
import subprocess
import sys
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from tests.conftest import HANGS
from tests.runtimes.leftovers import MARK

NODE = Path(__file__).with_name("misbehaving.py")


def experiment(habit: str, *arguments: str, more: str = "", **keys: object) -> str:
    """Return an experiment of two nodes with a habit; `keys` go into its main table or [system] (nodes, on_exit)."""
    system = {"nodes": 2, "command": [sys.executable, "-S", str(NODE), habit, *arguments]}
    table: dict[str, object] = {"name": habit or "polite", "duration": "300ms", "grace": "100ms", "seed": 1}
    table["recovery_timeout"] = "2s"
    for key, value in keys.items():
        (system if key in {"nodes", "on_exit", "command"} else table)[key] = value
    lines = [f"{key} = {json.dumps(value)}" for key, value in table.items()]
    lines += ["[system]", *(f"{key} = {json.dumps(value)}" for key, value in system.items())]
    lines += ["[workload]", 'kind = "echo"', "clients = 4", "rate = 100", 'timeout = "200ms"']
    lines += ["[expect]", 'checks = ["echo"]', more]
    return "\n".join(lines) + "\n"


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
            env=os.environ | {MARK: self.mark} | environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run `chaosctl ARGUMENTS` to completion, and kill it if it hangs."""
        process = self.start(*arguments, **environment)
        try:
            output, stderr = process.communicate(timeout=HANGS)
        finally:
            process.kill()
        return subprocess.CompletedProcess(arguments, process.returncode, output, stderr)

    def newest(self) -> Path:
        """Return the folder of the newest run."""
        return max((self.folder / "results").glob("*/*Z-*"), key=lambda path: path.stat().st_mtime_ns)
