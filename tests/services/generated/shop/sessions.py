"""Decides whose request it is, in the styles of the habit `login`. Sessions are in the database, and expire."""

import secrets
import time
from http import HTTPStatus

from tests.services.generated.shop.messages import error_response, json_response

SESSION_S = 3


class Sessions:
    def __init__(self, service, store, api):
        self.service = service
        self.store = store
        self.api = api

    def serve(self, request):
        if self.service.login == "none":
            return self.api.serve(request, owner="")
        if self.service.login == "guest":
            return self._serve_guest(request)
        if request.path == "/login":
            return self._log_in()
        return self._rejection(request) or self.api.serve(request, owner="")

    def _serve_guest(self, request):
        if guest := request.cookie("guest"):
            return self.api.serve(request, owner=guest)
        guest = secrets.token_hex()
        return self.api.serve(request, owner=guest).with_cookie("guest", guest)

    def _log_in(self):
        session = secrets.token_hex()
        self.store.execute("insert into sessions values (?, ?)", session, time.time() + SESSION_S)
        if self.service.login == "bearer":
            return json_response(HTTPStatus.OK, {"token": session, "refresh_token": secrets.token_hex()})
        csrf_token = secrets.token_hex()
        response = json_response(HTTPStatus.OK, {"token": csrf_token})
        return response.with_cookie("sessionid", session).with_cookie("csrftoken", csrf_token)

    def _rejection(self, request):
        """Return the error for a request that may not pass, or None."""
        style = self.service.errors
        if self.service.login == "bearer":
            token = request.headers.get("Authorization", "").removeprefix("Bearer ")
            return None if self._is_valid(token) else error_response(style, request, HTTPStatus.UNAUTHORIZED)
        if not self._is_valid(request.cookie("sessionid")):
            return error_response(style, request, HTTPStatus.FORBIDDEN, "Log in first.")
        needs_csrf_token = self.service.login == "csrf" and request.method != "GET"
        if needs_csrf_token and request.headers["X-CSRFToken"] != request.cookie("csrftoken"):
            return error_response(style, request, HTTPStatus.FORBIDDEN, "The CSRF token is wrong.")
        return None

    def _is_valid(self, session):
        statement = "select 1 from sessions where token = ? and expires_s > ?"
        return bool(self.store.execute(statement, session, time.time()).fetchall())
