"""The table that `crash_table.py` fills. It is apart, so that `chaosctl list` can declare it without the runner."""

from typing import Any

import msgspec


class CrashRow(msgspec.Struct):
    """A `CrashStep`, and what happened when its `node` crashed there."""

    actor: str
    node: str
    after: str
    before: str
    when: dict[str, str | int]
    client: str
    outcome: str
    blocked: str
    """What running nodes had to hold until the restart, or ""."""
    while_down: list[str]
    after_restart: list[str]


class CrashTable(msgspec.Struct):
    """The rows of all steps in order, and the settings that reproduce them."""

    introduction: str
    script: list[dict[str, Any]]
    restart_after: str
    rows: list[CrashRow]
