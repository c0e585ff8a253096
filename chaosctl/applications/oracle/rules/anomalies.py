"""What does an invariant return if a trial violates it? A `TrialAnomaly`, with the evidence but no wording yet.

Most anomalies say how the trial's rows differ from an *ending*, which is one correct way for the trial to end, such as
"sent once" (`endings.py`).

For example, a vote raises `totals.votes` by 2, and without a fault by 1. The anomaly has a type of the kind "doubled",
and the ending NO_FAULT. In its `rows`, the change "+2" is *surplus*, and the change "+1" is *missing*.
"""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from enum import IntEnum, auto
from typing import Literal, NamedTuple

from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.comparison import DataComparison, Mismatch
from chaosctl.applications.reference.names import differing_names, name_of

SymptomKind = Literal[
    "harms others",  # Rows of earlier requests have changed.
    "race",
    "doubled",
    "lost",
    "stays wrong",  # Later requests differ too, without any fault.
    "not undone",
    "unfinished",
    "scenario fails",
    "half done",
    "stuck",
    "stays locked",  # A key without an expiry keeps later requests out.
    "in doubt",  # A two-phase commit stays prepared.
    "hangs",
    "deadlock",
    "refused",
    "touches others",  # Like "harms others", but a timer or a restart may have done it on purpose.
    "repeats a part",
    # The rest may be intended, so the user is asked.
    "undone",
    "needs a retry",  # A failed request was partially committed until the client sent it again.
    "claims work",  # The answer looks like a success, but nothing has changed.
    "succeeds twice",
]
"""What can go wrong, the worst first. Work is "half done" and not "lost" if its attempt got no success."""


class Severity(IntEnum):
    """How much harm a symptom does, the worst first."""

    AMOUNT = auto()
    """An amount, such as money or stock, is lost, doubled or held."""
    WORK = auto()
    """Other work is lost, doubled or wrong, such as a row or a mail."""
    STUCK = auto()
    OTHER = auto()


ANSWERS = "answers"
"""Stands among the `subjects` of an anomaly in place of a table, if what is wrong is the answers to the client."""


@dataclass(frozen=True, eq=False)
class AnomalyType:
    """One way to violate an invariant, with the sentences for the report.

    The title may name the `facts` of its anomaly, and these, which `wording/symptoms.py` fills in:

        {request}       POST /pay
        {sent}          POST /pay, retried after an error
        {gave_up}       it aborted, or after a success: one attempt looks aborted
        {statuses}      500 and 201
        {subjects}      orders, stock
        {difference}    stock.count fell by 2. Without a fault, it falls by 1.
        {cell_value}    "trying", from the anomaly's `cell`
    """

    kind: SymptomKind
    title: str
    _: KW_ONLY
    question: str = ""
    """What the user is asked, if the recording cannot tell whether this is a bug."""
    is_weak: bool = False
    """Whether chance or a timer often explains such a difference, so that it fails only in data that is named.

    `expect.matters` must then name the table or column. With only "*" there, the user is asked.
    """


class TrialAnomaly(NamedTuple):
    """The violation of an invariant in one trial."""

    type: AnomalyType
    subjects: Sequence[str] = ()
    """The names of what is wrong. If this is empty, the tables of `rows` are meant."""
    facts: Mapping[str, object] = {}
    """The values for further placeholders in the title of the `type`."""
    rows: Mismatch = Mismatch([], [])
    """The changes that only the trial has, and the changes that only the `ending` has."""
    ending: Ending = Ending.NO_FAULT
    expected: Sequence[Change] = ()
    """All changes of the `ending` with which the rows were compared."""
    actual: Sequence[Change] = ()
    """All changes of the trial, if they were compared with `expected` as a whole."""
    other_endings: Sequence[EndingDiff] = ()
    """How the trial differs from other endings that are just as plausible. A report shows these differences too."""
    column: str = ""
    """The wrong column, if a comparison of the `rows` would not show it.

    For example, two invoices have the same "number", which is not compared because it differs in every run.
    """
    cell: tuple[Change, str] | None = None
    """The row and the column of a value that the title quotes."""
    details: Sequence[str] = ()
    doubt: str = ""
    """Why the evidence is not conclusive."""

    def names(self, comparison: DataComparison) -> list[str]:
        """Return the tables and columns that differ, as `[expect]` names them."""
        if self.column:
            return [name_of(self.rows.surplus[0], self.column)]
        mismatches = self.rows, *(diff.wrong for diff in self.other_endings)
        return sorted({name for rows in mismatches for name in differing_names(rows, comparison)})
