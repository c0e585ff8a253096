"""The step from format 0 to format 1.

The names and tables here describe those two formats, so they do not follow later changes of the code.
What format 0 did not record stays empty, such as the checks that all seeds of a sweep have passed.
"""

from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

from chaosctl.recording.files.run_order import runs_of
from chaosctl.recording.migration import OldFile, Step, Table

# Runs.

RENAMED_EVENTS = {"leads_with": "leader_log", "obeyed": "epoch_accepted", "handed_back": "hint_delivered"}
"""Of the renamed events, those that a check reads. The others keep their names, which run.json describes."""

RENAMED_EVENTS_BY_PATTERN = {
    "single": {"came_back": "recovered"},
    "txn-store": {"came_back": "recovered"},
    "two-phase-commit": {"absorbed": "nothing_prepared"},
}

RENAMED_FIELDS = {
    "appended": ("before", "prev_term"),
    "committed": ("by", "current_term"),
    "hint_delivered": ("home", "replica"),
    "hint": ("home", "replica"),
}
"""By the name of an event or a message. A row keeps the old field too, because the stored captions refer to it."""

RENAMED_CHECKS = {"one-value-per-ballot": "unique-ballots"}

READ_ONLY_OPERATIONS = {
    **dict.fromkeys(["broadcast", "g-set", "g-counter", "pn-counter", "key-value", "set", "counter"], ("read",)),
    **dict.fromkeys(["tasks", "bank", "order"], ("audit",)),
    "echo": ("echo",),
    "kafka": ("list_committed_offsets", "poll"),
    "leadership": ("who-leads",),
    "consensus": ("learn",),
    "suspects": ("suspects",),
    "account": ("balance", "read_ledger"),
    "shop": ("books", "browse", "charges", "sales", "track"),
}

NEEDED_ROLES = {
    "single": ("server",),
    "lease": ("holder", "resource"),
    "leader-workers": ("supervisor", "worker"),
    "two-phase-commit": ("transaction-manager", "resource-manager"),
    "tcc": ("coordinator", "participant"),
    "saga": ("orchestrator", "participant"),
}

LOSS_EVENTS_BY_FIRST_WORDS = {
    "Without a quorum": ("two-leaders",),
    "With automatic failover": ("two-leaders",),
    "Asynchronous replication": ("failover", "two-leaders"),
    "Redis acknowledges": ("failover", "two-leaders"),
    "With synchronous_commit": ("crash",),
    "Last-writer-wins": ("conflict",),
}
"""Format 0 had one sentence on why a design loses writes, and only its words say in which events."""


def _run(run: Table, _source: OldFile) -> None:
    info = run["declared"]
    info["read_only"] = READ_ONLY_OPERATIONS.get(info["workload"], ())
    info["needed_roles"] = NEEDED_ROLES.get(info["pattern"], ())
    del info["timeout_advice"]  # The verdict has this sentence wherever it applied.

    why = info.pop("loss_trade_off")
    for first_words, events in LOSS_EVENTS_BY_FIRST_WORDS.items():
        if why.startswith(first_words):
            info["loss_trade_offs"] = dict.fromkeys(events, why)

    names = _event_names(info["pattern"])
    info["milestones"] = [names.get(name, name) for name in info["milestones"]]
    for key in ("event_captions", "event_cells", "key_events"):
        info[key] = {names.get(name, name): value for name, value in info[key].items()}


def _event_names(pattern: str) -> dict[str, str]:
    return RENAMED_EVENTS | RENAMED_EVENTS_BY_PATTERN.get(pattern, {})


def _experiment(experiment: Table, _source: OldFile) -> None:
    expect = experiment.get("expect", {})
    for key in expect.keys() & {"checks", "violates"}:
        expect[key] = [RENAMED_CHECKS.get(name, name) for name in expect[key]]
    for trial in experiment.get("trials", ()):
        _trial_table(trial)


def _verdict(verdict: Table, _source: OldFile) -> None:
    verdict["checks"] = {RENAMED_CHECKS.get(name, name): check for name, check in verdict["checks"].items()}
    verdict["cause"] = RENAMED_CHECKS.get(verdict["cause"], verdict["cause"])


def _controls(controls: list[Table], _source: OldFile) -> None:
    for control in controls:
        control["checks"] = {RENAMED_CHECKS.get(name, name): result for name, result in control["checks"].items()}


def _event(row: Table, source: OldFile) -> None:
    fields = row.get("fields", {})
    if row.get("role") == "runner":
        if row["event"] in ("trial_ended", "reset_tried"):
            _trial(fields["trial"])
        return
    names = _event_names(source.read("run.json")["declared"]["pattern"])
    row["event"] = names.get(row["event"], row["event"])
    _add_renamed_field(row["event"], fields)


def _message(row: Table, _source: OldFile) -> None:
    if row.get("type") == "hint":
        _add_renamed_field("hint", row.get("body", {}))


def _add_renamed_field(name: str, fields: Table) -> None:
    if name in RENAMED_FIELDS:
        old, new = RENAMED_FIELDS[name]
        if old in fields:
            fields.setdefault(new, fields[old])


# The search of an application.

NOT_JUDGED = "an older chaosctl ran it, and this one cannot judge that kind of trial"


def _trial(trial: Table) -> None:
    """A trial of a kind that is gone counts as not injected, so it proves nothing, and the report names it."""
    injection = trial.setdefault("injection", {})
    injection.pop("absence", None)
    is_follow_up = trial.pop("is_follow_up", False)
    is_replaced = _trial_table(trial["fault"])
    if is_replaced or is_follow_up:
        injection.setdefault("not_injected_reason", NOT_JUDGED)


