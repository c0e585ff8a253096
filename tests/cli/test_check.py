"""`chaosctl check` on history files: exit codes, evidence, drawings, JSON and input errors.

Histories are Jepsen's, in EDN or JSON. Most are written as rows of `PROCESS OPERATION ARGUMENT = RESULT`: in
`1 read null = 5`, process 1 reads 5. Without a result, the argument is returned. The result `fail` means no
effect, and `info` an unknown one.

With several keys, a value is `[key, value]`. A `txn` is a list of `[operation, key, value]`, where the
operation is "r", "w" or "append".
"""

import json
import tracemalloc
from typing import NamedTuple

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.support import garbage_collector
from chaosctl.support.errors import BadInput

PASS, FAIL, BAD_INPUT, UNKNOWN = 0, 1, 2, 4
"""The documented exit codes."""

STALE_READ = """{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :ok :f :write :value 1}
{:process 1 :type :invoke :f :read :value nil}
{:process 1 :type :ok :f :read :value nil}
"""


CURRENT_READ = """{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :ok :f :write :value 1}
{:process 1 :type :invoke :f :read :value nil}
{:process 1 :type :ok :f :read :value 1}
"""


class Result(NamedTuple):
    code: int
    output: str


@pytest.fixture
def check(tmp_path):
    """Return a function that runs `chaosctl check` on the text of a history, with options."""

    def run(text, *options):
        path = tmp_path / "history.edn"
        path.write_text(text)
        result = CliRunner().invoke(app, ["check", str(path), *options])
        if isinstance(result.exception, BadInput):
            return Result(BAD_INPUT, str(result.exception))
        return Result(result.exit_code, result.output)

    return run


def json_history(*rows):
    """Build a sequential history from rows such as `0 read null = 1`: process, operation, argument, result."""
    lines = []
    for row in rows:
        request, _, result = row.partition(" = ")
        process, f, argument = request.split(" ", 2)
        if result in ("info", "fail"):
            outcome, value = result, argument
        else:
            outcome, value = "ok", result or argument
        lines.append(f'{{"process":{process},"type":"invoke","f":"{f}","value":{argument}}}')
        lines.append(f'{{"process":{process},"type":"{outcome}","f":"{f}","value":{value}}}')
    return "\n".join(lines)


def edn_history(*calls):
    """Return calls (f, value, outcome) as EDN, one after the other, each of another process."""
    lines = []
    for process, (f, value, outcome) in enumerate(calls):
        lines.append(f"{{:process {process} :type :invoke :f :{f} :value {value}}}\n")
        lines.append(f"{{:process {process} :type :{outcome} :f :{f} :value {value}}}\n")
    return "".join(lines)


# Verdicts and what is printed with them.


def test_nonlinearizable_history_fails_with_evidence(check):
    code, output = check(STALE_READ)
    assert code == FAIL
    assert "process 1 read null, but 1 was already written" in output.splitlines()[1]
    assert "process 0 write 1 1" in " ".join(output.split())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("txns", "anomaly", "other_anomaly"),
    [
        (["[:r 1 []] [:append 1 1]", "[:r 1 []] [:append 1 2]", "[:r 1 [1 2]]"], "lost update", "skew"),
        (["[:append 1 1]", "[:r 1 []] [:append 1 2]", "[:r 1 [1 2]]"], "lost update", "skew"),
        (["[:r 1 nil] [:w 1 1]", "[:r 1 nil] [:w 1 2]"], "lost-update", "skew"),
        (["[:append 1 1] [:append 2 1]", "[:r 1 []] [:r 2 [1]]"], "read skew", "lost"),
        (["[:r 1 []] [:append 2 1]", "[:r 2 []] [:append 1 1]"], "write skew", "lost"),
        (["[:w 1 1]", "[:w 1 2]"], "No transaction read", "same key"),
    ],
)
def test_anomalies_have_their_textbook_names(check, txns, anomaly, other_anomaly):
    _, output = check(edn_history(*(("txn", f"[{txn}]", "ok") for txn in txns)), "--check", "serializable")
    assert anomaly in output
    assert other_anomaly not in output


