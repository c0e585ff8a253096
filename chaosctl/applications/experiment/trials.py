"""The kinds of trials. Each is one table of `[[trials]]`, and its fields are the keys.

The planner builds these tables, a regression test lists them, and each trial's record keeps its table. So all parts
of the search ask the same type what a trial does, such as whether it is a race. Users read the docstrings of the kinds
and of their fields in docs/reference/ and the JSON Schema.

A *trial* sends one request to an application, with one fault. This one loses the answer to a commit:

    [[trials]]
    kind = "reset"
    request = "POST /pay"
    when = { from = "db", to = "api", message = "answer to COMMIT*" }
"""

from collections.abc import Mapping
from typing import ClassVar, Literal, Self

from pydantic import ConfigDict, Field, model_validator

from chaosctl.applications.experiment.faults import HoldOneMessage, ResetAll
from chaosctl.experiment.fault_table import MAX_OCCURRENCES, When
from chaosctl.experiment.table import TableModel, TableWithKinds
from chaosctl.experiment.values import DurationRange
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import HalfOpen, Reset
from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.support.answer_labels import asked_label

Race = Literal["twice", "two-users", "together"]
"""Which second request a race sends: the same one again, the same one from another user, or a different one."""

ITSELF = "itself"
ANOTHER_USER = "another-user"
"""The two values of `against` that name no request."""

HoldEnd = Literal["timeout", "compensation", "timer"]
RaceEnd = Literal["lock-expiry", "poll"]

Until = Literal[HoldEnd, RaceEnd, "failover"]
"""What a trial waits for while it holds a message (`holds.py` and `failover.py` in `execution/injection/`)."""


class MessageTrigger(TableModel):
    """The message at which a trial injects its fault."""

    model_config = ConfigDict(populate_by_name=True)

    source: str | None = Field(None, alias="from")
    """The service that sends the message. Default: any sender."""
    dest: str | None = Field(None, alias="to")
    """The service that receives the message, or `clients`. Default: any receiver."""
    message: str = Field(min_length=1)
    """The label of the message, as reports show it. `*` stands for any text."""
    nth: int = Field(1, ge=1)
    """Which of several such messages to wait for."""
    with_id: bool = False
    """Counts a message only if its transaction has carried the ID of the request, which leaves out polling."""

    def as_when(self) -> When:
        """Return the `when` of a fault that waits for this message."""
        return When.model_validate(dict(self))


class TrialTable(TableWithKinds):
    """The keys of every trial. Each kind has keys of its own."""

    noun = "trial"
    may_break_something: ClassVar[bool] = True
    """False if it only makes a message late, without waiting until a program gives up."""

    name: str | None = None
    """A name by which reports refer to this trial. Default: the kind of fault that it injects, such as `delay` for a
    race."""
    kind: str
    """What happens to the request."""
    request: str
    """The request to send: an operation, or a request of the scenario by its name in reports."""
    count: int = Field(1, ge=1, le=MAX_OCCURRENCES)
    """How often chaosctl runs the trial at most. It stops as soon as the trial goes wrong."""

    @classmethod
    def kinds(cls) -> Mapping[str, type[TableModel]]:
        return TRIALS

    def injected(self) -> Fault:
        """Return the fault that the schedule applies for this trial."""
        raise NotImplementedError

    @property
    def trigger(self) -> MessageTrigger | None:
        """The message at which the fault begins, or None if it begins just before the request."""
        return None

    @property
    def link(self) -> tuple[str, str]:
        """The sender and the receiver between which the fault begins. Either is "" if the trial does not name it."""
        if self.trigger is None:
            return "", ""
        return self.trigger.source or "", self.trigger.dest or ""

    @property
    def failed_service(self) -> str:
        """The service that crashes or has a failover, or ""."""
        return ""

    @property
    def held_until(self) -> Until | None:
        """The event until which the trial holds its message, or None. A plain race has no such event."""
        return None

    @property
    def rival(self) -> str | None:
        """The second request as the key `against` names it, or None if the trial sends no second request."""
        return None

    @property
    def race(self) -> Race | None:
        return None if self.rival is None else race_against(self.rival)

    @property
    def requests(self) -> list[str]:
        """The names of the requests. A race has two, and holds the first."""
        if self.rival is None:
            return [self.request]
        return [self.request, self.rival if self.race == "together" else self.request]

    @property
    def is_crash(self) -> bool:
        """Whether it kills a program or a server."""
        return isinstance(self.injected(), Crash)

    @property
    def is_reset(self) -> bool:
        """Whether it resets connections, be it at one message or to isolate a replica."""
        return isinstance(self.injected(), Reset)


class TrialAtMessage(TrialTable):
    """A trial whose fault always waits for a message of its request."""

    when: MessageTrigger
    """The message at which the fault is injected."""

    @property
    def trigger(self) -> MessageTrigger:
        return self.when


