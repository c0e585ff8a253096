"""What the runner records about a trial, and about the runs with which the oracle compares it.

A *trial* is one request to an idle application, with one fault. In a *race*, that fault holds a message of the request
while a second request runs. A *reference run* sends the same requests without a fault, one after the other.

`Trial`, at the end of this file, has one record for each of its phases. They stand before it, in their order.
"""

import msgspec

from chaosctl.applications.experiment.trials import FailoverTrial, Race, ResetTrial, TrialTable, Until
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.record import FrozenRecord

MAX_TRIAL_MESSAGES = 2000
"""The most messages that the record of one trial lists."""

NO_REFERENCE_FOR_LEADER = "no reference run had shown what another replica writes"


class Answer(FrozenRecord, frozen=True, kw_only=True):
    """What a client got."""

    status: str
    """The HTTP status, or "no answer". An operation of the file has "ok", "refused" or "error"."""
    shape: str = ""
    """The top-level keys of a JSON body, or the target of a redirect. They can reveal an error with status 200."""
    digest: str = ""
    """The digest of the body and the cookies, without times."""
    texts: tuple[str, ...] = ()
    """The digests of the first texts in the body, one of which may be the status of a row."""
    is_error: bool = False
    """Whether the request has failed. A refusal, which a healthy application may give too, is not an error."""

    @property
    def is_refusal(self) -> bool:
        """Whether the request was turned down. That includes a 5xx which the scenario expects."""
        return not self.is_error and self.status.startswith(("4", "5", "refused"))


class ReferenceRun(FrozenRecord, frozen=True, kw_only=True):
    """Requests without a fault, one after the other."""

    requests: list[str]
    """The names of the requests. There are two if the reference run is for a race."""
    race: Race | None = None
    answers: list[Answer]
    changes: list[Change] = []
    first_changes: list[Change] = []
    """For two different requests: the changes of the first alone."""
    has_stages: bool = False
    """Whether the servers were read between each two commits."""
    lacks_effect: bool = False
    """Whether a declared effect of an operation was still missing when the runner stopped waiting for it."""
    begins_series: bool = False
    """Whether the programs were restarted before this run, because a reference run had differed after a fault."""


class HoldResult(FrozenRecord, frozen=True, kw_only=True):
    """What happened while a race, a hold or a failover kept a message back.

    A hold tries to *outlast* something, such as a timeout or a lock: it keeps its message until that has expired.
    """

    held_s: float = 0.0
    hung_s: float = 0.0
    """How long a program waited for a stub, if it never gave up."""
    not_outlasted: str = ""
    """Why the hold did not outlast what it waited for, such as "lock has a TTL of 600 s, and did not expire", or ""."""
    expired_lock: str = ""
    """The lock that the hold has outlasted."""
    has_stale_write: bool = False
    """Whether the servers still took all writes of that lock's old holder, whatever its request then answered."""
    timed_out_call: str = ""
    """In a race without `until`: a call that its caller had given up when the hold ended, and so may have retried."""


class Injection(FrozenRecord, frozen=True, kw_only=True):
    """What happened when the requests of a trial were sent, and whether its fault struck."""

    key: str = ""
    """The ID of the first request."""
    reference_run_count: int = 0
    """How many reference runs had been taken when the first request was sent."""
    not_injected_reason: str = ""
    """Why the fault or the race did not happen; empty if it did."""
    is_serialized: bool = False
    """Whether a race did not happen because the second request only waited inside the program."""
    hold: HoldResult = HoldResult()
    second_messages: list[int] = []
    """The IDs of the messages of the second request of a race."""


class FirstAttempt(FrozenRecord, frozen=True, kw_only=True):
    """The state after the fault had broken a request, and before the client sent that request again."""

    changes: list[Change] | None = None
    """The changes until then. It is None without a retry, or if they could not be read or were not yet decided."""


class Observation(FrozenRecord, frozen=True, kw_only=True):
    """The answers and the changes of a trial's requests, at the time of one reading."""

    answers: list[Answer] = []
    """The answer to each request that was sent, the retries included."""
    changes: list[Change] = []
    read_error: str = ""
    """Why the changes could not be read."""
    has_deadlock: bool = False
    messages: list[int] = []
    """The IDs of all messages of the trial."""


class Outage(FrozenRecord, frozen=True, kw_only=True):
    """The application did not work after a trial."""

    what: str
    did_restart_help: bool
    is_proven: bool
    """Whether chaosctl waited so long that a healthy application would have worked again."""
    has_failed_request: bool = False
    """Whether the last probe itself failed or was rejected, as opposed to its background work being late."""
    changes: list[Change] | None = None
    """The trial's changes before the restart. They are set only if its own work needed that restart to finish."""


class InDoubt(FrozenRecord, frozen=True, kw_only=True):
    """Branches of a two-phase commit stayed prepared, until chaosctl rolled them back."""

    servers: list[str]
    waited_s: float
    is_proven: bool
    """Whether chaosctl waited the full time that the application has to end the branches itself."""