@pytest.mark.parametrize(("outcome", "message"), [("ok", "lost element 2"), ("info", "Dirty read")])
def test_only_acknowledged_elements_count_as_lost(check, outcome, message):
    calls = [("add", 1, "ok"), ("add", 2, outcome), ("read", "[1 2]", "ok"), ("read", "[1]", "ok")]
    code, output = check(edn_history(*calls), "--check", "set-full")
    assert code == FAIL
    assert message in " ".join(output.split())


def test_linearizable_history_passes(check):
    assert check(CURRENT_READ).code == PASS


def test_register_can_have_an_initial_value(check):
    read = "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :read :value 0}\n"
    code, output = check(read)
    assert code == FAIL
    assert "If it existed before the test, use --initial 0," in " ".join(output.split())
    assert check(read, "--initial", "0").code == PASS


@pytest.mark.parametrize(("values", "model"), [(("{0 5, 1 5}", "{0 4, 1 6}"), "bank"), (("[1]", "[1 2]"), "set")])
def test_only_reads_of_collections_need_a_model(check, values, model):
    read = "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :read :value %s}\n"
    history = "".join(read % value for value in values)
    code, output = check(history)
    assert code == BAD_INPUT
    assert model in output.partition("Choose with --model: ")[2]
    assert model != "bank" or check(history, "--model", "bank").code != FAIL


def test_history_without_ok_is_unknown(check):
    code, output = check(edn_history(("write", 1, "info"), ("read", "nil", "info")))
    assert (code, output.split()[1]) == (UNKNOWN, "UNKNOWN")


def test_svg_shows_the_counterexample(check, tmp_path):
    assert check(STALE_READ, "--svg", str(tmp_path / "why.svg")).code == FAIL
    assert (tmp_path / "why.svg").read_text().startswith("<svg ")


def test_no_svg_without_a_counterexample(check, tmp_path):
    code, output = check(CURRENT_READ, "--svg", str(tmp_path / "why.svg"))
    assert (code, (tmp_path / "why.svg").exists()) == (PASS, False)
    assert "not written" in output


def test_json_contains_the_counterexample(check):
    document = json.loads(check(STALE_READ, "--json").output)
    assert document["model"] == "register"
    contradiction = document["checks"]["linearizable"]["contradiction"]
    assert (contradiction["stuck"], contradiction["until"]) == (2, 3)
    assert contradiction["order"] == [{"operation": 0, "state": "1"}]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--model", "quue"), 'unknown model "quue". Did you mean "queue"?'),
        (("--model", "queue"), "model queue does not support read, write"),
        (("--check", "linearisable"), 'Did you mean "linearizable"?'),
        (("--initial", "{"), "--initial: invalid JSON"),
    ],
)
def test_unsuitable_options_are_rejected(check, options, message):
    code, output = check(STALE_READ, *options)
    assert code == BAD_INPUT
    assert message in output


@pytest.mark.parametrize(
    ("operation", "message"),
    [
        ("transfer", "Model bank needs transfer {from, to, amount} and read {account: balance}."),
        ("increase", "no model has the operations increase, read. Nearest: "),
    ],
    ids=["wrong values", "unknown name"],
)
def test_operations_that_fit_no_model_get_a_suggestion(check, operation, message):
    code, output = check(edn_history((operation, 1, "ok"), ("read", "nil", "ok")))
    assert code == BAD_INPUT
    assert message in output


# Each data type, with histories that must pass and histories that must not.


