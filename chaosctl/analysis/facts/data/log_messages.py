"""The messages that clients sent to Kafka-style logs, and those that their polls returned.

    operation    argument               result
    send         [key, message]         offset
    poll         {key: first offset}    {key: [[offset, message], ...]}

A *key* names a log, and an *offset* is a position in it. A poll has its keys in a JSON object, so all keys are text.
"""

from typing import Any, NamedTuple

from chaosctl.recording.calls import Call, calls_of, successful_calls
from chaosctl.recording.recording import Recording, cached_per_recording

LogKey = str

NO_OFFSET = -1
"""Below every offset."""


class LogMessage(NamedTuple):
    """A message in the log `key`, as a send or a poll showed it."""

    key: LogKey
    offset: int
    """NO_OFFSET for a send that was not acknowledged."""
    value: Any
    call: Call


class PolledLog(NamedTuple):
    """What a successful poll asked of one log, and what it got."""

    key: LogKey
    first_offset: int | None
    """None if the answer has a log for which the poll did not ask."""
    offsets: list[int]
    values: list[Any]
    """The message at each of the `offsets`."""
    call: Call

    def messages(self) -> list[LogMessage]:
        entries = zip(self.offsets, self.values, strict=True)
        return [LogMessage(self.key, offset, value, self.call) for offset, value in entries]


@cached_per_recording
def sent_messages(recording: Recording) -> list[LogMessage]:
    """Return the message of each send, whatever its outcome, in order of invocation."""
    return [message_of(send) for send in calls_of(recording, "send")]


def message_of(send: Call) -> LogMessage:
    key, value = send.invoked.value
    return LogMessage(str(key), send.result if send.outcome == "ok" else NO_OFFSET, value, send)


@cached_per_recording
def polled_logs(recording: Recording) -> list[PolledLog]:
    """Return each log of each successful poll, in order of invocation. A log that the answer omits is empty."""
    logs = []
    for poll in successful_calls(recording, "poll"):
        first_offsets = poll.invoked.value
        for key in poll.result | first_offsets:
            entries = poll.result.get(key, ())
            offsets = [offset for offset, _value in entries]
            values = [value for _offset, value in entries]
            logs.append(PolledLog(str(key), first_offsets.get(key), offsets, values, poll))
    return logs
