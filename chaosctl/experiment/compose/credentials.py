"""Finds the secrets of a Compose project, so that results mask them."""

import os
import re
from collections.abc import Callable, Iterator
from urllib.parse import unquote

from chaosctl.experiment.compose.project import ComposeProject, ComposeService
from chaosctl.experiment.literal_secrets import EMBEDDED_SECRETS, SECRET_KEY
from chaosctl.support import masking

OTHER_SECRET_KEY = re.compile(r"(^|_)(secret|password|token)_|(key|key_base|salt|pwd|dsn)$", re.IGNORECASE)
"""More names of variables with secrets. Unlike in an experiment file, the user cannot mark them with `${NAME}`."""

PLAIN_NAME = re.compile(r"[a-z_.:]{,15}")
"""Such a variable may also name something, as ROUTING_KEY=payments does."""

PUBLIC_KEY = re.compile(r"(user|username|db|database|name|vhost)$", re.IGNORECASE)

NO_SECRET = re.compile(
    r"true|false|none|null|password|secret|root|test|admin|guest|\d{1,5}|/[\w./-]*/\w+", re.IGNORECASE
)
"""Switches, numbers, paths, and words that every log has."""


def hide_project_secrets(project: ComposeProject) -> Callable[[str], str]:
    """Register the secrets of a project for masking. Return a function that turns a password into a reference.

    Projects for development often use a word such as "postgres" or "shop" as a password. Masking it would mangle every
    line that names the database or a table, and would hide nothing: results show the names of services, images and
    users anyway.
    """
    public_words = {word for service in project.services.values() for word in _public_words(service)}

    def hide(value: str, label: str = "password") -> str:
        if value and value.lower() not in public_words and not NO_SECRET.fullmatch(value):
            return masking.store_in_environment(label, value)
        variable = f"CHAOSCTL_LOGIN_{value.encode().hex()}"  # The adapters need it, so it still gets a variable.
        os.environ[variable] = value
        return f"${{{variable}}}"

    for service in project.services.values():
        for label, value in _secrets(service):
            hide(value, label)
    for name, text in project.secret_texts().items():
        if "\0" not in text:  # A variable cannot hold a NUL.
            hide(text.strip(), name)
    return hide


def _public_words(service: ComposeService) -> Iterator[str]:
    yield from service.host_names
    yield from re.split(r"[/:]", service.settings.get("image", ""))
    yield from (value.lower() for name, value in service.environment.items() if PUBLIC_KEY.search(name))


def _secrets(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield each secret with a label for it."""
    names = [name.removesuffix("_FILE") for name in service.environment]
    variables = [(name, service.variable(name)) for name in names]
    build_arguments = [
        (name, value) for name, value in service.settings.get("build", {}).get("args", {}).items() if value
    ]
    for name, value in (*variables, *build_arguments):
        if SECRET_KEY.search(name) or (OTHER_SECRET_KEY.search(name) and not PLAIN_NAME.fullmatch(value)):
            yield name, value

    # `--requirepass x` becomes `--requirepass=x`, which is one of the embedded forms.
    command = re.sub(r"(--[\w-]+) +", r"\1=", " ".join(service.command))
    for text in (*service.environment.values(), *command.split(), *map("=".join, build_arguments)):
        for pattern in EMBEDDED_SECRETS:
            yield from (("password", unquote(match["value"].strip("\"'"))) for match in pattern.finditer(text))
