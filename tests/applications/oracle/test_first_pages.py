"""The docstrings of `applications` and of its oracle follow a recorded trial. What they quote must stay true."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from chaosctl import applications
from chaosctl.applications import oracle
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.oracle.rules.invariants import TOO_MUCH, changes_match_an_ending
from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.oracle.wording.differences import cell_text
from chaosctl.recording.files.log_files import read_rows
from chaosctl.recording.records import EventRow
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.applications.oracle.keep import FOLDER


def quotes_in(package):
    """Return the blocks that are indented below a numbered step, each as one line."""
    return [" ".join(block.split()) for block in re.findall(r"\n((?:\n {7}\S.*)+)", package.__doc__)]


def rows_text(changes):
    return " ".join(f"{row.table}, {row.verb}: {path} {cell_text(row, path)}" for row in changes for path in row.cells)


def test_the_first_pages_quote_their_trial_truly():
    events = list(read_rows(FOLDER / "polled-counter-bug.jsonl.gz", EventRow))
    reference, judgements = judge_trials(
        replace(RecordingBuilder().call("pay", 0, 1).recording(), events=events), (), ["totals"]
    )
    [(trial, symptom)] = [(each.trial, each.symptom) for each in judgements if each.symptom]
    analysis = TrialAnalysis(trial, reference)
    commit = " ".join(str(message) for message in analysis.request.messages if "COMMIT" in message.label)
    rows = rows_text(trial.changes), rows_text(analysis.closest.expected)
    cause = str(suspect_of(trial, symptom, reference.warm_up).cause)

    assert quotes_in(applications) == [commit, trial.name, *rows, cause, symptom.title]
    assert quotes_in(oracle) == [symptom.title, cause]
    assert changes_match_an_ending(analysis).type is TOO_MUCH


@pytest.mark.parametrize("package", [applications, oracle])
def test_the_first_pages_name_only_files_that_exist(package):
    files = list(Path(applications.__file__).parent.rglob("*.py"))
    for name in re.findall(r"[\w/]+\.py", package.__doc__):
        assert any(file.match(name) for file in files), name
