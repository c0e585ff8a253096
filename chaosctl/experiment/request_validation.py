"""Semantic checks of the HTTP requests and placeholders of a service or an application.

A request such as `{ put = "/kv/{key}", body = "{value}" }` is a template, and a misspelt placeholder would reach the
service as plain text. So each one must be known before the run.

`fields` are the placeholders that a template may use besides those of the node: arguments of the operation such as
"key", and addresses of other services such as "db:5432".
"""

import re
from collections.abc import Sequence

from chaosctl.experiment.model import HTTP_METHODS, RequestTable
from chaosctl.experiment.options import reject_dates
from chaosctl.experiment.placeholders import ADDRESS_WORDS, BASE64, PORT_ONLY, PROPERTY_WORDS, placeholders
from chaosctl.experiment.scope import Scope
from chaosctl.experiment.suggestions import nearest_name, suggestion, unknown_name_text
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.values import children

FINAL_STATUSES = range(200, 600)
"""The HTTP statuses with which a response can end. Those from 100 to 199 only announce another response."""

NODE_FIELDS = (*ADDRESS_WORDS, *PROPERTY_WORDS)
"""The placeholders that every template may use."""


def check_request(scope: Scope, request: RequestTable, fields: Sequence[str], path: KeyPath) -> None:
    """Check that a request has one method with a path, valid templates, and valid rules for its response."""
    if len(request.methods()) != 1:
        scope.diagnostics.add(path, f"needs exactly one of {', '.join(HTTP_METHODS)}.", at_key=True)

    public_fields = [field for field in fields if field != "token"]  # Paths end up in logs.
    for method, target in request.methods().items():
        if not target.startswith("/"):
            scope.diagnostics.add((*path, method), 'must be a path, such as "/kv/{key}".')
        check_placeholders(scope, target, public_fields, (*path, method))

    for key, template in (("body", request.body), ("headers", request.headers), ("success", request.success)):
        check_placeholders(scope, template, fields, (*path, key))
        reject_dates(template, (*path, key), scope.diagnostics)
    _check_response_rules(scope, request, path)


def check_ready(scope: Scope, ready: str | None, path: KeyPath) -> None:
    """Check that `ready` is an address of the node itself."""
    if ready is not None and not re.match(r"https?://\{(listen|self):[0-9]+\}(/|$)", ready):
        scope.diagnostics.add(path, 'must be an address such as "http://{listen:8080}/health".')


def check_placeholders(scope: Scope, template: object, fields: Sequence[str], path: KeyPath) -> None:
    """Check that each placeholder in a TOML value is well-formed, and names a field or a property of the node."""
    if isinstance(template, str):
        for placeholder in placeholders(template):
            if problem := _placeholder_error(placeholder, fields, path):
                scope.diagnostics.add(path, problem)
    for key, child in children(template):
        check_placeholders(scope, child, fields, (*path, key))


def _check_response_rules(scope: Scope, request: RequestTable, path: KeyPath) -> None:
    """Check `answer`, `missing` and `same`, which say how to read the response."""
    _, _, encoding = request.answer.partition("|")
    if encoding not in ("", BASE64):
        scope.diagnostics.add((*path, "answer"), unknown_name_text("encoding", encoding, (BASE64,)))
    # `missing` says how a response shows that there is no value: by its status, or by having nothing at `answer`.
    is_missing_valid = request.missing in FINAL_STATUSES or (request.missing == "absent" and bool(request.answer))
    if request.missing is not None and not is_missing_valid:
        scope.diagnostics.add((*path, "missing"), 'must be a status such as 404, or "absent" together with `answer`.')
    if len(request.same) == 1:
        scope.diagnostics.add((*path, "same"), "needs at least two places to compare.")


def _placeholder_error(placeholder: re.Match[str], fields: Sequence[str], path: KeyPath) -> str | None:
    """Return the error in a placeholder of the form `{word:port|encoding}`, or None if it is valid."""
    word, port, encoding = placeholder.group("word", "port", "encoding")
    if service_addresses := [field for field in fields if field.startswith(f"{word}:")]:
        return _service_address_error(placeholder, service_addresses)

    if word not in (*fields, *NODE_FIELDS):
        return _unknown_placeholder_text(placeholder, fields)
    needs_port = word in ADDRESS_WORDS
    if needs_port != bool(port):
        return f"write {{{word}:8080}}." if needs_port else f"write {{{word}}}."
    # `{peer:8080}` repeats its argument once for each other node, which is only possible in the command `start`.
    if word == "peer" and path[-2] != "start":  # The path of an argument ends with "start" and its index.
        return f"{placeholder[0]} repeats an argument of `start`. Write {{peers:{port}}}."
    if encoding not in (None, BASE64):
        return unknown_name_text("encoding", encoding, (BASE64,))
    return None


def _service_address_error(placeholder: re.Match[str], addresses: Sequence[str]) -> str | None:
    """Return the error in a placeholder that names a service with these `addresses`, such as "db:5432", if any."""
    if placeholder["name"] in addresses and placeholder["encoding"] in (None, PORT_ONLY):
        return None
    example = addresses[0]
    return f"write {{{example}}}, or {{{example}|{PORT_ONLY}}} for the port."


def _unknown_placeholder_text(placeholder: re.Match[str], fields: Sequence[str]) -> str:
    """Return an error that suggests the closest name, or else says how to escape the braces."""
    if placeholder["word"] == "token":
        return "{token} needs `login`, and belongs in a header or body: paths end up in logs."
    valid_names = (*fields, *NODE_FIELDS)
    # In `{dv:5432}`, the port belongs to a service, so we compare "dv:5432" with the addresses and suggest "db:5432".
    # In `{lisen:8080}` it does not, so we compare only "lisen" and suggest "listen".
    has_known_port = any(field.endswith(f":{placeholder['port']}") for field in fields)
    name = placeholder["name"] if has_known_port else placeholder["word"]
    escape_hint = "" if nearest_name(name, valid_names) else f" For the text itself, write {{{placeholder[0]}}}."
    return f"unknown placeholder {{{name}}}.{suggestion(name, valid_names)}{escape_hint}"
