"""The base classes of the tables of an experiment file."""

from collections.abc import Mapping
from typing import Any, ClassVar, Self

from pydantic import BaseModel, ConfigDict, PrivateAttr

from chaosctl.experiment.values import (
    duration_text,
)


class TableModel(BaseModel):
    """An immutable table of the file. Unknown keys are rejected, and values are not coerced."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, allow_inf_nan=False, defer_build=True)


class TableWithKinds(TableModel):
    """A table of an extension whose key `kind` selects one of a fixed set of subclasses."""

    noun: ClassVar[str]
    """What an error calls such a table."""

    @classmethod
    def kinds(cls) -> Mapping[str, type[TableModel]]:
        """Return the subclass for each `kind`."""
        raise NotImplementedError


class TableWithOptions(TableModel):
    """A table with options, which its pattern or workload declares; load.py turns their durations into seconds."""

    options: dict[str, Any] = {}
    """The settings that belong to the chosen pattern or workload."""
    _duration_names: frozenset[str] = PrivateAttr(frozenset())

    def with_options(self, options: dict[str, Any], duration_names: frozenset[str]) -> Self:
        """Return a copy with these options. `duration_names` says which of them are durations in seconds."""
        table = self.model_copy(update={"options": options})
        table._duration_names = duration_names
        return table

    def written_options(self) -> dict[str, Any]:
        """Return the options as a file writes them, so a duration of 0.05 becomes "50ms"."""
        durations = {name: _with_unit(value) for name, value in self.options.items() if name in self._duration_names}
        return self.options | durations


def _with_unit(value: object) -> object:
    if isinstance(value, list):
        return [_with_unit(item) for item in value]
    return duration_text(value) if isinstance(value, float) else value
