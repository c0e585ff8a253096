"""An outage, a count of requests and a count of lost writes each have one value, wherever a user reads them.

The experiments are drawn at random, and the figures are read back from the text of each format.
"""

import re
from random import Random
from xml.etree import ElementTree as ET

import msgspec
import pytest

from chaosctl.analysis.findings.shown_outages import listed_outages
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable
from chaosctl.play.engine import ShownRun
from chaosctl.play.picture import Painter
from chaosctl.play.results import CardWriter
from chaosctl.recording.files.recorder import Rows
from chaosctl.reports.ci import junit, markdown
from chaosctl.reports.details.failed_requests import reasons_by_phase
from chaosctl.reports.details.tables import metric_table
from chaosctl.reports.html import page
from chaosctl.reports.run_history.runs import read_history
from chaosctl.reports.run_history.screen import history_screen
from chaosctl.reports.screen.values import measured_text
from chaosctl.reports.timeline.outage_words import outage_text
from tests.analysis.metrics.run_builder import RunBuilder
from tests.conftest import plan_of
from tests.reports.printed import cell_of, first_screen, range_of, report_of, unwrapped, visible_words

pytestmark = pytest.mark.thorough

SYSTEMS = (
    ('pattern = "raft", nodes = 3', "leader", ""),
    ('pattern = "primary-backup", options = { mode = "asynchronous", failover = "automatic" }', "leader", ""),
    ('pattern = "split-brain"', "leader", ""),
    ('pattern = "single"', "n1", ""),
    ('pattern = "multi-paxos", nodes = 3', "leader", ""),
    ('pattern = "eventual"', "n1", ', kind = "set"'),
    ('pattern = "primary-backup", options = { mode = "synchronous", failover = "automatic" }', "leader", ""),
)

LENGTH = r"((?:≥ )?[\d.]+(?:–[\d.]+)? s)"
TIME = r"([\d.]+ s)"
DOWNTIME = rf"(?:was down for|downtime was|longest outage \D+|downtime < 1ms) {LENGTH}"
FAILURES = r"(\d+) of (\d+) requests (?:failed|timed out)"
LOST = r"(\d+) (?:acknowledged writes? (?:\w+ )?lost|writes? that \w+ later lost|of \d+ elements \w+ lost)"
SUCCESSES = ("ok", "correctly rejected", "completed after the fault")
FAILED = ("failed", "indeterminate", "completed too late", "not sent")


def draw_experiment(seed):
    random = Random(seed)
    system, target, kind = SYSTEMS[seed % len(SYSTEMS)]
    faults = [f'kind = "crash", target = "{target}"', f'kind = "pause", target = "{target}"']
    if "single" not in system:
        faults += 2 * [f'kind = "partition", groups = [["{target}"], ["rest"]]']
    return f"""
        seed = {seed}
        duration = "1500ms"
        grace = "500ms"
        system = {{ {system} }}
        workload = {{ rate = {random.choice([40, 70])}, timeout = "{random.choice([150, 400])}ms"{kind} }}
        faults = [{{ {random.choice(faults)}, at = "600ms", duration = "{random.randint(400, 900)}ms" }}]
        expect.thresholds = {random.choice([[], ["downtime < 1ms"]])}
    """


def texts_of(run):
    suite = ET.fromstring(junit.render([run], {}))  # noqa: S314 - our own document.
    with_tooltips = re.sub(r' title="([^"]*)">', r">\1 ", page.render(run))
    return {
        "terminal": unwrapped(first_screen(run)),
        "report": unwrapped(report_of(run, "--all")),
        "HTML": visible_words(with_tooltips, hidden="style|script"),
        "Markdown": unwrapped(re.sub(r"\\(\S)", r"\1", markdown.render(run))),
        "JUnit": unwrapped(" ".join([*suite.itertext(), *(each.get("message", "") for each in suite.iter())])),
    }


def text_of_game(experiment, run):
    """Return the timeline and the clients' card that `play` shows at the end of this run."""
    recording, plan = run.recording, plan_of(experiment)
    rows = Rows(list(recording.operations), list(recording.events), list(recording.faults), [])
    end_ns = recording.info.end_ns
    timeline = Painter(plan, recording.info).picture(rows, end_ns, span_ns=end_ns).timeline
    card = CardWriter().card(ShownRun(plan, recording.info, rows, {}, None), end_ns)
    return " ".join([*(f"{line.time_ns / 1e9:.3f} s {line.text}" for line in timeline), card.failed_requests])


