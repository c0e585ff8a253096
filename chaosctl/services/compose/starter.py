"""Writes the experiment file for a Compose project.

Its opening only names the Compose file. `chaosctl explore compose.yaml -- pytest` uses no more than that.
`chaosctl new application` adds a scenario and what chaosctl has recognised, for the user to change.
"""

from pathlib import Path

from chaosctl.experiment.values import toml_key, toml_text
from chaosctl.services.compose.compose_file import opening_lines
from chaosctl.services.compose.entry import entry_choices, ranked_programs
from chaosctl.services.compose.project import read_project, with_override_file
from chaosctl.services.compose.remedies import free_file_name, remedies_for
from chaosctl.services.compose.services import derive_tables, name_services

STARTER_FILE = "chaos.toml"

STARTER_ADVICE = f"""\
It tests the services of your Compose file.
  Your part:     put your own test into `scenario`.
  Find bugs:     chaosctl explore {STARTER_FILE}"""

_WORKLOAD = """\
# allow = ["api.example.com:443"]  # Calls to other outside addresses are refused.

[workload]
# Any command that sends requests to $BASE_URL, such as ["pytest", "tests/test_checkout.py"]. It runs many times,
# so it names what it creates after $CHAOSCTL_ID. In its arguments, these two are {url} and {id}.
scenario = ["curl", "--fail", "--request", "POST", "{url}/orders/{id}"]

[expect]
# Let the scenario assert what must be true, and name the tables or columns in which a difference fails,
# such as ["orders", "users.balance"]. Any other difference is only to review.
matters = []
"""


def compose_starter(file: Path) -> dict[Path, str]:
    """Return the files to save in the current folder: the experiment, and a second Compose file if one is needed.

    Raises BadInput.
    """
    project = read_project([file], {})
    services = name_services(project)
    remedies = remedies_for(services, project)
    second_file = {free_file_name(Path()): f"{remedies.second_file}\n"} if remedies.second_file else {}
    compose = [str(path) for path in (*with_override_file([file]), *second_file)] if second_file else str(file)
    lines = [f"# {reason}" for reason in remedies.reasons]
    lines += [f"skip = {toml_text(remedies.skipped)}  # Services that do not start.", _WORKLOAD, "[system.services]"]

    services = {name: service for name, service in services.items() if name not in remedies.skipped}
    tables = derive_tables(services, project)
    choices = [f"{toml_key(name)}.ready = {toml_text(address)}" for name, address in entry_choices(tables, services)]
    if choices:
        lines.append(f"{choices[0]}  # It gets the requests.")
        lines += [f"# {choice}  # Or this one." for choice in choices[1:]]
    else:
        lines.append("# No service publishes an HTTP port. Choose which gets the requests, and fill in its PORT.")
        lines += [f'# {toml_key(name)}.ready = "http://{{listen:PORT}}"' for name in ranked_programs(tables, services)]

    for name in [choice.service for choice in entry_choices(tables, services)][:1]:
        lines.append(f'# {toml_key(name)}.before_start = ["python", "manage.py", "migrate"]  # If you run it by hand.')
    lines.append("# chaosctl has recognised the following. To overrule a line, remove its # and change it.")
    for name, table in tables.items():
        keys = [key for key in ("kind", "once", "stub") if key in table]
        lines += [f"# {toml_key(name)}.{key} = {toml_text(table[key])}" for key in keys]
    return {Path(STARTER_FILE): opening_lines(Path.cwd(), compose) + "\n".join(lines) + "\n"} | second_file
