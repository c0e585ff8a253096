"""Tells which messages of a page's log are heartbeats and polls, which the reader may hide.

A pattern declares the types that are nothing else (`Message.is_periodic`). But one type may be both a heartbeat and the
way in which data travels, so for the other types that recur in the background, the content decides:

    append_entries  term 2, round 62, entries []         a heartbeat: its batch is empty
    append_entries  term 2, round 63, entries [no-op]    replication, and so is the response to it

In doubt a message is shown, because a node would otherwise seem to learn something from nowhere.
"""

from collections.abc import Iterable
from typing import Any

from chaosctl.recording.recording import RunInfo
from chaosctl.reports.sequence.threads import TracedMessage

_Fields = dict[str, Any]


def heartbeats_among(messages: Iterable[TracedMessage], info: RunInfo) -> set[TracedMessage]:
    """Return the heartbeats, the polls and the responses to them. `messages` must be in order of time."""
    heartbeats = set()
    last_delivered: dict[tuple[str, str, str], _Fields] = {}
    for message in messages:
        if message.thread is not None or not message.is_periodic:
            continue
        if message.name in info.vocabulary.periodic_messages:
            heartbeats.add(message)
            continue

        fields = _content_of(message)
        kind_on_link = message.name, message.sender, message.receiver
        known = last_delivered.get(kind_on_link, {})
        if message.delivered_ns is not None:
            last_delivered[kind_on_link] = fields
        if _has_new_data(fields, known):
            continue
        is_heartbeat = message.request in heartbeats if message.request else _is_idle(fields, known, info)
        if is_heartbeat:
            heartbeats.add(message)
    return heartbeats


def _content_of(message: TracedMessage) -> _Fields:
    return {name: value for name, value in message.fields.items() if name not in ("msg_id", "in_reply_to")}


def _has_new_data(fields: _Fields, known: _Fields) -> bool:
    """Return whether a list or an object has content, and another than in the last message that the receiver got."""
    filled = [name for name, value in fields.items() if isinstance(value, list | dict) and value]
    return any(fields[name] != known.get(name) for name in filled)


def _is_idle(fields: _Fields, known: _Fields, info: RunInfo) -> bool:
    """Return whether a request says nothing, given that none of its lists and objects has new data."""
    if info.subject_kind != "pattern":
        return True  # Other programs cannot declare their heartbeats, which often count rounds.
    # A pattern can, so a changed number may well be data, unless the message has a batch for that.
    has_empty_batch = any(value in ([], {}) for value in fields.values())
    return has_empty_batch or fields == known
