"""Writes the experiment file of a service, as its author would after reading docs/reference/services.md."""

import json
import sys
from pathlib import Path

from tests.services.generated.bugs import BUGS
from tests.services.generated.habits import Service

CHECKOUT = Path(__file__).parents[3]

PAUSE_CRASH_AND_STOP = """[
  { kind = "pause", target = "n1", at = "1s", duration = "500ms" },
  { kind = "crash", target = "n1", at = "2500ms", duration = "200ms" },
  { kind = "crash", signal = "TERM", target = "n1", at = "4s", duration = "200ms" },
]"""

PAGE_KEYS = {
    "none": 'extract = "{root}items.*.note", next = false',
    "cursor": 'extract = "{root}items.*.note", next = "{root}cursor", next_parameter = "after"',
    "link": 'extract = "{root}items.*.note", next = "header:Link"',
    "numbered": 'extract = "{root}results.*.note", next = "{root}next"',
    "hal": 'extract = "{root}_embedded.orders.*.note", next = "{root}_links.next.href", missing = "absent"',
}

LOGIN_HEADERS = {
    "bearer": '{ Authorization = "Bearer {token}" }',
    "session": "{}",
    "csrf": '{ X-CSRFToken = "{token}" }',
}


def experiment_file(service: Service, faults: str = PAUSE_CRASH_AND_STOP, duration: str = "5s") -> str:
    """Return a file with its own faults."""
    bug = BUGS.get(service.bug)
    if bug and not (bug.needs_restart or bug.needs_step):
        faults = "[]"
    return _file(service, f'duration = "{duration}"\nwait_for_recovery = true\nfaults = {faults}')


def plan_file(service: Service) -> str:
    """Return a file that leaves the faults to the default plan."""
    return _file(service, "")


def release_file(service: Service, *migration: str, new_words: tuple[str, ...] = ()) -> str:
    """Return a file whose new version has further words, and whose migration has these arguments (shop/migrate.py)."""
    release = f"[release]\nstart = {json.dumps([*_start(service), *new_words])}\nenvironment.VERSION = '2'\n"
    if migration:
        command = [sys.executable, "-m", "tests.services.generated.shop.migrate", "{data}", *migration]
        release += f"migrate = {json.dumps(command)}\n"
    return _file(service, "") + release


def _start(service: Service) -> list[str]:
    return [sys.executable, "-m", "tests.services.generated.shop.server", "{port:80}", "{data}", *service.words]


def _file(service: Service, fault_keys: str) -> str:
    bug = BUGS.get(service.bug)
    thresholds = [bug.threshold] if bug and bug.threshold else []
    return f"""
name = "shop"
{fault_keys}
recovery_timeout = "10s"
workload.timeout = "10s"
expect.thresholds = {json.dumps(thresholds)}
system.nodes = {service.replicas}

[system.service]
start = {json.dumps(_start(service))}
folder = {json.dumps(str(CHECKOUT))}
ready = "http://{{listen:80}}/health"
{_login(service)}

[system.service.operations]
{_operations(service)}
"""


def _login(service: Service) -> str:
    if service.login not in LOGIN_HEADERS:
        return ""
    return f'login = {{ post = "/login", extract = "token" }}\nheaders = {LOGIN_HEADERS[service.login]}'


def _operations(service: Service) -> str:
    root = "data." if service.envelope == "yes" else ""
    slash = "/" if service.slash == "301" else ""
    orders, order = f'"/orders{slash}"', f'"/orders/{{key}}{slash}"'
    missing = f"missing = {410 if service.missing == '410' else 404}"
    operations = {
        "create": [f"post = {order if service.ids == 'client' else orders}", *_create_keys(service, root)],
        "read": [f"get = {order}", f'extract = "{root}note"', f"missing = {_missing_of_read(service, root)}"],
        "update": [f"{service.update_method} = {order}", *_update_keys(service), missing],
        "delete": [f"delete = {order}", missing],
        "list": [f"get = {orders}", PAGE_KEYS[service.pages].format(root=root)],
    }
    if service.rate_limit == "503":
        for keys in operations.values():
            keys.append("refused = [503]")
    return "\n".join(f"{name} = {{ {', '.join(keys)} }}" for name, keys in operations.items())


RETRY_KEYS = ['headers = { Idempotency-Key = "{id}" }', "retries = 2"]


def _create_keys(service: Service, root: str) -> list[str]:
    keys = [f'body = {{ {_note(service)}, quantity = 7, currency = "eur" }}']
    if service.ids != "client":
        has_body = service.writes in ("record", "accepted")
        keys.append(f'extract = "{root}id"' if has_body else 'extract = "header:Location"')
    if service.repeats != "unsafe":
        keys += RETRY_KEYS
    return keys


def _update_keys(service: Service) -> list[str]:
    fields = [_note(service)]
    if service.ids == "digits":
        fields.append('id = "{key}"')
    keys = [f"body = {{ {', '.join(fields)} }}"]
    if service.repeats != "unsafe" and service.keyed_updates == "yes":
        keys += RETRY_KEYS
    return keys


def _note(service: Service) -> str:
    return 'note = "{value|text}"' if service.values == "text" else 'note = "{value}"'


def _missing_of_read(service: Service, root: str) -> str:
    matchers = [service.missing if service.missing.isdigit() else '"absent"']
    if service.deletes == "soft":
        matchers.append(f"{{ {root}deleted = true }}")
    return f"[{', '.join(matchers)}]"
