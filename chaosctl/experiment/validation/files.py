"""Reads the templates in the `files` of a service, and reports their errors with their own lines.

Loading replaces the path of each template by a `FileTable` that lists its placeholders and variables. So these count
like those in `start`: they declare ports and links. The text may hold secrets, and stays out of the experiment.
"""

from contextlib import suppress
from pathlib import Path, PurePath

from chaosctl.experiment.literal_secrets import register_secrets_in
from chaosctl.experiment.model import ServiceTable
from chaosctl.experiment.services.placeholders import placeholders, read_template, words_to_fill
from chaosctl.experiment.services.short_form import service_tables
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.requests import placeholder_error
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import TomlTable
from chaosctl.support.errors import Diagnostic
from chaosctl.support.masking import expand


def read_templates(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Replace the path of each template in a parsed file by the keys of a `FileTable`.

    A saved experiment has these keys already. It can be checked without the template, so that may be missing.
    """
    system = data.get("system")
    for service_name, service in service_tables(system if isinstance(system, dict) else {}).items():
        files = service.get("files")
        for name, entry in list(files.items()) if isinstance(files, dict) else ():
            path = ("system", "services", service_name, "files", name)
            if isinstance(entry, str):
                template = (Path(diagnostics.file).parent / expand(entry)).absolute()
                try:
                    service["files"][name] = _file_table(str(template))
                except OSError as error:
                    diagnostics.add(path, f"cannot read {template}: {error.strerror}.")
                    del service["files"][name]
            elif isinstance(entry, dict) and isinstance(entry.get("template"), str):
                with suppress(OSError):
                    entry.update(_file_table(entry["template"]))
            else:
                diagnostics.add(path, 'must be the path of a template. Put a name with a dot in quotes: "app.ini".')
                del service["files"][name]


def _file_table(template: str) -> TomlTable:
    text = read_template(template)
    register_secrets_in(text)
    return {"template": template, "uses": sorted({match[0] for match in words_to_fill(text)})}


def check_files(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check that each file stays in the data folder, and that each placeholder of its template is known."""
    for name, file in service.files.items():
        if not PurePath(name).name or PurePath(name).is_absolute() or ".." in PurePath(name).parts or "{" in name:
            scope.diagnostics.add((*path, name), 'must be a name in {data}, such as "app.ini".', at_key=True)
        with suppress(OSError):
            for number, line in enumerate(read_template(file.template).split("\n"), 1):
                for word in words_to_fill(line):
                    for placeholder in placeholders(word[0]):
                        if problem := placeholder_error(placeholder, scope.service_placeholders(), path):
                            # Without the text of the line, which may have a secret.
                            error = Diagnostic(file.template, number, word.start() + 1, "", problem)
                            scope.diagnostics.add_in_other_file(error)
