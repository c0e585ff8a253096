"""Reads the user's Python files, such as a pattern or a check, and makes them importable.

    code = UserCode.read(folder, ["chain.py"])      # Also reads the files beside it that chain.py imports.
    code.activate()
    module = import_user_file("chain.py")

The files are read once and imported from memory. So `UserCode.digest` describes the code that really ran, even if the
user edits a file meanwhile. A worker on another machine gets the contents from us, and needs no copy on its disk.

Two experiments may each have a `messages.py`, but Python has only one `sys.modules`. That is why the code of one
experiment at a time is *active*: only its modules can be imported. Activating other code swaps them out.
"""

import ast
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from hashlib import blake2b
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import resolve_name, spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import NamedTuple, TypeGuard

from chaosctl.support.error_messages import cannot_import, cannot_read, user_files
from chaosctl.support.errors import BadInput

files_read: dict[Path, bytes] = {}
"""The latest content of each file of the user that this process has read, for `using_files` on another machine."""

_files_received: dict[Path, bytes] = {}  # Replaces the disk inside `using_files`.


class Source(NamedTuple):
    """A file of the user, and the name of its module."""

    module: str
    path: Path
    content: bytes


@dataclass(frozen=True)
class UserCode:
    """The Python files that an experiment names, and those beside them that they import or name. False if empty."""

    folder: Path = Path()
    sources: tuple[Source, ...] = ()

    @classmethod
    def read(cls, folder: Path, names: Iterable[str]) -> "UserCode":
        """Read files without running them. `folder` is absolute. Raises BadInput for a syntax error."""
        collector = _SourceCollector(folder)
        for name in names:
            collector.add_file(name)
        return cls(folder, tuple(sorted(collector.sources.values())))

    def __bool__(self) -> bool:
        return bool(self.sources)

    @property
    def digest(self) -> str:
        """Sixteen hex digits that change with the content of any file."""
        contents = [(source.module, source.content) for source in self.sources]
        return blake2b(repr(contents).encode(), digest_size=8).hexdigest()

    def has(self, name: str) -> bool:
        """Return whether a file with this name was asked for and found."""
        return any(source.module == _module_name(name) for source in self.sources)

    def activate(self) -> None:
        """Make file names and imports refer to this code, until other code is activated."""
        if active := _active_importer():
            active.uninstall()
        if self:
            _importer_of(self).install()


def is_user_file(name: object) -> TypeGuard[str]:
    """Return whether a name means a Python file of the user instead of something built in."""
    return isinstance(name, str) and name.endswith(".py")


def import_user_file(name: str) -> ModuleType:
    """Import a file of the active `UserCode`. Raises BadInput if there is no such file, or if it raises an error."""
    if not _is_in_active_code(name):
        raise BadInput(f"{name}: no such file beside the experiment.")
    try:
        return import_module(_module_name(name))
    except (Exception, SystemExit) as error:  # A `sys.exit()` in the file must not become our exit code.
        raise cannot_import(name, error) from error


def is_defined_in(module: ModuleType, name: str) -> bool:
    """Return whether a module of the user defines one of its globals itself, rather than importing it."""
    value = vars(module)[name]
    if isinstance(value, type):
        return value.__module__ == module.__name__
    # Only a class records where it was defined. For other objects, we look for an import of the name in the source.
    assert isinstance(module.__loader__, _Loader), "the module is a file of the user"
    imports = [node for node in _parse(module.__loader__.source).body if isinstance(node, ast.ImportFrom)]
    return name not in {alias.asname or alias.name for node in imports for alias in node.names}


def activate_file(name: str) -> None:
    """Make a file available by its absolute path, in a node process, which has no experiment to activate."""
    if os.path.isabs(name) and not _is_in_active_code(name):
        UserCode.read(Path(name).parent, [name]).activate()


@contextmanager
def using_files(files: Mapping[Path, bytes]) -> Iterator[None]:
    """Read the user's code from the `files_read` of another process, and not from the disk."""
    _files_received.update(files)
    try:
        yield
    finally:
        _files_received.clear()


# Finding and reading the files.