def the_only(pattern, texts):
    """Return the one value that all formats have wherever they have the pattern, or None if none has it."""
    found = {name: set(re.findall(pattern, text)) for name, text in texts.items()}
    first, *others = found.values()
    assert len(first) <= 1, found
    assert all(other == first for other in others), found
    return min(first, default=None)


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("seed", range(56))
def test_each_figure_has_one_value_in_all_formats(simulated, seed):
    experiment = draw_experiment(seed)
    run = simulated(experiment)
    texts, game = texts_of(run), text_of_game(experiment, run)
    assert_outages_agree(texts, game)
    assert_lengths_are_the_stored_ones(texts, run)
    assert_requests_agree(texts, game, run)
    lost = run.metrics.find("lost-writes")
    assert int(the_only(LOST, texts) or 0) == (lost.value if lost else 0)


def assert_outages_agree(texts, game):
    bars = re.findall(rf"{LENGTH}(?: for the [^.]*?)?, from {TIME} (?:to {TIME}|until)", texts["HTML"])
    drawn = {(start, length) for length, start, _end in bars}
    outage = rf"{TIME} (?:clients|\")[^.]*? see an outage of {LENGTH}"
    assert set(re.findall(outage, texts["report"])) == set(re.findall(outage, texts["HTML"])) == drawn
    assert set(re.findall(outage, texts["Markdown"])) <= drawn  # It has no timeline after a failed check.
    assert set(re.findall(outage, game)) <= drawn  # It has room only for the last lines.
    for text in [*texts.values(), game]:
        assert set(re.findall(rf"{TIME} the outage ends", text)) <= {end for *_, end in bars}

    downtime = the_only(DOWNTIME, texts)
    if "was down for" in texts["terminal"]:
        assert downtime in {length for length, *_ in bars}


def assert_lengths_are_the_stored_ones(texts, run):
    """Assert that the table of all metrics has each outage once, and with the length that the timeline gives it."""
    stored = [each for each in run.metrics.values_of("downtime") if each.phase == "all" and not (each.f or each.node)]
    lengths = {measured_text(run, "downtime", each) for each in stored}
    rows = [cells for name, *cells in metric_table(run, show_all=True).rows if name.startswith("downtime")]
    assert all(not any(in_phases) and whole in lengths for *in_phases, whole in rows)
    in_table = [whole for *_, whole in rows if range_of(whole)[0]]
    assert len(in_table) <= len({(each.value, each.is_lower_bound) for each in stored if each.value})

    for listed in listed_outages(run.recording):
        of_outage = {measured_text(run, "downtime", each) for each in stored if each.value == listed.outage.seconds}
        if of_outage:
            assert of_outage.intersection(in_table) == {outage_text(run, listed.outage)}
    if minority := the_only(rf"minority (?:for|had an outage of|had to wait for) {LENGTH}", texts):
        assert minority in in_table


def assert_requests_agree(texts, game, run):
    failed = sum(run.metrics.find("operations", type=each).value for each in ("fail", "info", "late"))
    stated, total = map(int, the_only(FAILURES, texts) or (0, 0))
    later = int(the_only(r", and (\d+) of \d+ later", texts) or 0)
    assert stated + later == failed or (
        not stated and run.verdict.verdict == "unknown"
    )  # That tells its reason instead.
    legend = re.search(r'(?s)<figcaption class="key">.*?</figcaption>', page.render(run))[0]
    counts = {label: int(count) for count, label in re.findall(r">(\d+) ([a-z ]+)</span>", legend)}
    assert sum(counts.get(label, 0) for label in FAILED) == failed
    assert sum(map(int, re.findall(r"(\d+) of \d+ requests", game))) == failed
    if total:
        assert sum(counts.get(label, 0) for label in SUCCESSES) == total - stated
    if failed:
        reasons = reasons_by_phase(run)["all"]
        assert sum(reason.operations for reason in reasons) == failed


def test_a_latency_that_is_a_timeout_says_so_in_all_formats(simulated):
    run = simulated("""
        duration = "600ms"
        grace = "300ms"
        system = { pattern = "single" }
        workload = { rate = 80, timeout = "100ms" }
        faults = [{ kind = "pause", target = "n1", at = "200ms", duration = "300ms" }]
        expect.thresholds = ["latency-p95 < 50ms"]
    """)
    assert cell_of(run, "latency-p95") == "timed out"
    assert the_only(r"≥ \d+ ms(?: \(timed out\))?", texts_of(run)).endswith("(timed out)")
    trends = history_screen(read_history(run.folder.parent)).trends
    assert {row.name: row.points[-1].text for row in trends.rows}["latency-p95"] == "timed out"


