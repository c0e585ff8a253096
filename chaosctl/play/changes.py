"""Marks the cells of a node with what has recently happened to them: when they changed, and what they overwrote.

The marks come from the simulation, and not from the pictures that a page has seen. So they are the same whether the
player has run to a moment, stepped back to it, or reloaded the page.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from chaosctl.play.items import Cell, Item
from chaosctl.support.units import NS_PER_S

RECENT_NS = 4 * NS_PER_S
"""For how long a mark stays, which is 80 s of the player's time at the speed at which a game starts.

This is a choice. To know the marks, a simulation must watch its nodes from that long before the time on the page, which
makes that part of it up to twice as slow. Marks that stayed for ever would slow down all of it, after each move.
"""


def with_marks(item: Item, before: Item | None, now_ns: int) -> Item:
    """Return an item with the marks of its cells. `before` is the marked item of the node's last snapshot, if any."""
    if before is None:
        return replace(item, cells=[replace(cell, changed_ns=now_ns) for cell in item.cells])
    old_cells = {cell.key: cell for cell in [*before.truncated, *before.cells]}
    cells = []
    for cell in item.cells:
        if cell.key in old_cells:
            cells.append(_after(old_cells[cell.key], cell, now_ns, is_data=item.shape != "value"))
        elif before.all_rows.get(str(cell.key)) == cell.text:  # A newer row has made room for it.
            cells.append(cell)
        else:
            cells.append(replace(cell, changed_ns=now_ns))
    return replace(item, cells=cells, truncated=list(_truncated(item, old_cells, now_ns)))


def with_recent_marks(item: Item, now_ns: int) -> Item:
    """Return an item without the marks that are older than RECENT_NS."""
    since_ns = now_ns - RECENT_NS
    cells = [_marked_since(cell, since_ns) for cell in item.cells]
    truncated = [_marked_since(cell, since_ns) for cell in item.truncated]
    return replace(item, cells=cells, truncated=[cell for cell in truncated if cell.overwritten])


def _after(old: Cell, cell: Cell, now_ns: int, *, is_data: bool) -> Cell:
    """Return a cell that takes the place of `old`. A single value, such as a term, is state and overwrites no data."""
    if (cell.text, cell.term) == (old.text, old.term):
        return replace(cell, changed_ns=old.changed_ns, overwritten=old.overwritten, overwritten_ns=old.overwritten_ns)
    if is_data and old.text not in ("", cell.text):
        return replace(cell, changed_ns=now_ns, overwritten=old.text, overwritten_ns=now_ns)
    if old.overwritten not in ("", cell.text):  # An entry that follows a truncation.
        return replace(cell, changed_ns=now_ns, overwritten=old.overwritten, overwritten_ns=old.overwritten_ns)
    return replace(cell, changed_ns=now_ns)


def _truncated(item: Item, old_cells: dict[str | int, Cell], now_ns: int) -> Iterator[Cell]:
    """Yield an empty cell for each entry that a log has lost at its end."""
    if item.shape != "log":
        return
    last_index = max((int(cell.key) for cell in item.cells), default=0)
    for index in sorted(map(int, old_cells)):
        if index > last_index:
            yield _after(old_cells[index], Cell(index, ""), now_ns, is_data=True)


def _marked_since(cell: Cell, since_ns: int) -> Cell:
    if cell.changed_ns is not None and cell.changed_ns <= since_ns:
        cell = replace(cell, changed_ns=None)
    if cell.overwritten and cell.overwritten_ns <= since_ns:
        cell = replace(cell, overwritten="", overwritten_ns=0)
    return cell
