"""Generates services whose lists have numbered pages. Their rows are the known answer."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from urllib.parse import parse_qsl, urlsplit

from tests.services.adapter.http.fake_http import Handler

STYLES = {
    "spring": ("zero", "empty"),
    "rest framework": (404, 404),
    "gitea": ("first", "empty"),
    "pydantic": (422, "empty"),
    "get_page": ("last", "last"),
    "negative SQL offset": (500, "null"),
    "negative slice": ("empty", 204),
    "unpaged at 0": ("all", "empty"),
    "clamped from 0": ("zero", "last"),
    "back to the start": ("first", "first"),
    "offset": ("offset", "empty"),
    "offset with 404": ("offset", 404),
    "rounded offset": ("rounded", "empty"),
    "scim": ("first", "empty"),
    "offset from 1": (400, "empty"),
}
"""What the position 0 means, and what comes beyond the end."""

OFFSETS_FROM_ONE = ("scim", "offset from 1")


@dataclass
class Pager:
    style: str
    rows: list[dict]
    size: int = 3
    """Whatever the request asks for."""
    place: str = "path"
    """Where the request has the position."""
    extract: str = "items.*.text"
    bug: str = ""
    """A page after the first "skips" its first row, or "repeats" the row before it."""
    before_request: Callable[[], None] = field(default=lambda: None)

    @property
    def values(self):
        return [row["text"] for row in self.rows if "text" in row]

    @property
    def request(self):
        takes_offset = STYLES[self.style][0] in ("offset", "rounded") or self.style in OFFSETS_FROM_ONE
        placeholder = "{offset}" if takes_offset else "{page}"
        keys = {
            "path": {"path": f"/notes?at={placeholder}&size=50"},
            "body": {"method": "POST", "body": {"at": placeholder}},
            "header": {"headers": {"At": placeholder}},
        }
        return {"method": "GET", "path": "/notes", "extract": self.extract} | keys[self.place]

    def respond(self, position):
        """Return a status, or the rows."""
        self.before_request()
        at_zero, beyond_end = STYLES[self.style]
        last_start = max(len(self.rows) - 1, 0) // self.size * self.size
        starts = {"zero": position * self.size, "offset": position, "rounded": position - position % self.size}
        step = 1 if self.style in OFFSETS_FROM_ONE else self.size
        start = starts.get(at_zero, (position - 1) * step)
        if start < 0 or start >= max(len(self.rows), 1):
            habit = at_zero if start < 0 else beyond_end
            if habit not in ("first", "last"):
                return {"empty": [], "null": None, "all": self.rows}.get(habit, habit)
            start = 0 if habit == "first" else last_start
        end = start + self.size
        if start:
            start += {"": 0, "skips": 1, "repeats": -1}[self.bug]
        return self.rows[start:end]


def draw_pager(style: str, random: Random) -> Pager:
    """Return a correct service. Its older rows may share a value, or have none."""
    old_row = random.choice([{}, {"text": "seed"}, {"text": None}])
    older = [{"id": f"old-{number}"} | old_row for number in range(random.choice([0, 0, 1, 9]))]
    rows = older + new_rows(random.choice([0, 1, 3, 4, 6, 11]))
    random.choice([len, list.reverse, random.shuffle])(rows)
    extract = random.choice(["items.*.text", "$.items[*].text"])
    return Pager(style, rows, random.choice([1, 3, 4]), random.choice(["path", "body", "header"]), extract)


def new_rows(count, first=100):
    return [{"id": f"new-{value}", "text": value} for value in range(first, first + count)]


class PagerHandler(Handler):
    """Responds as the `pager` of its service does."""

    def do_GET(self):  # noqa: N802 - the name that http.server looks for.
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        query = dict(parse_qsl(urlsplit(self.path).query))
        position = int(self.headers.get("At") or (body | query).get("at", 1))
        self.server.service.requests.append(position)
        page = self.server.service.pager.respond(position)
        status, text = (page, "") if isinstance(page, int) else (200, json.dumps({"items": page}))
        self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    do_POST = do_GET  # noqa: N815 - the name that http.server looks for.
