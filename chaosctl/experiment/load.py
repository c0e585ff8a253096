"""Loading an experiment file: text in, Experiment out, or BadInput with every mistake at once.

In order: bytes to text, text to TOML and overrides (toml.py), TOML to tables, options against their structs, then what
the tables mean together (validation.py, fault_validation.py, service.py). Each stage after the parser notes what is
wrong and goes on.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from chaosctl.errors import BadInput
from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.credentials import hide_secrets
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.fault_validation import check_faults, check_when
from chaosctl.experiment.latency import timeout_factor
from chaosctl.experiment.model import (
    Configured,
    Experiment,
)
from chaosctl.experiment.options import check_options, durations
from chaosctl.experiment.overrides import apply_overrides
from chaosctl.experiment.scope import Known, Named
from chaosctl.experiment.service_defaults import add_defaults
from chaosctl.experiment.service_validation import check_service
from chaosctl.experiment.tables import Tables
from chaosctl.experiment.thresholds import convert_thresholds
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.toml import decode, parse, read_text
from chaosctl.experiment.toml_positions import locate, path_text
from chaosctl.experiment.validation import check_expect, check_network, check_system, check_whole, check_workload
from chaosctl.experiment.values import duration_text, toml_text

NO_CHOICE = ("name", "description", "seed", "expect", "swarm")
"""These keys do not change what happens in a run: `[swarm]` cannot vary them."""


def load_file(path: Path | str, catalogue: Catalogue, overrides: Sequence[str] = ()) -> Experiment:
    """Return the experiment in a file; raises BadInput with all diagnostics."""
    return load(read_text(Path(path)), catalogue, file=str(path), overrides=overrides)


def load(text: str | bytes, catalogue: Catalogue, *, file: str = "<text>", overrides: Sequence[str] = ()) -> Experiment:
    """Return the experiment in a text; raises BadInput with all diagnostics. Options are checked, durations in seconds.

    `file` is what diagnostics call it; `overrides` are texts such as `workload.clients=16`.
    """
    text = decode(text, file)
    diagnostics = Diagnostics(file, text)
    data = parse(text, diagnostics)
    diagnostics.overridden, wrong = apply_overrides(data, overrides)
    if wrong:
        raise BadInput(wrong)
    diagnostics.positions = locate(text)
    _check_choices(data, diagnostics)
    hide_secrets(data)
    add_defaults(data, catalogue, diagnostics)
    convert_thresholds(data, catalogue, diagnostics)
    named = Named.of(data, catalogue)
    keys = {table: struct.__struct_fields__ for table, struct in named.options.items()}
    experiment = Tables(catalogue, diagnostics, keys).build(Experiment, data)
    checked = {table: _configured(getattr(experiment, table), named, table, diagnostics) for table in named.options}
    _check_sizes(experiment, named, checked, diagnostics)
    known = Known.of(experiment, catalogue, diagnostics, named)
    for check in (check_whole, check_system, check_network, check_workload, check_service, check_faults, check_expect):
        check(known)
    for number, step in enumerate(experiment.workload.script):
        if step.when is not None:
            check_when(known, step.when, ("workload", "script", number, "when"))
    diagnostics.raise_if_any()
    for key, values in experiment.swarm.items():
        for written in map(toml_text, values):
            try:
                load(text, catalogue, file=file, overrides=[*overrides, "swarm={}", f"{key}={written}"])
            except BadInput as error:
                diagnostics.add(("swarm", key), f"{written} does not work: {error.diagnostics[0].what}", at_key=True)
    diagnostics.raise_if_any()
    experiment = experiment.model_copy(update=checked)
    _check_ranges(experiment, named, diagnostics)
    diagnostics.raise_if_any()
    return experiment.model_copy(update={"workload": experiment.workload.for_network(timeout_factor(experiment))})


def _check_choices(data: dict[str, Any], diagnostics: Diagnostics) -> None:
    """Remove from `[swarm]` what the command line sets, and what no seed can choose. That is a mistake."""
    choices = data["swarm"] if isinstance(data.get("swarm"), dict) else {}
    fixed = set(map(path_text, diagnostics.overridden))
    for key, values in [*choices.items()]:
        wrong = ""
        if key.partition(".")[0] in NO_CHOICE:
            wrong = "has no effect on a run, so seeds cannot choose it."
        elif isinstance(values, dict) and values:  # TOML reads `system.nodes = [3, 5]` as a table.
            wrong = f'must be in quotes as a whole, such as "{key}.{next(iter(values))}" = [...].'
        if wrong and key not in fixed:
            diagnostics.add(("swarm", key), wrong, at_key=True)
        if wrong or key in fixed:
            del choices[key]


def _check_sizes(
    experiment: Experiment, named: Named, checked: Mapping[str, Configured], diagnostics: Diagnostics
) -> None:
    """Note a workload that uses more accounts than the pattern has, or needs some where there are none; items too."""
    doubted = any(diagnostics.touches(table, "options") for table in ("system", "workload"))
    if named.pattern is None or named.workload not in named.pattern.workloads or doubted:
        return
    has, struct = named.pattern.options(**checked["system"].options), named.options["workload"]
    for name in struct.of_pattern:
        there, used = getattr(has, name), checked["workload"].options.get(name)
        if used is not None and used > there:
            diagnostics.add(("workload", "options", name), f"must be at most {there}, as system.options.{name} says.")
        elif used is None and not experiment.workload.script:
            check_options(struct, {name: there}, ("system", "options"), diagnostics)


def _check_ranges(experiment: Experiment, named: Named, diagnostics: Diagnostics) -> None:
    """Note a time `x_min` that is above `x_max`. One of them may be a default, which depends on the network."""
    names = durations(named.pattern.options) if named.pattern else frozenset()
    for high in sorted(names):
        if high.endswith("_max") and (low := f"{high.removesuffix('max')}min") in names:
            lengths = Timeouts(experiment, named.pattern).lengths
            if lengths[low] > lengths[high]:
                values = f"{duration_text(lengths[low])} and {duration_text(lengths[high])}"
                path = ("system", "options", high if high in experiment.system.options else low)
                diagnostics.add(path, f"{low} must not be above {high}, but they are {values}.")


def _configured(table: Configured, named: Named, name: str, diagnostics: Diagnostics) -> Configured:
    """Return the system or the workload with its options checked."""
    struct = named.options[name]
    checked = check_options(struct, table.options, (name, "options"), diagnostics)
    configured = table.model_copy(update={"options": checked})
    times = durations(struct)  # type: ignore[arg-type]  # Every class is hashable.
    configured.remember_durations(times & set(checked))
    return configured
