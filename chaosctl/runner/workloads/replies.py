"""What a node's reply means for an operation: ok, fail (it did not happen) or info (it may have happened).

Error codes follow Maelstrom (doc/protocol.md, "Errors"). A reply is untrusted and may have any shape.
"""

import msgspec

from chaosctl.node.messages import INDEFINITE_ERRORS, ErrorCode, error_name
from chaosctl.runner.workloads.workload import MAX_QUOTED_CHARS, Body, Invocation, Outcome, Workload

DEFINITE_ERRORS = frozenset(ErrorCode) - INDEFINITE_ERRORS
"""The errors after which an operation has not happened. After an unknown code, it may have."""


def outcome_of(workload: Workload, invocation: Invocation, reply: Body) -> Outcome:
    """Return how a reply ends an operation. A reply of the wrong shape gives info with the error "malformed".

    The error codes and the type of the reply are checked here. `Workload.outcome` reads the rest, and we turn the
    exceptions that a wrong shape causes there into a description.
    """
    reply_type = reply.get("type")
    if reply_type == "error":
        return _error_outcome(workload, invocation, reply)
    request_type = workload.request(invocation)["type"]
    # The name of an operation may differ from the type of its request: a "deposit" is sent as "book". A node may name
    # its reply after either.
    if reply_type not in (f"{request_type}_ok", f"{invocation.f}_ok"):
        problem = f"is not a {reply_type}" if reply_type else "has no type"
        return _malformed(f"the answer to {invocation.f} {problem}")

    try:
        return workload.outcome(invocation, reply)
    except KeyError as error:
        return _malformed(f"a {reply_type} without {error}")
    except ValueError as error:
        return _malformed(str(error))
    except (AttributeError, TypeError):
        quoted = msgspec.json.encode(reply).decode()[:MAX_QUOTED_CHARS]
        return _malformed(f"a {reply_type} of another form than expected: {quoted}")


def outcome_without_reply(workload: Workload, invocation: Invocation, error: str) -> Outcome:
    """Return the outcome of an operation that got no reply, with this error.

    The operation may have happened, so it is info. But a read changes nothing either way, so it counts as failed.
    """
    return Outcome("fail" if invocation.f in workload.idempotent else "info", error=[error])


def _error_outcome(workload: Workload, invocation: Invocation, reply: Body) -> Outcome:
    code = reply.get("code")
    if type(code) is not int:
        return _malformed(f"an error whose code is {str(code)[:MAX_QUOTED_CHARS]}")
    # "The key does not exist" can be the result of a read, which the checks must see, and not a failure.
    if code == ErrorCode.KEY_DOES_NOT_EXIST and invocation.f == "read":
        empty_read = workload.outcome_of_missing_key(invocation)
        if empty_read is not None:
            return empty_read
    error = [error_name(code), str(reply.get("text", ""))]
    return Outcome("fail" if code in DEFINITE_ERRORS else "info", error=error)


def _malformed(why: str) -> Outcome:
    return Outcome("info", error=["malformed", why])
