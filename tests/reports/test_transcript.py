"""The format of transcripts, and golden transcripts of the patterns.

A golden transcript stands beside its experiment in tests/reports/transcripts/. After an intended change, run
`REWRITE_GOLDEN=1 pytest -k golden`, and review the diff.

In a transcript, `vote n1>n2#2` is the second "vote" message from n1 to n2. Times are in milliseconds.
"""

import json
import os
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.reports.terminal.transcript import transcript
from chaosctl.support.units import NS_PER_MS
from tests.analysis.metrics.run_builder import RunBuilder

GOLDEN = Path(__file__).parent / "transcripts"
NAMES = sorted(path.stem for path in GOLDEN.glob("*.toml"))
MAX_LINES = 240
MAX_WIDTH = 130
TIMESTAMP_WIDTH = 12


def vote_body(**fields):
    return msgspec.Raw(json.dumps({"type": "vote", "msg_id": 7} | fields).encode())


def run_cli(*arguments):
    return CliRunner().invoke(app, list(map(str, arguments)))


@pytest.fixture
def transcript_of(store):
    """Return a function that renders a run's transcript without its header and timestamps."""

    def lines(builder, *window):
        return [line[TIMESTAMP_WIDTH:] for line in transcript(store(builder), *window) if not line.startswith("#")]

    return lines


@pytest.mark.thorough
@pytest.mark.parametrize("name", NAMES)
def test_pattern_matches_its_golden_transcript(name, tmp_path):
    run_cli("run", GOLDEN / f"{name}.toml", "--simulate", "--quiet", "--results", tmp_path)
    text = run_cli("report", name, "--transcript", "--results", tmp_path).stdout
    golden = GOLDEN / f"{name}.txt"
    if os.environ.get("REWRITE_GOLDEN"):
        golden.write_text(text, encoding="utf-8")
    assert text == golden.read_text(encoding="utf-8")


@pytest.mark.parametrize("name", NAMES)
def test_golden_transcript_is_short(name):
    lines = (GOLDEN / f"{name}.txt").read_text(encoding="utf-8").splitlines()
    assert len(lines) <= MAX_LINES
    assert max(map(len, lines)) <= MAX_WIDTH


def test_a_body_that_is_no_utf_8_is_shown(transcript_of):
    builder = RunBuilder().message(1, "n1", "n2", body=msgspec.Raw(b'{"type": "vote", "for": "Ren\xe9"}'))
    (line,) = transcript_of(builder)
    assert 'for "Ren' in line


def test_messages_are_named_as_in_triggers(transcript_of):
    builder = RunBuilder().message(1, "n1", "n2", body=vote_body(term=1)).message(2, "n1", "n3", body=vote_body(term=1))
    builder.message(3, "n1", "n2", body=vote_body(term=2)).message(4, "n1", "n2", "delivered", id=2)
    assert transcript_of(builder) == [
        "n1    sent       vote n1>n2#1  term 1",
        "n1    sent       vote n1>n3#1  term 1",
        "n1    sent       vote n1>n2#2  term 2",
        "n2    delivered  vote n1>n2#2",
    ]


def test_lost_message_names_its_fault(transcript_of):
    builder = RunBuilder().fault(0, 9, "partition", name="split", groups=[["n1"], ["n2", "n3"]], touched=1)
    builder.message(1, "n1", "n2", body=vote_body()).message(1, "n1", "n2", "dropped", id=0, why="cut", faults=[0])
    assert transcript_of(builder) == [
        "      applied    split (partition)  n1 | n2,n3",
        "n1    sent       vote n1>n2#1",
        "n2    lost       vote n1>n2#1  cut by split",
        "      ended      split (partition)  affected 1",
    ]


def test_operations_show_values_and_results(transcript_of):
    builder = RunBuilder().call(1, 2, value={"key": 3}).call(5, 1, "fail:abort")
    assert transcript_of(builder) == [
        'c0    invoked    read {"key":3} at n1',
        'c0    ok         read {"key":3}',
        "c2    invoked    read at n1",
        "c2    fail       read abort",
    ]


def test_simultaneous_rows_are_in_causal_order(transcript_of):
    builder = RunBuilder().event(1, "n1", "became_leader", term=2).fault(1, None, "crash", targets=["n1"])
    builder.event(1, "n1", "killed", "runner").message(1, "n1", "n2", body=vote_body())
    assert transcript_of(builder) == [
        "n1    emitted    became_leader  term 2",
        "n1    sent       vote n1>n2#1",
        "      applied    crash  n1",
        "n1    killed",
    ]


def test_time_window_keeps_message_numbers(transcript_of):
    builder = RunBuilder()
    for at_ms in (1, 2, 3):
        builder.message(at_ms, "n1", "n2", body=vote_body())
    assert transcript_of(builder, 2 * NS_PER_MS, 3 * NS_PER_MS) == ["n1    sent       vote n1>n2#2"]


def test_node_output_is_shortened_and_escaped(transcript_of):
    [line] = transcript_of(RunBuilder().message(1, "n1", "n2", body=vote_body(x="\x1b[2J" + 1000 * "y")))
    assert "\x1b" not in line
    assert len(line) < MAX_WIDTH


@pytest.mark.parametrize(
    ("options", "message"),
    [(["--json"], "choose one"), (["--from", "soon"], "--from: must be a duration with a unit")],
)
def test_invalid_options_are_refused(options, message, store, tmp_path):
    store(RunBuilder())
    refused = run_cli("report", "--transcript", "--results", tmp_path, *options)
    assert message in str(refused.exception)


@pytest.mark.parametrize("option", ["--from", "--to"])
def test_a_time_without_a_transcript_is_refused(option, store, tmp_path):
    store(RunBuilder())
    refused = run_cli("report", "--results", tmp_path, option, "1s")
    assert "need --transcript" in str(refused.exception)
