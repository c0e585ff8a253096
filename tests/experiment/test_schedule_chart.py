"""The chart of a fault schedule.

Each fault has a bar. In ASCII, `#` says that it is active, `~` that this depends on a random time, and `.` that it
waits for a trigger. The fixture `catalogue`, in `conftest.py`, has toy patterns and faults.
"""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.schedule_chart import ASCII, draw_schedule, glyphs_for
from tests.experiment.conftest import MINIMAL_EXPERIMENT

SCHEDULE = """
name = "x"
duration = "10s"
system.pattern = "toy-election"
[[faults]]
name = "split"
kind = "partition"
at = "2s"
duration = "4s"
groups = [["leader", "random"], ["rest"]]
[[faults]]
name = "pulse"
kind = "crash"
target = "random"
at = "1s"
every = "3s"
restart_after = "1s"
[[faults]]
name = "loose"
kind = "crash"
target = "leader"
after = "split"
at = { random = ["1s", "3s"] }
[[faults]]
name = "armed"
kind = "crash"
target = "leader"
when = { event = "became_leader" }
"""

BAR_WIDTH = 40
"""One second of the schedule takes 4 columns."""

LABEL_WIDTH = len("split  ")
"""The names of all faults are equally long."""


@pytest.fixture
def bars(catalogue):
    """Return the bar of each fault in SCHEDULE, by its name."""
    drawing = draw_schedule(load(SCHEDULE, catalogue), width=LABEL_WIDTH + BAR_WIDTH, glyphs=ASCII)
    return {line[:LABEL_WIDTH].rstrip(): line[LABEL_WIDTH:] for line in drawing.splitlines()}


def test_bar_covers_the_active_time(bars):
    #                        0s  1s  2s  3s  4s  5s  6s  7s  8s
    assert bars["split"] == "        ################"
    assert bars["pulse"] == "    ####        ####        ####"


def test_random_times_are_shaded(bars):
    #                        0s                          7s      9s
    assert bars["loose"] == "                            ~~~~~~~~####"


def test_triggered_fault_is_dotted(bars):
    assert bars["armed"] == "." * BAR_WIDTH


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_no_line_is_wider_than_the_terminal(width, catalogue):
    long_name = "faults[3].name=a-name-that-is-far-too-long-for-any-margin-of-a-terminal"
    drawing = draw_schedule(load(SCHEDULE, catalogue, overrides=[long_name]), width=width)
    assert max(len(line) for line in drawing.splitlines()) <= width


def test_keys_appear_below_the_bar(catalogue):
    drawing = draw_schedule(load(SCHEDULE, catalogue), width=120)
    assert 'crash: at = { random = ["1s", "3s"] }, after = "split", target = "leader"' in drawing


def test_an_experiment_without_faults_says_so(catalogue):
    assert draw_schedule(load(MINIMAL_EXPERIMENT, catalogue)).endswith("No faults.")


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "no-such-encoding"])
def test_a_terminal_without_unicode_gets_ascii(encoding, catalogue):
    drawing = draw_schedule(load(SCHEDULE, catalogue), glyphs=glyphs_for(encoding))
    assert drawing.isascii()


def test_repeated_fault_is_drawn_to_the_end_of_a_long_run(catalogue):
    text = """
    name = "long"
    duration = "1h"
    system = { pattern = "toy-election", nodes = 3 }
    faults = [{ kind = "crash", target = "n1", at = "0s", every = "5s", duration = "1s" }]
    """
    drawing = draw_schedule(load(text, catalogue), width=80, glyphs=ASCII)
    assert any(line.startswith("crash") and line.endswith("#") and len(line) >= 79 for line in drawing.splitlines())


@pytest.mark.parametrize(("overrides", "counts"), [([], "3 nodes,"), (["workload.clients=4"], "3 nodes, 4 clients,")])
def test_heading_names_the_clients_only_if_the_file_has_their_number(overrides, counts, catalogue):
    chart = draw_schedule(load(MINIMAL_EXPERIMENT, catalogue, overrides=overrides), glyphs=ASCII)
    assert f"{counts} workload" in chart
