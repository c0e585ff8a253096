"""Which trials show the same bug? One bug should be one finding, however many faults bring it out.

A trial that went wrong is a *suspect*, and suspects are grouped by their likely cause. In doubt they stay apart,
because a second finding costs only a repetition, whereas nobody sees a bug that hides in the finding of another.

A cause has a name, and after a colon its *subjects*: the tables, stubs or effects that are wrong. Each suspect also has
a *key*, with which the user can accept it in `[expect.accept]`. A key is narrower than a cause: it covers one kind of
symptom for one request in the columns that it names, or one link on which a program is stuck.

    cause                                      key
    POST /pay, race: revenue                   POST /pay, race: revenue.total
    missing: receipts                          POST /pay, lost: receipts
    POST /pay, half done: receipts             POST /pay, half done: orders, receipts
    lost in a crash of broker: receipts        POST /pay, lost in a crash of broker: receipts
    stuck after reset between worker and db    the same

A *symptom* is one thing that is wrong after a trial. It has `leftovers` if it asks the user about the rows of an
aborted request. It has `choices` if it is a *difference to review*: the user has not said whether that data matters.

`suspect_of` names the cause and the key, `group_by_cause` forms the findings, and `group_reviews` the questions.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from typing import NamedTuple, get_args

import msgspec
from msgspec.structs import replace

from chaosctl.applications.experiment.trials import FailoverTrial, HalfOpenTrial, TrialTable
from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.rules.anomalies import SymptomKind
from chaosctl.applications.oracle.rules.harm import DataHarm
from chaosctl.applications.oracle.wording.remedies import remedy_for
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.trials import Trial, WarmUp, route_of
from chaosctl.applications.reference.names import is_inside, outermost
from chaosctl.experiment.values import toml_text
from chaosctl.services.experiment.validation.effects import MISSING_REASON

_SHARED_CAUSES: dict[SymptomKind, str] = {
    "lost": "missing",
    "hangs": "no timeout",
    "touches others": "touches others",
    "varies more": "varies more",
}
"""The name of the cause for each kind of symptom that often comes from shared code, such as a feed or a log.

