"""Loads as text what PostgreSQL can store and Python cannot: `infinity`, the year 10000, 24:00, or invalid UTF-8.

It is a module of its own because psycopg is optional.
"""

import msgspec
import psycopg
from psycopg.abc import AdaptContext, Buffer
from psycopg.adapt import Loader
from psycopg.types.json import set_json_loads

TIME_TYPES = ("date", "time", "timetz", "timestamp", "timestamptz", "interval")
TEXT_TYPES = ("text", "varchar", "bpchar", "name", 0)
"""0 stands for every type without a loader."""


def accept_all_values(connection: psycopg.Connection) -> None:
    for name in TIME_TYPES:
        connection.adapters.register_loader(name, _TimeLoader)
    set_json_loads(_load_json, connection)
    if connection.info.parameter_status("server_encoding") == "SQL_ASCII":  # Such a server stores any bytes.
        for text_type in TEXT_TYPES:
            connection.adapters.register_loader(text_type, _TextLoader)


class _TextLoader(Loader):
    def load(self, data: Buffer) -> str:
        return _text(data)


class _TimeLoader(Loader):
    def __init__(self, oid: int, context: AdaptContext | None = None) -> None:
        super().__init__(oid, context)
        usual_class = psycopg.adapters.get_loader(oid, self.format)
        assert usual_class, "psycopg knows all types of times"
        self._usual = usual_class(oid, context)

    def load(self, data: Buffer) -> object:
        try:
            return self._usual.load(data)
        except (psycopg.DataError, ValueError, OverflowError, NotImplementedError):  # The last is for a rare DateStyle.
            return _text(data)


def _load_json(data: str | bytes) -> object:
    """Leave objects and arrays to the runner, which parses every text that looks like one."""
    try:
        return msgspec.json.decode(data, type=float | str | bool | None)
    except (msgspec.MsgspecError, ValueError):
        return data if isinstance(data, str) else _text(data)


def _text(data: Buffer) -> str:
    return bytes(data).decode(errors="backslashreplace")
