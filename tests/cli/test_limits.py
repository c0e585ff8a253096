"""Input just beyond a limit of the reference is refused before anything runs, with exit code 2."""

import gzip
from pathlib import Path

import pytest

from chaosctl.analysis.importing import formats
from chaosctl.recording.files import log_files
from chaosctl.recording.records import Operation
from chaosctl.runner.workloads import operation_log
from chaosctl.support.errors import BadInput
from scripts.limits import LIMITS, PAGE, REFUSED, table
from tests.cli.commands import chaosctl

LIMIT_BY_NAME = {row.what: row.limit for row in LIMITS if row.beyond == REFUSED}

RAFT = 'system.pattern = "raft"\n'
SERVICE = """
[system.service]
start = ["./store", "{listen:8080}"]
ready = "http://{listen:8080}/"
operations.read = { get = "/{key}" }
operations.write = { put = "/{key}", body = "{value}" }
"""
APPLICATION = """
[system.services.api]
start = ["./api", "{listen:8080}"]
ready = "http://{listen:8080}/"
operations.order = { post = "/orders/{id}" }
[system.services.db]
kind = "postgresql"
"""
TRIAL = """
[[trials]]
kind = "race"
request = "order"
when = { from = "api", to = "db", message = "INSERT orders" }
against = "order"
"""


def regions(count):
    return "".join(f"network.regions.r{number} = []\n" for number in range(count))


FILES_BY_COUNTED = {
    "Levels of tables and lists in it": lambda n: f"a = {'[' * (n - 1)}{']' * (n - 1)}",
    "Nodes": lambda n: f"{RAFT}system.nodes = {n}",
    "Replicas of a service": lambda n: f"{SERVICE}replicas = {n}",
    "Regions": lambda n: RAFT + regions(n),
    "`network.timeout_factor`, given or derived": lambda n: f"{RAFT}network.timeout_factor = {n}",
    "Expiries of one timeout or interval of a pattern in a run": lambda n: (
        f'{RAFT}duration = "{n}ms"\nsystem.options.heartbeat_interval = "1ms"'
    ),
    "Faults": lambda n: RAFT + '[[faults]]\nkind = "loss"\n' * n,
    "Repetitions of one fault": lambda n: f'{RAFT}duration = "{n}ms"\n[[faults]]\nkind = "loss"\nevery = "1ms"',
    "Trials in a file": lambda n: APPLICATION + TRIAL * n,
    "Operations that a file asks for, in `duration` and `grace`": lambda n: (
        f'{RAFT}duration = "{n}ms"\ngrace = "0s"\nworkload.rate = 1000'
    ),
    "Operations per second": lambda n: f'{RAFT}duration = "1ms"\ngrace = "0s"\nworkload.rate = {n}',
    "Stages": lambda n: RAFT + '[[workload.stages]]\nduration = "1ms"\nrate = 1\n' * n,
    "Clients": lambda n: f"{RAFT}workload = {{ rate = 1, clients = {n} }}",
    "Operations in a `burst`": lambda n: f"{RAFT}workload.burst = {n}",
    "`workload.retries`": lambda n: f"{RAFT}workload.retries = {n}",
    "`workload.partition_writes`": lambda n: f"{RAFT}workload.partition_writes = {n}",
    "Keys, accounts or items": lambda n: f"{RAFT}workload.options.keys = {n}",
    "`cpu.queue`": lambda n: f'{RAFT}cpu = {{ message = "1ms", queue = {n} }}',
    "`timers`, `crashes`, `duplicates` or `slow_syncs` in `[verify]`": lambda n: f"{RAFT}verify.timers = {n}",
}

FILES_BY_MEASURED = {
    "Size of an experiment file": ("1 MB", RAFT.ljust(1_000_001), "1000000"),
    "Longest duration": ("1000h", f'{RAFT}settle = "3600001s"', "1000 h"),
    "Shortest duration above 0": ("1ns", f'{RAFT}settle = "0.9ns"', "1ns"),
    "A derived time, such as the default `grace`": ("6h", f'{RAFT}workload.timeout = "46m"', "6 h"),
    "The operations that a `rate` gives, times the nodes of a pattern": (
        "1,850,000",
        f'{RAFT}system.nodes = 5\nduration = "370001ms"\ngrace = "0s"\nworkload.rate = 1000',
        "370000",
    ),
    "`value_size`": ("4 MiB", f"{SERVICE}[workload]\noptions.value_size = {4 * 2**20 + 1}", "4MiB"),
}

