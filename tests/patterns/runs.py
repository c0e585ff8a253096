"""Faults as TOML, and queries of a finished run, that the tests of several patterns share.

A point, such as `n1/role.decision:pre`, is the moment before (`pre`) or after (`post`) a step of a role.
"""

from tests.conftest import Run


def crash(point: str, restart_after: str = "30ms") -> str:
    """Return a fault that crashes a node when it reaches `point`."""
    return f'[[faults]]\nkind = "crash"\nwhen = {{ point = "{point}" }}\nrestart_after = "{restart_after}"\n'


def stall(point: str, duration: str) -> str:
    """Return a fault that blocks the task that reaches `point`."""
    return f'[[faults]]\nkind = "stall"\nwhen = {{ point = "{point}" }}\nduration = "{duration}"\n'


def sent_messages(run: Run) -> list:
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
