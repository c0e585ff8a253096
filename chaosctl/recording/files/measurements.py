"""The metrics of one run, as `metrics.measure_all` returns them and metrics.json stores them.

A metric has one value for each part of the run that it measured, for example:

    RunMetrics["availability"]     MeasuredMetric(unit="share", better="higher", values=[
                                       MeasuredValue(0.9, phase="all"),
                                       MeasuredValue(0.0, phase="faults", side="minority"), ...])

A *phase* is a part of the run's time: "before", "faults" or "after", or "all" of it. A *side* is the "majority" or the
"minority" of a network partition. `f` is the name of an operation, as in Jepsen.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, Self

import msgspec


class RunMetrics(Mapping[str, "MeasuredMetric"]):
    """The metrics of a run by name. Those that the run could not measure are absent.

    >>> availability = MeasuredMetric(unit="share", values=[MeasuredValue(value=0.5, f="read")])
    >>> metrics = RunMetrics({"availability": availability})
    >>> metrics.value("availability", f="read")
    0.5
    """

    def __init__(self, by_name: Mapping[str, "MeasuredMetric"] | None = None) -> None:
        self._by_name = dict(by_name or {})

    def value(self, metric: str, **selection: str) -> float:
        """Return one number, in the metric's unit. Raises KeyError if the run has none.

        The arguments are those of `find`, whose result also says whether the number is only a lower bound.
        """
        measured = self.find(metric, **selection)
        if measured is None or measured.value is None:
            raise KeyError(f"the run has no value of {metric} for {selection or 'the whole run'}")
        return measured.value

    def find(  # noqa: PLR0913 - one keyword for each dimension.
        self,
        metric: str,
        *,
        phase: str = "all",
        side: str = "",
        f: str = "",
        node: str = "",
        region: str = "",
        fault: str = "",
        type: str = "",  # noqa: A002 - the key of a threshold in the experiment file.
    ) -> "MeasuredValue | None":
        """Return a metric's value for one phase, side, operation (`f`), node, region, fault and type, or else None.

        The defaults select the total of the whole run. The metric `operations` has no total: give an outcome as `type`.
        """
        wanted = (phase, side, f, node, region, fault, type)
        for value in self.values_of(metric):
            if (value.phase, value.side, value.f, value.node, value.region, value.fault, value.type) == wanted:
                return value
        return None

    def values_of(self, metric: str) -> list["MeasuredValue"]:
        """Return all values of a metric, or an empty list if it was not measured."""
        return self[metric].values if metric in self else []

    def as_json(self) -> dict[str, Any]:
        """Return the content of metrics.json as built-in types. It omits an empty `extra`, `region` or `fault`."""
        document: dict[str, Any] = msgspec.to_builtins(self._by_name)
        for measured in document.values():
            for value in measured["values"]:
                for key in ("extra", "region", "fault"):
                    if not value[key]:
                        del value[key]
        return document

    def __getitem__(self, metric: str) -> "MeasuredMetric":
        return self._by_name[metric]

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_name)

    def __len__(self) -> int:
        return len(self._by_name)

    def __repr__(self) -> str:
        return f"<RunMetrics: {', '.join(self)}>"


class MeasuredValue(msgspec.Struct):
    """A metric's value for one phase, side, operation, node or region. It is None if there was no sample."""

    value: float | None
    samples: int = 0
    """The number of observations that the value is based on."""
    phase: str = "all"
    side: str = ""
    """The side of a partition. Here and in `f` (the operation) and `node`, the empty string means all of them."""
    f: str = ""
    node: str = ""
    extra: dict[str, Any] = {}
    """Details that differ from metric to metric. Each metric's docstring names its own."""
    region: str = ""
    """The region of the clients; empty for all of them."""
    fault: str = ""
    """The name of the one fault that it is about, if any."""

    @property
    def bounds(self) -> list[float]:
        """The lower and upper bound, or an empty list if it is exact. With `is_lower_bound`, the upper one is void."""
        return list(self.extra.get("bounds", ()))

    @property
    def ends(self) -> tuple[float, float | None]:
        """The least and the most that the true value may be. A lower bound has None for the most."""
        least, most = self.bounds or [self.value or 0] * 2
        return least, None if self.is_lower_bound else most

    @property
    def upper_bound(self) -> float:
        """The higher of its `bounds`, or 0 without any."""
        return max(self.bounds, default=0)

    @property
    def own_upper_bound(self) -> float:
        """How long the very outage that gave this value may have been. Other gaps may raise `upper_bound` above it.

        Comparisons use this one, because the gap of a rare kind of operation would hide a slower failover.
        """
        return float(self.extra.get("own_upper_bound", self.upper_bound))

    @property
    def bound_f(self) -> str:
        """The kind of operation on which the upper bound rests, or "" if it rests on all that this value covers."""
        return str(self.extra.get("bound_f", ""))

    @property
    def type(self) -> str:
        """The part of a total that this value covers, such as one cause of aborts. It is empty for the total."""
        return str(self.extra.get("type", ""))

    @property
    def is_lower_bound(self) -> bool:
        """Whether the true value may be higher, as when an outage lasted until the run ended."""
        return bool(self.extra.get("at_least"))

    @property
    def is_timeout(self) -> bool:
        """Whether this latency is only the time after which a client or a node gave up."""
        return bool(self.extra.get("is_timeout"))

    def mark_as_lower_bound(self, *, is_timeout: bool = False) -> None:
        """Record that the true value may be higher, and whether that is because a request timed out."""
        self.extra["at_least"] = True
        if is_timeout:
            self.extra["is_timeout"] = True


class MeasuredMetric(msgspec.Struct, kw_only=True):
    """One metric in metrics.json."""

    unit: str
    better: str = ""
    """Which direction is better: "higher", "lower", or empty for neither."""
    values: list[MeasuredValue] = []


REGION_PREFIX = "region "
"""Begins the slice of a `MetricKey` that is a region, because a region may have the name of an operation."""


class MetricKey(NamedTuple):
    """Names one value in sweeps, comparisons and baselines. Files have it as "availability/faults/majority"."""

    metric: str
    phase: str
    slices: tuple[str, ...] = ()
    """Whichever of side, region, operation, type, node and fault apply, in that order."""

    @classmethod
    def of(cls, metric: str, value: MeasuredValue) -> Self:
        region = value.region and REGION_PREFIX + value.region
        node = value.node and f"node {value.node}"
        fault = value.fault and f"fault {value.fault}"
        return cls(metric, value.phase, tuple(filter(None, (value.side, region, value.f, value.type, node, fault))))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Return the key that `str` turns into this text."""
        metric, _, selection = text.partition("/")
        user_metric = re.match(r"(.*?\.py)/(.*)", text)
        if user_metric:  # A user's metric is named by its file, such as "metrics/lag.py", and so may contain slashes.
            metric, selection = user_metric.groups()
        phase, *slices = selection.split("/")
        return cls(metric, phase, tuple(slices))

    def __str__(self) -> str:
        return "/".join([self.metric, self.phase, *self.slices])
