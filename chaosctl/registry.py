"""Loads a pattern, system, fault, workload, check or metric by its name.

A built-in name is a key of a registry such as `PATTERNS`, which maps it to "module:attribute". A name that ends in
".py" is a file of the user, relative to the folder of the active `OwnCode`.

The user's files are read once and imported from memory. So a digest describes the code that really ran, and a worker on
another machine needs no copy on its disk. Two experiments may each have a `messages.py`, but Python has only one
`sys.modules`. That is why the code of one experiment at a time is active.
"""

import ast
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from hashlib import blake2b
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import resolve_name, spec_from_file_location
from inspect import getmembers, iscoroutinefunction
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, NamedTuple, TypeGuard

from chaosctl.errors import BadInput, cannot_import, cannot_read, own_files

files_read: dict[Path, bytes] = {}
"""The latest content of each file of the user that this process has read, for `using_files` on another machine."""

_files_received: dict[Path, bytes] = {}


def load(reference: str) -> Any:
    """Import and return the object behind a reference such as `chaosctl.faults.partition:Partition`."""
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)


def is_own_file(name: object) -> TypeGuard[str]:
    """Return whether a name means a Python file of the user instead of something built in."""
    return isinstance(name, str) and name.endswith(".py")


def load_own(name: str, what: str, matches: Callable[[Any], bool]) -> Any:
    """Return the one object that `matches` in a file of the user. What the file only imports does not count.

    Raises BadInput if the file cannot be imported, or does not define exactly one. `what` describes it for that error.
    """
    module = _import_file(name)
    found = {id(value): value for key, value in vars(module).items() if matches(value) and _defines(module, key)}
    if len(found) != 1:
        raise BadInput(f"{module.__file__}: must have one {what}, not {len(found)}.")
    return found.popitem()[1]


def load_own_class(name: str, method: str, attributes: Iterable[str] = ()) -> Any:
    """Return the one class with this method in a file of the user.

    Raises BadInput if it lacks an attribute, or if a method that chaosctl calls without `await` is async.
    """
    what = f"class with the method `{method}`"
    found = load_own(name, what, lambda value: isinstance(value, type) and hasattr(value, method))
    if missing := [f"`{attribute}`" for attribute in attributes if not hasattr(found, attribute)]:
        raise BadInput(f"{name}: {found.__name__} must have {', '.join(missing)}.")
    for key, function in getmembers(found, iscoroutinefunction):
        if key == method or _overrides_plain_method(found, key):
            code = function.__code__
            raise BadInput(f"{code.co_filename}:{code.co_firstlineno}: write `def {key}` without `async`.")
    return found


def activate_file(name: str) -> None:
    """Make a file available by its absolute path, in a node process, which has no experiment to activate."""
    if os.path.isabs(name) and not _is_active(name):
        OwnCode.read(Path(name).parent, [name]).activate()


class Source(NamedTuple):
    """A file of the user, and the name of its module."""

    module: str
    path: Path
    content: bytes


@dataclass(frozen=True)
class OwnCode:
    """The Python files that an experiment names, and those beside them that they import or name. False if empty."""

    folder: Path = Path()
    sources: tuple[Source, ...] = ()

    @classmethod
    def read(cls, folder: Path, names: Iterable[str]) -> "OwnCode":
        """Read files without running them. `folder` is absolute. Raises BadInput for a syntax error."""
        reader = _Reader(folder)
        for name in names:
            reader.add_file(name)
        return cls(folder, tuple(sorted(reader.sources.values())))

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


@contextmanager
def using_files(files: Mapping[Path, bytes]) -> Iterator[None]:
    """Read the user's code from the `files_read` of another process, and not from the disk."""
    _files_received.update(files)
    try:
        yield
    finally:
        _files_received.clear()


class _Reader:
    """Follows `import` statements, also those in functions, and names such as "check.py" in a pattern's `checks`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.sources: dict[str, Source] = {}

    def add_file(self, name: str) -> None:
        path = self._folder / name
        self._add(_module_name(name), path, root=path.parent)

    def _add(self, module: str, path: Path, root: Path) -> None:
        if module in self.sources or (content := _read(path)) is None:
            return
        source = self.sources[module] = Source(module, path, content)
        for node in ast.walk(_parse(source)):
            for imported in _imported_modules(node, source):
                self._add_import(imported, source, root)
            if isinstance(node, ast.keyword) and node.arg in ("checks", "workloads"):
                for name in _file_names(node):
                    self.add_file(name)

    def _add_import(self, module: str, importer: Source, root: Path) -> None:
        parts = module.split(".")
        is_namesake = root / f"{parts[0]}.py" == importer.path  # A redis.py that imports redis means the library.
        if is_namesake or parts[0] == "chaosctl" or parts[0] in sys.stdlib_module_names:
            return
        for length in range(1, len(parts) + 1):
            stem = root.joinpath(*parts[:length])
            for path in (stem / "__init__.py", Path(f"{stem}.py")):
                self._add(".".join(parts[:length]), path, root)


class _Importer:
    """The entry of `sys.meta_path` for one `OwnCode`. It keeps its modules while other code is active."""

    def __init__(self, code: OwnCode) -> None:
        self.code = code
        self.sources = {source.module: source for source in code.sources}
        self._names = {name.rsplit(".", depth)[0] for name in self.sources for depth in range(name.count(".") + 1)}
        self._set_aside: dict[str, ModuleType] = {}

    def install(self) -> None:
        sys.meta_path.insert(0, self)
        own_files.update(str(source.path) for source in self.code.sources)
        self._swap_modules()

    def uninstall(self) -> None:
        sys.meta_path.remove(self)
        own_files.clear()
        self._swap_modules()

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        if source := self.sources.get(name):
            return spec_from_file_location(name, source.path, loader=_Loader(source))
        return ModuleSpec(name, None, is_package=True) if name in self._names else None  # A folder without __init__.py.

    def _swap_modules(self) -> None:
        removed = {name: sys.modules.pop(name) for name in self._names if name in sys.modules}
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


def _active_importer() -> _Importer | None:
    return next((finder for finder in sys.meta_path if isinstance(finder, _Importer)), None)


def _is_active(name: str) -> bool:
    active = _active_importer()
    return active is not None and active.code.has(name)


def _import_file(name: str) -> ModuleType:
    if not _is_active(name):
        raise BadInput(f"{name}: no such file beside the experiment.")
    try:
        return import_module(_module_name(name))
    except (Exception, SystemExit) as error:  # A `sys.exit()` in the file must not become our exit code.
        raise cannot_import(name, error) from error


def _module_name(file: str) -> str:
    """Return a name that no `import` statement can mean, so that a file such as queue.py hides nothing."""
    return f"file {file.replace('.', ' ')}"


def _defines(module: ModuleType, name: str) -> bool:
    """Return whether a global of the module is its own, and not imported."""
    value = vars(module)[name]
    if isinstance(value, type):
        return value.__module__ == module.__name__
    assert isinstance(module.__loader__, _Loader), "the module is a file of the user"
    imports = [node for node in _parse(module.__loader__.source).body if isinstance(node, ast.ImportFrom)]
    return name not in {alias.asname or alias.name for node in imports for alias in node.names}


def _overrides_plain_method(subclass: type, name: str) -> bool:
    inherited = [vars(base)[name] for base in subclass.__mro__ if name in vars(base)]
    return not all(map(iscoroutinefunction, inherited))


def _read(path: Path) -> bytes | None:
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
    return [node.value for node in ast.walk(tree) if isinstance(node, ast.Constant) and is_own_file(node.value)]
