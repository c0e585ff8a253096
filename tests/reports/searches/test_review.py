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
from chaosctl.recording.migration import FORMAT_VERSION
from chaosctl.reports.screen.layout import COLUMNS, screen_lines, screen_text
from chaosctl.reports.searches.review_screen import review_screen
from chaosctl.reports.wording.numbers import long_time_text
from chaosctl.reports.wording.symbols import ASCII, UNICODE
from chaosctl.search.review.document import REVIEW_FILE
from chaosctl.support.text import text_width
from tests.cli.commands import stdout_of, write
from tests.reports.printed import unwrapped, visible_words
from tests.reports.searches.review_cells import FOLDER, at_least, cell_of, exactly, harm

DESIGNS = ("hot", "cold", "raft-2-1", "三个副本")
FAULTS = ("leader", "follower", "link", "east")
BEST_FIRST = ("pass", "unknown", "fail")


KINDS_OF_CELL = [
    ("✓ down 0.6–1.4 s", "pass", {"harms": [harm("downtime", {"low": 0.61, "high": 1.32})]}),
    ("✓ down 0–0.1 s", "pass", {}),
    ("✓ down 0–0.1 s partly down 25 % fail", "pass", {"failing_share": 0.25, "is_partial_outage": True}),
    ("✗ down 4 h", "fail", {"harms": [harm("downtime", {"low": 14399.5, "high": 14400.9}, grows=True)]}),
    ("✗ down west 10 min", "fail", {"harms": [harm("downtime", exactly(600), grows=True, regions=["west"])]}),
    ("✗ down 0–0.1 s writes lost ~20", "fail", {"lost_writes": exactly(18), "rpo_s": None}),
    ("✗ down 0–0.1 s writes lost 5 min", "fail", {"lost_writes": exactly(3869), "rpo_s": exactly(300)}),
    (
        "✗ down 0–0.1 s writes lost 0.05–0.2 s",
        "fail",
        {"lost_writes": exactly(1), "rpo_s": {"low": 0.05, "high": 0.2}},
    ),
    (
        "✗ down 0–0.1 s writes lost all data",
        "fail",
        {"lost_writes": at_least(2), "rpo_s": at_least(1), "loses_all_data": True},
    ),
    ("✗ down 0–0.1 s money lost for ever", "fail", {"permanent_damage": "money lost"}),
    ("✗ down 0–0.1 s fails one-leader", "fail", {"failed_checks": ["one-leader"]}),
    ("✗ down 0–0.1 s seeds failed 2 of 5", "fail", {"seeds": 5, "failed_seeds": 2}),
    ("✗ down 0–0.1 s", "fail", {"seeds": 5, "failed_seeds": 5}),
    ("✓ down 0–0.1 s", "pass", {"seeds": 5}),
    ("? down 0–0.1 s", "unknown", {"seeds": 5}),
    ("? down ≥ 690 ms", "unknown", {"harms": [harm("downtime", at_least(0.69))]}),
    ("? in doubt ?", "unknown", {"harms": [harm("downtime", at_least(0)), harm("in-doubt-time", at_least(0))]}),
    ("? writes lost ?", "unknown", {"harms": [harm("downtime", None)], "lost_writes": at_least(0), "rpo_s": None}),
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
        year |= {"rpo_s": exactly(1200), "availability": exactly(0.99982), "thresholds": []}
        rows.append({"name": design, "verdict": verdict, "cells": cells, "year": year})
        rows[-1] |= {"pattern": "raft", "operator_delay_s": None, "has_transactions": False, "commits_first": ""}
        rows[-1] |= {"nodes": 7, "write_latency": {"p50_s": 0.031, "p99_s": 0.062, "region": "west"}}
        rows[-1] |= {"thresholds": [], "load": {"rate": "20"}}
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


def store(document):
    write({f"{FOLDER}/{REVIEW_FILE}": json.dumps(document | {"format": FORMAT_VERSION})})


def page_of_review():
    stdout_of("report --html")
    return Path(FOLDER, "review.html").read_text(encoding="utf-8")


def markdown_as_page():
    return MarkdownIt().enable("table").render(stdout_of("report --markdown"))


def rows_of(page):
    """Return the text of each cell in the body of a page's table."""
    rows = re.findall(r"(?s)<tr>(.*?)</tr>", page.partition("<tbody>")[2])
    rows = [row.replace("; ", " ") for row in rows]  # Markdown has no lines within a cell.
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
                label = (
                    re.match(r" +(writes lost|partly down|in doubt|fails|money lost|seeds failed)", line)[1]
                    if number
                    else "down"
                )
                words += [label, value]
        cells.append(" ".join(words))
    return cells


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6))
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
        assert all("93 min" in " ".join(row) and row[-2:] == ["7", "62 ms"] for row in rows_of(page))
        assert "bad minutes" in visible_words(re.search(r"(?s)<table.*</table>", page)[0])
    assert terminal.count("62 ms") >= len(re.findall(r" 7\b", terminal)) == len(DESIGNS)
    assert json.loads(stdout_of("report --json"))["designs"] == document["designs"]
    rows = csv.DictReader(io.StringIO(stdout_of("report --csv")))
    assert [*dict.fromkeys((row["vary_design"], row["vary_fault"], row["verdict"]) for row in rows)] == verdicts

    stdout_of("report --junit junit.xml")
    answer = review_screen(document).answer
    assert answer in unwrapped("".join(ET.parse("junit.xml").getroot().itertext()))  # noqa: S314 - our own file.
    assert answer in visible_words(Path("results/index.html").read_text(encoding="utf-8"))


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("seed", range(30))
def test_the_answer_names_exactly_the_designs_that_may_meet_the_budget(seed):
    document, _texts = draw_review(seed, faults=FAULTS[:1])
    first_sentence, _, rest = review_screen(document).answer.partition(". ")
    for design in document["designs"]:
        is_among_the_best = design["verdict"] == document["verdict"] != "fail"
        assert (design["name"] in first_sentence) == is_among_the_best
        assert (design["name"] in first_sentence + rest) == (design["verdict"] != "fail")
    assert ("could not decide" in first_sentence) == (document["verdict"] == "unknown")


