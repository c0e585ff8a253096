"""Importing EDN, Jepsen logs and JSON, and the errors for invalid files.

EDN is Clojure's data notation, in which Jepsen stores histories. An operation has two rows: its "invoke", and its
completion as "ok", "fail" or "info" (indeterminate). `f` is its name. The nemesis is the process that injects
faults.
"""

import gzip

import pytest

from chaosctl.analysis.importing.edn_lines import entries_by_line
from chaosctl.analysis.importing.formats import MAX_DIAGNOSTICS, import_history
from chaosctl.support.errors import BadInput

EDN = """{:process 0, :type :invoke, :f :write, :value 1, :time 5}
{:process 1, :type :invoke, :f :read, :value nil, :time 7} ; a comment
{:process 0, :type :ok, :f :write, :value 1, :time 9}
{:process 1, :type :info, :f :read, :value nil, :time 11, :error [:timeout "no answer"]}
"""

LOG = """INFO  jepsen.util - 0\t:invoke\t:cas\t[0 3]
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 0\t:fail\t:cas\t[0 3]
INFO  jepsen.util - 2\t:invoke\t:write\t4
INFO  jepsen.util - :nemesis\t:info\t:stop\tnil
INFO  jepsen.util - 2\t:info\t:write\t:timed-out
"""

KEYED_EDN = """{:process 0, :type :invoke, :f :append, :key "0", :value "x \\"0\\" y"}
{:process 0, :type :ok, :f :append, :key "0", :value "x \\"0\\" y"}
{:process 0, :type :invoke, :f :get, :key "0", :value nil}
"""

JSONL = """{"index":0,"time":12,"process":0,"type":"invoke","f":"read","value":[1,null],"client":"c1"}
{"index":1,"time":13,"process":0,"type":"ok","f":"read","value":[1,7],"client":"c1"}
"""


@pytest.fixture
def import_text(tmp_path):
    """Return a function that writes text or bytes to a file, and imports it."""

    def write_and_import(text, name="history.edn"):
        path = tmp_path / name
        path.write_bytes(text if isinstance(text, bytes) else text.encode())
        return import_history(path)

    return write_and_import


def rows_of(imported):
    """Return the imported rows as (process, type, f, value)."""
    return [(row.process, row.type, row.f, row.value) for row in imported.recording.operations]


# Valid histories.


def test_edn_is_read_row_by_row_with_its_times(import_text):
    imported = import_text(EDN)
    assert rows_of(imported)[:2] == [(0, "invoke", "write", 1), (1, "invoke", "read", None)]
    last_row = imported.recording.operations[-1]
    assert (last_row.time, last_row.type, last_row.error) == (11, "info", ["timeout", "no answer"])
    assert imported.has_times


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("#{1 2}", [1, 2]),
        ('"#{1 2}, :x 3"', "#{1 2}, :x 3"),
        ("{0 97, 1 -5}", {"0": 97, "1": -5}),
        ("{:a {:b (1 1.5 nil), :c 2}, :d #x/y [:k]}", {"a": {"b": [1, 1.5, None], "c": 2}, "d": ["k"]}),
        ('"\\ud83d\\ude00 \\\\ \\n"', "\U0001f600 \\ \n"),
        ("[99999999999999999999 007 1/2 2N]", [99999999999999999999, 7, "1/2", 2]),
    ],
)
def test_commas_in_edn_are_optional(import_text, value, expected):
    with_commas = "{:process 0, :type :invoke, :f :a, :value %s}" % value  # noqa: UP031 - the text has braces.
    without_commas = with_commas.replace(", :type", " :type")
    assert rows_of(import_text(with_commas)) == rows_of(import_text(without_commas)) == [(0, "invoke", "a", expected)]


@pytest.mark.parametrize("form", ["[{}]", "({})", "#jepsen.history/History [{}]"])
def test_edn_may_be_one_vector_of_rows(import_text, form):
    assert rows_of(import_text(form.format(EDN))) == rows_of(import_text(EDN))


def test_rows_may_be_tagged_and_hold_transactions(import_text):
    text = "#jepsen.history.Op{:process 3 :type :invoke :f :txn :value [[:r :x nil] [:w :y 2]]}"
    assert rows_of(import_text(text)) == [(3, "invoke", "txn", [["r", "x", None], ["w", "y", 2]])]


