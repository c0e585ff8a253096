"""The changes that a request causes, and how they differ from those without a fault.

*Changes* are what a user could see afterwards, without the values that differ for each request, such as IDs and times.
A payment may have these:

    measure                     value
    rows of payments            1           one row more
    amount of revenue.total     5           a number has moved
    values of orders.state      "paid"      in new or updated rows
    calls of POST /mail         1           to a stub
    effect "receipt"            1           new IDs in a query of `[expect.effects]`

The rule of all trials is that whatever happens under a fault or in a race must also be possible without it, one request
after the other. That is atomicity and serializability as a user sees them. T. Warszawski and P. Bailis, "ACIDRain"
(SIGMOD 2017), found 22 violations of it in 12 shops.
"""

from collections.abc import Collection, Mapping
from typing import Literal, NamedTuple, get_args

from chaosctl.support.text import plural

MeasureKind = Literal["effect", "calls", "rows", "amount", "values"]
"""The kinds that tell a reader most come first."""


class Measure(NamedTuple):
    """One thing that a request can change."""

    kind: MeasureKind
    subject: str
    """A table, a stub or an effect."""
    detail: str = ""
    """A column, or the label of a call."""

    def __str__(self) -> str:
        """Return its name in `expect.ignore`."""
        return f"{self.subject}.{self.detail}" if self.kind in ("amount", "values") else self.subject


Changes = Mapping[Measure, float | str]
"""Only "values" are text. A measure that has not changed is absent."""

KIND_ORDER = get_args(MeasureKind)


class Difference(NamedTuple):
    """A measure that a trial has changed in another way than expected. 0 means no change."""

    measure: Measure
    found: float | str
    expected: float | str

    @property
    def is_surplus(self) -> bool:
        """Whether more has happened than expected. More time does not repair that."""
        if isinstance(self.found, str) or isinstance(self.expected, str):
            return False
        return abs(self.found) > abs(self.expected) and self.found * self.expected >= 0

    def describe(self, reference: str) -> str:
        """Return two sentences. `reference` begins the second, such as "Without a fault"."""
        kind, subject, detail = self.measure
        name = f'"{subject}"' if kind == "effect" else str(self.measure)
        found, _ = _verb_phrases(kind, self.found, detail)
        _, expected = _verb_phrases(kind, self.expected, "")
        return f"{name} {found}. {reference}, it {expected}."


def differences(found: Changes, expected: Changes, measures: Collection[Measure]) -> list[Difference]:
    """Return how the changes differ in these measures, the most telling first.

    If a table has a wrong number of rows, the values of its columns are left out: they would only repeat that.
    """
    compared = (Difference(measure, found.get(measure, 0), expected.get(measure, 0)) for measure in measures)
    unequal = [difference for difference in compared if difference.found != difference.expected]
    wrong_tables = {measure.subject for measure, _, _ in unequal if measure.kind == "rows"}
    telling = [each for each in unequal if each.measure.kind != "values" or each.measure.subject not in wrong_tables]
    return sorted(telling, key=lambda difference: (KIND_ORDER.index(difference.measure.kind), difference.measure))


def _verb_phrases(kind: MeasureKind, value: float | str, label: str) -> tuple[str, str]:
    """Return what a measure did, in the past and in the present tense."""
    if isinstance(value, str):
        return f"ended as {value}", f"ends as {value}"
    size = f"{abs(value):.12g}"
    if kind == "effect" and value >= 0:
        times = {1: "once", 2: "twice"}.get(int(value), f"{size} times")
        return (f"happened {times}", f"happens {times}") if value else ("did not happen", "does not happen")
    if kind in ("amount", "values"):
        past, present = ("rose", "rises") if value > 0 else ("fell", "falls")
        return (f"{past} by {size}", f"{present} by {size}") if value else ("did not change", "does not change")

    noun = {"calls": "call", "rows": "row", "effect": "ID"}[kind]
    things = f"{size if value else 'no'} {plural(abs(value) or 1, noun)}"
    if kind == "calls":
        return f"got {things} ({label})", f"gets {things}"
    return (f"lost {things}", f"loses {things}") if value < 0 else (f"gained {things}", f"gains {things}")
