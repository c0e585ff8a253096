"""Join the trials of all requests into one list, in the order in which a search runs them.

`candidates.py` chooses trials for each request by itself. We add a reset for each link and a crash for each service
that has none. Servers also get a *burst*, a series of resets, and an *outage*, a crash from which they return late.
A search may be cut short, so the requests take turns, and so do the kinds of trials.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice, starmap, zip_longest

from chaosctl.runner.trials.client import TrialClient
from chaosctl.search.application.candidates import Candidate, RequestTrials
from chaosctl.search.application.sites import Link


def default_plan(requests: list[RequestTrials], client: TrialClient) -> list[Candidate]:
    """Return the trials of a search without `--thorough`, in their order."""
    if not requests:
        return []
    by_request = []
    known = set()
    for request in requests:
        # A scenario may send the same request in several steps. Only what comes together with it differs then.
        identity = request.target.label, frozenset(site.message for site in request.sites)
        if identity in known:
            by_request.append([trial for trial in request.races() if trial.race == "together"])
        else:
            by_request.append([*request.faults(), *request.races()])
        known.add(identity)

    plan = _in_turns(by_request)
    plan += [*_missing_resets(requests, plan, client), *_missing_crashes(requests, plan, client)]
    plan = _kinds_in_turns(plan)
    _insert_outages(plan, requests, client)
    return plan


def thorough_additions(requests: list[RequestTrials], plan: list[Candidate], max_occurrences: int) -> list[Candidate]:
    """Return the trials that `--thorough` runs after those of `plan`."""
    everything = _in_turns([list(request.everything(max_occurrences)) for request in requests])
    return _kinds_in_turns([trial for trial in everything if trial not in plan])


def _missing_resets(requests: list[RequestTrials], plan: list[Candidate], client: TrialClient) -> Iterator[Candidate]:
    """Yield a reset of each link that has none in `plan`, and a burst on each link to a server."""
    covered = {trial.site.connection for trial in plan if trial.kind == "reset" and trial.site}
    for link in sorted(starmap(Link, client.links)):
        if client.system.services[link.source].stub:
            continue
        if link not in covered:
            yield Candidate(requests[-1].target.name, "reset", site=None, link=link)
        if client.is_server(link.dest):
            yield from islice(filter(None, (request.burst_at(link) for request in requests)), 1)


def _missing_crashes(requests: list[RequestTrials], plan: list[Candidate], client: TrialClient) -> Iterator[Candidate]:
    """Yield a crash of each service that has none in `plan`."""
    covered = {trial.crash_target for trial in plan}
    # A server that hands work on may lose it, so a request with such work comes first.
    async_first = sorted(requests, key=lambda request: not request.target.is_async)
    for service in sorted(client.system.replicas(), key=client.is_server):
        table = client.system.services[service]
        if service not in covered and not (table.stub or table.leave_out):
            crashes = filter(None, (request.crash_of(service) for request in async_first))
            yield next(crashes, requests[-1].crash(service, site=None))


def _insert_outages(plan: list[Candidate], requests: list[RequestTrials], client: TrialClient) -> None:
    """Add an outage of each server at which a program waits for work. Only such a program can give up for good.

    Some do so only if they are idle, and only at their first reconnection, as in celery#8030. So the outage precedes
    every trial that breaks such a link. It comes no earlier, because it takes longer than a dozen others.
    """
    # The links on which an idle program polls, and those on which it gets deliveries.
    waiting = {Link(kind.source, kind.dest) for kind in client.background_kinds}
    waiting.update(Link(site.message.dest, site.message.source) for request in requests for site in request.deliveries)
    request = max(requests, key=lambda each: each.target.is_async)
    for server in sorted({link.dest for link in waiting if client.is_server(link.dest)}):
        links = [link for link in waiting if link.dest == server]
        position = next((number for number, trial in enumerate(plan) if any(map(trial.breaks, links))), len(plan))
        plan.insert(position, request.crash(server, site=None, is_outage=True))


def _kinds_in_turns(trials: list[Candidate]) -> list[Candidate]:
    """Drop repeats, and let the kinds of trials take turns."""
    by_kind: defaultdict[str, list[Candidate]] = defaultdict(list)
    for trial in dict.fromkeys(trials):
        by_kind[trial.kind].append(trial)
    return _in_turns(by_kind.values())


def _in_turns(lists: Iterable[list[Candidate]]) -> list[Candidate]:
    return [trial for turn in zip_longest(*lists) for trial in turn if trial]
