"""Add each newly documented name to schemas/names.txt, the list of the names that users may rely on.

    python scripts/write_names.py

It never removes a name. The first line of the list is a checksum of all names, and this script refuses a list that
does not match it, so deleting a line is no way to drop one. To remove a name from chaosctl:

1. Write an upgrade step in CHANGELOG.md that has the name in backticks, spelled as in the list without its kind.
   The name of a removed command or table also covers its options or keys.
2. Put `removed ` before its line. The checksum ignores that word.

After a merge conflict in the list, take the version of the main branch, and run this script again.
"""

import inspect
import json
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from hashlib import sha256
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple, Self, get_args

import msgspec
from typer.main import get_command

import chaosctl
from chaosctl.cli.app import COMMANDS, app
from chaosctl.cli.schema import tables_in
from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.guarantees import PROMISES
from chaosctl.experiment.model import DISTRIBUTIONS, GENERATED, Latency
from chaosctl.experiment.review_keys import KEYS_BY_TABLE
from chaosctl.experiment.table import TableModel, TableWithKinds
from chaosctl.node.file_points import PHASES, FileCall
from chaosctl.node.vocabulary import disk_points
from chaosctl.reports.ci.tidy_csv import RUN_COLUMNS, VALUE_COLUMNS
from chaosctl.runner.catalogue import catalogue
from chaosctl.services.servers import SYSTEMS
from chaosctl.services.servers.system import load_system

ROOT = Path(chaosctl.__file__).parents[1]
LIST = ROOT / "schemas" / "names.txt"
PYTHON_PAGES = (ROOT / "docs" / "reference" / "python.md", ROOT / "docs" / "extend.md")
HEADER = "# The stable names: see scripts/write_names.py. Checksum "
REMOVED = "removed "


class NameList(NamedTuple):
    """The contents of the list. A name is its kind and its spelling, such as "option run --seed"."""

    kept: frozenset[str]
    removed: frozenset[str]

    @classmethod
    def parse(cls, text: str) -> Self:
        """Raises ValueError if a line was deleted, added or changed by hand."""
        header, *lines = text.splitlines()
        kept = frozenset(line for line in lines if not line.startswith(REMOVED))
        names = cls(kept, frozenset(line.removeprefix(REMOVED) for line in lines if line not in kept))
        if header != HEADER + names.checksum:
            raise ValueError(f"{LIST.name} does not match its checksum. Restore it, and read scripts/write_names.py.")
        return names

    @property
    def checksum(self) -> str:
        return sha256("\n".join(sorted(self.kept | self.removed)).encode()).hexdigest()[:16]

    @property
    def text(self) -> str:
        lines = [name if name in self.kept else REMOVED + name for name in sorted(self.kept | self.removed)]
        return "\n".join([HEADER + self.checksum, *lines]) + "\n"

    def with_names(self, names: Collection[str]) -> Self:
        """Return the list with these names too. A removed one among them has come back."""
        return self._replace(kept=self.kept.union(names), removed=self.removed.difference(names))

    def removed_without_step(self, changelog: str) -> set[str]:
        """Return the removed names that no upgrade step has in backticks, nor a removed name that contains them."""
        sections = re.split(r"^#+ ", changelog, flags=re.MULTILINE)
        steps = " ".join(section for section in sections if section.startswith("Upgrad"))
        quoted = {" ".join(code.split()) for code in re.findall(r"`([^`]+)`", steps)}
        spellings = {name: name.partition(" ")[2] for name in self.removed}
        named = quoted.intersection(spellings.values())
        parents = tuple(parent + separator for parent, separator in product(named, " .["))
        return {name for name, spelling in spellings.items() if not f"{spelling} ".startswith(parents)}


def main() -> None:
    """Write the list, and print the new names."""
    try:
        old = NameList.parse(LIST.read_text("utf-8"))
    except ValueError as error:
        sys.exit(str(error))
    new = old.with_names(documented_names())
    LIST.write_text(new.text, encoding="utf-8", newline="\n")
    for name in sorted(new.kept - old.kept):
        print(f"added {name}")


def existing_names() -> set[str]:
    """Return every name that the code has, documented or not."""
    return {*_reference_names(), *(f"python {name}" for name in _python_names())}


def documented_names() -> set[str]:
    """Return the names that the docs have. Of a Python class, those are the members that its pages show as code."""
    pages = "".join(page.read_text("utf-8") for page in PYTHON_PAGES)
    words = set(re.findall(r"\w+", " ".join(re.findall(r"```.*?```|`[^`]+`", pages, re.DOTALL))))
    python = [name for name in _python_names() if "." not in name or name.rpartition(".")[2] in words]
    return {*_reference_names(), *(f"python {name}" for name in python)}


