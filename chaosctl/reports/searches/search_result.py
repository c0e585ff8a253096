"""The result that a search has left in the folder of a run. Every report shows it in place of that run.

The core does not know such searches. `RESULT_KINDS` names a class for each, whose `read` takes the folder.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, cast

from chaosctl.recording.files.digests import read_digests
from chaosctl.recording.files.stored_run import require_intact
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.extensions import RESULT_KINDS
from chaosctl.support.registry import load

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element


class SearchResult(Protocol):
    """One result in each format."""

    command: str
    """The command that has made it, such as "explore"."""
    exit_code: int
    verdict: str

    def screen(self) -> Screen: ...

    def details(self, symbols: Symbols, width: int, *, show_all: bool) -> str:
        """Return what the whole report has below the screen."""

    def as_json(self) -> dict[str, object]: ...

    def markdown(self) -> str: ...

    def html(self) -> str: ...

    def test_cases(self) -> "Iterator[Element]":
        """Yield the test cases for JUnit."""


def search_result_file(folder: Path) -> Path | None:
    """Return the file that a search has left in a run folder, or None for an ordinary run."""
    return next((folder / name for name in RESULT_KINDS if (folder / name).exists()), None)


def read_search_result(folder: Path) -> SearchResult | None:
    """Return the result in a run folder, or None for an ordinary run. Raises BadInput if it is damaged."""
    file = search_result_file(folder)
    if file is None or file.name not in read_digests(folder):
        return None
    require_intact(folder)
    return cast("SearchResult | None", load(RESULT_KINDS[file.name]).read(folder))
