"""Loads an experiment file: returns an `Experiment`, or raises BadInput with all errors at once.

Loading parses the text (toml.py), applies overrides and defaults, builds the tables (tables.py), checks options
(options.py), and then checks the tables against each other (validation.py, fault_validation.py, service_validation.py).
Every step after parsing reports its errors and continues.

`[swarm]` lists alternative values of keys, from which each seed of a sweep picks one. Every one must give a valid file.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from chaosctl.errors import BadInput
from chaosctl.experiment.application_validation import check_application
from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.credentials import hide_secrets
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.fault_validation import check_faults, check_when
from chaosctl.experiment.latency import timeout_factor
from chaosctl.experiment.model import Configured, Experiment
from chaosctl.experiment.options import check_options, durations
from chaosctl.experiment.overrides import apply_overrides
from chaosctl.experiment.own_code import NO_FILE, read_own_code, with_own_names
from chaosctl.experiment.scope import Scope, Selection
from chaosctl.experiment.service_defaults import add_defaults
from chaosctl.experiment.service_validation import check_service
from chaosctl.experiment.tables import TableBuilder
from chaosctl.experiment.thresholds import convert_thresholds
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.toml import decode, parse, read_file
from chaosctl.experiment.toml_positions import locate, path_text
from chaosctl.experiment.trial_file import find_application, with_application
from chaosctl.experiment.validation import check_expect, check_network, check_system, check_top_level, check_workload
from chaosctl.experiment.values import TomlTable, duration_text, toml_text

NOT_SWARMABLE = ("name", "description", "highlight", "seed", "expect", "swarm")
"""These keys do not change what happens in a run: `[swarm]` cannot vary them."""


def load_file(path: Path | str, catalogue: Catalogue, overrides: Sequence[str] = ()) -> Experiment:
    """Read a file and `load` it."""
    return load(read_file(Path(path)), catalogue, file=str(path), overrides=overrides)


def load(text: str | bytes, catalogue: Catalogue, *, file: str = NO_FILE, overrides: Sequence[str] = ()) -> Experiment:
    """Parse and validate an experiment. All durations in the result are in seconds.

    `file` names the text in error messages. `overrides` are `--set` arguments such as `workload.clients=16`. Raises
    BadInput with all errors.
    """
    text = decode(text, file)
    diagnostics = Diagnostics(file, text)
    data = _read_data(text, catalogue, overrides, diagnostics)

    # The user's Python files may define more patterns, faults and checks.
    code = read_own_code(data, diagnostics)
    catalogue.activate(code)
    if code:
        catalogue = with_own_names(catalogue, data, diagnostics)

    # These steps change the raw TOML in place.
    _check_swarm_keys(data, diagnostics)
    hide_secrets(data)
    add_defaults(data, catalogue, diagnostics)
    convert_thresholds(data, catalogue, diagnostics)

    selection = Selection.of(data, catalogue)
    option_names = {table: struct.__struct_fields__ for table, struct in selection.options.items()}
    experiment = TableBuilder(catalogue, diagnostics, option_names).build(Experiment, data)
    checked = {
        table: _with_checked_options(getattr(experiment, table), selection, table, diagnostics)
        for table in selection.options
    }
    _check_sizes(experiment, selection, checked, diagnostics)

    _check_semantics(Scope.of(experiment, catalogue, diagnostics, selection))
    diagnostics.raise_if_any()
    _check_swarm_values(experiment, text, catalogue, overrides, diagnostics)
    diagnostics.raise_if_any()

    experiment = experiment.model_copy(update=checked).with_code(code)
    _check_ranges(experiment, selection, diagnostics)
    diagnostics.raise_if_any()
    workload = experiment.workload.for_network(timeout_factor(experiment))
    return experiment.model_copy(update={"workload": workload})


def _read_data(text: str, catalogue: Catalogue, overrides: Sequence[str], diagnostics: Diagnostics) -> TomlTable:
    """Return the parsed TOML, with what it inherits from its `application` and with the overrides. Raises BadInput."""
    data = parse(text, diagnostics)
    diagnostics.positions = locate(text)
    if application := find_application(data, diagnostics):
        load_file(application, catalogue, data.get("set", []))  # Reports its errors with its own lines.
        data = with_application(data, application)
    diagnostics.overridden, override_errors = apply_overrides(data, overrides)
    if override_errors:
        raise BadInput(override_errors)
    return data


def _check_semantics(scope: Scope) -> None:
    """Check the tables against each other. Order matters: later checks skip keys that already have an error."""
    check_top_level(scope)
    check_system(scope)
    check_network(scope)
    check_workload(scope)
    check_service(scope)
    check_application(scope)
    check_faults(scope)
    check_expect(scope)
    for number, step in enumerate(scope.experiment.workload.script):
        if step.when is not None:
            check_when(scope, step.when, ("workload", "script", number, "when"))


def _check_swarm_keys(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Report and remove invalid keys of `[swarm]`. Silently remove those that `--set` overrides."""
    swarm = data.get("swarm")
    if not isinstance(swarm, dict):
        return
    overridden_keys = {path_text(path) for path in diagnostics.overridden}
    for key, values in list(swarm.items()):
        if key in overridden_keys:
            del swarm[key]
        elif problem := _swarm_key_error(key, values):
            diagnostics.add(("swarm", key), problem, at_key=True)
            del swarm[key]