@pytest.mark.rows(quick=5)
@pytest.mark.parametrize("seed", range(10))
def test_five_faults_fit_a_terminal_which_still_names_each_undecided_design(seed):
    names = ("coordinator-crash", "follower-crash", "link-cut", "east-lost", "wipe")
    document, _texts = draw_review(seed, faults=names)
    document["budget"] += [f"latency-p99 < {limit}ms for write" for limit in range(8)]
    document["designs"][0]["verdict"], document["designs"][2]["verdict"] = "pass", "unknown"
    for symbols in (UNICODE, ASCII):
        lines = screen_lines(review_screen(document), symbols)
        assert max(line.cell_len for line in lines) <= COLUMNS
        assert DESIGNS[2] in lines[0].plain
        assert review_screen(document).answer in unwrapped("\n".join(line.plain for line in lines))


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("low", [0, 1e-7, 0.2, 0.9])
def test_no_lower_bound_is_zero(low):
    bound = at_least(low)
    keys = {"harms": [harm("downtime", bound), harm("in-doubt-time", bound)], "lost_writes": bound}
    document, _texts = draw_review(0, kinds=[("", "unknown", keys | {"rpo_s": rpo}) for rpo in (bound, None)])
    for design, rpo in zip(document["designs"], (bound, None, bound, None), strict=True):
        design["year"] |= {"bad_minutes": bound, "lost_writes": bound, "rpo_s": rpo}
    assert "≥ 0" not in screen_text(review_screen(document), is_whole=True)


