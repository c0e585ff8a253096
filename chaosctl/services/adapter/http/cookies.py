"""Cookies, as RFC 6265 defines them in its section 5.

All nodes of a service count as one site. So we ignore `Domain` and `Secure`, which describe that site in production,
and not the addresses of a run's nodes.
"""

import re
import time
from collections.abc import Iterable, Mapping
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


def with_cookie_header(headers: Mapping[str, str], jar: Jar, url: str) -> dict[str, str]:
    """Return the file's headers with the cookies of the jar. A cookie that the file sets hides those of its name."""
    others = {name: value for name, value in headers.items() if name.lower() != "cookie"}
    written = [value for name, value in headers.items() if name.lower() == "cookie"]
    if not written:
        return cookie_header(jar, url) | others
    names = {_split_pair(pair)[0] for pair in written[-1].split(";")}
    further = cookie_header(tuple(cookie for cookie in jar if cookie.name not in names), url)
    return others | {"Cookie": "; ".join([written[-1].rstrip("; "), *further.values()])}


def script_value(jar: Jar, name: str, url: str) -> str | None:
    """Return a cookie as the script of a page would copy it into a request, or None if there is no such cookie.

    Scripts decode the value, and Laravel relies on that. They see the cookies of their own page, which we do not
    know, so any path will do if no cookie is for this URL.
    """
    path = urlsplit(url).path or "/"
    named = [cookie for cookie in jar if cookie.name == name]
    if not named:
        return None
    cookie = max(named, key=lambda cookie: (cookie.is_for(path), len(cookie.path)))
    sent, decoded = cookie.spellings
    return decoded if decoded.isascii() and decoded.isprintable() else sent  # It must fit into a header.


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