class _SourceCollector:
    """Finds all files that a file of the user needs, by parsing it instead of running it.

    A file refers to another one with an `import` statement, which may be inside a function. It can also name a file in
    an argument `checks` or `workloads`, as in `Pattern(checks=("check.py",))`.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.sources: dict[str, Source] = {}

    def add_file(self, name: str) -> None:
        path = self._folder / name
        self._add_module(_module_name(name), path, root=path.parent)

    def _add_module(self, module: str, path: Path, root: Path) -> None:
        """Add a file, if it exists, and the files that it refers to. Its imports are looked up below `root`."""
        if module in self.sources:
            return
        content = _read_file(path)
        if content is None:
            return
        source = Source(module, path, content)
        self.sources[module] = source

        for node in ast.walk(_parse(source)):
            for imported in _imported_modules(node, source):
                self._add_import(imported, source, root)
            if isinstance(node, ast.keyword) and node.arg in ("checks", "workloads"):
                for name in _file_names(node):
                    self.add_file(name)

    def _add_import(self, module: str, importer: Source, root: Path) -> None:
        """Add the files below `root` that `import module` would run. An installed library has none there."""
        top_level = module.partition(".")[0]
        imports_own_name = root / f"{top_level}.py" == importer.path  # A redis.py that imports redis means the library.
        if imports_own_name or top_level == "chaosctl" or top_level in sys.stdlib_module_names:
            return
        for name in _with_parents(module):
            stem = root.joinpath(*name.split("."))
            self._add_module(name, stem / "__init__.py", root)
            self._add_module(name, Path(f"{stem}.py"), root)


def _read_file(path: Path) -> bytes | None:
    """Return the content of a file, or None if there is no such file."""
    if _files_received:
        return _files_received.get(path)
    if not os.path.isfile(path):
        return None
    try:
        files_read[path] = path.read_bytes()
    except OSError as error:
        raise cannot_read(path, error) from error
    return files_read[path]


@cache
def _parse(source: Source) -> ast.Module:
    try:
        return ast.parse(source.content, source.path)
    except (SyntaxError, ValueError) as error:
        raise cannot_import(str(source.path), error) from error


def _imported_modules(node: ast.AST, source: Source) -> list[str]:
    """Return the absolute names that a statement imports. Some may be attributes, and not modules."""
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        package = source.module if source.path.stem == "__init__" else source.module.rpartition(".")[0]
        with suppress(ImportError):  # The import itself reports this, with its line.
            parent = resolve_name("." * node.level + (node.module or ""), package)
            return [f"{parent}.{alias.name}" for alias in node.names]
    return []


def _file_names(tree: ast.AST) -> list[str]:
    return [node.value for node in ast.walk(tree) if isinstance(node, ast.Constant) and is_user_file(node.value)]


def _with_parents(module: str) -> list[str]:
    """Return ["a", "a.b", "a.b.c"] for "a.b.c"."""
    parts = module.split(".")
    return [".".join(parts[:length]) for length in range(1, len(parts) + 1)]


# Importing them from memory.


class _Importer:
    """The entry of `sys.meta_path` for one `UserCode`.

    While it is installed, `_set_aside` holds the modules that its own ones hide, such as the caller's `messages`.
    While it is not, `_set_aside` holds its own modules, so that the next activation does not run them again.
    """

    def __init__(self, code: UserCode) -> None:
        self.code = code
        self.sources = {source.module: source for source in code.sources}
        self._module_names = {name for module in self.sources for name in _with_parents(module)}
        self._set_aside: dict[str, ModuleType] = {}

    def install(self) -> None:
        sys.meta_path.insert(0, self)
        user_files.update(str(source.path) for source in self.code.sources)
        self._swap_modules()

    def uninstall(self) -> None:
        sys.meta_path.remove(self)
        user_files.clear()
        self._swap_modules()

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        if source := self.sources.get(name):
            return spec_from_file_location(name, source.path, loader=_Loader(source))
        if name in self._module_names:  # A folder without __init__.py.
            return ModuleSpec(name, None, is_package=True)
        return None

    def _swap_modules(self) -> None:
        """Exchange our modules with those of the same names in `sys.modules`. A second call undoes the first."""
        removed = {name: sys.modules.pop(name) for name in self._module_names if name in sys.modules}
        sys.modules.update(self._set_aside)
        self._set_aside = removed


class _Loader(SourceFileLoader):
    """Compiles the content that was read. Python's bytecode cache would miss an edit within the same second."""

    def __init__(self, source: Source) -> None:
        super().__init__(source.module, str(source.path))
        self.source = source

    def get_data(self, path: str) -> bytes:
        return self.source.content if path == self.path else super().get_data(path)

    def get_code(self, _fullname: str) -> CodeType:
        return compile(self.source.content, self.path, "exec")


_importer_of = cache(_Importer)
"""Returns the same importer for equal code, and with it the modules that it has already imported."""


def _active_importer() -> _Importer | None:
    return next((finder for finder in sys.meta_path if isinstance(finder, _Importer)), None)


def _is_in_active_code(name: str) -> bool:
    active = _active_importer()
    return active is not None and active.code.has(name)


def _module_name(file: str) -> str:
    """Return the module name for a file that an experiment names: "file queue py" for queue.py.

    No `import` statement can mean a name with spaces. So the user's queue.py does not hide Python's own `queue`.
    """
    return f"file {file.replace('.', ' ')}"
