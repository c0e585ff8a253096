"""A kind of subject that chaosctl does not ship, made of this module and one line in the registry."""

import json
import sys

import pytest
from typer.testing import CliRunner

from chaosctl import BadInput
from chaosctl.cli.app import app
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, SystemTable
from chaosctl.experiment.validation.scope import Scope
from chaosctl.runner.catalogue import catalogue as cached_catalogue
from chaosctl.runner.cluster.launch import NodeProgram
from chaosctl.runner.plan import make_plan
from chaosctl.runner.real_time import run_on_processes
from chaosctl.runner.subjects import SUBJECTS, SubjectEntry
from chaosctl.runner.subjects.deployment import Deployment
from chaosctl.runner.subjects.subject import Subject
from chaosctl.runner.workloads.parts.scripts import Scripts

EXPERIMENT = """
name = "snippet"
duration = "300ms"
system.nodes = 1
workload = { rate = 20, timeout = "20s" }
"""

ECHO_SOURCE = """
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    body = request["body"] | {"type": request["body"]["type"] + "_ok", "in_reply_to": request["body"]["msg_id"]}
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
"""


class SnippetTable(SystemTable):
    snippet: str

    @property
    def subject(self):
        return "a snippet"


class SnippetExperiment(Experiment):
    subject_name = "snippet"
    noun = "a snippet"
    system: SnippetTable


class SnippetScope(Scope):
    model = SnippetExperiment

    @classmethod
    def add_defaults(cls, data, _catalogue, _diagnostics):
        data["workload"].setdefault("kind", "echo")

    def check_subject(self):
        if "print" not in self.experiment.system.snippet:
            self.diagnostics.add(("system", "snippet"), "never answers.")


class SnippetDeployment(Deployment):
    async def preflight(self):
        self.parts.clients.send_scripted(self.parts.workload.part(Scripts).scripted("echo", "preflight"))
        await self.parts.clock.wait_while(lambda: not self.parts.clients.is_idle)


class SnippetSubject(Subject):
    """`system.snippet`: the source code of a node."""

    default_grace_s = 0.125
    deployment_class = SnippetDeployment

    def node_program(self):
        return NodeProgram((sys.executable, "-c", self.experiment.system.snippet))


@pytest.mark.thorough
def test_a_new_kind_of_subject_runs_with_its_own_program_defaults_and_preflight(monkeypatch, tmp_path):
    monkeypatch.setitem(
        SUBJECTS, "snippet", SubjectEntry(("system.snippet",), f"{__name__}:SnippetScope", f"{__name__}:SnippetSubject")
    )
    catalogue = cached_catalogue.__wrapped__
    with pytest.raises(BadInput, match=r"system\.snippet: never answers"):
        load(f'{EXPERIMENT}system.snippet = "pass"', catalogue())
    experiment = load(f"{EXPERIMENT}system.snippet = {json.dumps(ECHO_SOURCE)}", catalogue())

    run = run_on_processes(make_plan(experiment, seed=1), tmp_path)

    answers = [row for row in run.recording.operations if row.type == "ok"]
    assert run.recording.complete
    assert run.recording.info.grace == 0.125
    assert (answers[0].time, answers[0].value) == (0, "preflight")
    assert answers[-1].time > 0
    assert "a snippet, 1 node" in CliRunner().invoke(app, ["report", str(run.folder)]).output