def _reference_names() -> Iterator[str]:
    """Yield the names whose documentation is generated from the code, or is a schema."""
    yield from _commands()
    yield from _built_ins()
    for subject in catalogue().subjects:
        yield from _keys(catalogue().load_scope(subject).model, path="")
    for path, table in KEYS_BY_TABLE.items():
        yield from _keys(table, path)
    for file in sorted((ROOT / "schemas").glob("*.schema.json")):
        schema = json.loads(file.read_text("utf-8"))
        yield from _json_fields(schema, schema.get("$defs", {}), file.name.partition(".")[0])
    yield from (f"column {column}" for column in (*RUN_COLUMNS, *VALUE_COLUMNS))


def _commands() -> Iterator[str]:
    group: Any = get_command(app)
    commands = {name: group.get_command(None, name) for name in COMMANDS}
    yield from (f"command {name}" for name in commands)
    for name, command in {"chaosctl": group, **commands}.items():
        for option in command.params:
            if option.param_type_name == "option" and not option.hidden:
                yield from (f"option {name} {spelling}" for spelling in (*option.opts, *option.secondary_opts))


def _built_ins() -> Iterator[str]:
    names = catalogue()
    yield from (f"check {name}" for name in names.all_checks)
    yield from (f"metric {name}" for name in names.dimensions_by_metric())
    yield from (f"promise {name}" for name in PROMISES)
    yield from (f"service-failpoint {word}" for word in (*get_args(FileCall), *PHASES))
    for name in names.workloads:
        yield from _with_options("workload", name, names.workload_options(name))
    for name in SYSTEMS:
        yield from _with_options("server", name, load_system(name).Options)
    for name in names.patterns:
        pattern = names.load_pattern(name)
        yield from _with_options("pattern", name, pattern.options)
        yield from (f"broken {name} {variant}" for variant in pattern.broken)
        for role, role_class in pattern.roles.items():
            word = pattern.role_words.get(role, role)
            yield from (f"failpoint {name} {word}.{point}" for point in disk_points(role_class))


def _with_options(kind: str, name: str, options: type[msgspec.Struct]) -> Iterator[str]:
    yield f"{kind} {name}"
    yield from (f"{kind}-option {name} {field.encode_name}" for field in msgspec.structs.fields(options))


def _keys(table: type[TableModel], path: str, inherited: Collection[str] = ()) -> Iterator[str]:
    """Yield the keys in a table and below it. The own keys of one kind of table are as in `faults[crash].signal`."""
    for attribute, field in table.model_fields.items():
        if attribute not in (GENERATED, *inherited):
            key = f"{path}.{field.alias or attribute}".lstrip(".")
            yield f"key {key}"
            for inner in tables_in(field.annotation):
                yield from _keys(inner, key)
                for kind, subclass in _kinds_of(inner).items():
                    yield f"kind {key}[{kind}]"
                    yield from _keys(subclass, f"{key}[{kind}]", inner.model_fields)


def _kinds_of(table: type[TableModel]) -> dict[str, type[TableModel]]:
    if table is FaultTable:
        return {kind: catalogue().load_fault(kind) for kind in catalogue().faults}
    if table is Latency:
        return dict(DISTRIBUTIONS)
    return dict(table.kinds()) if TableWithKinds in table.__bases__ and issubclass(table, TableWithKinds) else {}


def _json_fields(schema: Any, definitions: dict[str, Any], path: str, enclosing: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield the path of each field. The documents of several commands each begin with the name of their definition."""
    if not isinstance(schema, dict):
        return
    if (name := schema.get("$ref", "").rpartition("/")[2]) in definitions.keys() - enclosing:
        yield from _json_fields(
            definitions[name], definitions, name if path == "commands" else path, (*enclosing, name)
        )
    for key, inner in schema.get("properties", {}).items():
        yield f"json {path}.{key}"
        yield from _json_fields(inner, definitions, f"{path}.{key}", enclosing)
    parts = [schema.get("items"), schema.get("additionalProperties"), schema.get("then"), schema.get("else")]
    for keyword in ("anyOf", "oneOf", "allOf", "prefixItems"):
        parts += schema.get(keyword, [])
    for part in parts:
        yield from _json_fields(part, definitions, path, enclosing)


def _python_names() -> Iterator[str]:
    """Yield what `chaosctl` exports, with the members of each class and the parameters of each function."""
    for name in vars(chaosctl)["__all__"]:  # The stub for type checkers lacks it.
        yield name
        exported = getattr(chaosctl, name)
        members: Iterable[str] = ()
        if inspect.isclass(exported):
            members = _members(exported)
        elif inspect.isfunction(exported):
            members = inspect.signature(exported).parameters
        yield from (f"{name}.{member}" for member in members if not member.startswith("_"))


def _members(exported: type) -> Iterator[str]:
    for base in exported.__mro__:
        if base.__module__.startswith("chaosctl."):
            yield from (*vars(base), *inspect.get_annotations(base))
            if inspect.isfunction(initializer := vars(base).get("__init__")):
                yield from re.findall(r"\bself\.(\w+)(?:: .+)? = ", _source_of(initializer))


def _source_of(function: Any) -> str:
    """Return "" for the `__init__` that a dataclass has generated."""
    return "" if function.__code__.co_filename.startswith("<") else inspect.getsource(function)


if __name__ == "__main__":
    main()
