"""The opening of every run report: verdict, reasons, system under test, summary, key metrics, and next step.

It is derived here once, as plain text. The terminal, HTML and Markdown reports only lay it out.

A metric can be limited to a phase (before, during or after the faults), and to the majority or minority side of a
partition. A run is disturbed if a busy machine changed its timing.
"""

from collections import Counter
from collections.abc import Iterator

import msgspec

from chaosctl.experiment.subject import system_text
from chaosctl.history.findings import Findings, ThresholdResult
from chaosctl.history.folder import EXPERIMENT, LATEST, StoredRun
from chaosctl.history.records import NOT_SENT
from chaosctl.metrics import depends_on_time
from chaosctl.metrics.demand import demand_of
from chaosctl.reports.causes import causes
from chaosctl.reports.commands import DEFAULT_RESULTS, rerun_command
from chaosctl.reports.run_summary import happened, value_of
from chaosctl.reports.steps import HEADINGS, StepRow, not_tried, step_rows
from chaosctl.reports.words import as_expected, bounds, brief, join_nonempty, time_text
from chaosctl.text import plural, printable, shell_argument
from chaosctl.verdict.machine import slowdown_advised
from chaosctl.verdict.result import in_report_order

MAX_METRICS = 4
"""Metrics that the opening shows."""

MAX_REASONS = 3
"""Reasons for an unknown verdict that a report shows; all are in verdict.json."""


class Highlight(msgspec.Struct, frozen=True):
    """One metric of the opening: its name, its value, and what to compare it with."""

    name: str
    value: str
    note: str = ""


class Story(msgspec.Struct, frozen=True):
    """The opening. `word` is pass, fail, unknown or broken; `reasons` are sentences, the most important first."""

    word: str
    name: str
    expectation: str
    is_expected: bool
    reasons: tuple[str, ...]
    tested: str
    description: str
    happened: str
    steps: tuple[StepRow, ...]
    """The faults of a stepwise run below a row of headings; empty for other runs."""
    not_tried: tuple[str, ...]
    metrics: tuple[Highlight, ...]
    next_command: str

    @property
    def next_intro(self) -> str:
        """The words before `next_command`."""
        return "the evidence below, or " if self.word == "fail" else ""

    @property
    def tone(self) -> str:
        """Return how to colour the verdict: an expected failure is neither good nor bad, an unexpected pass is bad."""
        if self.is_expected:
            return "pass" if self.word == "pass" else "expected"
        return "unknown" if self.word == "unknown" else "fail"

    @property
    def label(self) -> str:
        """Return the verdict as headings show it."""
        return "NO VERDICT" if self.word == "broken" else printable(self.word.upper())


def story_of(run: StoredRun, view: str = "--html") -> Story:
    """Return the opening of a run's report; `view` is the option of `chaosctl report` that shows more of it."""
    findings, steps = run.verdict, tuple(step_rows(run.recording))
    return Story(
        word=findings.verdict if findings is not None else "broken",
        name=printable(run.recording.info.experiment),
        expectation=_expectation(findings),
        is_expected=findings is not None and findings.as_expected,
        reasons=tuple(_reasons(run)),
        tested=_tested(run),
        description=_first_paragraph(run.experiment.description),
        happened="" if steps else happened(run),
        steps=(HEADINGS, *steps) if steps else (),
        not_tried=tuple(not_tried(run.recording)),
        metrics=tuple(_highlights(run)),
        next_command=_next_command(run, view),
    )


def run_argument(run: StoredRun) -> str:
    """Return this run's argument for `chaosctl report`: the experiment if it is the latest run, else its folder."""
    experiment = run.folder.parent
    if (experiment / LATEST).resolve() != run.folder.resolve():
        return shell_argument(run.folder)
    return shell_argument(experiment.name if experiment.parent == DEFAULT_RESULTS else experiment)


def _expectation(findings: Findings | None) -> str:
    """Return how the verdict compares with what the experiment expects."""
    if findings is None:
        return "not finished"
    if findings.as_expected:
        return as_expected(findings.verdict)
    return "not as expected" if findings.verdict == findings.expected else f"expected {printable(findings.expected)}"


def _reasons(run: StoredRun) -> Iterator[str]:
    """Yield the reasons for the verdict, the most important first."""
    findings = run.verdict
    if findings is None:
        yield from map(printable, run.recording.notes)
        return

    must_fail = run.experiment.expect.violates
    failed = {name: check for name, check in findings.checks.items() if check.valid == "fail"}
    yield from _missing_failures(findings, [name for name in must_fail if name not in failed])

    match findings.verdict:
        case "fail":
            yield from _failures(run, in_report_order(failed, must_fail))
        case "unknown":
            yield from _why_unknown(findings)
        case _:
            yield _passed(findings)
    yield from map(printable, causes(run))

    is_mentioned = findings.why_cites_disturbance or findings.disturbance in findings.reasons[:MAX_REASONS]
    if findings.disturbance and not is_mentioned:
        yield printable(f"Metrics are disturbed: they describe this machine. {findings.disturbance}")


