"""Chooses the lines of the services' logs that may explain a failure.

    Logged between partition (1.000 s) and the violation (2.140 s):
    2.013 s  n2  WARNING no heartbeat, promoting myself

We choose lines by how unusual they are, and never by keywords such as "error". Lines that are equal apart from numbers,
IDs and paths have the same *template*. Two kinds of line are never quoted. A line is *routine* if the nodes print its
template all the time, as in an access log. A line is a *banner* if a node prints it while starting, and its template
was already printed when the run began.

Of the other lines between the fault and the violation, we prefer lines whose template is rare, and was not printed
before the first fault.

Time 0 is the start of the load, so what the nodes print during their first start has negative times.
"""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from heapq import merge
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.history.effects import final_reading
from chaosctl.analysis.history.event_types.runner import Ready, Started
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult, Rank, Verdict
from chaosctl.analysis.history.files.node_logs import DROPPED_PREFIX, LogLine, has_timed_logs, read_node_logs
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.verdict.blame import (
    action_behind,
    blamed_fault,
    damage_seen_ns,
    first_exit_ns,
    last_fault_before,
)
from chaosctl.reports.details.harms import BlamedFaults, distinct_causes, failed_checks
from chaosctl.reports.wording.fault_text import describe_fault
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.errors import ADAPTER_EXIT_PREFIX, SERVICE_EXIT_PREFIX
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME, NS_PER_MS, NS_PER_S

MAX_CAUSES = 4
MAX_QUOTES = 4
MAX_QUOTE_CHARS = 200
MAX_LINE_CHARS = 600

LOG_DELAY_NS = 50 * NS_PER_MS
"""A program may log a step just after others have seen it, and its line takes a moment to reach the runner."""

MAX_RARE_COUNT = 3
"""A node that prints a template more often between the fault and the violation is probably retrying something."""

MAX_TIMER_SPREAD = 1.2
"""Lines come from a timer if their longest gap is less than this many times the shortest."""

MIN_VARIANTS = 6
"""If so many templates differ in only one word, that word is a value, such as the name of a key."""

MAX_COMPARED_TEMPLATES = 5000
MAX_TEMPLATE_WORDS = 40

WORD = re.compile(r"[\w/#]+")
REQUEST = re.compile(r"[A-Z]{3,7} +\"?/[^\s\"]*(?: HTTP/[\d.]+\"? \d{3}\b.*)?")
"""The method and path of an HTTP request, and in an access log also its status."""
DIGITS_AS_HASH = str.maketrans("0123456789", "#" * 10)

TIMESTAMP = re.compile(
    r"(?:\b(?:time|ts)=)?[\[\"]?(?:\d{4}[-/]\d\d[-/]\d\d[T ]+|\d\d[ /]\w{3}[ /]\d{4}[ :])?"
    r"\d\d?:\d\d:\d\d(?:[.,]\d+)?(?:Z| ?[-+]\d\d:?\d\d| UTC)?[\]\"]? ?"
)
MAX_TIMESTAMP_COLUMN = 12
"""A time further to the right is part of the message."""

STACK_FRAME = re.compile(
    r"\s\s|\W*$|Traceback \(most recent|During handling of the|The above exception was|Exception occurred during proc"
)
"""Indented lines, rules, and what Python prints around a stack. The line with the error itself does not match."""


class Quote(NamedTuple):
    """The first of `times` lines with one template from one node. `text` is printable."""

    line: LogLine
    text: str
    times: int
    position: int
    """Orders the lines that have arrived together."""

    @property
    def time(self) -> str:
        return time_text(self.line.time)

    @property
    def node(self) -> str:
        return printable(self.line.node)

    @property
    def repeats(self) -> str:
        return f" ({self.times} times)" if self.times > 1 else ""


