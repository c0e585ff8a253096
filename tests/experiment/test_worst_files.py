"""Golden tests of error messages: each invalid file in worst/ has its expected output beside it.

After an intended change, run `REWRITE_GOLDEN=1 pytest -k golden` and review the diff.

The fixture `catalogue`, in `conftest.py`, has toy patterns and faults.
"""

import os
from pathlib import Path

import pytest

from chaosctl.experiment.load import load_file
from chaosctl.support.errors import BadInput

INVALID_FILES = Path(__file__).parent / "worst"


@pytest.mark.parametrize("path", sorted(INVALID_FILES.glob("*.toml")), ids=lambda path: path.stem)
def test_errors_match_the_golden_file(path, catalogue, monkeypatch):
    monkeypatch.chdir(INVALID_FILES)
    with pytest.raises(BadInput) as raised:
        load_file(path.name, catalogue)
    golden = path.with_suffix(".txt")
    if os.environ.get("REWRITE_GOLDEN"):
        golden.write_text(f"{raised.value}\n", encoding="utf-8")
    assert f"{raised.value}\n" == golden.read_text(encoding="utf-8")


def test_no_golden_file_is_orphaned():
    assert {path.stem for path in INVALID_FILES.glob("*.txt")} == {path.stem for path in INVALID_FILES.glob("*.toml")}
