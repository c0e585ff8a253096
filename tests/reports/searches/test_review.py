"""The table of a design review says the same in every format. The reviews are drawn at random, and then stored."""

import csv
import io
import json
import random
import re
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from markdown_it import MarkdownIt

from chaosctl.recording.files.folder import SCHEMA_VERSION
from chaosctl.reports.screen.layout import COLUMNS, ROWS, screen_lines, screen_text
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.wording.numbers import long_time_text
from chaosctl.reports.wording.symbols import ASCII, UNICODE
from chaosctl.search.review.document import LOSS_TIME, REVIEW_FILE
from chaosctl.support.text import text_width
from tests.cli.commands import stdout_of, write
from tests.reports.printed import unwrapped, visible_words

FOLDER = "results/compare/2026-07-01T120000Z-0"
DESIGNS = ("hot", "cold", "raft-2-1", "三个副本")
FAULTS = ("leader", "follower", "link", "east")
BEST_FIRST = ("pass", "unknown", "fail")


def exactly(value):
    return {"low": value, "high": value}


def harm(name, seconds, *, grows=False, regions=()):
    return {"name": name, "seconds": seconds, "grows": grows, "regions": [*regions]}


KINDS_OF_CELL = [
    ("✓ down 0.6–1.4 s", "pass", {"harms": [harm("downtime", {"low": 0.61, "high": 1.32})]}),
    ("✓", "pass", {}),
    ("✓ down 0–0.1 s", "pass", {"bad_minutes": exactly(0.001)}),
    ("✓ partly down 25 % fail", "pass", {"failing_share": 0.25, "is_partial_outage": True}),
    ("✗ down 4 h", "fail", {"harms": [harm("downtime", {"low": 14399.5, "high": 14400.9}, grows=True)]}),
    ("✗ down west 10 min", "fail", {"harms": [harm("downtime", exactly(600), grows=True, regions=["west"])]}),
    ("✗ writes lost ~20", "fail", {"lost_writes": exactly(18)}),
    (
        "✗ writes lost for 5 min",
        "fail",
        {"lost_writes": exactly(3869), "harms": [harm(LOSS_TIME, exactly(300), grows=True)]},
    ),
    ("✗ fails one-leader", "fail", {"failed_checks": ["one-leader"]}),
    ("? down ≥ 0.6 s", "unknown", {"harms": [harm("downtime", {"low": 0.69, "high": None})]}),
    ("? in doubt ?", "unknown", {"harms": [harm("in-doubt-time", None)]}),
    ("?", "unknown", {"harms": [], "lost_writes": None, "bad_minutes": None}),
]
"""What a cell must read like, its verdict, and the keys in which it differs from a cell without any harm."""


def draw_review(seed, designs=DESIGNS, faults=FAULTS, kinds=KINDS_OF_CELL):
    """Return a document, and the text that each cell must have, row by row."""
    draw = random.Random(seed)
    rows, texts = [], []
    for design in designs:
        drawn = draw.choices(kinds, k=len(faults))
        cells = [cell_of(design, fault, *kind[1:]) for fault, kind in zip(faults, drawn, strict=True)]
        verdict = max((cell["verdict"] for cell in cells), key=BEST_FIRST.index)
        year = {"bad_minutes": exactly(93.2), "lost_writes": exactly(21_345), "harms_s": {}}
        rows.append({"name": design, "verdict": verdict, "cells": cells, "year": year})
        rows[-1] |= {"pattern": "raft", "operator_delay_s": None, "has_transactions": False, "commits_first": ""}
        texts.append([text for text, _verdict, _keys in drawn])
    column = {"kind": "crash", "per_year": 4, "duration_s": 1800, "is_harmless": False}
    document = {
        "schema": SCHEMA_VERSION,
        "name": "store",
        "verdict": min((row["verdict"] for row in rows), key=BEST_FIRST.index),
        "exit_code": 1,
        "is_interrupted": False,
        "first_seed": 0,
        "seeds": 1,
        "budget": ["downtime < 5s", "lost-writes == 0"],
        "faults": [{"name": fault, **column} for fault in faults],
        "designs": rows,
        "two_faults_s": 65,
        "folder": FOLDER,
    }
    return document, texts


def cell_of(design, fault, verdict, keys):
    file = f"{design}/{fault}.toml"
    return {
        "design": design,
        "fault": fault,
        "verdict": verdict,
        "why": "" if verdict == "pass" else "It has a reason.",
        "failed_checks": [],
        "thresholds": [],
        "harms": [harm("downtime", {"low": 0, "high": 0.1})],
        "failing_share": 0,
        "is_partial_outage": False,
        "bad_minutes": exactly(0),
        "lost_writes": exactly(0),
        "operator_command": "",
        "simulated_s": [2, 8],
        "skipped_s": 1790.0,
        "seed": 0,
        "file": file,
        "command": f"chaosctl run --simulate --seed 0 {FOLDER}/{file}",
        "run": "",
        **keys,
    }


def store(document):
    write({f"{FOLDER}/{REVIEW_FILE}": json.dumps(document)})


def page_of_review():
    stdout_of("report --html")
    return Path(FOLDER, "review.html").read_text(encoding="utf-8")


def markdown_as_page():
    return MarkdownIt().enable("table").render(stdout_of("report --markdown"))


def rows_of(page):
    """Return the text of each cell in the body of a page's table."""
    rows = re.findall(r"(?s)<tr>(.*?)</tr>", page.partition("<tbody>")[2])
    return [list(map(visible_words, re.findall(r"(?s)<t[dh]\b[^>]*>(.*?)</t[dh]>", row))) for row in rows]


