"""The default plan on planted bugs: its screen says whether a fault was needed, and otherwise names a restart."""

import pytest

from chaosctl.analysis.findings.onset import onset_of
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.screen.answer import answer_of
from chaosctl.search.repeats.step_control import with_step_control
from tests.conftest import ends_as
from tests.services.generated.bugs import BUGS
from tests.services.generated.experiment_file import plan_file
from tests.services.generated.habits import Service


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("name", [name for name, bug in BUGS.items() if bug.violates])
def test_the_screen_says_whether_a_planted_bug_needs_a_fault(on_processes, name):
    bug = BUGS[name]
    finished = on_processes(plan_file(Service.from_words([f"bug={name}", *bug.habits.split()]))).finished
    assert ends_as(finished.verdict, "fail"), finished.verdict.why
    if finished.verdict.verdict != "fail":  # The machine was too busy.
        return

    controlled = with_step_control(finished)
    assert not controlled.interrupted, "a signal, such as that of a time limit, has ended the control run"
    run = read_run(controlled.folder)
    answer = answer_of(run)
    print(answer)  # pytest shows this if the test fails.
    assert ("No fault was needed" in answer) == (not bug.needs_restart)
    if bug.needs_restart:
        check, finding = next(iter(failed_checks(run).items()))
        assert run.controls[0].checks[check] != "fail"
        onset = onset_of(finding, run.recording)
        if "deletes=later" in bug.habits:  # A 202 may take effect at any time, so only the end proves its loss.
            assert onset.shown_ns is None
            return
        restart = onset.faults[-1].row
        assert restart.is_crash_start
        assert restart.name in answer
