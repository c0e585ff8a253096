"""Whole runs in which a service exceeds a limit of ours, or fails only its lists."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of

pytestmark = [pytest.mark.conformance, pytest.mark.processes]


def experiment(habit):
    start = [sys.executable, str(Path(__file__).with_name("oversized_records.py")), "{port:80}", "{data}", habit]
    return f"""
name = "oversized"
duration = "1s"
grace = "1s"
settle = "0s"
recovery_timeout = "2s"
faults = [{{ kind = "crash", target = "n1", at = "500ms", duration = "100ms" }}]
workload = {{ timeout = "10s", rate = 50 }}
expect.thresholds = ["availability > 99.9%"]
system.nodes = 1
[system.service]
start = {json.dumps(start)}
ready = "http://{{listen:80}}"
[system.service.operations]
create = {{ post = "/notes", body = {{ text = "{{value}}" }}, extract = "id" }}
read = {{ get = "/notes/{{key}}", extract = "text", missing = 404 }}
list = {{ get = "/notes", extract = "items" }}
"""


@pytest.mark.parametrize(
    ("habit", "limit"), [("long-ids", "2,048"), ("large-list", "16 MiB"), ("many-values", "1 MiB")]
)
def test_a_limit_of_ours_gives_unknown_and_is_named(on_processes, habit, limit):
    result = on_processes(experiment(habit)).finished
    assert (result.verdict.verdict, result.verdict.exit_code) == ("unknown", 4)
    assert limit in result.verdict.why
    assert not events_of(result.recording, NotRecovered)
    assert (result.folder / "history.jsonl").stat().st_size < 1_000_000


def test_a_list_that_fails_is_called_a_list(on_processes):
    result = on_processes(experiment("broken-list")).finished
    [outage] = events_of(result.recording, NotRecovered)
    assert [operation.kind for operation in outage.unserved] == ["list"]
    assert result.verdict.checks["progress"].result == "fail"
