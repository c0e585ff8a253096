"""Keeps a connection readable if its client only prefers TLS: the server seems to offer none.

    PostgreSQL    the client asks first                 we answer "no" in place of the server
    MySQL         the greeting has a bit for TLS        we clear it
    SMTP          the reply to EHLO lists STARTTLS      we rename that

Each of these is short, and is sent in one piece. If TCP splits one, the connection turns to TLS, and counts as unread.
"""

import re

from chaosctl.services.traffic import postgresql, smtp
from chaosctl.services.traffic.mariadb_wire import GREETING_START, Capability

ENCRYPTION_REQUESTS = [
    postgresql.STARTUP_HEADER.pack(postgresql.STARTUP_HEADER.size, code)
    for code in (postgresql.SSL_REQUEST, postgresql.GSS_REQUEST)
]

_MYSQL_CAPABILITIES = re.compile(rb".%b[^\0]+\0.{13}(..)" % GREETING_START, re.DOTALL)
_STARTTLS = re.compile(rb"^(250[ -])STARTTLS", re.IGNORECASE | re.MULTILINE)


class TlsFilter:
    """Sees both directions of one connection."""

    def __init__(self) -> None:
        self.has_denied = False
        self._is_new = True
        self._is_smtp = False

    def apply(self, data: bytes, *, from_client: bool) -> tuple[bytes, bytes]:
        """Return the bytes to pass on, and those to send back."""
        if self._is_new and from_client and data in ENCRYPTION_REQUESTS:
            self.has_denied = True
            return b"", postgresql.ENCRYPTION_DECLINED
        passed = data if from_client else self._without_offer(data)
        self._is_new = False
        self.has_denied |= passed != data
        return passed, b""

    def _without_offer(self, data: bytes) -> bytes:
        if self._is_new and (found := _MYSQL_CAPABILITIES.match(data)):
            capabilities = int.from_bytes(found[1], "little") & ~Capability.SSL
            return data[: found.start(1)] + capabilities.to_bytes(2, "little") + data[found.end(1) :]
        self._is_smtp |= self._is_new and data.startswith(smtp.GREETING)
        return _STARTTLS.sub(rb"\1XNOTHING", data) if self._is_smtp else data
