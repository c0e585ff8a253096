"""The long times of a cell, and the short experiments that stand for them.

A real fault lasts for minutes or hours, and we simulate seconds. The fault's duration is not the only long time: an
operator's delay or an option of the pattern may be long too. So we sort them all, and replace each *gap* between them
with a short one. That keeps their order, on which the outcome depends:

    real       fault --5 min-- lag --10 min-- operator --15 min-- repair
    simulated  fault --2 s---- lag --2 s----- operator --2 s----- repair

A short gap must outlast every timer that we leave as it is, or a run would end before that timer shows its effect.
"""

import math
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise
from typing import Self

from chaosctl.experiment.load import load
from chaosctl.experiment.review import Design, YearlyFault
from chaosctl.experiment.timeouts import TIMEOUTS_IN_A_ROW, Timeouts, TimeSetting
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.validation.options import duration_options
from chaosctl.experiment.values import TomlTable, children, duration_text
from chaosctl.faults.fault import Fault
from chaosctl.node.backoff import longest_wait_s, total_wait_s
from chaosctl.node.pattern import Duration, OutageCommand, Pattern, Retry, Timeout
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.subjects.pattern import PatternSubject
from chaosctl.support.text import safe_name

Gaps = tuple[float, ...]
"""The seconds from the start of the fault to the first long time, and from each long time to the next."""

ANY_LENGTH = {"duration": "1s"}
"""Makes the table of a fault complete, so that we can load it and ask it questions."""


@dataclass(frozen=True)
class LongTimes:
    """One design under one fault, with all that is needed to write its experiment for any gaps."""

    design: Design
    fault: YearlyFault
    pattern: Pattern
    long_options_s: dict[str, float]
    """The timeouts and durations that the file sets above the timeout of clients."""
    settling_s: float
    """The time within which the system reacts to a change, as far as the other timers decide that."""
    shortest_gap_s: float
    """It is `settling_s`, unless a limit on tries takes longer to run out."""
    retry_tolerance_s: float
    """By how much the moment of the next retry can change a wait from one run to another."""
    may_worsen_unseen: bool
    """Whether harm may begin only after a long time, as when a queue is full. Short runs then prove no limit."""
    trigger: TomlTable | None = None
    """The `when` that aims the fault at a transaction."""
    command: OutageCommand | None = None
    """What the operator does after the design's `operator_delay`."""

    @classmethod
    def of(cls, design: Design, fault: YearlyFault) -> Self:
        subject = subject_of(design.experiment)
        assert isinstance(subject, PatternSubject), "only a pattern can be simulated"
        [injected] = load(dump_tables(design.data | {"faults": [fault.keys | ANY_LENGTH]}), catalogue()).faults
        assert isinstance(injected, Fault), "the loader gives each table its kind"
        timeouts = subject.timeouts
        long_options_s = {
            name: each.value_s for name, each in timeouts.used_options.items() if _is_long(each, timeouts)
        }
        settling_s = TIMEOUTS_IN_A_ROW * max(_other_timers_s(subject, injected))
        return cls(
            design,
            fault,
            subject.pattern,
            long_options_s,
            settling_s=math.ceil(settling_s),
            shortest_gap_s=math.ceil(max([settling_s, *_tries_s(subject.pattern, timeouts)])),
            retry_tolerance_s=timeouts.retry_tolerance_s,
            may_worsen_unseen="cpu" in design.data or injected.may_worsen_with_time(),
        )

    def with_command(self, command: OutageCommand) -> Self:
        return replace(self, command=command)

    @property
    def real_times_s(self) -> list[float]:
        """The distinct long times in ascending order, counted from the start of the fault."""
        times_s = {self.fault.duration_s, *self.long_options_s.values()}
        if self.command and self.design.operator_delay_s:
            times_s.add(self.design.operator_delay_s)
        return sorted(times_s)

    @property
    def real_gaps(self) -> Gaps:
        return tuple(end_s - start_s for start_s, end_s in pairwise([0.0, *self.real_times_s]))

    def gaps_of_at_most(self, length_s: float) -> Gaps:
        return tuple(min(gap_s, length_s) for gap_s in self.real_gaps)

    def shortened_s(self, real_s: float, gaps: Gaps) -> float:
        """Return what stands for one of the `real_times_s` in a run with these gaps."""
        if not real_s:
            return 0.0
        return round(list(accumulate(gaps))[self.real_times_s.index(real_s)], 9)

    def fault_length_s(self, gaps: Gaps) -> float:
        return self.shortened_s(self.fault.duration_s, gaps)

    def warm_up_s(self, gaps: Gaps) -> float:
        """Return when the fault is due. By then, a leader is elected, and a lag has built up."""
        return self.settling_s + self.shortened_s(max(self.long_options_s.values(), default=0), gaps)

    def duration_s(self, gaps: Gaps) -> float:
        """Return the experiment's `duration`. A fault that waits for a trigger may begin, and so end, later."""
        end_s = self.warm_up_s(gaps) + self.fault_length_s(gaps)
        if self.trigger or "when" in self.fault.keys:
            return end_s + self.settling_s
        return end_s

    def experiment_toml(self, gaps: Gaps) -> str:
        """Return the ordinary experiment file of a run with these gaps."""
        data = deepcopy(self.design.data)
        data["name"] = safe_name(f"{self.design.name}-{self.fault.name}")
        data["duration"] = duration_text(self.duration_s(gaps))
        for name, real_s in self.long_options_s.items():
            data["system"].setdefault("options", {})[name] = duration_text(self.shortened_s(real_s, gaps))

        start_s = self.warm_up_s(gaps)
        fault = self.fault.keys | {"at": duration_text(start_s), "duration": duration_text(self.fault_length_s(gaps))}
        if self.trigger:
            fault["when"] = self.trigger
        data["faults"] = [fault]
        if self.command:
            command_s = start_s + self.shortened_s(self.design.operator_delay_s or 0, gaps)
            data["faults"].append({"kind": "operator", **self.command._asdict(), "at": duration_text(command_s)})
        return dump_tables(data)