@pytest.mark.rows(quick=13)
@pytest.mark.parametrize(
    ("rows", "options", "code"),
    [
        (["0 write 1", "1 read null = 1"], [], PASS),
        (["0 write 1", "1 read null = 1.0"], [], PASS),  # JSON has one type of number.
        (["0 write 1", "1 read null = true"], [], FAIL),
        (["0 write 1", '1 read null = "1"'], [], FAIL),
        (["0 write true", "1 read null = true"], [], PASS),
        (["0 write 1", "1 read null = null"], [], FAIL),
        (["0 write 1", "1 read null = null", "1 read null = 1"], ["--null-is-unknown"], PASS),
        (["0 write 1", "1 read null = null"], ["--null-is-unknown"], UNKNOWN),
        (["0 write [1,2]", "0 read null = [1,2]", "0 read null = [1,null]"], ["--no-keyed", "--null-is-unknown"], FAIL),
        (["0 write [1,2]", "0 read [1,null] = [1,2]"], [], PASS),
        (["0 write [1,2]", "0 read [2,null] = [2,5]"], ["--initial", '{"2": 5}'], PASS),
        (["0 write [1,2]", "0 read [1,null] = [1,5]"], ["--initial", '{"1": 5}'], FAIL),
        (["0 write [1,2]", "0 write [2,3]", "1 read [1,2] = [1,2]"], ["--no-keyed"], FAIL),
        (["0 add 1", "0 add 1", "1 read null = 2"], [], PASS),
        (["0 add 1", "0 add 1", "1 read null = 1"], [], FAIL),
        (["0 add 1", "1 read null = 8"], ["--initial", "7"], PASS),
        (["0 add 1", "1 read null = [1]"], [], PASS),
        (["0 add 1", "1 read null = [0,1]"], ["--initial", "[0]"], PASS),
        (["0 add 1", "1 read null = [0,1]"], ["--initial", "7"], BAD_INPUT),
        (["0 enqueue 1", "1 dequeue null = 5", "1 dequeue null = 1"], ["--initial", "[5]"], PASS),
        (["0 enqueue 1", "0 enqueue 2", "1 dequeue null = 1", "1 dequeue null = fail"], [], FAIL),
        (["0 enqueue [1,5]", "1 dequeue [2,null] = fail", "1 dequeue [1,null] = [1,5]"], [], PASS),
        (["0 enqueue [1,5]", "0 enqueue [1,6]", "1 dequeue [1,null] = [1,5]", "1 dequeue [1,null] = fail"], [], FAIL),
        (['0 acquire "a"', '1 acquire "b"'], [], FAIL),  # Each value names an owner.
        (['0 acquire "a"', '1 acquire "a"'], [], FAIL),
        (['0 acquire "a"', '1 acquire "b"'], ["--keyed"], UNKNOWN),
        (['0 txn [["r","x",null],["w","x",6]] = [["r","x",5],["w","x",6]]'], ["--initial", "5"], PASS),
        (['0 txn [["r","x",null],["w","x",6]] = [["r","x",5],["w","x",6]]'], ["--initial", '{"x":4}'], FAIL),
        (['0 txn [["w","x",6]]', '0 txn [["r","x",null]] = [["r","x",5]]'], [], FAIL),
    ],
)
def test_values_are_compared_exactly(check, rows, options, code):
    assert check(json_history(*rows), *options).code == code


SET_FULL = ["--check", "set-full"]
COUNTER_BOUNDS = ["--check", "counter-bounds"]
BANK_TRANSFER = ['1 read null = {"a":50,"b":50}', '0 transfer {"from":"a","to":"b","amount":5}']


