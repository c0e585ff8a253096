"""Applies the oracle to a search that is built by hand, or to a recorded one."""

from dataclasses import replace
from itertools import groupby
from pathlib import Path

from chaosctl.analysis.findings.result import Verdict
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.oracle.verdict.exploration import judge_exploration
from chaosctl.applications.records.exploration import PlannedTrial, Search, SearchRun
from chaosctl.recording.files.log_files import read_rows
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, VerdictDocument
from chaosctl.recording.records import EventRow
from chaosctl.services.experiment.application_model import ApplicationExpect
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.applications.oracle.keep import FOLDER
from tests.applications.oracle.recordings import (
    RESET,
    table_of,
)


def explore(*runs, again=None, left=(), covers="", expect=None, checks=None, **fields):
    """Judge a search whose plan has the trials of these runs, and those that are `left`. `again` is the repetition."""
    plan = [PlannedTrial(name=each.name, fault=each.fault, covers=covers) for run in runs for each in run.trials]
    plan += [PlannedTrial(name=name, fault=table_of(RESET)) for name in left]
    every = [*runs, again] if again else runs
    places = [SearchRun(path=[str(number)], repeats=number == len(runs)) for number in range(len(every))]
    results = {
        name: CheckResult(Verdict(result), f"{name} says so.")
        for name, result in (checks or {"progress": "pass"}).items()
    }
    verdict = VerdictDocument(verdict=Verdict.PASS, checks=results)
    stored = [StoredRun(Path("run"), {}, run.recording(), verdict, None) for run in every]
    search = Search(experiment="shop", plan=plan, runs=places, **fields)
    return judge_exploration(
        search, stored, ApplicationExpect(**{"matters": list(getattr(runs[0], "matters", ["*"]))} | (expect or {}))
    )


def judged_instances(name, ignore=(), matters=()):
    empty = RecordingBuilder().call("pay", 0, 1).recording()
    instances = groupby(read_rows(FOLDER / f"{name}.jsonl.gz", EventRow), key=lambda row: row.node)
    return [judge_trials(replace(empty, events=list(events)), ignore, matters) for _instance, events in instances]
