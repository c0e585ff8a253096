"""A stored shape cannot change unless the format rises, with a migration and results of its own."""

from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest

from chaosctl.recording.files import folder
from chaosctl.recording.migration import FORMAT_VERSION
from tests.recording.stored import shapes


class Frozen(NamedTuple):
    """The first 16 hex digits of the SHA-256 of a format's files. No command writes these."""

    results: str
    shapes: str = ""
    shape_bytes: int = 0
    """The size of the file of shapes when the format was new. Later events and metrics follow."""


FROZEN = {
    0: Frozen(results="041beb8ef9092547"),
    1: Frozen(results="83fbc73ff18b7979", shapes="c3ebc27a5b53d023", shape_bytes=122_176),
    2: Frozen(results="b8ce4c3e5d79df7b", shapes="7553460ca287a5bb", shape_bytes=122_307),
    3: Frozen(results="58ea6fdea6b64b10", shapes="fc40432d42719d1a", shape_bytes=126_694),
    4: Frozen(results="a65fbffebe8ec0cd", shapes="823f502d1ada3381", shape_bytes=130_605),
    5: Frozen(results="94a792a144c515cf", shapes="4fbe66d856178f44", shape_bytes=132_958),
    6: Frozen(results="5a8f848bade13827", shapes="760cc7a510683ee1", shape_bytes=135_686),
}

HOW = 'See "Change a stored shape" in CONTRIBUTING.md.'


def digest(content):
    return sha256(content).hexdigest()[:16]


def test_each_format_has_files_that_never_change():
    assert list(FROZEN) == list(range(FORMAT_VERSION + 1)), HOW
    assert FROZEN[FORMAT_VERSION].shape_bytes, HOW
    for version, frozen in FROZEN.items():
        assert digest(Path(__file__).with_name(f"format-{version}.tar.xz").read_bytes()) == frozen.results, HOW
        if frozen.shapes:
            content = shapes.shapes_file(version).read_text(encoding="utf-8").encode()
            assert digest(content[: frozen.shape_bytes]) == frozen.shapes, HOW


@pytest.mark.thorough
def test_the_code_has_the_recorded_shapes():
    recorded, current = shapes.recorded_shapes(FORMAT_VERSION), shapes.current_shapes()
    changes = {name: set(shape) ^ set(current.get(name, ["is gone"])) for name, shape in recorded.items()}
    assert not {name: lines for name, lines in changes.items() if lines}, f"This needs a new format. {HOW}"
    assert not current.keys() - recorded.keys(), f"These are not recorded yet. {HOW}"


def test_each_json_file_of_a_run_has_a_shape():
    names = {value for name, value in vars(folder).items() if name.endswith("_FILE") and ".json" in value}
    assert names - shapes.DOCUMENTS.keys() <= {"index-entry.json"}  # That is only a cache.


def test_recording_again_does_not_approve_a_change(tmp_path, monkeypatch):
    monkeypatch.setattr(shapes, "shapes_file", lambda _version: tmp_path / "shapes.txt")
    for current in ({"old": [".term int"]}, {"old": [".term str"], "new": [".slot int"]}):
        monkeypatch.setattr(shapes, "current_shapes", current.copy)
        shapes.append_new_shapes(1)
    assert shapes.recorded_shapes(1) == {"old": [".term int"], "new": [".slot int"]}


@pytest.mark.parametrize(
    "fields",
    [[("epoch", int)], [("term", str)], [("term", int | None)], [("term", int, 0)], [("term", int), ("by", int, 0)]],
)
def test_a_change_deep_inside_a_document_changes_its_shape(fields):
    def shape(name, inner_fields):
        return shapes.shape_of(dict[str, list[msgspec.defstruct(name, inner_fields)]])

    assert shape("Vote", [("term", int)]) == shape("Renamed", [("term", int)]) != shape("Vote", fields)
