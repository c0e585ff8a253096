"""Events are read as types, and those types fit what the built-in patterns emit.

`tests/checkers/stories.py` explains `Story` and the notation of events.
"""

import importlib
import pkgutil

import msgspec
import pytest

from chaosctl.catalogue import load_pattern
from chaosctl.events import Event
from chaosctl.history import event_types
from chaosctl.history.event_types import MalformedEventError, RecordedEvent
from chaosctl.history.event_types.elections import BecameLeader, LeaderClaim, LeaseRenewed, Voted
from chaosctl.history.event_types.transactions import Committed
from chaosctl.history.events import events_of
from chaosctl.metrics import measure_all
from chaosctl.node.calls import AnsweredEarly
from chaosctl.patterns import PATTERNS
from tests.checkers.stories import Story


def test_events_come_once_and_in_order():
    recording = Story("n2 voted term=3 candidate=n1; n1 became_leader epoch=3 extra=1").again(0).recording()
    events = events_of(recording, BecameLeader, Voted)
    assert [(type(event), event.node, event.term) for event in events] == [(Voted, "n2", 3), (BecameLeader, "n1", 3)]


def test_unrelated_events_of_the_same_name_are_skipped():
    recording = Story("n1 committed index=1 term=1 by=1; n1 committed gid=g").recording()
    assert [event.gid for event in events_of(recording, Committed)] == ["g"]


def test_a_malformed_event_names_its_node_and_field():
    with pytest.raises(MalformedEventError, match=r'"voted" of n2.*term'):
        events_of(Story("n2 voted term=three candidate=n1").recording(), Voted)


@pytest.mark.parametrize(("token", "is_measured"), [("1", True), ("one", False)])
def test_a_metric_has_no_value_if_its_events_are_malformed(token, is_measured):
    recording = Story(f"n1 written position=1 token=2; n1 written position=2 token={token}").recording()
    assert ("damaging-writes" in measure_all(recording)) is is_measured


def test_patterns_emit_every_field_that_is_read():
    """Otherwise, renaming an event or a field in a pattern would silently disable a check."""
    emitted = _emitted_types()
    for reader in _read_types():
        writers = [kind for kind in emitted if kind.__struct_config__.tag == reader.__struct_config__.tag]
        assert writers, reader
        inherited = _fields(BecameLeader if reader is LeaseRenewed else RecordedEvent)
        written = {field for writer in writers for field in _fields(writer)}
        assert _fields(reader) - inherited <= written, reader


def _emitted_types():
    """Return the event classes that the built-in patterns emit."""
    for name in PATTERNS:
        load_pattern(name)  # A subclass exists only once its module is imported.
    return {*_subclasses(Event), AnsweredEarly}


def _read_types():
    """Yield the classes through which checks and metrics read the events of nodes."""
    package = event_types.__name__
    for module in pkgutil.iter_modules(event_types.__path__):
        importlib.import_module(f"{package}.{module.name}")

    for kind in _subclasses(RecordedEvent):
        is_base_class = kind.__name__.endswith(("Event", "Change")) or kind.__name__ == "Decision"
        if is_base_class or kind.from_runner or kind is LeaderClaim:
            continue
        if kind.__module__.startswith(package):
            yield kind


def _subclasses(base):
    for child in base.__subclasses__():
        yield child
        yield from _subclasses(child)


def _fields(kind):
    return {field.encode_name for field in msgspec.structs.fields(kind)}
