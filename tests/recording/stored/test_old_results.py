"""The results of every format open whole, in each kind of report, and reading them changes no byte.

Each archive was made by `make_results.py` with the chaosctl of its format: 8c93cb7f2 for 0, a8a4c1abe for 1,
and for each later format the commit that adds its archive.
"""

import csv
import gzip
import json
import re
from contextlib import chdir
from pathlib import Path

import pytest

from chaosctl.applications.records.events import TrialEnded
from chaosctl.recording import migration
from chaosctl.recording.event_types.consensus import EntryAppended, EntryCommitted, EpochAccepted, LeaderLog
from chaosctl.recording.event_types.storage import HintDelivered
from chaosctl.recording.events import events_of
from chaosctl.recording.files.folder import read_json
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.migration import FORMAT_VERSION
from chaosctl.support.errors import BadInput, ExitCode
from tests.cli.commands import stdout_of
from tests.logs import renew_digests
from tests.recording.stored.archives import unpack

pytestmark = pytest.mark.thorough

RESULTS = Path("results")

RUNS = {
    "raft": "pass",
    "paxos": "pass",
    "hints": "pass",
    "workers": "pass",
    "lost-writes": "fail",
    "processes": "pass",
    "service": "pass",
    "application": "fail",
}
"""The verdicts that the chaosctl of each format printed. `lost-writes` also has its shrunk run."""

SEARCHES = {"swept": "PASS", "swept-failed": "FAIL", "explored": "FOUND A BUG", "verified": "FAILED AS EXPECTED"}


def stored_files():
    """Return the content of all files but the pages and the cache that `report --html` adds."""
    files = [file for file in RESULTS.rglob("*") if file.is_file()]
    return {file: file.read_bytes() for file in files if file.suffix != ".html" and file.name != "index-entry.json"}


@pytest.fixture(scope="module", params=range(FORMAT_VERSION + 1))
def unpacked(request, tmp_path_factory):
    """Return a folder with the results of a format, and their content. Unpacking takes longer than most tests."""
    folder = tmp_path_factory.mktemp("format")
    with chdir(folder):
        unpack(request.param)
        return folder, stored_files()


@pytest.fixture
def unchanged_results(unpacked, monkeypatch):
    """Work in the shared results. What a test adds is removed, so that the next one finds no page and no cache."""
    folder, before = unpacked
    monkeypatch.chdir(folder)
    paths = set(RESULTS.rglob("*"))
    yield
    assert stored_files() == before
    for added in set(RESULTS.rglob("*")) - paths:
        added.unlink()


def newest(name):
    return (RESULTS / name / "latest").resolve()


def verdict_in(output):
    """Return the verdict in the JSON of a run or of an application's search."""
    verdict = json.loads(output)["verdict"]
    return verdict["verdict"] if isinstance(verdict, dict) else verdict


def rows_in(log):
    content = gzip.decompress(log.read_bytes()) if log.suffix == ".gz" else log.read_bytes()
    return [json.loads(line) for line in content.splitlines()]


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.parametrize(("name", "verdict"), RUNS.items())
@pytest.mark.rows(ci={"name": ["raft", "service", "application"], "unpacked": [0, FORMAT_VERSION - 1]})
def test_a_run_opens_in_each_format(name, verdict):
    """The oldest format takes every step of the migration. In CI, the tests below open the runs of all formats."""
    run = newest(name)
    label = "FOUND A BUG" if name == "application" else verdict.upper()
    for option in ("", "--all", "--markdown"):
        assert label in stdout_of(f"report {name} {option}")
    for option in ("", "--all"):
        assert verdict_in(stdout_of(f"report {run} --json {option}")) == verdict
    assert list(csv.DictReader(stdout_of(f"report {name} --csv").splitlines()))
    assert stdout_of(f"report {name} --transcript").count("\n") > 10

    stdout_of(f"report {name} --junit junit.xml")
    assert ("<failure" in Path("junit.xml").read_text()) == (verdict == "fail")
    stdout_of(f"report {name} --html")
    assert label in (run / "report.html").read_text()


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.parametrize(("name", "verdict"), RUNS.items())
def test_check_comes_to_the_stored_verdict(name, verdict):
    exit_code = ExitCode.PASSED if verdict == "pass" else ExitCode.REGRESSED
    assert verdict_in(stdout_of(f"check {name} --json", exit_code)) == verdict


@pytest.mark.usefixtures("unchanged_results")
def test_each_run_knows_what_its_operations_mean():
    data_types = {name: read_run(newest(name)).recording.info.data_type for name in RUNS}
    others = {"paxos": "consensus", "workers": "tasks", "application": "application"}
    assert data_types == dict.fromkeys(RUNS, "register") | others


