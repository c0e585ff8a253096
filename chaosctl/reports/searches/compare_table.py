"""Lay out the table of `chaosctl compare` for a terminal. Each column is one variant of an experiment.

    nodes         3     5
    verdict       pass  pass
    availability  98 %  91 % -7.0pp [-8.1 -5.9] worse

A cell has up to four parts: the value, its difference from the first column, the confidence interval of that
difference, and a rating. Each part lines up with the same part above and below. A table that is too wide is split into
blocks of columns, one below the other. `compare_text.py` supplies the rows.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from chaosctl.analysis.history.files.search_documents import LabelPart
from chaosctl.reports.formatting import join_nonempty
from chaosctl.support.text import printable

GAP = 2
"""Spaces between columns."""


@dataclass(frozen=True)
class Cell:
    """One variant's value in one row, as text. Only the detailed table has more parts than `value`."""

    value: str = ""
    difference: str = ""
    """From the first column."""
    interval: str = ""
    """The confidence interval of the difference."""
    rating: str = ""
    """"better" or "worse" if the difference is significant."""

    # These flags tell the legend which notation it must explain.
    is_missing: bool = False
    is_partial: bool = False
    """Whether only some of the seeds have a value."""
    is_lower_bound: bool = False

    @property
    def parts(self) -> tuple[str, str, str, str]:
        return self.value, self.difference, self.interval, self.rating

    @property
    def text(self) -> str:
        """All parts on one line, without alignment."""
        return join_nonempty(" ", *self.parts)


@dataclass(frozen=True)
class Row:
    """A table row. One without cells is the heading of a section."""

    label: str
    cells: tuple[Cell, ...] = ()
    section: str | None = None
    """The label of the heading that this row is below."""


def table_lines(
    rows: Sequence[Row], labels: Sequence[Sequence[LabelPart]], width: int, *, repeat_first_column: bool
) -> Iterator[str]:
    """Yield the table in blocks that fit `width`, each below an empty line. `labels` has the label of each column."""
    layout = _Layout(rows, labels)
    for block in layout.split_into_blocks(width, repeated=[0] if repeat_first_column else []):
        yield ""
        yield from layout.lines(block)


class _Layout:
    """The widths of a table's columns. A block is a list of column indexes."""

    def __init__(self, rows: Sequence[Row], labels: Sequence[Sequence[LabelPart]]) -> None:
        self._rows = rows
        # A column's label has a part for each setting that varies, such as nodes=3 and clients=4. Each part gets a
        # line of the header. All columns vary the same settings, so the keys appear once, on the left.
        self._keys = [printable(part["key"]) for part in labels[0]]
        self._headings = [[printable(part["value"]) for part in label] for label in labels]

        self._label_width = max(map(len, [*self._keys, *map(_indented_label, rows)]))
        self._part_widths = [_part_widths(rows, column) for column in range(len(labels))]
        # Plain numbers line up on the right. With differences, cells end at different places, so they start together.
        has_differences = any(cell.difference for row in rows for cell in row.cells)
        self._pad = str.ljust if has_differences else str.rjust

    def split_into_blocks(self, width: int, repeated: Sequence[int]) -> Iterator[list[int]]:
        """Yield blocks that fit `width`. Later blocks start with the `repeated` columns."""
        room = width - self._label_width
        block: list[int] = []
        for column in range(len(self._headings)):
            needed = sum(GAP + self._column_width(index) for index in [*block, column])
            # A block needs one column besides the repeated ones, even if that makes it too wide.
            if needed > room and len(block) > len(repeated):
                yield block
                block = list(repeated)
            block.append(column)
        yield block

    def lines(self, block: Sequence[int]) -> Iterator[str]:
        """Yield the header and the rows of one block."""
        headings = [self._headings[column] for column in block]
        for number, key in enumerate(self._keys):
            yield self._line(key, [parts[number] if number < len(parts) else "" for parts in headings], block)

        for row in self._rows:
            if row.cells:
                cells = [_aligned(row.cells[column], self._part_widths[column]) for column in block]
                yield self._line(_indented_label(row), cells, block)
            else:
                yield _indented_label(row)

    def _line(self, label: str, cells: Sequence[str], block: Sequence[int]) -> str:
        padded = [self._pad(cell, self._column_width(column)) for cell, column in zip(cells, block, strict=True)]
        return (" " * GAP).join([label.ljust(self._label_width), *padded])

    def _column_width(self, column: int) -> int:
        widths = [width for width in self._part_widths[column] if width]
        spaces_between = len(widths) - 1
        return max(sum(widths) + spaces_between, *map(len, self._headings[column]))


def _indented_label(row: Row) -> str:
    return " " * GAP + row.label if row.section else row.label


def _part_widths(rows: Sequence[Row], column: int) -> list[int]:
    """Return the width that each of `Cell.parts` needs in a column."""
    cells = [row.cells[column].parts for row in rows if row.cells]
    return [max(map(len, texts)) for texts in zip(*cells, strict=True)]


def _aligned(cell: Cell, widths: Sequence[int]) -> str:
    """Pad the parts of a cell, so that they line up with those above and below."""
    value_width, difference_width, interval_width, _ = widths
    value = cell.value.rjust(value_width)
    difference = cell.difference.rjust(difference_width)
    interval = cell.interval.ljust(interval_width)
    return join_nonempty(" ", value, difference, interval, cell.rating).rstrip()
