"""The base classes of the records. The names of their fields are part of the recorded format."""

import msgspec


class Record(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A record whose fields are left out of the recording if they have their default value."""


class FrozenRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Like a `Record`, but immutable.

    Reading one with an unknown field is an error. If the field were skipped, a trial could look empty, and pass.
    """
