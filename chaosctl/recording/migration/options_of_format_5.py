"""A part of the step from format 5: the facts that checks and metrics used to read from the names of options."""

from chaosctl.recording.migration import Table


def state_facts(info: Table) -> None:
    """Give an old run the facts that reproduce its verdict, even where a name was misread."""
    options: Table = info["options"]
    workload: Table = info["workload_options"]
    integers = {name: int(value) for name, value in (workload | options).items() if isinstance(value, int)}
    facts = {
        "opening_balances": _opening_balances(integers),
        "opening_balance": integers.get("balance"),
        "max_balance": integers.get("max_balance") or None,
        "units_per_item": integers.get("units"),
        "is_failover_manual": options.get("failover") == "manual",
        "tie_breaker": str(options.get("tie_breaker", "")),
        "nodes_behind": [node for node in info["nodes"] if node in _list(options, "behind")],
        "acknowledges_alone": options.get("quorum") == "none",
        "staleness_bound_s": _number(options, "ttl"),
        "handoff_interval_s": _number(options, "handoff_interval") or 0.0,
        "handoff_timeout_s": _number(options, "replica_timeout") or 0.0,
        "max_deliveries": integers.get("max_attempts"),
        "broker": options["broker"] if options.get("broker") in ("embedded", "redis") else None,
        "lease_s": _number(workload, "lease") or 0.0,
        "update_refuses_deleted": bool(workload.get("update_refuses_deleted")),
        "update_sends_version": "update" in _list(workload, "versioned"),
    }
    info.setdefault("facts", facts)
    info.setdefault("durations_s", {name: value for name, value in options.items() if isinstance(value, float)})
    info.setdefault("has_database_servers", options.get("backend", "embedded") != "embedded")


def _opening_balances(integers: dict[str, int]) -> dict[str, int]:
    if "accounts" not in integers or "balance" not in integers:
        return {}
    opening = {f"a{number}": integers["balance"] for number in range(integers["accounts"])}
    for number in range(integers.get("items", 0)):
        opening |= {f"stock/i{number}": integers.get("units", 0), f"sold/i{number}": 0, f"revenue/i{number}": 0}
    return opening | {f"wallet/c{number}": integers["balance"] for number in range(integers.get("customers", 0))}


def _number(options: Table, name: str) -> float | None:
    value = options.get(name)
    return float(value) if isinstance(value, int | float) else None


def _list(options: Table, name: str) -> list[object]:
    value = options.get(name)
    return value if isinstance(value, list) else []
