"""Reads and writes NAME.baseline.json, for simulated and real baselines alike."""

import json
from pathlib import Path
from typing import TypeVar

import msgspec

from chaosctl.recording.files.folder import write_text
from chaosctl.recording.migration.baselines import BASELINE_FORMAT, READABLE_FORMATS, migrate_baseline
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput

MAX_DEPTH = 40
"""Bounds the recursion of all code that reads a baseline. The deepest part is an experiment, which has fewer levels."""

T = TypeVar("T")


def path_of(experiment: Path) -> Path:
    """Return the path of the baseline, which is next to the experiment file."""
    return experiment.with_suffix(".baseline.json")


def write(baseline: msgspec.Struct, path: Path) -> None:
    """Write a baseline as JSON with one line per seed and per metric, so that its diffs are readable."""
    fields = [f'  "{key}": {_json_by_line(value)}' for key, value in msgspec.to_builtins(baseline).items()]
    write_text(path, "{\n" + ",\n".join(fields) + "\n}\n")


def decode(path: Path, kind: type[T]) -> T:
    """Return a simulated or a real baseline, migrated if it is old. Raises BadInput if it is missing or malformed."""
    try:
        content = msgspec.json.decode(path.read_text(encoding="utf-8-sig"))
        _limit_depth(content)
        _check_format(path, msgspec.convert(content, _Versioned).format)
        return msgspec.convert(migrate_baseline(content), kind)
    except FileNotFoundError:
        raise BadInput.in_file(
            path, "no baseline. To save one, run `chaosctl run --save-baseline EXPERIMENT`."
        ) from None
    except OSError as error:
        raise cannot_read(path, error) from error
    except UnicodeDecodeError as error:
        raise BadInput.in_file(path, "is not UTF-8. Convert it to that encoding, or save a new baseline.") from error
    except RecursionError:
        raise BadInput.in_file(
            path, f"not a baseline: it is nested more than {MAX_DEPTH} levels deep. Save a new one."
        ) from None
    except msgspec.MsgspecError as error:
        raise BadInput.in_file(path, f"not a baseline: {error}. Save a new one.") from error


class _Versioned(msgspec.Struct):
    """What baselines of all formats have."""

    format: int


def _check_format(path: Path, number: int) -> None:
    if number > BASELINE_FORMAT:
        raise BadInput.in_file(
            path,
            f"this baseline has format {number}, so a newer chaosctl has saved it. This one reads up to format "
            f"{BASELINE_FORMAT}. Upgrade chaosctl, or save a new baseline with this version.",
        )
    if number not in READABLE_FORMATS:
        raise BadInput.in_file(path, f"this baseline has format {number}, which no release wrote. Save a new one.")


def _limit_depth(value: object, depth: int = 0) -> None:
    """Raise RecursionError beyond MAX_DEPTH, as the parser does for a still deeper value."""
    if depth > MAX_DEPTH:
        raise RecursionError
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        for entry in value:
            _limit_depth(entry, depth + 1)


def _json_by_line(value: object) -> str:
    """Encode a top-level value as JSON, with each of its entries on a line of its own."""
    if isinstance(value, dict):
        opening, closing = "{", "}"
        entries = [f"{json.dumps(key)}: {json.dumps(entry)}" for key, entry in value.items()]
    elif isinstance(value, list):
        opening, closing = "[", "]"
        entries = [json.dumps(entry) for entry in value]
    else:
        return json.dumps(value)
    body = ",".join(f"\n    {entry}" for entry in entries)
    return f"{opening}{body}\n  {closing}"
