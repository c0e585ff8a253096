"""A history that somebody has typed or pasted is read as it was meant, or the error names the cause."""

import unicodedata

import pytest

from chaosctl.analysis.importing.formats import import_history
from chaosctl.analysis.importing.inference import HistoryOptions, readings_of
from chaosctl.support.errors import BadInput


@pytest.fixture
def prepare(tmp_path):
    def write_and_prepare(text, **options):
        path = tmp_path / "history.edn"
        path.write_text(text, encoding="utf-8")
        return readings_of(path, import_history(path), HistoryOptions(**options))[0]

    return write_and_prepare


@pytest.mark.parametrize(
    ("template", "name"),
    [
        ("{:process 0, :type :ok, :f :write, :value 1@ :time 5}", "FULLWIDTH COMMA"),
        ("{:process 0, :type :ok, :f :write, :value @1}", "MINUS SIGN"),
        ("{:process 0, :type :ok, :f :write, :value@ 1}", "ZERO WIDTH SPACE"),
        ("{:process 0, :type :ok, :f :write, @value 1}", "FULLWIDTH COLON"),
        ("{:process 0, :type :ok, :f :write, :value @a@}", "RIGHT DOUBLE QUOTATION MARK"),
        ("@:process 0, :type :ok, :f :write, :value 1}", "FULLWIDTH LEFT CURLY BRACKET"),
        ('{"process": 0@ "type": "ok", "f": "write", "value": 1}', "FULLWIDTH COMMA"),
        ('[{"process": 0,\n"type":@"ok", "f": "write", "value": 1}]', "NO-BREAK SPACE"),
        ("INFO jepsen.util - 0 :ok :write 1\nINFO jepsen.util - 0 @ok :read 2", "FULLWIDTH COLON"),
    ],
)
def test_a_lookalike_outside_a_string_is_named(prepare, template, name):
    with pytest.raises(BadInput, match=name):
        prepare(template.replace("@", unicodedata.lookup(name)))


def test_a_string_keeps_its_punctuation(prepare):
    value = "a\N{FULLWIDTH COMMA}b"
    history = prepare(f'{{:process 0, :type :ok, :f :write, :value "{value}", :größe 1}}')
    assert history.recording.operations[-1].value == value


@pytest.mark.parametrize("time", ["1000", "1000.0", '"1000"'])
def test_a_time_may_have_a_point_or_be_text(prepare, time):
    rows = f'{{"process": 3, "type": "invoke", "f": "read", "time": {time}}}\n'
    history = prepare(rows + '{"process": 3, "type": "ok", "f": "read", "value": 1, "time": 2000}')
    assert [(row.process, row.time) for row in history.recording.operations] == [(3, 1000), (3, 2000)]


def test_times_are_not_ignored_in_silence(prepare):
    history = prepare('{"process": 3, "type": "invoke", "f": "write", "value": 1, "time": "12:00"}')
    assert "line 1" in " ".join(history.notes)