def _is_long(option: TimeSetting, timeouts: Timeouts) -> bool:
    """Return whether we shorten an option. An interval or a retry recurs, so it has no single place among the gaps."""
    return option.kind in (Timeout, Duration) and (option.fixed_s or 0) > timeouts.client_timeout.value_s


def _other_timers_s(subject: PatternSubject, fault: Fault) -> Iterator[float]:
    """Yield the longest wait of each timer that is not shortened, and the delay that the fault adds."""
    timeouts = subject.timeouts
    yield timeouts.client_timeout.value_s
    for option in timeouts.used_options.values():
        if option.kind == Retry:
            yield longest_wait_s(option.value_s)
        elif not _is_long(option, timeouts):
            yield option.value_s
    yield fault.time_shift_s()

    # `Timeouts` leaves out the options that may be a list or None, and those of the workload.
    system, workload = subject.experiment.system, subject.experiment.workload
    for name in duration_options(subject.pattern.options) - timeouts.options.keys():
        yield from _numbers_in(system.options.get(name))
    workload_options = catalogue().workload_options(subject.workload_kind)
    for name in duration_options(workload_options):  # type: ignore[arg-type]  # Every class is hashable.
        yield from _numbers_in(workload.options.get(name))
    yield workload.retries * (workload.timeout + workload.backoff)


def _numbers_in(value: object) -> Iterator[float]:
    if isinstance(value, int | float):
        yield value
    for _key, child in children(value):
        yield from _numbers_in(child)


def _tries_s(pattern: Pattern, timeouts: Timeouts) -> Iterator[float]:
    """Yield for each limit on tries how long it takes to run out, with the slowest of the pattern's retries."""
    retries_s = [option.value_s for option in timeouts.used_options.values() if option.kind == Retry]
    first_wait_s = max(retries_s, default=timeouts.client_timeout.value_s)
    for tries in pattern.options(**timeouts.node_options).limits_on_tries():
        yield total_wait_s(first_wait_s, tries)
