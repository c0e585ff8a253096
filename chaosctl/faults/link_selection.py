"""Resolves the keys with which a `LinkFault` selects its links: `target`, or `from` and `to`, or `match`.

Each `select_*` function stores the chosen nodes in the occurrence, and returns a filter for their links. It returns
None if the keys stand for nobody at this moment.
"""

from collections.abc import Callable

from chaosctl.experiment.fault_table import Match
from chaosctl.experiment.targets import Target, target_names
from chaosctl.faults.control import Control
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import (
    is_among,
    is_single_name,
    name_matcher,
    named_regions,
    resolve_both_ends,
    resolve_ends,
    resolve_target,
    sort_nodes,
)

LinkFilter = Callable[[str, str], bool]
"""Takes a sender and a receiver, and returns whether a fault applies to their link."""


def select_by_target(target: Target, occurrence: Occurrence, control: Control) -> LinkFilter | None:
    occurrence.targets = resolve_target(target, control)
    regions = named_regions(target, control)
    occurrence.regions = regions
    ends = frozenset(occurrence.targets + regions)
    if not ends:
        return None
    return lambda source, dest: is_among(source, ends, control) or is_among(dest, ends, control)


def select_by_from_and_to(
    from_key: Target | None, to_key: Target | None, occurrence: Occurrence, control: Control
) -> LinkFilter | None:
    """Select by `from` and `to`. A key that is left out matches every sender or receiver."""
    sources: frozenset[str] | None = None
    dests: frozenset[str] | None = None
    if from_key is not None and to_key is not None:
        sources, dests = resolve_both_ends(from_key, to_key, control)
    elif from_key is not None:
        sources = resolve_ends(from_key, control)
    elif to_key is not None:
        dests = resolve_ends(to_key, control)
    occurrence.targets = sort_nodes({*(sources or ()), *(dests or ())}, control)
    if sources is not None:
        occurrence.sources = _names_of(sources, control)
    if dests is not None:
        occurrence.dests = _names_of(dests, control)

    def is_on_link(source: str, dest: str) -> bool:
        is_sender = sources is None or is_among(source, sources, control)
        return is_sender and (dests is None or is_among(dest, dests, control))

    matches_nobody = sources == frozenset() or dests == frozenset()
    return None if matches_nobody else is_on_link


def select_by_match(match: Match, occurrence: Occurrence, control: Control) -> LinkFilter:
    is_source = name_matcher(match.source, control)
    is_dest = name_matcher(match.dest, control)
    occurrence.targets = sort_nodes(target_names(match.source) + target_names(match.dest), control)
    return lambda source, dest: is_source(source) and is_dest(dest)


def counts_per_link(match: Match, control: Control) -> bool:
    """Return whether `nth` and `count` apply to each link by itself, as in "the third message to each follower".

    That needs both `from` and `to`, and one of them must stand for several nodes. In an application, all links share
    one count, because chance decides which replica gets a request.
    """
    if control.has_labels or match.source is None or match.dest is None:
        return False
    is_one_link = is_single_name(match.source, control) and is_single_name(match.dest, control)
    return not is_one_link


def _names_of(ends: frozenset[str], control: Control) -> list[str]:
    """Return the senders or receivers as faults.jsonl lists them. A region is listed without its nodes."""
    in_regions = {node for end in ends for node in control.regions.get(end, ())}
    return sorted(ends - in_regions)
