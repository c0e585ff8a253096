"""`chaosctl test` translates Maelstrom's options into an experiment and runs it.

Most tests only read the experiment that `--print` shows. "Nemesis" is Maelstrom's word for faults. The times of
a loaded fault are ranges, from `low` to `high` seconds.
"""

import tomllib
from pathlib import Path
from random import Random

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load
from chaosctl.experiment.maelstrom import WORKLOADS
from chaosctl.recording.files.stored_run import read_run
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.support.errors import BadInput
from tests.conftest import fails_given_time

REPLY_BY_WORKLOAD = {
    "lin-kv": {"value": 1},
    "kafka": {"offset": 1, "msgs": {"k1": [[1, 1]]}, "offsets": {"k1": 1}},
}
"""Fields of a right answer to each request."""

EXAMPLES = Path(__file__).parents[2] / "examples"


def print_experiment(*options):
    """Return the TOML that `chaosctl test --print` shows for these options."""
    result = CliRunner().invoke(app, ["test", "--print", "--bin", "./node.py", *options])
    assert result.exit_code == 0, result.output
    return result.output


def load_experiment(*options):
    return load(print_experiment(*options), catalogue())


def load_table(*options):
    """Return the printed experiment as plain TOML data, after checking that it is valid."""
    text = print_experiment(*options)
    load(text, catalogue())
    return tomllib.loads(text)


@pytest.mark.thorough
@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_workload_gives_a_valid_experiment(workload):
    experiment = load_experiment("-w", workload, "--nemesis", "partition,kill,pause")
    assert experiment.expect.checks
    assert experiment.system.node_names() == ["n1", "n2", "n3", "n4", "n5"]


def test_options_have_maelstroms_meaning():
    words = "-w broadcast --node-count 3 --concurrency 2n --time-limit 20 --rate 100 --latency 50ms --topology tree4"
    table = load_table(*words.split(), "--availability", "total", "--", "--fast")
    assert table["system"] == {"command": ["./node.py", "--fast"], "nodes": ["n0", "n1", "n2"]}
    assert table["network"]["latency"] == {"distribution": "exponential", "mean": "50ms"}
    assert [rule["latency"]["mean"] for rule in table["network"]["links"]] == ["0s", "0s"]  # Clients are near.
    assert (table["workload"]["clients"], table["workload"]["rate"], table["duration"]) == (6, 100.0, "20s")
    assert table["workload"]["options"] == {"topology": "tree4"}
    assert table["expect"]["thresholds"] == [{"metric": "availability", "min": 1.0}]


@pytest.mark.thorough
@pytest.mark.parametrize("workload", ["txn-list-append", "txn-rw-register"])
def test_transaction_options_and_models_are_passed_on(workload):
    words = "--key-count 3 --max-txn-length 2 --max-writes-per-key 4 --consistency-models"
    table = load_table("-w", workload, *words.split(), "read-committed, snapshot-isolation")
    assert table["workload"]["options"] == {"keys": 3, "longest": 2, "writes_per_key": 4}
    assert table["expect"]["checks"] == ["read-committed", "snapshot-isolation"]


@pytest.mark.thorough
@pytest.mark.parametrize("workload", ["txn-list-append", "txn-rw-register"])
def test_transactions_are_strict_serializable_by_default(workload):
    assert load_experiment("-w", workload).expect.checks == ["strict-serializable"]


@pytest.mark.parametrize(
    ("words", "names"),
    [
        ("-n a --node b", "a b"),
        ("-n a --nodes b,c --nodes-file nodes.txt", "d e b c a"),
        ("--node-count 2 --nodes a,b,c -n d", "n0 n1"),
    ],
)
def test_nodes_are_merged_as_in_jepsen_and_a_count_overrides_them(words, names):
    Path("nodes.txt").write_text("d\n e \n\n")
    table = tomllib.loads(print_experiment(*words.split(), "--concurrency", "3n"))
    assert table["system"]["nodes"] == names.split()
    assert table["workload"]["clients"] == 3 * len(names.split())


