"""Says which words of a Redis command are keys, and whether the command only reads.

Redis describes that itself: https://redis.io/docs/latest/develop/reference/key-specs/. The proxy only listens and
cannot ask the server, so `scripts/write_redis_commands.py` saves the reply to `COMMAND INFO` as a table.
"""

from functools import cache
from pathlib import Path

import msgspec

TABLE = Path(__file__).with_suffix(".json")


class KeySpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """Locates a series of keys among the words of a command. The verb has the index 0."""

    start: int
    """The index of the series, or where the search for `keyword` begins. A negative one searches backwards."""
    keyword: str = ""
    """The word before the series, such as STREAMS."""
    is_counted: bool = False
    """Whether the series begins with the number of its keys."""
    last: int = 0
    """The index of the last key within the series. A negative one counts from the end of the command."""
    step: int = 1
    limit: int = 0
    """With 2, only the first half of the remaining words are keys."""
    is_read_only: bool = False
    """Whether these keys stay unchanged even if the command writes, like the source of COPY."""

    def keys_in(self, words: list[bytes], length: int) -> list[bytes]:
        """Return the keys among the first `words` of a command that has `length` words in all."""
        first = self._after_keyword(words) if self.keyword else self.start
        if first >= len(words):
            return []
        if self.is_counted:
            count = int(words[first]) if words[first].isdigit() else 0  # The server rejects anything else.
            return words[first + 1 :: self.step][:count]
        if self.last >= 0:
            last = first + self.last
        elif self.limit:
            last = first + (length - first) // self.limit + self.last
        else:
            last = length + self.last
        return words[first : last + 1 : self.step]

    def _after_keyword(self, words: list[bytes]) -> int:
        indexes = range(self.start, len(words)) if self.start > 0 else range(len(words) + self.start, 0, -1)
        for index in indexes:
            if words[index].upper() == self.keyword.encode():
                return index + 1
        return len(words)


class CommandInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """What Redis says about one command."""

    is_read_only: bool = False
    key_specs: tuple[KeySpec, ...] = ()


_UNKNOWN_COMMAND = CommandInfo(key_specs=(KeySpec(start=1),))
"""We assume that a command outside the table, such as one of a module, may write its first argument."""


def command_info(verb: str, arguments: list[bytes]) -> CommandInfo:
    """Return the entry of a subcommand such as `OBJECT ENCODING`, or else that of the verb."""
    commands = _commands()
    subcommand = arguments[0].upper().decode("latin-1") if arguments else ""
    return commands.get(f"{verb}|{subcommand}") or commands.get(verb, _UNKNOWN_COMMAND)


class _CommandTable(msgspec.Struct):
    commands: dict[str, CommandInfo]


@cache
def _commands() -> dict[str, CommandInfo]:
    return msgspec.json.decode(TABLE.read_bytes(), type=_CommandTable).commands
