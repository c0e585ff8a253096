"""Keeps connections unencrypted, so that we can read and label their messages.

Many clients prefer TLS, but go on without it if the server offers none. So we hide the server's offer:

    PostgreSQL    the client asks first                 we answer "no" in place of the server
    MySQL         the greeting has a bit for TLS        we clear it
    SMTP          the reply to EHLO lists STARTTLS      we rename that

Each of these messages is short, so we expect it in one piece. If TCP splits such a message, we miss it. The connection
then turns to TLS, and counts as unreadable.

A client of the built-in PostgreSQL may require TLS. If that server has `ssl` in its settings, we answer "yes", and are
the other end of the encryption. The server gets plain text.
"""

import re
import ssl
import subprocess
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from chaosctl.services.traffic import postgresql, smtp
from chaosctl.services.traffic.mariadb_wire import GREETING_START, CapabilityFlag

TLS_REQUEST = postgresql.STARTUP_HEADER.pack(postgresql.STARTUP_HEADER.size, postgresql.SSL_REQUEST)
GSS_REQUEST = postgresql.STARTUP_HEADER.pack(postgresql.STARTUP_HEADER.size, postgresql.GSS_REQUEST)
ENCRYPTION_REQUESTS = [TLS_REQUEST, GSS_REQUEST]
TLS_ACCEPTED = b"S"

_MYSQL_CAPABILITIES = re.compile(rb".%b[^\0]+\0.{13}(..)" % GREETING_START, re.DOTALL)
"""Captures the two bytes of a greeting that have the bit for TLS.

They follow the server's version, and 13 bytes with the ID of the connection and a part of the login's challenge.
"""
_STARTTLS = re.compile(rb"^(250[ -])STARTTLS", re.IGNORECASE | re.MULTILINE)


class TlsFilter:
    """Hides the offer of TLS on one connection. With `accepts`, it accepts a PostgreSQL client's TLS instead.

    `has_denied` tells whether the filter has declined a request for encryption, or has hidden an offer.
    """

    def __init__(self, *, accepts: bool = False) -> None:
        self.has_denied = False
        self._accepts = accepts
        self._session: _Session | None = None
        # Whether no bytes have been passed on. A request that we decline does not count, because a client may ask for
        # GSS encryption first, and then for TLS.
        self._is_new = True
        self._is_smtp = False

    def apply(self, data: bytes, *, from_client: bool) -> tuple[bytes, bytes]:
        """Return the bytes to pass on, and those to send back."""
        if self._session:  # The server's bytes must stay readable for now. `for_client` encrypts them later.
            return self._session.decrypt(data) if from_client else (data, b"")
        if self._accepts and self._is_new and from_client and data == TLS_REQUEST:
            self._session = _Session()
            return b"", TLS_ACCEPTED
        if self._is_new and from_client and data in ENCRYPTION_REQUESTS:
            self.has_denied = True
            return b"", postgresql.ENCRYPTION_DECLINED
        passed = data if from_client else self._without_offer(data)
        self._is_new = False
        if passed != data:
            self.has_denied = True
        return passed, b""

    def for_client(self, data: bytes) -> bytes:
        """Return the server's bytes as the client must get them. Call this just before they are sent."""
        return self._session.encrypt(data) if self._session else data

    def _without_offer(self, data: bytes) -> bytes:
        if self._is_new and (found := _MYSQL_CAPABILITIES.match(data)):
            capabilities = int.from_bytes(found[1], "little") & ~CapabilityFlag.SSL
            return data[: found.start(1)] + capabilities.to_bytes(2, "little") + data[found.end(1) :]
        if self._is_new and data.startswith(smtp.GREETING):
            self._is_smtp = True
        return _STARTTLS.sub(rb"\1XNOTHING", data) if self._is_smtp else data


def has_tls(settings: dict[str, object]) -> bool:
    return settings.get("ssl") in (True, "on")


def certificate_command(folder: Path) -> list[str]:
    """Return the command that writes a self-signed certificate and its key, under the names that PostgreSQL expects."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(folder / "server.key")]
    return ["openssl", "req", "-x509", "-subj", "/CN=localhost", *key, "-out", str(folder / "server.crt")]


class _Session:
    """The server's end of one encrypted connection. After an error, the client gets an alert and nothing else."""

    def __init__(self) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = _server_context().wrap_bio(self._incoming, self._outgoing, server_side=True)

    def decrypt(self, data: bytes) -> tuple[bytes, bytes]:
        """Return the plain text, and our part of the handshake."""
        self._incoming.write(data)
        plain = b""
        with suppress(ssl.SSLError):  # The usual error only means that more data is needed.
            while part := self._tls.read():
                plain += part
        self._incoming.read()  # Discard any bytes that follow an error or a close, so that they do not pile up.
        return plain, self._outgoing.read()

    def encrypt(self, data: bytes) -> bytes:
        with suppress(ssl.SSLError):
            self._tls.write(data)
        return self._outgoing.read()


@cache
def _server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with TemporaryDirectory() as folder:
        subprocess.run(certificate_command(Path(folder)), capture_output=True, check=True)
        context.load_cert_chain(f"{folder}/server.crt", f"{folder}/server.key")
    return context
