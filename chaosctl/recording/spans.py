"""Arithmetic on intervals of time, such as when a fault was active or a node was down.

spans                [-----)   [--)
others                  [--------)
intersect_spans         [--)   [-)
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import itemgetter
from typing import TypeVar

Span = tuple[int, int]
"""Start and end in nanoseconds of the run. The end is not included."""

TimeT = TypeVar("TimeT", int, float)


def merge_spans(spans: Iterable[tuple[TimeT, TimeT]]) -> list[tuple[TimeT, TimeT]]:
    """Return the spans in order, with those that overlap or touch joined."""
    merged: list[tuple[TimeT, TimeT]] = []
    for start_ns, end_ns in sorted(spans):
        if merged:
            previous_start_ns, previous_end_ns = merged[-1]
            if start_ns <= previous_end_ns:
                merged[-1] = (previous_start_ns, max(previous_end_ns, end_ns))
                continue
        merged.append((start_ns, end_ns))
    return merged


def intersect_spans(spans: Iterable[Span], others: Iterable[Span]) -> list[Span]:
    """Return the sorted intersection of two lists of disjoint spans."""
    sorted_others = sorted(others)
    return sorted(part for span in spans for part in clip_span(span, sorted_others))


def subtract_spans(span: Span, holes: Iterable[Span]) -> list[Span]:
    """Return the parts of a span that lie in none of the holes, in order."""
    edges = [span[0], *chain.from_iterable(clip_span(span, merge_spans(holes))), span[1]]
    return [(start_ns, end_ns) for start_ns, end_ns in zip(edges[::2], edges[1::2], strict=True) if start_ns < end_ns]


def clip_span(span: Span, within: Sequence[Span]) -> list[Span]:
    """Return the parts of a span that lie within sorted, disjoint spans. No part is empty."""
    start_ns, end_ns = span
    parts = [(max(start_ns, from_ns), min(end_ns, until_ns)) for from_ns, until_ns in overlapping_spans(within, span)]
    return [(from_ns, until_ns) for from_ns, until_ns in parts if from_ns < until_ns]


def overlapping_spans(spans: Sequence[Span], other: Span) -> Sequence[Span]:
    """Return those of the sorted, disjoint spans that overlap another one.

    This is a binary search: a long run has thousands of faults, and callers ask once for each operation.
    """
    start_ns, end_ns = other
    first = bisect_right(spans, start_ns, key=itemgetter(1))
    stop = bisect_left(spans, end_ns, key=itemgetter(0))
    return spans[first:stop]


def total_length_ns(spans: Iterable[Span]) -> int:
    """Return the time that disjoint spans cover."""
    return sum(end_ns - start_ns for start_ns, end_ns in spans)


def length_outside_ns(span: Span, holes: Sequence[Span]) -> int:
    """Return the length of a span, without its parts in sorted, disjoint holes."""
    start_ns, end_ns = span
    return end_ns - start_ns - total_length_ns(clip_span(span, holes))