class Waiting(FrozenRecord, frozen=True, kw_only=True):
    """How the wait for late work has ended. Late work is what the application does after it has answered."""

    pending: str = ""
    """Why more work might still have come when the wait ended, or ""."""
    is_cut_short: bool = False
    """Whether the wait was shortened, because an earlier trial had waited in vain for the same work."""
    in_doubt: InDoubt | None = None
    outage: Outage | None = None
    """The outage, if the work came only after a restart."""
    lacks_reference_for_leader: bool = False
    """Whether the work may have been done by a replica that no reference run shows. The trial is then repeated."""


class StackFrame(msgspec.Struct, frozen=True):
    """A line of the program's own code."""

    file: str
    """As it was logged. If it `is_installed`, from site-packages or node_modules on."""
    line: int
    function: str = ""
    code: str = ""
    is_installed: bool = False


class StackTrace(msgspec.Struct, frozen=True):
    """An error that a program has logged, with the innermost frame first."""

    service: str
    error: str
    frames: tuple[StackFrame, ...]


class Stacks(FrozenRecord, frozen=True, kw_only=True):
    """The stack traces that programs logged until the client's first retry, and from then on."""

    first_attempt: list[StackTrace] = []
    retries: list[StackTrace] = []


class ScenarioResult(FrozenRecord, frozen=True, kw_only=True):
    """How the rest of the scenario went, after the request under test."""

    failure_output: list[str] | None = None
    """The last lines of the scenario's output, if it failed although it passes without the fault."""
    has_timed_out: bool = False
    """Whether its assertions have no result, because chaosctl held an answer for longer than the scenario waits."""
    has_unfinished_answer: bool = False
    """Whether its failure does not count, because the answer had a status such as "confirming" in place of "paid"."""
    fails_if_repeated: bool = False
    """Whether its failure after a retry does not count, because a second request fails it even without a fault."""
    is_inconclusive: bool = False
    """Whether the scenario has failed, but a server error of one of its later writes may explain that."""


class RecoveryResult(FrozenRecord, frozen=True, kw_only=True):
    """Whether the application worked again after a trial."""

    in_doubt: InDoubt | None = None
    outage: Outage | None = None
    is_cut_short: bool = False
    """Whether the probes gave up early, because an earlier outage had lasted the whole time."""


class Trial(FrozenRecord, frozen=True, kw_only=True):
    """What was planned, and the record of each phase in `execution/trial.py`. A phase that did not run is empty."""

    name: str
    fault: TrialTable
    """Its entry in `[[trials]]`, without `name` and `count`."""

    injection: Injection = Injection()
    first_attempt: FirstAttempt = FirstAttempt()
    observation: Observation = Observation()
    waiting: Waiting = Waiting()
    stacks: Stacks = Stacks()
    scenario: ScenarioResult = ScenarioResult()
    recovery: RecoveryResult = RecoveryResult()
    later_run: ReferenceRun | None = None
    """A run without a fault that followed this trial, and differed from the reference runs.

    It may show damage that the trial has left, so no trial is compared with it.
    """

    @property
    def answers(self) -> list[Answer]:
        return self.observation.answers

    @property
    def changes(self) -> list[Change]:
        return self.observation.changes

    @property
    def is_retried(self) -> bool:
        return not self.race and len(self.answers) > 1

    @property
    def hold(self) -> HoldResult:
        return self.injection.hold

    # What more than one phase can find.

    @property
    def not_injected_reason(self) -> str:
        """Why this trial has tested nothing, or "" if it counts."""
        if self.waiting.lacks_reference_for_leader:
            return NO_REFERENCE_FOR_LEADER
        return self.injection.not_injected_reason

    @property
    def outage(self) -> Outage | None:
        return self.waiting.outage or self.recovery.outage

    @property
    def in_doubt(self) -> InDoubt | None:
        return self.waiting.in_doubt or self.recovery.in_doubt

    @property
    def is_cut_short(self) -> bool:
        """Whether any wait was shortened, because an earlier trial had waited in vain for the same thing."""
        if self.recovery.is_cut_short:
            return True
        if self.in_doubt:
            # An open two-phase commit ends the wait for late work, so only the wait for its branches counts.
            return not self.in_doubt.is_proven
        return self.waiting.is_cut_short

    # What follows from the fault.

    @property
    def requests(self) -> list[str]:
        """The names of the trial's requests. In a race, the first request is held."""
        return self.fault.requests

    @property
    def race(self) -> Race | None:
        return self.fault.race

    @property
    def until(self) -> Until | None:
        return self.fault.held_until

    @property
    def reset_for_stacks(self) -> ResetTrial | None:
        """An extra trial that finds the line of code which sends this trial's message, or None.

        The extra trial resets the connection at that message, so that the program may log a stack trace. It is not
        needed if this trial has logged such a trace already. The traces of a race or a crash do not count: a race
        causes no error, a killed program logs nothing, and the crash of a server makes all its callers log.
        """
        is_known = self.stacks.first_attempt and not self.race and not self.fault.is_crash
        if is_known or self.fault.trigger is None:
            return None
        return ResetTrial(request=self.fault.request, when=self.fault.trigger)

    @property
    def is_failover(self) -> bool:
        return isinstance(self.fault, FailoverTrial)

    @property
    def has_stalled_leader(self) -> bool:
        return isinstance(self.fault, FailoverTrial) and self.fault.by == "pause"

    @property
    def may_break_something(self) -> bool:
        """Whether the fault may have broken something. A message that was only held justifies no retry."""
        return self.fault.may_break_something