def test_a_jepsen_log_includes_nemesis_faults(import_text):
    imported = import_text(LOG)
    assert rows_of(imported)[0] == (0, "invoke", "cas", [0, 3])
    assert rows_of(imported)[-1] == (2, "info", "write", "timed-out")
    assert [(row.phase, row.occurrence) for row in imported.recording.faults] == [("applied", 0), ("healed", 0)]
    assert not imported.has_times


def test_damaged_gzip_data_is_bad_input(import_text):
    header = gzip.compress(b"")[:10]
    with pytest.raises(BadInput, match="damaged"):
        import_text(header + b"\xff" * 20)


def test_a_compressed_history_is_never_cut_short(import_text, monkeypatch):
    monkeypatch.setattr("chaosctl.analysis.importing.formats.MAX_DECOMPRESSED_BYTES", len(EDN))
    with pytest.raises(BadInput, match="too large"):
        import_text(gzip.compress(2 * EDN.encode()))


def test_nemesis_faults_end_by_name(import_text):
    nemesis = "{{:process :nemesis :type :info :f :{}}}\n"
    # Each row comes twice, or once.
    steps = ("start-partition", "start-partition", "kill", "stop-partition", "start", "start")
    faults = import_text(EDN + "".join(nemesis.format(step) for step in steps)).recording.faults
    assert [(row.name, row.phase) for row in faults] == [
        ("partition", "applied"),
        ("kill", "applied"),
        ("partition", "healed"),
        ("kill", "healed"),
    ]


def test_a_store_with_keys_begins_with_empty_texts(import_text):
    imported = import_text(KEYED_EDN)
    assert rows_of(imported)[0] == (0, "invoke", "append", ["0", 'x "0" y'])
    assert imported.initial == ""


@pytest.mark.parametrize("process", ['"reader"', ":reader", "1.0", "true", "nil", ""])
def test_every_process_but_the_nemesis_is_a_client(import_text, process):
    field = f":process {process} " if process else ""
    invocation = f"{{{field}:type :invoke :f :read :value nil}}\n"
    completion = f"{{{field}:type :ok :f :read :value 7}}\n"
    imported = import_text(EDN + invocation + completion)

    invoked, completed = imported.recording.operations[-2:]
    assert (invoked.type, invoked.value) == ("invoke", None)
    assert (completed.type, completed.value) == ("ok", 7)
    assert invoked.process == completed.process
    assert invoked.process not in (0, 1)  # The processes of EDN.
    assert imported.recording.faults == []


def test_text_and_number_are_two_processes(import_text):
    text = '{:process 1 :type :invoke :f :read}\n{:process "1" :type :invoke :f :read}\n'
    first, second = import_text(text).recording.operations
    assert (first.process, first.client, second.client) == (1, "", '"1"')
    assert second.process != 1


ELLE_SHORT_FORM = """{:type :ok, :value [[:append :x 1] [:r :y [1]]]}
{:type :ok, :value [[:append :y 1]]}
"""


def test_transactions_need_neither_a_name_nor_a_process_nor_an_invocation(import_text):
    imported = import_text(ELLE_SHORT_FORM)
    operations = imported.recording.operations
    assert [(row.type, row.f) for row in operations] == [("invoke", "txn")] * 2 + [("ok", "txn")] * 2
    assert len({row.process for row in operations}) == 2
    assert len(imported.notes) == 2  # One about the missing names, one about the missing invocations.


def test_a_missing_invocation_is_placed_as_early_as_possible(import_text):
    row = "{{:process {} :type :ok :f :write :value {}}}\n"
    imported = import_text(row.format(0, 1) + row.format(1, 2) + row.format(0, 3))
    assert [(process, type_, value) for process, type_, _f, value in rows_of(imported)] == [
        (0, "invoke", 1),
        (1, "invoke", 2),
        (0, "ok", 1),
        (0, "invoke", 3),
        (1, "ok", 2),
        (0, "ok", 3),
    ]


@pytest.mark.parametrize(
    "form", ["#:op{:process 3 :type :invoke :f :read}", "{:op/process 3 :op/type :invoke :op/f :read}"]
)
def test_a_row_may_be_a_map_in_a_namespace(import_text, form):
    assert rows_of(import_text(form)) == [(3, "invoke", "read", None)]


