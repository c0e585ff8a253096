"""Which messages, events and points a pattern has, for faults that wait for one or aim at it.

The names are found by inspecting the code of roles, so no node runs here.
"""

from functools import partial

import pytest

from chaosctl.node.dispatch import handler_names
from chaosctl.node.event import Event
from chaosctl.node.messages import Message
from chaosctl.node.role import Role
from chaosctl.node.vocabulary import disk_points, event_names, message_types
from chaosctl.node.wire import tag_of
from chaosctl.patterns import PATTERNS, load_pattern


def messages_of(pattern: str) -> tuple[str, ...]:
    return message_types(tuple(load_pattern(pattern).roles.values()))


@pytest.mark.parametrize("name", PATTERNS)
def test_fault_can_aim_at_every_request_that_clients_and_nodes_send(name: str) -> None:
    handled = {tag_of(kind) for role in load_pattern(name).roles.values() for kind in handler_names(role)}
    assert handled <= set(messages_of(name))


def test_messages_of_other_patterns_are_excluded() -> None:
    for name in PATTERNS:
        load_pattern(name)
    assert "half" in messages_of("transactional-message")
    assert "half" not in messages_of("saga")
    assert {"write", "write_ok", "error"} <= set(messages_of("multi-paxos"))


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("name", PATTERNS)
def test_fault_can_wait_for_every_event_that_the_pattern_declares(name: str) -> None:
    pattern = load_pattern(name)
    declared = {pattern.leader_event, pattern.stepped_down_event} - {None}
    assert declared <= set(event_names(pattern.all_role_classes()))


class Ask(Message): ...


class Answer(Message): ...


class Unused(Message): ...


def make_answer() -> Message:
    return Answer()


class Took(Event, tag="taken"): ...


class Answerer(Role):
    """A role that names messages, events and points in several ways. It is inspected, and never run."""

    async def on_ask(self, ask: Ask) -> None:
        self.emit(Took())
        self.emit("was_asked" if ask else "never")
        await self.store.sync("note")
        await self.store.sync(point="stamp")
        await self.database.rollback_prepared("t0", "undo")
        await self.database.commit_prepared("t1", then=partial(self.emit, "done"))
        await self.reply(ask, make_answer())


def test_messages_include_those_built_by_functions_but_not_unused_ones() -> None:
    assert message_types((Answerer,)) == ("answer", "ask", "error")


def test_events_and_points_are_those_that_a_role_names() -> None:
    assert event_names((Answerer,)) == ("done", "never", "taken", "was_asked")
    assert disk_points(Answerer) == ("commit-prepared", "note", "stamp", "undo")
