"""Run all trials of an application in one run, and note what they leave untested.

A trial that goes wrong is only a *suspect*: all trials share the servers, so an earlier one may be to blame, and the
search does not wait long for late work. `confirmation.py` later repeats it on new servers.

A `Target` is one request of the user's scenario, such as `POST /orders`. Its *measures* are what it changes, such as
the number of rows in a table. What stays untested is either a *gap*, which prevents a pass, or only a *note*.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain
from statistics import mean
from typing import Protocol

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.trials import TrialRecord
from chaosctl.experiment.suggestions import join_names
from chaosctl.runner.plan import Plan
from chaosctl.runner.trials.client import MessageKind
from chaosctl.runner.trials.driver import Trials
from chaosctl.runner.trials.samples import MAX_OUTCOME_ATTEMPTS, SAMPLE_COUNT, Sampler
from chaosctl.runner.trials.walk import Diverged, Target
from chaosctl.search.application.candidates import Candidate, RequestTrials
from chaosctl.search.application.sites import Site, find_sites, unreachable_writes
from chaosctl.search.application.trial_plan import default_plan, thorough_additions
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S

LOG_INTERVAL_NS = 20 * NS_PER_S
"""Progress is printed this often, for logs without a terminal."""

ENOUGH_MINUTES = 5
"""A default search that has several suspects ends after this time."""

MAX_NAMED = 4
"""How many names a note lists."""


class Progress(Protocol):
    """Tells the user how far the search is."""

    def show(self, text: str) -> None:
        """Replace the status line."""

    def say(self, text: str) -> None:
        """Print a line that stays."""


class FaultSearch:
    """The state of a search. It stays valid if `run` is cancelled."""

    def __init__(self, plan: Plan, options: ExploreOptions, progress: Progress) -> None:
        self.candidates: list[Candidate] = []
        self.trials: dict[Candidate, TrialRecord] = {}
        """Those that have ended, in their order."""
        self.notes: list[str] = []
        """Sentences on what is left out by design. Unlike gaps, they do not prevent a pass."""
        self.first_suspect_ns: int | None = None
        self._plan = plan
        self._options = options
        self._progress = progress
        self._gaps: list[str] = []
        self._durations_ns: defaultdict[str, list[int]] = defaultdict(list)
        self._why_stopped = "the search was interrupted"

    async def run(self, runner: Trials) -> None:
        """Plan the trials, and run them one by one. Raises BadInput if `--only` fits no request."""
        runner.is_patient = False
        runner.say = self._progress.say
        self.candidates = await self._choose_candidates(runner)
        requests = count_text(len({candidate.request for candidate in self.candidates}), "request")
        self._progress.say(f"Running {count_text(len(self.candidates), 'trial')} for {requests}.")
        logged_ns = runner.clock.now_ns()
        for candidate in self.candidates:
            if why := self._reason_to_stop(runner):
                self._why_stopped = why
                break
            start_ns = runner.clock.now_ns()
            if start_ns - logged_ns >= LOG_INTERVAL_NS:
                logged_ns = start_ns
                self._progress.say(self._status(candidate))
            else:
                self._progress.show(self._status(candidate))

            self.trials[candidate] = await runner.run_trial(candidate.as_fault())
            self._durations_ns[candidate.kind].append(runner.clock.now_ns() - start_ns)
            if self.trials[candidate].symptom and self.first_suspect_ns is None:
                self.first_suspect_ns = runner.clock.now_ns()
                self._progress.say(self._status(None))
        self._note_what_is_not_compared(runner)

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for everything that should have been tested and was not. Any gap prevents a pass."""
        if not self.candidates:
            yield "No trial was run."
        if untried := len(self.candidates) - len(self.trials):
            yield f"{count_text(untried, 'trial')} did not run, because {self._why_stopped}."
        yield from self._gaps

        covered = {candidate.required_test for candidate, trial in self.trials.items() if not trial.missed}
        for candidate, trial in self.trials.items():
            if (test := candidate.required_test) and test not in covered:
                covered.add(test)  # One sentence is enough for all its trials.
                yield f"A trial did not happen: {candidate}. The reason: {trial.missed}."

    def remarks(self) -> list[str]:
        """Return a sentence for each thing that was unusual but allowed, with the requests that showed it."""
        requests: defaultdict[str, list[str]] = defaultdict(list)
        for candidate, trial in self.trials.items():
            if trial.remark and not trial.symptom and candidate.request not in requests[trial.remark]:
                requests[trial.remark].append(candidate.request)
        return [f"{', '.join(names)}: {remark}." for remark, names in requests.items()]

    def _reason_to_stop(self, runner: Trials) -> str | None:
        if runner.is_broken:
            return "even a restart did not repair the application"
        if len(self.trials) == self._options.limit:
            return "--limit was reached"
        if self._options.seconds is not None and runner.clock.now_ns() >= self._options.seconds * NS_PER_S:
            return "--time was over"
        # The verdict hardly depends on the rest by now. But accepted findings must not keep a search from passing.
        is_default = self._options.seconds is None and not self._options.is_thorough
        is_long = runner.clock.now_ns() >= ENOUGH_MINUTES * 60 * NS_PER_S
        suspects = sum(trial.symptom is not None and not trial.symptom.doubt for trial in self.trials.values())
        if is_default and is_long and suspects > 1 and not self._plan.experiment.expect.accept:
            return f"there were suspects after {ENOUGH_MINUTES} min. Go on with --only, or with --time 1h"
        return None

    def _status(self, candidate: Candidate | None) -> str:
        """Return a line such as "12 of 80 trials, 1 suspect, about 40 s left: reset at ..."."""
        parts = [f"{len(self.trials)} of {len(self.candidates)} trials"]
        if suspects := sum(trial.symptom is not None for trial in self.trials.values()):
            parts.append(count_text(suspects, "suspect"))
        if all_durations := list(chain(*self._durations_ns.values())):
            remaining = self.candidates[len(self.trials) : self._options.limit]
            left_s = sum(mean(self._durations_ns.get(each.kind) or all_durations) for each in remaining) / NS_PER_S
            parts.append(f"about {left_s:.0f} s left" if left_s < 100 else f"about {left_s / 60:.0f} min left")
        return printable(", ".join(parts) + (f": {candidate}" if candidate else "."))

    # Planning.

    async def _choose_candidates(self, runner: Trials) -> list[Candidate]:
        sampler = runner.sampler
        requests = []
        targets = sampler.targets()
        selected = _select(targets, self._options.only) if self._options.only else targets
        self._note("Requests that --only leaves out", [target.name for target in targets if target not in selected])
        for target in selected:
            sites = await self._find_sites(sampler, target)
            changes_something = any(site.commits for site in sites) or any(sampler.measures(target))
            if changes_something or target.scenario.operation:
                requests.append(RequestTrials(target, sites, self._plan, may_send_twice=runner.may_send_again(target)))

        usual = default_plan(requests, runner.client)
        further = thorough_additions(requests, usual, self._options.max_occurrences)
        if self._options.is_thorough:
            return usual + further
        if further:
            self.notes.append(f"--thorough adds {len(further)} trials: each kind of fault at every message.")
        return usual

    async def _find_sites(self, sampler: Sampler, target: Target) -> list[Site]:
        """Return the sites of a request, for each way in which it can end.

        For example, an order may end as paid or as refunded. Only the second has the messages of the refund. If we
        mixed the two, those messages would not be in every sample, and would get no faults.
        """
        try:
            usual_samples = list(await sampler.require(target, "once"))
            by_outcome = await sampler.sample_outcomes(target)
        except Diverged as error:
            self._gaps.append(f"{target.name} got no trial, because {error}.")
            return []
        for outcome, samples in by_outcome.items():
            if len(samples) < SAMPLE_COUNT:
                self.notes.append(
                    f'The outcome "{outcome}" of {target.name}, which {len(samples)} of {MAX_OUTCOME_ATTEMPTS} '
                    "requests had without a fault. To test its messages, let an operation cause it."
                )

        sites: dict[tuple[MessageKind, int], Site] = {}
        for samples in [each for each in by_outcome.values() if len(each) >= SAMPLE_COUNT] or [usual_samples]:
            for site in find_sites(target, samples, sampler.client):
                sites.setdefault((site.message, site.nth), site)
            self._gaps += unreachable_writes(target, samples, sites.values(), sampler.client)
        return list(sites.values())

    # Notes.

    def _note_what_is_not_compared(self, runner: Trials) -> None:
        sampler = runner.sampler
        requests = {candidate.request for candidate in self.candidates}
        tested = [target for target in sampler.targets() if target.name in requests]
        unseen = []
        unstable: set[str] = set()
        for target in tested:
            compared, others = sampler.measures(target)
            if not compared and target.scenario.operation not in runner.application.contracts:
                unseen.append(target.name)
            # Most unstable values are IDs and times, which nobody would expect to be compared.
            unstable.update(str(measure) for measure in others if measure.kind != "values")

        if tested and len(unseen) == len(tested):
            self._gaps.append(
                "No request changes a table or calls a stub. Say in [expect.effects] what they must cause."
            )
        else:
            self._note("Requests that change no table and call no stub", unseen)
        self._note("Changes that differ even without a fault", unstable)
        services = self._plan.experiment.system.services
        self._note("Services with leave_out", [name for name, service in services.items() if service.leave_out])
        self._note("Tables that are too large", runner.watcher.too_large)

    def _note(self, heading: str, names: Iterable[str]) -> None:
        if listed := sorted(names):
            more = f", and {len(listed) - MAX_NAMED} more" if len(listed) > MAX_NAMED else ""
            self.notes.append(f"{heading}: {', '.join(listed[:MAX_NAMED])}{more}.")


def _select(targets: list[Target], names: Iterable[str]) -> list[Target]:
    """Return what `--only` names. A whole name selects only itself, although a longer one may contain it."""
    selected: list[Target] = []
    for text in names:
        matches = [each for each in targets if text in (each.name, each.label)]
        matches = matches or [each for each in targets if text.lower() in each.name.lower()]
        if not matches:
            valid = join_names([target.name for target in targets])
            raise BadInput(f'--only: no request has "{text}" in its name. Valid: {valid}.')
        selected += [target for target in matches if target not in selected]
    return selected
