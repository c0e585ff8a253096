"""Experiment files for a single service, and the operations of planted_service.py."""

from pathlib import Path

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue

READ = 'read = { get = "/kv/{key}", missing = 404 }'
WRITE = 'write = { put = "/kv/{key}", body = "{value}" }'

PROGRAM = Path(__file__).with_name("planted_service.py")
OPERATIONS = {
    "store": """
        read = { post = "/read/{key}", missing = 404 }
        write = { post = "/write/{key}/{value}" }
        cas = { post = "/cas/{key}/{from}/{to}" }
    """,
    "counter": """
        read = { post = "/read/total" }
        add = { post = "/add/{delta}" }
    """,
    "queue": """
        enqueue = { post = "/enqueue/{value}" }
        dequeue = { post = "/dequeue", missing = 404 }
    """,
    "lock": """
        acquire = { post = "/acquire/{owner}" }
        release = { post = "/release/{owner}" }
    """,
}


def service_file(
    operations=f"{READ}\n{WRITE}", *, start='"./kvd", "{listen:8080}"', top_level="", service_keys="", duration="12s"
):
    """Return a file with a service. `top_level` adds lines at its top, and `service_keys` to `[system.service]`."""
    duration_line = f'duration = "{duration}"' if duration else ""
    return f"""name = "mine"
{duration_line}
{top_level}
[system.service]
start = [{start}]
ready = "http://{{listen:8080}}/health"
{service_keys}
[system.service.operations]
{operations}
"""


def assert_survives_a_dump(experiment):
    """The file that chaosctl writes into a run's folder has all defaults, and must load as the same experiment."""
    assert load(dump(experiment), catalogue()) == experiment
