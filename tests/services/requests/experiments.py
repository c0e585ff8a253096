"""Experiment files for the programs that tests run as applications."""

from pathlib import Path

HERE = Path(__file__).parent
EXAMPLES = HERE.parents[2] / "examples"


def with_program(file, experiment):
    """Return an experiment in which the word PROGRAM has become the command of a program, by default one here."""
    return experiment.replace("PROGRAM", f'"python3", "{HERE / file}"')


SHOP = with_program(
    "planted_application.py",
    """name = "planted"
duration = "3s"
wait_for_recovery = true
grace = "0s"
settle = "1s"
faults = [{ kind = "reset", from = "bank", to = "worker", at = "1s", duration = "2s" }]
workload = { rate = 5, timeout = "10s" }
system.environment.BANK_PORT = "{bank:80|port}"
[system.services]
migrate = { start = [PROGRAM, "migrate"], once = true }
worker = { start = [PROGRAM, "worker"] }
bank = { start = [PROGRAM, "bank", "{port:80}"], ready = "http://{listen:80}/" }
[system.services.api]
start = [PROGRAM, "api", "{port:80}"]
ready = "http://{listen:80}/"
operations.order = { post = "/{id}", extract = "order", retries = 1 }
[expect]
effects.order = { command = ["cat", "orders"] }
effects.payment = { get = "/", service = "bank", extract = "payments.*.order" }
pending.backlog = { get = "/", service = "api", extract = "backlog" }
""",
)