def terminal_cells(screen, design, faults):
    """Return the text of a design's cells in the words of the other formats, from whichever block has each fault."""
    lines = [re.sub(r"[一-鿿]", "##", line) for line in screen.splitlines()]  # One character for each column.
    name = re.sub(r"[一-鿿]", "##", design)
    cells = []
    for fault in faults:
        top = next(number for number, line in enumerate(lines) if fault in line.split())
        start = lines[top].index(fault)
        first = next(number for number in range(top, len(lines)) if lines[number].startswith(f"  {name} "))
        words = [lines[first][start]]
        for number, line in enumerate(lines[first:]):
            if number and not line.startswith("    "):
                break
            if value := line[start + 2 :].partition("  ")[0]:
                label = re.match(r" +(writes lost|partly down|in doubt|fails)", line)[1] if number else "down"
                words += [label, value]
        cells.append(" ".join(words))
    return cells


@pytest.mark.parametrize("seed", range(4))
def test_every_format_shows_the_same_cells(seed):
    document, texts = draw_review(seed)
    store(document)
    expected = [[design, *row] for design, row in zip(DESIGNS, texts, strict=True)]
    verdicts = [
        (cell["design"], cell["fault"], cell["verdict"]) for row in document["designs"] for cell in row["cells"]
    ]

    terminal = stdout_of("report")
    assert [[design, *terminal_cells(terminal, design, FAULTS)] for design in DESIGNS] == expected
    for page in (markdown_as_page(), page_of_review()):
        assert [row[: 1 + len(FAULTS)] for row in rows_of(page)] == expected
        assert all("93 min" in " ".join(row) for row in rows_of(page))
    assert json.loads(stdout_of("report --json"))["designs"] == document["designs"]
    rows = csv.DictReader(io.StringIO(stdout_of("report --csv")))
    assert [*dict.fromkeys((row["vary_design"], row["vary_fault"], row["verdict"]) for row in rows)] == verdicts

    stdout_of("report --junit junit.xml")
    answer = review_screen(document).answer
    assert answer in unwrapped("".join(ET.parse("junit.xml").getroot().itertext()))  # noqa: S314 - our own file.
    assert answer in visible_words(Path("results/index.html").read_text(encoding="utf-8"))


@pytest.mark.parametrize("seed", range(30))
def test_the_answer_names_exactly_the_designs_that_may_meet_the_budget(seed):
    document, _texts = draw_review(seed, faults=FAULTS[:1])
    first_sentence, _, rest = review_screen(document).answer.partition(". ")
    for design in document["designs"]:
        is_among_the_best = design["verdict"] == document["verdict"] != "fail"
        assert (design["name"] in first_sentence) == is_among_the_best
        assert (design["name"] in first_sentence + rest) == (design["verdict"] != "fail")
    assert ("unknown" in first_sentence) == (document["verdict"] == "unknown")


@pytest.mark.parametrize("seed", range(10))
def test_four_designs_and_four_faults_fit_a_terminal(seed):
    names = ("coordinator-crash", "follower-crash", "link-cut", "east-lost")
    document, _texts = draw_review(seed, faults=names, kinds=KINDS_OF_CELL[:8])
    for symbols in (UNICODE, ASCII):
        lines = screen_lines(review_screen(document), symbols)
        assert len(lines) <= ROWS
        assert max(line.cell_len for line in lines) <= COLUMNS


def test_further_faults_continue_below_and_harmless_ones_become_a_note():
    faults = [f"fault{number}" for number in range(12)]
    document, texts = draw_review(0, faults=faults)
    document["faults"][-1]["is_harmless"] = True
    screen = review_screen(document)
    text = screen_text(screen)

    assert max(map(text_width, text.splitlines())) <= COLUMNS
    assert [terminal_cells(text, design, faults[:-1]) for design in DESIGNS] == [row[:-1] for row in texts]
    assert text.count(faults[-1]) == 1
    assert any(faults[-1] in note.text for note in screen.main_notes)


@pytest.mark.parametrize(("year", "is_review_newer"), [(2001, False), (2999, True)])
def test_report_shows_the_newer_of_a_review_and_a_run_of_the_same_name(year, is_review_newer):
    write({"store.toml": 'duration = "200ms"\nsystem.pattern = "single"'})
    stdout_of("run --simulate store.toml")
    write({f"results/store/{year}-07-01T120000Z-0/{REVIEW_FILE}": json.dumps(draw_review(0)[0])})

    assert ("designs" in json.loads(stdout_of("report store --json"))) == is_review_newer


def test_a_note_says_which_service_commits_first_in_which_designs():
    document, _texts = draw_review(0)
    document["designs"][1]["commits_first"] = "payment"

    [note] = [note.text for note in review_screen(document).main_notes if "payment" in note.text]
    assert [design for design in DESIGNS if design in note] == [DESIGNS[1]]


def test_names_stay_text_in_every_format():
    design, fault = "=1+1|<b>*a*", '"><script>[x](y)\x1b[2J'
    store(draw_review(0, [design], [fault])[0])

    assert "\x1b" not in stdout_of("report --all")
    for page in (markdown_as_page(), page_of_review()):
        assert rows_of(page)[0][0] == design
        assert not re.search("<script|<b>|\x1b", page)
    assert {row["variant"] for row in csv.DictReader(io.StringIO(stdout_of("report --csv")))} == {f"'{design}"}


def test_a_long_time_is_near_its_value_and_a_lower_bound_never_above_it():
    draw = random.Random(0)
    for _ in range(500):
        seconds = 10 ** draw.uniform(-3, 6)
        for high_s in (seconds, None):
            *sign, digits, unit = long_time_text(seconds, high_s).split()
            shown_s = float(digits.replace(",", "")) * {"s": 1, "min": 60, "h": 3600}[unit]
            assert seconds / 2 <= shown_s <= seconds * (1 if sign else 1.5)
            assert bool(sign) == (high_s is None)
