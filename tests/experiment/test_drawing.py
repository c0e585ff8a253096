"""The chart of a fault schedule.

Each fault has a bar. In ASCII, `#` says that it is active, `~` that this depends on a random time, and `.` that it
waits for a trigger. The fixture `catalogue`, in `conftest.py`, has toy patterns and faults.
"""

import pytest

from chaosctl.experiment.drawing import ASCII, draw_schedule, glyphs_for
from chaosctl.experiment.load import load

HEAD = 'name = "x"\nduration = "10s"\n[system]\npattern = "toy-election"\n'
SCHEDULE = (
    HEAD
    + """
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
)


NAME_WIDTH = len("split")  # All names are equally long.
MARGIN = NAME_WIDTH + 2


def bars(text, catalogue, width):
    """Return each fault's bar by name. At a `width` of 40, one second takes 4 columns."""
    drawing = draw_schedule(load(text, catalogue), width=width + MARGIN, glyphs=ASCII)
    rows = [line for line in drawing.splitlines() if line[:NAME_WIDTH] in {"split", "pulse", "loose", "armed"}]
    return {row[:NAME_WIDTH]: row[MARGIN:] for row in rows}


def test_bar_covers_the_active_time(catalogue):
    found = bars(SCHEDULE, catalogue, 40)
    assert found["split"] == " " * 8 + "#" * 16
    assert found["pulse"] == " " * 4 + "        ".join(["####"] * 3)


def test_random_times_are_shaded(catalogue):
    assert bars(SCHEDULE, catalogue, 40)["loose"] == " " * 28 + "~" * 8 + "#" * 4


def test_triggered_fault_is_dotted(catalogue):
    assert bars(SCHEDULE, catalogue, 40)["armed"] == "." * 40


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_no_line_is_wider_than_the_terminal(width, catalogue):
    text = SCHEDULE.replace('"armed"', '"a-name-that-is-far-too-long-for-any-margin-of-a-terminal"')
    drawing = draw_schedule(load(text, catalogue), width=width)
    assert max(len(line) for line in drawing.splitlines()) <= width


def test_keys_appear_below_the_bar(catalogue):
    drawing = draw_schedule(load(SCHEDULE, catalogue), width=120)
    assert 'crash: at = { random = ["1s", "3s"] }, after = "split", target = "leader"' in drawing


def test_an_experiment_without_faults_says_so(catalogue):
    assert draw_schedule(load(HEAD, catalogue)).endswith("No faults.")


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "no-such-encoding"])
def test_a_terminal_without_unicode_gets_ascii(encoding, catalogue):
    drawing = draw_schedule(load(SCHEDULE, catalogue), glyphs=glyphs_for(encoding))
    assert drawing.isascii()