def test_an_outage_that_never_ended_has_no_time_of_its_end(store):
    builder = RunBuilder(1, pattern="", end_ms=3000, leader_event=None, subject_kind="service")
    for time_ms in range(100, 3000, 100):
        builder.call(time_ms, 5, node="n1", f="write", value=time_ms, outcome="ok" if time_ms < 1000 else "fail")
    verdict = judge(builder.recording, ExpectTable(), [], measure_all(builder.recording))
    html = texts_of(store(builder, msgspec.to_builtins(verdict)))["HTML"]
    assert re.findall(rf"≥ {TIME}, from {TIME}( to {TIME})?", html) == [("1.90 s", "1.000 s", "", "")]


@pytest.mark.conformance
def test_a_range_that_a_rare_kind_of_request_widens_names_that_kind(simulated):
    run = simulated("""
        seed = 9
        system = { pattern = "split-brain", options = { quorum = "majority" } }
        faults = [{ kind = "partition", groups = [["leader"], ["rest"]], at = "1s", duration = "1500ms" }]
    """)
    downtime = run.metrics.find("downtime")
    assert downtime.upper_bound > 2 * downtime.own_upper_bound
    assert all(f'"{downtime.bound_f}"' in text for text in texts_of(run).values())


@pytest.mark.conformance
def test_lost_writes_that_are_not_proven_have_their_stored_bounds(simulated):
    run = simulated("""
        seed = 12
        system = { pattern = "quorum-register", options = { r = 1, w = 1 } }
        faults = [{ kind = "partition", groups = [["n1"], ["rest"]], at = "1s", duration = "1s" }]
    """)
    lost, table = run.metrics.find("lost-writes"), metric_table(run, show_all=True)
    assert (lost.value, lost.is_lower_bound) == (0, True)
    assert {name: cells[-1] for name, *cells in table.rows}["lost-writes"] == "unknown"
    assert any(str(lost.extra["at_most"]) in note for note in table.notes if "lost-writes" in note)


@pytest.mark.conformance
def test_an_outage_of_reads_and_writes_names_neither(simulated):
    run = simulated("""
        seed = 1
        duration = "4s"
        grace = "200ms"
        workload = { rate = 200, timeout = "1s", regions = ["east", "west"] }
        disk.sync = "1ms"
        faults = [{ kind = "crash", target = "leader", at = "3s" }]
        system = { pattern = "primary-backup", nodes = 2, options = { mode = "synchronous", failover = "automatic" } }
        network = { regions = { east = ["n1"], west = ["n2"] }, round_trips = { east.west = "30ms" } }
    """)
    failed = {row.f for row in run.recording.operations if row.type == "info"}
    assert failed >= {"read", "write"}
    report = unwrapped(report_of(run))
    assert "was down for" in report
    assert not re.search(r'"(read|write|cas)"', report)


@pytest.mark.conformance
def test_a_count_of_requests_names_its_period_beside_lost_writes_of_the_grace_period(simulated):
    run = simulated("""
        seed = 1
        duration = "300ms"
        grace = "2s"
        system = { pattern = "eventual", nodes = 3, options = { handoff = false } }
        network = { latency = "5ms", links = [{ from = "replica", to = "replica", latency = "100ms" }] }
        workload = { clients = 3, options = { keys = 1 } }
        faults = [{ kind = "crash", target = "all", at = "100ms", restart_after = "100ms" }]
        expect = { checks = ["read-your-writes"], thresholds = ["lost-writes <= 5000"] }
    """)
    screen = unwrapped(first_screen(run))
    sent = [row for row in run.recording.operations if row.type == "invoke" and not (row.probe or row.final)]
    total = int(re.search(rf"{FAILURES} in (?:the first )?300 ms", screen)[2])
    assert total == sum(row.time < 300_000_000 for row in sent)
    assert total < int(re.search(LOST, screen)[1]) < len(sent)


def test_what_only_a_standby_lacks_is_not_counted_as_lost(store):
    service = {"subject_kind": "service", "paging": "none"}
    builder = RunBuilder(3, pattern="", workload="g-set", end_ms=5000, leader_event=None, **service)
    for element in range(10):
        builder.call(100 + 10 * element, 5, node="n1", f="add", value=element)
    for number, (node, size) in enumerate([("n1", 8), ("n2", 8), ("n3", 5)]):
        builder.call(60_000 + 10 * number, 5, node=node, f="read", value=list(range(size)), final=True)
    verdict = judge(builder.recording, ExpectTable(), ["set-full", "durability"], measure_all(builder.recording))
    texts = texts_of(store(builder, msgspec.to_builtins(verdict)))
    assert the_only(LOST, texts) == "2"
    assert not any(re.search(r"\b5 (of|acknowledged|elements)", text) for text in texts.values())
