"""Tells the elements that a set has lost from those that may only be beyond its first page.

`facts/data/pages.py` says what a first page is. If reads may be such pages, the final reads prove only these losses:

- A final read has skipped the element, or still has it after its removal.
- The final read of another node lacks nothing, so the whole set fits on a page.
- The element vanished when the set shrank by more than writes can explain. A page gets shorter only if a write
  removes an element, or pushes one out with a row that the service filters.

    add 1, 2, 3    crash    add 4, 5    read [1 2 3]                 may be a page of 3, wherever the crash came
    add 1, 2, 3    read [1 2 3]    crash    add 4    read [4]        lost: one add cannot push out three elements
"""

import dataclasses
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter

from chaosctl.analysis.facts.data.pages import (
    ListedItem,
    Place,
    is_in_order_of_creation,
    may_have_unread_pages,
    skipped_items,
)
from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.analysis.facts.visibility.accesses import Read, Visibility, Write, last_final_reads
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped

_Items = dict[Hashable, ListedItem]
"""The elements that may have been added, by their value."""

_LastSightings = defaultdict[str, dict[Hashable, int]]
"""By node and element: the index of the last read that has returned it."""


def with_pages(recording: Recording, visibility: Visibility) -> Visibility:
    """Move the adds that final reads may lack only because they are first pages to `beyond_page`."""
    if not (visibility.missing_at_end and _may_be_paged_set(recording)):
        return visibility
    finals = last_final_reads(visibility.reads)
    if not all(read.missed for read in finals):
        return visibility

    sightings = _last_sightings(visibility.reads)
    gone = set(_vanished_elements(visibility, sightings))
    for skipped in _skipped_elements(visibility, finals):
        gone |= skipped
    beyond_page = {write for write in visibility.missing_at_end if _is_add(write) and write.value not in gone}
    if not beyond_page:
        return visibility

    reads = []
    for read in visibility.reads:
        missed = [write for write in read.missed if _is_proven_miss(read, write, gone, sightings)]
        if missed or not read.missed:  # Any other read is neither stale nor fresh, for all we know.
            reads.append(dataclasses.replace(read, missed=missed))
    return dataclasses.replace(
        visibility,
        reads=reads,
        lost=visibility.lost - beyond_page,
        unreplicated=visibility.unreplicated - beyond_page,
        pending=visibility.pending - beyond_page,
        has_upper_bound=False,
        beyond_page=beyond_page,
    )


def unexplained_by_pages(recording: Recording, visibility: Visibility) -> Iterator[Read]:
    """Yield the reads that miss writes, with only those that a first page of a set with removals would not miss.

    Without removals, an element that is beyond the page stays there, so `with_pages` sees it. With them, it may move
    up, or be removed before the final reads.
    """
    stale_reads = [read for read in visibility.reads if read.missed]
    has_removals = any(write.may_have_happened and not _is_add(write) for write in visibility.writes)
    if not (has_removals and _may_be_paged_set(recording)):
        yield from stale_reads
        return
    for read, skipped in zip(stale_reads, _skipped_elements(visibility, stale_reads), strict=True):
        if missed := [write for write in read.missed if not _is_add(write) or write.value in skipped]:
            yield dataclasses.replace(read, missed=missed)


def _may_be_paged_set(recording: Recording) -> bool:
    semantics = recording.info.semantics
    is_single_set = semantics is not None and semantics.data_type == "set" and not semantics.is_keyed
    return is_single_set and may_have_unread_pages(recording)


def _is_add(write: Write) -> bool:
    return write.call.verb == "add"


def _is_proven_miss(read: Read, write: Write, gone: set[Hashable], sightings: _LastSightings) -> bool:
    """Return whether a read has missed a write for another reason than the end of a page."""
    is_only_late = sightings[read.call.node].get(write.value, 0) > read.invocation_index
    return not _is_add(write) or write.value in gone or is_only_late


def _items_of(writes: Sequence[Write]) -> _Items:
    adds = [write for write in writes if _is_add(write) and write.may_have_happened]
    items = {}
    for value, own_adds in grouped(adds, attrgetter("value")).items():
        calls = [add.call for add in own_adds]
        items[value] = ListedItem(Place.of_first_effect(calls), Place.of_last_effect(calls), value, id=value)
    return items


def _skipped_elements(visibility: Visibility, reads: Sequence[Read]) -> Iterator[set[Hashable]]:
    """Yield what each of these reads has skipped. One read may be in order by chance, so we ask that all are."""
    items = _items_of(visibility.writes)
    keeps_order = all(is_in_order_of_creation(_shown_items(read, items)) for read in visibility.reads)
    for read in reads:
        lacking = [items[write.value] for write in read.missed if _is_add(write)]
        skipped = skipped_items(_shown_items(read, items), lacking) if keeps_order else set()
        yield {hashable(item.value) for item in skipped}


def _shown_items(read: Read, items: _Items) -> list[ListedItem]:
    return [items[value] for value in map(hashable, read.values) if value in items]


def _last_sightings(reads: Sequence[Read]) -> _LastSightings:
    sightings: _LastSightings = defaultdict(dict)
    for read in reads:
        sightings[read.call.node] |= dict.fromkeys(hashable_set(read.values), read.invocation_index)
    return sightings


def _vanished_elements(visibility: Visibility, sightings: _LastSightings) -> Iterator[Hashable]:
    """Yield what a node has never returned again, after its set has shrunk by more than writes can explain."""
    writes = [write for write in visibility.writes if write.may_have_happened]
    sent_indexes = sorted(write.invocation_index for write in writes)
    effect_indexes = sorted(write.effect_index for write in writes)
    for node, reads in grouped(visibility.reads, attrgetter("call.node")).items():
        for before, after in pairwise(reads):
            sent_count = bisect_left(sent_indexes, max(before.call.last.index, after.call.last.index))
            writes_between = sent_count - bisect_left(effect_indexes, before.invocation_index)
            if len(before.values) - len(after.values) <= writes_between:
                continue
            last_seen = sightings[node]
            vanished = [value for value in hashable_set(before.values) if last_seen[value] == before.invocation_index]
            if len(vanished) > writes_between:  # Otherwise, the shorter read was only stale.
                yield from vanished