def test_json_needs_neither_index_nor_time(import_text):
    lines = ['{"process":"a","type":"invoke","f":"read"}', '{"process":"nemesis","type":"info","f":"start"}']
    lines.append('{"process":"a","type":"ok","f":"read","value":5}')
    for text in ("\n".join(lines), f"[{', '.join(lines)}]", gzip.compress("\n".join(lines).encode())):
        imported = import_text(text, "history.json")
        assert rows_of(imported) == [(-1, "invoke", "read", None), (-1, "ok", "read", 5)]
        assert [fault.name for fault in imported.recording.faults] == ["nemesis"]
        assert imported.recording.complete


def test_a_separate_key_alone_does_not_imply_empty_initial_text(import_text):
    row = '{{"process":0,"type":"{}","f":"{}","key":"x","value":null}}\n'
    for f in ("read", "get"):
        assert import_text(row.format("invoke", f) + row.format("ok", f), "history.json").initial is None


def test_a_byte_order_mark_is_ignored(import_text):
    assert (
        rows_of(import_text("\ufeff" + EDN)) == rows_of(import_text(EDN.encode("utf-16"))) == rows_of(import_text(EDN))
    )


def test_named_and_negative_processes_stay_distinct(import_text):
    operations = import_text(
        "{:process -1 :type :invoke :f :read}\n{:process a :type :invoke :f :read}"
    ).recording.operations
    assert operations[0].process == -1 != operations[1].process


def test_invocation_inherits_node_and_final_from_its_completion(import_text):
    lines = [
        '{"process":0,"type":"invoke","f":"read"}',
        '{"process":0,"type":"ok","f":"read","node":"n1","final":true}',
    ]
    invoked, completed = import_text("\n".join(lines), "history.json").recording.operations
    assert (invoked.node, invoked.final) == (completed.node, completed.final) == ("n1", True)


def test_a_read_in_a_transaction_may_omit_its_value(import_text):
    text = "{:process 1 :type :invoke :value [[:r x] [:append y 1]]}\n"
    text += "{:process 1 :type :ok :value [[:r x [2]] [:append y 1]]}"
    assert rows_of(import_text(text)) == [
        (1, "invoke", "txn", [["r", "x", None], ["append", "y", 1]]),
        (1, "ok", "txn", [["r", "x", [2]], ["append", "y", 1]]),
    ]


def test_json_may_take_several_lines_for_a_row(import_text):
    row = '{\n  "process": 3,\n  "type": "invoke",\n  "f": "read"\n}\n'
    assert (
        rows_of(import_text(row, "history.json"))
        == rows_of(import_text(f"[\n{row}]", "history.json"))
        == [(3, "invoke", "read", None)]
    )


def test_a_stack_trace_does_not_change_the_detected_format(import_text):
    text = '{:process 0 :type :invoke :f :read :error {:trace [[jepsen.util$await_fn invoke "util.clj" 436]]}}'
    assert rows_of(import_text(text)) == [(0, "invoke", "read", None)]


def test_a_log_may_contain_free_text(import_text):
    start = "2022-11-11 15:14:20,037{GMT}\tWARN\t[jepsen worker 1] jepsen.util: "
    error = "SocketException: can't write \"x (Broken pipe)"
    lines = ["1\t:invoke\t:cas\t[9 [0 1]]", "Ignoring exception while closing", f"1\t:info\t:cas\t[9 [0 1]]\t{error}"]
    operations = import_text("\n".join(start + line for line in lines)).recording.operations
    assert [(row.type, row.value, row.error) for row in operations] == [
        ("invoke", [9, [0, 1]], None),
        ("info", [9, [0, 1]], [error]),
    ]


def test_unrelated_log_lines_are_skipped(import_text):
    line = "2024-05-01 10:00:00,12{{GMT}}\tINFO\t[jepsen worker 0] jepsen.util: 0\t{}\t:read\t{}\n"
    other = "2024-05-01 10:00:00,11{GMT}\tINFO\t[main] jepsen.core: Running test\n"
    assert rows_of(import_text(other + line.format(":invoke", "nil") + other + line.format(":ok", "3"))) == [
        (0, "invoke", "read", None),
        (0, "ok", "read", 3),
    ]


def test_native_history_includes_its_faults_file(import_text, tmp_path):
    fault = '{"time":5,"occurrence":0,"name":"split","fault":{"kind":"partition"},"phase":"applied"}\n'
    (tmp_path / "faults.jsonl").write_text(fault)
    imported = import_text(JSONL, "history.jsonl")
    assert rows_of(imported)[-1] == (0, "ok", "read", [1, 7])
    assert imported.recording.faults[0].name == "split"


