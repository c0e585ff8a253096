"""What a proxy in front of the shop does to requests: the habits `rate_limit` and `proxy`."""

import time
from collections import Counter, deque
from http import HTTPStatus

from tests.services.generated.shop.messages import error_response

MAX_REQUESTS_PER_S = 100
"""About three times the load of a run, so only chaosctl's own bursts reach it."""

MAX_BURST = 20
GATEWAY_ERRORS = (HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT) * 2
"""What the first requests after a restart get."""


class Proxy:
    """It serves one request at a time."""

    def __init__(self, service, upstream, is_restarted):
        self.service = service
        self.upstream = upstream
        self.limit = SlidingWindow() if service.rate_limit == "retry-after" else LeakyBucket()
        self.requests_by_method = Counter()
        self.due_errors = list(GATEWAY_ERRORS) if is_restarted and service.proxy == "gateway-errors" else []

    def serve(self, request):
        if self.service.rate_limit != "none" and not self.limit.admit(time.monotonic()):
            return self._too_many_requests(request)
        if self.due_errors:
            return self._gateway_error(request, self.due_errors.pop())
        self.requests_by_method[request.method] += 1
        may_repeat = self.service.proxy == "repeats" and request.method not in ("POST", "PATCH")
        if may_repeat and self.requests_by_method[request.method] % 3 == 0:
            self.upstream.serve(request)  # This response is lost.
        return self.upstream.serve(request)

    def _too_many_requests(self, request):
        if self.service.rate_limit == "retry-after":
            response = error_response(self.service.errors, request, HTTPStatus.TOO_MANY_REQUESTS)
            return response.with_header("Retry-After", "1")
        return error_response("html", request, int(self.service.rate_limit))

    def _gateway_error(self, request, status):
        if status == HTTPStatus.GATEWAY_TIMEOUT:
            self.upstream.serve(request)  # The work is done, but too late for the proxy.
        return error_response("html", request, status)


class SlidingWindow:
    def __init__(self):
        self.admitted_s = deque(maxlen=MAX_REQUESTS_PER_S)

    def admit(self, now_s):
        if len(self.admitted_s) == MAX_REQUESTS_PER_S and now_s - self.admitted_s[0] < 1:
            return False
        self.admitted_s.append(now_s)
        return True


class LeakyBucket:
    def __init__(self):
        self.empty_s = 0
        """The time at which the bucket will have run dry."""

    def admit(self, now_s):
        if (self.empty_s - now_s) * MAX_REQUESTS_PER_S > MAX_BURST:
            return False
        self.empty_s = max(self.empty_s, now_s) + 1 / MAX_REQUESTS_PER_S
        return True
