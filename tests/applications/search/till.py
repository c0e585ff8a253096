"""Starts `chaosctl` on planted_till.py, and finds the processes and files that a command has made."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from chaosctl.applications.records.exploration import read_search

CHAOSCTL = [sys.executable, "-m", "chaosctl"]

CAUSE = "POST /pay/*, doubled: bank"

TILL = f"""name = "till"
settle = "200ms"
recovery_timeout = "10s"
expect.matters = ["*"]
workload.scenario = ["sh", "-c", "curl -fsS -X POST $BASE_URL/pay/$CHAOSCTL_ID $BASE_URL/ship/$CHAOSCTL_ID"]

[system.services.bank]
start = [{json.dumps(sys.executable)}, "-S", "planted_till.py", "bank", "{{port:80}}"]
ready = "http://{{listen:80}}/"
stub = true

[system.services.api]
start = [{json.dumps(sys.executable)}, "-S", "planted_till.py", "api", "{{port:80}}"]
ready = "http://{{listen:80}}/"
environment.BANK = "{{bank:80}}"
"""


def write_till(**variables):
    shutil.copy(Path(__file__).with_name("planted_till.py"), ".")
    Path("till.toml").write_text(TILL + "".join(f'environment.{name} = "{text}"\n' for name, text in variables.items()))


def chaosctl(*arguments, **variables):
    command = [*CHAOSCTL, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ | variables)


@contextmanager
def exploring(*arguments):
    """Yield the process of a search. `result_of` waits for it."""
    command = [*CHAOSCTL, "explore", "till.toml", "--json", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_line(process, text):
    assert any(text in line for line in process.stderr), f"it has ended without saying {text!r}"


def result_of(process):
    output, errors = process.communicate()
    assert output, errors
    assert "Traceback" not in errors
    result = json.loads(output)
    assert process.returncode == result["exit_code"]
    return result


def explore(*arguments):
    with exploring(*arguments) as process:
        return result_of(process)


def assert_is_whole(result):
    """Assert that a search has found the planted bug and no other, and that each trial counts once."""
    assert (result["verdict"], result["gaps"]) == ("fail", []), result["why"]
    assert [(finding["cause"], bool(finding["file"])) for finding in result["findings"]] == [(CAUSE, True)]
    assert_each_trial_ran_once(result)


def assert_each_trial_ran_once(result):
    folder = Path(result["folder"])
    search = read_search(folder)
    names = [name for run in search.runs if not run.repeats for name in run.trials]
    assert sorted(names) == sorted(trial.name for trial in search.plan)
    assert list(folder.parent.glob("*Z-*")) == [folder] == [folder.with_name(os.readlink(folder.with_name("latest")))]
    assert len(list(folder.rglob("run.json"))) == len(search.runs)


def processes(word=""):
    """Return the other processes that work in this test's folder and have a word in their command, the oldest first."""
    found = []
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            if Path(process.cwd()).is_relative_to(Path.cwd()) and word in " ".join(process.cmdline()):
                found.append((process.create_time(), pid))
    return [pid for _started, pid in sorted(found) if pid != os.getpid()]


def instances():
    return processes("chaosctl.applications.search.instance")
