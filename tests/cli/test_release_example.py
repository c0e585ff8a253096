"""The releases that `chaosctl new release` writes end as docs/releases.md says."""

import re
from pathlib import Path
from typing import get_args

import pytest

from chaosctl.analysis.facts.requests.error_responses import is_error_response
from chaosctl.analysis.facts.run.stages import stage_at
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types.runner import Stage, StageBegan
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from tests.cli.commands import run_chaosctl

PAGE = Path(__file__).parents[2] / "docs" / "releases.md"


def stages_with_errors(name, *, exit_code):
    """Run a release of the example through all stages, and return those in which the load got a 500."""
    run_chaosctl("new release")
    run_chaosctl(f"run {name}.toml", exit_code=exit_code)
    recording = read_run(Path("results", name, "latest")).recording
    assert tuple(event.stage for event in events_of(recording, StageBegan)) == get_args(Stage)
    failed_calls = [call for call in workload_calls(recording) if is_error_response(call.last)]
    return {stage_at(recording, call.ended_ns) for call in failed_calls}


@pytest.mark.conformance
@pytest.mark.processes
def test_the_renamed_column_breaks_the_old_version_from_the_migration_on():
    stages = stages_with_errors("rename", exit_code=1)
    assert {"migrated", "rolled back"} <= stages
    assert "old" not in stages


@pytest.mark.conformance
@pytest.mark.processes
def test_the_added_column_breaks_no_stage():
    assert stages_with_errors("expand", exit_code=0) == set()


def test_the_page_shows_the_table_as_it_is():
    run_chaosctl("new release")
    [table] = re.findall(r"```toml\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    assert table in Path("rename.toml").read_text("utf-8")
