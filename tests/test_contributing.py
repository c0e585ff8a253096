"""A contributor who follows CONTRIBUTING.md gets what it says."""

import re
import shlex
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent

pytestmark = [pytest.mark.conformance, pytest.mark.processes]


def test_the_steps_for_a_check_work_in_a_copy_of_the_checkout(tmp_path, monkeypatch):
    for folder in ("chaosctl", "docs", "examples", "experiments", "schemas", "scripts", "tests"):
        shutil.copytree(ROOT / folder, folder)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    section = (ROOT / "CONTRIBUTING.md").read_text("utf-8").partition("## Add a check")[2].partition("\n## ")[0]

    for file, code in re.findall(r"```python\n +# (\S+)\n(.*?)```", section, re.DOTALL):
        Path(file).write_text(textwrap.dedent(code), "utf-8")
    [(entry, file)] = re.findall(r"Add `(.+)` to `CHECKS` in `(.+)`", section)
    registry = Path(file)
    registry.write_text(re.sub(r"\nCHECKS\b.*\{", rf"\g<0>{entry},", registry.read_text("utf-8")), "utf-8")

    for program, arguments in re.findall(r"^    \.venv/bin/(\w+) (.+)", section, re.MULTILINE):
        command = [Path(sys.executable).with_name(program), *shlex.split(arguments)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
    assert "test_null_ids.py" in result.stdout
    assert "### no-null-ids" in Path("docs/reference/checks.md").read_text("utf-8")