# Invalid and hostile files.


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("", None, "no operation"),
        ("hello", 1, "not a history"),
        (b"{:process 0}\n\xff\xfe", 2, "UTF-8"),
        (EDN + "{:process 0, :type :inwoke, :f :read}", 5, 'Did you mean "invoke"?'),
        (EDN + "{:process 0, :type :invoke}", 5, "f must be the name of the operation"),
        (EDN + "{:process 0, :type :ok, :f :read}", 5, "but started no operation"),
        ("{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :write}", 2, "but started read"),
        (EDN + "[1 2]", 5, "an operation is a map"),
        (EDN + "{:process 0, :type", 5, "never closed"),
        (EDN + '{:process "0', 5, "a string is never closed"),
        (EDN + "{:process 0 :type}", 5, "a key without a value"),
        (EDN + "}", 5, "unexpected"),
        (EDN + "{:process 0 :type :ok]", 5, '"]" closes what "{" opened'),
        (EDN + "{:value " + "[" * 5000, 5, "more than 100 nested collections"),
        (JSONL + '{"value":' + "[" * 200 + "]" * 200 + "}", 3, "more than 100 nested collections"),
        ("[" + JSONL[:-1].replace("\n", ",") + ',{"value":"\\ud800"}]', 1, "invalid Unicode"),
        ('{:value "\\ud800"}', 1, "invalid Unicode"),
        (LOG + "INFO  jepsen.util - 2 :invoke", 7, "not a row of a Jepsen log"),
        (JSONL + '{"index":2}\n', 3, "row has no type"),
        (JSONL + '{"index":2,\n', 3, "invalid row"),
        (JSONL + '{"index":2,"ti', 3, "The file ends in the middle of this row."),
        ('[{"process":0,\n"type":"invoke","f":"a"},\n{"index":2,"ti', 3, "The file ends in the middle of this row."),
        ('[{"process":0,"type":"invoke","f":"a"},\n', 1, "the list is never closed"),
        ("{:type :invoke :f :a}\n" * 2 + "{:type :ok :f :a}", 3, "and could complete any of 2 operations"),
        (JSONL.replace('"ok"', '"okay"'), 2, "unknown type 'okay'"),
        (JSONL + JSONL, 3, "index 0 follows 1, but indexes must increase"),
    ],
    ids=lambda value: str(value)[-40:],
)
def test_an_invalid_history_is_reported_with_its_line(import_text, text, line, message):
    with pytest.raises(BadInput) as raised:
        import_text(text)
    diagnostic = raised.value.diagnostics[0]
    assert message in diagnostic.what
    assert line in (None, diagnostic.line)


def test_errors_are_reported_together_up_to_a_limit(import_text):
    with pytest.raises(BadInput) as raised:
        import_text("{:process 0 :type :x :f :read}\n" * 500)
    assert len(raised.value.diagnostics) == MAX_DIAGNOSTICS


def test_an_error_contains_no_control_characters(import_text):
    with pytest.raises(BadInput) as raised:
        import_text("{:process 0 :type :x :f \x1b[31m}")
    assert "\x1b" not in str(raised.value)


@pytest.mark.thorough
def test_any_number_of_tags_is_dropped(import_text):
    imported = import_text(EDN.replace(":value 1", ":value " + "#tag " * 5000 + "1"))
    assert imported.recording.operations[0].value == 1


@pytest.mark.parametrize("value", ["nil", "7", "{:a 1}"])
def test_a_get_without_a_key_may_follow_rows_with_keys(import_text, value):
    get = f"{{:process 1 :type :invoke :f :get}}\n{{:process 1 :type :ok :f :get :value {value}}}"
    assert import_text(KEYED_EDN + get).recording.operations[4].type == "ok"


def test_edn_may_have_symbolic_numbers_and_any_key():
    lines = ["[##Inf [1] ##-Inf ##NaN]", '{["n1" "n2"] :cut, {:a 1} 2}']
    assert entries_by_line(lines) == [(1, ["##Inf", [1], "##-Inf", "##NaN"]), (2, {'["n1","n2"]': "cut", "{a:1}": 2})]


def test_keys_within_keys_do_not_grow_exponentially():
    line = "{" * 20 + '["a"]' + " 1}" * 20
    assert len(str(entries_by_line([line]))) in range(len(line), 2 * len(line))
