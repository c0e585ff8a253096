"""The CI jobs of docs/ci.md work in a project that is not ours.

`run_action` stands in for GitHub. It runs the scripts of action.yml, and imitates the two actions that it uses.
"""

import os
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from chaosctl.cli.app import app
from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT, red_suites
from tests.cli.doc_commands import yaml_blocks

ROOT = Path(__file__).parents[2]
ACTION = yaml.safe_load((ROOT / "action.yml").read_text())
PAGE = ROOT / "docs/ci.md"

OFFLINE_PIP = {"PIP_NO_INDEX": "1", "PIP_NO_DEPS": "1", "PIP_IGNORE_INSTALLED": "1", "PIP_NO_BUILD_ISOLATION": "0"}
"""The new environment borrows our dependencies. pip reads the last variable inverted."""


def inputs_on(page):
    """Return what each job on a page passes to our action."""

    def find(node):
        if isinstance(node, dict) and node.get("uses") == "OWNER/chaosctl@main":
            yield node["with"]
        elif isinstance(node, dict | list):
            for child in node.values() if isinstance(node, dict) else node:
                yield from find(child)

    jobs = list(find(yaml_blocks(page)))
    for inputs in jobs:
        assert {"experiments"} <= inputs.keys() <= ACTION["inputs"].keys()
    return jobs


def run_action(inputs, project, temporary):
    """Return the finished process of each script, and the folder that would be uploaded."""
    context = {f"inputs.{name}": inputs.get(name, about.get("default")) for name, about in ACTION["inputs"].items()}
    environment = OFFLINE_PIP | {
        "PATH": os.defpath,
        "PYTHONPATH": str(Path(yaml.__file__).parents[1]),
        "RUNNER_TEMP": temporary,
        "GITHUB_ACTIONS": "true",
        "GITHUB_ACTION_PATH": ROOT,
        "GITHUB_WORKSPACE": project,
        "GITHUB_OUTPUT": temporary / "output",
        "GITHUB_STEP_SUMMARY": temporary / "summary",
    }

    def fill(text):
        return re.sub(r"\$\{\{ (\S+) }}", lambda match: context.get(match[1], ""), text)

    scripts, uploaded = [], None
    for step in ACTION["runs"]["steps"]:
        conditions = step.get("if", "").split(" && ")
        if "always()" not in conditions and any(script.returncode for script in scripts):
            continue
        if not all(context.get(name) for name in set(conditions) - {"always()", ""}):
            continue
        if "run" in step:
            (temporary / "output").write_text("")
            variables = environment | {name: fill(value) for name, value in step["env"].items()}
            shell = [step["shell"], "-eo", "pipefail", "-c", step["run"]]
            scripts.append(subprocess.run(shell, cwd=project, env=variables, capture_output=True, check=False))
            for name, value in re.findall(r"(\w+)=(.*)", (temporary / "output").read_text()):
                context[f"steps.{step['id']}.outputs.{name}"] = value
        elif step["uses"].startswith("actions/setup-python@"):
            context[f"steps.{step['id']}.outputs.python-path"] = sys.executable
        else:
            assert step["uses"].startswith("actions/upload-artifact@")
            uploaded = Path(fill(step["with"]["path"]).splitlines()[0])
    return scripts, uploaded


def write_experiments(folder):
    folder.mkdir(parents=True)
    (folder / "good.toml").write_text(PASSING_EXPERIMENT)
    (folder / "bad.toml").write_text(FAILING_EXPERIMENT)


@pytest.mark.conformance
@pytest.mark.processes
def test_the_github_job_fails_on_a_regression_and_still_uploads_the_reports(tmp_path):
    inputs = inputs_on(PAGE)[0] | {"options": "--simulate\n--set description=$(>injected)"}
    project = tmp_path / "their project"
    write_experiments(project / inputs["experiments"])

    scripts, uploaded = run_action(inputs, project, tmp_path)

    assert [script.returncode for script in scripts] == [0, 1, 0], [script.stderr for script in scripts]
    assert f"::error file={Path(inputs['experiments'], 'bad.toml')},line=7" in scripts[1].stderr.decode()
    assert "latency-p50" in (tmp_path / "summary").read_text()
    assert str(tmp_path) not in scripts[1].stdout.decode() + (tmp_path / "summary").read_text()
    assert red_suites(uploaded / "junit.xml") == [True, False]
    for name in ("good", "bad"):
        [page] = uploaded.glob(f"{name}/2*/report.html")
        assert str(page.relative_to(uploaded)) in (uploaded / "index.html").read_text()
        assert f"\n{name}," in (uploaded / "metrics.csv").read_text()
    assert {path.name for path in project.rglob("*") if path.is_file()} == {"good.toml", "bad.toml"}


