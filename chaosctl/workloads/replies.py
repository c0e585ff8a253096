"""What a node's reply means for an operation: ok, fail (it did not happen) or info (it may have happened).

Error codes follow Maelstrom (doc/protocol.md, "Errors"). A reply is untrusted and may have any shape.
"""

from typing import Any

import msgspec

from chaosctl.node.messages import INDEFINITE, ErrorCode, error_name
from chaosctl.workloads.workload import Invocation, Outcome, Workload

MAX_QUOTED_CHARS = 60

DEFINITE = frozenset(ErrorCode) - INDEFINITE
"""The errors after which an operation has not happened. A code that nobody defined proves nothing."""


def outcome_of(workload: Workload, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
    """Return how a reply ends an operation. A reply of the wrong shape gives info with the error "malformed"."""
    kind = reply.get("type")
    if kind == "error":
        return _error_outcome(workload, invocation, reply)
    request_type = workload.request(invocation)["type"]
    if kind not in (f"{request_type}_ok", f"{invocation.f}_ok"):
        problem = f"is not a {kind}" if kind else "has no type"
        return _malformed(f"the answer to {invocation.f} {problem}")

    try:
        return workload.outcome(invocation, reply)
    except KeyError as error:
        return _malformed(f"a {kind} without {error}")
    except ValueError as error:
        return _malformed(str(error))
    except (AttributeError, TypeError):
        quoted = msgspec.json.encode(reply).decode()[:MAX_QUOTED_CHARS]
        return _malformed(f"a {kind} of another form than expected: {quoted}")


def outcome_without_reply(workload: Workload, invocation: Invocation, error: str) -> Outcome:
    """Return info, or fail if the operation changes nothing and so it does not matter whether it happened."""
    return Outcome("fail" if invocation.f in workload.idempotent else "info", error=[error])


def _error_outcome(workload: Workload, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
    code = reply.get("code")
    if type(code) is not int:
        return _malformed(f"an error whose code is {str(code)[:MAX_QUOTED_CHARS]}")
    if code == ErrorCode.KEY_DOES_NOT_EXIST and invocation.f == "read":
        empty_read = workload.absent(invocation)
        if empty_read is not None:
            return empty_read
    error = [error_name(code), str(reply.get("text", ""))]
    return Outcome("fail" if code in DEFINITE else "info", error=error)


def _malformed(why: str) -> Outcome:
    return Outcome("info", error=["malformed", why])
