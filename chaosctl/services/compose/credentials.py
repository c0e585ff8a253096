"""Finds the secrets of a Compose project, so that results mask them.

A secret is the value of a variable with a telling name, such as DB_PASSWORD, or the password in a URL or a command.
It is also any part of a value that looks random, such as `ghp_x7Kq2mPz` or the end of a webhook's URL.

Projects for development often use a word such as "postgres" or "shop" as a password. Masking it would mangle every
line that names the database or a table, and would hide nothing: results show the names of services, images and users
anyway. So such *public words* are not masked.
"""

import os
import re
from collections.abc import Iterator
from urllib.parse import unquote

from chaosctl.experiment.literal_secrets import EMBEDDED_SECRETS, SECRET_KEY
from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.support import masking
from chaosctl.support.randomness import looks_random

LIKELY_SECRET_VARIABLE = re.compile(
    r"(^|_)(secrets?|passwords?|tokens?|credentials?|pat|pw)(_|$)|(keys?|key_base|salt|pepper|pwd|dsn)$", re.IGNORECASE
)
"""Names such as STRIPE_KEY. SECRET_KEY lacks them, because in an experiment file the user can write `${NAME}`."""

SHORT_WORD = re.compile(r"[a-z_.:]{,15}")
"""With a value like this, such a variable only names something, as ROUTING_KEY=payments does."""

PUBLIC_VARIABLE = re.compile(r"(user|username|db|database|name|vhost)$", re.IGNORECASE)
"""Names such as POSTGRES_USER, whose values are public words."""

COMMON_VALUE = re.compile(
    r"true|false|none|null|password|secret|root|test|admin|guest|\d{1,5}|/[\w./-]*/\w+", re.IGNORECASE
)
"""Switches, numbers, paths, and words that every log has."""

URL = re.compile(r"\w://(?:(?P<login>[^/]*)@)?[^/?#]*(?P<rest>.*)")

PLAIN_PATH = re.compile(r"(.*/)?(v\d|[a-z_-]*)/?")
"""A path that ends in a word, such as /webhooks/payment."""


def hide_project_secrets(project: ComposeProject) -> None:
    """Register the secrets of a project for masking."""
    for service in project.services.values():
        for label, value in (*_named_secrets(service), *_secrets_by_look(service)):
            store_secret(project, value, label)
    for name, text in project.secret_texts().items():
        if "\0" not in text:  # A variable cannot hold a NUL.
            store_secret(project, text.strip(), name)


def store_secret(project: ComposeProject, value: str, label: str = "password") -> str:
    """Put a secret into an environment variable, and return the reference. Mask it, unless it is public anyway."""
    public_words = {word for service in project.services.values() for word in _public_words(service)}
    if value and value.lower() not in public_words and not COMMON_VALUE.fullmatch(value):
        return masking.store_in_environment(label, value)
    # Adapters get every password through a variable. Hex digits give each value a valid name of its own.
    variable = f"CHAOSCTL_LOGIN_{value.encode().hex()}"
    os.environ[variable] = value
    return f"${{{variable}}}"


def _public_words(service: ComposeService) -> Iterator[str]:
    yield from service.host_names
    yield from re.split(r"[/:]", service.settings.get("image", ""))
    yield from (value.lower() for name, value in service.environment.items() if PUBLIC_VARIABLE.search(name))


def _build_arguments(service: ComposeService) -> list[tuple[str, str]]:
    return [(name, value) for name, value in service.settings.get("build", {}).get("args", {}).items() if value]


def _named_secrets(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield each secret that a name announces, with a label for it."""
    names = [name.removesuffix("_FILE") for name in service.environment]
    variables = [(name, service.variable(name)) for name in names]
    build_arguments = _build_arguments(service)
    for name, value in (*variables, *build_arguments):
        if SECRET_KEY.search(name) or (LIKELY_SECRET_VARIABLE.search(name) and not SHORT_WORD.fullmatch(value)):
            yield name, value

    # `--requirepass x` becomes `--requirepass=x`, which is one of the embedded forms.
    command = re.sub(r"(--[\w-]+) +", r"\1=", " ".join(service.command))
    for text in (*service.environment.values(), *command.split(), *map("=".join, build_arguments)):
        for pattern in EMBEDDED_SECRETS:
            yield from (("password", unquote(match["value"].strip("\"'"))) for match in pattern.finditer(text))


def _secrets_by_look(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield the words of values that look random. Of a URL or a path, only those parts: logs need the rest."""
    for name, value in (*service.environment.items(), *_build_arguments(service)):
        for word in re.split(r"""[\s,;"'\[\]{}]+""", value):
            parts = [word]
            if url := URL.search(word):
                parts = re.split("[/?&=:#]", f"{url['login'] or ''}/{url['rest']}")
                if "hook" in f"{name} {word}".lower() and not PLAIN_PATH.fullmatch(url["rest"]):
                    yield name, url["rest"].rstrip("/").rpartition("/")[2]  # Whoever knows this may call it.
            elif word.startswith("/"):
                parts = word.split("/")
            yield from ((name, part) for part in parts if looks_random(part))