class ResetTrial(TrialAtMessage):
    """Resets the connection that carries a message, so that the message is lost.

    If that is the response to a commit, the caller cannot know whether its work is done.
    """

    kind: Literal["reset"] = "reset"

    def injected(self) -> Fault:
        return Reset(when=self.when.as_when())


class HalfOpenTrial(TrialAtMessage):
    """Loses a message and its connection without telling the caller, as a firewall does that forgets the connection.

    A program that waits there without a timeout or a keep-alive probe waits forever.
    """

    kind: Literal["half-open"] = "half-open"

    def injected(self) -> Fault:
        return HalfOpen(when=self.when.as_when())


class HoldTrial(TrialAtMessage):
    """Holds a message back until a timer of the application has fired, and then delivers it.

    chaosctl watches for the effect of that timer, for at most `recovery_timeout`, so you need not know its length.
    """

    kind: Literal["hold"] = "hold"
    until: HoldEnd
    """What must happen first. `timeout`: the caller gives up. `compensation`: it also runs out of retries, and undoes
    its work. `timer`: a service that was told of the held transaction asks for its outcome."""

    @model_validator(mode="after")
    def _check_until(self) -> Self:
        is_answer = asked_label(self.when.message) != self.when.message  # `asked_label` removes "answer to".
        if self.until == "compensation" and is_answer:
            raise ValueError('only a call has retries to hold. For a response, write until = "timeout".')
        return self

    def injected(self) -> Fault:
        return HoldOneMessage(when=self.when.as_when())

    @property
    def held_until(self) -> Until:
        return self.until


class RaceTrial(TrialAtMessage):
    """Holds a message of the request back until a second request has ended, or waits for a lock.

    The result must be the same as if the two requests had run one after the other.
    """

    may_break_something = False

    kind: Literal["race"] = "race"
    against: str
    """The second request. `itself` repeats the first, and `another-user` sends it as another user. Or name a request
    up to two places earlier or later in the scenario."""
    until: RaceEnd | None = None
    """Holds the message for longer. With `lock-expiry`, the second request starts only when the lock of the first has
    expired. With `poll`, the hold lasts until a program has polled the rows of the second request."""

    def injected(self) -> Fault:
        return HoldOneMessage(when=self.when.as_when())

    @property
    def held_until(self) -> Until | None:
        return self.until

    @property
    def rival(self) -> str:
        return self.against


class CrashTrial(TrialTable):
    """Kills a program or a server, and starts it again.

    With a long `restart_after`, this is an outage, in which the other programs must keep trying to reconnect.
    """

    kind: Literal["crash"] = "crash"
    when: MessageTrigger | None = None
    """The message at which the service is killed. If the service sends or receives it, the message is lost. Default:
    just before the request."""
    target: str = Field(min_length=1)
    """The service to kill. Of several replicas, it is the one that sends or receives the message. Without `when`, it is
    the active one."""
    restart_after: DurationRange
    """How long the service stays down."""

    def injected(self) -> Fault:
        when = self.when.as_when() if self.when else None
        return Crash(when=when, target=self.target, restart_after=self.restart_after)

    @property
    def trigger(self) -> MessageTrigger | None:
        return self.when

    @property
    def failed_service(self) -> str:
        return self.target


class FailoverTrial(TrialAtMessage):
    """Holds a message of a program's active replica, and gives another replica the chance to do the same work.

    That work must happen only once, whichever replica believes that it is the leader.
    """

    kind: Literal["failover"] = "failover"
    target: str = Field(min_length=1)
    """The program, which must have `replicas` and send the message in `when`."""
    by: Literal["pause", "isolation"]
    """`pause` freezes the active replica until another has taken over, which finds a stale leader. `isolation` resets
    the connections of a standby to the server that has the lease, which finds one that takes an error for a free
    lease."""

    @model_validator(mode="after")
    def _check_keys(self) -> Self:
        if self.when.source != self.target:
            raise ValueError(f'`when` must be a message of the `target`. Write from = "{self.target}" in it.')
        return self

    def injected(self) -> Fault:
        """Return the failure of the replica. `execution/injection/` holds the message, and chooses the moment."""
        when = self.when.as_when()
        if self.by == "pause":
            return Pause(when=when, target=self.target, until="failover")
        return ResetAll(when=when, target=self.target)

    @property
    def failed_service(self) -> str:
        return self.target

    @property
    def held_until(self) -> Until:
        return "failover"


def race_against(rival: str) -> Race:
    """Return the race for a value of `against`."""
    with_itself: dict[str, Race] = {ITSELF: "twice", ANOTHER_USER: "two-users"}
    return with_itself.get(rival, "together")


TRIALS: dict[str, type[TrialTable]] = {
    "reset": ResetTrial,
    "half-open": HalfOpenTrial,
    "hold": HoldTrial,
    "race": RaceTrial,
    "crash": CrashTrial,
    "failover": FailoverTrial,
}
"""The class of each `kind`."""
