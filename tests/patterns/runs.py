"""What the tests of whole runs share: overrides that add faults or operations, and queries of a finished run.

    run = simulate(ONE_TRANSFER, overrides=[with_faults(crash_at("n1/orchestrator.decision:pre"))])

The name of a point ends with `pre` for the moment before the step, or `post` for the moment after it.
"""

import json
from typing import Any

from chaosctl.recording.records import MessageRow
from tests.conftest import Run

Table = dict[str, Any]
"""A table of an experiment file, such as one of its `[[faults]]`."""


# Overrides.


def with_faults(*faults: Table) -> str:
    """Return an override that replaces an experiment's faults."""
    return f"faults={_as_toml(list(faults))}"


def with_script(*steps: Table) -> str:
    """Return an override that makes clients send exactly these operations."""
    return f"workload.script={_as_toml(list(steps))}"


def crash_at(point: str, restart_after: str = "30ms") -> Table:
    """Return a fault that crashes a node when it reaches `point`."""
    return {"kind": "crash", "when": {"failpoint": point}, "restart_after": restart_after}


def stall_at(point: str, duration: str) -> Table:
    """Return a fault that blocks the task that reaches `point`."""
    return {"kind": "stall", "when": {"failpoint": point}, "duration": duration}


def transfer(amount: int, source: str = "a0", dest: str = "a1", at: str = "200ms", **fields: str) -> Table:
    """Return a step of a script that asks n1 for a transfer."""
    return {"at": at, "node": "n1", "f": "transfer", "value": {"from": source, "to": dest, "amount": amount, **fields}}


def _as_toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {_as_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(_as_toml(item) for item in value) + "]"
    return json.dumps(value)  # JSON and TOML write strings, numbers and booleans alike.


# Queries.


def sent_messages(run: Run) -> list[MessageRow]:
    """Return one row per message, from the moment it was sent."""
    return [row for row in run.finished.recording.messages() if row.status == "sent"]


def types_between_nodes(run: Run) -> list[str]:
    """Return the type of each message from one node to another, in order."""
    remote = [row for row in sent_messages(run) if row.process != row.dest]
    return [row.type for row in remote if not _is_client(row.process) and not _is_client(row.dest)]


def syncing_nodes(run: Run) -> list[str]:
    """Return the node of each sync since the workload began."""
    return [row.node for row in run.finished.recording.events if row.event == "synced" and row.time > 0]


def final_balances(run: Run) -> dict[str, int]:
    """Return the final balances of a0 and a1, the accounts that scripted transfers use."""
    balances = {}
    for row in run.finished.recording.operations:
        if row.final and row.type == "ok":
            balances.update(row.value)
    return {account: balances[account] for account in ("a0", "a1")}


def _is_client(name: str) -> bool:
    return name.startswith("c")