class Quotes(NamedTuple):
    """What the nodes printed before a violation."""

    period: str
    """Such as "between crash-leader (1.000 s) and the violation (2.140 s)"."""
    ranked: list[Quote]
    """At most MAX_QUOTES, the most telling first."""
    total: int
    """The number of quotes that there would be without the limit of MAX_QUOTES."""
    is_thinned: bool
    """Whether a log had reached its size limit, and dropped lines during this period."""

    def heading(self) -> str:
        text = f"Logged {self.period}"
        if len(self.ranked) < self.total:
            text += f", {len(self.ranked)} of {self.total} unusual lines"
        if self.is_thinned:
            text += " (a full log dropped some)"
        return f"{text}:"

    def in_order(self) -> list[Quote]:
        return sorted(self.ranked, key=lambda quote: (quote.line.time, quote.position))


class LogRow(NamedTuple):
    """A line of the merged logs, or the start or end of a fault, or the violation. All text is printable."""

    time_ns: int
    node: str
    text: str
    kind: str
    """One of "line", "routine", "quoted", "fault" and "violation"."""

    @property
    def time(self) -> str:
        return time_text(self.time_ns)


class MergedLogs(NamedTuple):
    """The rows of all nodes in order of time, and how many lines had no room."""

    rows: list[LogRow]
    left_out: int


def quotes_of(run: StoredRun) -> list[Quotes]:
    """Return the lines to quote for each cause of a failed run of services, if its nodes printed any."""
    if quotes_of not in run.recording.cache:
        chosen = [_choose_quotes(_logs_of(run), window, _start_spans(run.recording)) for window in _windows_of(run)]
        run.recording.cache[quotes_of] = [each for each in chosen if each]
    quotes: list[Quotes] = run.recording.cache[quotes_of]
    return quotes


def merged_logs(run: StoredRun, limit: int, *, with_routine: bool = True) -> MergedLogs:
    """Return at most `limit` lines of all nodes in order of time, with extra rows for the faults and violations.

    If there are too many lines, we first drop routine lines, then lines with a frequent template, and then the lines
    that are furthest from the failure. Quoted lines are dropped last.
    """
    logs = _logs_of(run)
    windows = _windows_of(run)
    if not logs.lines:
        return MergedLogs([], 0)
    quoted_lines = [quote.line for quotes in quotes_of(run) for quote in quotes.ranked]
    quoted = set(map(id, quoted_lines))
    focus_ns = 0
    if quoted_lines:
        focus_ns = quoted_lines[0].time
    elif windows:
        focus_ns = windows[0].start_ns

    def dispensability(index: int) -> tuple[bool, bool, bool, int]:
        line, template = logs.lines[index], logs.templates[index]
        is_frequent = len(logs.by_template[template]) > limit // 10  # It alone would fill over a tenth of the rows.
        return id(line) not in quoted, template in logs.routine, is_frequent, abs(line.time - focus_ns)

    wanted = [index for index, template in enumerate(logs.templates) if with_routine or template not in logs.routine]
    rows = []
    kept = sorted(wanted, key=dispensability)[:limit]
    for index in sorted(kept):
        line = logs.lines[index]
        if id(line) in quoted:
            kind = "quoted"
        elif logs.templates[index] in logs.routine:
            kind = "routine"
        else:
            kind = "line"
        rows.append(LogRow(line.time, printable(line.node), printable(line.text, MAX_LINE_CHARS), kind))
    marks = sorted(_marks(run.recording, windows))
    return MergedLogs(list(merge(marks, rows, key=attrgetter("time_ns"))), len(logs.lines) - len(rows))


def _marks(recording: Recording, windows: "list[_Window]") -> Iterator[LogRow]:
    phases = Phases.of(recording)
    for fault in phases.faults:
        name = printable(fault.row.name)
        yield LogRow(fault.start_ns, "", f"{name} starts: {describe_fault(fault.row, recording.info.nodes)}", "fault")
        if fault.row.resume_ns < fault.end_ns:  # Only a pause with `head_start` resumes before it ends.
            yield LogRow(fault.row.resume_ns, "", f"{name}: the nodes resume, but are still isolated", "fault")
        if fault.start_ns < fault.end_ns < phases.end_ns:
            yield LogRow(fault.end_ns, "", f"{name} ends", "fault")
    for window in windows:
        if window.violation_ns is not None:
            yield LogRow(window.violation_ns, "", printable(f"{window.check} is violated"), "violation")


