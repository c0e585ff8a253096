"""Sorts the lines of the services' logs by template, and tells which templates are routine.

Lines that are equal apart from numbers, IDs and paths have the same *template*. A template is *routine* if the nodes
print it all the time, as in an access log. But a bug that needs no fault prints its error all the time too. So a
template whose lines coincide with failed requests is a *symptom*, and never routine.

Time 0 is the start of the load, so what the nodes print during their first start has negative times.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import pairwise
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.files.node_logs import DROPPED_PREFIX, LOG_DELAY_NS, LogLine, read_node_logs
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NOT_SENT
from chaosctl.recording.spans import merge_spans, overlapping_spans, total_length_ns
from chaosctl.support.units import NS_PER_S

MAX_RARE_COUNT = 3
"""A node that prints a template more often is probably retrying something, or doing routine work."""

MAX_TIMER_SPREAD = 1.2
"""Lines come from a timer if their longest interval is less than this many times the shortest."""

MIN_VARIANTS = 6
"""If so many templates differ in only one word, that word is a value, such as the name of a key."""

MAX_COMPARED_TEMPLATES = 5000

MAX_TEMPLATE_WORDS = 40
MAX_TEMPLATE_CHARS = 2000

WORD = re.compile(r"[\w/#]+")

REQUEST = re.compile(r"[A-Z]{3,7} +\"?/[^\s\"]*(?: HTTP/[\d.]+\"? \d{3}\b.*)?")
"""The method and path of an HTTP request, and in an access log also its status."""

DIGITS_AS_HASH = str.maketrans("0123456789", "#" * 10)

Template = tuple[str, ...]


class TemplatedLogs(NamedTuple):
    """The lines of all nodes, with their templates."""

    lines: list[LogLine]
    templates: list[Template]
    """The template of each line, in the order of `lines`."""
    by_template: dict[Template, list[LogLine]]
    routine: set[Template]
    symptoms: set[Template]
    """The templates that coincide with failed requests, of those that seem routine or appear before the first fault."""
    first_fault_ns: int

    def first_printed_ns(self, template: Template) -> int:
        return self.by_template[template][0].time


def templated_logs_of(run: StoredRun) -> TemplatedLogs:
    if templated_logs_of not in run.recording.cache:
        lines = read_node_logs(run)
        templates = templates_of(line.text for line in lines)
        by_template = defaultdict(list)
        for line, template in zip(lines, templates, strict=True):
            by_template[template].append(line)
        phases = Phases.of(run.recording)
        routine = {template for template, alike in by_template.items() if _is_routine(alike, phases)}
        first_fault_ns = phases.faults_start_ns or 0
        early = {template for template, alike in by_template.items() if 0 <= alike[0].time < first_fault_ns}
        failures = _FailureTimes(run.recording)
        symptoms = {template for template in routine | early if failures.coincide_with(by_template[template])}
        run.recording.cache[templated_logs_of] = TemplatedLogs(
            lines, templates, by_template, routine - symptoms, symptoms, first_fault_ns
        )
    logs: TemplatedLogs = run.recording.cache[templated_logs_of]
    return logs


class _FailureTimes:
    """The times at which a program may have logged why a request failed."""

    def __init__(self, recording: Recording) -> None:
        calls = calls_of(recording)
        failed = [call for call in calls if _has_failed_in_program(call)]
        self._spans = merge_spans([(call.invoked.time, call.last.time + LOG_DELAY_NS) for call in failed])
        load_ns = max([0, *(call.last.time for call in calls)]) + LOG_DELAY_NS
        self._share_of_run = total_length_ns(self._spans) / load_ns

    def coincide_with(self, lines: Sequence[LogLine]) -> bool:
        """Return whether the ratio of lines at these times is nearer to 1 than to the ratio that chance would give."""
        share = sum(self._contain(line.time) for line in lines) / len(lines)
        return 1 - share <= share - self._share_of_run

    def _contain(self, time_ns: int) -> bool:
        return bool(overlapping_spans(self._spans, (time_ns, time_ns + 1)))


def _has_failed_in_program(call: Call) -> bool:
    has_arrived = call.error not in (NOT_SENT, "connection-refused") and not call.last.no_connection
    return has_arrived and not call.is_in_time


def templates_of(lines: Iterable[str]) -> list[Template]:
    """Return the template of each line: its words, with one "#" in place of consecutive numbers, IDs and paths.

    For example, "lost peer 10.0.0.2:80" has the template ("lost", "peer", "#").
    """

    @cache
    def words_of(text: str) -> Template:
        words: list[str] = []
        for word in WORD.findall(text):
            is_value = "#" in word or "/" in word  # It had a digit, or is a path.
            if not is_value:
                words.append(word)
            elif not words or words[-1] != "#":
                words.append("#")
        return tuple(words)

    templates = [words_of(REQUEST.sub("#", line[:MAX_TEMPLATE_CHARS]).translate(DIGITS_AS_HASH)) for line in lines]
    generalized = _generalize(templates)
    return [generalized.get(words, words) for words in templates]


def _generalize(templates: list[Template]) -> dict[Template, Template]:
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
        intervals_ns = [later - earlier for earlier, later in pairwise(times_ns)]
        if len(intervals_ns) > 1:
            # Count the time before the first line and after the last, or a short series of retries would pass too.
            longest_silence_ns = max(*intervals_ns, times_ns[0], phases.end_ns - times_ns[-1])
            if longest_silence_ns < MAX_TIMER_SPREAD * min(intervals_ns):
                return True
    seconds = {line.time // NS_PER_S for line in lines}
    is_throughout = len(seconds) > max(MAX_RARE_COUNT, phases.end_ns / NS_PER_S / 2)
    return is_throughout and any(0 <= line.time < calm_ns for line in lines)
