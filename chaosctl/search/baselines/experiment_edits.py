"""Finds what the user has edited in an experiment since its baseline, and whether the two can still be compared.

The code, `[system]` and `[expect]` may have changed. All other keys are the *conditions* of the runs, such as faults,
network and workload. Under other conditions the numbers say nothing about the system, so the result is unknown.
"""

import tomllib
from collections.abc import Iterator
from typing import Any

from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.differences import changed_values
from chaosctl.experiment.toml.dump import as_written, dump
from chaosctl.experiment.toml.positions import path_text
from chaosctl.experiment.values import TomlTable, duration_text, toml_text
from chaosctl.recording.files.search_documents import BaselineEdit
from chaosctl.runner.plan import Plan
from chaosctl.support.masking import mask
from chaosctl.support.text import plural
from chaosctl.support.user_code import UserCode

IGNORED_KEYS = ("name", "description", "highlight", "seed", "swarm", "code_folder", "whole_plan")
"""Keys of an experiment that do not affect a baseline's runs."""

COMPARABLE_KEYS = ("system", "expect")
"""The tables that the user may edit, and still compare the result with the baseline."""

LOAD_KEYS = (("workload", "kind"), ("workload", "rate"))
"""The keys that change the conditions even if only their default has changed, because clients send other operations."""

CHECKPOINTS = "checkpoints"

OTHER_CONDITIONS = "The baseline was measured under different conditions."

OTHER_PLAN = "The baseline was measured with another plan, whose numbers are not comparable. Save a new baseline."

OTHER_DEFAULT_PLAN = (
    "The default plan has changed since the baseline was saved, through an upgrade of chaosctl or an edit of the file. "
    "Save a new baseline."
)


def edits_between(before: Plan, now: Plan) -> Iterator[BaselineEdit]:
    """Yield each key whose value has changed since the baseline, and say whether the runs can still be compared."""
    edited = {path for path, _, _ in changed_values(as_written(before.experiment), as_written(now.experiment))}
    for path, old, new in changed_values(_with_defaults(before), _with_defaults(now)):
        table = path[0]
        is_name_of_fault = table == "faults" and path[2:] == ("name",)
        if table in IGNORED_KEYS or is_name_of_fault:
            continue
        # A new default is a consequence of the new system: longer timeouts bring a longer grace period.
        is_new_default = path not in edited
        key = f"the default of {path_text(path)}" if is_new_default else path_text(path)
        yield _edit(key, old, new, is_comparable=table in COMPARABLE_KEYS or (is_new_default and path not in LOAD_KEYS))


def conditions_of(experiment: Experiment) -> TomlTable:
    """Return the conditions as TOML data. A real baseline keeps only these, as `[system]` may hold secrets."""
    left_out = (*IGNORED_KEYS, *COMPARABLE_KEYS, "generated")
    data = tomllib.loads(dump(experiment.with_code(UserCode())))
    conditions = {key: mask(value) for key, value in data.items() if key not in left_out}
    if experiment.has_checkpoints:  # The first step and the pauses change the load, but are no keys of the file.
        conditions[CHECKPOINTS] = True
    return conditions


def edited_conditions(before: TomlTable, now: Experiment) -> tuple[str, list[BaselineEdit]]:
    """Return why an experiment cannot be compared with an earlier result of `conditions_of`, or "", and the edits.

    The user has not written the faults of a default plan, so one edit stands for all their keys.
    """
    conditions = conditions_of(now)
    old_name, new_name = before.get("plan", "default"), conditions.get("plan", "default")
    if old_name != new_name and _default_plan_in(before) and _default_plan_in(conditions):
        return OTHER_PLAN, [_edit("plan", old_name, new_name, is_comparable=False)]
    old_plan, new_plan = _default_plan_in(before), _default_plan_in(conditions)
    has_other_plan = bool(old_plan and new_plan) and old_plan != new_plan
    edits = [_edit_of_plan(old_plan, new_plan)] if has_other_plan else []
    for path, old, new in changed_values(before, conditions):
        if not (has_other_plan and path[0] == "faults"):
            edits.append(_edit(path_text(path), old, new, is_comparable=False))
    if has_other_plan or (old_plan and new_plan and before.get(CHECKPOINTS) != conditions.get(CHECKPOINTS)):
        return OTHER_DEFAULT_PLAN, edits
    return OTHER_CONDITIONS if edits else "", edits


def _default_plan_in(conditions: TomlTable) -> list[TomlTable]:
    """Return the faults if they are a default plan, which marks each of them as `adaptive`. Otherwise return none."""
    faults = conditions.get("faults")
    if isinstance(faults, list) and all(isinstance(fault, dict) and fault.get("adaptive") for fault in faults):
        return faults
    return []


def _edit_of_plan(before: list[TomlTable], now: list[TomlTable]) -> BaselineEdit:
    old, new = (f"{len(faults)} {plural(len(faults), 'fault')}" for faults in (before, now))
    if old == new:
        new = f"{new} with other keys"
    return BaselineEdit(key="the default plan", before=old, now=new, is_comparable=False)


def _edit(key: str, old: Any, new: Any, *, is_comparable: bool) -> BaselineEdit:
    before = "" if old is None else toml_text(old)
    now = "" if new is None else toml_text(new)
    return BaselineEdit(key=key, before=before, now=now, is_comparable=is_comparable)


def _with_defaults(plan: Plan) -> TomlTable:
    """Return the experiment as TOML data, with its nodes and the defaults that depend on its system."""
    clients = plan.experiment.workload.client_count(len(plan.subject.serving_nodes))
    data = as_written(plan.experiment)
    data["system"]["nodes"] = plan.experiment.system.nodes
    data.setdefault("workload", {}).update(kind=plan.subject.workload_kind, clients=clients, rate=plan.experiment.rate)
    return data | {"grace": duration_text(round(plan.grace_s, 9))}
