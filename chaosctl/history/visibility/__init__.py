"""Which acknowledged writes each read missed, and which writes are lost, from the clients' history.

A read *misses* a write if the write was acknowledged before the read began, and the answer shows neither the write nor
anything that may have replaced it. "Before" is the order of the history's rows, so concurrent operations never miss
each other. A write is *lost* if a final read misses it.

Each data type has one function in `DATA_TYPES` that says what its reads miss.
"""

from collections.abc import Callable

from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.visibility import counters, queues, registers, sets
from chaosctl.history.visibility.accesses import Visibility
from chaosctl.history.visibility.losses import unread_nodes

DATA_TYPES: dict[str, Callable[[Recording], Visibility]] = {
    "key-value": registers.of_key_value,
    "txn-rw-register": registers.of_register_transactions,
    "g-set": sets.of_growing_set,
    "broadcast": sets.of_growing_set,
    "set": sets.of_sets,
    "txn-list-append": sets.of_list_transactions,
    "account": sets.of_account,
    "shop": sets.of_shop,
    "tasks": sets.of_tasks,
    "g-counter": counters.of_counter,
    "pn-counter": counters.of_counter,
    "counter": counters.of_counters,
    "queue": queues.of_queue,
    "kafka": queues.of_logs,
}
"""The workloads whose reads show writes, each with the function that compares them."""


@cached_per_recording
def visibility_of(recording: Recording) -> Visibility:
    """Return what reads missed and what is lost. It is empty for a workload that is not in `DATA_TYPES`."""
    if recording.info.workload not in DATA_TYPES:
        return Visibility([], [], set())
    result = DATA_TYPES[recording.info.workload](recording)
    result.is_exact &= recording.complete and not unread_nodes(recording)
    return result
