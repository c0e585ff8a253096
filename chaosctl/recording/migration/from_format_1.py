"""The step from format 1 to format 2, in which a run records what its operations mean.

The table here describes the workloads of format 1, so it does not follow later changes of the code. A workload of the
user could not declare anything then, and stays without a declaration.
"""

from chaosctl.recording.migration import OldFile, Step, Table


def _declaration(data_type: str, *names: str, is_keyed: bool = False, **other_verbs: str) -> Table:
    """Return a stored declaration. Each of the `names` is also the verb of its operation."""
    return {"data_type": data_type, "verbs": {name: name for name in names} | other_verbs, "is_keyed": is_keyed}


SEMANTICS_BY_WORKLOAD = {
    "key-value": _declaration("register", "read", "write", "cas", is_keyed=True),
    "g-set": _declaration("set", "read", "add"),
    "broadcast": _declaration("set", "read", broadcast="add"),
    "set": _declaration("set", "read", "add", "remove", is_keyed=True),
    "g-counter": _declaration("counter", "read", "add"),
    "pn-counter": _declaration("counter", "read", "add"),
    "counter": _declaration("counter", "read", increment="add", is_keyed=True),
    "queue": _declaration("queue", "enqueue", "dequeue"),
    "lock": _declaration("lock", "acquire", "release"),
    "kafka": _declaration("log", "send", "poll", "commit_offsets", "list_committed_offsets", is_keyed=True),
    "txn-list-append": _declaration("list-append", "txn", is_keyed=True),
    "txn-rw-register": _declaration("rw-register", "txn", is_keyed=True),
    "bank": _declaration("bank", "transfer", "audit"),
    "order": _declaration("order", "buy", "audit"),
    "account": _declaration("account", "deposit", "withdraw", "balance", "read_ledger"),
    "shop": _declaration("shop", "browse", "order", "track", "books", "sales", "charges"),
    "tasks": _declaration("tasks", "task", "audit"),
    "consensus": _declaration("consensus", "propose", "learn"),
    "leadership": _declaration("leadership", "who-leads"),
    "suspects": _declaration("suspects", "suspects"),
    "fenced-work": _declaration("fenced-work", "work"),
    "unique-ids": _declaration("unique-ids", "generate"),
    "echo": _declaration("echo", "echo"),
    "application": _declaration("application"),
    "none": _declaration("none"),
}


def _run(run: Table, _source: OldFile) -> None:
    info = run["declared"]
    info.setdefault("semantics", SEMANTICS_BY_WORKLOAD.get(info["workload"]))


STEP: Step = {"run.json": _run}
