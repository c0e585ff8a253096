"""Reads the templates in the `files` of a service, and reports their errors with their own lines.

Loading replaces the path of each template by a `FileTable` that lists its placeholders and variables. So these count
like those in `start`: they declare ports and links. The text may hold secrets, and stays out of the experiment.
"""

from contextlib import suppress
from pathlib import Path, PurePath

from chaosctl.experiment.literal_secrets import register_secrets_in
from chaosctl.experiment.model import ServiceTable
from chaosctl.experiment.placeholders import placeholders, read_template, words_to_fill
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.toml.short_form import service_tables
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import TomlTable
from chaosctl.services.experiment.validation.requests import placeholder_error
from chaosctl.support.errors import Diagnostic
from chaosctl.support.masking import expand


def read_templates(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Replace the path of each template in a parsed file by the keys of a `FileTable`."""
    system = data.get("system")
    for name, service in service_tables(system if isinstance(system, dict) else {}).items():
        if isinstance(files := service.get("files"), dict):
            path = ("system", "services", name, "files")
            tables = {file: _read_entry(entry, (*path, file), diagnostics) for file, entry in files.items()}
            service["files"] = {file: table for file, table in tables.items() if table is not None}


def _read_entry(entry: object, path: KeyPath, diagnostics: Diagnostics) -> TomlTable | None:
    """Return the keys of a `FileTable` for one value in `files`, or report the value and return None."""
    # A saved experiment has these keys already. It can be checked without the template, so that may be missing.
    if isinstance(entry, dict) and isinstance(entry.get("template"), str):
        with suppress(OSError):
            entry.update(_file_table(entry["template"]))
        return entry
    if not isinstance(entry, str):
        diagnostics.add(path, 'must be the path of a template. Put a name with a dot in quotes: "app.ini".')
        return None

    template = (Path(diagnostics.file).parent / expand(entry)).absolute()
    try:
        return _file_table(str(template))
    except OSError as error:
        diagnostics.add(path, f"cannot read {template}: {error.strerror}.")
        return None


def _file_table(template: str) -> TomlTable:
    text = read_template(template)
    register_secrets_in(text)
    return {"template": template, "uses": sorted({match[0] for match in words_to_fill(text)})}


def check_files(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check that each file stays in the data folder, and that each placeholder of its template is known."""
    for name, file in service.files.items():
        if not PurePath(name).name or PurePath(name).is_absolute() or ".." in PurePath(name).parts or "{" in name:
            scope.diagnostics.add((*path, name), 'must be a name in {data}, such as "app.ini".', at_key=True)
        with suppress(OSError):  # The template of a saved experiment may be missing.
            _check_template(scope, file.template, path)


def _check_template(scope: Scope, template: str, path: KeyPath) -> None:
    """Report each invalid placeholder at its place in the template. Do not quote the line, which may have a secret."""
    for number, line in enumerate(read_template(template).split("\n"), 1):
        for word in words_to_fill(line):
            for placeholder in placeholders(word[0]):  # A variable or an escaped word has none.
                if problem := placeholder_error(placeholder, scope.service_placeholders(), path):
                    scope.diagnostics.add_in_other_file(Diagnostic(template, number, word.start() + 1, "", problem))
