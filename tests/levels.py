"""The three levels of tests, and the mark that divides the rows of a parametrized test among them.

A test without a mark is quick. CI also runs those marked `thorough`, and those marked `conformance` run nightly.

    @pytest.mark.rows(quick=2)                     the first two rows are quick, and the others are left to CI
    @pytest.mark.rows(ci=slice(0, None, 3))        every third row keeps the test's level, and the others run nightly
    @pytest.mark.rows(ci={"pattern": ["raft"]})    likewise, the rows whose parameter has one of these values

Each keyword takes a count, a slice or values. pytest loads this module as a plugin.
"""

from collections.abc import Collection

import pytest

Selection = int | slice | dict[str, Collection[object]]

ALL = slice(None)


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem():
    """Apply the mark. This hook sees all rows of a function, even if the command line names only one."""
    rows = yield
    if isinstance(rows, list) and rows and (mark := rows[0].get_closest_marker("rows")):
        _assign_levels(rows, *mark.args, **mark.kwargs)
    return rows


def _assign_levels(rows: list[pytest.Function], *, quick: Selection = ALL, ci: Selection = ALL) -> None:
    for row in set(rows) - _select(rows, quick):
        row.add_marker(pytest.mark.thorough)
    for row in set(rows) - _select(rows, ci):
        row.add_marker(pytest.mark.conformance)


def _select(rows: list[pytest.Function], selection: Selection) -> set[pytest.Function]:
    """Return the selected rows. A value that no row has is an error, because a rename would silently shrink CI."""
    if isinstance(selection, int):
        return set(rows[:selection])
    if isinstance(selection, slice):
        return set(rows[selection])

    selected = set(rows)
    for parameter, values in selection.items():
        known = [row.callspec.params[parameter] for row in rows]
        if unknown := [value for value in values if value not in known]:
            pytest.fail(f"{rows[0].originalname} has no row with {parameter}={unknown[0]!r}", pytrace=False)
        selected = {row for row in selected if row.callspec.params[parameter] in values}
    return selected
