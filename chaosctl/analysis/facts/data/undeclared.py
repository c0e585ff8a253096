"""Supplies the declaration for a workload that has none, so that all checks read its history in the same way.

A file may name a check such as `linearizable` for a workload without `semantics`. Its operations then have the names
of their verbs, which also give the data type. Only this module looks at the form of values to learn what they mean:

    add 1, read [1]                  a set
    add 1, read 1                    a counter
    write ["x", 5], read ["x", 5]    registers with keys
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable

from msgspec.structs import replace

from chaosctl.analysis.facts.data.values import hashable, is_pair
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.semantics import VERBS, DataType, Semantics, Verb

SYNONYMS: dict[Verb, Verb] = {"get": "read", "put": "write", "increment": "add"}
"""The verbs of other tools that mean one which a workload can declare."""


@cached_per_recording
def declaration_of(recording: Recording) -> Semantics:
    """Return the workload's declaration, with what it leaves open filled in."""
    declared = recording.info.semantics
    if declared is None or not declared.verbs:
        return _assumed_declaration(recording)
    # `is_keyed` is true by default, but a queue or a lock may take the values of the built-in one, which has no keys.
    if declared.is_keyed and declared.data_type == "queue":
        names_queues = any(is_pair(call.invoked.value) for call in calls_of(recording, "dequeue", "drain"))
        return replace(declared, is_keyed=names_queues)
    if declared.is_keyed and declared.data_type == "lock":
        return replace(declared, is_keyed=values_name_mutexes(calls_of(recording, *VERBS["lock"])))
    return declared


def values_name_mutexes(calls: Iterable[Call]) -> bool:
    """Return whether the value of `acquire "a"` is the name of a mutex. It could also be the name of the client.

    Several processes compete for a mutex, but each has a name of its own. So we guess that values name mutexes if every
    operation has one, and two processes use the same.
    """
    processes_by_value: dict[Hashable, set[int]] = defaultdict(set)
    for call in calls:
        processes_by_value[hashable(call.invoked.value)].add(call.invoked.process)
    if None in processes_by_value:
        return False
    return any(len(processes) > 1 for processes in processes_by_value.values())


def _assumed_declaration(recording: Recording) -> Semantics:
    calls = calls_of(recording)
    verbs = {call.invoked.f: SYNONYMS.get(call.verb, call.verb) for call in calls}
    data_type = _data_type_of(set(verbs.values()), has_increments="increment" in verbs)
    own_verbs = {name: verb for name, verb in verbs.items() if verb in VERBS[data_type]}
    own_calls = [call for call in calls if call.invoked.f in own_verbs]

    if recording.info.semantics is not None and recording.info.data_type == "none":  # As for an imported history.
        is_keyed = recording.info.semantics.is_keyed
    elif data_type == "lock":
        is_keyed = values_name_mutexes(own_calls)
    else:
        is_keyed = all(_names_key(own_verbs[call.invoked.f], call.invoked.value) for call in own_calls)

    if data_type == "set" and "remove" not in verbs and _reads_numbers(own_calls, is_keyed=is_keyed):
        data_type = "counter"
    return Semantics(data_type, own_verbs, is_keyed)


def _data_type_of(verbs: set[Verb], *, has_increments: bool) -> DataType:
    if has_increments:
        return "counter"
    candidates: tuple[DataType, ...] = ("set", "queue", "lock", "rw-register")
    for data_type in candidates:
        if verbs.intersection(VERBS[data_type]) - {"read"}:
            return data_type
    return "register"


def _names_key(verb: Verb, argument: object) -> bool:
    match verb, argument:
        case "read", _:  # Without keys, a read has nothing to send.
            return argument is not None
        case "cas", [_key, change]:  # Without a key, it is a pair too: [old, new].
            return is_pair(change)
    return is_pair(argument)


def _reads_numbers(calls: list[Call], *, is_keyed: bool) -> bool:
    results = [call.result for call in calls if call.verb == "read"]
    if is_keyed:
        results = [result[1] for result in results if is_pair(result)]
    has_list = any(isinstance(result, list) for result in results)
    return not has_list and any(isinstance(result, int) for result in results)
