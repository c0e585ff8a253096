"""Groups the differences that the user must review, so that no table or column is asked about twice.

Each such difference has `choices`: alternative lists of tables and columns, any of which would explain it if it were
ignored (`rules/review.py`). Each round asks about one choice of one trial, and groups the trials that this settles:

    trial    choices                               settled in
    A        [["jobs.tries"]]                      round 1, which asks about jobs.tries
    B        [["jobs.tries", "users.balance"]]     round 2, which asks only about users.balance

A trial is *settled* once all names of one of its choices have been asked about.
"""

from collections import Counter
from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

from chaosctl.applications.oracle.verdict.causes import Suspect
from chaosctl.applications.oracle.verdict.grouping import rank_of
from chaosctl.applications.reference.names import is_inside, outermost


class ReviewGroup(NamedTuple):
    """The trials, of any requests, whose differences the user can settle with one answer."""

    ignore: list[str]
    """The names to add to `expect.ignore` if the difference is harmless, from one choice of the first suspect."""
    matters: list[str]
    """The names to add to `expect.matters` otherwise.

    They cover all choices of the first suspect, because its trial fails only if no choice can be ignored.
    """
    suspects: list[Suspect]


def group_reviews(suspects: Iterable[Suspect]) -> list[ReviewGroup]:
    """Return a group for each round, out of the suspects that have a difference to review.

    Each round begins with the plainest suspect, which has the fewest choices and names. The counter and the balance
    above thus get separate groups, so that nobody ignores both with one line.
    """
    left = sorted((each for each in suspects if each.symptom.is_to_review), key=rank_of)
    groups: list[ReviewGroup] = []
    asked: list[str] = []

    def plainness(suspect: Suspect) -> tuple[int, int, bool]:
        likeliest = _open_choices(suspect, asked)[0]
        return len(suspect.symptom.choices), len(likeliest), suspect.is_cut_short

    while left:
        first = min(left, key=plainness)
        choices = _open_choices(first, asked)
        commonest = _commonest_choice(choices, left)
        asked += commonest

        settled = [first]
        unsettled = []
        for suspect in left:
            is_settled = any(not open_names for open_names in _open_choices(suspect, asked))
            if not is_settled:
                unsettled.append(suspect)
            elif suspect is not first:
                settled.append(suspect)
        groups.append(ReviewGroup(ignore=commonest, matters=outermost(chain(*choices)), suspects=settled))
        left = unsettled
    return groups


def _open_choices(suspect: Suspect, asked: list[str]) -> list[list[str]]:
    """Return the choices of a suspect without the names that were already asked about, the likeliest first.

    A choice is likelier if some of its names were already asked about. For example, a column that differs together with
    a known counter is a likelier explanation than a balance that differs only in this trial.
    """
    partly_asked = []
    unasked = []
    for names in suspect.symptom.choices:
        open_names = [name for name in names if not is_inside(name, asked)]
        if len(open_names) < len(names):
            partly_asked.append(open_names)
        else:
            unasked.append(open_names)
    return partly_asked + unasked


def _commonest_choice(choices: list[list[str]], suspects: list[Suspect]) -> list[str]:
    """Return the choice whose rarest name occurs most often among these suspects."""
    counts: Counter[str] = Counter()
    for suspect in suspects:
        for names in suspect.symptom.choices:
            counts.update(names)
    return max(choices, key=lambda names: min(counts[name] for name in names))
