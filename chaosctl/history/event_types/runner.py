"""Events that the runner records about processes, their output and the machine. Times are in nanoseconds."""

from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.records import Unserved


class RunnerEvent(RecordedEvent):
    """Something that the runner observed. `node` is the node that it concerns, if there is one."""

    from_runner = True

    @classmethod
    def subtypes(cls) -> dict[str, type["RunnerEvent"]]:
        """Return this type and all that derive from it, by event name."""
        types = {str(cls.__struct_config__.tag): cls}
        for subclass in cls.__subclasses__():
            types |= subclass.subtypes()
        return types


# Nodes.


class Started(RunnerEvent):
    """The runner started a node's process."""

    wiped: bool = False
    """Whether a fault had erased the node's disk."""
    lost_syncs: int = 0
    """How many of its last syncs a fault had undone."""


class Ready(RunnerEvent):
    """A node answered `init`."""


class Killed(RunnerEvent):
    """The runner killed a node. `Exited` follows."""


class Exited(RunnerEvent):
    """A node's process ended."""

    status: int | None = None
    expected: bool = True
    """False if the node exited on its own."""
    was_starting: bool = False
    error: str = ""
    """The line of stderr that most likely gives the cause."""
    bug: str | None = None
    """The exception, if the node ran a built-in pattern."""


class NotRecovered(RunnerEvent):
    """The runner gave up waiting for the system to serve again after the last fault."""

    since_ns: int
    timeout_ns: int
    unserved: list[Unserved]


class RecoveredLate(RunnerEvent):
    """The system served again, but only after the runner had waited for it."""

    waited_ns: int


# Problems.


class Problem(RunnerEvent):
    """Something went wrong that no fault was meant to cause."""

    why: str = ""
    line: str = ""
    """The start of the offending line of output, if there is one."""


class NoInitOk(Problem, tag="no-init-ok"):
    """A node did not answer `init` in time."""


class MalformedLine(Problem, tag="malformed-line"):
    """A node wrote a line that is not a message."""


class MalformedAnswer(Problem, tag="malformed-answer"):
    """A node sent an answer that its client cannot read."""


class NeverAsked(Problem, tag="never-asked"):
    """A node sent an answer whose `in_reply_to` matches no request."""


class InboxFull(Problem, tag="inbox-full"):
    """A node read its input so slowly that messages were dropped."""


class LimitReached(Problem, tag="limit-reached"):
    """A simulation used up its steps."""


class CommandFailed(Problem, tag="command-failed"):
    """A command from the experiment file failed."""


class PastNetwork(Problem, tag="past-network"):
    """Another node reached this one over a connection that faults cannot affect."""


# Database servers and message brokers that patterns use.


class ServerEvent(RunnerEvent):
    """A backend server started or stopped."""

    server: str = ""


class ServerStarted(ServerEvent):
    """The runner started the server."""

    kind: str = ""
    """The product, such as "redis"."""
    promise: str = ""
    """For a broker: what it does with a message before it acknowledges it."""


class ServerKilled(ServerEvent):
    """A fault killed the server."""


class ServerExited(ServerEvent):
    """The server's process ended."""


# The machine.


class MachineBusy(RunnerEvent):
    """A process waited for a processor for longer than a timeout of the experiment."""

    process: str
    delay_ns: float
    timeout_ns: float
    timeout_key: str | None = None
    """The key that sets this timeout, if it is known."""
    delays: tuple[tuple[float, float], ...] = ()
    """Start and length of each delay."""
    slowdown_needed: float = 0
    """The `--slowdown` that makes these delays harmless; 0 if none does."""


class MessagesLate(RunnerEvent):
    """On average, messages arrived `mean_ns` later than planned."""

    mean_ns: float
    slowdown_needed: float = 0


class RateNotKept(RunnerEvent):
    """chaosctl sent `late` of `due` operations too late, by up to `lag_ns`."""

    late: int
    due: int
    lag_ns: float
