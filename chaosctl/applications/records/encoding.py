"""Turns the records that hold a `TrialTable` into JSON and back, which msgspec cannot do by itself.

A table has the same keys there as in a file of trials.
"""

from typing import Any, TypeVar

import msgspec
from pydantic import ValidationError

from chaosctl.applications.experiment.trials import TRIALS, TrialTable
from chaosctl.experiment.toml.dump import as_written

_Record = TypeVar("_Record")


def to_plain(record: object) -> Any:
    """Return a record as dicts, lists and scalars."""
    return msgspec.to_builtins(record, enc_hook=as_written)


def from_plain(data: object, record_type: type[_Record]) -> _Record:
    """Return the record for such data. Raises msgspec.ValidationError if it is damaged."""
    return msgspec.convert(data, record_type, dec_hook=_read_table)


def encode(record: object) -> bytes:
    return msgspec.json.encode(record, enc_hook=as_written)


def decode(line: bytes | str, record_type: Any) -> Any:
    """Return the record in a line of JSON. `record_type` may be a union. Raises msgspec.DecodeError."""
    return msgspec.json.decode(line, type=record_type, dec_hook=_read_table)


def _read_table(_type: type, data: object) -> TrialTable:
    """Raises ValueError, to which msgspec adds the place in the record."""
    kind = TRIALS.get(str(data.get("kind"))) if isinstance(data, dict) else None
    if kind is None:
        raise ValueError(f"Expected a table whose `kind` is one of {', '.join(TRIALS)}")
    try:
        return kind.model_validate(data)
    except ValidationError as error:
        first = error.errors()[0]
        key = ".".join(map(str, first["loc"]))
        raise ValueError(f"{key}: {first['msg']}" if key else first["msg"]) from None