@pytest.mark.rows(quick=11)
@pytest.mark.parametrize(
    ("rows", "options", "code"),
    [
        (["0 add 1", "1 add 2", "0 read null = [1,2]"], SET_FULL, PASS),
        (["0 add 1", "1 add 2", "0 read null = [1]"], SET_FULL, FAIL),
        (["0 add 1", "0 read null = [1]", "1 add 2"], SET_FULL, UNKNOWN),
        (["0 add 1", "0 add 1 = info", "1 read null = []"], SET_FULL, FAIL),
        (["0 add 1", "1 add 2", "0 read null = 3"], COUNTER_BOUNDS, PASS),
        (["0 add 1", "1 add 2", "0 read null = 2"], COUNTER_BOUNDS, FAIL),
        (["0 read null = 0", "1 add 2"], COUNTER_BOUNDS, UNKNOWN),
        (["0 add 1", "0 read null = [0,1]"], [*SET_FULL, "--initial", "[0]"], PASS),
        (["0 add 1", "0 read null = [0,1]", "0 read null = [1]"], [*SET_FULL, "--initial", "[0]"], FAIL),
        (["0 enqueue 1", "0 drain null = [1]"], ["--initial", "[5]"], FAIL),
        (["0 enqueue 1", "0 drain null = [5,1]"], ["--initial", "[5]"], PASS),
        (["0 add 1", "0 read null = 8"], [*COUNTER_BOUNDS, "--initial", "7"], PASS),
        (["0 add 1", "0 read null = [1,1]"], [], FAIL),
        (["0 write 1", "0 cas 5"], [], BAD_INPUT),
        (["0 acquire null"], ["--initial", "5"], BAD_INPUT),
        (["0 broadcast 1", "0 broadcast 2", "1 read null = [2]"], [], FAIL),
        (["0 generate null = 7", '1 generate null = "7"'], [], PASS),
        (["0 generate null = 7", "1 generate null = 7"], [], FAIL),
        (["0 generate null = 7"], [], UNKNOWN),
        (["0 add [1,5]", "0 read [1,null] = [1,[5]]"], SET_FULL, PASS),
        (["0 add [1,5]", "0 add [2,6]", "0 read [1,null] = [1,[5]]", "0 read [2,null] = [2,[]]"], SET_FULL, FAIL),
        (["0 add [1,5]", "0 add [1,6]", "0 read [1,null] = [1,11]"], COUNTER_BOUNDS, PASS),
        (["0 add [1,5]", "0 add [1,6]", "0 read [1,null] = [1,6]"], COUNTER_BOUNDS, FAIL),
        (["0 write 1", "0 write 2", "1 read null = [1,2]"], [], PASS),  # Writes count as adds.
        (["0 write 1", "0 write 2", "1 read null = [2]"], [], FAIL),
        (["0 echo 1 = true"], [], FAIL),
        (['0 echo "a" = {"echo":"a","msg_id":1}'], [], PASS),  # Maelstrom records the whole message.
        (['0 echo "a" = {"echo":"b","msg_id":1}'], [], FAIL),
        ([*BANK_TRANSFER, '1 read null = {"a":45,"b":55}'], [], PASS),
        ([*BANK_TRANSFER, '1 read null = {"a":45,"b":50}'], [], FAIL),
        ([*BANK_TRANSFER, '1 read null = {"a":-5,"b":105}'], [], FAIL),
        ([*BANK_TRANSFER, '1 read null = {"a":50,"b":50}'], [], FAIL),  # The transfer was acknowledged.
        (BANK_TRANSFER, [], UNKNOWN),
        (BANK_TRANSFER, ["--initial", '{"a":60,"b":50}'], FAIL),
        (['0 txn [["w","x",1],["w","y",1]]', '1 txn [["w","x",2]]'], [], UNKNOWN),
        (['0 txn [["w","x",1],["r","x",null]] = [["w","x",1],["r","x",1]]'], [], UNKNOWN),
        (['0 txn [["append","x",1]]', '1 txn [["append","x",2]]'], [], UNKNOWN),
        (['0 txn [["r","x",null]] = [["r","x",5]]'], [], UNKNOWN),  # Taken as the initial value.
        (['0 put ["a","x"]', '0 put ["a","y"]', '0 get ["a",null] = ["a","x"]'], ["--check", "read-your-writes"], FAIL),
    ],
)
def test_pass_requires_a_comparison(check, rows, options, code):
    assert check(json_history(*rows), *options).code == code


