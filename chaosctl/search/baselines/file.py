"""Reads and writes NAME.baseline.json, for simulated and real baselines alike."""

import json
from pathlib import Path
from typing import TypeVar

import msgspec

from chaosctl.recording.files.folder import write_text
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput

FORMAT_VERSION = 2

T = TypeVar("T")


def path_of(experiment: Path) -> Path:
    """Return the path of the baseline, which is next to the experiment file."""
    return experiment.with_suffix(".baseline.json")


def write(baseline: msgspec.Struct, path: Path) -> None:
    """Write a baseline as JSON with one line per seed and per metric, so that its diffs are readable."""
    fields = [f'  "{key}": {_json_by_line(value)}' for key, value in msgspec.to_builtins(baseline).items()]
    write_text(path, "{\n" + ",\n".join(fields) + "\n}\n")


def decode(path: Path, kind: type[T]) -> T:
    """Return the contents of a simulated or a real baseline. Raises BadInput if it is missing or malformed."""
    try:
        content = msgspec.json.decode(path.read_bytes())
        if not isinstance(content, dict) or content.get("format") != FORMAT_VERSION:
            raise BadInput.in_file(path, "this baseline is from another version of chaosctl. Save a new one.")
        return msgspec.convert(content, kind)
    except FileNotFoundError:
        raise BadInput.in_file(
            path, "no baseline. To save one, run `chaosctl run --save-baseline EXPERIMENT`."
        ) from None
    except OSError as error:
        raise cannot_read(path, error) from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadInput.in_file(path, f"not a baseline: {error}. Save a new one.") from error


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
