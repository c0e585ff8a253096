"""Whatever its blocks hold, a screen has them in one order, and stays within its columns."""

import io
import shlex
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from rich.console import Console

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import (
    STRIP_CELLS,
    GateLine,
    Headline,
    NextCommand,
    NoteLine,
    Screen,
    StepLine,
    Strip,
    StripRow,
    ValueTable,
)
from chaosctl.reports.screen.layout import print_screen, screen_text
from chaosctl.reports.wording.symbols import ASCII, UNICODE, symbols_for
from chaosctl.support.text import printable, text_width

PIECES = ["a", "word", " ", " ", ". ", "脑裂", "🙂", "e\u0301", "[red]", "[/]", "\x1b[2J", "\n", "5 ms", "x" * 90]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=40).map("".join).map(printable)
"""Long, wide and hostile text, such as a node may write. The blocks hold it in its printable form."""

ARGUMENTS = st.sampled_from(["--set", "a=1", "two  words", "it's", '"', "脑裂", "x" * 50, "a' --b 'c d"])

BLOCKS = ("HEADLINE", "ANSWER", "GATE", "STRIP", "TABLE", "STEP", "NOTE", "COMMAND")


def screen_with(text, name="name"):
    """Return a screen with every block. The first line of each has its name in capitals."""
    return Screen(
        headline=Headline(Verdict.FAIL, "HEADLINE", "name", [text]),
        answer=f"ANSWER {text}",
        gate=[GateLine(Verdict.FAIL, "GATE", text), GateLine(Verdict.PASS, name, "≥ 1 s")],
        strip=Strip(
            10**9, [StripRow("fault", f"STRIP {text}", [1] * STRIP_CELLS), StripRow("requests", name, [0, 0.5, 1] * 16)]
        ),
        table=ValueTable(["before", "faults"], [["TABLE", "1–2 s", "≥ 3 ms"]]),
        steps=[StepLine("1.000 s", f"STEP {text}")],
        notes=[NoteLine("NOTE", f"{number} {text}") for number in range(5)],
        commands=[NextCommand("COMMAND", "chaosctl report name")],
    )


def printed(screen, encoding="utf-8"):
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    print_screen(screen, Console(file=file, width=40))
    file.seek(0)
    return file.read()


@pytest.mark.thorough
@given(TEXTS)
def test_any_text_leaves_the_blocks_in_their_order_within_24_lines_of_80_columns(text):
    shown = screen_text(screen_with(text))
    places = [shown.index(block) for block in BLOCKS]
    assert places == sorted(places)
    assert len(shown.splitlines()) <= 24
    assert all(text_width(line) <= 80 and line.isprintable() for line in shown.splitlines()), shown


@pytest.mark.parametrize("words", [1, 9, 11, 13])
def test_the_values_of_the_gate_share_a_column_and_are_whole(words):
    gate = [
        GateLine(Verdict.FAIL, "no-dangling-reservations", "VALUE"),
        GateLine(Verdict.FAIL, "short", "VALUE" + " word" * words),
    ]
    shown = screen_text(replace(screen_with("a long label of a fault"), gate=gate))
    assert len({line.index("VALUE") for line in shown.splitlines() if "VALUE" in line}) == 1
    assert shown.count("word") == words


def test_an_answer_is_whole_while_the_screen_has_room():
    answer = " ".join(f"word{number}" for number in range(100))
    shown = screen_text(Screen(headline=Headline(Verdict.FAIL, "FAIL", "name"), answer=answer))
    assert answer in " ".join(shown.split())


def test_a_step_keeps_its_ids_while_the_screen_has_room():
    ids = [f"{number}f0e7c1a-5b2d-4c8e-9a31-6d7e8f901234" for number in range(5)]
    steps = [StepLine("1.000 s", f"client c1 repeated that request, and received ID {each}") for each in ids]
    shown = screen_text(replace(screen_with("short"), steps=steps))
    assert all(each in shown for each in ids)
    assert len(shown.splitlines()) <= 24


def test_wide_characters_do_not_shift_a_row_of_the_strip():
    lines = screen_text(screen_with("脑裂" * 20, name="脑裂")).splitlines()
    assert len({text_width(line) for line in lines if line.endswith(("━", "█"))}) == 1


def test_a_terminal_gets_the_same_text_whatever_its_width_and_takes_nothing_for_markup():
    screen = screen_with("[red]one[/red] :smile: two")
    assert printed(screen) == screen_text(screen) + "\n"


def test_the_whole_screen_cuts_no_sentence():
    assert screen_text(screen_with("lorem " * 100), is_whole=True).count("lorem") >= 100 * (3 + 5)


@pytest.mark.parametrize("encoding", ["ascii", "latin-1"])
def test_a_screen_needs_no_unicode_even_if_it_is_cut(encoding):
    assert printed(screen_with("lorem " * 100), encoding).isascii()


@pytest.mark.parametrize(("encoding", "symbols"), [("utf-8", UNICODE), ("ascii", ASCII), ("?", ASCII)])
def test_symbols_follow_the_encoding(encoding, symbols):
    assert symbols_for(encoding) is symbols


@settings(max_examples=10)
@given(st.lists(ARGUMENTS, max_size=9))
@example(["x" * 50, "a' --b 'c d"])
def test_a_shell_reads_a_broken_command_as_the_same_words(arguments):
    words = ["chaosctl", *arguments]
    screen = Screen(headline=Headline(None, "", ""), answer="", commands=[NextCommand("Repeat", shlex.join(words))])
    command = screen_text(screen).partition("Repeat")[2]
    assert shlex.split(command.replace("\\\n", "")) == words