OWNER_AWARE = ["--model", "owner-aware-mutex"]
REENTRANT = ["--model", "reentrant-mutex"]
ACQUIRED_BY_A = '0 acquire 1 = {"client":"a","fence":2}'
HELD_BY_PROCESS_0 = ["0 acquire null", "1 acquire null = fail"]


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("rows", "options", "code"),
    [
        ([*HELD_BY_PROCESS_0, "1 release null", "1 acquire null"], OWNER_AWARE, FAIL),
        ([*HELD_BY_PROCESS_0, "0 release null", "1 acquire null"], OWNER_AWARE, PASS),
        (
            [*HELD_BY_PROCESS_0, "0 acquire null", "0 release null", "0 release null", "1 acquire null"],
            OWNER_AWARE,
            FAIL,
        ),
        ([*HELD_BY_PROCESS_0, "0 acquire null", "0 release null", "0 release null", "1 acquire null"], REENTRANT, PASS),
        ([*HELD_BY_PROCESS_0, "0 acquire null", "0 release null", "1 acquire null"], REENTRANT, FAIL),
        ([ACQUIRED_BY_A, '0 release 2 = {"client":"b"}'], [], FAIL),
        (['0 acquire null = {"client":0}', '1 release null = {"client":1}'], [], FAIL),  # 0 is a name like any other.
        ([ACQUIRED_BY_A, '0 release 2 = {"client":"a"}', '1 acquire 3 = {"client":"b","fence":2}'], [], FAIL),
    ],
)
def test_only_the_owner_of_a_lock_releases_it(check, rows, options, code):
    assert check(json_history(*rows), *options).code == code


# Transactions.


def read_both(process, *, x, y):
    """Return the row of a transaction that reads the keys x and y."""
    return f'{process} txn [["r","x",null],["r","y",null]] = {json.dumps([["r", "x", x], ["r", "y", y]])}'


TWO_WRITES = ['0 txn [["w","x",1]]', '1 txn [["w","y",1]]']


@pytest.mark.parametrize(
    ("rows", "code"),
    [
        ([*TWO_WRITES, read_both(0, x=1, y=None), read_both(1, x=None, y=1)], FAIL),
        ([*TWO_WRITES, read_both(0, x=1, y=None), read_both(1, x=1, y=1)], PASS),
        ([*TWO_WRITES, read_both(0, x=1, y=1), read_both(1, x=1, y=1)], UNKNOWN),
    ],
)
def test_long_fork_is_detected(check, rows, code):
    assert check(json_history(*rows), "--check", "long-fork").code == code


def test_register_transactions_default_to_strict_serializability(check):
    assert "✗ strict-serializable" in check(json_history(*TWO_WRITES, read_both(0, x=1, y=None))).output
    assert check(json_history(*TWO_WRITES, read_both(0, x=1, y=1))).code == PASS


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("level", ["serializable", "snapshot-isolation", "strict-serializable"])
def test_transactions_may_read_preexisting_values(check, level):
    write = '0 txn [["r","x",null],["w","x",6]] = [["r","x",5],["w","x",6]]'
    read = '1 txn [["r","x",null]] = [["r","x",{}]]'
    options = ["--model", "rw-register", "--check", level, "--initial", "5"]
    assert check(json_history(write, read.format(6)), *options).code == PASS
    assert check(json_history(write, read.format("null")), *options).code == FAIL
    assert check(json_history(write, read.format(7)), *options).code == FAIL


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("level", ["serializable", "snapshot-isolation", "strict-serializable"])
def test_appends_extend_a_preexisting_list(check, level):
    append = '0 txn [["append","x",1]]'
    read = '1 txn [["r","x",null]] = [["r","x",{}]]'
    options = ["--check", level, "--initial", '{"x": [0]}']
    assert check(json_history(append, read.format([0, 1])), *options).code == PASS
    assert check(json_history(append, read.format([1])), *options).code == FAIL


def test_set_check_takes_over_if_linearizable_gives_up(check, monkeypatch):
    monkeypatch.setattr("chaosctl.analysis.checks.linearizability.linearizable.MAX_TOTAL_CONFIGURATIONS", 0)
    code, output = check(json_history("0 add 1", "0 add 2", "1 read null = [1]"))
    assert code == FAIL
    assert all(text in output for text in ("? linearizable", "✗ set-full", "1 of 2 elements"))


