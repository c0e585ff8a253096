"""An exploration in each format of `chaosctl report`. The core finds this `SearchResult` in `RESULT_KINDS`."""

from collections.abc import Iterator
from pathlib import Path
from typing import Self
from xml.etree.ElementTree import Element

import msgspec

from chaosctl.applications.records.exploration import ApplicationExploration, read_exploration
from chaosctl.applications.reports import ci, findings_text
from chaosctl.applications.reports.screen import exploration_screen
from chaosctl.reports.ci.markdown import CODE_COLUMNS, code_block, folded, screen_markdown
from chaosctl.reports.html.page import render_template_file
from chaosctl.reports.html.sequence import figure_of_request
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.wording.symbols import UNICODE, Symbols

TEMPLATE = Path(__file__).with_name("findings.html.j2")


class ExplorationResult:
    """What `explore` has found in an application, whose first run is in `folder`."""

    command = "explore"

    def __init__(self, exploration: ApplicationExploration, folder: Path) -> None:
        self._exploration = exploration
        self._folder = folder
        self.exit_code = exploration.exit_code
        self.verdict: str = exploration.verdict

    @classmethod
    def read(cls, folder: Path) -> Self | None:
        exploration = read_exploration(folder)
        return None if exploration is None else cls(exploration, folder)

    def screen(self) -> Screen:
        return exploration_screen(self._exploration, self._folder)

    def details(self, symbols: Symbols, width: int, *, show_all: bool) -> str:
        return findings_text.render(self._exploration, self._folder, symbols, width, show_all=show_all)

    def as_json(self) -> dict[str, object]:
        return dict(msgspec.to_builtins(self._exploration))

    def markdown(self) -> str:
        details = self.details(UNICODE, CODE_COLUMNS, show_all=False).strip("\n")
        return f"{screen_markdown(self.screen())}\n{folded('Details', code_block(details))}"

    def html(self) -> str:
        """Return a page with a diagram for each finding."""
        exploration = self._exploration
        screen = self.screen()
        return render_template_file(
            TEMPLATE,
            title=f"{screen.headline.label}: {screen.headline.name}",
            screen=screen,
            exploration=exploration,
            diagrams=[figure_of_request(finding.flow_in(self._folder)) for finding in exploration.findings],
            text=findings_text,
            symbols=UNICODE,
            folder=str(self._folder),
        )

    def test_cases(self) -> Iterator[Element]:
        return ci.test_cases(self._exploration)
