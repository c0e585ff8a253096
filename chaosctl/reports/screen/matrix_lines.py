"""Draws a `Matrix` as lines of text. Faults that do not fit beside each other continue in a further block.

              leader-crash  link-cut       per year  nodes  write
              4 × 30 min    6 × 10 min                      p99
hot           ✓ 0.6–1.4 s   ✗ 0.6–1.4 s        11 s      2  62 ms
  writes lost                 10 min         60 min

The last columns are about a whole design. If the table fits in one block only without some of them, they become
the rows of a short table below it:

           hot    cold
nodes      2      2
write p99  62 ms  31 ms
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

from rich.text import Text

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import PER_YEAR, Matrix, MatrixFact
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import text_width

GAP = "  "
SIGN_WIDTH = 2
"""A sign and its space. Only the first line of a design has signs, so the labels of the others may use that room."""

Column = list[Text]
"""The two parts of a heading, and then a cell for each line of each design."""

Facts = Mapping[tuple[str, str], Sequence[MatrixFact]]


def matrix_lines(matrix: Matrix, width: int, symbols: Symbols, styles: Mapping[Verdict | None, str]) -> Iterator[Text]:
    """Yield lines of at most `width` columns, unless a single column is wider."""
    faults = [_fault_column(matrix, number, symbols, styles) for number in range(len(matrix.headings))]
    totals = [PER_YEAR, ""]
    for row in matrix.rows:
        totals += [symbols.spell(line.per_year) for line in (row.lines[0], *row.further_lines)]
    columns = [*faults, _aligned_right(list(map(Text, totals)))]
    facts = [_fact_column(matrix, heading, symbols, styles) for heading in matrix.facts]

    labels, name_width = _labels(matrix)
    room = width - name_width
    blocks = _fewest_blocks(columns, facts, room)
    lines_below: list[Text] = []
    for kept, moved in ((columns, matrix.facts), (faults, {**_sums(matrix), **matrix.facts})):
        shorter, lines = _fewest_blocks(kept, [], room), _short_table(matrix, moved, symbols, styles)
        if len(shorter) == 1 < len(blocks) and all(line.cell_len <= width for line in lines):
            blocks, lines_below = shorter, [Text(), *lines]

    yield Text(symbols.spell(matrix.caption))
    for number, block in enumerate(blocks):
        if number:
            yield Text()
        yield from _block_lines(block, labels, name_width)
    yield from lines_below


def _fewest_blocks(columns: Sequence[Column], facts: list[Column], room: int) -> list[list[Column]]:
    """Break the names of the faults only if that saves a block."""
    lowered_facts = [[Text(), *column] for column in facts]
    with_broken_names = _blocks(list(map(_with_broken_name, columns)), lowered_facts, room)
    return min(_blocks(columns, facts, room), with_broken_names, key=len)


def _sums(matrix: Matrix) -> Facts:
    """Return each sum of a year that a terminal shows, with its value for each design."""
    sums_by_row = []
    for row in matrix.rows:
        further = {line.label: line.per_year for line in row.further_lines if line.per_year}
        sums_by_row.append({"downtime": row.lines[0].per_year, **further})
    labels = dict.fromkeys(chain.from_iterable(sums_by_row))
    return {(label, PER_YEAR): [MatrixFact(sums.get(label, "")) for sums in sums_by_row] for label in labels}


def _short_table(matrix: Matrix, facts: Facts, symbols: Symbols, styles: Mapping[Verdict | None, str]) -> list[Text]:
    """Return the lines of a table with a row for each fact, and a column for each design."""
    labels = [" ".join(heading).strip() for heading in facts]
    columns = []
    for row, *own in zip(matrix.rows, *facts.values(), strict=True):
        columns.append([Text(row.name), *(_fact_text(fact, symbols, styles) for fact in own)])
    label_width = max((text_width(label + GAP) for label in labels), default=0)
    lines = list(_block_lines(columns, labels, label_width))
    for line in lines:
        line.rstrip()
    return lines


def _labels(matrix: Matrix) -> tuple[list[str], int]:
    """Return what each line begins with, and the position of the first column."""
    labels, widths = [], []
    for row in matrix.rows:
        further = [GAP + line.label for line in row.further_lines]
        labels += [row.name, *further]
        widths += [text_width(row.name + GAP), *(text_width(f"{label} ") - SIGN_WIDTH for label in further)]
    return labels, max(widths)


def _fault_column(matrix: Matrix, number: int, symbols: Symbols, styles: Mapping[Verdict | None, str]) -> Column:
    column = [Text(symbols.spell(part)) for part in matrix.headings[number]]
    for row in matrix.rows:
        first, *others = (symbols.spell(line.cells[number]) for line in (row.lines[0], *row.further_lines))
        result = row.results[number]
        column.append(Text.assemble((symbols.verdicts[result], styles[result]), " ", first))
        column += [Text(" " * SIGN_WIDTH + other) for other in others]
    return column


def _fact_column(
    matrix: Matrix, heading: tuple[str, str], symbols: Symbols, styles: Mapping[Verdict | None, str]
) -> Column:
    column = [Text(symbols.spell(part)) for part in heading]
    for row, fact in zip(matrix.rows, matrix.facts[heading], strict=True):
        column += [_fact_text(fact, symbols, styles), *(Text() for _ in row.further_lines)]
    has_signs = any(fact.result for fact in matrix.facts[heading])
    return column if has_signs else _aligned_right(column)


def _fact_text(fact: MatrixFact, symbols: Symbols, styles: Mapping[Verdict | None, str]) -> Text:
    sign = Text(f"{symbols.verdicts[fact.result]} ", styles[fact.result]) if fact.result else Text()
    return Text.assemble(sign, symbols.spell(fact.text))


def _aligned_right(column: Column) -> Column:
    return [Text.assemble(" " * (_width(column) - cell.cell_len), cell) for cell in column]


def _with_broken_name(column: Column) -> Column:
    """Give the name a second line, and use it after the last hyphen if the name is what makes the column wide."""
    name, *others = column
    start, hyphen, end = name.plain.rpartition("-")
    if name.cell_len <= _width(others):
        return [Text(), *column]
    return [Text(start + hyphen), Text(end), *others]


def _blocks(columns: Sequence[Column], facts: list[Column], room: int) -> list[list[Column]]:
    """Fill one block after the other. The sums, which are the last of `columns`, never stand alone."""
    *faults, totals = columns
    blocks: list[list[Column]] = [[]]
    for group in [*([fault] for fault in faults[:-1]), [*faults[-1:], totals], facts]:
        needed = sum(_width(column) + len(GAP) for column in chain(blocks[-1], group)) - len(GAP)
        if blocks[-1] and group and needed > room:
            blocks.append([])
        blocks[-1] += group
    return blocks


def _block_lines(block: Sequence[Column], labels: Sequence[str], name_width: int) -> Iterator[Text]:
    heading_count = len(block[0]) - len(labels)
    for number, label in enumerate([*[""] * heading_count, *labels]):
        cells = Text(" " * name_width, style="dim" if number < heading_count else "")
        for column in block:
            cells += column[number] + " " * (_width(column) - column[number].cell_len) + GAP
        if cells.plain.strip():
            yield Text.assemble(label, cells[text_width(label) :])


def _width(column: Column) -> int:
    return max(cell.cell_len for cell in column)