def _swarm_key_error(key: str, values: object) -> str:
    """Return why `[swarm]` cannot vary this key, or "" if it can."""
    top_level_key, _, _ = key.partition(".")
    if top_level_key in NOT_SWARMABLE:
        return "has no effect on a run, so seeds cannot choose it."
    if isinstance(values, dict) and values:  # TOML reads `system.nodes = [3, 5]` as a table.
        inner_key = next(iter(values))
        return f'must be in quotes as a whole, such as "{key}.{inner_key}" = [...].'
    return ""


def _check_swarm_values(
    experiment: Experiment, text: str, catalogue: Catalogue, overrides: Sequence[str], diagnostics: Diagnostics
) -> None:
    """Load the file once with each value in `[swarm]`, and report the values that make it invalid."""
    for key, values in experiment.swarm.items():
        for value in map(toml_text, values):
            try:
                load(text, catalogue, file=diagnostics.file, overrides=[*overrides, "swarm={}", f"{key}={value}"])
            except BadInput as error:
                diagnostics.add(("swarm", key), f"{value} does not work: {error.diagnostics[0].what}", at_key=True)


def _check_sizes(
    experiment: Experiment, selection: Selection, checked: Mapping[str, Configured], diagnostics: Diagnostics
) -> None:
    """Check that the pattern has as many accounts or items as the workload needs."""
    has_errors = any(diagnostics.has_error_at(table, "options") for table in ("system", "workload"))
    if selection.pattern is None or selection.workload not in selection.pattern.workloads or has_errors:
        return
    system_options = selection.pattern.options(**checked["system"].options)
    struct = selection.options["workload"]
    for name in struct.of_pattern:
        available = getattr(system_options, name)
        used = checked["workload"].options.get(name)
        if used is not None and used > available:
            diagnostics.add(
                ("workload", "options", name), f"must be at most {available}, as system.options.{name} says."
            )
        elif used is None and not experiment.workload.script:
            check_options(struct, {name: available}, ("system", "options"), diagnostics)


def _check_ranges(experiment: Experiment, selection: Selection, diagnostics: Diagnostics) -> None:
    """Check that no duration `x_min` exceeds `x_max`. Either may be a default that depends on the network."""
    names = durations(selection.pattern.options) if selection.pattern else frozenset()
    for high in sorted(names):
        low = high.removesuffix("_max") + "_min"
        if not high.endswith("_max") or low not in names:
            continue
        lengths = Timeouts(experiment, selection.pattern).lengths
        if lengths[low] > lengths[high]:
            values = f"{duration_text(lengths[low])} and {duration_text(lengths[high])}"
            path = ("system", "options", high if high in experiment.system.options else low)
            diagnostics.add(path, f"{low} must not be above {high}, but they are {values}.")


def _with_checked_options(table: Configured, selection: Selection, name: str, diagnostics: Diagnostics) -> Configured:
    """Return the table `name` with only its valid options, and their durations in seconds."""
    struct = selection.options[name]
    checked = check_options(struct, table.options, (name, "options"), diagnostics)
    configured = table.model_copy(update={"options": checked})
    times = durations(struct)  # type: ignore[arg-type]  # Every class is hashable.
    configured.remember_durations(times & set(checked))
    return configured