def test_assumptions_are_reported(check):
    output = check(json_history("0 write [1,2]", "0 read [1,null] = [1,2]")).output
    output = " ".join(output.split())
    assert "Assumed: the model is register (change with --model);" in output
    assert "each value is [key, value] (change with --no-keyed)." in output


@pytest.mark.parametrize(
    "transaction",
    ['[["w","x",1]] = [["w","x",1],["r","x",1]]', '[["w","x",1],["w","y",1]] = [["w","x",1]]'],
    ids=["longer answer", "shorter answer"],
)
def test_null_is_unknown_reports_an_answer_that_differs_from_its_request(check, transaction):
    history = json_history(f"0 txn {transaction}", '1 txn [["r","x",null]] = [["r","x",1]]')
    result = check(history, "--model", "rw-register", "--null-is-unknown")
    assert result.code == UNKNOWN
    assert "different micro-operations" in " ".join(result.output.split())


def test_transactions_assume_that_unwritten_values_existed(check):
    write = '0 txn [["r","x",null],["w","x",6]] = [["r","x",5],["w","x",6]]'
    code, output = check(json_history(write, '1 txn [["r","x",null]] = [["r","x",6]]'))
    assert code == PASS
    assert "values that no client wrote existed at the start: x = 5 (change with --initial)" in " ".join(output.split())


def test_history_options_are_rejected_for_runs(tmp_path):
    result = CliRunner().invoke(app, ["check", str(tmp_path), "--model", "kv"])
    assert isinstance(result.exception, BadInput)


WRITE_SKEW = """; two transactions that each miss what the other appends
{:process 0 :type :invoke :f :txn :value [[:r 1 nil] [:append 2 1]]}
{:process 1 :type :invoke :f :txn :value [[:r 2 nil] [:append 1 1]]}
{:process 0 :type :ok :f :txn :value [[:r 1 nil] [:append 2 1]]}
{:process 1 :type :ok :f :txn :value [[:r 2 []] [:append 1 1]]}
"""


def test_list_append_uses_the_requested_isolation(check):
    code, output = check(WRITE_SKEW, "--model", "list-append", "--check", "snapshot-isolation")
    assert (code, "✓ snapshot-isolation" in output) == (PASS, True)
    code, output = check(WRITE_SKEW, "--check", "serializable")
    assert code == FAIL
    assert all(text in output for text in ("✗ serializable", "G2-item: write skew"))
    assert "T1 < T2 (rw): T1 read key 2 as [], without the 1 that T2 appended" in output


def test_list_append_defaults_to_the_strongest_isolation(check):
    assert "✗ strict-serializable" in check(WRITE_SKEW).output


def test_cycle_appears_in_svg_and_json(check, tmp_path):
    code, output = check(WRITE_SKEW, "--check", "serializable", "--json", "--svg", str(tmp_path / "why.svg"))
    assert code == FAIL
    cycle = json.loads(output)["checks"]["serializable"]["cycle"]
    assert (cycle["name"], [step["kind"] for step in cycle["steps"]]) == ("G2-item", ["rw", "rw"])
    assert all(step["why"] in (tmp_path / "why.svg").read_text() for step in cycle["steps"])


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--model", "rw-register"], 'Did you mean "list-append"?'),
        (["--check", "serialisable"], 'Did you mean "serializable"?'),
        (["--check", "linearizable"], "linearizable does not support transactions"),
        (["--model", "list-append", "--check", "linearizable"], "linearizable does not support transactions"),
        (["--model", "list-append", "--initial", "0"], "--initial: 0 is not a valid initial value"),
        (["--model", "register", "--check", "serializable"], "Did you mean"),
    ],
)
def test_unsuitable_transaction_options_get_a_hint(check, options, message):
    code, output = check(WRITE_SKEW, *options)
    assert code == BAD_INPUT
    assert message in output


# Several files.


