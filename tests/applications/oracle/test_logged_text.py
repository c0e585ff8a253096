"""What chaosctl takes from the log of a program, and from the output of a scenario."""

import json
import traceback

import pytest

from chaosctl.applications.records.stack_traces import stack_traces
from chaosctl.services.requests.scenario_output import excerpt, failed_assertion

PYTHON = """Traceback (most recent call last):
  File "/usr/lib/python3.11/threading.py", line 9, in run
  File "/srv/app.py", line 3, in handle
    publish()
    ^^^^^^^^^
  File "/v/lib/python3.11/site-packages/cms/pages.py", line 7, in publish
    page.save()
  File "/v/lib/python3.11/site-packages/django/db/base.py", line 5, in save
    run()
db.Error: no user 'ada'
"""
NODE = """db.Error: no user ada@example.com
    at /srv/node_modules/pg-pool/index.js:45:11
    at process.processTicksAndRejections (node:internal/process/task_queues:95:5)
    at async publish (/srv/node_modules/.pnpm/cms@1/node_modules/cms/pages.js:7:3)
    at async Promise.all (index 0)
    at async handle (file:///srv/app.js:3:9) {
  code: 'ECONNRESET'
}
"""
FORMATS = {
    "plain": lambda text: text,
    "json": lambda text: json.dumps({"level": 50, "err": {"stack": text}}),
    "logfmt": lambda text: f'msg="a \\"b\\"" trace={json.dumps(text)}',
    "prefix and colour": lambda text: "\n".join(f"12:00 web | \x1b[90m{line}\x1b[0m" for line in text.splitlines()),
}


@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize("suffix", ["py", "js"])
def test_a_trace_has_the_frames_of_the_project_and_of_an_installed_application(suffix, form):
    (trace,) = stack_traces(FORMATS[form](PYTHON if suffix == "py" else NODE).splitlines() * 2, "api")
    places = [(frame.file, frame.line, frame.function) for frame in trace.frames]
    assert places == [(f"cms/pages.{suffix}", 7, "publish"), (f"/srv/app.{suffix}", 3, "handle")]
    assert trace.error == "db.Error: no user"


def pay(cache):
    try:
        try:
            return cache["price"]
        except KeyError:
            raise ConnectionError("query")  # noqa: B904 - as a driver would.
    finally:
        raise ConnectionError("rollback")


@pytest.mark.parametrize("is_grouped", [False, True])
def test_a_chain_points_to_the_lost_query_and_not_to_the_errors_around_it(is_grouped):
    with pytest.raises(ConnectionError) as caught:
        pay({})
    error = ExceptionGroup("tasks", [caught.value]) if is_grouped else caught.value
    (trace,) = stack_traces("".join(traceback.format_exception(error)).splitlines(), "api")
    assert [frame.code.partition("  #")[0] for frame in trace.frames] == ['raise ConnectionError("query")', "pay({})"]


@pytest.mark.parametrize(
    "text", ["app.py:3: a warning", '"\\n  ' * 9999, '"\\n  \\ud800"', PYTHON[:34], " at " * 9999], ids=len
)
def test_other_text_gives_no_line(text):
    assert stack_traces([text], "api") == []


OUTPUTS = {
    "Expected values to be strictly equal: 1 !== 2": "not ok 1 - price\n  ---\n  duration_ms: 3\n  error: |-\n"
    "    Expected values to be strictly equal:\n    \n    1 !== 2\n  code: 'ERR_ASSERTION'\n  name: 'AssertionError'",
    "sold twice": "not ok 1 - a\n    error: 'sold twice'\n    code: 'X'\nnot ok 1 - all\n  error: '1 subtest failed'",
    "AssertionError [ERR_ASSERTION]: Not equal: 1 !== 2": "  AssertionError [ERR_ASSERTION]: Not equal:\n\n  1 !== 2",
    "expect(received).toBe(expected) Expected: 2 Received: 1": "  expect(received).toBe(expected) // Object.is\n\n"
    "  Expected: 2\n  Received: 1\n  > 4 | expect(a).toBe(2);",
    "AssertionError: expected 1 to be 2": "\x1b[31mAssertionError\x1b[0m: expected 1 to be 2\n Errors  1 error",
    "assert 1 == 2": ">  assert a == 2\nE  assert 1 == 2\nFAILED test_a.py - AssertionError",
    "assert a == 2": '  File "s.py", line 1, in <module>\n    assert a == 2\n    ^^^^\nAssertionError',
    "KeyError: 'id'": "KeyError: 'id'\nFAILED (errors=1)",
    "shop_test.go:9: got 1, want 2": "--- FAIL: TestPay\n    shop_test.go:9: got 1, want 2",
    "✗ has the price": "  ✓ is ok\n  ✗ has the price\n  { expected_response:true }...: avg=1ms",
}


@pytest.mark.parametrize("assertion", OUTPUTS)
def test_the_assertion_is_found_far_above_the_statistics_of_a_test_runner(assertion):
    output = "starting\n" * 30 + OUTPUTS[assertion] + "\n# duration_ms 3133" * 30
    assert failed_assertion(excerpt(output)) == assertion
