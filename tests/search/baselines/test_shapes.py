"""The shape of a baseline cannot change unless its format rises, and the older format gets a migration."""

from hashlib import sha256
from pathlib import Path

from chaosctl.recording.migration.baselines import BASELINE_FORMAT, READABLE_FORMATS
from chaosctl.search.baselines.real import RealBaseline
from chaosctl.search.baselines.simulated import Baseline
from tests.recording.stored.shapes import shape_of

FOLDER = Path(__file__).parent

FROZEN = {3: "6cdb3c9a53d5fede"}
"""By format, the start of the SHA-256 of its file of shapes. No command writes these."""

HOW = "Raise BASELINE_FORMAT, add a step beside it, and keep a baseline of each kind in a folder for the older format."


def current_shapes():
    lines = ["simulated", *shape_of(Baseline), "", "real", *shape_of(RealBaseline)]
    return "\n".join(lines) + "\n"


def test_the_code_has_the_recorded_shapes():
    recorded = (FOLDER / f"format-{BASELINE_FORMAT}.shapes.txt").read_text("utf-8")
    assert current_shapes() == recorded, HOW
    assert sha256(recorded.encode()).hexdigest().startswith(FROZEN[BASELINE_FORMAT]), HOW


def test_each_older_format_has_a_baseline_of_each_kind():
    assert READABLE_FORMATS.start == 2, "A released format stays readable."
    for number in READABLE_FORMATS[:-1]:
        assert {file.stem for file in FOLDER.glob(f"format-{number}/*.json")} == {"simulated", "real"}, HOW
