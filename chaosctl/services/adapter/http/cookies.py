"""Cookies, as RFC 6265 defines them in its section 5.

All nodes of a service count as one site. So we ignore `Domain` and `Secure`, which describe that site in production,
and not the addresses of a run's nodes.
"""

import re
import time
from collections.abc import Iterable
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from urllib.parse import unquote, urlsplit

import msgspec

MAX_COOKIES = 180
"""As in Chrome and Firefox, the oldest cookies of a site go beyond this number. The RFC asks for at least 50."""

MAX_AGE = re.compile(r"-?[0-9]{1,18}")


class Cookie(msgspec.Struct, frozen=True):
    """A cookie that a response has set."""

    name: str
    value: str
    path: str
    expires_s: float | None = None
    """In Unix time. None if it lasts for the whole run."""

    @property
    def key(self) -> tuple[str, str]:
        """A cookie replaces the one with the same key."""
        return self.name, self.path

    @property
    def spellings(self) -> tuple[str, str]:
        """The value as it is sent, and as the service may log it after decoding."""
        return self.value, unquote(self.value.strip('"'))

    @property
    def has_expired(self) -> bool:
        return self.expires_s is not None and self.expires_s <= time.time()

    def is_for(self, path: str) -> bool:
        return path == self.path or path.startswith(self.path.removesuffix("/") + "/")


Jar = tuple[Cookie, ...]
"""The oldest cookie comes first."""


def parse_cookies(url: str, headers: Iterable[str]) -> Jar:
    """Return the cookies in the Set-Cookie headers of a response. One that has expired deletes its predecessor."""
    cookies = []
    for header in headers:
        pair, *rest = header.split(";")
        name, value = _split_pair(pair)
        if not name or "=" not in pair:
            continue
        attributes = {attribute.lower(): text for attribute, text in map(_split_pair, rest)}
        path = attributes.get("path", "")
        if not path.startswith("/"):
            path = urlsplit(url).path.rpartition("/")[0] or "/"
        cookies.append(Cookie(name, value, path, _expiry_of(attributes)))
    return tuple(cookies)


def with_cookies(jar: Jar, cookies: Iterable[Cookie]) -> Jar:
    """Return a jar in which these cookies are added, replaced or deleted."""
    by_key = {cookie.key: cookie for cookie in (*jar, *cookies)}
    return tuple(cookie for cookie in by_key.values() if not cookie.has_expired)[-MAX_COOKIES:]


def cookie_header(jar: Jar, url: str) -> dict[str, str]:
    """Return the Cookie header of a request, or no header."""
    if not jar:
        return {}
    path = urlsplit(url).path or "/"
    cookies = [cookie for cookie in jar if cookie.is_for(path)]
    cookies.sort(key=lambda cookie: len(cookie.path), reverse=True)
    return {"Cookie": "; ".join(f"{cookie.name}={cookie.value}" for cookie in cookies)} if cookies else {}


def _split_pair(text: str) -> tuple[str, str]:
    name, _, value = text.partition("=")
    return name.strip(), value.strip()


def _expiry_of(attributes: dict[str, str]) -> float | None:
    if MAX_AGE.fullmatch(attributes.get("max-age", "")):
        return time.time() + int(attributes["max-age"])
    with suppress(ValueError, OverflowError):  # The RFC says to ignore a date that is not valid.
        if date := parsedate_tz(attributes.get("expires", "")):
            return mktime_tz(date)
    return None
