"""The HTTP statuses that prove an outcome. Any other status proves nothing, so that nobody must foresee it.

The meanings are those of RFC 9110, section 15, unless a line names another source. These look definite, and are not:

- 202: the request "might or might not eventually be acted upon". CouchDB sends it if a write misses its quorum.
- 302, 303: an accepted form gets them, but so does a client that must log in first.
- 408, 424, 499: servers and proxies send them when a handler that may have written was late, failed or was cancelled.
- 5xx: even a 503 may come from a proxy whose upstream has done the work.
"""

from http import HTTPStatus

SUCCESS_STATUSES = range(200, 300)
"""The statuses that an item of `success` permits if it names none."""

DONE_STATUSES = frozenset({HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.NO_CONTENT, HTTPStatus.RESET_CONTENT})
"""The request was carried out."""

FORM_REDIRECT_STATUSES = frozenset({HTTPStatus.FOUND, HTTPStatus.SEE_OTHER})
"""The redirects that send a browser to another page after a form. We never follow them."""

REDIRECT_STATUSES = frozenset({HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT})
"""The redirects that ask for the same request at another address, so it was not carried out here."""

TRY_AGAIN_STATUSES = REDIRECT_STATUSES | {
    HTTPStatus.MISDIRECTED_REQUEST,
    HTTPStatus.TOO_EARLY,  # RFC 8470
    HTTPStatus.TOO_MANY_REQUESTS,  # RFC 6585
}
"""Nothing has changed, and the client should ask elsewhere or later."""

BAD_BODY_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY)
"""How services reject a body that has a value of the wrong type."""

LOGIN_REQUIRED_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
"""How services say that a session has ended. Django REST framework and Spring Security may use 403 for that."""

NO_SUCH_RESOURCE_STATUSES = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE)
"""Nothing is at this path: either the path is wrong, or what it names does not exist."""

BAD_REQUEST_STATUSES = frozenset(
    {
        *BAD_BODY_STATUSES,
        HTTPStatus.UNAUTHORIZED,
        HTTPStatus.FORBIDDEN,
        HTTPStatus.NOT_FOUND,
        HTTPStatus.METHOD_NOT_ALLOWED,
        HTTPStatus.NOT_ACCEPTABLE,
        HTTPStatus.GONE,
        HTTPStatus.LENGTH_REQUIRED,
        HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    }
)
"""Nothing has changed, and a correct request does not get this: the file is wrong, or the service is."""

REFUSAL_STATUSES = frozenset(
    {
        HTTPStatus.PAYMENT_REQUIRED,
        HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
        HTTPStatus.CONFLICT,
        HTTPStatus.PRECONDITION_FAILED,
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        HTTPStatus.REQUEST_URI_TOO_LONG,
        HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE,
        HTTPStatus.EXPECTATION_FAILED,
        HTTPStatus.LOCKED,  # RFC 4918
        HTTPStatus.UPGRADE_REQUIRED,
        HTTPStatus.PRECONDITION_REQUIRED,  # RFC 6585
        HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,  # RFC 6585
        HTTPStatus.UNAVAILABLE_FOR_LEGAL_REASONS,  # RFC 7725
    }
)
"""Nothing has changed, because a healthy service says "no"."""

UNCHANGED_STATUSES = TRY_AGAIN_STATUSES | BAD_REQUEST_STATUSES | REFUSAL_STATUSES
"""All statuses which prove that nothing has changed."""

CANCELLED = 499
"""gRPC's CANCELLED (google/rpc/code.proto), and the status with which nginx logs a client that has left."""
