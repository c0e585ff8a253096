"""The results of searches as text, one module per command. A search makes many runs, as a sweep does.

Most are rendered from the document that `--json` prints, and the HTML pages reuse their sentences and rows. This module
has the headline of those that print no screen.
"""

from typing import NamedTuple

from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import printable


class VerdictLine(NamedTuple):
    """The first line of the report of a search.

        ✗ FAIL  two-phase-commit-explore  (expected pass)

    These three parts are `label`, `subject` and `expectation`. `verdict` is pass, fail, unknown, or "error" after an
    error. The HTML page chooses its colour from it.
    """

    verdict: str
    label: str
    subject: str
    expectation: str = ""

    def __str__(self) -> str:
        """Return the line for a terminal."""
        return f"{self.label}  {self.subject}  {self.expectation}".rstrip()


def search_headline(
    verdict: str, experiment: str, expected: str, symbols: Symbols, *, is_expected: bool
) -> VerdictLine:
    """Return the headline of a sweep or an exploration."""
    label = "! RUN ERROR" if verdict == "error" else f"{symbols.verdicts[verdict]} {verdict.upper()}"
    expectation = "as expected" if is_expected else f"expected {expected}"
    return VerdictLine(verdict, label, printable(experiment), f"({expectation})")
