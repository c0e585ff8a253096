"""Arithmetic on intervals of time, such as when a fault was active or a node was down.

spans                [-----)   [--)
others                  [--------)
intersect_spans         [--)   [-)
"""

from collections.abc import Iterable
from itertools import product

Span = tuple[int, int]
"""Start and end in nanoseconds of the run. The end is not included."""


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with those that overlap or touch joined."""
    merged: list[Span] = []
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
    intersection = []
    for (start_ns, end_ns), (other_start_ns, other_end_ns) in product(spans, others):
        latest_start_ns = max(start_ns, other_start_ns)
        earliest_end_ns = min(end_ns, other_end_ns)
        if latest_start_ns < earliest_end_ns:
            intersection.append((latest_start_ns, earliest_end_ns))
    return sorted(intersection)


def total_length_ns(spans: Iterable[Span]) -> int:
    """Return the time that disjoint spans cover."""
    return sum(end_ns - start_ns for start_ns, end_ns in spans)
