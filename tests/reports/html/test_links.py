"""Each page leads to the index and to its parent, and each failed seed to its run, however the page was written."""

import json
import re
import shlex
import shutil
from html import unescape
from pathlib import Path
from urllib.parse import unquote

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.migration import FORMAT_VERSION
from chaosctl.reports.html import page
from tests.cli.commands import chaosctl
from tests.recording.stored.archives import unpack

pytestmark = pytest.mark.thorough

RESULTS = Path("results")
INDEX = RESULTS / "index.html"

FAILOVER = """
duration = "1s"
system = { pattern = "primary-backup", options = { failover = "automatic", mode = "synchronous" } }
workload = { clients = 2, rate = 20 }
faults = [{ kind = "crash", target = "leader", at = "300ms", duration = "500ms" }]
"""
LOSSY = "--set system.options.mode=asynchronous"
MODES = "--vary system.options.mode=synchronous,asynchronous"
SEEDS = "--first-seed 3 --seeds 7 --workers 1"


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("failover.toml").write_text(FAILOVER)


def targets(file, markup):
    links = re.findall(r'<a [^>]*?href="([^"#]+)', markup)
    return [(file.parent / unquote(unescape(link))).resolve() for link in links]


def way_up(file):
    return targets(file, re.search(r"<nav.*?</nav>", file.read_text(encoding="utf-8"))[0])


def assert_all_pages_are_linked():
    """No link is dead, and each page links back to the index, and to a search whose page links to it."""
    pages = {file.resolve() for file in RESULTS.rglob("*.html")}
    links = {file: targets(file, file.read_text(encoding="utf-8").partition("<main")[2]) for file in pages}
    for file in pages - {INDEX.resolve()}:
        index, *parent = way_up(file)
        assert index == INDEX.resolve()
        assert parent == [other for other in pages - {index} if file in links[other]]
    assert set().union(*links.values()) <= pages


def commands_by_seed(file):
    rows = re.findall(r"(?s)<dt>(?:<a [^>]*>)?seed (\d+).*?<code>(.*?)</code>", file.read_text(encoding="utf-8"))
    return {int(seed): unescape(command) for seed, command in rows}


def verdict_of(command):
    result = CliRunner().invoke(app, [*shlex.split(command)[1:], "--json", "--all", "--results", "repeated"])
    return json.loads(result.stdout)["verdict"]


def failed_seeds_of_sweep():
    [group] = json.loads(chaosctl(f"sweep failover.toml {LOSSY} {SEEDS} --json --results swept").stdout)["groups"]
    assert 1 < len(group["seeds"]) < 7, "only some seeds fail, so that a wrong seed or setting shows"
    return group["seeds"]


@pytest.mark.parametrize("later", ["", "report --html", "run --simulate --html paxos/no-fault"])
@pytest.mark.parametrize("command", [f"compare failover.toml {MODES}", f"sweep failover.toml {LOSSY}"])
@pytest.mark.conformance
def test_each_failed_seed_has_a_command_that_repeats_it(command, later):
    chaosctl(f"{command} {SEEDS} {'' if later else '--html'}")
    if later:
        chaosctl(later)
    [file] = {file.resolve() for file in RESULTS.glob(f"*/*/{command.split()[0]}.html")}
    commands = commands_by_seed(file)
    assert list(commands) == failed_seeds_of_sweep()
    assert {verdict_of(each)["verdict"] for each in commands.values()} == {"fail"}
    assert_all_pages_are_linked()


@pytest.mark.conformance
def test_the_command_of_a_variant_has_its_own_file():
    Path("lossy one.toml").write_text(FAILOVER.replace("synchronous", "asynchronous"))
    words = ["compare", "failover.toml", "lossy one.toml", "--vary", "system.nodes=2,3", "--html"]
    CliRunner().invoke(app, [*words, "--set", "workload.rate=100", "--seeds", "1", "--workers", "1"])
    file = RESULTS / "compare/latest/compare.html"
    columns = json.loads(file.with_suffix(".json").read_text())["columns"]
    commands = re.findall(r"<code>(chaosctl run .*?)</code>", file.read_text(encoding="utf-8"))
    reasons = [verdict_of(unescape(command))["why"] for command in commands]
    assert reasons == [column["why"]["fail"]["why"] for column in columns[2:]]
    assert_all_pages_are_linked()


@pytest.mark.conformance
def test_a_comparison_without_its_list_of_seeds_has_a_command_that_finds_them():
    chaosctl(f"compare failover.toml {MODES} {SEEDS}")
    (RESULTS / "compare/latest/failed-seeds.json").unlink()
    chaosctl("report --html")
    file = RESULTS / "compare/latest/compare.html"
    failed = failed_seeds_of_sweep()
    assert list(commands_by_seed(file)) == failed[:1]
    chaosctl(unescape(re.search(r"<code>chaosctl (sweep .*?)</code>", file.read_text(encoding="utf-8"))[1]))
    assert list(commands_by_seed(RESULTS / "failover/sweep/sweep.html")) == failed


@pytest.mark.conformance
@pytest.mark.parametrize("version", range(FORMAT_VERSION + 1))
def test_stored_results_of_each_format_name_their_seeds(version):
    unpack(version)
    chaosctl("report --html")
    for file, experiment in (
        ("compare/latest/compare.html", "good.toml"),
        ("swept-failed/sweep/sweep.html", "bad.toml"),
    ):
        commands = commands_by_seed(RESULTS / file)
        assert list(commands) == [0, 1]
        assert all(command.endswith(f" {experiment}") for command in commands.values())
    assert_all_pages_are_linked()


@pytest.mark.conformance
@pytest.mark.processes
def test_a_seed_that_failed_on_processes_leads_to_its_recorded_run():
    chaosctl("compare failover.toml --processes --seeds 2 --html --set expect.thresholds=['latency-p50<0.001ms']")
    commands = commands_by_seed(RESULTS / "compare/latest/compare.html")
    runs = {seed: Path(shlex.split(command)[-1]) for seed, command in commands.items()}
    assert {seed: read_run(run).metadata["seed"] for seed, run in runs.items()} == {0: 0, 1: 1}
    chaosctl(f"report --html {runs[1]}")
    assert_all_pages_are_linked()


@pytest.mark.parametrize("options", ["--seeds 1", "--seeds 2"], ids=["replaced", "moved aside"])
@pytest.mark.conformance
def test_a_later_sweep_without_a_page_leaves_no_dead_link(options):
    sweep = f"sweep failover.toml {LOSSY} --set workload.rate=100 --workers 1"
    chaosctl(f"{sweep} --seeds 1 --html")
    assert_all_pages_are_linked()
    chaosctl(f"{sweep} {options}")
    assert_all_pages_are_linked()


@pytest.mark.conformance
def test_a_page_outside_the_results_has_no_links():
    chaosctl("run --simulate --html failover.toml")
    run = (RESULTS / "failover/latest").resolve()
    assert way_up(RESULTS / "failover/latest/report.html") == [INDEX.resolve()]

    Path("alone.html").write_text(page.render(read_run(run)), encoding="utf-8")
    shutil.copytree(run, "site/bugs/copy")
    Path("site/index.html").write_text("Someone else's page.")
    chaosctl("report --html site/bugs/copy")
    assert way_up(Path("alone.html")) == way_up(Path("site/bugs/copy/report.html")) == []

    chaosctl(f"report --html {run} --results elsewhere")
    assert way_up(run / "report.html") == [INDEX.resolve()]
