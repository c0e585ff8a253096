"""What a recording keeps of the versions of records, such as ETags, which make an update a compare-and-set."""

import msgspec

from chaosctl.node.messages import ErrorCode, error_name

Version = int | float | str
"""An ETag, a revision or a timestamp. It goes back to the service as it came, and is only ever compared as a whole."""

VERSION = "version"
"""The key of a version in the reply to a read and in the body of a write, and so the name of its placeholder."""

CONFLICT = error_name(ErrorCode.TXN_CONFLICT)
"""The error of a write that the service has rejected for its version."""


class VersionedValue(msgspec.Struct, frozen=True):
    """What one read has returned of a record.

    A version alone does not name a state of the record: a timestamp may last for several updates, and a revision that a
    crash has lost is given again. The value does, because no two writes have the same.
    """

    value: int
    version: Version