OF_OTHER_FILES = {
    "Levels of collections in a history, in EDN or JSON",
    "Unpacked size of a history in gzip",
    "Levels of JSON in a baseline",  # Tested with the old formats of baselines.
    "A line in a file of a stored run",
    "Factor by which a compressed file of a stored run expands",  # Tested with the long logs.
}


def refusal_of(command, text, name="a.toml"):
    Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())
    error = chaosctl(f"{command} {name}").exception
    assert isinstance(error, BadInput)
    assert error.exit_code == 2
    assert not list(Path().glob("results/*/*/run.json"))
    return " ".join(diagnostic.what.replace(",", "") for diagnostic in error.diagnostics)


def count_of(name):
    return int(LIMIT_BY_NAME[name].replace(",", ""))


def test_the_reference_has_the_limits_of_the_code():
    assert table() in PAGE.read_text("utf-8"), "python scripts/limits.py"


def test_every_limit_has_a_test():
    assert LIMIT_BY_NAME.keys() == {*FILES_BY_COUNTED, *FILES_BY_MEASURED, *OF_OTHER_FILES}


@pytest.mark.thorough
@pytest.mark.parametrize("name", FILES_BY_COUNTED)
def test_one_more_than_a_limit_is_refused(name):
    limit = count_of(name)
    assert f" {limit}" in refusal_of("run", FILES_BY_COUNTED[name](limit + 1))


@pytest.mark.parametrize("name", FILES_BY_MEASURED)
def test_a_size_or_a_time_beyond_its_limit_is_refused(name):
    documented, text, in_message = FILES_BY_MEASURED[name]
    assert LIMIT_BY_NAME[name] == documented
    assert in_message in refusal_of("run", text)


@pytest.mark.parametrize("setting", ["workload.rate=1000", "workload.clients=2"])
def test_the_limit_on_operations_holds_for_an_override_and_a_closed_loop(setting):
    """Two clients with a round trip of 2 ms send 1000 operations per second."""
    limit = count_of("Operations that a file asks for, in `duration` and `grace`")
    text = f'system.pattern = "single"\nduration = "{limit}ms"\ngrace = "0s"'
    assert f" {limit}" in refusal_of(f"run --simulate --set {setting} --set duration={limit + 1}ms", text)
    assert chaosctl(f"validate --set {setting} a.toml").exit_code == 0


@pytest.mark.parametrize(
    "options", ["--simulate", pytest.param("", marks=[pytest.mark.processes, pytest.mark.thorough])]
)
def test_a_load_that_the_file_did_not_foretell_is_stopped(options, monkeypatch):
    monkeypatch.setattr(operation_log, "MAX_SENT_OPERATIONS", 50)
    Path("a.toml").write_text('system.pattern = "single"\nduration = "60s"\nworkload.clients = 2')
    result = chaosctl(f"run {options} a.toml")
    assert result.exit_code == 2
    assert " 50 " in result.output


def test_an_override_cannot_nest_deeper_than_a_file():
    limit = count_of("Levels of tables and lists in it")
    assert f" {limit} " in refusal_of(f"run --set {'a.' * 2000}a=1", RAFT)


@pytest.mark.parametrize("row", ["{:type :ok :f :write :value @}", '{"type": "ok", "f": "write", "value": @}'])
def test_a_history_that_is_nested_too_deeply_is_refused(row):
    limit = count_of("Levels of collections in a history, in EDN or JSON")
    assert f" {limit} " in refusal_of("check", row.replace("@", "[" * limit + "]" * limit), "history.txt")
    refusal_of(f"check --initial {'[' * 5000}{']' * 5000}", row.replace("@", "1"), "history.txt")


def test_a_stored_line_beyond_the_limit_is_refused(monkeypatch):
    Path("history.jsonl").write_text("x" * 2**22)
    monkeypatch.setattr(log_files, "MAX_LINE_BYTES", 2**20)
    with pytest.raises(BadInput, match="1 MiB"):
        list(log_files.read_rows(Path("history.jsonl"), Operation))


def test_a_history_that_unpacks_beyond_the_limit_is_refused(monkeypatch):
    text = b"{:type :ok :f :write :value 1}"
    monkeypatch.setattr(formats, "MAX_DECOMPRESSED_BYTES", len(text) - 1)
    assert "gunzip" in refusal_of("check", gzip.compress(text), "history.edn.gz")