def _missing_failures(findings: Findings, not_failed: list[str]) -> Iterator[str]:
    """Say that the experiment expects a failure which did not happen. `not_failed` are the checks that it names."""
    passed = [name for name in not_failed if findings.checks[name].valid == "pass"]
    if findings.expected == "fail" and (passed or findings.verdict == "pass"):
        subject = ", ".join(passed) or "A check"
        yield printable(f"{subject} should have failed, but did not.")
    elif findings.verdict == "fail" and not_failed:
        name = not_failed[0]
        yield printable(f"{name} should have failed too: {findings.checks[name].why}")


def _why_unknown(findings: Findings) -> Iterator[str]:
    reasons = findings.reasons or [findings.why]
    yield from map(printable, reasons[:MAX_REASONS])
    more = len(reasons) - MAX_REASONS
    if more > 0:
        yield f"{more} more {plural(more, 'reason')} in verdict.json."


def _failures(run: StoredRun, failed: list[str]) -> Iterator[str]:
    """Explain the first failed check or threshold, and name the others."""
    assert run.verdict is not None, "only a verdict fails"
    unmet = [threshold for threshold in run.verdict.thresholds if threshold.valid == "fail"]
    if failed:
        yield printable(f"{failed[0]}: {run.verdict.checks[failed[0]].why}")
    elif unmet:
        yield _unmet_threshold(run, unmet[0])
    else:
        yield printable(run.verdict.why)
    names = [*failed, *(f"threshold {threshold.metric}" for threshold in unmet)]
    if others := dict.fromkeys(names[1:]):
        yield printable(f"Also failed: {', '.join(others)}")


def _unmet_threshold(run: StoredRun, threshold: ThresholdResult) -> str:
    unit = _unit(run, threshold.metric)
    value = "no value" if threshold.value is None else brief(threshold.value, unit)
    allowed = bounds(threshold.min, threshold.max, unit)
    return printable(f"{threshold.metric} was {value}, but the threshold is {allowed}.")


def _passed(findings: Findings) -> str:
    sentences = []
    if checks := findings.checks.values():
        passed = sum(check.valid == "pass" for check in checks)
        sentences.append(f"{passed} of {len(checks)} {plural(len(checks), 'check')} passed.")
    if thresholds := findings.thresholds:
        met = sum(threshold.valid == "pass" for threshold in thresholds)
        sentences.append(f"{met} of {len(thresholds)} {plural(len(thresholds), 'threshold')} met.")
    return " ".join(sentences)


def _tested(run: StoredRun) -> str:
    """Return "split-brain (rule none), 5 nodes, simulation, seed 1"."""
    seed = run.about.get("seed", "?")
    return printable(join_nonempty(", ", _system(run), _runtime(run), f"seed {seed}"))


def _system(run: StoredRun) -> str:
    """Name the system under test with its options and size. A known server also gets its version."""
    info, system = run.recording.info, run.experiment.system
    subject, options = info.pattern or system.yours, system.options
    if system.service is not None and system.service.kind:
        versions = run.about.get("versions")
        version = versions.get("system", "") if isinstance(versions, dict) else ""
        subject, options = f"{subject} {version}".rstrip(), system.service.options
    return system_text(subject, system.broken, options, len(info.nodes))


def _runtime(run: StoredRun) -> str:
    """Return "simulation", or "real processes over packets, 4 times slower than real time"."""
    text = str(run.about.get("runtime", ""))
    if text == "processes":
        text = "real processes"
    mechanism = run.about.get("mechanism")
    if mechanism in ("streams", "packets"):
        text += f" over {mechanism}"
    slowdown = float(run.about.get("slowdown") or 1)
    if slowdown > 1:
        text += f", {slowdown:g} times slower than real time"
    return text


def _first_paragraph(text: str) -> str:
    return printable(" ".join(text.strip().partition("\n\n")[0].split()))


def _highlights(run: StoredRun) -> list[Highlight]:
    """Return the key metrics: availability, those with a threshold, and those in the experiment's `highlight`."""
    thresholds = run.verdict.thresholds if run.verdict else []
    for_whole_run = {threshold.metric: threshold for threshold in thresholds if not _scope(threshold)}

    candidates = [
        _highlight(run, "availability", for_whole_run.get("availability")),
        _not_sent(run),
        _stable_latency(run),
    ]
    scoped = [threshold for threshold in thresholds if _scope(threshold) and not _is_by_phase(threshold)]
    candidates += [_highlight(run, threshold.metric, threshold) for threshold in scoped]
    names = dict.fromkeys([*for_whole_run, *run.experiment.highlight])
    candidates += [_highlight(run, name, for_whole_run.get(name)) for name in names if name != "availability"]

    measured = [highlight for highlight in candidates if highlight is not None]
    return measured[:MAX_METRICS]