@pytest.mark.usefixtures("unchanged_results")
def test_every_row_is_read():
    files = [file for file in RESULTS.rglob("run.json") if "latest" not in file.parts]
    assert len(files) > len(RUNS)
    for file in files:
        recording = read_run(file.parent).recording
        assert recording.complete
        assert json.loads(file.read_text())["rows"] == {
            "history.jsonl": len(recording.operations),
            "events.jsonl.gz": len(list(recording.events)),
            "messages.jsonl.gz": len(list(recording.messages())),
            "faults.jsonl": len(recording.faults),
        }


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.parametrize(
    ("name", "event_type", "stored_names"),
    [
        ("raft", EntryAppended, {"appended"}),
        ("raft", EntryCommitted, {"committed"}),
        ("raft", LeaderLog, {"leads_with", "leader_log"}),
        ("workers", EpochAccepted, {"obeyed", "epoch_accepted"}),
        ("hints", HintDelivered, {"handed_back", "hint_delivered"}),
        ("application", TrialEnded, {"trial_ended"}),
    ],
)
def test_checks_see_the_events_that_have_changed(name, event_type, stored_names):
    rows = [row for row in rows_in(newest(name) / "events.jsonl.gz") if row["event"] in stored_names]
    distinct = {row.get("id") or row["time"] for row in rows}
    assert len(events_of(read_run(newest(name)).recording, event_type)) == len(distinct) > 0


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.parametrize(("name", "label"), SEARCHES.items())
def test_a_search_opens(name, label):
    for option in ("", "--all", "--markdown"):
        assert label in stdout_of(f"report {name} {option}")


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.parametrize("unpacked", [3, 4], indirect=True)
def test_a_projected_review_keeps_its_figures_and_claims_no_others():
    [file] = {file.resolve() for file in RESULTS.glob("reviewed/*/review.json")}
    designs = json.loads(stdout_of("report reviewed --json"))["designs"]
    for design, stored in zip(designs, json.loads(file.read_text())["designs"], strict=True):
        [cell], [stored_cell] = design["cells"], stored["cells"]
        assert stored_cell.pop("is_projected")
        assert stored_cell.items() <= cell.items()
        assert stored["year"].items() <= design["year"].items()
        assert {cell[key] for key in ("skipped_s", "rpo_s", "loses_all_data", "permanent_damage")} == {None}
        assert {design["nodes"], design["write_latency"], design["year"]["availability"]} == {None}

    stdout_of("report reviewed --html")
    screens = [stdout_of(f"report reviewed {option}") for option in ("", "--all", "--markdown")]
    for screen in (*screens, file.with_suffix(".html").read_text()):
        assert re.search(r"(?s)15\smin.*Projected", screen)
        assert "extrapolated" not in screen
    assert {row["caveat"] for row in csv.DictReader(stdout_of("report reviewed --csv").splitlines())} == {"projected"}


@pytest.mark.usefixtures("unchanged_results")
@pytest.mark.conformance
def test_the_index_has_a_page_for_each_search_and_comparison():
    stdout_of("report --html")
    assert "CANNOT BE READ" not in (RESULTS / "index.html").read_text()
    for name, label in SEARCHES.items():
        [page] = [page for page in RESULTS.glob(f"{name}/*/*.html") if page.stem == page.parent.name]
        assert label in page.read_text()
    [page] = {page.resolve() for page in RESULTS.glob("*/*/compare.html")}
    assert "asynchronous" in page.read_text()


@pytest.mark.parametrize("version", range(FORMAT_VERSION))
@pytest.mark.parametrize("name", ["lost-writes", "application"])
def test_new_findings_in_an_old_folder_open(version, name):
    unpack(version)
    written = json.loads(stdout_of(f"check {name} --write --json", ExitCode.REGRESSED))
    run = RESULTS / name / newest(name).name
    assert json.loads(stdout_of(f"report {run} --json --all")) == written


@pytest.mark.parametrize("version", range(FORMAT_VERSION + 1))
def test_a_row_that_is_not_understood_is_an_error(version):
    unpack(version)
    log = newest("raft") / "events.jsonl.gz"
    log.write_bytes(log.read_bytes() + gzip.compress(b'{"time": 1, "node": "n1", "name": "voted"}\n'))
    renew_digests(log.parent)
    with pytest.raises(BadInput, match=f"events.jsonl.gz:{len(rows_in(log))}:"):
        stdout_of("check raft")


def test_a_trial_of_a_kind_that_is_gone_is_named():
    unpack(0)
    exploration = json.loads(stdout_of("check application --json", ExitCode.REGRESSED))
    plan = json.loads((newest("application") / "search.json").read_text())["plan"]
    [burst] = [entry["name"] for entry in plan if "burst" in entry["fault"]]
    assert any(burst in gap for gap in exploration["gaps"])


@pytest.mark.parametrize(
    ("name", "file", "key"),
    [
        ("raft", "latest/run.json", "format"),
        ("swept", "sweep/sweep.json", "format"),
        ("swept", "sweep/sweep.json", "schema"),
        ("verified", "verify/verify.json", "format"),
    ],
)
def test_a_newer_format_is_refused(name, file, key):
    unpack(FORMAT_VERSION)
    path = RESULTS / name / file
    path.write_text(json.dumps(json.loads(path.read_text()) | {key: 99}))
    with pytest.raises(BadInput, match="newer chaosctl"):
        stdout_of(f"report {name}")


def test_a_damaged_old_document_is_bad_input():
    Path("sweep.json").write_text('{"schema": 1, "system": "raft"}')
    with pytest.raises(BadInput):
        read_json(Path("sweep.json"))


def add_clients(run, source):
    run["declared"]["clients"] = source.read("experiment.toml")["workload"]["clients"]


NEXT_STEP = {"run.json": add_clients}


@pytest.mark.usefixtures("unchanged_results")
def test_a_further_step_continues_the_chain(monkeypatch):
    monkeypatch.setattr(migration, "STEPS", (*migration.STEPS, f"{__name__}:NEXT_STEP"))
    monkeypatch.setattr(migration, "FORMAT_VERSION", FORMAT_VERSION + 1)
    declared = read_json(newest("raft") / "run.json")["declared"]
    assert declared["clients"] == 2
    assert list(declared["read_only"]) == ["read"]


@pytest.mark.usefixtures("unchanged_results")
def test_the_results_name_no_path_of_the_machine_that_made_them():
    for file, content in stored_files().items():
        text = gzip.decompress(content) if file.suffix == ".gz" else content
        assert not re.search(rb"/(tmp|home|root|work)/", text), file