# The time between the fault and the violation.


class _Window(NamedTuple):
    """The time span whose log lines may explain the failure of `check`. `period` describes the span in words."""

    check: str
    start_ns: int
    end_ns: int
    violation_ns: int | None
    """When the violation was seen, or None if the run does not show when the damage was done."""
    period: str


def _windows_of(run: StoredRun) -> list[_Window]:
    """Return a window for each cause of a failure."""
    if run.verdict is None or run.verdict.verdict != "fail" or not has_timed_logs(run):
        return []
    windows = [_window_of(run, harm.check, cause) for harm, cause in distinct_causes(run)[:MAX_CAUSES]]
    return windows or [_window_of(run, "", BlamedFaults(()))]  # Only a threshold has failed.


def _window_of(run: StoredRun, name: str, cause: BlamedFaults) -> _Window:
    """Return the window for one cause of the failed check `name`.

    The window begins with the fault to blame, or else with the most likely fault, and ends with the violation. If we do
    not know when the violation happened, the window ends at the next fault or at the end of the run.
    """
    check = failed_checks(run).get(name, CheckResult(Verdict.FAIL))
    faults = Phases.of(run.recording).faults
    if cause.miss is None:
        violation_ns = _violation_ns(run.recording, check)
        blamed = blamed_fault(check, run.recording)
    else:
        violation_ns = cause.miss.read.ended_ns
        blamed = cause.faults[0] if cause.faults else None
    fault = blamed or _likely_fault(run.recording, check, violation_ns)
    start_ns = 0
    since = "the start"
    if fault:
        # If an administrator's action came first in the same step, the window begins with that action. The action may
        # have done the damage, which a later crash only brought out.
        action = action_behind(fault, run.recording)
        start_ns, fault_name = (action.time, action.name) if action else (fault.start_ns, fault.row.name)
        since = f"{printable(fault_name, 40)} ({time_text(start_ns)})"
    if violation_ns is not None and violation_ns >= start_ns:
        period = f"between {since} and the violation ({time_text(violation_ns)})"
        return _Window(name, start_ns, violation_ns + LOG_DELAY_NS, violation_ns, period)

    # The window reaches beyond the end of the blamed fault, because a write is often lost only when the fault ends. It
    # stops at the next fault, because later lines are about that fault.
    if blamed:
        for later in faults:
            if later.start_ns > blamed.end_ns:
                return _Window(name, start_ns, later.start_ns, None, f"between {since} and the next fault")
    return _Window(name, start_ns, END_OF_TIME, None, f"since {since}")


def _violation_ns(recording: Recording, check: CheckResult) -> int | None:
    """Return when the violation was seen, or None if the run shows no such moment.

    An outage has no such moment. Neither has damage that is found only at the end of the run, by a final read or in the
    effects of an application.
    """
    if check.has_exits:
        return first_exit_ns(recording)
    if not check.evidence or check.rank is Rank.PROGRESS or final_reading(recording) is not None:
        return None
    return damage_seen_ns(check, recording)


def _likely_fault(recording: Recording, check: CheckResult, violation_ns: int | None) -> FaultPeriod | None:
    """Return the fault at which a window begins if no fault is blamed.

    This is the last fault before the violation, or before the last evidence of an outage. If only a final read or a
    threshold shows the failure, any fault may have caused it, so we return the first fault of the run.
    """
    if violation_ns is not None:
        return last_fault_before(violation_ns, recording)
    if check.rank is not Rank.PROGRESS:
        return next(iter(Phases.of(recording).faults), None)
    times_ns = [evidence.time_ns for evidence in check.evidence if evidence.time_ns is not None]
    return last_fault_before(max(times_ns, default=END_OF_TIME), recording)


# Templates, and which of them are routine.

_Template = tuple[str, ...]


class _Logs(NamedTuple):
    lines: list[LogLine]
    templates: list[_Template]
    """The template of each line, in the order of `lines`."""
    by_template: dict[_Template, list[LogLine]]
    routine: set[_Template]
    first_fault_ns: int