def _highlight(run: StoredRun, name: str, threshold: ThresholdResult | None) -> Highlight | None:
    """Format a metric with its threshold, if it has one. Return None if it has no value."""
    unit = _unit(run, name)
    notes = []
    if threshold is not None:
        number, is_lower_bound = threshold.value, threshold.is_lower_bound
        notes.append(f"threshold{_scope(threshold)}: {bounds(threshold.min, threshold.max, unit)}")
    elif (measured := value_of(run, name)) is not None:
        number, is_lower_bound = measured.value, measured.is_lower_bound
        if name == "availability":
            notes.append("of 1 operation" if measured.samples == 1 else _by_phase(run) or _start(run))
    else:
        return None
    if number is None:
        return None
    if run.verdict is not None and run.verdict.disturbance and depends_on_time(name):
        notes.insert(0, "disturbed," if any(notes) else "disturbed")
    prefix = ">= " if is_lower_bound else ""
    return Highlight(printable(name), prefix + brief(number, unit), printable(" ".join(notes)))


def _not_sent(run: StoredRun) -> Highlight | None:
    """Return how many operations were due but not sent, with the most frequent reason."""
    errors = [row.error for row in run.recording.operations if row.error]
    reasons = Counter(str(error[-1]) for error in errors if error[0] == NOT_SENT)
    if not reasons:
        return None
    reason, _count = reasons.most_common(1)[0]
    return Highlight("not sent", str(reasons.total()), printable(f"counted as unavailable: {reason}"))


def _stable_latency(run: StoredRun) -> Highlight | None:
    """Return how long elements took to appear in all reads, which is Maelstrom's measure for broadcast."""
    check = run.verdict.checks.get("set-full") if run.verdict else None
    if run.recording.info.pattern or check is None or "stable_ms_p50" not in check.counts:
        return None
    median, longest = (check.counts[f"stable_ms_{name}"] for name in ("p50", "max"))
    return Highlight(
        "stable-latency", f"{median} ms", f"median time until all reads have an element; at most {longest} ms"
    )


def _scope(threshold: ThresholdResult) -> str:
    """Describe a threshold's scope, such as " on the minority side during faults". Empty for the whole run."""
    subject = threshold.f or threshold.type
    what = f" for {subject}" if subject else ""
    side = f"the {threshold.side} side" if threshold.side in ("majority", "minority") else threshold.side
    where = f" on {side}" if side else ""
    when = {"before": " before faults", "faults": " during faults", "after": " after faults"}.get(threshold.phase, "")
    return what + where + when


def _is_by_phase(threshold: ThresholdResult) -> bool:
    """Return whether a threshold is shown in the availability line, next to its phase or side."""
    return (
        threshold.metric == "availability" and not threshold.f and threshold.side in (None, "", "majority", "minority")
    )


def _by_phase(run: StoredRun) -> str:
    """Describe availability by phase, or by side if there was a partition. Return "" if there is only one value."""
    majority = _availability(run, "majority side", "faults", side="majority")
    minority = _availability(run, "minority side", "faults", side="minority")
    if majority and minority:
        return f"during faults: {majority}, {minority}"

    phases = [
        _availability(run, "before", "before"),
        _availability(run, "during faults", "faults"),
        _availability(run, "after", "after"),
    ]
    measured = [text for text in phases if text]
    return ", ".join(measured) if len(measured) > 1 else ""


def _availability(run: StoredRun, label: str, phase: str, side: str = "") -> str:
    """Return "after 98.2 % (threshold: at least 95 %)", or "" if that availability was not measured."""
    share = value_of(run, "availability", phase, side)
    if share is None or share.value is None:
        return ""

    required = _required_availability(run, phase, side)
    if side and not required:  # A side exists only during faults, so its threshold needs no phase.
        required = _required_availability(run, "all", side)
    start = _start(run) if phase == "before" else ""
    remarks = join_nonempty(", ", start, required)

    text = f"{label} {brief(share.value, 'share')}"
    return f"{text} ({remarks})" if remarks else text


def _required_availability(run: StoredRun, phase: str, side: str) -> str:
    """Describe the last threshold for exactly this phase and side, or return ""."""
    thresholds = run.verdict.thresholds if run.verdict else []
    for threshold in reversed(thresholds):
        if _is_by_phase(threshold) and threshold.phase == phase and (threshold.side or "") == side:
            return f"threshold: {bounds(threshold.min, threshold.max, 'share')}"
    return ""


def _start(run: StoredRun) -> str:
    """Return from when availability counts, if operations failed while the system started."""
    started_ns = demand_of(run.recording).started_ns
    return f"ready at {time_text(started_ns)}" if started_ns else ""


def _unit(run: StoredRun, metric: str) -> str:
    measured = run.metrics.get(metric) if run.metrics else None
    return measured.unit if measured is not None else ""


def _next_command(run: StoredRun, view: str) -> str:
    """Return the command that repeats a disturbed run more slowly, or else shows more of the report."""
    if run.verdict is not None and run.verdict.verdict == "unknown":
        factor = slowdown_advised(run.recording)
        if factor:
            return rerun_command(run.folder / EXPERIMENT, "--slowdown", f"{factor:g}")
    command = f"chaosctl report {view}" if view else "chaosctl report"
    return f"{command} {run_argument(run)}"
