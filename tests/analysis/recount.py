"""Recounts a run from its `history.jsonl` and `faults.jsonl`, without any of chaosctl's code. Times are in seconds.

Where several counts can be defended, a function returns the lowest and the highest.
"""

import json
from itertools import groupby
from math import ceil
from pathlib import Path
from statistics import mean
from typing import Any, NamedTuple

CLEAR_STREAK = 5
"""So many failures in a row are no chance in these runs."""


class Request(NamedTuple):
    f: str
    home: str
    sent: float
    end: float
    is_ok: bool
    was_resent: bool
    result: Any


class History:
    """The requests of a run in which no request had to wait for a free client, and whose clients had this timeout."""

    def __init__(self, folder: Path, duration: float, timeout: float) -> None:
        self._duration = duration
        self._timeout = timeout
        self._faults = _rows(folder / "faults.jsonl")
        self.final_reads: list[Request] = []
        load, invocations = [], {}
        for row in _rows(folder / "history.jsonl"):
            if row["type"] == "invoke":
                invocations[row["process"]] = row
                continue
            invoked = invocations[row["process"]]
            home = invoked.get("home", invoked["node"])
            is_ok = row["type"] == "ok" or "refused" in row
            sent, end = invoked["time"] / 1e9, row["time"] / 1e9
            request = Request(row["f"], home, sent, end, is_ok, "refused_by" in row, row.get("value"))
            if invoked.get("final"):
                self.final_reads.append(request)
            elif not invoked.get("probe"):
                load.append(request)

        # The start of the cluster is no outage.
        self._start = min(self._faults[0]["time"] / 1e9, *(each.end for each in load if each.is_ok))
        counted = [each for each in load if each.sent >= self._start or (each.is_ok and not each.was_resent)]
        self._load = sorted(counted, key=lambda each: each.sent)

    def downtime(self) -> tuple[float, float]:
        """Return the longest streak of failures, and the longest time without a whole success of some kind."""
        connected = [each for each in self._load if not self._is_in_minority(each)]
        kinds = {each.f for each in self._load}
        at_most = max(self._longest_gap([each for each in connected if each.f == f]) for f in kinds)
        at_least = 0.0
        for is_ok, group in groupby(connected, lambda each: each.is_ok):
            streak = list(group)
            if not is_ok and len(streak) >= CLEAR_STREAK:
                at_least = max(at_least, streak[-1].sent - streak[0].sent)
        return at_least, at_most

    def longest_gap_of_anyone(self) -> float:
        return self._longest_gap(self._load)

    def availability(self) -> float:
        return mean(each.is_ok and each.end - each.sent <= self._timeout for each in self._within_duration())

    def availability_between(self, start: float, end: float) -> tuple[float, float] | None:
        """Return the availability of the requests that were sent in this time, or None if it is unclear which count.

        A success that waited for the end of a fault may count as a failure.
        """
        starts = [row["time"] / 1e9 for row in self._faults if row["phase"] == "applied"]
        ends = [row["time"] / 1e9 for row in self._faults if row["phase"] == "healed"]
        near = [each for each in self._load if each.sent < end and start <= each.end]
        sent = [each for each in near if start <= each.sent]
        if not sent or start < self._start or any(_spans_any(each, starts) for each in near):
            return None
        successes = [each for each in sent if each.is_ok and each.end - each.sent <= self._timeout]
        return sum(not _spans_any(each, ends) for each in successes) / len(sent), len(successes) / len(sent)

    def p99_ms(self) -> tuple[float, float]:
        """Return the 99th percentile with and without the failures, in order."""
        requests = self._within_duration()
        percentiles = []
        for counted in (requests, [each for each in requests if each.is_ok or each.end - each.sent >= self._timeout]):
            percentiles.append(_percentile_ms(counted, 99))
        return min(percentiles), max(percentiles)

    def latency_ms(self, percent: int) -> float:
        """Return a percentile as the reference defines it: a failure counts if it took longer than the successes."""
        requests = self._within_duration()
        of_successes_ms = _percentile_ms([each for each in requests if each.is_ok], percent)
        counted = [each for each in requests if each.is_ok or 1000 * (each.end - each.sent) > of_successes_ms]
        return _percentile_ms(counted, percent)

    def _within_duration(self) -> list[Request]:
        return [each for each in self._load if each.sent < self._duration]

    def _longest_gap(self, requests: list[Request]) -> float:
        """Return the longest time from the sending of a success to the first response of one that was sent later."""
        successes = [each for each in requests if each.is_ok]
        last = max(self._duration, self._load[-1].sent)
        gaps = []
        for start in (self._start, *(each.sent for each in successes if each.sent > self._start)):
            gaps.append(min((each.end for each in successes if each.sent > start), default=last) - start)
        return max(gaps)

    def _is_in_minority(self, request: Request) -> bool:
        """Return whether a partition isolated the client's node, which is one of three, while it was in flight."""
        ends = {row["occurrence"]: row["time"] / 1e9 for row in self._faults if row["phase"] == "healed"}
        for row in self._faults:
            is_isolated = row["phase"] == "applied" and [request.home] in row.get("groups", [])
            if is_isolated and row["time"] / 1e9 <= request.end and request.sent < ends[row["occurrence"]]:
                return True
        return False


def _percentile_ms(requests: list[Request], percent: int) -> float:
    latencies_ms = sorted(1000 * (each.end - each.sent) for each in requests)
    return latencies_ms[ceil(len(latencies_ms) * percent / 100) - 1]


def _spans_any(request: Request, times: list[float]) -> bool:
    return any(request.sent <= time <= request.end for time in times)


def _rows(path: Path) -> list[dict]:
    return [json.loads(line) for line in path.read_text("utf-8").splitlines()]