@pytest.mark.processes
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("revision", "subject"),
    [("origin/main", "1"), ("main", "1"), ("v1", "1"), ("HEAD~1", "1"), ("--upload-pack=>run", ""), ("$(>run)", "")],
)
def test_the_action_fetches_the_old_version_into_a_shallow_clone(tmp_path, revision, subject):
    [fetch] = [step["run"] for step in ACTION["runs"]["steps"] if step.get("id") == "fetch"]
    clone = """
        git init -q -b main origin && cd origin && git config user.name test && git config user.email test@example.com
        git commit -q --allow-empty -m 1 && git tag v1 && git checkout -qb feature && git commit -q --allow-empty -m 2
        git clone -q --depth=1 "file://$PWD" ../clone && cd ../clone && touch "$GITHUB_OUTPUT"
    """
    show = """
        source "$GITHUB_OUTPUT"
        git log -1 --format=%s --end-of-options "${commit:-$CHAOS_FROM}" -- || true
    """
    environment = {"PATH": os.environ["PATH"], "CHAOS_FROM": revision, "GITHUB_OUTPUT": tmp_path / "output"}
    command = ["bash", "-eo", "pipefail", "-c", clone + fetch + show]
    assert subprocess.check_output(command, cwd=tmp_path, env=environment, text=True).strip() == subject
    assert list(tmp_path.rglob("run")) == []


def test_no_input_becomes_part_of_a_script():
    assert [step for step in ACTION["runs"]["steps"] if "${{" in step.get("run", "")] == []


def test_every_action_runs_on_node_24():
    first_versions = {"checkout": 5, "setup-python": 6, "upload-artifact": 6, "setup-micromamba": 3}
    for file in (ROOT / "action.yml", PAGE, *ROOT.glob(".github/workflows/*.yml")):
        for action, version in re.findall(r"uses: [\w-]+/([\w-]+)@v(\d+)", file.read_text("utf-8")):
            assert int(version) >= first_versions[action], (file.name, action)


def test_the_page_has_valid_jobs_and_every_input():
    _, with_database = inputs_on(PAGE)
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["optional-dependencies"]
    assert any(requirement.startswith("psycopg") for requirement in extras[with_database["extras"]])
    assert [name for name in ACTION["inputs"] if f"\n| `{name}` |" not in PAGE.read_text("utf-8")] == []


@pytest.mark.conformance
def test_gitlab_job_finds_its_junit_file():
    write_experiments(Path("chaos"))
    job = yaml_blocks(PAGE)[1]["chaos"]
    *_install, run = (shlex.split(line)[1:] for line in job["script"])
    assert CliRunner().invoke(app, [*run, "--simulate"]).exit_code == 1
    assert red_suites(job["artifacts"]["reports"]["junit"]) == [True, False]


@pytest.mark.processes
@pytest.mark.thorough
def test_the_bisect_recipe_blames_only_a_commit_with_exit_code_1(tmp_path):
    """Each commit has a stand-in for chaosctl with a fixed exit code. Three commits cannot be tested."""
    [recipe] = re.findall(r"```sh\n(git bisect start.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    history = """
        git init -q && git config user.name test && git config user.email test@example.com
        for code in 0 0 2 3 4 0 1 1; do
            printf '#!/bin/sh\\nexit %s\\n' $code > chaosctl && chmod +x chaosctl
            git add chaosctl && git commit -q --allow-empty -m "commit $((++number))"
        done
        git tag GOOD HEAD~7
    """
    environment = {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}", "HOME": tmp_path}
    command = ["bash", "-ec", history + recipe]
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
    assert re.search(r"is the first '?bad'? commit\n.*?\n    commit 7\n", output, re.DOTALL)
