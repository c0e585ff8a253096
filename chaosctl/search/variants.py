"""Turn the options of `chaosctl compare` into variants of an experiment. Each is one column of the result's table.

Each option is a dimension: experiments, commands, broken variants, or the values of a key. The columns are the
Cartesian product of all dimensions.

For example, `--broken no-retry --vary system.nodes=3,5` gives four columns: the correct system and the broken variant,
each with 3 and with 5 nodes. A broken variant is a built-in pattern with a deliberate bug.
"""

import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import tomli

from chaosctl.analysis.history.files.search_documents import LabelPart
from chaosctl.experiment.model import SINGLE_SERVICE_NAME, SystemTable
from chaosctl.experiment.values import toml_text
from chaosctl.support.errors import BadInput

EXPECT_FAILURE = ('expect.verdict="fail"', "expect.violates=[]", "expect.thresholds=[]")
"""A broken variant is expected to fail some check, whatever the file expects of the correct system."""

CORRECT_LABEL = "correct"


@dataclass(frozen=True)
class Variant:
    """One column: an experiment's name or path, overrides as for `--set`, and a label with a part for each choice."""

    experiment: str
    overrides: tuple[str, ...] = ()
    label: tuple[LabelPart, ...] = ()


@dataclass(frozen=True)
class _Choice:
    """One alternative that an option offers, such as `system.nodes=5`."""

    overrides: tuple[str, ...]
    label: LabelPart


_Dimension = list[_Choice]
"""The alternatives of one option. A column takes one from each dimension."""


def list_variants(
    experiments: Sequence[str],
    broken: Sequence[str],
    varied: Sequence[str],
    commands: Sequence[str] = (),
    systems: Sequence[SystemTable] = (),
) -> list[Variant]:
    """Return the columns in order, or raise BadInput.

    `broken` names broken variants, which follow a column for the correct system. `varied` has entries such as
    `workload.clients=1,4,16`. `commands` are the old and new versions of a user's program. `systems` are the tables of
    the experiments, which tell what these must override.
    """
    dimensions: list[_Dimension] = []
    if commands:
        is_short_form = any(SINGLE_SERVICE_NAME in system.services for system in systems)
        program_key = "system.service.start" if is_short_form else "system.command"
        dimensions.append(_command_dimension(commands, program_key))
    if broken:
        dimensions.append(_broken_dimension(broken, is_broken=any(system.broken for system in systems)))
    dimensions += _key_dimensions(varied)

    variants = []
    for plain_variant in _plain_variants(experiments):
        variants += [_with_choices(plain_variant, choices) for choices in product(*dimensions)]
    return variants


def _plain_variants(names: Sequence[str]) -> list[Variant]:
    """Return one variant per experiment, labelled with its stem, or with its path if the stem is ambiguous."""
    if len(names) == 1:  # All columns share it, so it needs no label.
        return [Variant(names[0])]
    stems = Counter(Path(name).stem for name in names)
    variants = []
    for name in names:
        stem = Path(name).stem
        text = stem if stems[stem] == 1 else name.removesuffix(".toml")
        variants.append(Variant(name, label=_label(text)))
    return variants


def _command_dimension(commands: Sequence[str], key: str) -> _Dimension:
    """Return one choice per command, labelled "old", "new", "new 2" and so on."""
    labels = ["old", "new", *(f"new {number}" for number in range(2, len(commands)))]
    return [_choice(label, f"{key}={_argv_as_toml(command)}") for label, command in zip(labels, commands, strict=False)]


def _broken_dimension(names: Sequence[str], *, is_broken: bool) -> _Dimension:
    """Return the correct system, followed by its broken variants."""
    broken = [_choice(name, f'system.broken="{name}"', *EXPECT_FAILURE) for name in names]
    repairs = ('system.broken=""', 'expect.verdict="pass"', "expect.violates=[]") if is_broken else ()
    return [_choice(CORRECT_LABEL, *repairs), *broken]


def _key_dimensions(varied: Sequence[str]) -> list[_Dimension]:
    """Return one dimension per key. Labels use only the last part of a key, unless that is ambiguous."""
    keys = [text.partition("=")[0].strip() for text in varied]
    suffixes = [key.rpartition(".")[2] for key in keys]
    dimensions = []
    for text, key, suffix in zip(varied, keys, suffixes, strict=True):
        label = key if suffixes.count(suffix) > 1 else suffix
        dimensions.append([_choice(value, f"{key}={value}", key=label) for value in _split_values(text)])
    return dimensions


def _choice(value: str, *overrides: str, key: str = "") -> _Choice:
    """Return a choice that is labelled with `value`, and with `key` if it has one."""
    return _Choice(overrides, LabelPart(key=key, value=value))


def _label(value: str) -> tuple[LabelPart]:
    return (LabelPart(key="", value=value),)


def _split_values(text: str) -> list[str]:
    """Split `key=1,4,16` into its values. They are parsed as a TOML array if possible, otherwise split at commas."""
    key, _, values = text.partition("=")
    if not key.strip() or not values.strip():
        raise BadInput(f"--vary {text}: must look like workload.clients=1,4,16.")
    try:
        parsed = tomli.loads(f"values = [{values}]")["values"]
    except (ValueError, RecursionError):
        return [value.strip() for value in values.split(",")]
    return [toml_text(value) for value in parsed]


def _argv_as_toml(command: str) -> str:
    """Split a command as a shell would, and return the arguments as a TOML array."""
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise BadInput(f"--command {command}: {error}") from error
    if not words:
        raise BadInput("--command: must not be empty.")
    return toml_text(words)


def _with_choices(plain_variant: Variant, choices: Sequence[_Choice]) -> Variant:
    """Return the column of an experiment with one choice from each dimension."""
    experiment = plain_variant.experiment
    overrides = tuple(override for choice in choices for override in choice.overrides)
    label = (*plain_variant.label, *(choice.label for choice in choices))
    if not label:  # There is only this column.
        label = _label(Path(experiment).stem)
    return Variant(experiment, overrides, label)
