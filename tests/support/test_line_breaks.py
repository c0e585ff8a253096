"""Long lines break between words in a terminal, and stay whole in a pipe."""

import io

from chaosctl.support.text import align_table, fit_to_terminal, truncate, wrap_words

ROW = "  leader-completeness  The log of a new leader contains everything that was committed in earlier terms."
COMMAND = "  Next: chaosctl run --simulate results/two-phase-commit-postgres/shrink/seed-1.toml --seed 1"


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


def test_a_wide_character_fills_two_cells_of_a_table():
    assert align_table([["", "同步复制", "b"], ["lost", "0", "12"]]) == ["      同步复制   b", "lost         0  12"]


def test_wide_text_is_wrapped_and_cut_by_its_columns():
    assert wrap_words("同步 复制 ab", 8) == ["同步", "复制 ab"]
    assert truncate("同步复制", 6, "~") == "同步~"
