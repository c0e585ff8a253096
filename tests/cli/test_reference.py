"""docs/reference/ is up to date."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "scripts"))

import write_reference


def test_the_reference_is_up_to_date():
    written = {page.name: page.read_text("utf-8") for page in write_reference.FOLDER.iterdir()}
    assert written == write_reference.pages(), "python scripts/write_reference.py"
