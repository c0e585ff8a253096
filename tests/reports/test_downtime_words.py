"""The first screen cannot be misread about downtime, and its advice for an undecided threshold works."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

pytestmark = pytest.mark.thorough

SINGLE = 'duration = "3s"\nsystem = { pattern = "single", nodes = 1 }\n'

RARE_WRITES = """duration = "6s"
system = { pattern = "single", nodes = 1 }
workload = { rate = 20, options.reads = 0.95 }
faults = [{ kind = "pause", target = "n1", at = "2s", duration = "1500ms" }]
"""

PAUSED_LOAD = """workload.stages = [
    { duration = "1s", rate = 100 },
    { duration = "0s", rate = 0 },
    { duration = "1s", rate = 0 },
    { duration = "0s", rate = 100 },
]"""


def screen(text, threshold="", seed=1, rate=None):
    Path("e.toml").write_text(f'expect.thresholds = ["{threshold}"]\n{text}' if threshold else text)
    overrides = ["--set", f"workload.rate={rate}"] if rate else []
    result = CliRunner().invoke(app, ["run", "--simulate", "--seed", str(seed), *overrides, "e.toml"])
    return " ".join(result.output.split())


def test_a_run_without_an_outage_says_so_before_it_gives_the_resolution():
    assert re.search(r"downtime no outage seen \(measurement resolution 0\.\d\d s\)", screen(SINGLE))


def test_a_range_that_names_a_fault_has_the_bounds_of_that_outage():
    crashes = 'faults = [{ kind = "crash", target = "n1", at = "1s", every = "2s", duration = "300ms" }]'
    text = screen(f"{SINGLE.replace('3s', '12s')}workload.rate = 3\n{crashes}", seed=10)
    assert float(re.search(r"to (\S+) s after crash on n1", text)[1]) < 1
    assert re.search(r'at most 2\.\d\d s for "write"', text)


@pytest.mark.parametrize("order", [1, -1])
def test_an_outage_names_all_faults_that_began_together_and_no_earlier_one(order):
    early = '{ name = "early", kind = "delay", to = "clients", amount = "1ms", at = "500ms", duration = "2s" }'
    together = [
        '{ kind = "crash", target = "n1", at = "1s", duration = "500ms" }',
        '{ kind = "disk", target = "n1", mode = "slow", sync = "2ms", at = "1s", duration = "1s" }',
    ]
    text = screen(f"{SINGLE}faults = [{early}, {', '.join(together[::order])}]")
    named = re.search(r"downtime [\d.]+ s after (.*?) availability", text)[1]
    assert sorted(named.split(", ")) == ["crash on n1", "disk on n1"]


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("seed", range(1, 9))
def test_an_isolated_minority_is_not_said_to_lose_only_one_kind_of_operation(seed):
    """Raft's minority serves neither reads nor writes, although some writes hang on for longer after the heal."""
    partition = '{ kind = "partition", groups = [["minority"], ["rest"]], at = "2s", duration = "5s" }'
    text = screen(f'duration = "8s"\nsystem = {{ pattern = "raft", nodes = 5 }}\nfaults = [{partition}]', seed=seed)
    assert re.search(r"[45]\.\d\d s for the clients of n\d and n\d", text), text


def test_a_rare_kind_that_widens_the_bound_is_named():
    text = screen(RARE_WRITES, "downtime < 1700ms", seed=8)
    assert 'Too few "write" requests' in text


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (
            'faults = [{ kind = "delay", to = "clients", amount = "600ms", at = "1s", duration = "1s" }]',
            "Slow responses",
        ),
        (
            PAUSED_LOAD,
            "No request was",
        ),
    ],
)
def test_a_higher_rate_is_not_advised_where_it_would_not_help(lines, reason):
    for rate in (30, 120):
        text = screen(f"{SINGLE}{lines}", "downtime < 500ms", rate=rate)
        assert "? UNKNOWN" in text
        assert reason in text
        assert "workload.rate =" not in text
