"""Which requests may use the values of a setup, and the errors of their names. These tests start nothing."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.services.experiment.service_files import READ, assert_survives_a_dump, service_file

USER = '{ post = "/users", extract = "id", as = "user_id" }'
BOARD = '{ post = "/users/{user_id}/boards", extract = "header:Location", as = "board_id" }'
LOGIN = 'login = { post = "/login", body = { user = "{user_id}" }, extract = "jwt" }'
WRITE = 'write = { put = "/boards/{board_id}/{key}", body = { value = "{value}", user = "{user_id}" } }'

APPLICATION = f"""name = "shop"
[system.services.accounts]
start = ["./accounts", "{{listen:8080}}"]
ready = "http://{{listen:8080}}"
setup = [{USER}]
[system.services.orders]
start = ["./orders", "{{listen:8080}}"]
ready = "http://{{listen:8080}}"
operations.order = {{ post = "/users/{{user_id}}/orders/{{id}}" }}
KEYS
[expect.effects]
order = {{ get = "/users/{{user_id}}/orders", service = "orders" }}
"""


def with_setup(*requests, keys=""):
    """Return a file whose setup requests are in the lines from 8 on."""
    return service_file(service_keys="\n".join(["setup = [", *(f"{each}," for each in requests), "]", keys]))


def only_error(text):
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    [diagnostic] = raised.value.diagnostics
    return diagnostic


def test_every_later_request_may_use_a_value():
    keys = f"""setup = [{USER}, {BOARD}, {{ put = "/boards/{{board_id}}", headers = {{ Key = "{{token}}" }} }}]
    {LOGIN}
    headers = {{ Board = "{{board_id}}" }}
    basic_auth = {{ username = "{{user_id}}", password = "{{board_id}}" }}
    leader = {{ get = "/boards/{{board_id}}/leader" }}
    actions.compact = {{ post = "/boards/{{board_id}}/compact" }}"""
    assert_survives_a_dump(load(service_file(f"{READ}\n{WRITE}", service_keys=keys), catalogue()))


def test_a_service_that_already_runs_may_have_a_setup():
    service = f'endpoints = ["http://127.0.0.1:1"]\nsetup = [{USER}, {BOARD}]'
    text = f'name = "running"\n[system.service]\n{service}\n[system.service.operations]\n{READ}\n{WRITE}'
    assert load(text, catalogue()).system.setup_names == ["user_id", "board_id"]


def test_operations_and_queries_may_use_the_value_of_another_service_but_no_setup_may():
    assert_survives_a_dump(load(APPLICATION.replace("KEYS", ""), catalogue()))
    assert "another service" in only_error(APPLICATION.replace("KEYS", f"setup = [{BOARD}]")).what
    assert "accounts.setup[0]" in only_error(APPLICATION.replace("KEYS", f"setup = [{USER}]")).what


@pytest.mark.rows(quick=4)
@pytest.mark.parametrize(
    ("requests", "line", "words"),
    [
        ([USER, '{ put = "/users/{usr_id}" }'], 9, '"user_id"'),
        ([BOARD, USER], 8, "no value yet"),
        (['{ post = "/", body = ["{a}"], extract = "id", as = "a" }'], 8, "no value yet"),
        ([USER, USER], 9, "setup[0]"),
        (['{ post = "/", extract = "id" }'], 8, "needs `as`"),
        (['{ post = "/", as = "a" }'], 8, "needs `extract`"),
        ([USER.replace("user_id", "{user_id}")], 8, "without braces"),
        ([USER.replace("user_id", "n1")], 8, "a node"),
        *(([USER.replace("user_id", name)], 8, "placeholder of chaosctl") for name in ("id", "key", "name", "token")),
    ],
)
def test_a_wrong_name_is_reported_at_its_line(requests, line, words):
    error = only_error(with_setup(*requests))
    assert (error.line, words in error.what) == (line, True)


def test_a_setup_request_cannot_log_in_before_the_login_has_its_values():
    error = only_error(with_setup('{ post = "/", body = "{token}" }', USER, keys=LOGIN))
    assert (error.line, "{user_id}" in error.what) == (8, True)


def test_a_command_cannot_use_a_value_because_it_starts_before_the_setup():
    text = service_file(start='"./kvd", "{listen:8080}", "{user_id}"', service_keys=f"setup = [{USER}]")
    assert "{user_id}" in only_error(text).what


def test_the_password_of_basic_auth_stays_out_of_the_saved_file():
    keys = 'basic_auth = { username = "ann", password = "correct-horse" }'
    assert "correct-horse" not in dump(load(service_file(service_keys=keys), catalogue()))
    assert "no effect" in only_error(service_file(service_keys=f'{keys}\nheaders.authorization = "a"')).what