These causes name no request, so that the trials of several requests can form one finding.
"""


class Cause(msgspec.Struct, frozen=True):
    """What the trials of one bug probably share. A key has the same form, with only `name` and `subjects`."""

    name: str
    subjects: frozenset[str] = frozenset()
    places: frozenset[tuple[str, bool]] = frozenset()
    """The columns or kinds of rows that are wrong, each with whether there is too little of it."""
    worker: str = ""
    """The worker at which the fault made work get lost, or "".

    This keeps a bug in the worker apart from a bug that loses the same work on its way to the worker.
    """

    def __str__(self) -> str:
        return f"{self.name}: {', '.join(sorted(self.subjects))}" if self.subjects else self.name

    def accepted_as(self, accept: Iterable[str]) -> str | None:
        """Return the entry of `accept` that covers this key. It must name all subjects, to hide no new damage."""
        for key in accept:
            name, _colon, subjects = key.rpartition(": ")
            names_all_subjects = self.subjects <= set(subjects.split(", "))
            if key == str(self) or (name == self.name and names_all_subjects):
                return key
        return None


class Suspect(msgspec.Struct, frozen=True, kw_only=True):
    """A trial that went wrong."""

    name: str
    request: str
    fault: TrialTable
    symptom: Symptom
    cause: Cause
    key: Cause
    """What a line of `[expect.accept]` must name."""
    remedy: str = ""
    is_cut_short: bool = False
    """Whether the trial waited only briefly, because an earlier trial had waited for the same thing in vain."""
    run: int = 0
    position: int = 0
    """The position of the trial in its run. `run` is the number of that run in the search."""


def open_suspects(judgement: Judgement, warm_up: WarmUp, accept: Collection[str]) -> list[Suspect]:
    """Return a suspect for the trial's first symptom that is not accepted, so that accepted symptoms hide nothing.

    If that symptom is a difference to review, the next symptom gets a suspect too. Otherwise it would surprise the user
    after they have settled the review.
    """
    suspects = []
    for symptom in judgement.symptoms:
        suspect = suspect_of(judgement.trial, symptom, warm_up)
        if not suspect.key.accepted_as(accept):
            suspects.append(suspect)
            if not symptom.choices:
                break
    return suspects


def suspect_of(trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Suspect:
    """Return a trial that went wrong, with the cause, the key and the remedy for one of its symptoms.

    Normally, the cause and the key both name the request and the kind of the symptom. A loss in the crash of a server
    is blamed on that server instead, and the key of an abort lists what the abort has left.
    """
    target = trial.fault.failed_service
    request = " and ".join(sorted({route_of(name) for name in trial.requests}))
    subjects = frozenset(symptom.subjects)

    is_lost_by_server = warm_up.role_of(target) == "server" and symptom.kind in ("harms others", "lost")
    if is_lost_by_server:
        if why_it_forgets := warm_up.services[target].why_it_forgets:
            subjects = frozenset()  # A server that is not durable may lose anything.
            symptom = replace(symptom, details=[why_it_forgets, *symptom.details])
        cause = Cause(f"lost in a crash of {target}", subjects)
        key = Cause(f"{request}, {cause.name}", subjects)
    elif symptom.leftovers:
        cause = Cause(f"{route_of(trial.requests[0])}, undone")
        key = Cause(f"{request}, undone with {symptom.leftovers}")
    elif special := _special_cause(request, trial, symptom, warm_up):
        cause = key = special
    else:
        cause = key = Cause(f"{request}, {symptom.kind}", subjects)
        if symptom.kind == "in doubt":  # An open two-phase commit. One recovery job serves all of them.
            cause = Cause(symptom.kind)
        elif symptom.kind in _SHARED_CAUSES:
            cause = Cause(_SHARED_CAUSES[symptom.kind], subjects)
    # Narrow the key from tables to columns: "revenue" becomes "revenue.total". A key without subjects, such as that of
    # a stuck program, stays as it is. But the key for a server that may lose anything must name what was lost.
    if symptom.names and (key.subjects or is_lost_by_server):
        key = Cause(key.name, frozenset(symptom.names))
    return Suspect(
        name=trial.name,
        request=request,
        fault=trial.fault,
        symptom=symptom,
        cause=_narrowed(cause, trial, symptom, warm_up),
        key=key,
        remedy=remedy_for(symptom, trial, warm_up),
        is_cut_short=trial.is_cut_short,
    )


def _special_cause(request: str, trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Cause | None:
    """Return the cause of a symptom whose kind and subjects would not tell two bugs apart, and otherwise None."""
    if symptom.kind == "stuck":
        fault = "resets" if trial.fault.is_burst else trial.fault.injected().kind
        target = trial.fault.failed_service
        where = f" of {target}" if target else _link_text(trial, warm_up)
        return Cause(f"stuck after {fault}{where}")
    if symptom.kind == "scenario fails":
        trigger = "race" if trial.race else f"fault{_link_text(trial, warm_up)}"
        return Cause(f"{request}, scenario fails after a {trigger}")
    # A race that needs a long stall gets a cause of its own. A user may accept that risk, and must still learn of a
    # race that happens without a stall.
    if symptom.kind == "race" and trial.hold.expired_lock:
        return Cause(f"{request}, expired lock", frozenset(symptom.subjects))
    if symptom.kind in ("doubled", "race") and trial.has_stalled_leader:
        return Cause(f"{request}, stale leader", frozenset(symptom.subjects))
    return None


def _narrowed(cause: Cause, trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Cause:
    """Return the cause with its `places` and its `worker`, which tell two bugs in the same tables apart."""
    # Only wrong data of the request itself has a `harm`.
    if not (symptom.harm and cause.subjects):
        return cause
    places = frozenset((line.name, line.trend == "less") for line in symptom.differences)
    # Doubled work has no worker: its bug lies where the repeat is not recognised, whichever program has sent it.
    worker = _worker_at_fault(trial, warm_up) if symptom.kind == "lost" else ""
    return replace(cause, places=places, worker=worker)


def _worker_at_fault(trial: Trial, warm_up: WarmUp) -> str:
    """Return the worker whose message the fault has hit, or "". A program that others call does not count."""
    called = {callee for _caller, callee in warm_up.links}
    for service in trial.fault.link:
        if warm_up.role_of(service) == "worker" and service not in called:
            return service
    return ""


def _link_text(trial: Trial, warm_up: WarmUp) -> str:
    """Return " between api and db", with the program first whichever way the message went, or ""."""
    services = trial.fault.link
    if not all(services):
        return ""
    first, second = sorted(services, key=lambda name: (warm_up.role_of(name) in ("server", "stub"), name))
    return f" between {first} and {second}"


def keys_of(group: Iterable[Suspect]) -> list[str]:
    """Return the fewest keys that accept all these suspects."""
    subjects: defaultdict[str, frozenset[str]] = defaultdict(frozenset)
    for suspect in group:
        subjects[suspect.key.name] |= suspect.key.subjects
    return [str(Cause(name, subjects[name])) for name in subjects]


def accept_line(key: str) -> str:
    """Return the line of TOML that accepts a key, once the user has filled in the reason."""
    return f"{toml_text(key)} = {toml_text(MISSING_REASON)}"


def answer_line(key: str, names: Iterable[str]) -> str:
    """Return the line of `[expect]` that gives these tables and columns to `ignore` or to `matters`."""
    return f"{key} = [{', '.join(map(toml_text, dict.fromkeys(names)))}]"


def group_by_cause(suspects: Iterable[Suspect]) -> dict[Cause, list[Suspect]]:
    """Return the suspects by cause. The worst group comes first, and in each group the worst suspect."""
    by_cause: defaultdict[Cause, list[Suspect]] = defaultdict(list)
    for suspect in _blame_resets_first(list(suspects)):
        by_cause[suspect.cause].append(suspect)

    groups: dict[Cause, list[Suspect]] = {}
    for group in sorted(_merged(by_cause), key=_worst_rank):
        name = group[0].cause.name
        subjects = frozenset().union(*(suspect.cause.subjects for suspect in group))
        cause = Cause(name, subjects)
        number = 1
        while cause in groups:  # Groups that differ only in their places or their worker still need two names.
            number += 1
            cause = Cause(f"{name} ({number})", subjects)
        groups[cause] = sorted(group, key=_rank_in_group)
    return groups


def join_aborts(groups: dict[Cause, list[Suspect]]) -> dict[Cause, list[Suspect]]:
    """Return the groups with all questions about aborts merged into one group. Each abort keeps its own key."""
    joined: defaultdict[Cause, list[Suspect]] = defaultdict(list)
    for cause, group in groups.items():
        for suspect in group:
            is_abort = suspect.symptom.is_question and suspect.symptom.leftovers
            joined[Cause("undone") if is_abort else cause].append(suspect)
    return joined


class ReviewGroup(NamedTuple):
    """The trials, of any requests, whose differences the user can settle with one answer."""

    ignore: list[str]
    """The tables and columns to add to `expect.ignore` if the difference is harmless. The first suspect has them all.
    """
    matters: list[str]
    """The names to add to `expect.matters` otherwise.

    They cover all choices of the first suspect, because its trial fails only if no choice can be ignored.
    """
    suspects: list[Suspect]


def group_reviews(suspects: Iterable[Suspect]) -> list[ReviewGroup]:
    """Group the differences to review, so that the user is asked only once about each table or column.

    Each suspect has *choices*: alternative lists of names, any of which would explain its difference if it were ignored
    (`rules/review.py`). Each round asks about one choice of one suspect, and groups the suspects that this settles.

    We begin with the *plainest* suspect, which has the fewest choices and names. A counter that differs in all trials
    then gets a group of its own, and a balance that differs beside it in a few trials gets another group, so that
    nobody ignores both with one line.

    For example:

        trial    choices                               settled in
        A        [["jobs.tries"]]                      round 1, which asks about jobs.tries
        B        [["jobs.tries", "users.balance"]]     round 2, which asks only about users.balance
    """
    left = sorted((each for each in suspects if each.symptom.choices), key=_rank_in_group)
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
            if all(_open_choices(suspect, asked)):  # Each of its choices still has a name to ask about.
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


def _merged(by_cause: dict[Cause, list[Suspect]]) -> list[list[Suspect]]:
    """Return the suspects in groups, where a cause joins a cause with wider damage if both are probably one bug.

    If one fault loses an order and its receipt, and a later fault only the receipt, "missing: receipts" joins "missing:
    orders, receipts".
    """
    # The widest damage comes first, so that the order of the trials makes no difference.
    widest_first = sorted(by_cause, key=lambda cause: (-len(cause.subjects), _worst_rank(by_cause[cause])))
    groups: list[list[Suspect]] = []
    for cause in widest_first:
        for group in groups:
            if _are_one_bug(group, by_cause[cause]):
                group.extend(by_cause[cause])
                break
        else:
            groups.append(by_cause[cause])
    return groups


def _are_one_bug(group: list[Suspect], others: list[Suspect]) -> bool:
    """Return whether the others, which have one cause, show a part of the damage of each suspect in the group."""
    widest, cause = group[0].cause, others[0].cause
    if widest.name != cause.name or widest.worker != cause.worker:
        return False
    requests = {suspect.request for suspect in group + others}
    if len(requests) > 1:
        return False  # A cause that shows in several requests is a bug of its own, in code that they share.
    if others[0].symptom.kind == "half done":
        return True  # The request is not atomic, wherever it breaks.
    return all(_is_part_of(cause, suspect.cause) for suspect in group)


def _is_part_of(cause: Cause, wider: Cause) -> bool:
    is_elsewhere = cause.places and wider.places and cause.places.isdisjoint(wider.places)
    return cause.subjects <= wider.subjects and not is_elsewhere


def _rank(suspect: Suspect) -> tuple[object, ...]:
    """Return a key that sorts proven before doubtful, then the worse harm first, and then the wider damage."""
    symptom = suspect.symptom
    worst_first = get_args(SymptomKind)
    kind_by_harm = "half done" if symptom.harm is DataHarm.NOT_ATOMIC else symptom.kind
    return (
        bool(symptom.doubt),
        worst_first.index(kind_by_harm),
        worst_first.index(symptom.kind),
        -len(symptom.subjects),
        -len(symptom.names),
        isinstance(suspect.fault, HalfOpenTrial),  # An ordinary fault makes the better example.
        suspect.name,  # This only makes the order stable.
    )


def _worst_rank(group: list[Suspect]) -> tuple[object, ...]:
    return min(_rank(suspect) for suspect in group)


def _rank_in_group(suspect: Suspect) -> tuple[object, ...]:
    """Return a key that puts a failover with an added race last, because a plain one is easier to understand."""
    is_combined = isinstance(suspect.fault, FailoverTrial) and suspect.fault.race is not None
    return bool(suspect.symptom.doubt), is_combined, _rank(suspect)


def _blame_resets_first(suspects: Sequence[Suspect]) -> list[Suspect]:
    """Give a crash the cause of a reset at the same message, if that reset lost the same work.

    A crash also loses the message that is held. If that alone does the damage, the server is not to blame.
    """

    def loss(suspect: Suspect) -> tuple[object, ...]:
        return suspect.request, suspect.fault.trigger, suspect.symptom.kind, *suspect.symptom.subjects

    resets = [each for each in suspects if each.fault.is_reset and each.symptom.kind == "lost"]
    causes = {loss(each): each.cause for each in resets if each.fault.trigger}
    return [replace(each, cause=causes.get(loss(each), each.cause)) for each in suspects]
