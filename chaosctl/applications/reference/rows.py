"""How does a row, before and after a request, become a `Change`?

A change has the cells that differ (`differences.py`). The IDs in the row tell whose it is: a row that
has only IDs of earlier requests is *foreign*.
"""

from collections.abc import Sequence
from hashlib import blake2b
from itertools import product
from typing import Literal

from chaosctl.applications.records.changes import Change, Store
from chaosctl.applications.reference.cells import Flattener, Row
from chaosctl.applications.reference.differences import changed_cells

MAX_PAIRS = 40_000
"""With more combinations of old and new rows than this, `paired` pairs none of them."""


def change_of(flattener: Flattener, store: Store, table: str, old: Row | None, new: Row | None) -> Change | None:
    """Return how a row has changed, or None if nothing differs except for times such as `updated_at`.

    `old` is None for a new row, and `new` is None for a row that is gone.
    """
    verb = _verb_for(old, new)
    cells = {} if new is None else changed_cells(flattener, old or {}, new)
    if verb == "changed" and not cells:
        return None

    ids = set(flattener.ids_in((old, new)))
    has_own_id = not ids.isdisjoint(flattener.own_ids)
    is_foreign = bool(ids) and not has_own_id
    return Change(
        store=store,
        table=table,
        verb=verb,
        cells=cells,
        is_foreign=is_foreign,
        is_settled=is_foreign and ids.isdisjoint(flattener.unsettled_ids),
        has_own_id=has_own_id,
    )


def new_effect(flattener: Flattener, name: str, listed_id: str) -> Change:
    """Return the row for one more ID in the list of a declared effect."""
    change = change_of(flattener, "effect", name, None, {"id": listed_id})
    assert change, "a new row is a change"
    # The IDs of both users of a race become "<id>", which would hide that one user has got both effects. So we add
    # a digest of the real ID.
    if change.has_own_id:
        change.cells["owner"] = None, blake2b(listed_id.encode(errors="replace"), digest_size=16).hexdigest()
    return change


def paired(flattener: Flattener, gone: Sequence[Row], new: Sequence[Row]) -> list[tuple[Row | None, Row | None]]:
    """Return the old and the new version of each row, for a table without a primary key.

    An UPDATE there looks like one row that is gone and one that is new, so the most similar two count as one row.
    """
    unpaired_old, unpaired_new = dict(enumerate(gone)), dict(enumerate(new))
    pairs: list[tuple[Row | None, Row | None]] = []
    for old_index, new_index in _likely_pairs(flattener, gone, new):
        if old_index in unpaired_old and new_index in unpaired_new:
            pairs.append((unpaired_old.pop(old_index), unpaired_new.pop(new_index)))
    pairs += [(row, None) for row in unpaired_old.values()]
    pairs += [(None, row) for row in unpaired_new.values()]
    return pairs


def _likely_pairs(flattener: Flattener, gone: Sequence[Row], new: Sequence[Row]) -> list[tuple[int, int]]:
    """Return the indexes in `gone` and `new` of rows that may be versions of one row, the most similar first."""
    if len(gone) * len(new) > MAX_PAIRS:
        return []
    ids_of_gone = [set(flattener.ids_in(row)) for row in gone]
    ids_of_new = [set(flattener.ids_in(row)) for row in new]
    similarity = {}
    for (old_index, old_ids), (new_index, new_ids) in product(enumerate(ids_of_gone), enumerate(ids_of_new)):
        may_be_of_one_request = old_ids <= new_ids or new_ids <= old_ids
        if may_be_of_one_request:
            are_equal = [value == new[new_index].get(column) for column, value in gone[old_index].items()]
            # The same IDs count most, then the number of equal columns, and then how early these columns come.
            similarity[old_index, new_index] = (old_ids == new_ids, sum(are_equal), are_equal)
    return sorted(similarity, key=lambda pair: similarity[pair], reverse=True)


def _verb_for(old: Row | None, new: Row | None) -> Literal["new", "changed", "gone"]:
    if old is None:
        return "new"
    if new is None:
        return "gone"
    return "changed"
