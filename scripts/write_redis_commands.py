"""Writes the table of Redis's commands and their keys, from the `COMMAND INFO` of a running server.

    python scripts/write_redis_commands.py redis://localhost:6379

Use the newest Redis, because the table loses the commands that the server lacks. This needs `redis-cli` 7 or newer.
"""

import argparse
import json
import subprocess
from collections.abc import Iterator
from typing import Any

import msgspec

from chaosctl.services.traffic.redis_commands import TABLE, CommandInfo, KeySpec


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    client = ["redis-cli", "-u", parser.parse_args().url, "--json"]
    version = json.loads(subprocess.check_output([*client, "HELLO"]))["version"]
    commands = dict(_commands(json.loads(subprocess.check_output([*client, "COMMAND", "INFO"]))))
    rows = ",\n".join(f'"{name}": {msgspec.json.encode(commands[name]).decode()}' for name in sorted(commands))
    source = f"scripts/write_redis_commands.py, from Redis {version}"
    TABLE.write_text(f'{{"generated_by": "{source}", "commands": {{\n{rows}\n}}}}\n', encoding="utf-8")


def _commands(reply: list[Any]) -> Iterator[tuple[str, CommandInfo]]:
    for name, _arity, flags, _first, _last, _step, _categories, _tips, specs, subcommands in reply:
        keys = [_key_spec(spec) for spec in specs if _locates_keys(spec)]
        # In these two cases, Redis's specifications say less than the command does.
        if name == "sort":  # Its destination is "unknown".
            keys.append(KeySpec(start=2, keyword="STORE"))
        if name == "xreadgroup":  # Its streams are "RO", although it changes their consumer groups.
            keys = [msgspec.structs.replace(key, is_read_only=False) for key in keys]
        yield name.upper(), CommandInfo("readonly" in flags, tuple(keys))
        yield from _commands(subcommands)


def _locates_keys(spec: dict[str, Any]) -> bool:
    return "not_key" not in spec["flags"] and spec["find_keys"]["type"] != "unknown"


def _key_spec(spec: dict[str, Any]) -> KeySpec:
    begin, find = spec["begin_search"]["spec"], spec["find_keys"]["spec"]
    is_counted = spec["find_keys"]["type"] == "keynum"
    if is_counted:
        assert (find["keynumidx"], find["firstkey"]) == (0, 1), "the keys directly follow their count"
    return KeySpec(
        start=begin["startfrom"] if "keyword" in begin else begin["index"],
        keyword=begin.get("keyword", ""),
        is_counted=is_counted,
        last=find.get("lastkey", 0),
        step=find["keystep"],
        limit=find.get("limit", 0),
        is_read_only="RO" in spec["flags"],
    )


if __name__ == "__main__":
    main()
