"""Plan the trials for an application, run them all in one run, and note what they leave untested.

A trial that goes wrong is only a *suspect*: all trials share the servers, so an earlier one may be to blame, and the
search does not wait long for late work. `confirmation.py` later repeats it on new servers.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain, zip_longest
from statistics import mean
from typing import Protocol

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.trials import TrialRecord
from chaosctl.experiment.suggestions import join_names
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.plan import Plan
from chaosctl.runner.trials.client import CLIENTS_NAME, MessageKind, TrialClient
from chaosctl.runner.trials.driver import Trials
from chaosctl.runner.trials.samples import MAX_OUTCOME_ATTEMPTS, SAMPLE_COUNT, Sampler
from chaosctl.runner.trials.walk import Diverged, Sample, Target
from chaosctl.search.application.candidates import Candidate, Candidates
from chaosctl.search.application.sites import Site, find_sites, messages_with_own_id
from chaosctl.search.explore import ExploreOptions
from chaosctl.services.traffic.labels import asked_label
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
        await self._make_plan(runner)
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
        self._note_measures(runner)

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for everything that should have been tested and was not. Any gap prevents a pass."""
        if not self.candidates:
            yield "No trial was run."
        if untried := len(self.candidates) - len(self.trials):
            yield f"{count_text(untried, 'trial')} did not run, because {self._why_stopped}."
        yield from self._gaps

        covered = {_required_test(candidate) for candidate, trial in self.trials.items() if not trial.missed}
        for candidate, trial in self.trials.items():
            if (test := _required_test(candidate)) and test not in covered:
                covered.add(test)  # One sentence is enough for all its trials.
                yield f"A trial did not happen: {candidate}. The reason: {trial.missed}."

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

    async def _make_plan(self, runner: Trials) -> None:
        sampler = runner.sampler
        by_target = []
        for target in self._selected_targets(sampler):
            sites = await self._find_sites(sampler, target)
            if any(site.commits for site in sites) or any(sampler.measures(target)) or target.scenario.operation:
                by_target.append(Candidates(target, sites, self._plan, runner.may_send_again(target)))

        faults: list[list[Candidate]] = []
        known_requests = set()
        for each in by_target:
            # A scenario may send the same request in several steps. Only what comes together with it differs then.
            request = each.target.label, frozenset(site.message for site in each.sites)
            if request in known_requests:
                faults.append([race for race in each.races() if ("race", "together") in race.keys])
            else:
                faults.append([*each.faults(), *each.races()])
            known_requests.add(request)
        short_plan = _in_turns(faults)
        short_plan += self._minimum_trials(by_target, short_plan, runner.client)
        everything = _in_turns([list(each.everything(self._options.max_occurrences)) for each in by_target])

        short_plan = _kinds_in_turns(short_plan)
        _add_outages(short_plan, by_target, runner.client)
        rest = _kinds_in_turns([candidate for candidate in dict.fromkeys(everything) if candidate not in short_plan])
        self.candidates = short_plan + rest if self._options.is_thorough else short_plan
        if rest and not self._options.is_thorough:
            self.notes.append(f"--thorough adds {len(rest)} trials: each kind of fault at every message.")

    def _selected_targets(self, sampler: Sampler) -> list[Target]:
        targets = sampler.targets()
        selected = [] if self._options.only else targets
        for text in self._options.only:
            # A whole name selects only itself, although a longer one may contain it.
            matches = [each for each in targets if text in (each.name, each.label)]
            matches = matches or [each for each in targets if text.lower() in each.name.lower()]
            if not matches:
                names = join_names([target.name for target in targets])
                raise BadInput(f'--only: no request has "{text}" in its name. Valid: {names}.')
            selected += [target for target in matches if target not in selected]
        self._note("Requests that --only leaves out", [target.name for target in targets if target not in selected])
        return selected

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
            for site in find_sites([_messages_of(target, sample) for sample in samples], sampler.client):
                sites.setdefault((site.message, site.nth), site)
            self._gaps += _unreachable_writes(target, samples, sites.values(), sampler.client)
        return list(sites.values())

    def _minimum_trials(
        self, by_target: list[Candidates], plan: list[Candidate], client: TrialClient
    ) -> list[Candidate]:
        """Return the trials to add to `plan`, so that every link is reset and every service crashes at least once."""
        if not by_target:
            return []
        system = self._plan.experiment.system
        reset_links = {each.site.group[:2] for each in plan if each.kind == "reset" and each.site}
        more: list[Candidate | None] = []
        for link in sorted(link for link in client.links if not system.services[link[0]].stub):
            if link not in reset_links:
                more.append(by_target[-1].reset_of_link(*link))
            if client.is_server(link[1]):
                more.append(next(filter(None, (each.burst_at(*link) for each in by_target)), None))

        crashed = {candidate.crash_target for candidate in plan}
        # A server that hands work on may lose it, so a request with such work comes first.
        async_first = sorted(by_target, key=lambda each: not each.target.is_async)
        for service in sorted(system.replicas(), key=client.is_server):
            if service not in crashed and not (system.services[service].stub or system.services[service].leave_out):
                crashes = filter(None, (each.crash_of(service) for each in async_first))
                more.append(next(crashes, by_target[-1].crash_at_start(service)))
        return [candidate for candidate in more if candidate]

    # What is not compared.

    def _note_measures(self, runner: Trials) -> None:
        sampler = runner.sampler
        tested = [
            target for target in sampler.targets() if any(target.name == each.request for each in self.candidates)
        ]
        measures = [sampler.measures(target) for target in tested]
        unseen = [
            target.name
            for target, (compared, _) in zip(tested, measures, strict=True)
            if not compared and target.scenario.operation not in runner.application.contracts
        ]
        if tested and len(unseen) == len(tested):
            self._gaps.append(
                "No request changes a table or calls a stub. Say in [expect.effects] what they must cause."
            )
        else:
            self._note("Requests that change no table and call no stub", unseen)
        # Most unstable values are IDs and times, which nobody would expect to be compared.
        unstable = {str(each) for _, others in measures for each in others if each.kind != "values"}
        self._note("Changes that differ even without a fault", unstable)
        services = self._plan.experiment.system.services
        self._note("Services with leave_out", [name for name, service in services.items() if service.leave_out])
        self._note("Tables that are too large", runner.watcher.too_large)

    def _note(self, heading: str, names: Iterable[str]) -> None:
        if listed := sorted(names):
            more = f", and {len(listed) - MAX_NAMED} more" if len(listed) > MAX_NAMED else ""
            self.notes.append(f"{heading}: {', '.join(listed[:MAX_NAMED])}{more}.")


