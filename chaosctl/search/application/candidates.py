"""List the faults that are worth trying at each site, which is a message that a request always causes.

The faults test *programs*, the services that run the user's code, and not databases or brokers. Take the answer with
which a database confirms a worker's COMMIT. It gets four candidates:

    reset              the connection breaks, so the worker cannot tell whether it has committed
    delay              other requests overtake this one
    crash of worker    the work is done, and the worker forgets that it was doing it
    crash of db        the work is done, and the worker never learns of it

Other sites get fewer. Every candidate takes time, so one is left out if a neighbouring site has the same effect.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults.link_faults import Delay, Reset
from chaosctl.faults.node_faults import Crash
from chaosctl.runner.drivers.trial_client import CLIENTS_NAME
from chaosctl.runner.drivers.trials import RESTART_AFTER
from chaosctl.runner.plan import Plan
from chaosctl.search.application.sites import Site

FaultKind = Literal["reset", "delay", "crash"]

FAULT_CLASSES: dict[FaultKind, type[FaultTable]] = {"reset": Reset, "delay": Delay, "crash": Crash}

FAULT_ORDER: tuple[FaultKind, ...] = ("reset", "delay", "crash")
"""The order in which faults are tried. Crashes come last, because a restart also repairs a stuck program."""

MIN_DELAY_S = 0.7
"""The shortest delay. It gives workers that poll for jobs the time to act while the message is held.

The runner also sends other requests meanwhile, and holds the message longer if they need that to overtake it.
"""


class Candidate(NamedTuple):
    """A fault at a site."""

    site: Site
    program: str
    """The service that must cope with the fault."""
    fault_kind: FaultKind
    crash_target: str | None = None
    delay_s: float | None = None

    def __str__(self) -> str:
        fault = f"crash of {self.crash_target}" if self.crash_target else self.fault_kind
        return f"{fault} at {self.site} [{self.site.operation}]"

    def as_toml(self) -> TomlTable:
        """Return the entry of `[[faults]]` that an experiment file would have."""
        site = self.site
        when: TomlTable = {"from": site.message.source, "to": site.message.dest, "message": site.message.label}
        if site.nth > 1:
            when["nth"] = site.nth
        if site.requires_id:
            when["with_id"] = True

        table: TomlTable = {"request": site.operation, "kind": self.fault_kind, "when": when}
        if self.crash_target:
            table |= {"target": self.crash_target, "restart_after": RESTART_AFTER}
        if self.delay_s:
            table["amount"] = duration_text(self.delay_s)
        return table

    def as_fault(self) -> FaultTable:
        """Return the validated fault that the runner applies."""
        return FAULT_CLASSES[self.fault_kind].model_validate(self.as_toml() | {"name": str(self)})


def list_candidates(sites: Sequence[Site], plan: Plan) -> list[Candidate]:
    """Return the faults at all sites, in the order in which to try them."""
    candidates = [candidate for site in sites for candidate in _candidates_at(site, plan)]
    return sorted(candidates, key=_trial_order)


def _trial_order(candidate: Candidate) -> tuple[int, bool, bool]:
    """Sort resets at commits first: they are quick, and find most bugs."""
    # A crash of the called service comes last, because it leaves dead connections in the pools of all its callers.
    crashes_callee = candidate.crash_target not in (None, candidate.program)
    return FAULT_ORDER.index(candidate.fault_kind), crashes_callee, not candidate.site.commits


def _candidates_at(site: Site, plan: Plan) -> Iterator[Candidate]:
    program = _program_under_test(site, plan)
    if program is None:
        return

    yield Candidate(site, program, "reset")

    # A crash anywhere inside a transaction rolls the whole transaction back. Restarts are slow, so we crash the program
    # only at the commit.
    if not site.leads_to_commit:
        yield Candidate(site, program, "crash", crash_target=program)
    if site.callee != program and _confirms_lasting_work(site, plan):
        yield Candidate(site, program, "crash", crash_target=site.callee)

    # Inside a transaction, a late answer holds the caller up just as a delay of its next statement does.
    if not (site.leads_to_commit and site.is_answer):
        yield Candidate(site, program, "delay", delay_s=_delay_s(site, program, plan))


def _program_under_test(site: Site, plan: Plan) -> str | None:
    """Return the caller if it is a program, or else the callee. Return None if neither is to be tested."""
    for service in (site.caller, site.callee):
        if _is_program(service, plan):
            return None if _is_stub(service, plan) else service
    return None


def _confirms_lasting_work(site: Site, plan: Plan) -> bool:
    """Return whether this is an answer before which the callee may have made a lasting change.

    For a database or a broker, that is only the answer to a commit. For a program, it is any answer.
    """
    if not site.is_answer:
        return False
    may_have_changed_data = site.commits or _is_program(site.callee, plan)
    return may_have_changed_data and not _is_stub(site.callee, plan)


def _delay_s(site: Site, program: str, plan: Plan) -> float:
    """Return how long to delay a message.

    A background worker with several replicas gets a long delay. While one replica waits, its lease on a job may expire,
    and another replica may take the same job. The delay is `plan.settle_s`, the time that a run allows for late work.
    """
    serves_clients = bool(plan.experiment.system.services[program].operations)
    is_replicated_worker = len(plan.subject.placement[program]) > 1 and not serves_clients
    if is_replicated_worker and site.message.source == program:
        return max(plan.settle_s, MIN_DELAY_S)
    return MIN_DELAY_S


def _is_program(service: str, plan: Plan) -> bool:
    """Return whether a service runs the user's code. Databases and brokers have a `kind`, such as "postgresql"."""
    return service != CLIENTS_NAME and not plan.experiment.system.services[service].kind


def _is_stub(service: str, plan: Plan) -> bool:
    """Return whether a program only stands in for an outside API, and so is not under test."""
    return plan.experiment.system.services[service].stub
