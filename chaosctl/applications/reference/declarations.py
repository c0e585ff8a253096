"""Does each name in `expect.matters` and `expect.ignore` match some data? A misspelt one would be void."""

from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import accumulate, chain

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import ReferenceRun, Trial
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.experiment.suggestions import similar_name, suggestion
from chaosctl.services.experiment.application_model import covers


def unmatched_names(key: str, patterns: Sequence[str], references: Iterable[ReferenceBehavior]) -> Iterator[str]:
    """Yield a sentence for each pattern of this key that matches nothing on any instance, with the nearest name."""
    tables: set[str] = set()
    leaves: set[str] = set()
    for reference in references:
        warm_up = reference.warm_up
        for name in warm_up.tables + warm_up.too_large:
            tables.update(warm_up.spellings_of(name))
        for name in _names_with_fields(reference):
            leaves.update(warm_up.spellings_of(name))
    for pattern in patterns:
        if not _matches(pattern.replace("[]", ""), tables, leaves):
            yield f'expect.{key}: "{pattern}" matches nothing.{_hint(pattern, tables, leaves)}'


def _names_with_fields(reference: ReferenceBehavior) -> Iterator[str]:
    """Yield the columns, keys, stubs, effects and unread stores. We do not know which JSON fields they may have."""
    warm_up = reference.warm_up
    yield from (*warm_up.columns, *warm_up.too_large, *warm_up.effects)
    yield from (name for name, service in warm_up.services.items() if service.role == "stub")
    for request in warm_up.requests:
        yield from (*request.unread_stores, *(name for name in request.writes if not _is_table(name, reference)))
    for change in _all_changes(reference):
        if change.store == "table":
            yield from (f"{change.table}.{path}".replace("[]", "") for path in change.cells)
        if change.table not in warm_up.tables:
            yield change.table


def _is_table(name: str, reference: ReferenceBehavior) -> bool:
    return any(name in reference.warm_up.spellings_of(table) for table in reference.warm_up.tables)


def _all_changes(reference: ReferenceBehavior) -> Iterator[Change]:
    trials = reference.trials
    runs: list[ReferenceRun | Trial] = [*reference.runs, *trials, *filter(None, (trial.later_run for trial in trials))]
    return chain(reference.warm_up.idle_changes, *(run.changes for run in runs))


def _matches(pattern: str, tables: set[str], leaves: set[str]) -> bool:
    if any(covers(pattern, name) for name in tables | leaves):
        return True
    # "orders.doc.tags" may be a field of the column "orders.doc". A beginning such as "*" would match any name.
    beginnings = [each for each in accumulate(pattern.split("."), "{}.{}".format) if each != "*"]
    return any(fnmatchcase(name, beginning) for name in leaves for beginning in beginnings)


def _hint(pattern: str, tables: set[str], leaves: set[str]) -> str:
    if nearest := similar_name(pattern, sorted(tables | leaves)):
        return f' Did you mean "{nearest}"?'
    return suggestion(pattern, sorted(tables))
