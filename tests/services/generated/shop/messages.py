"""Requests and responses, as the layers of the shop pass them on."""

import json
import time
from dataclasses import dataclass, field
from email.message import Message
from http import HTTPStatus
from http.cookies import SimpleCookie


@dataclass
class Request:
    method: str
    path: str
    query: str
    headers: Message
    document: dict

    def cookie(self, name):
        """Return the value of a cookie, or "" if the client has not sent it."""
        cookies = SimpleCookie(self.headers.get("Cookie", ""))
        return cookies[name].value if name in cookies else ""

    def url(self, query, path=None):
        """Return an absolute URL on the host that the client has named."""
        return f"http://{self.headers['Host']}{path or self.path}?{query}".removesuffix("?")


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: list[tuple[str, str]] = field(default_factory=list)

    def with_header(self, name, value):
        return Response(self.status, self.body, [*self.headers, (name, value)])

    def with_cookie(self, name, value):
        return self.with_header("Set-Cookie", f"{name}={value}; Path=/; SameSite=Lax")


def json_response(status, document):
    return Response(status, json.dumps(document).encode(), [("Content-Type", "application/json")])


def error_response(style, request, status, detail=""):
    """Return an error in one of the styles of the habit `errors`."""
    detail = detail or HTTPStatus(status).phrase
    if style == "html":
        page = f"<!DOCTYPE html>\n<html>\n<title>Error {status}</title>\n<pre>{detail}</pre>\n</html>\n"
        return Response(status, page.encode(), [("Content-Type", "text/html; charset=utf-8")])
    if style == "timestamp":
        document = {"timestamp": time.time_ns(), "status": status, "error": detail, "path": request.path}
        return json_response(status, document)
    return json_response(status, {"detail": detail})
