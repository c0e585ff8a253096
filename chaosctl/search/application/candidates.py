"""Choose the trials that are worth running for one request. `trial_plan.py` joins the choices for all requests.

The faults test *programs*, the services that run the user's code, and not databases or brokers. One request may cause
200 messages, but inside a transaction a reset anywhere has the same effect. So only some *sites* (`sites.py`) matter:

    api -> db: COMMIT               a *commit*: it asks for a lasting change
    db -> api: answer to COMMIT     its answer. Some commits get none, such as an ack
    broker -> worker: a job         a *delivery*: it hands work to a program

The default plan has these trials. Each kind has a limit, except that every kind of commit gets a reset.

    reset       at commits, their answers and deliveries, and at the first and last read on each link
    crash       of a program after it has committed or taken a job
    delay       of a commit, so that a worker can act before it
    half-open   at a delivery, where a worker waits for a job
    race        the request is *held* before a write that may rely on an earlier read, while a second request runs
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from enum import IntEnum
from itertools import pairwise
from typing import Literal, TypeVar

from chaosctl.experiment.model import FaultTable, Race
from chaosctl.experiment.services.default_plan import BURST_RESETS, OUTAGE_S
from chaosctl.experiment.services.workloads import why_it_forgets
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults import FAULTS
from chaosctl.runner.plan import Plan
from chaosctl.runner.trials.client import CLIENTS_NAME, MessageKind
from chaosctl.runner.trials.walk import Target
from chaosctl.search.application.sites import Link, Site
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


@dataclass(frozen=True)
class Candidate:
    """A trial: a fault at a site of a request."""

    request: str
    kind: Literal["reset", "crash", "delay", "half-open", "race"]
    site: Site | None
    """Without one, the fault starts just before the request."""
    _: KW_ONLY
    crash_target: str | None = None
    is_outage: bool = False
    """Whether the crashed service stays down for long."""
    is_burst: bool = False
    """Whether the reset is repeated, so that a pool that leaks connections runs empty."""
    link: Link | None = None
    """What a reset without a site breaks."""
    delay_s: float | None = None
    race: Race | None = None

    @property
    def required_test(self) -> tuple[str, Race | MessageKind] | None:
        """The request with its kind of race or of commit. A pass needs one trial of each such pair.

        Other trials have None. They may be missed, for example because a cache has answered the read.
        """
        if self.race:
            return self.request, self.race
        if self.site and self.site.commits:
            return self.request, self.site.group
        return None

    def breaks(self, link: Link) -> bool:
        """Return whether the source of a link must connect to its other end anew, without a restart of its own."""
        own_link = self.site.link if self.site else self.link
        is_on_link = own_link is not None and set(own_link) == set(link)
        return self.crash_target == link.dest or (self.kind in ("reset", "half-open") and is_on_link)

    @property
    def action(self) -> str:
        """The fault in a few words, without its place."""
        if self.race:
            return f"race ({self.race}), held"
        if self.crash_target:
            return f"{'outage' if self.is_outage else 'crash'} of {self.crash_target}"
        if self.link:
            return f"reset of {self.link.source} -> {self.link.dest}"
        return f"{BURST_RESETS} resets" if self.is_burst else self.kind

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
        if self.crash_target:
            table["target"] = self.crash_target
            table["restart_after"] = duration_text(OUTAGE_S) if self.is_outage else RESTART_AFTER
        if self.is_burst:
            table["burst"] = BURST_RESETS
        if self.link:
            table |= {"from": self.link.source, "to": self.link.dest, "duration": duration_text(LINK_RESET_S)}
        if self.delay_s:
            table["amount"] = duration_text(self.delay_s)
        if self.race:
            table["race"] = self.race
        return table

    def as_fault(self, count: int = 1) -> FaultTable:
        """Return the validated fault that the runner applies."""
        table = self.as_toml() | {"name": str(self), "count": count}
        fault_class: type[FaultTable] = load(FAULTS[table["kind"]])
        return fault_class.model_validate(table)


class RequestTrials:
    """The possible trials for one request. `may_send_twice` says whether a repeated request can be judged."""

    def __init__(self, target: Target, sites: list[Site], plan: Plan, *, may_send_twice: bool) -> None:
        self.target = target
        self._plan = plan
        self._may_send_twice = may_send_twice
        self._services = plan.experiment.system.services
        self.sites = [site for site in sites if self._program_under_test(site)]
        self._firsts = [site for site in self.sites if site.nth == 1]  # The first message of each kind.
        self._commits = [site for site in self._firsts if site.commits and not site.is_answer]
        self._commit_answers = [site for site in self._firsts if site.commits and site.is_answer]
        answered = {site.group for site in self._commit_answers}
        self._unanswered_commits = [site for site in self._commits if site.group not in answered]
        self.deliveries = [site for site in self._firsts if self._is_delivery(site)]

    def faults(self) -> Iterator[Candidate]:
        """Yield the faults of the default plan. Within each kind, those that find most bugs come first."""
        yield from (Candidate(self.target.name, "reset", site) for site in self._reset_sites())
        yield from self._crashes()
        if self.target.is_async:
            yield from map(self._delay, _spread(self._commits, MAX_DELAYS))
        # Whoever waits for work without a timeout never notices that its connection is gone.
        last_deliveries = {site.connection: site for site in self.deliveries}
        yield from (Candidate(self.target.name, "half-open", site) for site in last_deliveries.values())

    def races(self) -> Iterator[Candidate]:
        """Yield the races of the default plan."""
        return self._races_at(self._holds()[:MAX_HOLDS])

    def crash_of(self, service: str) -> Candidate | None:
        """Return a crash of a service when it has just confirmed a change or got that confirmed, if it takes part.

        A server without durable data is crashed at a delivery instead. The client has then been told that all is well.
        """
        ranked = [*self._commit_answers, *self.sites]
        if why_it_forgets(service, self._services[service].kind, self._services[service].options):
            ranked = [*self.deliveries, *ranked]
        sites = [site for site in ranked if service in (site.caller, site.callee)]
        return self.crash(service, sites[0]) if sites else None

    def burst_at(self, link: Link) -> Candidate | None:
        """Return a series of resets on a link, at a write if possible. None if the request does not use the link."""
        sites = [site for site in self.sites if site.link == link]
        writes = [site for site in sites if _writes(site)] or sites
        return Candidate(self.target.name, "reset", writes[0], is_burst=True) if sites else None

    def everything(self, max_occurrences: int) -> Iterator[Candidate]:
        """Yield the trials of `--thorough`: all that may differ. A message is tried at its first few occurrences."""
        sites = [site for site in self.sites if site.commits or site.nth <= max_occurrences]
        committing = {site.exchange for site in sites if site.commits}
        for site in sites:
            program = self._program_under_test(site)
            yield Candidate(self.target.name, "reset", site)
            # A crash anywhere inside a transaction rolls the whole transaction back.
            if site.commits or site.exchange not in committing:
                yield self.crash(program, site)
            if site.commits or not site.is_answer:
                yield self._delay(site)
            if site in self._commit_answers:
                yield Candidate(self.target.name, "half-open", site)
                if site.callee != program and not self._services[site.callee].stub:
                    yield self.crash(site.callee, site)
                    yield self.crash(site.callee, site, is_outage=True)
        yield from self._races_at([site for site in sites if self._can_hold(site)])

    # Choosing sites.

    def _reset_sites(self) -> list[Site]:
        # The transaction with the most writes is the main work, so the loss of its answer comes first.
        write_counts = Counter(site.exchange for site in self.sites if _writes(site))
        answers = sorted(self._commit_answers, key=lambda site: -write_counts[site.exchange])
        commits = [*self._unanswered_commits, *_spread(self._commits, MAX_LOST_COMMITS)]
        # A client that loses its answer sends the request again. Only an idempotent one promises anything for that.
        to_client = [site for site in self._firsts if site.message.dest == CLIENTS_NAME and self.target.is_idempotent]
        return [*dict.fromkeys([*answers, *commits, *self.deliveries, *to_client]), *self._some_reads()]

    def _crash_sites(self) -> list[Site]:
        """Return the sites with work on both sides, the best first. Work is `visible` if a trial sees its result."""
        visible = [site for site in self._commit_answers if site.message in self.target.work]
        if not self.target.is_async:  # After the last commit, only the answer is lost.
            return _spread(visible if self.target.is_idempotent else visible[:-1], MAX_CRASHES // 2)
        # The next commit goes to another service, such as a job for the broker after a row for the database.
        handovers = [site for site, following in pairwise(self._commit_answers) if site.callee != following.callee]
        return [*handovers, *self.deliveries, *self._unanswered_commits, *_spread(visible, MAX_CRASHES)]

    def _crashes(self) -> Iterator[Candidate]:
        by_program: defaultdict[str, list[Site]] = defaultdict(list)
        for site in dict.fromkeys(self._crash_sites()):
            by_program[self._program_under_test(site)].append(site)
        for program, sites in by_program.items():
            yield from (self.crash(program, site) for site in sites[:MAX_CRASHES])

    def _some_reads(self) -> Iterator[Site]:
        """Yield the first and the last message on each link that commits nothing, such as a read or a first write."""
        others = [site for site in self._firsts if not (site.commits or site.is_answer or site.caller == CLIENTS_NAME)]
        for link in dict.fromkeys(site.link for site in others):
            on_link = [site for site in others if site.link == link and site.message.label not in ("BEGIN", "ROLLBACK")]
            yield from dict.fromkeys(on_link[:1] + on_link[-1:])

    def _holds(self) -> list[Site]:
        """Return the writes before which a race should hold the request, the most promising first.

        A hold lets a second request overtake all earlier reads. A later hold covers more reads, but the second request
        may then wait for a lock of the first. So each write counts that follows a read, or begins a transaction.
        """
        ranks: dict[Site, _HoldRank] = {}
        read_names: set[str] = set()
        written_exchanges = set()
        has_read = False
        for site in self.sites:
            if site.is_answer or site.caller == CLIENTS_NAME:
                continue
            verb, name, *_ = [*site.message.label.split(), ""]  # Such as "UPDATE stock". "BEGIN" names nothing.
            if not _writes(site):
                has_read |= bool(name)
                read_names.add(name)
                continue
            if not ranks or (name in read_names and verb != "INSERT"):
                ranks[site] = _HoldRank.FIRST_OR_OVERWRITE
            elif name in read_names or site.exchange not in written_exchanges:
                ranks[site] = _HoldRank.INSERT_OR_NEW_TRANSACTION
            elif has_read:
                ranks[site] = _HoldRank.AFTER_OTHER_READ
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

    def crash(self, service: str, site: Site | None, *, is_outage: bool = False) -> Candidate:
        return Candidate(self.target.name, "crash", site, crash_target=service, is_outage=is_outage)

    def _delay(self, site: Site) -> Candidate:
        """Return a delay. That of a worker with replicas is long, so that its lease on a job may expire meanwhile."""
        program = self._program_under_test(site)
        is_worker = program not in self._plan.experiment.system.client_facing_services()
        has_competitor = is_worker and len(self._plan.subject.placement[program]) > 1 and site.message.source == program
        delay_s = max(self._plan.settle_s, MIN_DELAY_S) if has_competitor else MIN_DELAY_S
        return Candidate(self.target.name, "delay", site, delay_s=delay_s)

    def _races_at(self, sites: Sequence[Site]) -> Iterator[Candidate]:
        races: list[Race] = ["together"] if self.target.partner else []
        races += ["twice", "two-users"] if self._may_send_twice else ["two-users"]
        return (Candidate(self.target.name, "race", site, race=race) for site in sites for race in races)


class _HoldRank(IntEnum):
    """How likely a write is to rely on an earlier read, the most likely first."""

    FIRST_OR_OVERWRITE = 0
    """The request's first write, or a change to a table or key that it has read."""
    INSERT_OR_NEW_TRANSACTION = 1
    """An insert into a table that it has read, or the first write of a transaction."""
    AFTER_OTHER_READ = 2


def _writes(site: Site) -> bool:
    return site.commits or bool(_WRITE_OR_LOCK.match(site.message.label))


def _spread(items: Sequence[_Item], limit: int) -> list[_Item]:
    """Return at most `limit` items at even distances, with the first and the last."""
    if len(items) <= limit:
        return list(items)
    return [items[round(number * (len(items) - 1) / (limit - 1))] for number in range(limit)]