def test_permanent_damage_is_not_shown_as_a_short_delay():
    keys = {"permanent_damage": "money lost", "harms": [harm("convergence-time", exactly(7), grows=True)]}
    document, _texts = draw_review(0, DESIGNS[:1], FAULTS[:1], [("", "fail", keys)])
    document["designs"][0]["year"]["harms_s"] = {"convergence-time": exactly(28)}
    [row] = review_screen(document).matrix.rows
    assert {(*line.cells, line.per_year) for line in row.lines[2:]} == {("for ever", "for ever")}


def notes_of(document):
    return "\n".join(note.text for note in review_screen(document).main_notes)


@pytest.mark.parametrize(("keys", "named"), [({"failed_with_seeds": [7, 9]}, {"7", "9"}), ({}, {"7"})])
def test_a_cell_that_fails_only_sometimes_names_the_seeds_that_are_known_to_fail(keys, named):
    cell = {"seeds": 4, "failed_seeds": 2, "seed": 7, **keys}
    document, _texts = draw_review(0, DESIGNS[:1], FAULTS[:1], [("", "fail", cell)])
    [note] = [note.text for note in review_screen(document).main_notes if note.label == "Seeds"]
    assert set(re.findall(r"\d+", note)) == {"2", "4", *named}
    assert ("such as" in note) == (not keys)


def test_each_question_mark_has_its_option_and_its_advice():
    document, _texts = draw_review(0, kinds=KINDS_OF_CELL[-1:])
    for design in document["designs"]:
        for cell in design["cells"]:
            cell |= {"option": f"system.options.{cell['fault']}", "advice": f"Raise it for {cell['design']}."}
    notes = notes_of(document).splitlines()
    for design in document["designs"]:
        for cell in design["cells"]:
            assert any(cell["option"] in note and cell["advice"] in note for note in notes)


@pytest.mark.parametrize(("overlap_s", "is_noted"), [(0, False), (1e-5, False), (59, False), (65, True)])
def test_only_an_overlap_of_a_minute_gets_a_note(overlap_s, is_noted):
    assert ("two faults" in notes_of(draw_review(0)[0] | {"two_faults_s": overlap_s})) == is_noted


@pytest.mark.parametrize(("load", "key"), [({"rate": "40"}, "rate"), ({"rate": "20", "keys": "3"}, "keys")])
def test_designs_with_different_loads_get_a_note(load, key):
    document, _texts = draw_review(0)
    assert "workload" not in notes_of(document)
    document["designs"][1]["load"] = load
    assert re.findall(r"workload\.(\w+)", notes_of(document)) == [key]


def test_the_availability_of_a_year_has_its_sign_and_bounds_that_flatter_no_design():
    draw = random.Random(0)
    document, _texts = draw_review(0, DESIGNS[:1])
    year = document["designs"][0]["year"]
    year["thresholds"] = [{"text": "a", "metric": "availability", "result": "fail", "why": "It is not met."}]
    for _ in range(200):
        worst = 10 ** draw.uniform(-9, -0.1)
        year["availability"] = {"low": 1 - worst, "high": 1 - worst * draw.choice([1, 0.99, 0.5])}
        [fact] = review_screen(document).matrix.facts["availability", "per year"]
        shown_low = float(re.match(r"[\d.]+", fact.text)[0]) / 100
        assert fact.result == "fail"
        assert worst * 0.999 <= 1 - shown_low <= worst * 1.1 + 1e-8


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("count", range(1, 8))
def test_a_terminal_has_every_value_of_a_design_wherever_its_column_fits(count):
    document, _texts = draw_review(0, faults=[f"fault{number}" for number in range(count)], kinds=KINDS_OF_CELL[:1])
    text = screen_text(review_screen(document))
    assert max(map(text_width, text.splitlines())) <= COLUMNS
    assert [text.count(value) for value in ("93 min", "20 min", "62 ms")] == [len(DESIGNS)] * 3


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


@pytest.mark.thorough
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
