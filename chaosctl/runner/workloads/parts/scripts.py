"""The part of a workload that handles scripts: operations that are listed in advance, instead of drawn in the run."""

from itertools import cycle
from random import Random
from typing import Any

import msgspec

from chaosctl.runner.workloads.declared_script import declared_script, objects_written
from chaosctl.runner.workloads.workload import Invocation, Part

MAX_EXAMPLE_CLIENTS = 50
"""The draws for `small_script` come from so many clients, because a workload may keep a list with one item for each."""

SMALL_SCRIPT_DRAWS = 2_000
"""How many operations `small_script` chooses from. With a ratio of 1 %, about 20 of them are of a rare kind."""


class Scripts(Part):
    """By default, a file can list only operations without a value, and the model checker follows the declaration."""

    @property
    def verified_operations(self) -> int:
        """How many operations of `small_script` the model checker uses if `[verify]` sets bounds but not `operations`.

        These are two writes and a read. A register gets a second read, because only that can show a stale cache.
        """
        semantics = self.workload.semantics
        return 4 if semantics is not None and semantics.data_type == "register" else 3

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return the operation for a step of `workload.script`, where an experiment lists its operations by hand.

        Raises ValueError if the value is invalid.
        """
        if value is not None:
            raise ValueError(f"{f} takes no value")
        return Invocation(f)

    def script_value(self, f: str, value: Any) -> Any:
        """Convert a value from the history into the form that `workload.script` takes. The inverse of `scripted`."""
        return value

    def admit_scripted(self, invocation: Invocation) -> str:
        """Note that a step of the script is due. Return why it must not be sent, or "" to send it."""
        return ""

    def small_script(self) -> list[Invocation]:
        """Return a few conflicting operations for the model checker, each with its node.

        An exhaustive search can afford only the first few operations, so the script begins with two conflicting writes
        and a read. The read stands between the writes if they alone would give the checks nothing to compare. Each
        operation has a client of its own and must be legal at any time, because the model checker sends any of them in
        any order.
        """
        clients = [number % MAX_EXAMPLE_CLIENTS for number in range(SMALL_SCRIPT_DRAWS)]
        return self.spread(*declared_script(self.workload, self._draw(clients, Random(0))))

    def objects_written(self, invocation: Invocation) -> list[Any]:
        """Return the keys that an operation may change. Two writes conflict if they share one.

        If the workload has only one object, None stands for its key.
        """
        return objects_written(self.workload, invocation)

    def examples(self, count: int, random: Random) -> list[Invocation]:
        """Return up to `count` operations with which the load could begin, without any effect on the load itself."""
        return self._draw(list(range(count)), random)

    def later_examples(self, count: int) -> list[Invocation]:
        """Return operations that a player may send, but that `examples` lacks because they need an earlier response."""
        return []

    def spread(self, *operations: Invocation) -> list[Invocation]:
        """Assign nodes round-robin to the operations that name no node. Drop operations that the options turn off."""
        shares = self.workload.options.shares()
        allowed = [operation for operation in operations if shares.get(operation.f, 1) > 0]
        return [
            msgspec.structs.replace(operation, node=operation.node or node)
            for operation, node in zip(allowed, cycle(self.workload.nodes))
        ]

    def _draw(self, clients: list[int], random: Random) -> list[Invocation]:
        workload = self.workload
        fresh = type(workload)(workload.options, workload.nodes, workload.placement)  # `next` changes the state.
        draws = [fresh.next(client, random) for client in clients]
        return [each for each in draws if each is not None]
