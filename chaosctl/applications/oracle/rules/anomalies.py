"""What does an invariant return if a trial violates it? An `Anomaly`, which has the evidence but no wording yet."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from chaosctl.applications.oracle.rules.endings import Ending
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.comparison import Mismatch

SymptomKind = Literal[
    "harms others",
    "stuck",
    "in doubt",
    "race",
    "doubled",
    "lost",
    "stays wrong",
    "not undone",
    "unfinished",
    "scenario fails",
    "half done",
    "deadlock",
    "refused",
    "hangs",
    # Questions.
    "bookkeeping",
    "touches others",
    "undone",
    "extra",
    "instead",
    "differs",
    "varies more",
    "other trait",
    "claims work",
    "denies work",
    "succeeds twice",
    "same answer",
    "other answer",
]
"""What can go wrong, the worst first. Work is "half done" and not "lost" if its attempt got no success."""


@dataclass(frozen=True, eq=False)
class AnomalyType:
    """One way to violate an invariant, with the sentences for the report.

    A sentence may name the `facts` of its anomaly, and these, which `wording/symptoms.py` fills in:

        {request}       POST /pay
        {sent}          POST /pay, sent again after an error
        {gave_up}       it gave up, or after a success: one attempt looks aborted
        {statuses}      500 and 201
        {subjects}      orders, stock
        {difference}    stock.count fell by 2. Without a fault, it falls by 1.
        {cell_value}    "trying", from the anomaly's `cell`
    """

    kind: SymptomKind
    title: str
    question: str = ""
    """What the user is asked, if the recording cannot tell whether this is a bug."""


class Anomaly(NamedTuple):
    """The violation of an invariant in one trial."""

    type: AnomalyType
    subjects: Sequence[str] = ()
    """What is wrong, unless that is the tables of `rows`."""
    facts: Mapping[str, object] = {}
    rows: Mismatch = Mismatch([], [])
    ending: Ending = Ending.NO_FAULT
    expected: Sequence[Change] = ()
    """All changes of the `ending` with which the rows were compared."""
    cell: tuple[Change, str] | None = None
    """The row and the path of a value that the title quotes."""
    details: Sequence[str] = ()
    doubt: str = ""
    """Why the evidence is not conclusive."""
