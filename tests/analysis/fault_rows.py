"""Rows of faults.jsonl for recordings that a test builds by hand."""

from chaosctl.faults.row import FaultRow, decode_fault


def fault_row(*, kind: str, keys: dict | None = None, **fields) -> FaultRow:
    """Return a row whose fault has this kind and these `keys` of a file."""
    return FaultRow(fault=decode_fault(FaultRow, {"kind": kind, **(keys or {})}), **fields)
