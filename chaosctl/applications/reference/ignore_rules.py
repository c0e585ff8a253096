"""What `expect.ignore` leaves out of a comparison."""

from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import product

from msgspec.structs import replace

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.reference.differences import ENTRIES
from chaosctl.services.experiment.application_model import covers


class IgnoreRules:
    """The patterns of `expect.ignore`, such as "audit" or "*.updated_by"."""

    def __init__(self, patterns: Sequence[str], warm_up: WarmUp) -> None:
        self._warm_up = warm_up
        self.patterns = [each.replace("[]", "") for each in patterns]  # An array stands for its items too.

    def is_ignored(self, name: str) -> bool:
        """Return whether `expect.ignore` covers a table, a column or a path such as "orders.doc.tags"."""
        name = name.replace("[]", "")
        # The "(entries)" cell has checksums over all paths of its column. So it is ignored if any of those paths is.
        if name.endswith(ENTRIES):
            return self._ignores_part_of(name.removesuffix(ENTRIES))
        return any(covers(pattern, each) for pattern, each in product(self.patterns, self._warm_up.spellings_of(name)))

    def without_ignored(self, changes: Iterable[Change]) -> list[Change]:
        """Return the changes without ignored tables and cells, and without the updates that are then empty."""
        if not self.patterns:
            return list(changes)
        kept = []
        for change in changes:
            if self.is_ignored(change.table):
                continue
            cells = {path: pair for path, pair in change.cells.items() if not self.is_ignored(f"{change.table}.{path}")}
            is_emptied_update = change.verb == "changed" and not cells
            if not is_emptied_update:
                kept.append(replace(change, cells=cells))
        return kept

    def _ignores_part_of(self, column: str) -> bool:
        """Return whether a column such as "orders.doc" is ignored, or a path within it, such as "orders.doc.tags"."""
        if self.is_ignored(column):
            return True
        for pattern, spelling in product(self.patterns, self._warm_up.spellings_of(column)):
            parts = pattern.split(".")
            for length in range(1, len(parts) + 1):
                if fnmatchcase(spelling, ".".join(parts[:length])):
                    return True
        return False
