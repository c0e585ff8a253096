"""The template of `chaosctl new`: a valid experiment with one fault, and all options as comments.

The pattern's own declarations supply the rest: its workloads, its options, and its broken variants.
"""

from typing import Any, get_type_hints

import msgspec

from chaosctl.experiment.toml.docstrings import option_docstrings
from chaosctl.experiment.toml.type_hints import describe_type, is_duration, list_item_type
from chaosctl.experiment.values import duration_text, toml_text
from chaosctl.node.pattern import Pattern

COMMENT_COLUMN = 31
"""Aligns the descriptions of options with the comments in the template."""

_TEMPLATE = """\
# {name}: {summary}.
# Check it with `chaosctl validate {file}`, run it with `chaosctl run {file}`.
name = "{name}"
description = "{victim} crashes and restarts 1 s later."    # for the report. Change it with the faults.
duration = "6s"                 # of the workload. Then all faults end, and clients continue for {grace}.
seed = 1                        # of all random choices. Without it, each run uses another one.

[system]
pattern = "{pattern}"
nodes = 5                       # n1 to n5
{broken}
[system.options]                # of the pattern, with their defaults
{system_options}
[network]
latency = {{ distribution = "exponential", mean = "1ms" }}

[workload]
kind = "{workload}"{workload_comment}
clients = 5
rate = 100                      # operations per second of all clients. Without it, each client sends after an answer.
# timeout = "1s"                # without an answer by then, an operation may have happened or not

[workload.options]
{workload_options}
[[faults]]                      # one or more. To see all kinds: chaosctl list faults
kind = "crash"
target = "{target}"
at = "2s"
restart_after = "1s"

[expect]
verdict = "pass"                # or "fail", with violates = ["CHECK"], if the experiment must fail this check
# checks = []                   # more checks. To see those of the pattern: chaosctl list patterns {pattern}

# [[expect.thresholds]]         # to see all metrics: chaosctl list metrics
# metric = "availability"
# phase = "faults"
# min = "50%"
"""


def starter(name: str, file: str, pattern: Pattern, workload_options: type[msgspec.Struct]) -> str:
    """Return the starter file for a pattern. `workload_options` is the options struct of its first workload."""
    workload, *other_workloads = pattern.workloads
    return _TEMPLATE.format(
        name=name,
        file=file,
        summary=pattern.summary.rstrip("."),
        grace=duration_text(pattern.grace),
        pattern=pattern.name,
        broken=_commented_variants(pattern),
        system_options=_commented_options(pattern.options),
        workload=workload,
        workload_comment=f"    # or {', '.join(other_workloads)}" if other_workloads else "",
        workload_options=_commented_options(workload_options),
        target="leader" if pattern.leader_event else "random",
        victim="The leader" if pattern.leader_event else "A random node",
    )


def _commented_variants(pattern: Pattern) -> str:
    """Return a commented line that selects a broken variant, or "" if the pattern has none."""
    variants = [toml_text(variant) for variant in pattern.broken]
    if not variants:
        return ""
    return f"# broken = {variants[0]}    # one of {', '.join(variants)}\n"


def _commented_options(struct: type[msgspec.Struct]) -> str:
    """Return one commented line per option: its default and description, or its type if it has no default."""
    annotations = get_type_hints(struct, include_extras=True)
    descriptions = option_docstrings(struct)
    lines = []
    for field in msgspec.structs.fields(struct):
        default = field.default_factory() if field.default_factory is not msgspec.NODEFAULT else field.default
        annotation = annotations[field.name]
        if default is msgspec.NODEFAULT or default is None:
            lines.append(f"# {field.name} =             # {describe_type(annotation)}\n")
        else:
            assignment = f"# {field.name} = {toml_text(_with_units(annotation, default))}"
            first_sentence = descriptions[field.name].partition(". ")[0].rstrip(".")
            lines.append(f"{assignment:<{COMMENT_COLUMN}} # {first_sentence}\n")
    return "".join(lines)


def _with_units(annotation: object, value: Any) -> object:
    """Return a default as a file writes it: the duration 0.05 becomes "50ms"."""
    if is_duration(annotation):
        return duration_text(value)
    if isinstance(value, list | tuple):
        return [_with_units(list_item_type(annotation), item) for item in value]
    return value
