"""Recognises the idioms of textbooks and of other tools whose replacement is more than one key.

    pattern = "cold-standby"      Write pattern = "leader-workers" and options.standby = "cold".
    limits = { downtime = "1s" }  Remove this, and add ["downtime <= 1s"] to expect.thresholds.

Each is an error, because one thing has one name. But its message has the whole replacement, and we change the parsed
file in the same way, so that the user sees all further errors in the same round. toml/corrections.py has single keys.
"""

import re
from collections.abc import Collection, Iterator
from math import ceil
from typing import Any

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.model import MAX_NODES, Experiment, WorkloadTable
from chaosctl.experiment.pattern_model import PatternSystem
from chaosctl.experiment.suggestions import nearest_name, synonym_of, unknown_name_text
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.options import option_keys
from chaosctl.experiment.values import TomlTable, children, duration_text, parse_duration, toml_assignments, toml_text
from chaosctl.node.pattern import Pattern
from chaosctl.support.text import shell_argument


def correct_guesses(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Report and correct, in place, all guesses that do not depend on the pattern."""
    system, faults = data.get("system"), data.get("faults")
    if isinstance(system, dict):
        _correct_pattern(system, catalogue, diagnostics)
    if isinstance(faults, list):
        for number, fault in enumerate(faults):
            if isinstance(fault, dict):
                _correct_kind(faults, number, diagnostics)
                _correct_fault_keys(fault, ("faults", number), catalogue, diagnostics)
    _correct_thresholds(data, catalogue, diagnostics)
    _correct_several_runs(data, diagnostics)


def _write(keys: TomlTable) -> str:
    return f"Write {' and '.join(toml_assignments(keys))}"


# Several runs in one file.

TABLES_OF_VARIANTS = ("matrix", "variants", "vary", "compare")

COUNTS_OF_RUNS = ("seeds", "runs", "repetitions", "iterations", "sweep")


def _correct_several_runs(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Report and remove the keys that ask for more than one run, like the `matrix` of a CI job."""
    file = shell_argument(diagnostics.file)
    for key, value in list(data.items()):
        if key in TABLES_OF_VARIANTS:
            command = _compare_command(file, value)
        elif key in COUNTS_OF_RUNS:
            command = f"chaosctl sweep {file} --seeds {value if type(value) is int else 20}"
        else:
            continue
        hint = f"A file describes one run. Remove this key, and run: {command}"
        diagnostics.add_corrected((key,), f'unknown key "{key}". {hint}', at_key=True)
        del data[key]


def _compare_command(file: str, matrix: object) -> str:
    """Return the command for a table such as `{ nodes = [3, 5] }`, or an example if the table has another form."""
    options = []
    for path, values in _varied_keys(matrix):
        texts = [value if isinstance(value, str) else toml_text(value) for value in values]
        if path == "system.broken":  # `--broken` adds the correct pattern by itself.
            options += ["--broken", ",".join(text for text in texts if text not in ("", "none"))]
        else:
            options += ["--vary", f"{path}={','.join(texts)}"]
    options = options or ["--vary", "system.nodes=3,5"]
    return f"chaosctl compare {file} {' '.join(map(shell_argument, options))}"


def _varied_keys(matrix: object, prefix: str = "") -> Iterator[tuple[str, list[Any]]]:
    """Yield the full path of each list in a table. A bare name that no table has is taken for a pattern's option."""
    for key, values in children(matrix):
        name = f"{prefix}{key}"
        if not isinstance(values, list):
            yield from _varied_keys(values, f"{name}.")
        elif "." in name or name in Experiment.model_fields:
            yield name, values
        elif name in PatternSystem.model_fields:
            yield f"system.{name}", values
        elif name in WorkloadTable.model_fields:
            yield f"workload.{name}", values
        else:
            yield f"system.options.{name}", values


# Patterns and roles.

DESIGNS = {
    "hot-standby": ("leader-workers", "standby", "hot"),
    "cold-standby": ("leader-workers", "standby", "cold"),
    "async-replication": ("primary-backup", "mode", "asynchronous"),
    "asynchronous-replication": ("primary-backup", "mode", "asynchronous"),
    "synchronous-replication": ("primary-backup", "mode", "synchronous"),
    "no-partition": ("primary-backup", "failover", "automatic"),
    "phi-accrual": ("failure-detector", "detector", "phi-accrual"),
}
"""The designs that are a pattern with one option."""


def _correct_pattern(system: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    word = system.get("pattern")
    if not isinstance(word, str) or word in catalogue.patterns or word.endswith(".py"):
        return
    problem = f"unknown pattern {toml_text(word)}."

    # As in `pattern = "election", algorithm = "lease"`.
    for key, value in system.items():
        if key not in PatternSystem.model_fields and value in catalogue.patterns:
            diagnostics.add_corrected(("system", "pattern"), f'{problem} Write pattern = "{value}", and remove {key}.')
            system["pattern"] = system.pop(key)
            return

    options = system.get("options", {})
    if (design := nearest_name(word, DESIGNS)) and isinstance(options, dict):
        name, option, choice = DESIGNS[design]
        hint = f'Write pattern = "{name}"'
        if option not in (*system, *options):
            hint += " and " + diagnostics.nested_assignment(("system", "options"), f'{option} = "{choice}"')
            system["options"] = options | {option: choice}
        diagnostics.add_corrected(("system", "pattern"), f"{problem} {hint}.")
        if option not in (*system, *options):
            diagnostics.assume(("system", "options"), option)
        system["pattern"] = name
    elif meant := nearest_name(word, catalogue.patterns):
        diagnostics.add_corrected(
            ("system", "pattern"), unknown_name_text("pattern", word, catalogue.patterns, "pattern")
        )
        system["pattern"] = meant


def correct_roles(system: TomlTable, pattern: Pattern, diagnostics: Diagnostics) -> None:
    """Report a count of a role that has another name or place, such as `workers = 3`, and move it into `roles`."""
    roles, options = system.get("roles", {}), option_keys(pattern.options)
    if not isinstance(roles, dict):
        return
    tables: dict[KeyPath, Any] = {
        ("system", "roles"): roles,
        ("system", "options"): system.get("options"),
        ("system",): system,
    }
    for path, table in tables.items():
        for key, count in list(children(table)):
            if not isinstance(key, str) or type(count) is not int or not 1 <= count <= MAX_NODES:
                continue
            is_option = key in options.annotations and options.accepts(key, count)
            role = _role_meant(key, pattern)
            if is_option or role is None or role in roles:
                continue
            hint = f"{role} = {count}"
            if table is system:
                hint = diagnostics.nested_assignment(("system", "roles"), hint)
            elif table is not roles:
                hint += " in [system.roles]"
            problem = f'unknown key "{key}".'
            diagnostics.add_corrected((*path, key), f"{problem} Write {hint}.", at_key=True)
            diagnostics.written_by_path["system", "roles", role] = (*path, key)
            roles[role] = table.pop(key)
            system["roles"] = roles

    for key, count in list(roles.items()):
        if key not in pattern.roles and type(count) is int:
            problem = unknown_name_text("role", key, list(pattern.roles))
            if len(pattern.roles) == 1:
                problem = (
                    f"all nodes of {pattern.name} have the same role. Remove `roles`, and set `nodes` to the total."
                )
            elif pattern.failover_group and key.removesuffix("s") in ("standby", "backup"):
                problem += " A standby has the role of its leader, so count the leader too."
            diagnostics.add(("system", "roles", key), problem, at_key=True)
            del roles[key]


def correct_safeguards(system: TomlTable, pattern: Pattern, diagnostics: Diagnostics) -> None:
    """Report a key for a safeguard. If it is off, as with `idempotent = false`, select that broken variant."""
    known_keys = {*option_keys(pattern.options).annotations, *PatternSystem.model_fields}
    tables: dict[KeyPath, Any] = {("system", "options"): system.get("options"), ("system",): system}
    for path, table in tables.items():
        for key, value in list(children(table)):
            if not isinstance(value, bool) or key in known_keys or "broken" in system:
                continue
            variant = synonym_of(str(key), pattern.broken) or nearest_name(f"no-{key}", pattern.broken)
            if variant is None:
                continue
            if value:
                hint = f'Remove it, because this safeguard is always on, except with broken = "{variant}".'
            else:
                place = "" if table is system else " in [system]"
                hint = f'A bug is a broken variant. Write broken = "{variant}"{place}, and remove {key}.'
                system["broken"] = variant
                diagnostics.written_by_path["system", "broken"] = (*path, key)
            diagnostics.add_corrected((*path, key), f'unknown key "{key}". {hint}', at_key=True)
            del table[key]


def _role_meant(key: str, pattern: Pattern) -> str | None:
    word = key.replace("_", "-").removesuffix("s")
    return word if word in pattern.roles else synonym_of(word, pattern.roles)


# Faults.

ENDING_KINDS = {"restart": "crash", "recover": "crash", "start": "crash", "heal": "partition", "resume": "pause"}
"""Other tools end a fault with a second step. Here, the fault has a `duration`."""

KINDS_WITH_KEYS: dict[str, TomlTable] = {
    "restart": {"kind": "crash", "duration": "500ms"},
    "reboot": {"kind": "crash", "duration": "500ms"},
    "rolling-restart": {"kind": "crash", "target": "each", "every": "1s", "duration": "500ms"},
    "isolate": {"kind": "partition", "shape": "isolate"},
    "blackhole": {"kind": "partition", "shape": "isolate"},
    "slow-disk": {"kind": "disk", "mode": "slow"},
    "disk-full": {"kind": "disk", "mode": "full"},
    "promote": {"kind": "operator", "command": "promote"},
}
"""The faults that are one of our kinds with further keys."""


def _correct_kind(faults: list[Any], number: int, diagnostics: Diagnostics) -> None:
    fault = faults[number]
    key = _written_key(fault, "kind")
    word = str(fault.get(key)).replace("_", "-")
    path: KeyPath = ("faults", number, key)
    problem = f'unknown fault "{word}".'

    for earlier in reversed(range(number)):
        if length := _length_until(faults[earlier], fault, ENDING_KINDS.get(word)):
            hint = f'Write duration = "{length}" in faults[{earlier}], and remove this fault.'
            diagnostics.add_corrected(path, f"{problem} {hint}")
            diagnostics.assume(("faults",), number)
            fault.clear()
            fault |= {"kind": "crash", "target": "all"}  # Any valid fault, so that later ones keep their place.
            return

    if word in KINDS_WITH_KEYS:
        del fault[key]
        keys = {name: value for name, value in KINDS_WITH_KEYS[word].items() if _written_key(fault, name) not in fault}
        if "restart_after" in fault:
            keys.pop("duration", None)
        removal = ""
        if word == "rolling-restart" and fault.get("target") != "each":  # Any other target crashes its nodes at once.
            keys["target"] = "each"
            target_key = _written_key(fault, "target")
            if fault.pop(target_key, None) is not None:
                removal = f", in place of your `{target_key}`"
        diagnostics.add_corrected(path, f"{problem} {_write(keys)}{removal}.")
        diagnostics.assume(("faults", number), *keys)
        fault |= keys


def _length_until(fault: object, ending: TomlTable, kind: str | None) -> str:
    """Return the duration of a fault if it is of this kind and the step `ending` is meant to end it, or else ""."""
    if kind is None or not isinstance(fault, dict) or _value_of(fault, "duration") or _value_of(ending, "duration"):
        return ""
    if "restart_after" in fault or not nearest_name(str(_value_of(fault, "kind")), [kind]):
        return ""
    if _value_of(ending, "target") not in (None, _value_of(fault, "target")):
        return ""
    return _time_between(_value_of(fault, "at"), _value_of(ending, "at"))


def _time_between(start: object, end: object) -> str:
    """Return the text of a positive duration, or "" if these values give none."""
    try:
        seconds = round(parse_duration(end) - parse_duration(start or "0s"), 9)
    except ValueError:
        return ""
    return duration_text(seconds) if seconds > 0 else ""


def _written_key(table: TomlTable, key: str) -> str:
    """Return how a table spells one of our keys."""
    if key in table:
        return key
    return next((written for written in table if nearest_name(written, [key])), key)


def _value_of(table: TomlTable, key: str) -> object:
    return table.get(_written_key(table, key))


def _correct_fault_keys(fault: TomlTable, path: KeyPath, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    if not nearest_name(str(_value_of(fault, "kind")), catalogue.faults):
        return  # A fault of the user may have any key.
    for key in list(fault):
        if key not in fault or not (replacement := _replacement_of(key, fault)):
            continue
        hint = _write(replacement)
        if "shape" in replacement and fault.pop("groups", None):
            hint += ", and remove groups"
        problem = f"chaosctl has another form for this. {hint}."
        diagnostics.add_corrected((*path, key), problem, at_key=True)
        for name in replacement.keys() - fault.keys():
            diagnostics.misspelling_by_path[*path, name] = key
        del fault[key]
        fault |= replacement

    if _time_between(None, fault.get("until")):  # Other keys already say when this fault ends.
        problem = "cannot be a time. Remove it: `duration` ends a fault, and `count` limits its repetitions."
        diagnostics.add_corrected((*path, "until"), problem, at_key=True)
        del fault["until"]


def _replacement_of(key: str, fault: TomlTable) -> TomlTable:
    """Return the keys that say what this key of a fault means in other tools, or an empty table."""
    match key.replace("-", "_"), fault[key], fault:
        case "end" | "until" | "heal_at" | "restart_at" | "end_at", str(end), _:
            return _ending_at(end, fault)
        case "on" | "on_message" | "trigger" | "when", str(message), _ if not _time_between(None, message):
            return {"when": {"message": message}}
        case "count", int(count), {"target": str(target)} if 1 <= count <= MAX_NODES and not _repeats(fault):
            return _some_of(target, count)
        case "target", {"random": str(role), "count": int(count)}, _ if 1 <= count <= MAX_NODES:
            return _some_of(role, count)
        case (("direction" | "one_way" | "oneway"), str() | True as direction, {"groups": [first, second]}):
            return _one_way(direction, first, second)
    return {}


def _ending_at(end: str, fault: TomlTable) -> TomlTable:
    """Return the key that ends a fault or its repetitions at this time, unless the fault already has that key."""
    length = _time_between(_value_of(fault, "at"), end)
    if not length:
        return {}
    if interval := _time_between(None, _value_of(fault, "every")):
        count = ceil(round(parse_duration(length) / parse_duration(interval), 9))
        return {} if "count" in fault else {"count": count}
    return {} if "duration" in fault else {"duration": length}


def _repeats(fault: TomlTable) -> bool:
    return any(_value_of(fault, key) for key in ("every", "when", "on"))


def _some_of(target: str, count: int) -> TomlTable:
    """Return the target for so many nodes of a role. Beside a single node, a count must mean repetitions."""
    if target in ("leader", "primary", "coordinator", "all", "each") or target[-1:].isdigit():
        return {}
    one = target if target in ("random", "follower") else {"random": target}
    return {"target": one if count == 1 else [one] * count}


def _one_way(direction: object, first: object, second: object) -> TomlTable:
    if direction in (True, "to", "out", "outbound"):  # "to" and "from" are the words of Chaos Mesh.
        return {"shape": "one-way", "from": first, "to": second}
    if direction in ("from", "in", "inbound"):
        return {"shape": "one-way", "from": second, "to": first}
    return {}


# Thresholds.

TABLES_OF_LIMITS = ("thresholds", "threshold", "limits", "assert", "assertions", "slo", "slos")

HIGHER_IS_BETTER = ("availability", "throughput", "query-accuracy", "operations")

K6_BOUND = re.compile(
    r"\s*(?:p\((?P<percentile>\d+)\)|rate|count|value)?\s*(?P<operator>[<>]=?|==)\s*(?P<bound>\S+)\s*"
)


def _correct_thresholds(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Move limits such as `max_downtime = "2s"` into `expect.thresholds`, from a table of their own or `[expect]`."""
    expect = data.get("expect", {})
    if not isinstance(expect, dict):
        return
    found: dict[KeyPath, object] = {(key,): data[key] for key in TABLES_OF_LIMITS if key in data}
    for key, value in expect.items():
        if key == "thresholds" and isinstance(value, dict) and "metric" not in value:
            found["expect", key] = value
        elif key not in ("thresholds", "verdict", "violates", "checks"):
            found["expect", key] = {key: value}

    has_header = any(re.match(r"\s*(\[expect\]|expect\s*=)", line) for line in diagnostics.lines)  # No dotted key then.
    for path, limits in found.items():
        thresholds = _as_thresholds(limits, catalogue.dimensions_by_metric())
        if not thresholds and len(path) > 1:
            continue  # Any other key of [expect].
        del (expect if len(path) > 1 else data)[str(path[-1])]
        place = "thresholds in [expect]" if has_header else "expect.thresholds at the top of the file"
        hint = f'List them as {place}, such as ["downtime < 500ms"].'
        if thresholds:
            hint = f"Remove this, and add {toml_text(thresholds)} to {place}."
        diagnostics.add_corrected(path, f"thresholds have another form. {hint}", at_key=True)

        known = expect.setdefault("thresholds", [])
        if isinstance(known, list):
            for threshold in thresholds:
                diagnostics.written_by_path["expect", "thresholds", len(known)] = path
                known.append(threshold)
        data["expect"] = expect


def _as_thresholds(limits: object, metrics: Collection[str]) -> list[object]:
    """Return limits in our form, or an empty list unless the meaning of each one is certain."""
    if isinstance(limits, list):
        return list(limits)
    thresholds: list[object] = []
    for key, value in children(limits):
        for bound in value if isinstance(value, list) else [value]:
            thresholds.append(_threshold_text(str(key), bound, metrics))
    return thresholds if all(thresholds) else []


def _threshold_text(key: str, bound: object, metrics: Collection[str]) -> str:
    """Return "downtime <= 2s" for `max_downtime = "2s"`, or "" if the key names no metric."""
    name, operator = key.replace("_", "-"), ""
    prefix, _, rest = name.partition("-")
    if prefix == "no" and bound is True:
        name, operator, bound = rest, "==", 0
    elif prefix in ("min", "max"):
        name, operator = rest, {"min": ">=", "max": "<="}[prefix]

    if isinstance(bound, str) and (k6 := K6_BOUND.fullmatch(bound)):
        operator, bound = k6["operator"], k6["bound"]
        if k6["percentile"]:
            name = f"latency-p{k6['percentile']}"
            bound = f"{bound}ms" if bound[-1].isdigit() else bound

    metric = nearest_name(name, metrics)
    if metric is None or type(bound) not in (str, int, float):
        return ""
    if not operator:
        operator = ">=" if metric in HIGHER_IS_BETTER else "<="
    return f"{metric} {operator} {bound}"