def _logs_of(run: StoredRun) -> _Logs:
    if _logs_of not in run.recording.cache:
        lines = read_node_logs(run)
        templates = _templates_of(lines)
        by_template = defaultdict(list)
        for line, template in zip(lines, templates, strict=True):
            by_template[template].append(line)
        phases = Phases.of(run.recording)
        routine = {template for template, alike in by_template.items() if _is_routine(alike, phases)}
        run.recording.cache[_logs_of] = _Logs(lines, templates, by_template, routine, phases.faults_start_ns or 0)
    logs: _Logs = run.recording.cache[_logs_of]
    return logs


def _templates_of(lines: Iterable[LogLine]) -> list[_Template]:
    """Return the template of each line: its words, with one "#" in place of consecutive numbers, IDs and paths.

    For example, "lost peer 10.0.0.2:80" has the template ("lost", "peer", "#").
    """

    @cache
    def words_of(text: str) -> _Template:
        words: list[str] = []
        for word in WORD.findall(text):
            is_value = "#" in word or "/" in word  # It had a digit, or is a path.
            if not is_value:
                words.append(word)
            elif not words or words[-1] != "#":
                words.append("#")
        return tuple(words)

    templates = [words_of(REQUEST.sub("#", line.text).translate(DIGITS_AS_HASH)) for line in lines]
    generalized = _generalize(templates)
    return [generalized.get(words, words) for words in templates]


def _generalize(templates: list[_Template]) -> dict[_Template, _Template]:
    """Return a more general template for each template that differs from many others in the same single word.

    This finds values without digits. If there are MIN_VARIANTS lines such as "deleted key apple" and "deleted key
    pear", they all get the template ("deleted", "key", "#").
    """
    compared = [words for words in dict.fromkeys(templates) if 1 < len(words) <= MAX_TEMPLATE_WORDS]
    variants = defaultdict(list)
    for words in compared[:MAX_COMPARED_TEMPLATES]:
        for at in range(len(words)):
            general = (*words[:at], "#", *words[at + 1 :])
            if set(general) != {"#"}:
                variants[general].append(words)

    generalized = {}
    for general, alike in variants.items():
        if len(alike) >= MIN_VARIANTS:
            for words in alike:
                generalized[words] = general
    return generalized


