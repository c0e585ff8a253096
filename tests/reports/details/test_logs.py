"""Which lines of the services' logs a report quotes, and where it shows all of them."""

import pytest

from chaosctl.recording.files.verdict_document import Rank
from chaosctl.reports.details.log_quotes import quotes_of
from chaosctl.reports.details.logs import merged_logs
from chaosctl.reports.html import page
from chaosctl.reports.terminal.transcript import transcript
from chaosctl.support.errors import BadInput
from tests.reports.printed import report_of
from tests.reports.service_logs import ACCESS_LOG, CAUSE, logged


def quoted(run):
    return [quote.text for quotes in quotes_of(run) for quote in quotes.in_order()]


@pytest.mark.thorough
@pytest.mark.parametrize(
    "noise",
    [
        [*ACCESS_LOG, (3500, "n2", '10.0.0.9 [3500] "PUT /other HTTP/1.1" 503 Service Unavailable')],
        [(at_ms, "n1", f"served request=f{at_ms:x}e0 in {at_ms / 7} ms") for at_ms in range(0, 10_000, 300)],
        [(300 * at, "n3", f"stored {key * 3} on disk") for at, key in enumerate("abcdefghijklmnopqrstuvwxyz")],
        [(at_ms, "n3", "checkpoint written") for at_ms in (1300, 3800, 6300, 8800)],
        [(1900, "n1", "too early"), (4100, "n1", "too late")],
        [(3500, "n1", text) for text in ("-----", "Traceback (most recent call last):", '  File "a.py", line 1')],
    ],
    ids=["access log", "ids", "words as values", "slow timer", "other times", "stack"],
)
def test_only_the_unusual_lines_between_the_fault_and_the_violation_are_quoted(store, noise):
    assert quoted(logged(store, [*noise, CAUSE])) == [CAUSE[2]]


def test_a_restart_is_quoted_only_with_what_the_first_start_did_not_print(store):
    banners = [(at_ms, "n1", "Listening on port 80") for at_ms in (-500, 5300)]
    assert quoted(logged(store, [*banners, (5200, "n1", "torn record skipped")], at_ms=6000)) == ["torn record skipped"]


def test_a_rare_line_outranks_retries_and_lines_from_before_the_faults(store):
    words = ("alpha one", "beta two", "gamma three", "delta four", "epsilon five")
    banners = [(at_ms, "n1", text) for text in words for at_ms in (-500, 3900)]
    retries = [(at_ms, "n3", text.upper()) for text in words for at_ms in range(3100, 3900, 100)]
    [quotes] = quotes_of(logged(store, [*banners, *retries, CAUSE]))
    assert quotes.ranked[0].text == CAUSE[2]
    assert (len(quotes.ranked), quotes.total) == (4, 11)
    assert "4 of 11" in quotes.heading()


def test_a_burst_of_lines_does_not_take_all_quotes(store):
    burst = [(3900, "n1", f"{word} {word}") for word in ("alpha", "beta", "gamma", "delta", "epsilon")]
    assert CAUSE[2] in quoted(logged(store, [CAUSE, *burst]))


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(
    ("check", "expected"),
    [
        ({"at_ms": 7600}, ["in second"]),
        ({"at_ms": 7600, "well_at_ms": 3000}, ["in first", "after first", "in second"]),
        ({"at_ms": None, "blamed": [0], "rank": Rank.PROGRESS}, ["in first", "after first"]),
        ({"at_ms": None, "rank": Rank.DATA}, ["in first", "after first", "in second", "at last"]),
        ({"at_ms": None, "blamed": [1], "rank": Rank.PROGRESS}, ["in second", "at last"]),
        ({"at_ms": 1500}, ["before all"]),
    ],
    ids=["one suspect", "two suspects", "first outage", "final read", "last outage", "no fault"],
)
def test_quotes_begin_at_the_first_suspect(store, check, expected):
    texts = {1000: "before all", 3000: "in first", 6000: "after first", 7500: "in second", 9000: "at last"}
    assert quoted(logged(store, [(at_ms, "n1", text) for at_ms, text in texts.items()], **check)) == expected


@pytest.mark.parametrize(
    ("line", "quote"),
    [
        ("2026-07-01T12:00:00.123Z \x1b[33mWARN\x1b[0m lease ends at 12:00:03", "WARN lease ends at 12:00:03"),
        ("17:S 01 Jul 2026 12:00:00.123 * MASTER MODE enabled", "17:S * MASTER MODE enabled"),
        ('{"level":"warn","ts":17.5,"msg":"lost leader","term":2}', "lost leader level=warn term=2"),
    ],
)
def test_a_quote_spends_no_room_on_timestamps_and_colours(store, line, quote):
    assert quoted(logged(store, [(3000, "n1", line)])) == [quote]


@pytest.mark.thorough
def test_every_report_has_the_line_with_its_time_and_escapes_it(store):
    run = logged(store, [*ACCESS_LOG, (3000, "n2", "taking over <script>\x1b]0;``` [red]")])
    report, everything = report_of(run), report_of(run, "--all")
    steps, html = "\n".join(transcript(run)), page.render(run)
    for text in (report, everything):
        assert "3.000 s  n2  taking over <script>\\x1b]0;" in text
        assert "GET" not in text, "neither as a quote, nor as the last line of stderr"
    assert everything.rindex("n1 crashes") < everything.rindex("taking over") < everything.rindex("n1 restarts")
    assert "3.000000  n2    printed    taking over" in steps
    assert steps.count("GET") == html.count("GET") == len(ACCESS_LOG)
    assert "over <script>" not in html
    assert "\x1b" not in report + everything + steps + html


def test_routine_lines_give_way_where_room_is_short(store):
    rows, left_out = merged_logs(logged(store, [*ACCESS_LOG, CAUSE, (9900, "n3", "rare")]), limit=3)
    assert [row.kind for row in rows if row.node] == ["routine", "quoted", "line"]
    assert left_out == len(ACCESS_LOG) - 1


@pytest.mark.thorough
@pytest.mark.parametrize("times", [None, b"\xff x\n-1 -1\n", b"0 5\n", b"9" * 5000 + b" 1\n"])
def test_a_log_without_readable_times_is_left_out(store, times):
    run = logged(store, [CAUSE])
    file = run.folder / "nodes" / "n2" / "stderr.times"
    file.unlink()
    if times:
        file.write_bytes(times)
    assert CAUSE[2] not in page.render(run)


def test_a_link_in_place_of_a_log_is_not_followed(store):
    run = logged(store, [CAUSE])
    log = run.folder / "nodes" / "n2" / "stderr.log"
    log.unlink()
    log.symlink_to(run.folder / "run.json")
    with pytest.raises(BadInput, match="is a link"):
        quotes_of(run)
