"""Writes the experiment file for a Compose project.

The first lines of that file only name the Compose file, and `chaosctl explore compose.yaml -- pytest` needs no more.
For `chaosctl new application`, this module adds an example of a scenario, and what chaosctl has recognised about each
service, so that the user can change both.
"""

from collections.abc import Iterator
from pathlib import Path

from chaosctl.experiment.values import toml_key, toml_text
from chaosctl.services.compose.compose_file import opening_lines
from chaosctl.services.compose.derived import DerivedService, derive_services
from chaosctl.services.compose.entry import entry_choices, ranked_programs
from chaosctl.services.compose.project import read_project, with_override_file
from chaosctl.services.compose.remedies import free_file_name, remedies_for
from chaosctl.services.compose.services import name_services

STARTER_FILE = "chaos.toml"

STARTER_ADVICE = f"""\
It tests the services of your Compose file.
  Your part:     put your own test into `scenario`.
  Find bugs:     chaosctl explore {STARTER_FILE}"""

_WORKLOAD = """\
# allow = ["api.example.com:443"]  # Calls to other external addresses are blocked.

[workload]
# Any command that sends requests to $BASE_URL, such as ["pytest", "tests/test_checkout.py"]. It runs many times,
# so it names what it creates after $CHAOSCTL_ID. In its arguments, these two are {url} and {id}.
scenario = ["curl", "--fail", "--request", "POST", "{url}/orders/{id}"]

[expect]
# Let the scenario assert what must be true, and name the tables or columns in which a difference fails,
# such as ["orders", "users.balance"]. Any other difference is only flagged for review.
matters = []
"""


def compose_starter(file: Path) -> dict[Path, str]:
    """Return the files to save in the current folder: the experiment, and a second Compose file if one is needed.

    Raises BadInput.
    """
    project = read_project([file], {})
    services = name_services(project)
    remedies = remedies_for(services, project)
    compose: str | list[str] = str(file)
    other_files = {}
    if remedies.second_file:
        second_file = free_file_name(Path())
        other_files[second_file] = f"{remedies.second_file}\n"
        compose = [str(path) for path in (*with_override_file([file]), second_file)]

    started = {name: service for name, service in services.items() if name not in remedies.skipped}
    derived = derive_services(started, project)
    lines = [f"# {reason}" for reason in remedies.reasons]
    lines += [f"skip = {toml_text(remedies.skipped)}  # Services that do not start.", _WORKLOAD, "[system.services]"]
    lines += _entry_lines(derived)
    lines.append("# chaosctl has recognised the following. To override a line, uncomment and edit it.")
    for name, service in derived.items():
        table = service.table
        keys = [key for key in ("kind", "once", "stub") if key in table]
        lines += [f"# {toml_key(name)}.{key} = {toml_text(table[key])}" for key in keys]

    experiment = opening_lines(Path.cwd(), compose) + "\n".join(lines) + "\n"
    return {Path(STARTER_FILE): experiment} | other_files


def _entry_lines(services: dict[str, DerivedService]) -> Iterator[str]:
    """Yield the lines that say which service gets the requests. All but the likeliest choice are comments."""
    choices = entry_choices(services)
    if not choices:
        yield "# No service publishes an HTTP port. Choose which gets the requests, and fill in its PORT."
        for name in ranked_programs(services):
            yield f'# {toml_key(name)}.ready = "http://{{listen:PORT}}"'
        return

    likeliest, *others = choices
    entry = toml_key(likeliest.service)
    yield f"{entry}.ready = {toml_text(likeliest.ready)}  # It gets the requests."
    for other in others:
        yield f"# {toml_key(other.service)}.ready = {toml_text(other.ready)}  # Or this one."
    yield f'# {entry}.before_start = ["python", "manage.py", "migrate"]  # If you run it by hand.'
