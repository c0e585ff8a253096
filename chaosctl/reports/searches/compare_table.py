"""Lay out the table of `chaosctl compare` for a terminal. Each column is one variant of an experiment.

    nodes            3     5
    verdict       pass  pass
    availability  98 %  91 % -7.0pp [-8.1 -5.9] worse

A table that is too wide is split into blocks of columns, one below the other. `compare_text.py` supplies the rows.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.analysis.history.files.search_documents import LabelPart
from chaosctl.reports.formatting import join_nonempty
from chaosctl.support.text import align_table, printable


class Cell(NamedTuple):
    """One variant's value in one row, as text."""

    value: str = ""
    change: str = ""
    """The difference from the first column, its confidence interval, and "better" or "worse" if it is significant."""


class Row(NamedTuple):
    """A table row. One without cells is the heading of a section."""

    label: str
    cells: Sequence[Cell] = ()
    section: str | None = None
    """The label of the heading that this row is below."""

    @property
    def texts(self) -> list[str]:
        """The cells without alignment."""
        return [join_nonempty(" ", *cell) for cell in self.cells]


def table_lines(
    rows: Sequence[Row], labels: Sequence[Sequence[LabelPart]], width: int, *, repeat_first_column: bool
) -> Iterator[str]:
    """Yield the table in blocks that fit `width`, each below an empty line. `labels` has the label of each column."""
    rows = [*_header_rows(labels), *rows]
    repeated = [0] if repeat_first_column else []
    block: list[int] = []
    for column in range(len(labels)):
        # A block needs one column besides the repeated ones, even if that makes it too wide.
        if len(block) > len(repeated) and max(map(len, _block_lines(rows, [*block, column]))) > width:
            yield from ("", *_block_lines(rows, block))
            block = list(repeated)
        block.append(column)
    yield from ("", *_block_lines(rows, block))


def _header_rows(labels: Sequence[Sequence[LabelPart]]) -> Iterator[Row]:
    """Yield a row for each setting that varies, such as `nodes`. All columns vary the same settings."""
    for number, part in enumerate(labels[0]):
        values = [label[number]["value"] if number < len(label) else "" for label in labels]
        yield Row(printable(part["key"]), [Cell(printable(value)) for value in values])


def _block_lines(rows: Sequence[Row], block: Sequence[int]) -> list[str]:
    """Return the lines of these columns. Values line up on their right, and changes on their left."""
    table = [[f"  {row.label}" if row.section else row.label] for row in rows]
    for column in block:
        cells = [row.cells[column] if row.cells else Cell() for row in rows]
        change_width = max(len(cell.change) for cell in cells)
        for texts, cell in zip(table, cells, strict=True):
            texts.append(f"{cell.value} {cell.change:<{change_width}}" if change_width else cell.value)
    return align_table(table)