def test_jepsens_options_for_remote_machines_change_nothing():
    words = "--username u --password p --ssh-private-key k --strict-host-key-checking --no-ssh"
    assert print_experiment(*words.split(), "--leave-db-running", "--logging-json") == print_experiment()


@pytest.mark.parametrize(
    ("models", "checks"),
    [
        ("strong-serializable,PL-SS", ["strict-serializable"]),
        ("conflict-serializable,PL-3,PL-SI", ["serializable", "snapshot-isolation"]),
        ("PL-1,PL-2,PL-2.99", ["read-uncommitted", "read-committed", "repeatable-read"]),
        ("strong-PL-1,strong-PL-2", ["strong-read-uncommitted", "strong-read-committed"]),
        (
            "strong-session-PL-1,strong-session-PL-2",
            ["strong-session-read-uncommitted", "strong-session-read-committed"],
        ),
    ],
)
def test_elles_other_names_select_the_same_levels(models, checks):
    assert load_experiment("-w", "txn-list-append", "--consistency-models", models).expect.checks == checks


def test_each_fault_has_its_own_window():
    # A pause, two kills and three partitions, each after a gap: twelve slots of 2 s. The kills are at 6 s and 10 s.
    table = load_table("--nemesis", "partition,kill,pause", "--time-limit", "24")
    windows = [(fault["at"], fault.get("duration")) for fault in table["faults"] if fault["kind"] != "crash"]
    length = {"random": ["2.1s", "2.6s"]}
    assert windows == [(at, length) for at in ("2s", "14s", "18s", "22s")]
    assert {fault["every"] for fault in table["faults"]} == {"24s"}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("nemesis", ["partition", "kill", "pause", "kill,partition"])
@pytest.mark.parametrize("timing", ["--time-limit 10", "--time-limit 100", "--time-limit 33 --nemesis-interval 3"])
def test_last_fault_lasts_until_the_final_reads(nemesis, timing):
    experiment = load_experiment("--nemesis", nemesis, *timing.split())

    last_fault = max(experiment.faults, key=lambda fault: fault.at.low)
    repetitions = (experiment.duration - last_fault.at.low) // last_fault.every.low
    last_start_s = last_fault.at.low + repetitions * last_fault.every.low
    length = last_fault.restart_after if last_fault.kind == "crash" else last_fault.duration
    assert last_fault.target == "random"
    assert last_start_s + length.low >= experiment.duration
    assert experiment.grace == 0


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("words", "timeout"),
    [
        ("-w broadcast", "5s"),
        ("-w broadcast --nemesis partition --time-limit 60", "5s"),
        ("-w broadcast --nemesis partition,kill,pause --time-limit 24", "2s"),
        ("-w broadcast --nemesis partition,kill,pause --time-limit 6", "1s"),
        ("-w broadcast --nemesis partition,kill,pause --time-limit 6 --latency 150ms", "1.5s"),
        ("-w lin-kv --nemesis partition --time-limit 60", "1s"),
    ],
)
def test_clients_retry_between_faults(words, timeout):
    assert load_table(*words.split())["workload"]["timeout"] == timeout


def test_default_load_has_conflicting_operations():
    workload = load_table("--node-count", "3")["workload"]
    assert (workload["clients"], workload["rate"], workload["burst"]) == (6, 30.0, 3)
    assert load_table("--node-count", "3", "--rate", "5")["workload"]["burst"] == 1


def test_kill_has_quick_restarts_and_a_long_outage():
    # Two kills, each after a gap: four slots of 5 s. The window of "all-killed" is from 5 s to 10 s.
    experiment = load_experiment("--nemesis", "kill", "--time-limit", "20")
    crashes = [fault for fault in experiment.faults if (fault.name or "").startswith("all-killed")]
    downtimes = [crash.restart_after for crash in crashes]

    assert [crash.at.low for crash in crashes] == [5, 5.25, 5.75, 6.75, 7.75]
    assert [downtime.high for downtime in downtimes] == [0.1, 0.1, 0.1, 0.1, 2.925]
    assert downtimes[-1].low > 10 - 7.75, "the outage must last beyond the end of the window"