def _required_test(candidate: Candidate) -> tuple[str, object] | None:
    """Return the request of a trial with its kind of race or of commit. A pass needs one trial of each such pair.

    Other trials give None. They may be missed, for example because a cache has answered the read.
    """
    if race := dict(candidate.keys).get("race"):
        return candidate.request, race
    if candidate.site and candidate.site.commits:
        return candidate.request, candidate.site.group
    return None


def _messages_of(target: Target, sample: Sample) -> list[LabelledMessage]:
    """Return the messages at which a fault can change the result. Work that no trial can see is left out."""
    answered_ns = sample.answers[0].row.time
    return [message for message in sample.messages if target.is_async or message.time_ns <= answered_ns]


def _unreachable_writes(target: Target, samples: list[Sample], sites: Iterable[Site], client: TrialClient) -> list[str]:
    """Return a gap for each link on which the request always commits with its ID something that no fault can aim at."""
    groups = {site.group for site in sites}
    unreachable = []
    for sample in samples:
        # If a late write never has the same label, the request does not even seem to have work in the background.
        unstable = [message for message in sample.messages if client.kind_of(message) not in target.commits]
        messages = messages_with_own_id([*_messages_of(target, sample), *unstable])
        commits = [message for message in messages if message.commits and not message.is_answer]
        kinds = (client.kind_of(message) for message in commits)
        unreachable.append(
            {kind[:2]: kind for kind in kinds if kind._replace(label=asked_label(kind.label)) not in groups}
        )
    return [
        f"No fault can aim at a write of {target.name}, because its label is never the same: {kind}."
        for link, kind in unreachable[-1].items()
        if all(link in others for others in unreachable) and link[0] != CLIENTS_NAME
    ]


def _add_outages(plan: list[Candidate], by_target: list[Candidates], client: TrialClient) -> None:
    """Insert an outage of each server at which a program waits for work. Only such a program can give up for good.

    Some do so only if they are idle, and only at their first reconnection, as in celery#8030. So the outage precedes
    every trial that breaks such a link. It comes no earlier, because it takes longer than a dozen others.
    """
    waiting = {(kind.source, kind.dest) for kind in client.background_kinds}
    waiting.update((site.message.dest, site.message.source) for each in by_target for site in each.deliveries)
    for server in sorted({server for _, server in waiting if client.is_server(server)} if by_target else ()):
        links = [link for link in waiting if link[1] == server]
        position = next((number for number, each in enumerate(plan) if any(map(each.breaks, links))), len(plan))
        request = max(by_target, key=lambda each: each.target.is_async)
        plan.insert(position, request.crash_at_start(server, is_outage=True))


def _in_turns(lists: list[list[Candidate]]) -> list[Candidate]:
    return [candidate for turn in zip_longest(*lists) for candidate in turn if candidate]


def _kinds_in_turns(candidates: list[Candidate]) -> list[Candidate]:
    """Let the kinds of trials take turns, so that a search that is cut short has tried each."""
    by_kind: defaultdict[str, list[Candidate]] = defaultdict(list)
    for candidate in dict.fromkeys(candidates):
        by_kind[candidate.kind].append(candidate)
    return _in_turns(list(by_kind.values()))
