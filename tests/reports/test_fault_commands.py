"""What the reports of a game day say about its commands."""

import io
from html import unescape
from xml.etree.ElementTree import fromstring

import pytest
from rich.console import Console

from chaosctl.reports.ci import junit, markdown
from chaosctl.reports.ci.document import summary_json
from chaosctl.reports.html import page
from chaosctl.reports.screen.layout import screen_text
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.terminal import full
from chaosctl.reports.timeline.facts import facts_of
from tests.analysis.game_days import GameDay, at_most

START, END, RETRY = (1000, 1100), (3000, 3100), (4000, 4100)


def stored(store, day: GameDay):
    return store(day, day.verdict(at_most("downtime", 5)), mechanism="streams")


def whole_report(run) -> str:
    output = io.StringIO()
    full.render(run, screen_of(run), Console(file=output, width=100), show_all=True)
    return output.getvalue()


@pytest.mark.thorough
def test_every_format_opens_with_the_node_that_is_still_affected_and_its_command(store):
    run = stored(store, GameDay().command(START, END, node="n2", failing=[END]).outage(1100, 10_000))
    _head, html = page.render(run).split('<div class="screen">')
    openings = [
        screen_text(screen_of(run)),
        markdown.render(run),
        fromstring(junit.render([run], {})).find(".//error").get("message"),  # noqa: S314 - our own output.
        unescape(html),
        summary_json(run)["answer"],
    ]
    for text in openings:
        opening, _, _ = text.partition("UNKNOWN")
        assert "n2 may still be affected" in opening
        assert """svc 'go on' n2 --token="${TOKEN}\"""" in opening


@pytest.mark.thorough
def test_an_end_that_needed_a_retry_is_trouble_with_its_times(store):
    screen = screen_of(stored(store, GameDay().command(START, END, RETRY, failing=[END]).outage(1100, 2000)))
    [trouble] = [text for label, text in screen.notes if label == "Trouble"]
    assert "3.000 s" in trouble
    assert "4.100 s" in trouble
    assert not screen.alerts


@pytest.mark.thorough
def test_a_pass_says_that_nothing_changed_and_does_not_guess_what_the_command_did(store):
    run = stored(store, GameDay().command(START, END, node="n2").load())
    assert "Nothing that chaosctl observes changed" in screen_text(screen_of(run))
    report = whole_report(run)
    assert "partition" not in report
    assert "TCP proxy" not in report


@pytest.mark.thorough
def test_a_fault_whose_start_failed_is_not_drawn(store):
    run = stored(store, GameDay().command(START, END, failing=[START]).load())
    assert [row.kind for row in screen_of(run).strip.rows] == ["requests"]
    assert [fact.text for fact in facts_of(run) if fact.time_ns > 0] == ['the `start` of "stop" fails for n1']
    assert "runs for n1" not in whole_report(run)


@pytest.mark.thorough
def test_the_output_of_commands_is_reported_as_text(store):
    run = stored(store, GameDay().command(START, END, output="<b>[red]stopped\x1b[2J\nbye").outage(1100, 2000))
    assert r"<b>[red]stopped\x1b[2J" in whole_report(run)
    assert "&lt;b&gt;[red]stopped\\x1b[2J\nbye" in page.render(run)


@pytest.mark.thorough
def test_a_command_is_told_by_its_name_and_never_with_placeholders(store):
    run = stored(store, GameDay().command(START, END).outage(1100, 2000))
    assert screen_of(run).strip.rows[0].label == "stop n1 (leader)"
    assert "{name}" not in whole_report(run)


def test_the_error_of_an_end_that_was_given_up_is_trouble(store):
    screen = screen_of(stored(store, GameDay().command(START, END, failing=[END]).load()))
    assert [label for label, text in screen.notes if "status 255" in text] == ["Trouble"]