def test_unreadable_file_does_not_hide_other_verdicts(tmp_path):
    good = tmp_path / "good.edn"
    bad = tmp_path / "bad.edn"
    good.write_text(
        '{:type :invoke :f :send :process 0 :value ["k1" 7]}\n{:type :ok :f :send :process 0 :value 0}\n'
        '{:type :invoke :f :poll :process 1 :value {"k1" 0}}\n{:type :ok :f :poll :process 1 :value {"k1" [[0 7]]}}\n'
    )
    bad.write_text("{:type :invoke\n")
    result = CliRunner().invoke(app, ["check", str(bad), str(good)])
    assert "✓ kafka" in result.stdout
    assert isinstance(result.exception, BadInput)
    assert str(result.exception).startswith(f"{bad}:1:1: not EDN")


@pytest.mark.conformance
def test_memory_does_not_grow_with_the_number_of_files(tmp_path):
    writes = [f"{value % 5} write {value}" for value in range(400)]
    history = json_history(*writes, f"0 read null = {len(writes) - 1}")
    files = [tmp_path / f"{number}.json" for number in range(6)]
    for file in files:
        file.write_text(history)

    def check(*names):
        assert CliRunner().invoke(app, ["check", *map(str, names)]).exit_code == PASS

    def measure_peak_bytes(*names):
        tracemalloc.start()
        check(*names)
        peak_bytes = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        return peak_bytes

    check(files[0])  # Imports count once.
    with garbage_collector.paused():  # A history must be freed at once, and not whenever the collector runs.
        # Now and then Python doubles a table of the process, such as that of interned names. A leak shows each time.
        assert min(measure_peak_bytes(*files) for _ in range(2)) < 2 * measure_peak_bytes(files[0])


# Times that contradict the order of the rows.


def with_times(history, times):
    rows = zip(history.splitlines(), times, strict=True)
    return "".join(f"{row.removesuffix('}')} :time {time}}}\n" for row, time in rows)


@pytest.mark.parametrize(
    ("history", "times", "code"),
    [
        pytest.param(STALE_READ, (20, 30, 10, 40), UNKNOWN, id="only the order fails"),
        pytest.param(CURRENT_READ, (30, 40, 10, 20), UNKNOWN, id="only the times fail"),
        pytest.param(CURRENT_READ, (20, 30, 10, 40), PASS, id="both pass"),
        pytest.param(STALE_READ.replace("nil", "7"), (20, 30, 10, 40), FAIL, id="both fail"),
        pytest.param(CURRENT_READ, (10, 20, 40, 30), UNKNOWN, id="an end before its start"),
        pytest.param(CURRENT_READ, (30, 40, 10, "nil"), UNKNOWN, id="a missing time"),
    ],
)
def test_a_verdict_must_hold_in_the_order_of_the_rows_and_in_that_of_their_times(check, history, times, code):
    result = check(with_times(history, times))
    assert result.code == code
    assert "The times contradict the order of the rows" in result.output


def test_evidence_has_the_time_of_its_own_row(check):
    history = """{:type :invoke, :f :read, :process 1}
    {:type :invoke, :f :read, :process 2}
    {:type :ok, :f :read, :value nil, :process 2}
    {:type :ok, :f :read, :value 5, :process 1}"""
    result = check(with_times(history, (200_000_000, 250_000_000, 900_000_000, 300_000_000)))
    assert result.code == FAIL
    assert "0.300 s" in result.output
    assert "0.900 s" not in result.output


def test_equal_times_and_those_of_the_nemesis_contradict_nothing(check):
    result = check(with_times(STALE_READ + "{:process :nemesis :type :info :f :start}", (10, 20, 20, 30, 5)))
    assert result.code == FAIL
    assert "contradict" not in result.output


@pytest.mark.parametrize("option", [["--set", "seed=1"], ["--write"], ["--all"]])
def test_an_option_for_runs_is_rejected_for_a_history(check, option):
    result = check(CURRENT_READ, *option)
    assert result.code == BAD_INPUT
    assert option[0] in result.output
