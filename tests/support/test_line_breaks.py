"""Long lines break between words in a terminal, and stay whole in a pipe."""

import io

from chaosctl.support.text import fit_to_terminal

ROW = "  leader-completeness  The log of a new leader contains everything that was committed in earlier terms."
COMMAND = "  Next: chaosctl run --simulate results/two-phase-commit-no-retry/shrink/seed-1.toml --seed 1"


def test_only_a_terminal_gets_wrapped_lines_and_commands_stay_whole(monkeypatch):
    monkeypatch.setenv("COLUMNS", "70")
    stream = io.StringIO()
    assert fit_to_terminal(ROW, stream) == ROW

    stream.isatty = lambda: True
    assert fit_to_terminal(f"{ROW}\n{COMMAND}", stream).splitlines() == [
        "  leader-completeness  The log of a new leader contains everything",
        "                       that was committed in earlier terms.",
        COMMAND,
    ]
