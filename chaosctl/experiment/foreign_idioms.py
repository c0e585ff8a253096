"""Recognises the idioms of textbooks and of other tools whose replacement is more than one key.

    pattern = "cold-standby"      Write pattern = "leader-workers" and options.standby = "cold".
    kind = "restart"              Write kind = "crash" and duration = "500ms".

Each is an error, because one thing has one name. Its message has the whole replacement.
For the mistakes that concern a single key, see toml/unknown_keys.py.
"""

import re
from collections.abc import Iterator
from math import ceil
from typing import Any

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.model import MAX_NODES, Experiment, WorkloadTable
from chaosctl.experiment.pattern_model import PatternSystem
from chaosctl.experiment.suggestions import nearest_name, synonym_of
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.scope import selected_name
from chaosctl.experiment.values import TomlTable, children, duration_text, parse_duration, toml_assignments, toml_text
from chaosctl.node.pattern import Pattern
from chaosctl.node.vocabulary import message_types
from chaosctl.support.text import shell_argument
from chaosctl.support.user_code import is_user_file


def report_idioms(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Reject the idioms in a parsed file."""
    name = selected_name(data, "system", "pattern", catalogue.patterns)
    pattern = catalogue.load_pattern(name) if name else None
    system, faults = data.get("system"), data.get("faults")
    if pattern:
        _report_safeguards(data["system"], pattern, diagnostics)
    elif isinstance(system, dict):
        _report_design(system, catalogue, diagnostics)
    if isinstance(faults, list):
        for number, fault in enumerate(faults):
            if isinstance(fault, dict) and fault.get("kind") not in catalogue.faults:
                _report_kind(faults, number, diagnostics)
            elif isinstance(fault, dict) and not is_user_file(fault["kind"]):  # The user's fault may have any key.
                _report_fault_keys(fault, ("faults", number), pattern, diagnostics)
    _report_limits(data, catalogue, diagnostics)
    _report_several_runs(data, diagnostics)


def _write(keys: TomlTable) -> str:
    return f"Write {' and '.join(toml_assignments(keys))}"


# Several runs in one file.

TABLES_OF_VARIANTS = ("matrix", "variants", "vary", "compare")

COUNTS_OF_RUNS = ("seeds", "runs", "repetitions", "iterations", "sweep")


def _report_several_runs(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Reject the keys that ask for more than one run, like the `matrix` of a CI job."""
    file = shell_argument(diagnostics.file)
    for key, value in data.items():
        if key in TABLES_OF_VARIANTS:
            command = _compare_command(file, value)
        elif key in COUNTS_OF_RUNS:
            command = f"chaosctl sweep {file} --seeds {value if type(value) is int else 20}"
        else:
            continue
        hint = f"A file describes one run. Remove this key, and run: {command}"
        diagnostics.reject((key,), f'unknown key "{key}". {hint}')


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


# Patterns.

DESIGNS = {
    "hot-standby": ("leader-workers", "standby", "hot"),
    "cold-standby": ("leader-workers", "standby", "cold"),
    "async-replication": ("primary-backup", "mode", "asynchronous"),
    "asynchronous-replication": ("primary-backup", "mode", "asynchronous"),
    "synchronous-replication": ("primary-backup", "mode", "synchronous"),
    "semi-synchronous-replication": ("primary-backup", "mode", "semi-synchronous"),
    "no-partition": ("primary-backup", "failover", "automatic"),
    "phi-accrual": ("failure-detector", "detector", "phi-accrual"),
}
"""The designs that are a pattern with one option."""


def _report_design(system: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    word = system.get("pattern")
    if isinstance(word, str) and (hint := _design_hint(word, system, catalogue)):
        problem = f"unknown pattern {toml_text(word)}. {hint}."
        diagnostics.reject(("system", "pattern"), problem, at_key=False)


def _design_hint(word: str, system: TomlTable, catalogue: Catalogue) -> str:
    # As in `pattern = "election", algorithm = "lease"`.
    for key, value in system.items():
        if key not in PatternSystem.model_fields and value in catalogue.patterns:
            return f'Write pattern = "{value}", and remove {key}'

    design = nearest_name(word, DESIGNS)
    if design is None:
        return ""
    name, option, choice = DESIGNS[design]
    if option in system or option in dict(children(system.get("options"))):
        return f'Write pattern = "{name}"'
    if "options" in system:  # TOML lets no dotted key add to a table that has a header or braces.
        return f'Write pattern = "{name}", and {option} = "{choice}" in [system.options]'
    return f'Write pattern = "{name}" and options.{option} = "{choice}"'


def _report_safeguards(system: TomlTable, pattern: Pattern, diagnostics: Diagnostics) -> None:
    """Reject a key for a safeguard. If it is off, as with `idempotent = false`, name that broken variant."""
    known_keys = {*pattern.options.__struct_fields__, *PatternSystem.model_fields}
    tables: dict[KeyPath, Any] = {("system", "options"): system.get("options"), ("system",): system}
    for path, table in tables.items():
        for key, value in children(table):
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
            diagnostics.reject((*path, key), f'unknown key "{key}". {hint}')


# Faults.

ENDING_KINDS = {"restart": "crash", "recover": "crash", "start": "crash", "heal": "partition", "resume": "pause"}
"""Other tools end a fault with a second step. Here, the fault has a `duration`."""

KINDS_WITH_KEYS: dict[str, TomlTable] = {
    "restart": {"kind": "crash", "duration": "500ms"},
    "reboot": {"kind": "crash", "duration": "500ms"},
    "rolling-restart": {"kind": "crash", "target": "each", "every": "1s", "duration": "500ms"},
    "isolate": {"kind": "partition", "shape": "isolate"},
    "blackhole": {"kind": "partition", "shape": "isolate"},
    "slow-disk": {"kind": "disk", "mode": "slow", "sync": "50ms"},
    "disk-full": {"kind": "disk", "mode": "full"},
}
"""The faults that are one of our kinds with further keys."""


def _report_kind(faults: list[Any], number: int, diagnostics: Diagnostics) -> None:
    fault = faults[number]
    key = _written_key(fault, "kind")
    word = str(fault.get(key)).replace("_", "-")
    problem = f'unknown fault "{word}".'

    for earlier in reversed(range(number)):
        if length := _length_until(faults[earlier], fault, ENDING_KINDS.get(word)):
            hint = f'Write duration = "{length}" in faults[{earlier}], and remove this fault.'
            diagnostics.reject(("faults", number), f"{problem} {hint}", ("faults", earlier, "duration"))
            return

    if word in KINDS_WITH_KEYS:
        keys = {name: value for name, value in KINDS_WITH_KEYS[word].items() if _written_key(fault, name) not in fault}
        keys = {"kind": KINDS_WITH_KEYS[word]["kind"]} | keys
        if "restart_after" in fault:
            keys.pop("duration", None)
        removal = ""
        target_key = _written_key(fault, "target")
        if word == "rolling-restart" and fault.get(target_key, "each") != "each":  # It would crash its nodes at once.
            keys["target"] = "each"
            removal = f", in place of your `{target_key}`"
        meant = [("faults", number, name) for name in keys]
        diagnostics.reject(("faults", number, key), f"{problem} {_write(keys)}{removal}.", *meant, at_key=False)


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


def _report_fault_keys(fault: TomlTable, path: KeyPath, pattern: Pattern | None, diagnostics: Diagnostics) -> None:
    for key in fault:
        if replacement := _replacement_of(key, fault, pattern):
            removal = ", and remove groups" if "shape" in replacement else ""
            if key == "count":
                removal = ", in place of your `target`"
            problem = f"chaosctl has another form for this. {_write(replacement)}{removal}."
            diagnostics.reject((*path, key), problem, *((*path, name) for name in replacement))

    if _time_between(None, fault.get("until")):  # Other keys already say when this fault ends.
        problem = "cannot be a time. Remove it: `duration` ends a fault, and `count` limits its repetitions."
        diagnostics.reject((*path, "until"), problem)


def _replacement_of(key: str, fault: TomlTable, pattern: Pattern | None) -> TomlTable:
    """Return the keys that say what this key of a fault means in other tools, or an empty table."""
    match key.replace("-", "_"), fault[key], fault:
        case "end" | "until" | "heal_at" | "restart_at" | "end_at", str(end), _:
            return _ending_at(end, fault)
        case "on" | "on_message" | "trigger" | "when", str(message), _ if not _time_between(None, message):
            is_message = pattern is None or message in message_types(tuple(pattern.roles.values()))
            return {"when": {"message": message}} if is_message else {}
        case "count", int(count), {"target": str(target)} if 1 <= count <= MAX_NODES and not _repeats(fault):
            return _some_of(target, count, pattern)
        case "target", {"random": str(role), "count": int(count)}, _ if 1 <= count <= MAX_NODES:
            return _some_of(role, count, pattern)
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


def _some_of(target: str, count: int, pattern: Pattern | None) -> TomlTable:
    """Return the target for so many nodes of a role. Beside a single node, a count must mean repetitions."""
    if target in ("leader", "primary", "coordinator", "all", "each") or target[-1:].isdigit():
        return {}
    if pattern and pattern.target_words.get(target, target) not in (*pattern.roles, "random", "follower"):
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

LIMITS_HINT = (
    "thresholds have another form. Remove this, and list them in [expect], "
    'as in thresholds = ["downtime < 500ms", "availability >= 99%"].'
)


def _report_limits(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Reject limits such as `max_downtime = "2s"`, in a table of their own or in `[expect]`."""
    for key in TABLES_OF_LIMITS:
        is_only_misplaced = key == "thresholds" and isinstance(data.get(key), list)
        if key in data and not is_only_misplaced:
            diagnostics.reject((key,), LIMITS_HINT)
    for name, value in children(data.get("expect")):
        if isinstance(value, dict):
            is_limit = name in TABLES_OF_LIMITS and "metric" not in value
        else:
            metric = re.sub(r"^(min|max|no)-", "", str(name).replace("_", "-"))
            is_limit = metric in catalogue.dimensions_by_metric()
        if is_limit:
            diagnostics.reject(("expect", name), LIMITS_HINT)