def _trial_table(table: Table) -> bool:
    """Return whether format 1 has no such trial. A reset at the same place then stands in for it."""
    if _has_equivalent(table):
        table.pop("standby", None)
        return False
    link = {key: table[key] for key in ("from", "to") if key in table}
    when = table.get("when", link | {"message": "*"})
    kept: Table = {key: table[key] for key in ("name", "request", "count") if key in table}
    table.clear()
    table.update(kept, kind="reset", when=when)
    return True


def _has_equivalent(table: Table) -> bool:
    match table:
        case {"kind": "link-reset" | "status" | "delay"} | {"burst": int()} | {"until": "recovery"}:
            return False
        case {"kind": "failover", "by": "isolation", "standby": True}:
            return True
        case {"kind": "failover", "by": "pause"}:
            is_sender = table["when"].get("from") == table["target"]
            return is_sender and not table.get("standby") and "against" not in table
        case {"kind": "failover"}:
            return False
    return True


def _application_search(search: Table, _source: OldFile) -> None:
    if search.pop("resume_command", None) is None:
        return
    for entry in search["plan"]:
        has_follow_up = entry["fault"]["kind"] == "failover"
        if _trial_table(entry["fault"]) or has_follow_up:
            entry["covers"] = entry["name"]  # It may have found a bug, so the search must not pass without it.
        if fallback := entry.get("fallback"):
            _trial_table(fallback["fault"])


def _application_exploration(exploration: Table) -> None:
    for finding in exploration["findings"]:
        finding.setdefault("kind", _kind_of(finding))
        finding["details"] += filter(None, [finding.pop("commits", ""), finding.pop("remedy", "")])
        for statement in finding["statements"]:
            statement.setdefault("rank", 0)


def _kind_of(finding: Table) -> str:
    """Format 0 has no word for what went wrong, so we say only how certain it is."""
    if finding["ignore"]:
        return "to review"
    return "bug" if finding["verdict"] == "fail" else "suspect"


# The documents of the other searches.

HIGHER_IS_BETTER = ("throughput", "availability", "query-accuracy")
NEITHER_IS_BETTER = ("operations", "deduplicated-messages")


def _explore(document: Table, source: OldFile) -> None:
    if "findings" in document:
        _application_exploration(document)
    else:
        _sweep(document, source)


def _sweep(sweep: Table, source: OldFile) -> None:
    runtime = "simulated" if sweep["runtime"] == "simulation" else "real processes"
    sweep["subject"] = [sweep.pop("system"), runtime]
    sweep["newest_run"] = _newest_run_before(source.file)
    sweep["notes"] = [note.removeprefix("Note: ") for note in sweep["notes"]]
    sweep["untried"] = sweep.pop("not_tolerated")
    if sweep.pop("ordered_links"):
        sweep["untried"].append("reordered messages")
    sweep.update(skips_own_faults=False, coverage=[], passed_checks=[], worst=None)

    for group in [*sweep["unknown"], *sweep["errors"]]:
        group["cause"] = ""
    threshold_metrics = {threshold["worst"]["metric"] for threshold in sweep["thresholds"]}
    failed_checks = Counter[str]()
    for group in sweep["groups"]:
        names = [RENAMED_CHECKS.get(name, name) for name in group["violates"].split(", ")]
        group["cause"] = names[0]
        failed_checks.update({name: group["count"] for name in names if name and name not in threshold_metrics})
    sweep["failed_checks"] = dict(failed_checks)

    for key, spread in sweep["metrics"].items():
        spread["better"] = _better(key.partition("/")[0])


def _better(metric: str) -> str:
    if metric in NEITHER_IS_BETTER:
        return ""
    return "higher" if metric in HIGHER_IS_BETTER else "lower"


def _verify(verification: Table, source: OldFile) -> None:
    verification["subject"] = [verification.pop("system"), f"{verification['states']:,} states"]
    verification["newest_run"] = _newest_run_before(source.file)
    if verification["swarm"]:
        _sweep(verification["swarm"], source)


def _newest_run_before(document: Path) -> str:
    """Return the last run that had started when a search wrote its document. Only the time of the file tells."""
    written = datetime.fromtimestamp(document.stat().st_mtime, UTC).strftime("%Y-%m-%dT%H%M%S")
    earlier = [run.name for run in runs_of(document.parent.parent) if run.name.partition("Z-")[0] <= written]
    return earlier[-1] if earlier else ""


def _compare(comparison: Table, _source: OldFile) -> None:
    comparison["unproven_differences"] = []
    comparison["answer"] = " ".join(comparison.get("answer", ()))
    comparison.setdefault("unexcused", [])
    for metric in comparison["metrics"]:
        for value in filter(None, metric["values"]):
            value["lower_bound"] = value["median"] if value["upper_bound"] else 0
    if searched := comparison.pop("range", None):
        holds = ", ".join(f"{first} to {last}" for first, last in searched["holds"]) or "none"
        meanings = comparison.setdefault("label_meanings", {})
        meanings[searched["key"]] = f"chaosctl chose these values from a range. All seeds passed with: {holds}."


STEP: Step = {
    "run.json": _run,
    "experiment.toml": _experiment,
    "verdict.json": _verdict,
    "instance.json": _verdict,
    "controls.json": _controls,
    "events.jsonl.gz": _event,
    "messages.jsonl.gz": _message,
    "search.json": _application_search,
    "explore.json": _explore,
    "sweep.json": _sweep,
    "verify.json": _verify,
    "compare.json": _compare,
}
