"""Keeps track of which fields of records are compared, because an adapter forgets that when its node restarts."""

from collections.abc import Sequence

import msgspec

from chaosctl.recording.record_fields import FIELDS, FieldQuery, FieldReport, FieldRole, ListQuery
from chaosctl.runner.workloads.workload import Body

MAX_QUERIED_UPDATES = 32
"""Bounds the size of a query. Only the updates that may still take effect matter, and those are among the latest."""


class ComparedFields:
    """Asks adapters to compare the fields in each read. The first reads, those of the preflight, say which."""

    def __init__(self) -> None:
        self._roles: dict[str, FieldRole] | None = None
        """The role of each field of the create. None until a read has returned the value of a create."""

    def query(self, created: int, updates: Sequence[int]) -> Body:
        """Return what to add to the read of a record whose writes have these values."""
        compared = None
        if self._roles is not None:
            compared = {name: role for name, role in self._roles.items() if role.is_compared}
            if not compared:
                return {}
        return {FIELDS: msgspec.to_builtins(FieldQuery(created, list(updates[-MAX_QUERIED_UPDATES:]), compared))}

    def list_query(self, records: list[int]) -> Body:
        """Return what to add to a list, given the records that nobody updates."""
        names = [name for name, role in (self._roles or {}).items() if role.is_compared]
        return {FIELDS: msgspec.to_builtins(ListQuery(records, names))} if records and names else {}

    def learn_from(self, reply: Body, *, shows_update: bool) -> FieldReport | None:
        """Return what the history keeps of a read that has returned a value of its own record."""
        report = msgspec.convert(reply.get(FIELDS, {}), FieldReport)
        if self._roles is None:
            self._roles = report.roles
            return report if report.roles else None

        changed, roles = report.changed, None
        if shows_update:
            if FieldRole.PERHAPS_KEPT in self._roles.values():
                roles = self._roles = _after_first_update(self._roles, report)
            changed = tuple(field for field in changed if not self._roles[field.name].ends_with_update)
        return FieldReport(changed, roles) if changed or roles else None


def report_on_list(reply: Body) -> FieldReport | None:
    return msgspec.convert(reply[FIELDS], FieldReport) if FIELDS in reply else None


def _after_first_update(roles: dict[str, FieldRole], report: FieldReport) -> dict[str, FieldRole]:
    changed_names = {field.name for field in report.changed}
    decided = dict(roles)
    for name, role in roles.items():
        if role is FieldRole.PERHAPS_KEPT:
            decided[name] = FieldRole.UNTIL_UPDATE if name in changed_names else FieldRole.KEPT
    return decided
