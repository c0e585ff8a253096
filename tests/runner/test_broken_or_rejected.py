"""Ctrl-C during a control run. services/requests/test_application.py has an application that sells out."""

from unittest.mock import Mock

from chaosctl.runner import broken_or_rejected
from chaosctl.runner.result import RunResult
from chaosctl.support.errors import ExitCode


def test_an_interrupted_control_run_interrupts_the_experiment(monkeypatch, tmp_path):
    plan = Mock(**{"experiment.trials": False, "experiment.workload.stages_s": 0})
    failed = RunResult(tmp_path, plan, Mock(), Mock(), Mock(checks={}, exit_code=1))
    monkeypatch.setattr(broken_or_rejected, "make_plan", Mock())
    monkeypatch.setattr(broken_or_rejected, "run_on_processes", Mock(side_effect=[failed, Mock(interrupted=True)]))
    monkeypatch.setattr(broken_or_rejected, "permanently_rejected", Mock(side_effect=[{("n1", "buy"): 1}, {}]))

    assert broken_or_rejected.run_with_control(plan, tmp_path, None, Mock()).exit_code == ExitCode.INTERRUPTED