def _is_routine(lines: Sequence[LogLine], phases: Phases) -> bool:
    """Return whether the nodes print these lines of one template whether or not anything is wrong.

    Any of three signs is enough: a node prints the template often and already repeated it before the first fault, a
    node prints it at regular intervals, or it appears before the first fault and in most seconds of the run.
    """
    if lines[0].text.startswith(DROPPED_PREFIX):  # Our notice that a full log has dropped lines must stay visible.
        return False
    times_by_node = defaultdict(list)
    for line in lines:
        if line.time >= 0:
            times_by_node[line.node].append(line.time)
    # The run is calm until its first fault. If it has none, or begins with one, we take its first half.
    calm_ns = phases.faults_start_ns or phases.end_ns // 2
    for times_ns in times_by_node.values():
        if len(times_ns) > MAX_RARE_COUNT and times_ns[1] < calm_ns:  # It repeated before any fault.
            return True
        # A timer may be too slow to show before the first fault.
        gaps_ns = [later - earlier for earlier, later in pairwise(times_ns)]
        if len(gaps_ns) > 1:
            # Count the time before the first line and after the last, or a short series of retries would pass too.
            longest_silence_ns = max(*gaps_ns, times_ns[0], phases.end_ns - times_ns[-1])
            if longest_silence_ns < MAX_TIMER_SPREAD * min(gaps_ns):
                return True
    seconds = {line.time // NS_PER_S for line in lines}
    is_throughout = len(seconds) > max(MAX_RARE_COUNT, phases.end_ns / NS_PER_S / 2)
    return is_throughout and any(0 <= line.time < calm_ns for line in lines)


# The quotes.


def _start_spans(recording: Recording) -> dict[str, list[Span]]:
    """Return for each node the times from each of its starts until it was ready."""
    spans: defaultdict[str, list[Span]] = defaultdict(list)
    for event in events_of(recording, Started, Ready):
        if isinstance(event, Started):
            spans[event.node].append((event.time, END_OF_TIME))
        elif spans[event.node]:
            started_ns, _ = spans[event.node][-1]
            spans[event.node][-1] = (started_ns, event.time + LOG_DELAY_NS)
    return spans


def _choose_quotes(logs: _Logs, window: _Window, starts: dict[str, list[Span]]) -> Quotes | None:
    """Return the most unusual lines of a window, or None if it has only routine lines and banners.

    The lines of one node with one template form a group, which gives at most one quote. Each group gets a score for its
    *dullness*, and the groups with the lowest scores are quoted.
    """
    groups: defaultdict[tuple[str, _Template], list[LogLine]] = defaultdict(list)
    is_thinned = False
    for line, template in zip(logs.lines, logs.templates, strict=True):
        if window.start_ns <= line.time <= window.end_ns:
            is_thinned |= line.text.startswith(DROPPED_PREFIX)
            is_starting = any(since_ns <= line.time <= until_ns for since_ns, until_ns in starts[line.node])
            is_known_from_first_start = logs.by_template[template][0].time < LOG_DELAY_NS
            is_banner = is_starting and is_known_from_first_start
            is_from_chaosctl = line.text.startswith((ADAPTER_EXIT_PREFIX, SERVICE_EXIT_PREFIX))
            if not (template in logs.routine or is_banner or is_from_chaosctl):
                groups[line.node, template].append(line)
    messages = {key: lines for key, lines in groups.items() if not STACK_FRAME.match(lines[0].text)}
    if not messages:  # A stack trace is better than nothing.
        messages = groups

    by_dullness: defaultdict[int, list[list[LogLine]]] = defaultdict(list)
    nodes_by_template: Counter[_Template] = Counter()
    for (_, template), lines in messages.items():
        is_known = logs.by_template[template][0].time < logs.first_fault_ns  # Such as what each election prints.
        is_frequent = len(lines) > MAX_RARE_COUNT
        # A group gets a point if its template is known from before the faults, a point if it is frequent, and a point
        # for each other node that printed the template earlier in the window.
        dullness = int(is_known) + int(is_frequent) + nodes_by_template[template]
        by_dullness[dullness].append(lines)
        nodes_by_template[template] += 1

    quotes: list[Quote] = []

    def distance_to_quotes_ns(alike: list[LogLine]) -> int:
        return min((abs(alike[0].time - quote.line.time) for quote in quotes), default=0)

    for _, equally_dull in sorted(by_dullness.items()):
        # Begin next to the violation, or else next to the fault. Then spread out, so that no burst takes all rows.
        if window.violation_ns is not None:
            equally_dull.reverse()
        while equally_dull and len(quotes) < MAX_QUOTES:
            lines = max(equally_dull, key=distance_to_quotes_ns)
            equally_dull.remove(lines)
            text = printable(_message_of(lines[0].text), MAX_QUOTE_CHARS)
            quotes.append(Quote(lines[0], text, len(lines), list(messages.values()).index(lines)))
    return Quotes(window.period, quotes, len(messages), is_thinned) if quotes else None


def _message_of(text: str) -> str:
    """Return a line without its own timestamp, and a line of JSON with its message first, so that it fits a row."""
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        fields = None
    if isinstance(fields, dict) and ("msg" in fields or "message" in fields):
        key = "msg" if "msg" in fields else "message"
        others = (f"{name}={value}" for name, value in fields.items() if name not in (key, "time", "ts", "timestamp"))
        return " ".join([str(fields[key]), *others])
    stamp = TIMESTAMP.search(text)
    if stamp and stamp.start() <= MAX_TIMESTAMP_COLUMN and stamp.end() < len(text):
        text = f"{text[: stamp.start()].rstrip()} {text[stamp.end() :]}"
    return text.strip()
