"""The format of transcripts, and one golden transcript per pattern.

A golden transcript stands beside its experiment in tests/transcripts/. After an intended change, run
`REWRITE_GOLDEN=1 pytest tests/reports/test_transcript.py`, and review the diff.

In a transcript, `vote n1>n2#2` is the second "vote" message from n1 to n2. Recordings are built by hand with
`Written` (tests/metrics/written.py), whose times are in milliseconds. The `store` fixture (conftest.py) saves a
recording and its verdict as a run folder, and reads it back.
"""

import json
import os
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.reports.transcript import transcript
from tests.conftest import SHIPPED_PATTERNS
from tests.metrics.written import Written

GOLDEN = Path(__file__).parent.parent / "transcripts"
NAMES = sorted(path.stem for path in GOLDEN.glob("*.toml"))
MAX_LINES = 240
MAX_WIDTH = 130
TIMESTAMP_WIDTH = 12


def body(**fields):
    return msgspec.Raw(json.dumps({"type": "vote", "msg_id": 7} | fields).encode())


def chaosctl(*arguments):
    return CliRunner().invoke(app, list(map(str, arguments)))


@pytest.fixture
def transcript_of(store):
    """Return a function that renders a run's transcript without its header and timestamps."""

    def lines(written, *window):
        return [line[TIMESTAMP_WIDTH:] for line in transcript(store(written), *window) if not line.startswith("#")]

    return lines


@pytest.mark.parametrize("name", NAMES)
def test_pattern_matches_its_golden_transcript(name, tmp_path):
    chaosctl("run", GOLDEN / f"{name}.toml", "--simulate", "--quiet", "--results", tmp_path)
    shown = chaosctl("report", name, "--transcript", "--results", tmp_path).stdout
    golden = GOLDEN / f"{name}.txt"
    if os.environ.get("REWRITE_GOLDEN"):
        golden.write_text(shown, encoding="utf-8")
    assert shown == golden.read_text(encoding="utf-8")


@pytest.mark.parametrize("name", NAMES)
def test_golden_transcript_is_short(name):
    lines = (GOLDEN / f"{name}.txt").read_text(encoding="utf-8").splitlines()
    assert len(lines) <= MAX_LINES
    assert max(map(len, lines)) <= MAX_WIDTH


def test_messages_are_named_as_in_triggers(transcript_of):
    written = Written().message(1, "n1", "n2", body=body(term=1)).message(2, "n1", "n3", body=body(term=1))
    written.message(3, "n1", "n2", body=body(term=2)).message(4, "n1", "n2", "delivered", id=2)
    assert transcript_of(written) == [
        "n1    sent       vote n1>n2#1  term 1",
        "n1    sent       vote n1>n3#1  term 1",
        "n1    sent       vote n1>n2#2  term 2",
        "n2    delivered  vote n1>n2#2",
    ]


def test_lost_message_names_its_fault(transcript_of):
    written = Written().fault(0, 9, "partition", name="split", groups=[["n1"], ["n2", "n3"]], touched=1)
    written.message(1, "n1", "n2", body=body()).message(1, "n1", "n2", "dropped", id=0, why="cut", faults=[0])
    assert transcript_of(written) == [
        "      applied    split (partition)  n1 | n2,n3",
        "n1    sent       vote n1>n2#1",
        "n2    lost       vote n1>n2#1  cut by split",
        "      ended      split (partition)  affected 1",
    ]


def test_operations_show_values_and_results(transcript_of):
    written = Written().call(1, 2, value={"key": 3}).call(5, 1, "fail:abort")
    assert transcript_of(written) == [
        'c0    invoked    read {"key":3} at n1',
        'c0    ok         read {"key":3}',
        "c2    invoked    read at n1",
        "c2    fail       read abort",
    ]


def test_simultaneous_rows_are_in_causal_order(transcript_of):
    written = Written().event(1, "n1", "became_leader", term=2).fault(1, None, "crash", targets=["n1"])
    written.event(1, "n1", "killed", "runner").message(1, "n1", "n2", body=body())
    assert transcript_of(written) == [
        "n1    emitted    became_leader  term 2",
        "n1    sent       vote n1>n2#1",
        "      applied    crash  n1",
        "n1    killed",
    ]


def test_time_window_keeps_message_numbers(transcript_of):
    written = Written()
    for at_ms in (1, 2, 3):
        written.message(at_ms, "n1", "n2", body=body())
    assert transcript_of(written, 2_000_000, 3_000_000) == ["n1    sent       vote n1>n2#2"]


def test_node_output_is_shortened_and_escaped(transcript_of):
    [line] = transcript_of(Written().message(1, "n1", "n2", body=body(x="\x1b[2J" + 1000 * "y")))
    assert "\x1b" not in line
    assert len(line) < MAX_WIDTH


@pytest.mark.parametrize(
    ("options", "message"),
    [(["--json"], "choose one"), (["--from", "soon"], "--from: must be a duration with a unit")],
)
def test_invalid_options_are_refused(options, message, store, tmp_path):
    store(Written())
    refused = chaosctl("report", "--transcript", "--results", tmp_path, *options)
    assert message in str(refused.exception)


def test_every_pattern_has_a_golden_transcript():
    assert set(NAMES) == set(SHIPPED_PATTERNS)
