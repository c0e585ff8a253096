"""Runs chaosctl on real applications: a whole search, or one trial of an example."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.plan.trials import default_plan
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.stored_run import read_run
from tests.services.requests.experiments import EXAMPLES
from tests.services.servers.installed import require

CHAOSCTL = [sys.executable, "-m", "chaosctl"]


def run_chaosctl(*arguments):
    return subprocess.run([*CHAOSCTL, *arguments], capture_output=True, text=True, check=False)


def explore(*arguments):
    """Run `chaosctl explore`, and return its JSON result."""
    process = run_chaosctl("explore", "--json", *arguments)
    assert process.stdout, process.stderr
    return json.loads(process.stdout)


def hold(request, source, dest, label, **keys):
    kind = "race" if "against" in keys else "hold"
    return {"request": request, "kind": kind, "when": {"from": source, "to": dest, "message": label}, **keys}


LATE_WRITE = hold("POST /deposit", "api", "db", "UPDATE accounts", until="lock-expiry", against="itself")


def copy_example(name):
    require("postgresql", "redis")
    shutil.copytree(EXAMPLES / name, ".", dirs_exist_ok=True, ignore=shutil.ignore_patterns("results"))


def run_trial(application, fault, exit_code, *settings):
    """Run one trial, which the default plan must have, and return what its check says."""
    lines = [f'name = "{application}"', f'application = "{application}.toml"', f"set = {toml_text(list(settings))}"]
    lines += ["[[trials]]", *(f"{key} = {toml_text(value)}" for key, value in fault.items())]
    Path("trial.toml").write_text("\n".join(lines))
    process = run_chaosctl("run", "trial.toml")
    assert process.returncode == exit_code, process.stdout + process.stderr

    run = read_run(Path("results", application, "latest").resolve())
    reference, _ = judge_trials(run.recording, [])
    planned = [as_written(trial.fault) for trial in default_plan(reference.warm_up, reference.warm_up.requests)]
    for each in planned:
        each.get("when", {}).pop("with_id", None)
    assert fault in planned
    check = run.verdict.checks["changes"]
    return " ".join([check.why, *(evidence.text for evidence in check.evidence)])
