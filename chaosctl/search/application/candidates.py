"""List the trials that are worth running for a request.

The faults test *programs*, the services that run the user's code, and not databases or brokers. One request may cause
200 messages, but inside a transaction a reset anywhere has the same effect. So the default plan has these trials:

    reset       at each kind of commit and at its answer, and at the first and last read on each link
    crash       of a program after it has committed or taken a job, and of each server once
    delay       of a commit, so that a worker can act before it
    half-open   where a worker waits for a job
    race        the request is held before a write that may rely on an earlier read, while a second request runs

Each kind has a limit per request, except that every kind of commit gets a reset. `--thorough` tries every message.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple, TypeVar

from chaosctl.experiment.model import FaultTable, Race
from chaosctl.experiment.services.default_plan import BURST_RESETS, OUTAGE_S
from chaosctl.experiment.services.workloads import why_it_forgets
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults import FAULTS
from chaosctl.runner.plan import Plan
from chaosctl.runner.trials.client import CLIENTS_NAME
from chaosctl.runner.trials.walk import Target
from chaosctl.search.application.sites import Site
from chaosctl.support.registry import load

RESTART_AFTER = "10ms"
"""How long a program stays down after a trial has killed it."""

MIN_DELAY_S = 0.7
"""The shortest delay. It gives workers that poll for jobs the time to act while the message is held."""

LINK_RESET_S = 1.0
"""How long the connections of a link are reset, if no request always uses it."""

MAX_LOST_COMMITS = 8
MAX_CRASHES = 4
MAX_DELAYS = 3
MAX_HOLDS = 8

_WRITE_OR_LOCK = re.compile(
    r"(INSERT|UPDATE|DELETE|REPLACE|MERGE|CALL|COPY|LOCK|COMMIT \()|SELECT .*(FOR UPDATE|lock\(\))"
)

_Item = TypeVar("_Item")


class Candidate(NamedTuple):
    """A trial: a fault at a site of a request."""

    request: str
    kind: str
    """The kind of fault, or "race"."""
    site: Site | None
    """Without one, the fault starts just before the request."""
    keys: tuple[tuple[str, object], ...] = ()
    """More keys of its entry in `[[faults]]`."""

    @property
    def crash_target(self) -> str | None:
        return next((str(value) for key, value in self.keys if key == "target"), None)

    @property
    def is_outage(self) -> bool:
        return dict(self.keys).get("restart_after", RESTART_AFTER) != RESTART_AFTER

    def breaks(self, link: tuple[str, str]) -> bool:
        """Return whether the first service of a link must connect to the second anew, without a restart of its own."""
        keys = dict(self.keys)
        ends = self.site.message[:2] if self.site else (keys.get("from"), keys.get("to"))
        return self.crash_target == link[1] or (self.kind in ("reset", "half-open") and set(ends) == set(link))

    @property
    def action(self) -> str:
        """The fault in a few words, without its place."""
        keys = dict(self.keys)
        if self.kind == "race":
            return f"race ({keys['race']}), held"
        if self.kind == "crash":
            return f"{'outage' if self.is_outage else 'crash'} of {self.crash_target}"
        if "from" in keys:
            return f"reset of {keys['from']} -> {keys['to']}"
        return f"{BURST_RESETS} resets" if "burst" in keys else self.kind

    def __str__(self) -> str:
        return f"{self.action} at {self.site} [{self.request}]" if self.site else f"{self.action} [{self.request}]"

    def as_toml(self) -> TomlTable:
        """Return the entry of `[[faults]]` that an experiment file would have."""
        table: TomlTable = {"request": self.request, "kind": "delay" if self.kind == "race" else self.kind}
        if site := self.site:
            table["when"] = {"from": site.message.source, "to": site.message.dest, "message": site.message.label}
            if site.nth > 1:
                table["when"]["nth"] = site.nth
            if site.requires_id:
                table["when"]["with_id"] = True
        return table | dict(self.keys)

    def as_fault(self, count: int = 1) -> FaultTable:
        """Return the validated fault that the runner applies."""
        table = self.as_toml() | {"name": str(self), "count": count}
        fault_class: type[FaultTable] = load(FAULTS[table["kind"]])
        return fault_class.model_validate(table)


@dataclass
class Candidates:
    """The trials for one request. `may_send_twice` says whether a repeated request can be judged."""

    target: Target
    sites: list[Site]
    plan: Plan
    may_send_twice: bool

    def __post_init__(self) -> None:
        self._services = self.plan.experiment.system.services
        self.sites = [site for site in self.sites if self._program_under_test(site)]
        self._firsts = [site for site in self.sites if site.nth == 1]
        self._commits = [site for site in self._firsts if site.commits and not site.is_answer]
        self._confirmations = [site for site in self._firsts if site.commits and site.is_answer]
        self.deliveries = [site for site in self._firsts if self._is_delivery(site)]

    # The default plan.

    def faults(self) -> Iterator[Candidate]:
        """Yield the faults of the default plan. Within each kind, those that find most bugs come first."""
        confirmed = {site.group for site in self._confirmations}
        unconfirmed = [site for site in self._commits if site.group not in confirmed]
        deliveries = self.deliveries
        # A client that loses its answer sends the request again. Only an idempotent one promises anything for that.
        to_client = [site for site in self._firsts if site.message.dest == CLIENTS_NAME and self.target.is_idempotent]
        lost_commits = _spread(self._commits, MAX_LOST_COMMITS)
        sizes = Counter(site.exchange for site in self.sites if _writes(site))  # The largest one is the main work.
        lost_answers = sorted(self._confirmations, key=lambda site: -sizes[site.exchange])
        for site in dict.fromkeys([*lost_answers, *unconfirmed, *lost_commits, *deliveries, *to_client]):
            yield self._trial("reset", site)
        for site in self._some_reads():
            yield self._trial("reset", site)

        # A crash needs work on both sides of it. After the last commit, only the answer is lost.
        work = [site for site in self._confirmations if site.message in self.target.work]
        if self.target.is_async:
            handovers = [site for site, following in pairwise(self._confirmations) if site.callee != following.callee]
            ranked = [*handovers, *deliveries, *unconfirmed, *_spread(work, MAX_CRASHES)]
        else:
            ranked = _spread(work if self.target.is_idempotent else work[:-1], MAX_CRASHES // 2)
        for program in dict.fromkeys(map(self._program_under_test, ranked)):
            own_sites = [site for site in dict.fromkeys(ranked) if self._program_under_test(site) == program]
            yield from (self._crash(program, site) for site in own_sites[:MAX_CRASHES])
        if self.target.is_async:
            yield from map(self._delay, _spread(self._commits, MAX_DELAYS))
        # Whoever waits for work without a timeout never notices that its connection is gone.
        yield from (self._trial("half-open", site) for site in {each.group[:2]: each for each in deliveries}.values())

    def races(self) -> Iterator[Candidate]:
        """Yield the races of the default plan."""
        return self._races_at(self._holds()[:MAX_HOLDS])

    def crash_of(self, service: str) -> Candidate | None:
        """Return a crash of a service when it has just confirmed a change or got that confirmed, if it takes part.

        A server that forgets rather crashes when it hands work on. The client has been told by then that all is well.
        """
        forgets = why_it_forgets(service, self._services[service].kind, self._services[service].options)
        deliveries = self.deliveries if forgets else ()
        sites = [
            site for site in (*deliveries, *self._confirmations, *self.sites) if service in (site.caller, site.callee)
        ]
        return self._crash(service, sites[0]) if sites else None

    def burst_at(self, caller: str, callee: str) -> Candidate | None:
        """Return a series of resets on a link, after which a pool that leaks is empty."""
        sites = [site for site in self.sites if site.message[:2] == (caller, callee)]
        writes = [site for site in sites if _writes(site)] or sites
        return self._trial("reset", writes[0], burst=BURST_RESETS) if sites else None

    def crash_at_start(self, service: str, *, is_outage: bool = False) -> Candidate:
        return self._crash(service, None, is_outage=is_outage)

    def reset_of_link(self, caller: str, callee: str) -> Candidate:
        return self._trial("reset", None, **{"from": caller, "to": callee, "duration": duration_text(LINK_RESET_S)})

    # `--thorough`.

    def everything(self, max_occurrences: int) -> Iterator[Candidate]:
        """Yield every trial that may differ from another one. A message is tried at its first few occurrences."""
        sites = [site for site in self.sites if site.commits or site.nth <= max_occurrences]
        committing = {site.exchange for site in sites if site.commits}
        for site in sites:
            program = self._program_under_test(site)
            yield self._trial("reset", site)
            # A crash anywhere inside a transaction rolls the whole transaction back.
            if site.commits or site.exchange not in committing:
                yield self._crash(program, site)
            if site.commits or not site.is_answer:
                yield self._delay(site)
            if site in self._confirmations:
                yield self._trial("half-open", site)
                if site.callee != program and not self._services[site.callee].stub:
                    yield self._crash(site.callee, site)
                    yield self._crash(site.callee, site, is_outage=True)
        yield from self._races_at([site for site in sites if self._can_hold(site)])

    # Choosing sites.

    def _some_reads(self) -> Iterator[Site]:
        """Yield the first and the last message on each link that commits nothing, such as a read or a first write."""
        others = [site for site in self._firsts if not (site.commits or site.is_answer or site.caller == CLIENTS_NAME)]
        for link in dict.fromkeys(site.message[:2] for site in others):
            on_link = [
                site for site in others if site.message[:2] == link and site.message.label not in ("BEGIN", "ROLLBACK")
            ]
            yield from dict.fromkeys(on_link[:1] + on_link[-1:])

    def _holds(self) -> list[Site]:
        """Return the writes before which a race should hold the request, the most promising first.

        A hold lets a second request overtake all earlier reads. A later hold covers more reads, but the second request
        may then wait for a lock of the first. So each write counts that follows a read, or begins a transaction.
        """
        ranks: dict[Site, int] = {}
        read_names: set[str] = set()
        written_exchanges = set()
        has_read = False
        for site in self.sites:
            if site.is_answer or site.caller == CLIENTS_NAME:
                continue
            verb, name, *_ = [*site.message.label.split(), ""]
            if not _writes(site):
                has_read |= bool(name)
                read_names.add(name)
                continue
            if not ranks or (name in read_names and verb != "INSERT"):
                ranks[site] = 0
            elif name in read_names or site.exchange not in written_exchanges:
                ranks[site] = 1
            elif has_read:
                ranks[site] = 2
            read_names.discard(name)
            written_exchanges.add(site.exchange)
            has_read = False
        return sorted(filter(self._can_hold, ranks), key=lambda site: (site.nth > 1, ranks[site]))

    def _can_hold(self, site: Site) -> bool:
        return _writes(site) and not site.is_answer and site.caller != CLIENTS_NAME and not self._is_delivery(site)

    def _is_delivery(self, site: Site) -> bool:
        """Return whether a message hands work to a program: from a server unasked, or in the answer to a poll."""
        if site.caller == CLIENTS_NAME:
            return False
        if site.is_answer:
            return not any(other.group == site.group and not other.is_answer for other in self.sites)
        return not self._is_program(site.caller)

    def _program_under_test(self, site: Site) -> str:
        """Return the caller if it is a program, or else the callee. Return "" if that is a stub, or neither is one."""
        for service in (site.caller, site.callee):
            if self._is_program(service):
                return "" if self._services[service].stub else service
        return ""

    def _is_program(self, service: str) -> bool:
        return service != CLIENTS_NAME and not self._services[service].kind

    # Making trials.

    def _trial(self, kind: str, site: Site | None, **keys: object) -> Candidate:
        return Candidate(self.target.name, kind, site, tuple(keys.items()))

    def _crash(self, service: str, site: Site | None, *, is_outage: bool = False) -> Candidate:
        restart_after = duration_text(OUTAGE_S) if is_outage else RESTART_AFTER
        return self._trial("crash", site, target=service, restart_after=restart_after)

    def _delay(self, site: Site) -> Candidate:
        """Return a delay. That of a worker with replicas is long, so that its lease on a job may expire meanwhile."""
        program = self._program_under_test(site)
        is_worker = program not in self.plan.experiment.system.client_facing_services()
        has_competitor = is_worker and len(self.plan.subject.placement[program]) > 1 and site.message.source == program
        delay_s = max(self.plan.settle_s, MIN_DELAY_S) if has_competitor else MIN_DELAY_S
        return self._trial("delay", site, amount=duration_text(delay_s))

    def _races_at(self, sites: Sequence[Site]) -> Iterator[Candidate]:
        races: list[Race] = ["together"] if self.target.partner else []
        races += ["twice", "two-users"] if self.may_send_twice else ["two-users"]
        return (self._trial("race", site, race=race) for site in sites for race in races)


def _writes(site: Site) -> bool:
    return site.commits or bool(_WRITE_OR_LOCK.match(site.message.label))


def _spread(items: Sequence[_Item], limit: int) -> list[_Item]:
    """Return at most `limit` items at even distances, with the first and the last."""
    if len(items) <= limit:
        return list(items)
    return [items[round(number * (len(items) - 1) / (limit - 1))] for number in range(limit)]
