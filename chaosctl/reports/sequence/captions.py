"""The few words that stand for a message, an event or an operation in a sequence diagram.

    caption                            fields                         words
    "vote {granted}, term {term}"      granted = true, term = 2       vote yes, term 2
    none                               type = "ack", slot = 7         ack, slot 7

Captions come from run.json, and fields from the nodes. Both are untrusted, so `str.format` is not used.
"""

import re
from collections.abc import Mapping
from typing import Any

from chaosctl.analysis.history.calls import Call
from chaosctl.node.messages import error_name
from chaosctl.support.text import printable

MAX_VALUE_CHARS = 28
MAX_ITEMS = 4
MAX_DEPTH = 3
MAX_DEFAULT_FIELDS = 2

UNINFORMATIVE_FIELDS = frozenset({"type", "src", "msg_id", "in_reply_to", "client", "client_msg_id", "gid"})

_FIELD = re.compile(r"\{(\w+)(?:\.(\w+))?\}")


def words_for(name: str, fields: Mapping[str, Any], caption: str | None) -> str:
    """Return the caption with its fields filled in. Without one, return the name and the first fields."""
    if name == "error" and isinstance(fields.get("code"), int):
        return error_name(fields["code"])
    if caption is None:
        telling = [
            (key, value) for key, value in fields.items() if key not in UNINFORMATIVE_FIELDS and type(value) is not dict
        ]
        clauses = [f"{key} {value_text(value)}" for key, value in telling if value_text(value)][:MAX_DEFAULT_FIELDS]
        return printable(", ".join([name.replace("_", " "), *clauses]))

    def fill(field: re.Match[str]) -> str:
        value = fields.get(field[1])
        if field[2]:  # "{held.task}"
            value = value.get(field[2]) if isinstance(value, dict) else None
        return value_text(value)

    first, *others = caption.split(", ")
    clauses = [clause for clause in others if all(map(fill, _FIELD.finditer(clause)))]
    return printable(", ".join(_FIELD.sub(fill, clause).strip() for clause in [first, *clauses]))


def request_words(call: Call) -> str:
    """Return "propose 7", or "write key 1: 36" for an operation on one of several keys."""
    match call.invoked.f, call.invoked.value:
        case "read" | "write" | "cas" as f, [int() | str() as key, value]:
            return printable(f"{f} key {value_text(key)}: {value_text(value)}".removesuffix(": "))
    return printable(f"{call.invoked.f} {value_text(call.invoked.value)}".strip())


def answer_words(call: Call) -> str:
    """Return "ok: 36", without what only repeats the request, or "read: timeout". An error often comes late."""
    if call.outcome != "ok":
        return printable(f"{call.invoked.f}: {call.error or 'no answer'}")
    request, result = call.invoked.value, call.result
    if isinstance(request, dict) and isinstance(result, dict):
        result = {key: value for key, value in result.items() if request.get(key) != value}
    elif isinstance(request, list) and result == request:
        result = None
    elif call.invoked.f == "read" and isinstance(request, list) and isinstance(result, list) and len(result) == 2:
        result = "nothing" if result[1] is None else result[1]
    if isinstance(result, int | str) and call.invoked.f in ("read", "propose"):
        return f"ok: value {value_text(result)}"  # A bare number would look like a status code.
    return f"ok: {value_text(result)}" if value_text(result) else "ok"


def value_text(value: Any, depth: int = 0) -> str:
    """Return a JSON value in few words, such as "yes", "a0 -10", or "2.n1" for a ballot. It is "" for an empty one."""
    match value:
        case None:
            return ""
        case bool():
            return "yes" if value else "no"
        case [int(number), str(node)]:
            text = f"{number}.{node}"
        case list() | dict() if depth == MAX_DEPTH:
            text = "..."
        case dict():
            text = " ".join(f"{key} {value_text(item, depth + 1)}" for key, item in list(value.items())[:MAX_ITEMS])
            text += " ..." * (len(value) > MAX_ITEMS)
        case list() if len(value) > MAX_ITEMS:
            text = f"{len(value)} items"
        case list():
            items = [value_text(item, depth + 1) or "?" for item in value]
            text = f"[{' '.join(items)}]" if items else ""
        case _:
            text = str(value)
    return printable(text, MAX_VALUE_CHARS)