@pytest.mark.rows(quick=10)
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["-w", "brodcast"], 'Did you mean "broadcast"'),
        (["--nemesis", "kil"], 'Did you mean "kill"'),
        (["--nemesis", "kill", "--nemesis-interval", "10", "--time-limit", "15"], "Use --time-limit 40"),
        (["--nemesis", "kill", "--time-limit", "0"], "duration: must be more than 0"),
        (["--concurrency", "n2"], "--concurrency"),
        (["--latency", "fast"], "--latency"),
        (["--latency-dist", "zipf"], "--latency-dist"),
        (["--availability", "most"], "--availability"),
        (["--nodes-file", "no-such-file"], "--nodes-file no-such-file"),
        (["--nodes", ","], "at least one node"),
        (["-n", "a", "--nodes", "a,b"], "two nodes have the name"),
        (["-w", "txn-list-append", "--consistency-models", "read-atomic"], "read-atomic"),
        (["-w", "broadcast", "--topology", "star"], "topology"),
        (["-w", "txn-list-append", "--consistency-models", "serialisable"], 'Did you mean "serializable"'),
        (["-w", "echo", "--key-count", "3"], "keys"),
        (["--bin", "python3 'node.py"], "No closing quotation"),
        (["--without", "cass"], 'Did you mean "cas"'),
        (["-w", "kafka", "--without", "poll"], "commit_offsets"),
        (["-w", "broadcast", "--without", "read"], "need all its operations"),
    ],
)
def test_invalid_options_are_rejected(words, message):
    result = CliRunner().invoke(app, ["test", "--bin", "./node.py", *words])
    assert isinstance(result.exception, BadInput)
    assert message in str(result.exception)


@pytest.mark.parametrize(("workload", "operation"), [("lin-kv", "cas"), ("kafka", "commit_offsets")])
def test_without_disables_an_operation(workload, operation):
    def sent_operations(*words):
        experiment = load_experiment("-w", workload, *words)
        clients = make_plan(experiment, 1).workload
        random = Random(1)
        operations = set()
        for _ in range(200):
            request = clients.next(0, random)
            operations.add(request.f)
            clients.observe(request, clients.outcome(request, REPLY_BY_WORKLOAD[workload]))
        return operations

    assert sent_operations() - sent_operations("--without", operation) >= {operation}


@pytest.mark.conformance
@pytest.mark.processes
def test_broadcast_without_retries_fails_and_is_recorded(tmp_path):
    words = "-w broadcast --node-count 3 --time-limit 2 --rate 100 --nemesis partition --seed 1 --json"
    node = str(EXAMPLES / "broadcast" / "once.py")
    settings = ["--settle", "500ms", "--bin", node, "--results", str(tmp_path)]
    result = CliRunner().invoke(app, ["test", *words.split(), *settings])
    run = read_run((tmp_path / "test-broadcast" / "latest").resolve())
    assert result.exit_code == run.verdict.exit_code != 0
    assert any(fails_given_time(check, run.recording) for check in run.verdict.checks)
    assert load((run.folder / "experiment.toml").read_text(), catalogue()).system.command == [node]


@pytest.mark.thorough
def test_test_count_stops_at_the_first_failure(tmp_path):
    words = "test -w echo --bin false --time-limit 1 --rate 0 --log-stderr --log-net-send"
    result = CliRunner().invoke(app, [*words.split(), "--test-count", "3", "--results", str(tmp_path), "--seed", "5"])
    assert result.exit_code != 0
    assert [folder.name.rpartition("-")[2] for folder in tmp_path.glob("test-echo/2*")] == ["5"]


def test_the_recovery_timeout_is_an_option():
    experiment = load_experiment("-w", "echo", "--recovery-timeout", "90")
    assert experiment.recovery_timeout == 90
