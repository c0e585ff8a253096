"""A later request is learned from three copies of a scenario, and predicted for a fourth that was not seen."""

import json
import re
from hashlib import sha256
from urllib.parse import quote, quote_plus
from uuid import UUID

import pytest

from chaosctl.applications.execution.scenario.prediction import Unpredictable, learn_template, predict
from chaosctl.applications.execution.scenario.transcripts import MAX_CHARS, Transcript
from chaosctl.services.adapter.http.messages import RelayedRequest, Response


def token(copy, purpose="token"):
    return sha256(f"{purpose}{copy}".encode()).hexdigest()[:20]


def user(copy):
    return f"u{copy}{token(copy, 'user')[:14]}"


def post(target, body="", **headers):
    return RelayedRequest("POST", target, headers, body.encode(errors="surrogateescape"))


def answer(body="", cookies=(), **headers):
    text = body if isinstance(body, str) else json.dumps(body)
    return Response(200, text.encode(), {name.encode(): value for name, value in headers.items()}, list(cookies))


def predicted(later, created=lambda _: answer(), paid=lambda _: answer(), new_answer=None):
    """Return the third request of copy 4, while its second one is unanswered. Arguments are functions of the copy."""

    def transcript(copy):
        pay = post("/pay", json.dumps({"note": token(copy, "note")}))
        return Transcript(user(copy), {0: (post("/new"), created(copy)), 1: (pay, paid(copy)), 2: (later(copy), None)})

    template = learn_template([transcript(copy) for copy in (1, 2, 3)], unanswered=1, later=2)
    so_far = {0: (post("/new"), new_answer or created(4)), 1: (transcript(4).exchanges[1][0], None)}
    return predict(template, Transcript(user(4), so_far), transcript(5) if template.needs_donor else None)


PREDICTABLE = {
    "a constant": (lambda _: post("/cancel?all=1", "a\n\nb\udcff", Accept="a: b"), lambda _: answer()),
    "the ID of the copy": (lambda n: post(f"/users/{user(n)}", f'{{"to": "{user(n)}@x.org"}}'), lambda _: answer()),
    "a part of the pending request": (lambda n: post("/cancel", token(n, "note")), lambda _: answer()),
    "a number that gains a digit": (lambda n: post(f"/orders/{96 + n}/cancel"), lambda n: answer({"id": 96 + n})),
    "two numbers": (
        lambda n: post(f"/carts/{10 + n}/items/{100 + 3 * n}"),
        lambda n: answer({"cart": 10 + n, "items": [{"id": 100 + 3 * n}]}),
    ),
    "a bearer token": (lambda n: post("/x", Authorization=f"Bearer {token(n)}"), lambda n: answer({"a": token(n)})),
    "a cookie": (lambda n: post("/x", Cookie=f"sid={token(n)}"), lambda n: answer(cookies=[f"sid={token(n)}; Path=/"])),
    "a redirect": (lambda n: post(f"/pay/{token(n)}"), lambda n: answer(location=f"/orders/{token(n)}?new=1")),
    "a field of a form": (
        lambda n: post("/x", f"csrf={quote_plus(f'{token(n)} +/')}"),
        lambda n: answer(f'<input name="csrf" type="hidden" value="{token(n)} +/">'),
    ),
    "an encoded path": (lambda n: post("/" + quote(f"{n} ä/{n}", safe="")), lambda n: answer({"name": f"{n} ä/{n}"})),
}


@pytest.mark.parametrize(("later", "created"), PREDICTABLE.values(), ids=PREDICTABLE)
def test_request_is_predicted_exactly(later, created):
    assert predicted(later, created) == later(4)


DEPENDENT = {
    "a small number": (lambda n: post(f"/payments/{n}"), lambda n: answer({"id": n})),
    "a large number": (lambda n: post(f"/payments/{70000 + n}"), lambda n: answer({"id": 70000 + n})),
    "a token": (lambda n: post("/x", token(n)), lambda n: answer({"receipt": token(n)})),
    "a new cookie": (lambda n: post("/x", Cookie=f"s={token(n)}"), lambda n: answer(cookies=[f"s={token(n)}"])),
    "a version": (lambda n: post("/x", Match=token(n)), lambda n: answer(etag=token(n))),
}


@pytest.mark.parametrize(("later", "paid"), DEPENDENT.values(), ids=DEPENDENT)
def test_request_that_needs_the_pending_answer_is_not_predicted(later, paid):
    with pytest.raises(Unpredictable, match="a value from the response"):
        predicted(later, paid=paid)


def test_random_value_is_drawn_anew_in_the_same_form():
    def later(copy):
        return post("/x", Key=str(UUID(bytes=sha256(bytes([copy])).digest()[:16], version=4)))

    first, second = (predicted(later).headers["Key"] for _ in range(2))
    assert first != second
    assert re.fullmatch(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}", first)


def test_copy_whose_answer_lacks_the_value_gets_no_prediction():
    with pytest.raises(Unpredictable, match="sometimes missing"):
        predicted(*PREDICTABLE["a bearer token"], new_answer=answer("[" * 5000))


def test_huge_request_is_not_predicted():
    with pytest.raises(Unpredictable, match="longer than"):
        predicted(lambda _: post("/x", "a" * MAX_CHARS))


FREE = {
    "a name": ["Ann Lee", "Dr. Bo Chan", "Zoë O'Neil", "Al Ng", "Eve Stone PhD"],
    "a time": [f"2027-01-15T08:00:0{second}.{second}17Z" for second in range(5)],
    "seconds since 1970": [1_800_000_000 + second for second in range(5)],
    "a number": [512, 7, 4410, 63, 98],
}


@pytest.mark.parametrize("values", FREE.values(), ids=FREE)
def test_free_value_comes_from_a_new_copy_and_the_id_from_this_one(values):
    def note(order, value):
        return post(f"/orders/{order}/notes", json.dumps({"value": value}))

    def paid(copy):
        return answer({"at": 1_799_999_999 + copy})

    assert predicted(lambda n: note(n, values[n - 1]), lambda n: answer({"id": n}), paid) == note(4, values[4])
